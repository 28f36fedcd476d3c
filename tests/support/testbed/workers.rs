//! Runs client threads while a test disturbs the cluster.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::wait::wait_until;

/// Runs `work` on `clients` threads until `disturb` returns, and returns each thread's result.
///
/// # Panics
/// If a client thread panics.
pub fn work_during<T: Send>(
    clients: usize,
    work: impl Fn(usize, &Progress) -> T + Sync,
    disturb: impl FnOnce(&Progress),
) -> Vec<T> {
    let rounds = (0..clients).map(|_| AtomicU64::new(0)).collect();
    let progress = Progress { rounds, stop: AtomicBool::new(false) };
    std::thread::scope(|scope| {
        let (work, progress) = (&work, &progress);
        let spawn = |client| scope.spawn(move || work(client, progress));
        let threads: Vec<_> = (0..clients).map(spawn).collect();
        {
            // The guard also stops the clients if `disturb` panics. Otherwise they would run forever.
            let _stop = StopOnDrop(&progress.stop);
            disturb(progress);
        }
        threads.into_iter().map(|thread| thread.join().expect("a client's own check")).collect()
    })
}

/// The clients' progress counters and their stop flag.
#[derive(Debug)]
pub struct Progress {
    /// The completed rounds of each client. Only that client increments its counter.
    rounds: Vec<AtomicU64>,
    stop: AtomicBool,
}

impl Progress {
    /// Whether clients are to stop.
    pub fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Records that `client` has completed a round.
    pub fn round_done(&self, client: usize) {
        self.rounds[client].fetch_add(1, Ordering::Relaxed);
    }

    /// Waits until every client has done `count` further rounds.
    #[track_caller]
    pub fn await_more(&self, what: &str, count: u64) {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let goals: Vec<_> = self.rounds.iter().map(|one| read(one) + count).collect();
        wait_until(&format!("every client has {count} further rounds {what}"), || {
            self.rounds.iter().zip(&goals).all(|(one, goal)| read(one) >= *goal)
        });
    }

    /// Rounds of all clients together.
    pub fn in_all(&self) -> u64 {
        self.rounds.iter().map(|one| one.load(Ordering::Relaxed)).sum()
    }
}

struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
