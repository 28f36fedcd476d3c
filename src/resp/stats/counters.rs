//! What happened so far on one core, for `INFO` and `LATENCY HISTOGRAM`.

use std::array::from_fn;
use std::collections::BTreeMap;

use sunstar_base::collections::ColdSort;
use sunstar_base::histogram::{FineHistogram, Histogram};
use sunstar_base::{Micros, Time};
use sunstar_client::{Applied, Effect};
use sunstar_commands::{Command, Id};

use crate::connection::Shape;
use crate::node::NodeFigures;

/// The most error codes that are counted separately.
const CODES_MAX: usize = 128;

/// How often rates are computed.
const SAMPLE_INTERVAL: Micros = Micros::from_secs(1);

/// The counters of one command on one core.
#[derive(Clone, Debug, Default)]
pub(crate) struct Figures {
    pub(crate) calls: u64,
    /// The total time of the command's calls, each from its beginning to its outcome.
    pub(crate) took: Micros,
    /// How many calls were not begun, such as for wrong arguments or keys that are elsewhere.
    pub(crate) rejected: u64,
    /// How many calls were begun, and answered with an error.
    pub(crate) failed: u64,
    /// The histogram of the calls' durations, if `latency-tracking` is on.
    pub(crate) histogram: Option<Box<FineHistogram>>,
}

/// A core's counters since its start, or since `CONFIG RESETSTAT`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Statistics {
    /// The counters of each command, by [`Id::index`].
    figures: Vec<Figures>,
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
    /// The number of error replies, by code.
    pub(crate) errors: BTreeMap<String, u64>,
    pub(crate) commands: u64,
    /// The totals when the current second began, and when that was.
    sampled: (Sample, Time),
    /// The rates during the last full second.
    pub(crate) per_second: Sample,
    /// How many connections were accepted.
    pub(crate) accepted: u64,
    /// How many connections were refused, by `maxclients` or protected mode.
    pub(crate) refused: u64,
    /// How many lookups have found their key; `misses` is how many have not.
    pub(crate) hits: u64,
    pub(crate) misses: u64,
    /// The count of expired keys at the last `CONFIG RESETSTAT`; in a report, the number since then.
    pub(crate) expired: u64,
    /// The count of evicted keys at the last `CONFIG RESETSTAT`; in a report, the number since then.
    pub(crate) evicted: u64,
    /// The number of reads from clients' sockets; `sendings` is the number of writes to them.
    pub(crate) receipts: u64,
    pub(crate) sendings: u64,
}

/// The counters of which `INFO` also shows a rate per second: commands, bytes in, and bytes out.
type Sample = [u64; 3];

/// A gateway's counters, for metrics. `CONFIG RESETSTAT` resets them.
#[derive(Debug, Default)]
pub struct Totals {
    /// The commands that were sent at least once.
    pub commands: Vec<CommandTotals>,
    /// Error replies by code.
    pub errors: BTreeMap<String, u64>,
    /// Key lookups that found a key.
    pub hits: u64,
    /// Key lookups that found no key.
    pub misses: u64,
}

/// A gateway's work across groups, since its start.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct CrossTotals {
    /// Transactions across groups that have committed.
    pub committed: u64,
    /// Pipelined commands that were kept in order between slots, also within one group.
    pub pipelined: u64,
    /// Reads across groups that needed no lock.
    pub reads: u64,
    /// Times that a transaction or a locked batch met a lock, or a transaction was taken for abandoned.
    pub conflicts: u64,
    /// Abandoned transactions that the gateway has finished by asking their primary slots.
    pub resolved: u64,
    /// Slots that keep the record of a prepared transaction, in the groups that the gateway's core leads.
    pub held_slots: u64,
    /// For how many milliseconds the oldest of `held_slots` is known to have been prepared.
    pub oldest_hold_ms: u64,
}

/// The counters of one command.
#[derive(Debug)]
pub struct CommandTotals {
    /// The command's name, as in `INFO commandstats`.
    pub name: String,
    /// Calls that were executed, including those that `failed`.
    pub calls: u64,
    /// Calls that were executed and answered with an error.
    pub failed: u64,
    /// Calls that were not executed.
    pub rejected: u64,
    /// The total duration of `calls`.
    pub took: Micros,
    /// The histogram of the calls' durations, unless `latency-tracking` was off throughout.
    pub durations: Option<Histogram>,
}

impl Statistics {
    pub(super) fn new() -> Self {
        Self { figures: vec![Figures::default(); Id::COUNT], ..Self::default() }
    }

    /// Counts a command that was answered. `tracks_latency`: its duration also goes into its histogram.
    pub(crate) fn done(
        &mut self,
        called: &Command,
        took: Micros,
        failed: bool,
        tracks_latency: bool,
    ) {
        self.commands += 1;
        let figures = self.of(called);
        figures.calls += 1;
        figures.took.0 = figures.took.0.saturating_add(took.0);
        figures.failed += u64::from(failed);
        if tracks_latency {
            figures.histogram.get_or_insert_default().record(took, 1);
        }
    }

    /// Counts the `calls` of a command within transactions or scripts. Their time counts for `EXEC` or the script.
    pub(crate) fn done_within(&mut self, called: &Command, calls: u32, failed: u32) {
        self.commands += u64::from(calls);
        let figures = self.of(called);
        figures.calls += u64::from(calls);
        figures.failed += u64::from(failed);
    }

    pub(crate) fn rejected(&mut self, called: &Command) {
        self.of(called).rejected += 1;
    }

    /// Counts an error reply with this code.
    pub(super) fn error(&mut self, code: String) {
        if self.errors.len() < CODES_MAX || self.errors.contains_key(&code) {
            *self.errors.entry(code).or_default() += 1;
        }
    }

