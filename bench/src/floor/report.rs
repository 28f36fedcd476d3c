//! Figures: of one run, medians over the rounds, and the distance to the floor.

use std::iter::Sum;

use serde::{Deserialize, Serialize};

use crate::figures::{Ratio, RatioSummary, Run, RunSummary, Spread, to_f64};

/// What nodes count.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Counters {
    pub(super) turns: u64,
    pub(super) log_writes: u64,
    /// Older servers do not count them.
    pub(super) system_calls: Option<u64>,
}

impl Counters {
    pub(super) const ZERO: Self = Self { turns: 0, log_writes: 0, system_calls: Some(0) };

    /// The increase since `before` for each of `writes`.
    pub(super) fn per_write(self, before: Self, writes: u64) -> PerWrite<f64> {
        let share = |(after, before): (u64, u64)| to_f64(after - before) / to_f64(writes);
        PerWrite {
            turns: share((self.turns, before.turns)),
            log_writes: share((self.log_writes, before.log_writes)),
            system_calls: self.system_calls.zip(before.system_calls).map(share),
        }
    }
}

impl Sum for Counters {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::ZERO, |sum, one| Self {
            turns: sum.turns + one.turns,
            log_writes: sum.log_writes + one.log_writes,
            system_calls: sum.system_calls.zip(one.system_calls).map(|(sum, one)| sum + one),
        })
    }
}

/// The counters of all three nodes, divided by the client's writes.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct PerWrite<T> {
    turns: T,
    log_writes: T,
    system_calls: Option<T>,
}

/// One run of one system under one load.
#[derive(Debug, Serialize)]
pub(super) struct Sample {
    #[serde(flatten)]
    pub(super) run: Run,
    /// The library counts nothing.
    pub(super) per_write: Option<PerWrite<f64>>,
}

/// All rounds of one system under one load.
#[derive(Debug, Serialize)]
pub(super) struct Summary {
    #[serde(flatten)]
    runs: RunSummary,
    per_write: Option<PerWrite<Spread>>,
    /// Each round's figure divided by the floor's in the same round.
    ratio: RatioSummary,
}

impl Summary {
    pub(super) const HEADER: &str = "    ops/s   p50 µs   p99 µs  CPU µs  client   turns     log   calls  of floor (min to max)";

    pub(super) fn of(samples: &[Sample], floor: &[Sample]) -> Self {
        let counts = samples.iter().filter_map(|sample| sample.per_write.as_ref());
        let calls: Option<Vec<f64>> = counts.clone().map(|it| it.system_calls).collect();
        let ratios = samples.iter().zip(floor).map(|(it, floor)| Ratio::of(&it.run, &floor.run));
        Self {
            runs: RunSummary::of(&samples.iter().map(|sample| &sample.run)),
            per_write: counts.clone().next().map(|_| PerWrite {
                turns: Spread::of(counts.clone().map(|it| it.turns)),
                log_writes: Spread::of(counts.map(|it| it.log_writes)),
                system_calls: calls.map(|calls| Spread::of(calls.into_iter())),
            }),
            ratio: RatioSummary::of(&ratios),
        }
    }

    /// The medians, in the columns of `HEADER`.
    pub(super) fn row(&self) -> String {
        let Self { runs, per_write, ratio } = self;
        let Spread { median, min, max } = ratio.throughput;
        let count = |of: fn(&PerWrite<Spread>) -> Option<Spread>| {
            per_write.as_ref().and_then(of).map_or("-".into(), |it| format!("{:.3}", it.median))
        };
        format!(
            "{:9.0}{:9.0}{:9.0}{:8.2}{:8.2}{:>8}{:>8}{:>8}{median:8.2} ({min:.2} to {max:.2})",
            runs.ops_per_s.median,
            runs.p50_us.median,
            runs.p99_us.median,
            runs.server_cpu_s_per_mop.median,
            runs.client_cpu_s_per_mop.median,
            count(|it| Some(it.turns)),
            count(|it| Some(it.log_writes)),
            count(|it| it.system_calls),
        )
    }
}

/// The geometric means, over the loads, of the median ratios to the floor.
pub(super) fn distance(loads: &[Summary]) -> Ratio {
    let mean = |of: fn(&RatioSummary) -> Spread| {
        let logarithms: f64 = loads.iter().map(|load| of(&load.ratio).median.ln()).sum();
        (logarithms / to_f64(loads.len() as u64)).exp()
    };
    Ratio {
        throughput: mean(|ratio| ratio.throughput),
        p50: mean(|ratio| ratio.p50),
        cpu: mean(|ratio| ratio.cpu),
        server_cpu: mean(|ratio| ratio.server_cpu),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::Drove;

    fn sample(ops: u64) -> Sample {
        let drove =
            Drove { ops, seconds: 1.0, p50_us: 1.0, p99_us: 2.0, errors: 0, client_cpu_s: 1.0 };
        Sample {
            run: Run::new(&drove, 1.0),
            per_write: Some(Counters::ZERO.per_write(Counters::ZERO, ops)),
        }
    }

    #[test]
    fn the_distance_is_the_geometric_mean_of_ratios_within_rounds() {
        let floor = [100, 1000, 400].map(sample);
        // Median ratios of 0.8 and 0.2; the ratios of the medians would be 0.25 and 0.5.
        let loads =
            [[80, 800, 100], [20, 200, 400]].map(|ops| Summary::of(&ops.map(sample), &floor));
        assert!((distance(&loads).throughput - 0.4).abs() < 1e-9);
    }

    #[test]
    fn system_calls_that_a_node_does_not_count_are_unknown() {
        let new = Counters { turns: 10, log_writes: 4, system_calls: Some(12) };
        let old = Counters { system_calls: None, ..new };
        for (other, system_calls) in [(new, Some(6.0)), (old, None)] {
            let sum: Counters = [new, other].into_iter().sum();
            assert_eq!(
                sum.per_write(new, 2),
                PerWrite { turns: 5.0, log_writes: 2.0, system_calls }
            );
        }
    }
}
