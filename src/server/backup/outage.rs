//! Waiting for a store that fails or is silent. `object_store` repeats a failed request for some seconds, and an outage
//! lasts longer. It waits minutes for an answer, and a call into a mounted share may never return.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use super::progress::{backoff, note, now, sleep_until};

/// How often a wait looks for a signal.
const PAUSE: Duration = Duration::from_millis(200);
/// The least rest between two attempts.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Between two lines about one outage.
const NOTE_INTERVAL: Duration = Duration::from_secs(30);
/// What a request gets in spite of a shorter timeout or a signal: a store that works needs some time too.
const GRACE: Duration = Duration::from_secs(3);

/// Why a request to a store failed.
#[derive(Debug)]
pub(super) struct StoreError {
    pub(super) cause: String,
    pub(super) kind: ErrorKind,
}

/// What a failed request says of the store, or of the part that it has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorKind {
    /// The store has failed, and the request is worth repeating.
    Transient,
    /// The store has failed or refused, and the request is not repeated. The part may be sound.
    Permanent,
    /// The store says that it has no such part.
    Missing,
    /// The file cannot be a part.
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

/// How long a request may take, with its repeats.
#[derive(Clone)]
pub(super) struct Retries {
    timeout: Duration,
    /// Set by a signal.
    pub(super) is_stopped: Arc<AtomicBool>,
}

impl Retries {
    pub(super) fn within(timeout: Duration) -> Self {
        Self { timeout, is_stopped: Arc::default() }
    }

    /// Repeats `request` while it fails for a transient cause. `action` completes "cannot …".
    pub(super) fn run<T: Send + 'static>(
        &self,
        action: &str,
        request: impl Fn() -> Result<T, StoreError> + Send + Sync + 'static,
    ) -> Result<T, StoreError> {
        let (request, begun) = (Arc::new(request), now());
        let (mut noted, mut last) = (None::<Instant>, None);
        loop {
            let request = Arc::clone(&request);
            let error = match self.attempt(action, begun, move || request()) {
                Some(Err(error)) if error.is_transient() && begun.elapsed() < self.timeout => error,
                Some(done) => return done,
                None => return Err(last.unwrap_or_else(|| silence(action, begun))),
            };
            if noted.is_none_or(|it| it.elapsed() >= NOTE_INTERVAL) {
                noted = Some(now());
                note(&format!("retrying: {}", error.cause));
            }
            let left = self.timeout.saturating_sub(begun.elapsed());
            let next = now() + backoff(begun.elapsed(), RETRY_AFTER).min(left);
            while now() < next {
                if self.is_stopped.load(Ordering::Relaxed) {
                    return Err(error);
                }
                sleep_until(now() + PAUSE);
            }
            last = Some(error);
        }
    }

    /// Runs `request` in a thread, which is left behind if the time is over first. Parts appear whole or not at all,
    /// so one that is still being written does no harm.
    fn attempt<T: Send + 'static>(
        &self,
        action: &str,
        begun: Instant,
        request: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Option<Result<T, StoreError>> {
        let ((sender, outcome), mut noted) = (mpsc::channel(), now());
        if let Err(error) = thread::Builder::new().spawn(move || drop(sender.send(request()))) {
            return Some(Err(StoreError::permanent(format!("cannot {action}: {error}"))));
        }
        loop {
            match outcome.recv_timeout(PAUSE) {
                Err(RecvTimeoutError::Timeout) => {}
                done => return Some(done.expect("a request does not panic")),
            }
            let is_over =
                begun.elapsed() >= self.timeout || self.is_stopped.load(Ordering::Relaxed);
            if is_over && begun.elapsed() >= GRACE {
                return None;
            }
            if noted.elapsed() >= NOTE_INTERVAL {
                noted = now();
                note(&format!("waiting: {}", silence(action, begun).cause));
            }
        }
    }
}

fn silence(action: &str, begun: Instant) -> StoreError {
    let seconds = begun.elapsed().as_secs();
    let cause = format!("cannot {action}: the store has not done it within {seconds} s");
    StoreError::new(cause, true)
}

/// Whether the status of an HTTP answer asks to come again; `None` if there was no answer. `object_store` has the
/// status only in its text.
pub(super) fn is_busy(error: &object_store::Error) -> Option<bool> {
    let text = error.to_string();
    let status: u16 = text.split_once("status code: ")?.1.get(..3)?.parse().ok()?;
    // S3 answers a stalled upload with 400.
    Some(matches!(status, 408 | 429 | 500 | 502..) || text.contains("<Code>RequestTimeout</Code>"))
}
