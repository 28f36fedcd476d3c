//! One core's counters, for `INFO` and `LATENCY HISTOGRAM`.

use std::array::from_fn;
use std::collections::BTreeMap;

use sunstar_base::collections::ColdSort;
use sunstar_base::histogram::{FineHistogram, Histogram};
use sunstar_base::{Micros, Time};
use sunstar_client::{Applied, Effect};
use sunstar_commands::{Command, Id};

use super::defrag::DefragStats;
use crate::connection::ReplyShape;
use crate::node::NodeStats;

/// The most error codes that are counted separately.
const ERROR_CODES_MAX: usize = 128;

/// How often rates are computed.
const SAMPLE_INTERVAL: Micros = Micros::from_secs(1);

#[derive(Clone, Debug, Default)]
pub(crate) struct CommandCounters {
    pub(crate) calls: u64,
    /// The total time of the command's calls, each from its beginning to its outcome.
    pub(crate) total_time: Micros,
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
    per_command: Vec<CommandCounters>,
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
    /// The number of error replies, by code.
    pub(crate) errors: BTreeMap<String, u64>,
    /// How many of these answered what a library only tried when it connected.
    probe_errors: BTreeMap<String, u64>,
    pub(crate) command_count: u64,
    /// The totals when the current second began, and when that was.
    totals_at_start_of_second: (RateCounters, Time),
    /// The rates during the last full second.
    pub(crate) rates_per_second: RateCounters,
    pub(crate) accepted_connections: u64,
    /// How many connections were refused, by `maxclients` or protected mode.
    pub(crate) refused_connections: u64,
    /// How many lookups have found their key; `misses` is how many have not.
    pub(crate) hits: u64,
    pub(crate) misses: u64,
    /// The count of expired keys at the last `CONFIG RESETSTAT`; in a report, the number since then.
    pub(crate) expired_keys: u64,
    /// The count of evicted keys at the last `CONFIG RESETSTAT`; in a report, the number since then.
    pub(crate) evicted_keys: u64,
    pub(crate) socket_reads: u64,
    pub(crate) socket_writes: u64,
    pub(crate) defrag: DefragStats,
}

/// The counters of which `INFO` also shows a rate per second: commands, bytes in, and bytes out.
type RateCounters = [u64; 3];

/// A gateway's counters, for metrics. `CONFIG RESETSTAT` resets them.
#[derive(Debug, Default)]
pub struct GatewayTotals {
    /// The commands that were sent at least once.
    pub per_command: Vec<CommandTotals>,
    /// Error replies by code.
    pub errors_by_code: BTreeMap<String, u64>,
    /// How many of these answered what a library only tried when it connected.
    pub probe_errors_by_code: BTreeMap<String, u64>,
    /// Key lookups that found a key.
    pub hits: u64,
    /// Key lookups that found no key.
    pub misses: u64,
}

/// A gateway's counters of cross-group transactions and reads, since its start.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct CrossGroupTotals {
    /// Transactions across groups that have committed.
    pub committed: u64,
    /// The number of pipelined commands whose order was enforced across slots, whether of one group or of several.
    pub cross_slot_ordered_commands: u64,
    /// Reads across groups that needed no lock.
    pub lock_free_reads: u64,
    /// How often a transaction or pipeline found a key locked, or a transaction was aborted because it seemed abandoned.
    pub conflicts: u64,
    /// The number of transactions, abandoned by their coordinators, that this gateway has committed or aborted.
    pub abandoned_txns_resolved: u64,
    /// The number of slots that store a prepared (two-phase commit) transaction, in the groups that this core leads.
    pub slots_with_prepared_txns: u64,
    /// For how many milliseconds the oldest of `slots_with_prepared_txns` is known to have been prepared.
    pub oldest_prepare_age_ms: u64,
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
    pub total_time: Micros,
    /// The histogram of the calls' durations, unless `latency-tracking` was off throughout.
    pub durations: Option<Histogram>,
}

