//! The progress of a node's recovery. The cores update it, as does a layout change before they start. Any thread may
//! read it.
//!
//! A core is *loaded* when it has read its snapshots and its log and runs its loop. It has *recovered* when it has also
//! applied that log, which takes longer and needs each group's leader.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use sunstar_base::{CoreId, Micros};
use sunstar_reactor::ReplayProgress;

#[derive(Debug, Default)]
pub(crate) struct RecoveryProgress {
    loaded_cores: AtomicUsize,
    recovered_cores: AtomicUsize,
    replay_by_core: Vec<CoreReplay>,
    /// The number of cores that have nothing to recover and are creating their first segment.
    initializing_cores: AtomicUsize,
    /// The total bytes that recovery must read or rewrite, as far as known yet.
    total_bytes: AtomicU64,
    done_bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct CoreReplay {
    total_entries: AtomicU64,
    unapplied_entries: AtomicU64,
    blocks_commands: AtomicBool,
}

/// The share of recovery progress attributed to reading the disk. The rest is for applying the log.
const DISK_READ_PROGRESS_PERCENT: u64 = 20;

impl RecoveryProgress {
    pub(crate) fn new(core_count: usize) -> Self {
        let replay_by_core = (0..core_count).map(|_| CoreReplay::default()).collect();
        Self { replay_by_core, ..Self::default() }
    }

