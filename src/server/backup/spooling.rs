//! Copies a consistent snapshot of the cluster to an anonymous temporary file, so a killed export leaves nothing.

use std::time::{Duration, Instant};

use sunstar_backup::{
    Backup, BackupError, BackupIo, Identity, Progress, Replica, Request, Response, RestorePoint,
    Verifier,
};
use sunstar_base::{Micros, SLOT_COUNT, WallTime};
use sunstar_cli::failure::Failure;
use sunstar_wire::map::ClusterView;

use super::links::LinkPool;
use super::progress::{Ticker, now, sleep_until, wall_time};
use super::rate::Rate;
use super::retrying::FailedAttempt;
use super::spool::Spool;

struct Spooler {
    links: LinkPool,
    chain: Verifier,
    spool: Spool,
    rate: Rate,
    /// When data was last received.
    progress_at: Instant,
    ticker: Ticker,
}

/// Spools a consistent snapshot of the cluster, retrying until `timeout` has passed without progress.
pub(super) fn spool_from_cluster(
    mut links: LinkPool,
    rate: Rate,
    timeout: Duration,
) -> Result<(Spool, RestorePoint), Failure> {
    let cluster = links.fetch_map().map_err(Failure::unreachable)?.cluster;
    let (chain, spool) = (Verifier::default(), Spool::new()?);
    let mut host = Spooler { links, chain, spool, rate, progress_at: now(), ticker: Ticker::new() };
    let identity = Identity { backup: fastrand::u64(..), cluster };
    let mut backup = Backup::create(&mut host, identity).map_err(Failure::failed)?;
    let cut = host.snapshot(&mut backup, timeout);
    // Clean up even on failure, or each group would hold one of its at most four snapshots for two more minutes.
    backup.finish(&mut host);
    host.spool.commit();
    Ok((host.spool, cut?))
}

impl Spooler {
    fn snapshot(
        &mut self,
        backup: &mut Backup,
        timeout: Duration,
    ) -> Result<RestorePoint, Failure> {
        loop {
            let started_at = now();
            let error = match backup.add_point(self) {
                Ok(cut) => return Ok(cut),
                Err(error) => error,
            };
            let attempt = FailedAttempt { error, started_at, progress_at: self.progress_at };
            attempt.back_off(timeout, &mut self.links, &mut self.ticker)?;
        }
    }
}

impl BackupIo for Spooler {
    fn now(&self) -> WallTime {
        wall_time()
    }

    fn map(&mut self) -> Result<ClusterView, BackupError> {
        self.links.fetch_map().map_err(BackupError::Transient)
    }

    fn exchange(&mut self, questions: &[(Replica, Request)]) -> Vec<Result<Response, String>> {
        self.links.exchange(questions)
    }

    fn exchange_bytes_max(&self) -> usize {
        self.rate.exchange_bytes_max()
    }

    fn repeat(&mut self, questions: &[(Replica, Request)], limit: Micros) {
        self.links.keep_resending(questions, limit);
    }

    fn store(&mut self, _: u64, bytes: Vec<u8>) -> Result<(), BackupError> {
        let part = self.chain.read(&bytes).map_err(|it| BackupError::Fatal(it.to_string()))?;
        let pushed = part.chunks.iter().try_for_each(|&(slot, piece)| self.spool.push(slot, piece));
        pushed.map_err(|failure| BackupError::Fatal(failure.text))
    }

    fn progress(&mut self, progress: Progress) -> Result<(), BackupError> {
        sleep_until(self.progress_at + self.rate.min_duration(progress));
        self.progress_at = now();
        let done = usize::from(SLOT_COUNT) - progress.slots_left;
        self.ticker.tick(|| format!("copying: {done} of {SLOT_COUNT} slots"));
        Ok(())
    }
}
