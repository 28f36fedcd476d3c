//! The benchmark's progress lines and final report.

use std::fmt::{self, Write as _};

use hdrhistogram::Histogram;
use serde::Serialize;
use sunstar_base::Micros;

use super::engine::Setup;
use super::limit::Limit;
use super::tally::Tally;

/// What a load is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It makes the keys that it will read.
    Filling,
    /// It sends commands that are not measured.
    WarmUp,
    /// It measures.
    Measuring,
    /// It removes its keys.
    Removing,
}

/// The statistics for one second of a benchmark.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// What the load is doing.
    pub phase: Phase,
    /// Seconds since it began to do so. The measurement counts from the start of the warm-up.
    pub elapsed_s: f64,
    /// The seconds that are left, by the rate so far.
    pub remaining_s: f64,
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
    /// The number of those reads that found something.
    pub hits: u64,
    /// The number of those reads that found nothing.
    pub misses: u64,
    /// The commands of an open loop that were due, but found no room in flight before it ended.
    pub unsent: u64,
    /// Whether the run was stopped early.
    pub stopped: bool,
    /// The figures for each kind of command.
    pub commands: Vec<CommandReport>,
    /// What kept the load from going faster, if that is known. An open loop that keeps its rate has none.
    pub limit: Option<Limit>,
    /// CPU seconds of the load's threads, user and system, while it was measured.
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

/// The figures of a [`Report`] for one kind of command.
#[derive(Clone, Debug, Serialize)]
#[expect(missing_docs, reason = "as in the report")]
pub struct CommandReport {
    pub command: String,
    pub ops: u64,
    pub p50_us: u64,
    pub p99_us: u64,
    pub p999_us: u64,
    pub max_us: u64,
    pub errors: u64,
    pub unknown: u64,
    /// `None` for a write.
    pub misses: Option<u64>,
}

/// An open loop falls behind if it reaches less than this share of its rate.
const KEPT_SHARE_MIN: f64 = 0.9;

impl Report {
    pub(super) fn new(setup: Setup<'_>, tally: &Tally, rate: Option<u64>, span: Micros) -> Self {
        let commands = tally.kinds.iter().enumerate().map(|(position, kind)| CommandReport {
            command: setup.mix.label(position),
            ops: kind.latencies.len(),
            p50_us: kind.latencies.value_at_quantile(0.5),
            p99_us: kind.latencies.value_at_quantile(0.99),
            p999_us: kind.latencies.value_at_quantile(0.999),
            max_us: kind.latencies.max(),
            errors: kind.errors,
            unknown: kind.unknown,
            misses: setup.mix.templates[position].is_read.then_some(kind.misses),
        });
        let commands: Vec<_> = commands.filter(|it| it.ops + it.errors + it.unknown > 0).collect();
        let reads = commands.iter().filter(|it| it.misses.is_some()).map(|it| it.ops).sum();
        let total = tally.total();
        let (ops, latencies) = (total.latencies.len(), total.latencies);
        Self {
            r#loop: if rate.is_some() { "open" } else { "closed" },
            protocol: setup.options.protocol.name(),
            nodes: tally.server_count,
            ops,
            ops_per_s: ratio(ops, span.0) * 1e6,
            p50_us: latencies.value_at_quantile(0.5),
            p99_us: latencies.value_at_quantile(0.99),
            p999_us: latencies.value_at_quantile(0.999),
            max_us: latencies.max(),
            errors: total.errors,
            unknown: total.unknown,
            reads,
            writes: ops - reads,
            hits: reads - total.misses,
            misses: total.misses,
            unsent: tally.unsent,
            stopped: false,
            commands,
            limit: None,
            cpu_s: tally.usage.iter().map(|it| seconds(it.cpu)).sum(),
            duration_s: seconds(span),
            frames_repeated: tally.frames_repeated,
            connections_lost: tally.connections_lost,
            first_failure: tally.first_failure.clone(),
            latencies,
        }
    }

