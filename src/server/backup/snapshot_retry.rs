//! Backoff and timeout after a failed attempt to take a consistent snapshot of the cluster.

use std::time::{Duration, Instant};

use sunstar_backup::BackupError;
use sunstar_cli::failure::Failure;

use super::link_pool::LinkPool;
use super::progress::{ProgressPrinter, backoff, now, sleep_until};

/// The minimum delay before retrying a cluster snapshot. It is longer after an attempt that blocked clients for long.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(200);

/// A failed attempt to take a consistent snapshot of the cluster.
pub(super) struct FailedAttempt {
    pub(super) error: BackupError,
    pub(super) started_at: Instant,
    /// When data was last received, in this attempt or an earlier one.
    pub(super) last_data_at: Instant,
}

impl FailedAttempt {
    /// Sleeps before the next attempt, which will fetch the shard map from another node.
    ///
    /// # Errors
    /// If the error is fatal, or `timeout` has passed without progress.
    pub(super) fn back_off(
        self,
        timeout: Duration,
        links: &mut LinkPool,
        ticker: &mut ProgressPrinter,
    ) -> Result<(), Failure> {
        let cause = match self.error {
            BackupError::Fatal(cause) => return Err(Failure::general(cause)),
            BackupError::Transient(cause) => cause,
        };
        if self.last_data_at.elapsed() >= timeout {
            return Err(Failure::no_response(format!(
                "no progress for {} s: {cause}; see `sunstar ctl health`, then run the command again",
                timeout.as_secs()
            )));
        }
        ticker.print_if_due(|| format!("retrying: {cause}"));
        links.switch_shard_map_node();
        let elapsed = self.started_at.max(self.last_data_at).elapsed();
        sleep_until(now() + backoff(self.last_data_at.elapsed(), RETRY_DELAY_MIN.max(4 * elapsed)));
        Ok(())
    }
}
