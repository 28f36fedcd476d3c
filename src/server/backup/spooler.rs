//! Copies a consistent snapshot of the cluster to an anonymous temporary file, so a killed export leaves nothing.

use std::time::Duration;

use sunstar_admin::UsersAndSettings;
use sunstar_backup::{BackupFile, RestorePoint};
use sunstar_cli::failure::Failure;

use super::backup_run::{BackupOptions, back_up_to_sink};
use super::link_pool::LinkPool;
use super::rate_limit::RateLimit;
use super::spool::SpoolFile;
use super::uploads::BackupFileSink;

/// Takes a backup's files apart, and keeps only their pieces. It stores no file, so it reports no bytes.
struct SnapshotSpooler<'a> {
    spool: &'a mut SpoolFile,
}

/// Copies a consistent snapshot of the cluster to `spool`, retrying until `timeout` passes without progress.
pub(super) fn spool_from_cluster(
    link_pool: LinkPool,
    mut spool: SpoolFile,
    rate_limit: RateLimit,
    timeout: Duration,
) -> Result<(SpoolFile, RestorePoint), Failure> {
    let sink = SnapshotSpooler { spool: &mut spool };
    let metadata = UsersAndSettings::default();
    let options = BackupOptions { rate_limit, timeout, metadata, reporter: None };
    let (point, _) = back_up_to_sink(link_pool, sink, options)?;
    spool.mark_restore_point();
    Ok((spool, point))
}

impl BackupFileSink for SnapshotSpooler<'_> {
    const IS_EXPORT: bool = true;

    fn write(&mut self, _: u64, bytes: Vec<u8>, _: bool) -> Result<u64, String> {
        for (slot, piece) in BackupFile::verified_pieces(&bytes).map_err(|it| it.to_string())? {
            self.spool.push(slot, piece).map_err(|failure| failure.text)?;
        }
        Ok(0)
    }

    fn sync(&mut self) -> Result<u64, String> {
        Ok(0)
    }
}