    /// Adds `bytes` to the total that recovery must read or write.
    pub(crate) fn add_total_bytes(&self, bytes: u64) {
        self.total_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn add_done_bytes(&self, bytes: u64) {
        self.done_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn start_log_creation(&self) {
        self.initializing_cores.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn finish_log_creation(&self) {
        self.initializing_cores.fetch_sub(1, Ordering::Relaxed);
    }

    /// Records that a core has read its files and reported how many entries it must apply.
    pub(crate) fn mark_core_loaded(&self) {
        self.loaded_cores.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn record_replay(&self, core: CoreId, replay: ReplayProgress) {
        let known = &self.replay_by_core[usize::from(core.0)];
        known.total_entries.store(replay.total_entries, Ordering::SeqCst);
        known.unapplied_entries.store(replay.unapplied, Ordering::SeqCst);
        known.blocks_commands.store(replay.blocks_commands, Ordering::SeqCst);
    }

    /// Returns how many log entries remain to be replayed on the cores that have finished reading their files.
    pub(crate) fn unapplied_entries(&self) -> u64 {
        self.replay_by_core.iter().map(|core| core.unapplied_entries.load(Ordering::SeqCst)).sum()
    }

    fn total_entries(&self) -> u64 {
        self.replay_by_core.iter().map(|core| core.total_entries.load(Ordering::SeqCst)).sum()
    }

    /// Whether a group that this node leads has entries left to apply, so that its commands wait.
    pub(crate) fn blocks_commands(&self) -> bool {
        self.replay_by_core.iter().any(|core| core.blocks_commands.load(Ordering::SeqCst))
    }

    /// Whether a core is creating its first log segment, which means there is nothing to recover.
    pub(crate) fn is_first_start(&self) -> bool {
        self.initializing_cores.load(Ordering::Relaxed) > 0
    }

    /// The recovery's progress in percent, roughly, for Redis clients.
    pub(crate) fn percent_done(&self) -> u8 {
        let share = |percent: u64, done: u64, all: u64| percent * done.min(all) / all.max(1);
        let percent = if self.is_loaded() {
            let rest = 100 - DISK_READ_PROGRESS_PERCENT;
            100 - share(rest, self.unapplied_entries(), self.total_entries())
        } else {
            let [done, all] =
                [&self.done_bytes, &self.total_bytes].map(|it| it.load(Ordering::Relaxed));
            share(DISK_READ_PROGRESS_PERCENT, done, all)
        };
        u8::try_from(percent).expect("at most 100")
    }

    /// Notes that a core has recovered. Returns whether it was the last one.
    pub(crate) fn mark_core_recovered(&self) -> bool {
        self.recovered_cores.fetch_add(1, Ordering::SeqCst) + 1 == self.replay_by_core.len()
    }

    pub(crate) fn is_recovered(&self) -> bool {
        self.recovered_cores.load(Ordering::SeqCst) == self.replay_by_core.len()
    }

    /// Whether all cores have read their disks.
    pub(crate) fn is_loaded(&self) -> bool {
        self.loaded_cores.load(Ordering::SeqCst) == self.replay_by_core.len()
    }

    /// Whether all cores are still reading their snapshots and logs, so that none serves requests yet.
    pub(crate) fn no_core_loaded(&self) -> bool {
        self.loaded_cores.load(Ordering::SeqCst) == 0
    }

    /// Returns the current progress. `elapsed` is the time elapsed since recovery began.
    pub(crate) fn report(&self, elapsed: Micros) -> ProgressReport {
        ProgressReport {
            core_count: self.replay_by_core.len(),
            loaded_cores: self.loaded_cores.load(Ordering::Relaxed),
            total_entries: self.total_entries(),
            unapplied_entries: self.unapplied_entries(),
            initializing_cores: self.initializing_cores.load(Ordering::Relaxed),
            total_bytes: self.total_bytes.load(Ordering::Relaxed),
            done_bytes: self.done_bytes.load(Ordering::Relaxed),
            elapsed,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProgressReport {
    core_count: usize,
    loaded_cores: usize,
    total_entries: u64,
    unapplied_entries: u64,
    initializing_cores: usize,
    total_bytes: u64,
    done_bytes: u64,
    elapsed: Micros,
}

impl ProgressReport {
    /// The rate of reading, in megabytes (10⁶) per second.
    pub(crate) fn mb_per_second(&self) -> u64 {
        self.done_bytes / self.elapsed.0.max(1)
    }

    /// Returns the minimum seconds remaining at the current rate; `None` before the first read.
    fn remaining_seconds(&self) -> Option<u64> {
        let remaining = self.total_bytes.saturating_sub(self.done_bytes);
        let micros =
            u128::from(remaining) * u128::from(self.elapsed.0) / u128::from(self.done_bytes.max(1));
        (self.done_bytes > 0).then(|| u64::try_from(micros / 1_000_000).unwrap_or(u64::MAX))
    }

    pub(crate) fn done_bytes(&self) -> u64 {
        self.done_bytes
    }
}

/// Formats as `recovering: 1 of 4 cores, 512 of 2048 MB, 256 MB/s, 6 s left`, and later as
/// `recovering: applied 10 of 80 log entries`.
impl fmt::Display for ProgressReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("recovering: ")?;
        if self.initializing_cores > 0 {
            let (beginning, cores) = (self.initializing_cores, self.core_count);
            return write!(
                f,
                "the disk makes the first segment of the log of {beginning} of {cores} cores"
            );
        }
        if self.loaded_cores == self.core_count && self.unapplied_entries > 0 {
            let (applied, entries) =
                (self.total_entries.saturating_sub(self.unapplied_entries), self.total_entries);
            return write!(f, "applied {applied} of {entries} log entries");
        }
        let (done, expected) = (self.done_bytes / MB, self.total_bytes / MB);
        write!(f, "{} of {} cores", self.loaded_cores, self.core_count)?;
        write!(f, ", {done} of {expected} MB, {} MB/s", self.mb_per_second())?;
        match self.remaining_seconds() {
            Some(seconds) => write!(f, ", {seconds} s left"),
            None => Ok(()),
        }
    }
}

const MB: u64 = 1_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_start_is_distinguished_from_recovery() {
        let progress = RecoveryProgress::new(2);
        let text = || progress.report(Micros::from_secs(1)).to_string();
        progress.start_log_creation();
        let expected = "recovering: the disk makes the first segment of the log of 1 of 2 cores";
        assert_eq!(text(), expected);
        progress.finish_log_creation();
        assert!(text().starts_with("recovering: 0 of 2 cores"), "{}", text());
    }

    #[test]
    fn report_shows_completed_and_remaining_work() {
        let progress = RecoveryProgress::new(4);
        let text = |seconds| progress.report(Micros::from_secs(seconds)).to_string();
        assert_eq!(text(0), "recovering: 0 of 4 cores, 0 of 0 MB, 0 MB/s");
        progress.add_total_bytes(2_048 * MB);
        progress.add_done_bytes(512 * MB);
        progress.mark_core_loaded();
        assert!(!progress.mark_core_recovered());
        assert_eq!(progress.percent_done(), 5);
        assert_eq!(text(2), "recovering: 1 of 4 cores, 512 of 2048 MB, 256 MB/s, 6 s left");
        progress.add_done_bytes(1_536 * MB);
        let mut replay = ReplayProgress::default();
        (replay.total_entries, replay.unapplied) = (80, 60);
        progress.record_replay(CoreId(3), replay);
        (0..3).for_each(|_| progress.mark_core_loaded());
        assert_eq!(text(7), "recovering: applied 20 of 80 log entries");
        assert!(progress.is_loaded() && progress.percent_done() == 40);
        assert!(!progress.mark_core_recovered() && !progress.mark_core_recovered());
        assert!(!progress.is_recovered());
        replay.unapplied = 0;
        progress.record_replay(CoreId(3), replay);
        assert!(progress.mark_core_recovered() && progress.is_recovered());
        assert_eq!(text(8), "recovering: 4 of 4 cores, 2048 of 2048 MB, 256 MB/s, 0 s left");
    }
}
