//! Retries and timeouts for backup stores. `object_store` retries for only seconds, while outages last longer, and a call
//! into a mounted share may never return.
//!
//! Timeouts count from the last progress of any request to the store, because concurrent requests share a link, and not
//! always fairly. Parts are used in order, so a request that hangs soon stops the others, and then times out.
//!
//! The timeout is at least three seconds. A slow transfer or a long listing may take any time, but a directory must
//! store each part within the timeout.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use tokio::sync::watch;

use super::progress::{backoff, log, now, sleep_until};

/// How often to check for progress or a termination signal while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
/// The interval between log messages about the same outage.
const LOG_INTERVAL: Duration = Duration::from_secs(30);
/// The minimum timeout of a request, even after a signal, because a healthy store also needs time to respond.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(3);
/// How long a request to an object store may stall before it is sent again. Retries wait longer, up to the maximum,
/// because the end of an upload may still be leaving a socket's or a proxy's buffer.
const STALL_LIMIT_MIN: Duration = Duration::from_secs(30);
const STALL_LIMIT_MAX: Duration = Duration::from_mins(5);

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

/// How long a store may fail or make no progress.
#[derive(Clone)]
pub(super) struct RetryPolicy {
    timeout: Duration,
    /// When a request last transferred data or succeeded. All clones of the policy advance it.
    progress_at: watch::Sender<Instant>,
    /// Set by a termination signal, to abort retries.
    pub(super) is_stop_requested: Arc<AtomicBool>,
}

/// One attempt at a request, through which it reports its progress.
#[derive(Clone)]
pub(super) struct Attempt {
    action: String,
    progress_at: watch::Sender<Instant>,
    stall_limit: Duration,
}

impl RetryPolicy {
    pub(super) fn with_timeout(timeout: Duration) -> Self {
        Self { timeout, progress_at: watch::Sender::new(now()), is_stop_requested: Arc::default() }
    }

    /// Retries `request` while it fails with transient errors. `action` completes the message "cannot …".
    pub(super) fn run<T: Send + 'static>(
        &self,
        action: &str,
        request: impl Fn(&Attempt) -> Result<T, StoreError> + Send + Sync + 'static,
    ) -> Result<T, StoreError> {
        let (request, mut started) = (Arc::new(request), now());
        let (mut logged_at, mut last) = (None::<Instant>, None);
        loop {
            let request = Arc::clone(&request);
            let error = match self.attempt(action, started, move |it| request(it)) {
                Ok(Err(error)) if error.is_transient() => error,
                Ok(done) => return done,
                Err(timeout) => return Err(last.unwrap_or(timeout)),
            };
            // The progress of retries gains no further retries, or a transfer that always breaks off would never end.
            if last.is_none() {
                started = started.max(*self.progress_at.borrow());
            }
            if started.elapsed() >= self.timeout {
                return Err(error);
            }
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
                sleep_until(now() + POLL_INTERVAL);
            }
            last = Some(error);
        }
    }

    /// Runs `request` on a thread, which is abandoned on timeout. Backup parts are created atomically, so an abandoned
    /// write does no harm. The outer error is the timeout.
    fn attempt<T: Send + 'static>(
        &self,
        action: &str,
        started: Instant,
        request: impl FnOnce(&Attempt) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<Result<T, StoreError>, StoreError> {
        let attempt = Attempt {
            action: action.to_owned(),
            progress_at: self.progress_at.clone(),
            stall_limit: (2 * started.elapsed()).clamp(STALL_LIMIT_MIN, STALL_LIMIT_MAX),
        };
        let ((sender, outcome), own, mut logged_at) = (mpsc::channel(), attempt.clone(), now());
        let run = move || drop(sender.send(request(&own).inspect(|_| own.record_progress())));
        if let Err(error) = thread::Builder::new().spawn(run) {
            return Ok(Err(StoreError::permanent(format!("cannot {action}: {error}"))));
        }
        loop {
            match outcome.recv_timeout(POLL_INTERVAL) {
                Err(RecvTimeoutError::Timeout) => {}
                done => return Ok(done.expect("a request does not panic")),
            }
            let is_stopped = self.is_stop_requested.load(Ordering::Relaxed)
                && started.elapsed() >= REQUEST_TIMEOUT_MIN;
            if is_stopped || attempt.stall_since(started) >= self.timeout.max(REQUEST_TIMEOUT_MIN) {
                return Err(attempt.timeout_error(started));
            }
            if attempt.stall_since(logged_at) >= LOG_INTERVAL {
                logged_at = now();
                log(&format!("waiting: {}", attempt.timeout_error(started).cause));
            }
        }
    }
}

impl Attempt {
    pub(super) fn record_progress(&self) {
        self.progress_at.send_replace(now());
    }

    /// Waits for a call of `object_store`, and cancels it if it stalls. Each change of `position` counts as progress.
    pub(super) fn wait<T>(
        &self,
        runtime: &Runtime,
        call: impl Future<Output = T>,
        position: impl Fn() -> Option<usize>,
    ) -> Result<T, StoreError> {
        let _timers = runtime.enter();
        let (mut call, started, mut reached) = (pin!(call), now(), position());
        while self.stall_since(started) < self.stall_limit {
            if let Ok(done) = runtime.block_on(tokio::time::timeout(POLL_INTERVAL, &mut call)) {
                return Ok(done);
            }
            if reached != position() {
                reached = position();
                self.record_progress();
            }
        }
        Err(self.timeout_error(started))
    }

    /// Returns how long the store has made no progress, counted from `start` at the earliest.
    fn stall_since(&self, start: Instant) -> Duration {
        start.max(*self.progress_at.borrow()).elapsed()
    }

    fn timeout_error(&self, started: Instant) -> StoreError {
        let (action, seconds) = (&self.action, started.elapsed().as_secs());
        let cause = format!("cannot {action}: the store has not done it within {seconds} s");
        StoreError::new(cause, true)
    }
}

/// Returns whether the HTTP status in `error` is retryable, or `None` if there was no response. `object_store` exposes
/// the status only in the error text.
pub(super) fn is_retryable(error: &object_store::Error) -> Option<bool> {
    let text = error.to_string();
    let status: u16 = text.split_once("status code: ")?.1.get(..3)?.parse().ok()?;
    // Also retry `RequestTimeout`, which S3 returns with status 400 when an upload stalls.
    Some(matches!(status, 408 | 429 | 500 | 502..) || text.contains("<Code>RequestTimeout</Code>"))
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Attempt {
        pub(crate) fn for_test() -> Self {
            let progress_at = watch::Sender::new(now());
            Self { action: "test".to_owned(), progress_at, stall_limit: Duration::MAX }
        }
    }

    #[test]
    fn a_stalled_call_is_cancelled_so_that_it_can_be_sent_again() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let attempt = Attempt { stall_limit: POLL_INTERVAL, ..Attempt::for_test() };
        let stalled = attempt.wait(&runtime, std::future::pending::<()>(), || None);
        assert!(stalled.unwrap_err().is_transient());
    }

    #[test]
    fn a_transfer_that_always_breaks_off_is_given_up() {
        let result = RetryPolicy::with_timeout(POLL_INTERVAL).run("test", |attempt| {
            attempt.record_progress();
            Err::<(), _>(StoreError::new("broken".to_owned(), true))
        });
        assert_eq!(result.unwrap_err().cause, "broken");
    }
}
