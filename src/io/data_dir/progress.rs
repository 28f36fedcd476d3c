//! How far a node's recovery is. Its cores count it, and before them a change of layout; any thread
//! may read it.
//!
//! A core is *loaded* when it has read its snapshots and its log and runs its loop. It has *recovered* when it has also
//! applied that log, which takes longer and needs each group's leader.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use sunstar_base::{CoreId, Micros};
use sunstar_reactor::Replay;

/// How far a node's recovery is.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// Cores of the node.
    cores: usize,
    /// How many cores are loaded, and how many have recovered.
    loaded: AtomicUsize,
    recovered: AtomicUsize,
    /// Each core's replay, as the core last reported it.
    replays: Vec<CoreReplay>,
    /// How many cores are making the first segment of their log, having nothing to recover.
    beginning: AtomicUsize,
    /// Bytes that there are to read (or to write, when logs are written anew), as far as is known.
    expected: AtomicU64,
    /// The part of `expected` that is read or written.
    done: AtomicU64,
}

#[derive(Debug, Default)]
struct CoreReplay {
    entries: AtomicU64,
    left: AtomicU64,
    holds_commands: AtomicBool,
}

/// The percentage of a recovery that reading counts for. Applying counts for the rest.
const READING_PERCENT: u64 = 20;

impl Progress {
    pub(crate) fn new(cores: usize) -> Self {
        let replays = (0..cores).map(|_| CoreReplay::default()).collect();
        Self { cores, replays, ..Self::default() }
    }

    /// Adds `bytes` to those that are to be read or written.
    pub(crate) fn expect(&self, bytes: u64) {
        self.expected.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts `bytes` as read or written.
    pub(crate) fn advance(&self, bytes: u64) {
        self.done.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Notes that a core begins to make its log's first segment.
    pub(crate) fn log_begins(&self) {
        self.beginning.fetch_add(1, Ordering::Relaxed);
    }

    /// Notes that a core has made its log's first segment.
    pub(crate) fn log_begun(&self) {
        self.beginning.fetch_sub(1, Ordering::Relaxed);
    }

    /// Notes that a core has read its disk, and has reported what it has to apply.
    pub(crate) fn core_loaded(&self) {
        self.loaded.fetch_add(1, Ordering::SeqCst);
    }

    /// Records how far a core is in applying its log.
    pub(crate) fn replayed(&self, core: CoreId, replay: Replay) {
        let known = &self.replays[usize::from(core.0)];
        known.entries.store(replay.entries, Ordering::SeqCst);
        known.left.store(replay.left, Ordering::SeqCst);
        known.holds_commands.store(replay.holds_commands, Ordering::SeqCst);
    }

    /// Entries that the loaded cores have not applied.
    pub(crate) fn entries_left(&self) -> u64 {
        self.replays.iter().map(|core| core.left.load(Ordering::SeqCst)).sum()
    }

    fn entries(&self) -> u64 {
        self.replays.iter().map(|core| core.entries.load(Ordering::SeqCst)).sum()
    }

    /// Whether a group that this node leads has entries left to apply, so that its commands wait.
    pub(crate) fn holds_commands(&self) -> bool {
        self.replays.iter().any(|core| core.holds_commands.load(Ordering::SeqCst))
    }

    /// Whether the cores make the first segments of their logs, so that there is nothing to recover.
    pub(crate) fn is_first_start(&self) -> bool {
        self.beginning.load(Ordering::Relaxed) > 0
    }

    /// The recovery's progress in percent, roughly, for Redis clients.
    pub(crate) fn percent(&self) -> u8 {
        let share = |percent: u64, done: u64, all: u64| percent * done.min(all) / all.max(1);
        let percent = if self.is_loaded() {
            let rest = 100 - READING_PERCENT;
            100 - share(rest, self.entries_left(), self.entries())
        } else {
            let [done, all] = [&self.done, &self.expected].map(|it| it.load(Ordering::Relaxed));
            share(READING_PERCENT, done, all)
        };
        u8::try_from(percent).expect("at most 100")
    }

    /// Notes that a core has recovered. Returns whether it was the last one.
    pub(crate) fn core_recovered(&self) -> bool {
        self.recovered.fetch_add(1, Ordering::SeqCst) + 1 == self.cores
    }

    /// Whether all cores have recovered.
    pub(crate) fn is_recovered(&self) -> bool {
        self.recovered.load(Ordering::SeqCst) == self.cores
    }

    /// Whether all cores have read their disks.
    pub(crate) fn is_loaded(&self) -> bool {
        self.loaded.load(Ordering::SeqCst) == self.cores
    }

    /// Whether no core is loaded yet, so that none serves.
    pub(crate) fn nobody_serves(&self) -> bool {
        self.loaded.load(Ordering::SeqCst) == 0
    }

    /// The recovery's standing now, at a time `since` after it began.
    pub(crate) fn at(&self, since: Micros) -> Standing {
        Standing {
            cores: self.cores,
            loaded: self.loaded.load(Ordering::Relaxed),
            entries: self.entries(),
            entries_left: self.entries_left(),
            beginning: self.beginning.load(Ordering::Relaxed),
            expected: self.expected.load(Ordering::Relaxed),
            done: self.done.load(Ordering::Relaxed),
            since,
        }
    }
}

/// How far a recovery is at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Standing {
    cores: usize,
    loaded: usize,
    entries: u64,
    entries_left: u64,
    beginning: usize,
    expected: u64,
    done: u64,
    since: Micros,
}

impl Standing {
    /// The rate of reading, in megabytes (10⁶) per second.
    pub(crate) fn rate(&self) -> u64 {
        self.done / self.since.0.max(1)
    }

