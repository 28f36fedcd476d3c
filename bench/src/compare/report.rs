//! Pairs of runs, of etcd and of Sunstar, and their medians over all rounds.

use serde::{Deserialize, Serialize};

use crate::figures::{Ratio, RatioSummary, Run, RunSummary, Spread};

/// Reads or writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Operation {
    /// Durable writes of existing keys.
    Write,
    /// Linearizable reads of existing keys.
    Read,
}

/// The work both systems are given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Work {
    /// Reads or writes.
    pub(crate) operation: Operation,
    /// Bytes of a value.
    pub(crate) value_size: usize,
    /// Requests under way at any time.
    pub(crate) outstanding: usize,
}

/// Both systems at the same work, one after the other.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Pair {
    /// The work.
    #[serde(flatten)]
    pub(crate) work: Work,
    /// Counted from 1.
    pub(crate) round: usize,
    /// A bare durable write, before the two runs.
    pub(crate) probe_before_us: f64,
    /// The same after them.
    pub(crate) probe_after_us: f64,
    /// The other system.
    pub(crate) etcd: Run,
    /// This one.
    pub(crate) sunstar: Run,
    /// Ours over theirs.
    pub(crate) ratio: Ratio,
}

/// Medians over the rounds of one work, with their spread.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Summary {
    /// The work.
    #[serde(flatten)]
    pub(crate) work: Work,
    /// Rounds counted.
    pub(crate) rounds: usize,
    /// Median, least and greatest of both probes.
    pub(crate) probe_us: Spread,
    /// Theirs.
    pub(crate) etcd: RunSummary,
    /// Ours.
    pub(crate) sunstar: RunSummary,
    /// Medians of each round's ratios.
    pub(crate) ratio: RatioSummary,
}

/// Returns one summary per work, in the order in which works first appear.
pub(crate) fn summarize(pairs: &[Pair]) -> Vec<Summary> {
    let mut works: Vec<Work> = Vec::new();
    for pair in pairs {
        if !works.contains(&pair.work) {
            works.push(pair.work);
        }
    }
    works.into_iter().map(|work| summary(work, pairs)).collect()
}

fn summary(work: Work, pairs: &[Pair]) -> Summary {
    let rounds = pairs.iter().filter(|pair| pair.work == work);
    Summary {
        work,
        rounds: rounds.clone().count(),
        probe_us: Spread::of(
            rounds.clone().flat_map(|pair| [pair.probe_before_us, pair.probe_after_us]),
        ),
        etcd: RunSummary::of(&rounds.clone().map(|pair| &pair.etcd)),
        sunstar: RunSummary::of(&rounds.clone().map(|pair| &pair.sunstar)),
        ratio: RatioSummary::of(&rounds.clone().map(|pair| pair.ratio)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::{Drove, median};

    const WORK: Work = Work { operation: Operation::Write, value_size: 16, outstanding: 64 };

    fn run(ops: u64, cpu: f64) -> Run {
        let drove = Drove {
            ops,
            seconds: 2.0,
            p50_us: 100.0,
            p99_us: 900.0,
            errors: 0,
            client_cpu_s: cpu / 2.0,
        };
        Run::new(&drove, cpu)
    }

    fn pair(round: usize, ours: u64, theirs: u64) -> Pair {
        let (sunstar, etcd) = (run(ours, 1.0), run(theirs, 4.0));
        let ratio = Ratio::of(&sunstar, &etcd);
        Pair {
            work: WORK,
            round,
            probe_before_us: 90.0,
            probe_after_us: 110.0,
            etcd,
            sunstar,
            ratio,
        }
    }

    #[test]
    fn a_run_is_per_second_and_per_million() {
        let run = run(500_000, 1.5);
        assert_eq!(run.ops_per_s, 250_000.0);
        assert_eq!(run.server_cpu_s_per_mop, 3.0);
        assert_eq!(run.client_cpu_s_per_mop, 1.5);
    }

    #[test]
    fn ratios_are_ours_over_theirs() {
        let ratio = pair(1, 800_000, 100_000).ratio;
        assert_eq!(ratio.throughput, 8.0);
        assert_eq!(ratio.p50, 1.0);
        assert_eq!(ratio.cpu, 1.0 / 32.0);
        assert_eq!(ratio.server_cpu, 1.0 / 32.0);
    }

    #[test]
    fn a_median_is_the_middle_one_or_the_mean_of_two() {
        assert_eq!(median([3.0, 1.0, 2.0].into_iter()), 2.0);
        assert_eq!(median([4.0, 1.0, 2.0, 3.0].into_iter()), 2.5);
        assert_eq!(median([7.0].into_iter()), 7.0);
    }

    #[test]
    fn a_summary_takes_the_rounds_of_one_work_together() {
        let mut other = pair(1, 1, 1);
        other.work.outstanding = 512;
        let pairs = [pair(1, 400, 100), other, pair(2, 800, 100), pair(3, 200, 100)];
        let summaries = summarize(&pairs);
        assert_eq!(summaries.len(), 2);
        assert_eq!(summaries[0].rounds, 3);
        assert_eq!(summaries[0].ratio.throughput, Spread { median: 4.0, min: 2.0, max: 8.0 });
        assert_eq!(summaries[0].probe_us, Spread { median: 100.0, min: 90.0, max: 110.0 });
        assert_eq!(summaries[1].rounds, 1);
        assert_eq!(summaries[1].work.outstanding, 512);
    }
}
