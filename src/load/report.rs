//! The benchmark's progress lines and final report.

use std::fmt::{self, Write as _};

use hdrhistogram::Histogram;
use serde::Serialize;

/// The statistics for one second of a benchmark.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Progress {
    /// Seconds since the benchmark started, including the warm-up.
    pub elapsed_s: f64,
    /// Commands answered per second since the last progress report.
    pub ops_per_s: f64,
    /// The median latency since the last progress report, in microseconds.
    pub p50_us: u64,
    /// The 99th percentile latency since the last progress report, in microseconds.
    pub p99_us: u64,
    /// The number of commands rejected so far.
    pub errors: u64,
    /// The number of commands so far that may or may not have been executed.
    pub unknown: u64,
    /// The number of commands currently in flight.
    pub in_flight: usize,
    /// Whether the benchmark is still in its warm-up phase.
    pub warmup: bool,
}

/// The results of a whole benchmark run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The load model: `closed` or `open` loop.
    pub r#loop: &'static str,
    /// The wire protocol: `native`, `resp` or `resp-cluster`.
    pub protocol: &'static str,
    /// The number of nodes that the cluster reports or, with `resp`, the number of target addresses.
    pub nodes: usize,
    /// The number of measured commands that succeeded.
    pub ops: u64,
    /// Commands answered per second, over `duration_s`.
    pub ops_per_s: f64,
    /// Median latency, in microseconds.
    pub p50_us: u64,
    /// The 99th percentile latency, in microseconds.
    pub p99_us: u64,
    /// The 99.9th percentile latency, in microseconds.
    pub p999_us: u64,
    /// The maximum latency, in microseconds.
    pub max_us: u64,
    /// The number of commands that were rejected without being executed.
    pub errors: u64,
    /// The number of commands that may or may not have been executed.
    pub unknown: u64,
    /// The number of measured reads that succeeded.
    pub reads: u64,
    /// The number of measured writes that succeeded.
    pub writes: u64,
    /// CPU seconds of this process, user and system, while it was measured.
    pub cpu_s: f64,
    /// Seconds from the first measured command to the last reply.
    pub duration_s: f64,
    /// Frames resent after a lost connection, a rejection or a timeout.
    pub frames_repeated: u64,
    /// The number of connections that were lost.
    pub connections_lost: u64,
    /// The error of the first failed command.
    pub first_failure: Option<String>,
    /// All latencies, in microseconds.
    #[serde(skip)]
    pub(super) latencies: Histogram<u64>,
}

impl Report {
    /// Whether every command succeeded.
    pub const fn all_succeeded(&self) -> bool {
        self.errors == 0 && self.unknown == 0
    }

    /// Formats the latencies, in milliseconds, as the percentile distribution that `HdrHistogram` plotters read.
    pub fn to_hdr_histogram_text(&self) -> String {
        let mut text = format!(
            "{:>12} {:>14} {:>10} {:>14}\n\n",
            "Value", "Percentile", "TotalCount", "1/(1-Percentile)"
        );
        for step in self.latencies.iter_quantiles(5) {
            let quantile = step.quantile();
            let value = micros_to_millis(step.value_iterated_to());
            let count = self.latencies.count_between(0, step.value_iterated_to());
            write!(text, "{value:>12.3} {quantile:>14.12} {count:>10}").expect("memory");
            if quantile < 1.0 {
                write!(text, " {:>14.2}", 1.0 / (1.0 - quantile)).expect("memory");
            }
            text.push('\n');
        }
        let (mean, deviation) = (self.latencies.mean() / 1e3, self.latencies.stdev() / 1e3);
        let (max, total) = (micros_to_millis(self.latencies.max()), self.latencies.len());
        writeln!(text, "#[Mean    = {mean:>12.3}, StdDeviation   = {deviation:>12.3}]")
            .expect("memory");
        writeln!(text, "#[Max     = {max:>12.3}, Total count    = {total:>12}]").expect("memory");
        text
    }
}

#[expect(clippy::cast_precision_loss, reason = "latencies fit 52 bits")]
pub(super) fn micros_to_millis(micros: u64) -> f64 {
    micros as f64 / 1e3
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { elapsed_s, ops_per_s, in_flight, errors, unknown, .. } = self;
        let (p50, p99) = (micros_to_millis(self.p50_us), micros_to_millis(self.p99_us));
        let warmup = if self.warmup { "  (warm-up)" } else { "" };
        write!(
            f,
            "{elapsed_s:>6.1} s  {ops_per_s:>10.0} ops/s  p50 {p50:>8.3} ms  p99 {p99:>8.3} ms  \
             in flight {in_flight:>6}  errors {errors}  unknown {unknown}{warmup}"
        )
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ops, ops_per_s, duration_s, reads, writes, errors, unknown, nodes, .. } = self;
        #[expect(clippy::cast_precision_loss, reason = "counts of a load fit 52 bits")]
        let cpu = self.cpu_s * 1e6 / (*ops).max(1) as f64;
        writeln!(f, "{} loop against {nodes} nodes, {duration_s:.1} s", self.r#loop)?;
        writeln!(f, "  commands   {ops:>12}   {ops_per_s:.0} per second")?;
        writeln!(f, "  reads      {reads:>12}")?;
        writeln!(f, "  writes     {writes:>12}")?;
        writeln!(f, "  errors     {errors:>12}")?;
        writeln!(f, "  unknown    {unknown:>12}")?;
        let Self { p50_us, p99_us, p999_us, max_us, .. } = *self;
        let latencies = [("p50", p50_us), ("p99", p99_us), ("p99.9", p999_us), ("max", max_us)];
        for (name, micros) in latencies {
            writeln!(f, "  {name:<10} {:>12.3} ms", micros_to_millis(micros))?;
        }
        write!(f, "  client CPU {cpu:>12.3} µs per command")?;
        if let Some(failure) = &self.first_failure {
            write!(f, "\n  first failure: {failure}")?;
        }
        Ok(())
    }
}
