//! One core's samples for the latency monitor (`LATENCY`).

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::collections::ColdSort;
use sunstar_base::{Micros, WallTime};
use sunstar_commands::{Command, Flags};

/// The most samples that are kept of an event.
const SAMPLES_MAX: usize = 160;

/// The wall-clock time at which a command finished, and how long the command took.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    pub(crate) end: WallTime,
    pub(crate) elapsed: Micros,
}

/// The samples of the latency monitor, by event.
#[derive(Clone, Debug, Default)]
pub(crate) struct Latencies(pub(crate) BTreeMap<String, LatencyEvent>);

#[derive(Clone, Debug, Default)]
pub(crate) struct LatencyEvent {
    /// The samples, oldest first: a Unix time in seconds, and the highest latency of that second in milliseconds.
    pub(crate) samples: VecDeque<(u64, u64)>,
    /// The event's longest latency ever, in milliseconds.
    pub(crate) max_ms: u64,
}

impl LatencyEvent {
    fn add(&mut self, second: u64, millis: u64) {
        self.max_ms = self.max_ms.max(millis);
        match self.samples.back_mut() {
            Some((last, max)) if *last == second => *max = millis.max(*max),
            _ => self.samples.push_back((second, millis)),
        }
        if self.samples.len() > SAMPLES_MAX {
            self.samples.pop_front();
        }
    }
}

impl Latencies {
    /// Adds a sample for a command that took at least `threshold` milliseconds, unless that is 0.
    pub(super) fn record_if_slow(
        &mut self,
        command: &'static Command,
        Timing { end, elapsed }: Timing,
        threshold: u64,
    ) {
        let millis = elapsed.0 / 1_000;
        if threshold > 0 && millis >= threshold {
            let event = if command.has(Flags::FAST) { "fast-command" } else { "command" };
            self.0.entry(event.to_owned()).or_default().add(end.0 / 1_000_000, millis);
        }
    }

    /// Removes these events, or all if none is named, and returns their samples.
    pub(crate) fn reset(&mut self, events: &[String]) -> Self {
        let is_named =
            |event: &String, _: &mut LatencyEvent| events.is_empty() || events.contains(event);
        Self(self.0.extract_if(.., is_named).collect())
    }

    pub(crate) fn merged(all: impl IntoIterator<Item = Self>) -> Self {
        let (mut gathered, mut samples) = (Self::default(), Vec::new());
        for (name, own) in all.into_iter().flat_map(|latencies| latencies.0) {
            samples.extend(own.samples.into_iter().map(|sample| (sample, name.clone())));
            let sum = gathered.0.entry(name).or_default();
            sum.max_ms = sum.max_ms.max(own.max_ms);
        }
        samples.cold_sort();
        for ((second, millis), name) in samples {
            gathered.0.entry(name).or_default().add(second, millis);
        }
        gathered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_of_cores_are_merged_by_second() {
        let set = sunstar_commands::Id::SET.command();
        let sample = |latencies: &mut Latencies, second: u64, millis| {
            let timing =
                Timing { end: WallTime(second * 1_000_000), elapsed: Micros::from_millis(millis) };
            latencies.record_if_slow(set, timing, 10);
        };
        let (mut one, mut other) = (Latencies::default(), Latencies::default());
        sample(&mut one, 5, 9);
        assert_eq!(one.0.len(), 0, "below the threshold");
        sample(&mut one, 5, 10);
        sample(&mut one, 5, 12);
        sample(&mut other, 5, 11);
        sample(&mut other, 4, 40);
        let all = Latencies::merged([one.clone(), other]);
        let event = &all.0["command"];
        let samples: Vec<_> = event.samples.iter().copied().collect();
        assert_eq!((samples, event.max_ms), (vec![(4, 40), (5, 12)], 40));
        assert_eq!(one.reset(&["fast-command".to_owned()]).0.len(), 0);
        assert_eq!((one.reset(&[]).0.len(), one.0.len()), (1, 0));
    }

    #[test]
    fn samples_are_bounded() {
        let mut event = LatencyEvent::default();
        (0..1_000).for_each(|second| event.add(second, 1_000 - second));
        assert_eq!((event.samples.len(), event.max_ms), (SAMPLES_MAX, 1_000));
    }
}
