//! Point-in-time samples of a node, and the differences between two samples.

use serde::{Deserialize, Serialize};
use sunstar_base::histogram::Histogram;
use sunstar_base::{Micros, WallTime};

use crate::commands::CommandStats;
use crate::report::{CoreReport, NodeReport};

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
