//! Retry timing for the piece requests that a slot's new owner sends to its old owner.
//!
//! An answer may take a round trip to a distant node, a commit there, and a wait for the window. So a request is first
//! given an election timeout. Retries are quick only after a sign of a loss.
//!
//! If the old owner has sent anything since a request, it is reachable, so just that request is resent. If it is
//! silent, only one of the pending requests is resent, as a probe, both directly and relayed through other nodes.

use sunstar_base::backoff::Backoff;
use sunstar_base::{Micros, RoundTrip, Time};

/// The backoff between probes of an unresponsive group, and the minimum backoff between requests for one piece.
const RETRY_BACKOFF: Backoff = Backoff::from_millis(100, 1_600);

/// How many timeouts a request waits while its source group is answering others. The product stays below the time for
/// which the source keeps an export.
const BUSY_SOURCE_TIMEOUTS: u64 = 3;

/// The responsiveness of a group from which slots are being fetched.
#[derive(Debug, Default)]
pub(super) struct SourceGroup {
    last_message_at: Time,
    /// The number of retries sent to the silent source group since `last_message_at`, and when the next may be sent.
    unanswered_probes: u32,
    next_probe_at: Time,
    /// The response times of piece requests. The group's distance is known once it has sent a piece.
    pub(super) round_trip: RoundTrip,
}

impl SourceGroup {
    pub(super) const fn record_message_received(&mut self, now: Time) {
        (self.last_message_at, self.unanswered_probes, self.next_probe_at) = (now, 0, now);
    }

    /// Returns when a request of `asked_at` is overdue, if nothing suggests that a message was lost.
    pub(super) fn patient_deadline(&self, asked_at: Time, election_timeout: Micros) -> Time {
        let timeout = self.timeout(0).max(election_timeout).min(RETRY_BACKOFF.longest);
        let latest = asked_at + Micros(BUSY_SOURCE_TIMEOUTS * timeout.0);
        (asked_at.max(self.last_message_at) + timeout).min(latest)
    }

    /// Returns the timeout of a piece request that has been retried `repeats` times.
    pub(super) fn timeout(&self, repeats: u32) -> Micros {
        let first = RETRY_BACKOFF.first.max(Micros(2 * self.round_trip.peak.0));
        Backoff { first, ..RETRY_BACKOFF }.after(repeats)
    }

    /// Checks whether a request sent at `asked_at` may be retried. A silent source gets only one retry (a probe) at a
    /// time. Returns the probe number, or 0 if the source has responded since.
    ///
    /// # Errors
    /// The time of the next probe, if the request has to wait.
    pub(super) fn allow_retry(&mut self, asked_at: Time, now: Time) -> Result<u32, Time> {
        if self.last_message_at > asked_at {
            return Ok(0);
        }
        if now < self.next_probe_at {
            return Err(self.next_probe_at);
        }
        self.next_probe_at = now + RETRY_BACKOFF.after(self.unanswered_probes);
        self.unanswered_probes = self.unanswered_probes.saturating_add(1);
        Ok(self.unanswered_probes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_group_gets_few_probes_however_many_requests_wait() {
        let (mut source, asked_at) = (SourceGroup::default(), Time(1));
        let ticks = (1..1_000).map(|tick| Time(tick * 10_000));
        let attempts = ticks.flat_map(|now| [now; 32]);
        assert_eq!(attempts.filter(|&now| source.allow_retry(asked_at, now).is_ok()).count(), 10);
        source.record_message_received(Time(10_000_000));
        assert!((0..32).all(|_| source.allow_retry(asked_at, Time(10_000_000)) == Ok(0)));
    }
}