    pub(super) fn falls_behind(&self, rate: u64) -> bool {
        self.ops_per_s < KEPT_SHARE_MIN * ratio(rate, 1) || self.unsent > 0 && !self.stopped
    }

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

/// Returns 0 for a `whole` of 0.
#[expect(clippy::cast_precision_loss, reason = "the counts and times of a load fit 52 bits")]
pub(super) fn ratio(part: u64, whole: u64) -> f64 {
    if whole > 0 { part as f64 / whole as f64 } else { 0.0 }
}

pub(super) fn micros_to_millis(micros: u64) -> f64 {
    ratio(micros, 1_000)
}

pub(super) fn seconds(span: Micros) -> f64 {
    ratio(span.0, 1_000_000)
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { elapsed_s, ops_per_s, in_flight, errors, unknown, .. } = self;
        let (p50, p99) = (micros_to_millis(self.p50_us), micros_to_millis(self.p99_us));
        write!(f, "{elapsed_s:>6.1} s  {ops_per_s:>10.0} ops/s  ")?;
        match self.phase {
            Phase::Filling => write!(f, "{:32}", "making the keys")?,
            Phase::WarmUp => write!(f, "{:32}", "warm-up")?,
            Phase::Measuring => write!(f, "p50 {p50:>8.3} ms  p99 {p99:>8.3} ms")?,
            Phase::Removing => write!(f, "{:32}", "removing the keys")?,
        }
        write!(f, "  in flight {in_flight:>6}  errors {errors}  unknown {unknown}")?;
        write!(f, "  {:.0} s left", self.remaining_s)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ops, ops_per_s, duration_s, reads, writes, errors, unknown, nodes, .. } = self;
        let cpu = self.cpu_s * ratio(1_000_000, *ops);
        let stopped = if self.stopped { ", stopped early" } else { "" };
        writeln!(f, "{} loop against {nodes} nodes, {duration_s:.1} s{stopped}", self.r#loop)?;
        writeln!(f, "  commands   {ops:>12}   {ops_per_s:.0} per second")?;
        let found = format!("   {} hits, {} misses", self.hits, self.misses);
        writeln!(f, "  reads      {reads:>12}{}", if *reads > 0 { &found } else { "" })?;
        writeln!(f, "  writes     {writes:>12}")?;
        writeln!(f, "  errors     {errors:>12}")?;
        writeln!(f, "  unknown    {unknown:>12}")?;
        if self.unsent > 0 {
            writeln!(
                f,
                "  not sent   {:>12}   were due at this --rate, but --in-flight was full",
                self.unsent
            )?;
        }
        let Self { p50_us, p99_us, p999_us, max_us, .. } = *self;
        let latencies = [("p50", p50_us), ("p99", p99_us), ("p99.9", p999_us), ("max", max_us)];
        for (name, micros) in latencies {
            writeln!(f, "  {name:<10} {:>12.3} ms", micros_to_millis(micros))?;
        }
        write!(f, "  client CPU {cpu:>12.3} µs per command")?;
        if let Some(failure) = &self.first_failure {
            write!(f, "\n  first failure: {failure}")?;
        }
        if self.commands.len() > 1 {
            write!(f, "\n\n{}", command_table(&self.commands).trim_end())?;
        }
        self.limit.as_ref().map_or(Ok(()), |limit| write!(f, "\n\nThe limit is {}", limit.text))
    }
}

fn command_table(commands: &[CommandReport]) -> String {
    let header = ["COMMAND", "COUNT", "MISSES", "FAILED", "P50 MS", "P99 MS", "P99.9 MS", "MAX MS"];
    let row = |it: &CommandReport| {
        let misses = it.misses.map_or_else(|| "-".to_owned(), |it| it.to_string());
        let counts =
            [it.command.clone(), it.ops.to_string(), misses, (it.errors + it.unknown).to_string()];
        let latencies = [it.p50_us, it.p99_us, it.p999_us, it.max_us];
        [counts, latencies.map(|it| format!("{:.3}", micros_to_millis(it)))].concat()
    };
    let rows = [header.map(str::to_owned).to_vec()].into_iter().chain(commands.iter().map(row));
    sunstar_cli::table::render(&rows.collect::<Vec<_>>())
}
