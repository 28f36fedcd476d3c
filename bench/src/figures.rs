//! The figures of one run, the ratios of two, and their medians over all rounds.

use serde::{Deserialize, Serialize};

/// What a client process measured.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Drove {
    /// Operations completed in the measured window.
    pub(crate) ops: u64,
    /// Length of the window.
    pub(crate) seconds: f64,
    /// Median latency.
    pub(crate) p50_us: f64,
    /// 99th percentile of latency.
    pub(crate) p99_us: f64,
    /// Operations that did not succeed, of unknown outcome included.
    pub(crate) errors: u64,
    /// CPU time of the client process in the window.
    pub(crate) client_cpu_s: f64,
}

/// One run of one system.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Run {
    /// Operations per second.
    pub(crate) ops_per_s: f64,
    /// Median latency.
    pub(crate) p50_us: f64,
    /// 99th percentile of latency.
    pub(crate) p99_us: f64,
    /// CPU seconds of the three server processes per million operations.
    pub(crate) server_cpu_s_per_mop: f64,
    /// CPU seconds of the client process per million operations.
    pub(crate) client_cpu_s_per_mop: f64,
    /// Operations completed.
    pub(crate) ops: u64,
    /// Operations that did not succeed.
    pub(crate) errors: u64,
}

impl Run {
    /// From what the client measured and the CPU seconds the servers used meanwhile.
    pub(crate) fn new(drove: &Drove, server_cpu_s: f64) -> Self {
        let ops = to_f64(drove.ops.max(1));
        Self {
            ops_per_s: to_f64(drove.ops) / drove.seconds,
            p50_us: drove.p50_us,
            p99_us: drove.p99_us,
            server_cpu_s_per_mop: server_cpu_s / ops * 1e6,
            client_cpu_s_per_mop: drove.client_cpu_s / ops * 1e6,
            ops: drove.ops,
            errors: drove.errors,
        }
    }

    fn cpu_s_per_mop(&self) -> f64 {
        self.server_cpu_s_per_mop + self.client_cpu_s_per_mop
    }
}

/// Ours over theirs.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Ratio {
    /// The ratio of throughput: above 1 is better.
    pub(crate) throughput: f64,
    /// The ratio of the median latency: below 1 is better.
    pub(crate) p50: f64,
    /// The ratio of CPU time per operation, servers and client together: below 1 is better.
    pub(crate) cpu: f64,
    /// The ratio of CPU time per operation, servers only.
    pub(crate) server_cpu: f64,
}

impl Ratio {
    /// Sets the one over the other.
    pub(crate) fn of(ours: &Run, theirs: &Run) -> Self {
        Self {
            throughput: ours.ops_per_s / theirs.ops_per_s,
            p50: ours.p50_us / theirs.p50_us,
            cpu: ours.cpu_s_per_mop() / theirs.cpu_s_per_mop(),
            server_cpu: ours.server_cpu_s_per_mop / theirs.server_cpu_s_per_mop,
        }
    }
}

/// Medians of one system's [`Run`]s.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct RunSummary {
    pub(crate) ops_per_s: Spread,
    pub(crate) p50_us: Spread,
    pub(crate) p99_us: Spread,
    pub(crate) server_cpu_s_per_mop: Spread,
    pub(crate) client_cpu_s_per_mop: Spread,
}

impl RunSummary {
    /// # Panics
    /// If there are none.
    pub(crate) fn of<'a>(runs: &(impl Iterator<Item = &'a Run> + Clone)) -> Self {
        let spread = |figure: fn(&Run) -> f64| Spread::of(runs.clone().map(figure));
        Self {
            ops_per_s: spread(|run| run.ops_per_s),
            p50_us: spread(|run| run.p50_us),
            p99_us: spread(|run| run.p99_us),
            server_cpu_s_per_mop: spread(|run| run.server_cpu_s_per_mop),
            client_cpu_s_per_mop: spread(|run| run.client_cpu_s_per_mop),
        }
    }
}

/// Medians of [`Ratio`]s.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct RatioSummary {
    pub(crate) throughput: Spread,
    pub(crate) p50: Spread,
    pub(crate) cpu: Spread,
    pub(crate) server_cpu: Spread,
}

impl RatioSummary {
    /// # Panics
    /// If there are none.
    pub(crate) fn of(ratios: &(impl Iterator<Item = Ratio> + Clone)) -> Self {
        let spread = |figure: fn(Ratio) -> f64| Spread::of(ratios.clone().map(figure));
        Self {
            throughput: spread(|ratio| ratio.throughput),
            p50: spread(|ratio| ratio.p50),
            cpu: spread(|ratio| ratio.cpu),
            server_cpu: spread(|ratio| ratio.server_cpu),
        }
    }
}

/// A median with the least and the greatest figure beside it.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Spread {
    /// The middle one; of an even number, the mean of the two in the middle.
    pub(crate) median: f64,
    /// The least.
    pub(crate) min: f64,
    /// The greatest.
    pub(crate) max: f64,
}

impl Spread {
    /// # Panics
    /// If there are no figures: every work has at least one round.
    pub(crate) fn of(figures: impl Iterator<Item = f64> + Clone) -> Self {
        Self {
            median: median(figures.clone()),
            min: figures.clone().fold(f64::INFINITY, f64::min),
            max: figures.fold(f64::NEG_INFINITY, f64::max),
        }
    }
}

/// Returns the middle figure; of an even number, the mean of the two in the middle.
///
/// # Panics
/// If there are none.
pub(crate) fn median(figures: impl Iterator<Item = f64>) -> f64 {
    let mut sorted: Vec<f64> = figures.collect();
    assert!(!sorted.is_empty(), "no figures to take the median of");
    sorted.sort_by(f64::total_cmp);
    let upper = sorted.len() / 2;
    let lower = (sorted.len() - 1) / 2;
    f64::midpoint(sorted[lower], sorted[upper])
}

/// Counts of operations stay far below 2⁵³.
#[expect(clippy::cast_precision_loss, reason = "a run has fewer than 2^53 operations")]
pub(crate) fn to_f64(count: u64) -> f64 {
    count as f64
}
