//! `LATENCY`: when commands took how long. Samples are kept of those that took as long as
//! `latency-monitor-threshold` says, in two events: `fast-command` and `command`, as in Redis.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;

use sunstar_base::{Micros, WallTime};

use super::connection::Connection;
use super::gateway::Gateway;
use super::graph;
use super::inquiry::{Part, Question, sum_of};
use super::parameters::Parameter;
use super::table::{Args, Called, Verdict, Word};

const FLAGS: &str = "admin noscript loading stale";

pub(super) static LATENCY: &[Word] = &[
    Word::new(
        "doctor",
        2,
        FLAGS,
        "2.8.13",
        "Returns a human-readable latency analysis report.",
        doctor,
    ),
    Word::new("graph", 3, FLAGS, "2.8.13", "Returns a latency graph for an event.", graph),
    Word::new(
        "histogram",
        -2,
        FLAGS,
        "7.0.0",
        "Returns the cumulative distribution of latencies of a subset or all commands.",
        histogram,
    ),
    Word::new(
        "history",
        3,
        FLAGS,
        "2.8.13",
        "Returns timestamp-latency samples for an event.",
        history,
    ),
    Word::new(
        "latest",
        2,
        FLAGS,
        "2.8.13",
        "Returns the latest latency samples for all events.",
        latest,
    ),
    Word::new(
        "reset",
        -2,
        FLAGS,
        "2.8.13",
        "Resets the latency data for one or more events.",
        reset,
    ),
    Word::help("2.8.13"),
];

/// Samples of an event, at most.
const SAMPLES_MAX: usize = 160;

/// What took long, by event.
#[derive(Clone, Debug, Default)]
pub(super) struct Latencies(BTreeMap<String, Event>);

#[derive(Clone, Debug, Default)]
struct Event {
    /// Seconds since 1970 in which something took long, ascending, and the most milliseconds in each.
    samples: VecDeque<(u64, u64)>,
    /// The most milliseconds ever.
    max: u64,
}

impl Event {
    fn add(&mut self, second: u64, millis: u64) {
        self.max = self.max.max(millis);
        match self.samples.back_mut() {
            Some((last, most)) if *last == second => *most = millis.max(*most),
            _ => self.samples.push_back((second, millis)),
        }
        if self.samples.len() > SAMPLES_MAX {
            self.samples.pop_front();
        }
    }
}

impl Latencies {
    /// Takes in a command, if it took at least so many milliseconds.
    pub(super) fn sample(
        &mut self,
        called: Called,
        (at, took): (WallTime, Micros),
        threshold: u64,
    ) {
        let millis = took.0 / 1_000;
        if threshold > 0 && millis >= threshold {
            let event = if called.has("fast") { "fast-command" } else { "command" };
            self.0.entry(event.to_owned()).or_default().add(at.0 / 1_000_000, millis);
        }
    }

    /// Forgets these events, or all if none is named; what there was of them.
    pub(super) fn forget(&mut self, events: &[String]) -> Self {
        let is_named = |event: &String, _: &mut Event| events.is_empty() || events.contains(event);
        Self(self.0.extract_if(.., is_named).collect())
    }

    /// Those of all cores.
    fn gathered(parts: Vec<Part>) -> Self {
        let mut samples: BTreeMap<String, Vec<(u64, u64)>> = BTreeMap::new();
        let mut most: BTreeMap<String, u64> = BTreeMap::new();
        for part in parts {
            let Part::Latencies(latencies) = part else { continue };
            for (event, told) in latencies.0 {
                let max = most.entry(event.clone()).or_default();
                *max = told.max.max(*max);
                samples.entry(event).or_default().extend(told.samples);
            }
        }
        let mut gathered = Self::default();
        for (event, mut samples) in samples {
            samples.sort_unstable();
            let sum = gathered.0.entry(event.clone()).or_default();
            for (second, millis) in samples {
                sum.add(second, millis);
            }
            sum.max = most[&event];
        }
        gathered
    }
}

fn latest(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.ask(state, Question::Latencies, |_, parts, writer| {
        let Latencies(events) = Latencies::gathered(parts);
        writer.array(events.len());
        for (name, event) in &events {
            let &(second, millis) = event.samples.back().expect("an event has samples");
            writer.array(4);
            writer.text(name);
            for number in [second, millis, event.max] {
                writer.integer(number.cast_signed());
            }
        }
    })
}

fn history(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let wanted = args.text(2);
    gateway.ask(state, Question::Latencies, move |_, parts, writer| {
        let Latencies(mut events) = Latencies::gathered(parts);
        let samples = events.remove(&wanted).unwrap_or_default().samples;
        writer.array(samples.len());
        for (second, millis) in samples {
            writer.array(2);
            writer.integer(second.cast_signed());
            writer.integer(millis.cast_signed());
        }
    })
}

