//! Waiting for a store that fails. `object_store` repeats a request for some seconds; an outage lasts longer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::progress::{note, now, sleep_until};

const PAUSE: Duration = Duration::from_millis(200);
/// Pauses from one attempt to the next. A signal is noticed after each.
const PAUSES: u32 = 5;
/// Between two lines about one outage.
const NOTE_INTERVAL: Duration = Duration::from_secs(30);

/// Why a request to a store failed.
#[derive(Debug)]
pub(super) struct StoreError {
    pub(super) cause: String,
    /// Whether the same request may succeed later.
    pub(super) is_transient: bool,
}

impl StoreError {
    pub(super) const fn permanent(cause: String) -> Self {
        Self { cause, is_transient: false }
    }
}

/// How long requests are repeated. By default they are not.
#[derive(Default)]
pub(super) struct Retries {
    pub(super) timeout: Duration,
    /// Set by a signal.
    pub(super) is_stopped: Arc<AtomicBool>,
}

impl Retries {
    /// Repeats `request` while it fails for a transient cause.
    pub(super) fn run<T>(
        &self,
        mut request: impl FnMut() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let (begun, mut noted) = (now(), None::<std::time::Instant>);
        loop {
            let error = match request() {
                Err(error) if error.is_transient && begun.elapsed() < self.timeout => error,
                done => return done,
            };
            if noted.is_none_or(|it| it.elapsed() >= NOTE_INTERVAL) {
                noted = Some(now());
                note(&format!("retrying: {}", error.cause));
            }
            for _ in 0..PAUSES {
                if self.is_stopped.load(Ordering::Relaxed) {
                    return Err(error);
                }
                sleep_until(now() + PAUSE);
            }
        }
    }
}

/// Whether the status of an HTTP answer asks to come again; `None` if there was no answer. `object_store` has the
/// status only in its text.
pub(super) fn is_busy(error: &object_store::Error) -> Option<bool> {
    let text = error.to_string();
    let status: u16 = text.split_once("status code: ")?.1.get(..3)?.parse().ok()?;
    // S3 answers a stalled upload with 400.
    Some(matches!(status, 408 | 429 | 500 | 502..) || text.contains("<Code>RequestTimeout</Code>"))
}
