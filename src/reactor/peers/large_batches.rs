//! Gives leaders more time for answers while large batches may still be on their way.
//!
//! An entry crosses its link in one piece, and the heartbeats of all groups wait behind it. On a slow link that takes longer
//! than the election timeout. The leader would step down, and its successor would do the same with the next such entry. The
//! failure detector has its own connections, so a node that is really lost is noticed as soon as ever.

use sunstar_base::{Micros, Time};

/// The bytes that even a slow link delivers in one election timeout.
const SLOW_LINK_BYTES_PER_TIMEOUT: u64 = 256 << 10;

/// The number of extra election timeouts that a leader waits for a quorum while large batches are in transit.
const GRACE_TIMEOUTS: u64 = 4;

/// The maximum number of election timeouts for which batches are assumed to be in transit.
const QUEUE_TIMEOUTS_MAX: u64 = 60;

#[derive(Debug, Default)]
pub(crate) struct LargeBatches {
    /// When a slow link would have delivered all large batches sent so far.
    delivered_at: Time,
}

impl LargeBatches {
    #[inline]
    pub(crate) fn record(&mut self, now: Time, bytes: u64, election_timeout: Micros) {
        if bytes >= SLOW_LINK_BYTES_PER_TIMEOUT {
            let queued = self.delivered_at.since(now).0;
            let span = queued + election_timeout.0 * bytes.div_ceil(SLOW_LINK_BYTES_PER_TIMEOUT);
            self.delivered_at = now + Micros(span.min(election_timeout.0 * QUEUE_TIMEOUTS_MAX));
        }
    }

    /// Returns the extra time that a leader currently waits for a quorum's responses.
    pub(crate) fn grace_period(&self, now: Time, election_timeout: Micros) -> Micros {
        Micros(if now < self.delivered_at { election_timeout.0 * GRACE_TIMEOUTS } else { 0 })
    }
}
