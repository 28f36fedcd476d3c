//! The counts and latencies of a load. Each thread keeps its own, and they are added up each second.

use hdrhistogram::Histogram;
use sunstar_base::{Micros, Time};

#[derive(Clone, Debug)]
pub(super) struct Tally {
    /// One for each template of the mix.
    pub(super) kinds: Vec<KindTally>,
    /// The commands that succeeded, measured or not.
    pub(super) answered: u64,
    /// The commands of an open loop that found no room among those in flight before the run ended.
    pub(super) unsent: u64,
    pub(super) first_failure: Option<String>,
    /// When the last measured command ended.
    pub(super) last_reply_at: Time,
    /// The servers that a client knew at the end.
    pub(super) server_count: usize,
    pub(super) frames_repeated: u64,
    pub(super) connections_lost: u64,
    /// What each thread that has finished has used while it was measured.
    pub(super) usage: Vec<ThreadUsage>,
}

/// Failures count also before the measurement.
#[derive(Clone, Debug)]
pub(super) struct KindTally {
    /// Of the measured commands that succeeded, in microseconds.
    pub(super) latencies: Histogram<u64>,
    pub(super) misses: u64,
    pub(super) errors: u64,
    pub(super) unknown: u64,
}

/// How a thread has spent its time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ThreadUsage {
    pub(super) elapsed: Micros,
    pub(super) cpu: Micros,
    /// The time in which it had work, but no CPU.
    pub(super) queued: Micros,
}

impl Tally {
    pub(super) fn new(kind_count: usize) -> Self {
        Self {
            kinds: vec![KindTally::new(); kind_count],
            answered: 0,
            unsent: 0,
            first_failure: None,
            last_reply_at: Time(0),
            server_count: 0,
            frames_repeated: 0,
            connections_lost: 0,
            usage: Vec::new(),
        }
    }

    pub(super) fn take(&mut self) -> Self {
        std::mem::replace(self, Self::new(self.kinds.len()))
    }

    pub(super) fn add(&mut self, other: Self) {
        self.kinds.iter_mut().zip(&other.kinds).for_each(|(own, other)| own.add(other));
        self.answered += other.answered;
        self.unsent += other.unsent;
        self.first_failure = self.first_failure.take().or(other.first_failure);
        self.last_reply_at = self.last_reply_at.max(other.last_reply_at);
        if other.server_count > 0 {
            self.server_count = other.server_count;
        }
        self.frames_repeated += other.frames_repeated;
        self.connections_lost += other.connections_lost;
        self.usage.extend(other.usage);
    }

    /// Returns the sum of all kinds.
    pub(super) fn total(&self) -> KindTally {
        let mut total = KindTally::new();
        self.kinds.iter().for_each(|it| total.add(it));
        total
    }
}

impl KindTally {
    fn new() -> Self {
        // Up to ten minutes, with three significant digits.
        let latencies = Histogram::new_with_bounds(1, 600_000_000, 3).expect("sound bounds");
        Self { latencies, misses: 0, errors: 0, unknown: 0 }
    }

    fn add(&mut self, other: &Self) {
        self.latencies.add(&other.latencies).expect("both have the same bounds");
        self.misses += other.misses;
        self.errors += other.errors;
        self.unknown += other.unknown;
    }
}

impl ThreadUsage {
    /// Returns what the calling thread has used up to `now`.
    pub(super) fn up_to(now: Time) -> Self {
        let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
        // A kernel without the scheduler's statistics has no such file.
        let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
        let queued_ns = statistics.split(' ').nth(1).and_then(|it| it.parse::<u64>().ok());
        Self {
            elapsed: Micros(now.0),
            cpu: std::time::Duration::try_from(cpu).expect("CPU time is not negative").into(),
            queued: Micros(queued_ns.unwrap_or(0) / 1_000),
        }
    }

    pub(super) const fn since(self, before: Self) -> Self {
        Self {
            elapsed: Micros(self.elapsed.0 - before.elapsed.0),
            cpu: Micros(self.cpu.0 - before.cpu.0),
            queued: Micros(self.queued.0.saturating_sub(before.queued.0)),
        }
    }
}
