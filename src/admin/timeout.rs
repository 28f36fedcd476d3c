//! Timeouts for the futures of the admin HTTP server.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_lite::FutureExt;
use sunstar_base::Micros;

/// How often an open connection checks its timeouts.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the output of `future`, or `None` after `span`.
pub(super) async fn with_timeout<T>(span: Micros, future: impl Future<Output = T>) -> Option<T> {
    Deadline::after(span).run(future).await
}

/// A time limit that can be moved while a future runs under it.
pub(super) struct Deadline(Cell<Instant>);

#[expect(clippy::disallowed_methods, reason = "the port's timeouts are no part of a protocol")]
impl Deadline {
    pub(super) fn after(span: Micros) -> Self {
        Self(Cell::new(Instant::now() + Duration::from_micros(span.0)))
    }

    pub(super) fn restart(&self, span: Micros) {
        self.0.set(Self::after(span).0.get());
    }

    pub(super) fn has_passed(&self) -> bool {
        Instant::now() >= self.0.get()
    }

    /// Returns the output of `future`, or `None` at the deadline. Sets no timer, because every connection is polled periodically.
    pub(super) async fn run<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        let late = poll_fn(|_| if self.has_passed() { Poll::Ready(None) } else { Poll::Pending });
        async { Some(future.await) }.or(late).await
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_lite::future::{block_on, poll_once};

    use super::*;

    #[test]
    fn ready_future_completes_and_pending_future_times_out() {
        assert_eq!(block_on(with_timeout(Micros(0), ready(7))), Some(7));
        assert_eq!(block_on(with_timeout(Micros(0), pending::<()>())), None);
        let waiting = with_timeout(Micros::from_secs(3_600), pending::<()>());
        assert_eq!(block_on(poll_once(waiting)), None);
    }

    #[test]
    fn work_that_begins_at_the_deadline_can_move_it() {
        let deadline = Deadline::after(Micros(0));
        let work = async {
            deadline.restart(Micros::from_secs(3_600));
            pending::<()>().await;
        };
        assert_eq!(block_on(poll_once(deadline.run(work))), None);
    }
}
