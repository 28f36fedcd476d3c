//! What follows an attempt at a cut that has failed.

use std::time::{Duration, Instant};

use sunstar_backup::BackupError;
use sunstar_cli::failure::Failure;

use super::links::Links;
use super::progress::{Ticker, backoff, now, sleep_until};

/// The least rest after an attempt. One whose pause was long gets more, so that clients keep most of the time.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// An attempt at a cut that has failed.
pub(super) struct FailedAttempt {
    pub(super) error: BackupError,
    pub(super) begun: Instant,
    /// When data last came, in this attempt or an earlier one.
    pub(super) progressed: Instant,
}

impl FailedAttempt {
    /// Rests before the next attempt, which is to ask another node for the map.
    ///
    /// # Errors
    /// If no other attempt can succeed, or `timeout` has passed without progress.
    pub(super) fn rest(
        self,
        timeout: Duration,
        links: &mut Links,
        ticker: &mut Ticker,
    ) -> Result<(), Failure> {
        let cause = match self.error {
            BackupError::Fatal(cause) => return Err(Failure::failed(cause)),
            BackupError::Transient(cause) => cause,
        };
        if self.progressed.elapsed() >= timeout {
            return Err(Failure::unreachable(format!(
                "no progress for {} s: {cause}; see `sunstar ctl health`, then run the command again",
                timeout.as_secs()
            )));
        }
        ticker.tick(|| format!("retrying: {cause}"));
        links.distrust_map();
        let spent = self.begun.max(self.progressed).elapsed();
        sleep_until(now() + backoff(self.progressed.elapsed(), RETRY_AFTER.max(4 * spent)));
        Ok(())
    }
}