impl Statistics {
    pub(super) fn new() -> Self {
        Self { per_command: vec![CommandCounters::default(); Id::COUNT], ..Self::default() }
    }

    /// Counts a command that was answered. `tracks_latency`: its duration also goes into its histogram.
    pub(crate) fn record_call(
        &mut self,
        command: &Command,
        took: Micros,
        failed: bool,
        tracks_latency: bool,
    ) {
        self.command_count += 1;
        let counters = self.counters_mut(command);
        counters.calls += 1;
        counters.total_time.0 = counters.total_time.0.saturating_add(took.0);
        counters.failed += u64::from(failed);
        if tracks_latency {
            counters.histogram.get_or_insert_default().record(took, 1);
        }
    }

    /// Counts the `calls` of a command within transactions or scripts. Their time counts for `EXEC` or the script.
    pub(crate) fn record_nested_calls(&mut self, command: &Command, calls: u32, failed: u32) {
        self.command_count += u64::from(calls);
        let counters = self.counters_mut(command);
        counters.calls += u64::from(calls);
        counters.failed += u64::from(failed);
    }

    pub(crate) fn record_rejected(&mut self, command: &Command) {
        self.counters_mut(command).rejected += 1;
    }

    pub(super) fn record_error(&mut self, code: String) {
        if self.errors.len() < ERROR_CODES_MAX || self.errors.contains_key(&code) {
            *self.errors.entry(code).or_default() += 1;
        }
    }

    /// Notes that an error is no failure. The codes are few, since only the gateway answers such commands.
    pub(super) fn record_probe_error(&mut self, code: &str) {
        *self.probe_errors.entry(code.to_owned()).or_default() += 1;
    }

    /// When `tick` is due; `None` while the rates are zero and stay so.
    pub(crate) fn next_sample_at(&self) -> Option<Time> {
        let (before, at) = self.totals_at_start_of_second;
        let is_quiet = before == self.rate_counters();
        (!is_quiet || self.rates_per_second != RateCounters::default())
            .then(|| at + SAMPLE_INTERVAL)
    }

    pub(crate) fn tick(&mut self, now: Time) {
        let (before, at) = self.totals_at_start_of_second;
        let passed = now.since(at).0;
        if passed >= SAMPLE_INTERVAL.0 {
            let sample = self.rate_counters();
            self.rates_per_second = from_fn(|it| (sample[it] - before[it]) * 1_000_000 / passed);
            self.totals_at_start_of_second = (sample, now);
        }
    }

    const fn rate_counters(&self) -> RateCounters {
        [self.command_count, self.bytes_in, self.bytes_out]
    }

    /// Resets the counters. `stats` becomes the baseline for the counts of expired and evicted keys.
    pub(crate) fn reset(&mut self, stats: &NodeStats) {
        let (expired_keys, evicted_keys) = (stats.expired_keys, stats.evicted_keys);
        let totals_at_start_of_second = (RateCounters::default(), self.totals_at_start_of_second.1);
        let defrag = self.defrag.without_counters();
        *self =
            Self { totals_at_start_of_second, expired_keys, evicted_keys, defrag, ..Self::new() };
    }

    #[inline]
    pub(crate) fn record_lookups(&mut self, shape: ReplyShape, applied: &Applied<'_>) {
        match shape {
            ReplyShape::ValueOrNull => self.record_lookup(applied.effect == Effect::Done),
            ReplyShape::Raw
            | ReplyShape::Transaction
            | ReplyShape::PartOfExecReplies
            | ReplyShape::JobStep { .. } => {
                // `number` packs the hit and miss counts, but is negative (`Applied::SERVED`) after a lock wait.
                self.add_lookups(applied.number.max(0));
            }
            // Count no hits or misses here for cross-group pipelines: `PipelineSequencer` counts only the reads that it keeps.
            ReplyShape::Ok
            | ReplyShape::Number
            | ReplyShape::ToKeyWatcher
            | ReplyShape::ToFeedReaders(_)
            | ReplyShape::ToPipelineSequencer(_) => {}
        }
    }