    /// The seconds left at the present rate, at least; `None` before anything was read.
    fn left_seconds(&self) -> Option<u64> {
        let left = self.expected.saturating_sub(self.done);
        let micros = u128::from(left) * u128::from(self.since.0) / u128::from(self.done.max(1));
        (self.done > 0).then(|| u64::try_from(micros / 1_000_000).unwrap_or(u64::MAX))
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.done
    }
}

/// Formats as `recovering: 1 of 4 cores, 512 of 2048 MB, 256 MB/s, 6 s left`, and later as
/// `recovering: applied 10 of 80 log entries`.
impl fmt::Display for Standing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("recovering: ")?;
        if self.beginning > 0 {
            let (beginning, cores) = (self.beginning, self.cores);
            return write!(
                f,
                "the disk makes the first segment of the log of {beginning} of {cores} cores"
            );
        }
        if self.loaded == self.cores && self.entries_left > 0 {
            let (applied, entries) = (self.entries.saturating_sub(self.entries_left), self.entries);
            return write!(f, "applied {applied} of {entries} log entries");
        }
        let (done, expected) = (self.done / MB, self.expected / MB);
        write!(f, "{} of {} cores", self.loaded, self.cores)?;
        write!(f, ", {done} of {expected} MB, {} MB/s", self.rate())?;
        match self.left_seconds() {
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
    fn a_first_start_is_told_from_a_recovery() {
        let progress = Progress::new(2);
        let text = || progress.at(Micros::from_secs(1)).to_string();
        progress.log_begins();
        assert_eq!(
            text(),
            "recovering: the disk makes the first segment of the log of 1 of 2 cores"
        );
        progress.log_begun();
        assert!(text().starts_with("recovering: 0 of 2 cores"), "{}", text());
    }

    #[test]
    fn the_line_says_what_is_done_and_what_is_left() {
        let progress = Progress::new(4);
        let text = |seconds| progress.at(Micros::from_secs(seconds)).to_string();
        assert_eq!(text(0), "recovering: 0 of 4 cores, 0 of 0 MB, 0 MB/s");
        progress.expect(2_048 * MB);
        progress.advance(512 * MB);
        progress.core_loaded();
        assert!(!progress.core_recovered());
        assert_eq!(progress.percent(), 5);
        assert_eq!(text(2), "recovering: 1 of 4 cores, 512 of 2048 MB, 256 MB/s, 6 s left");
        progress.advance(1_536 * MB);
        let mut replay = Replay::default();
        (replay.entries, replay.left) = (80, 60);
        progress.replayed(CoreId(3), replay);
        (0..3).for_each(|_| progress.core_loaded());
        assert_eq!(text(7), "recovering: applied 20 of 80 log entries");
        assert!(progress.is_loaded() && progress.percent() == 40);
        assert!(!progress.core_recovered() && !progress.core_recovered());
        assert!(!progress.is_recovered());
        replay.left = 0;
        progress.replayed(CoreId(3), replay);
        assert!(progress.core_recovered() && progress.is_recovered());
        assert_eq!(text(8), "recovering: 4 of 4 cores, 2048 of 2048 MB, 256 MB/s, 0 s left");
    }
}
