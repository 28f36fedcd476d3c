//! Everything that is known about a node at one moment, and what changed between two moments.

use serde::{Deserialize, Serialize};
use sunstar_base::histogram::Histogram;
use sunstar_base::{Micros, WallTime};

use crate::commands::Commands;
use crate::report::{CoreReport, NodeReport};

/// A node at one moment.
#[derive(Debug)]
pub struct Sample {
    pub(crate) report: NodeReport,
    pub(crate) host: Host,
    pub(crate) commands: Commands,
}

/// What the operating system and the configuration say about the process.
#[derive(Clone, Copy, Debug, Default)]
pub struct Host {
    /// When it started.
    pub started: WallTime,
    /// The time by its clock.
    pub wall: WallTime,
    /// User and system time of all threads.
    pub cpu: Micros,
    /// How many CPUs it may keep busy, if its control groups limit that.
    pub cpu_quota: Option<usize>,
    /// The idle time of the CPUs that it may use.
    pub idle: Micros,
    /// The same for all processes on its machine.
    pub machine: u32,
    /// Resident memory.
    pub resident_bytes: u64,
    /// The limit on open files, if there is one.
    pub descriptors_max: Option<u64>,
    /// The file system of the data directory, if it answers.
    pub volume: Option<Volume>,
    /// The size of a log segment.
    pub segment_bytes: u64,
}

/// A file system's space, in bytes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Volume {
    /// In all.
    pub size: u64,
    /// Available to unprivileged users.
    pub available: u64,
}

impl Sample {
    /// Adds up the cores' commands, which takes too long for a core's thread.
    pub fn new(report: NodeReport, host: Host) -> Self {
        let mut commands = Commands::default();
        report.cores.iter().for_each(|core| commands.add(&core.meters));
        Self { report, host, commands }
    }

    fn log_writes(&self) -> Histogram {
        let cores = self.report.cores.iter().map(|core| &core.meters.log_writes);
        cores.fold(Histogram::default(), Histogram::plus)
    }
}

/// Two samples of one process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span<'a> {
    pub from: &'a Sample,
    pub to: &'a Sample,
    pub length: Micros,
}

impl Span<'_> {
    /// By how much a counter grew; zero if it was reset.
    pub(crate) fn growth(&self, counter: impl Fn(&Sample) -> u64) -> u64 {
        counter(self.to).saturating_sub(counter(self.from))
    }

    pub(crate) fn core_growth(&self, core: &CoreReport, counter: fn(&CoreReport) -> u64) -> u64 {
        self.growth(|sample| counter(&sample.report.cores[usize::from(core.status.core.0)]))
    }

    /// Rounded up, so that a single error shows.
    pub(crate) fn per_second(&self, count: u64) -> u64 {
        count.saturating_mul(1_000_000).div_ceil(self.length.0.max(1))
    }

    pub(crate) fn busy_percent(&self, core: &CoreReport) -> u64 {
        (self.core_growth(core, |it| it.meters.busy.0) * 100 / self.length.0.max(1)).min(100)
    }

    pub(crate) fn command_durations(&self) -> Histogram {
        self.to.commands.all_durations().since(&self.from.commands.all_durations())
    }

    pub(crate) fn log_writes(&self) -> Histogram {
        self.to.log_writes().since(&self.from.log_writes())
    }
}
