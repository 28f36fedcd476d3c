//! Copies a consistent snapshot of the cluster to an anonymous temporary file, so a killed export leaves nothing.

use std::time::{Duration, Instant};

use sunstar_backup::{
    Backup, BackupError, BackupIds, BackupIo, Progress, ReplicaId, Request, Response, RestorePoint,
    Verifier,
};
use sunstar_base::{Micros, SLOT_COUNT, WallTime};
use sunstar_cli::failure::Failure;
use sunstar_wire::map::ClusterView;

use super::link_pool::LinkPool;
use super::progress::{ProgressPrinter, now, sleep_until, wall_time};
use super::rate_limit::RateLimit;
use super::snapshot_retry::FailedAttempt;
use super::spool::SpoolFile;

struct SnapshotSpooler {
    link_pool: LinkPool,
    verifier: Verifier,
    spool: SpoolFile,
    rate_limit: RateLimit,
    last_progress_at: Instant,
    progress: ProgressPrinter,
}

/// Copies a consistent snapshot of the cluster to `spool`, retrying until `timeout` passes without progress.
pub(super) fn spool_from_cluster(
    mut link_pool: LinkPool,
    spool: SpoolFile,
    rate_limit: RateLimit,
    timeout: Duration,
) -> Result<(SpoolFile, RestorePoint), Failure> {
    let cluster = link_pool.fetch_map().map_err(Failure::no_response)?.cluster;
    let verifier = Verifier::default();
    let (last_progress_at, progress) = (now(), ProgressPrinter::new());
    let mut host =
        SnapshotSpooler { link_pool, verifier, spool, rate_limit, last_progress_at, progress };
    let identity = BackupIds { backup_id: fastrand::u64(..), cluster };
    let mut backup = Backup::create(&mut host, identity).map_err(Failure::general)?;
    let point = host.take_snapshot(&mut backup, timeout);
    // Release this backup's snapshots even on failure: a group holds at most four, and would keep each for two minutes.
    backup.release_snapshots(&mut host);
    host.spool.mark_restore_point();
    Ok((host.spool, point?))
}

impl SnapshotSpooler {
    fn take_snapshot(
        &mut self,
        backup: &mut Backup,
        timeout: Duration,
    ) -> Result<RestorePoint, Failure> {
        loop {
            let started_at = now();
            let error = match backup.add_restore_point(self) {
                Ok(point) => return Ok(point),
                Err(error) => error,
            };
            let attempt = FailedAttempt { error, started_at, last_data_at: self.last_progress_at };
            attempt.back_off(timeout, &mut self.link_pool, &mut self.progress)?;
        }
    }
}

impl BackupIo for SnapshotSpooler {
    fn now(&self) -> WallTime {
        wall_time()
    }

    fn map(&mut self) -> Result<ClusterView, BackupError> {
        self.link_pool.fetch_map().map_err(BackupError::Transient)
    }

    fn wants_single_cut(&self) -> bool {
        true
    }

    fn exchange(&mut self, requests: &[(ReplicaId, Request)]) -> Vec<Result<Response, String>> {
        self.link_pool.request_all(requests)
    }

    fn exchange_bytes_max(&self) -> usize {
        self.rate_limit.bytes_per_fetch_max()
    }

    fn repeat(&mut self, requests: &[(ReplicaId, Request)], limit: Micros) {
        self.link_pool.resend_in_background(requests, limit);
    }

    fn refusal_amid_restore(&self) -> Option<BackupError> {
        let text = "the cluster holds only a part of a restore, so it is not exported; complete `sunstar ctl restore`, \
            or delete the key sunstar:restoring to keep the data as it is";
        Some(BackupError::Fatal(text.to_owned()))
    }

    fn store(&mut self, _: u64, bytes: Vec<u8>) -> Result<(), BackupError> {
        let part = self.verifier.read(&bytes).map_err(|it| BackupError::Fatal(it.to_string()))?;
        let pushed = part.pieces.iter().try_for_each(|&(slot, piece)| self.spool.push(slot, piece));
        pushed.map_err(|failure| BackupError::Fatal(failure.text))
    }

    fn progress(&mut self, progress: Progress) -> Result<(), BackupError> {
        sleep_until(self.last_progress_at + self.rate_limit.min_transfer_time(progress));
        self.last_progress_at = now();
        let done = usize::from(SLOT_COUNT) - progress.slots_left;
        self.progress.print_if_due(|| format!("copying: {done} of {SLOT_COUNT} slots"));
        Ok(())
    }
}
