//! Retries and timeouts for backup stores. `object_store` retries for only seconds, while outages last longer. It also
//! waits minutes for a response, and a call into a mounted share may never return.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use super::progress::{backoff, log, now, sleep_until};

/// How often to check for a termination signal while waiting.
const SIGNAL_POLL_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
/// The interval between log messages about the same outage.
const LOG_INTERVAL: Duration = Duration::from_secs(30);
/// The minimum timeout of a request, even after a signal, because a healthy store also needs time to respond.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct StoreError {
    pub(super) cause: String,
    pub(super) kind: ErrorKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorKind {
    /// A temporary store failure. The request should be retried.
    Transient,
    /// The store failed or rejected the request, which is not retried. The backup part may be intact.
    Permanent,
    /// The store reports that the backup file does not exist.
    Missing,
    /// The file is not a valid backup part.
    Damaged,
}

impl StoreError {
    pub(super) const fn permanent(cause: String) -> Self {
        Self::new(cause, false)
    }

    pub(super) const fn new(cause: String, is_transient: bool) -> Self {
        Self { cause, kind: if is_transient { ErrorKind::Transient } else { ErrorKind::Permanent } }
    }

    pub(super) fn is_transient(&self) -> bool {
        self.kind == ErrorKind::Transient
    }
}

/// The time limit for a store request, including its retries.
#[derive(Clone)]
pub(super) struct RetryPolicy {
    timeout: Duration,
    /// Set by a termination signal, to abort retries.
    pub(super) is_stop_requested: Arc<AtomicBool>,
}

impl RetryPolicy {
    pub(super) fn with_timeout(timeout: Duration) -> Self {
        Self { timeout, is_stop_requested: Arc::default() }
    }

    /// Retries `request` while it fails with transient errors. `action` completes the message "cannot …".
    pub(super) fn run<T: Send + 'static>(
        &self,
        action: &str,
        request: impl Fn() -> Result<T, StoreError> + Send + Sync + 'static,
    ) -> Result<T, StoreError> {
        let (request, started) = (Arc::new(request), now());
        let (mut logged_at, mut last) = (None::<Instant>, None);
        loop {
            let request = Arc::clone(&request);
            let error = match self.attempt(action, started, move || request()) {
                Some(Err(error)) if error.is_transient() && started.elapsed() < self.timeout => {
                    error
                }
                Some(done) => return done,
                None => return Err(last.unwrap_or_else(|| timeout_error(action, started))),
            };
            if logged_at.is_none_or(|it| it.elapsed() >= LOG_INTERVAL) {
                logged_at = Some(now());
                log(&format!("retrying: {}", error.cause));
            }
            let left = self.timeout.saturating_sub(started.elapsed());
            let next = now() + backoff(started.elapsed(), RETRY_DELAY_MIN).min(left);
            while now() < next {
                if self.is_stop_requested.load(Ordering::Relaxed) {
                    return Err(error);
                }
                sleep_until(now() + SIGNAL_POLL_INTERVAL);
            }
            last = Some(error);
        }
    }

    /// Runs `request` on a thread, which is abandoned on timeout. Backup parts are created atomically, so an abandoned
    /// write does no harm.
    fn attempt<T: Send + 'static>(
        &self,
        action: &str,
        started: Instant,
        request: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Option<Result<T, StoreError>> {
        let ((sender, outcome), mut logged_at) = (mpsc::channel(), now());
        if let Err(error) = thread::Builder::new().spawn(move || drop(sender.send(request()))) {
            return Some(Err(StoreError::permanent(format!("cannot {action}: {error}"))));
        }
        loop {
            match outcome.recv_timeout(SIGNAL_POLL_INTERVAL) {
                Err(RecvTimeoutError::Timeout) => {}
                done => return Some(done.expect("a request does not panic")),
            }
            let is_over =
                started.elapsed() >= self.timeout || self.is_stop_requested.load(Ordering::Relaxed);
            if is_over && started.elapsed() >= REQUEST_TIMEOUT_MIN {
                return None;
            }
            if logged_at.elapsed() >= LOG_INTERVAL {
                logged_at = now();
                log(&format!("waiting: {}", timeout_error(action, started).cause));
            }
        }
    }
}

fn timeout_error(action: &str, started: Instant) -> StoreError {
    let seconds = started.elapsed().as_secs();
    let cause = format!("cannot {action}: the store has not done it within {seconds} s");
    StoreError::new(cause, true)
}

/// Returns whether the HTTP status in `error` is retryable, or `None` if there was no response. `object_store` exposes
/// the status only in the error text.
pub(super) fn is_retryable(error: &object_store::Error) -> Option<bool> {
    let text = error.to_string();
    let status: u16 = text.split_once("status code: ")?.1.get(..3)?.parse().ok()?;
    // Also retry `RequestTimeout`, which S3 returns with status 400 when an upload stalls.
    Some(matches!(status, 408 | 429 | 500 | 502..) || text.contains("<Code>RequestTimeout</Code>"))
}
