//! Point-in-time samples of a node, and the differences between two samples.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sunstar_base::histogram::Histogram;
use sunstar_base::{Micros, WallTime};

use crate::report::{CoreMetrics, CoreReport, NodeReport};

/// A node's status and counters at one point in time.
#[derive(Debug)]
pub struct Sample {
    pub(crate) report: NodeReport,
    pub(crate) host: HostStats,
    pub(crate) command_stats: CommandStats,
}

/// Process and machine data from the operating system and the configuration.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostStats {
    /// When the process started.
    pub started_at: WallTime,
    /// The wall-clock time of the sample.
    pub wall_time: WallTime,
    /// User and system time of all threads.
    pub cpu_time: Micros,
    /// How many CPUs the process may keep busy, if its cgroups limit that.
    pub cpu_quota: Option<usize>,
    /// The total idle time of the CPUs that the process may use.
    pub idle_time: Micros,
    /// An ID shared by all processes on the same machine.
    pub machine_id: u32,
    /// Resident memory.
    pub resident_bytes: u64,
    /// The limit on open files, if there is one.
    pub descriptors_max: Option<u64>,
    /// The space on the data directory's file system, if it could be queried.
    pub disk_space: Option<DiskSpace>,
    /// The size of a log segment.
    pub segment_bytes: u64,
    /// How many lines of the log of messages were not written to standard error.
    pub dropped_log_lines: u64,
}

/// A file system's space, in bytes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct DiskSpace {
    /// The total size in bytes.
    pub size: u64,
    /// The bytes available to unprivileged users.
    pub available: u64,
}

impl Sample {
    /// Creates a sample and aggregates the cores' command statistics. Too slow to run on a core's thread.
    pub fn new(report: NodeReport, host: HostStats) -> Self {
        let mut command_stats = CommandStats::default();
        report.cores.iter().for_each(|core| command_stats.add_core(&core.meters));
        Self { report, host, command_stats }
    }

    fn log_write_times(&self) -> Histogram {
        let cores = self.report.cores.iter().map(|core| &core.meters.log_write_times);
        cores.fold(Histogram::default(), Histogram::plus)
    }
}

/// The interval between two samples of one process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SampleInterval<'a> {
    pub from: &'a Sample,
    pub to: &'a Sample,
    pub duration: Micros,
}

impl SampleInterval<'_> {
    /// By how much a counter grew; zero if it was reset.
    pub(crate) fn increase(&self, counter: impl Fn(&Sample) -> u64) -> u64 {
        counter(self.to).saturating_sub(counter(self.from))
    }

    pub(crate) fn counter_increase_on_core(
        &self,
        core: &CoreReport,
        counter: fn(&CoreReport) -> u64,
    ) -> u64 {
        self.increase(|sample| counter(&sample.report.cores[usize::from(core.status.core.0)]))
    }

    /// Converts `count` to a rate over this interval, rounding up so that a single error is visible.
    pub(crate) fn per_second(&self, count: u64) -> u64 {
        count.saturating_mul(1_000_000).div_ceil(self.duration.0.max(1))
    }

    pub(crate) fn busy_percent(&self, core: &CoreReport) -> u64 {
        (self.counter_increase_on_core(core, |it| it.meters.busy_time.0) * 100
            / self.duration.0.max(1))
        .min(100)
    }

    pub(crate) fn command_durations(&self) -> Histogram {
        self.to.command_stats.all_durations().since(&self.from.command_stats.all_durations())
    }

    pub(crate) fn log_write_times(&self) -> Histogram {
        self.to.log_write_times().since(&self.from.log_write_times())
    }
}

/// Outcomes of native commands that do not count as errors.
const NON_ERROR_OUTCOMES: &[&str] = &["ok", "not_found", "compare_failed", "aborted", "waiting"];

/// The native protocol's result codes that the client library handles itself, by resending the command.
const RETRY_OUTCOMES: &[&str] =
    &["not_leader", "wrong_group", "wrong_slot", "superseded", "reply_full", "window_exceeded"];

/// The Redis error codes that redirect the client to another node instead of reporting a failure.
const REDIRECT_CODES: &[&str] = &["MOVED", "ASK"];

/// Command statistics, aggregated over all cores and over the native and Redis protocols.
#[derive(Debug, Default)]
pub(crate) struct CommandStats {
    /// Command counts by protocol, command and outcome.
    pub outcomes: BTreeMap<(&'static str, String, String), u64>,
    /// Latency histograms by protocol and command.
    pub durations: BTreeMap<(&'static str, String), Histogram>,
    /// Error replies to Redis clients, by code.
    pub redis_errors: BTreeMap<String, u64>,
    /// The number of errors that reach applications, by native-protocol result code or Redis error code.
    pub application_errors: BTreeMap<String, u64>,
}

impl CommandStats {
    pub(crate) fn add_core(&mut self, core: &CoreMetrics) {
        for (command, outcome, count) in core.native_commands.outcomes() {
            if !NON_ERROR_OUTCOMES.iter().chain(RETRY_OUTCOMES).any(|it| *it == outcome) {
                *self.application_errors.entry(outcome.clone()).or_default() += count;
            }
            *self.outcomes.entry(("native", command, outcome)).or_default() += count;
        }
        for (command, durations) in core.native_commands.durations() {
            self.add_durations(("native", command), durations);
        }
        for it in &core.redis_commands.per_command {
            let counts =
                [("ok", it.calls - it.failed), ("failed", it.failed), ("rejected", it.rejected)];
            for (outcome, count) in counts {
                let key = ("redis", it.name.clone(), outcome.to_owned());
                *self.outcomes.entry(key).or_default() += count;
            }
            if let Some(durations) = &it.durations {
                self.add_durations(("redis", it.name.clone()), durations);
            }
        }
        for (code, count) in &core.redis_commands.errors_by_code {
            if !REDIRECT_CODES.contains(&code.as_str()) {
                let probes = core.redis_commands.probe_errors_by_code.get(code).unwrap_or(&0);
                *self.application_errors.entry(code.clone()).or_default() +=
                    count.saturating_sub(*probes);
            }
            *self.redis_errors.entry(code.clone()).or_default() += count;
        }
    }

    /// Returns the number of commands, excluding redirects, so that searching for a leader does not count as throughput.
    pub(crate) fn command_count(&self) -> u64 {
        let counts =
            self.outcomes.iter().filter(|((.., it), _)| !RETRY_OUTCOMES.contains(&it.as_str()));
        let redirects = REDIRECT_CODES.iter().filter_map(|code| self.redis_errors.get(*code));
        counts.map(|(_, count)| count).sum::<u64>().saturating_sub(redirects.sum())
    }

    pub(crate) fn error_count(&self) -> u64 {
        self.application_errors.values().sum()
    }

    pub(crate) fn error_count_by_name(&self, name: &str) -> u64 {
        self.application_errors.get(name).copied().unwrap_or(0)
    }

    pub(crate) fn all_durations(&self) -> Histogram {
        self.durations.values().fold(Histogram::default(), Histogram::plus)
    }

    fn add_durations(&mut self, key: (&'static str, String), durations: &Histogram) {
        let sum = self.durations.entry(key).or_default();
        *sum = sum.plus(durations);
    }
}