    /// Counts a keyspace hit or miss.
    pub(crate) const fn record_lookup(&mut self, is_hit: bool) {
        if is_hit { self.hits += 1 } else { self.misses += 1 }
    }

    /// Adds keyspace hits (the low 32 bits of `number`) and misses (the high 32 bits).
    pub(crate) const fn add_lookups(&mut self, number: i64) {
        self.hits += number.cast_unsigned() & 0xffff_ffff;
        self.misses += number.cast_unsigned() >> 32;
    }

    pub(crate) fn totals(&self) -> GatewayTotals {
        let commands = self.used_commands().map(|(name, counters)| {
            let CommandCounters { calls, total_time, rejected, failed, ref histogram } = *counters;
            let durations = histogram.as_ref().map(|histogram| histogram.to_coarse(total_time));
            CommandTotals { name: name.to_owned(), calls, failed, rejected, total_time, durations }
        });
        let Statistics { hits, misses, ref errors, .. } = *self;
        GatewayTotals {
            per_command: commands.collect(),
            errors_by_code: errors.clone(),
            probe_errors_by_code: self.probe_errors.clone(),
            hits,
            misses,
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        for (own, other) in self.per_command.iter_mut().zip(&other.per_command) {
            own.add(other);
        }
        for (code, count) in &other.errors {
            *self.errors.entry(code.clone()).or_default() += count;
        }
        self.rates_per_second =
            from_fn(|it| self.rates_per_second[it] + other.rates_per_second[it]);
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.command_count += other.command_count;
        self.hits += other.hits;
        self.misses += other.misses;
        self.expired_keys += other.expired_keys;
        self.evicted_keys += other.evicted_keys;
        self.socket_reads += other.socket_reads;
        self.socket_writes += other.socket_writes;
        self.accepted_connections += other.accepted_connections;
        self.refused_connections += other.refused_connections;
        self.defrag.add(&other.defrag);
    }

    /// Returns the name and counters of each command that was used. Subcommands come last.
    pub(crate) fn used_commands(&self) -> impl Iterator<Item = (&str, &CommandCounters)> {
        let all =
            Command::all_with_subcommands().map(|it| (it.name, &self.per_command[it.id.index()]));
        let mut sent: Vec<_> = all.filter(|(_, it)| it.calls + it.rejected > 0).collect();
        sent.cold_sort_by_key(|&(name, _)| (name.contains('|'), name));
        sent.into_iter()
    }

    fn counters_mut(&mut self, command: &Command) -> &mut CommandCounters {
        &mut self.per_command[command.id.index()]
    }
}

impl CommandCounters {
    fn add(&mut self, other: &Self) {
        self.calls += other.calls;
        self.total_time.0 = self.total_time.0.saturating_add(other.total_time.0);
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
    fn counters_of_cores_are_added_up() {
        let get = Id::GET.command();
        let mut one = Statistics::new();
        one.record_call(get, Micros(5), false, true);
        one.record_error("ERR".to_owned());
        let mut other = one.clone();
        other.record_call(get, Micros(7), true, false);
        other.record_rejected(get);
        one.add(&other);
        let (name, counters) = one.used_commands().next().expect("one was called");
        let counts = (counters.calls, counters.total_time.0, counters.rejected, counters.failed);
        assert_eq!((name, counts), ("get", (3, 17, 1, 1)));
        assert_eq!(one.errors.get("ERR"), Some(&2));
        assert_eq!(counters.histogram.as_ref().map(|histogram| histogram.within(999)), Some(5));
    }

    #[test]
    fn distinct_error_codes_are_bounded() {
        let mut statistics = Statistics::new();
        (0..1_000).for_each(|number| statistics.record_error(format!("E{number}")));
        statistics.record_error("E0".to_owned());
        assert_eq!((statistics.errors.len(), statistics.errors["E0"]), (ERROR_CODES_MAX, 2));
    }
}
