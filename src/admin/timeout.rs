//! Timeouts for the port's futures.

use std::future::poll_fn;
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_lite::FutureExt;
use sunstar_base::Micros;

/// How often an open connection looks at its time limits.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The output of `awaited`, or nothing once `span` has passed. No timer is set, because every connection is polled at
/// intervals.
#[expect(clippy::disallowed_methods, reason = "the port's timeouts are no part of a protocol")]
pub(super) async fn within<T>(span: Micros, awaited: impl Future<Output = T>) -> Option<T> {
    let until = Instant::now() + Duration::from_micros(span.0);
    let late = poll_fn(|_| if Instant::now() >= until { Poll::Ready(None) } else { Poll::Pending });
    async { Some(awaited.await) }.or(late).await
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_lite::future::{block_on, poll_once};

    use super::*;

    #[test]
    fn what_comes_in_time_is_had_and_what_does_not_is_given_up() {
        assert_eq!(block_on(within(Micros(0), ready(7))), Some(7));
        assert_eq!(block_on(within(Micros(0), pending::<()>())), None);
        assert_eq!(block_on(poll_once(within(Micros::from_secs(3_600), pending::<()>()))), None);
    }
}