fn graph(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let wanted = args.text(2);
    gateway.ask(state, Question::Latencies, move |gateway, parts, writer| {
        let Latencies(events) = Latencies::gathered(parts);
        let Some(Event { samples, max }) = events.get(&wanted) else {
            return writer.error(&format!("ERR No samples available for event '{wanted}'"));
        };
        let (now, _) = gateway.wall();
        let columns = samples.iter().map(|&(at, millis)| (millis, ago(now.saturating_sub(at))));
        let columns: Vec<_> = columns.collect();
        let millis = || columns.iter().map(|(millis, _)| millis);
        let (high, low) = (millis().max().unwrap_or(max), millis().min().unwrap_or(max));
        let line = "-".repeat(80);
        let head = format!("{wanted} - high {high} ms, low {low} ms (all time high {max} ms)");
        writer.verbatim(&format!("{head}\n{line}\n{}", graph::draw(&columns)));
    })
}

/// How long ago something was, in the largest unit that fits.
fn ago(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m", seconds / 60),
        3_600..86_400 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

fn reset(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let events = (2..args.len()).map(|at| args.text(at)).collect();
    gateway.ask(state, Question::ForgetLatencies(events), |_, parts, writer| {
        writer.amount(Latencies::gathered(parts).0.len());
    })
}

fn histogram(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let wanted: Vec<String> = (2..args.len()).map(|at| args.text(at).to_lowercase()).collect();
    gateway.ask(state, Question::Report, move |_, parts, writer| {
        let statistics = sum_of(parts).statistics;
        // A command's name stands for its words, too.
        let is_wanted = |name: &str| {
            let command = name.split('|').next().unwrap_or(name);
            wanted.is_empty() || wanted.iter().any(|own| own == name || own == command)
        };
        let told = statistics.of_commands().filter(|(name, _)| is_wanted(name));
        let told =
            told.filter_map(|(name, figures)| Some((name, figures, figures.spread.as_ref()?)));
        let told: Vec<_> = told.collect();
        writer.map(told.len());
        for (name, figures, spread) in told {
            writer.text(name);
            writer.map(2);
            writer.text("calls");
            writer.integer(figures.calls.cast_signed());
            writer.text("histogram_usec");
            let doublings = spread.doublings();
            writer.map(doublings.len());
            for (micros, calls) in doublings {
                writer.integer(micros.cast_signed());
                writer.integer(calls.cast_signed());
            }
        }
    })
}

fn doctor(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.ask(state, Question::Latencies, |gateway, parts, writer| {
        let Latencies(events) = Latencies::gathered(parts);
        let threshold = gateway.books.parameters.amount(Parameter::LatencyMillis);
        let mut text = String::new();
        if threshold == 0 {
            text.push_str(
                "No latencies are watched. CONFIG SET latency-monitor-threshold <milliseconds> \
                 says from which on they are.\n",
            );
        } else if events.is_empty() {
            writeln!(text, "No command took {threshold} ms or more.").expect("fits");
        }
        for (name, event) in &events {
            let count = event.samples.len();
            let sum: u64 = event.samples.iter().map(|(_, millis)| millis).sum();
            let (mean, max) = (sum / count as u64, event.max);
            writeln!(
                text,
                "{name}: in {count} seconds something took {threshold} ms or more: {mean} ms on \
                 average, {max} ms at most. SLOWLOG GET names commands; a write waits for the \
                 disks of most replicas, and for an election if its leader fails."
            )
            .expect("fits");
        }
        writer.verbatim(&text);
    })
}

#[cfg(test)]
mod tests {
    use super::super::table::find;
    use super::*;

    #[test]
    fn samples_of_cores_are_put_together_second_by_second() {
        let set = Called::from(find(b"set").expect("a command"));
        let sample = |latencies: &mut Latencies, second: u64, millis| {
            let when = (WallTime(second * 1_000_000), Micros::from_millis(millis));
            latencies.sample(set, when, 10);
        };
        let (mut one, mut other) = (Latencies::default(), Latencies::default());
        sample(&mut one, 5, 9);
        assert_eq!(one.0.len(), 0, "below the threshold");
        sample(&mut one, 5, 10);
        sample(&mut one, 5, 12);
        sample(&mut other, 5, 11);
        sample(&mut other, 4, 40);
        let all = Latencies::gathered(vec![Part::Latencies(one.clone()), Part::Latencies(other)]);
        let event = &all.0["command"];
        let samples: Vec<_> = event.samples.iter().copied().collect();
        assert_eq!((samples, event.max), (vec![(4, 40), (5, 12)], 40));
        assert_eq!(one.forget(&["fast-command".to_owned()]).0.len(), 0);
        assert_eq!((one.forget(&[]).0.len(), one.0.len()), (1, 0));
    }

    #[test]
    fn samples_are_bounded() {
        let mut event = Event::default();
        (0..1_000).for_each(|second| event.add(second, 1_000 - second));
        assert_eq!((event.samples.len(), event.max), (SAMPLES_MAX, 1_000));
    }
}