    /// When `tick` is due; `None` while the rates are zero and stay so.
    pub(crate) fn next_sample(&self) -> Option<Time> {
        let (before, at) = self.sampled;
        let is_quiet = before == self.sample();
        (!is_quiet || self.per_second != Sample::default()).then(|| at + SAMPLE_INTERVAL)
    }

    pub(crate) fn tick(&mut self, now: Time) {
        let (before, at) = self.sampled;
        let passed = now.since(at).0;
        if passed >= SAMPLE_INTERVAL.0 {
            let sample = self.sample();
            self.per_second = from_fn(|it| (sample[it] - before[it]) * 1_000_000 / passed);
            self.sampled = (sample, now);
        }
    }

    const fn sample(&self) -> Sample {
        [self.commands, self.bytes_in, self.bytes_out]
    }

    /// Resets the counters. Expired and evicted keys are counted from these `figures` on.
    pub(crate) fn forget(&mut self, figures: &NodeFigures) {
        let (expired, evicted) = (figures.expired_keys, figures.evicted_keys);
        *self =
            Self { sampled: (Sample::default(), self.sampled.1), expired, evicted, ..Self::new() };
    }

    /// Takes note of the keys that a command looked up.
    #[inline]
    pub(crate) fn looked_up(&mut self, shape: Shape, applied: &Applied<'_>) {
        match shape {
            Shape::Value if applied.effect == Effect::Done => self.hits += 1,
            Shape::Value => self.misses += 1,
            Shape::Reply | Shape::Transaction | Shape::Queued | Shape::Step { .. } => {
                // A step that has waited for a lock has `Applied::SERVED` in the place of the counts.
                self.add_lookups(applied.number.max(0));
            }
            // The sequencer says which of its reads count.
            Shape::Ok | Shape::Number | Shape::Watcher | Shape::Sequenced(_) => {}
        }
    }

    /// Adds the hits and misses that are packed into the number of a call's outcome.
    pub(crate) const fn add_lookups(&mut self, number: i64) {
        self.hits += number.cast_unsigned() & 0xffff_ffff;
        self.misses += number.cast_unsigned() >> 32;
    }

    pub(crate) fn totals(&self) -> Totals {
        let commands = self.of_commands().map(|(name, figures)| {
            let Figures { calls, took, rejected, failed, ref histogram } = *figures;
            let durations = histogram.as_ref().map(|histogram| histogram.to_coarse(took));
            CommandTotals { name: name.to_owned(), calls, failed, rejected, took, durations }
        });
        let Statistics { hits, misses, ref errors, .. } = *self;
        Totals { commands: commands.collect(), errors: errors.clone(), hits, misses }
    }

    /// Adds another core's counters to these.
    pub(crate) fn add(&mut self, other: &Self) {
        for (own, other) in self.figures.iter_mut().zip(&other.figures) {
            own.add(other);
        }
        for (code, count) in &other.errors {
            *self.errors.entry(code.clone()).or_default() += count;
        }
        self.per_second = from_fn(|it| self.per_second[it] + other.per_second[it]);
        for (own, other) in [
            (&mut self.bytes_in, other.bytes_in),
            (&mut self.bytes_out, other.bytes_out),
            (&mut self.commands, other.commands),
            (&mut self.hits, other.hits),
            (&mut self.misses, other.misses),
            (&mut self.expired, other.expired),
            (&mut self.evicted, other.evicted),
            (&mut self.receipts, other.receipts),
            (&mut self.sendings, other.sendings),
            (&mut self.accepted, other.accepted),
            (&mut self.refused, other.refused),
        ] {
            *own += other;
        }
    }

    /// Commands that were sent, by name, and their figures. Subcommands come last.
    pub(crate) fn of_commands(&self) -> impl Iterator<Item = (&str, &Figures)> {
        let all = Command::all_with_subcommands().map(|it| (it.name, &self.figures[it.id.index()]));
        let mut sent: Vec<_> =
            all.filter(|(_, figures)| figures.calls + figures.rejected > 0).collect();
        sent.cold_sort_by_key(|&(name, _)| (name.contains('|'), name));
        sent.into_iter()
    }

    fn of(&mut self, called: &Command) -> &mut Figures {
        &mut self.figures[called.id.index()]
    }
}

impl Figures {
    fn add(&mut self, other: &Self) {
        self.calls += other.calls;
        self.took.0 = self.took.0.saturating_add(other.took.0);
        self.rejected += other.rejected;
        self.failed += other.failed;
        if let Some(histogram) = &other.histogram {
            let own = self.histogram.get_or_insert_default();
            **own = own.plus(histogram);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_of_cores_are_added_up() {
        let get = Id::GET.command();
        let mut one = Statistics::new();
        one.done(get, Micros(5), false, true);
        one.error("ERR".to_owned());
        let mut other = one.clone();
        other.done(get, Micros(7), true, false);
        other.rejected(get);
        one.add(&other);
        let (name, figures) = one.of_commands().next().expect("one was called");
        let counts = (figures.calls, figures.took.0, figures.rejected, figures.failed);
        assert_eq!((name, counts), ("get", (3, 17, 1, 1)));
        assert_eq!(one.errors.get("ERR"), Some(&2));
        assert_eq!(figures.histogram.as_ref().map(|histogram| histogram.within(999)), Some(5));
    }

    #[test]
    fn codes_that_clients_make_up_are_bounded() {
        let mut statistics = Statistics::new();
        (0..1_000).for_each(|number| statistics.error(format!("E{number}")));
        statistics.error("E0".to_owned());
        assert_eq!((statistics.errors.len(), statistics.errors["E0"]), (CODES_MAX, 2));
    }
}
