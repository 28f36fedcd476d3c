//! Timeouts for the futures of the admin HTTP server.

use std::future::poll_fn;
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_lite::FutureExt;
use sunstar_base::Micros;

/// How often an open connection checks its timeouts.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the output of `future`, or `None` after `span`. Sets no timer, because every connection is polled periodically.
#[expect(clippy::disallowed_methods, reason = "the port's timeouts are no part of a protocol")]
pub(super) async fn with_timeout<T>(span: Micros, future: impl Future<Output = T>) -> Option<T> {
    let until = Instant::now() + Duration::from_micros(span.0);
    let late = poll_fn(|_| if Instant::now() >= until { Poll::Ready(None) } else { Poll::Pending });
    async { Some(future.await) }.or(late).await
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
}
