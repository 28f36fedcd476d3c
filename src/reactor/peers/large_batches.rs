//! Gives leaders more time for answers while large batches may still be on their way.
//!
//! An entry crosses its link in one piece, and the heartbeats of all groups wait behind it. On a slow link that takes longer
//! than the election timeout. The leader would step down, and its successor would do the same with the next such entry. The
//! failure detector has its own connections, so a node that is really lost is noticed as soon as ever.

use sunstar_base::{Micros, Time};

/// The bytes that even a slow link delivers in one election timeout.
pub(crate) const SLOW_LINK_BYTES_PER_TIMEOUT: u64 = 256 << 10;

/// The number of extra election timeouts that a leader waits for a quorum while large batches are in transit.
const EXTRA_ELECTION_TIMEOUTS: u64 = 4;

/// The cap, in election timeouts, on the estimated time for a slow link to deliver the large batches sent so far.
const TRANSIT_TIMEOUTS_MAX: u64 = 60;

#[derive(Debug, Default)]
pub(crate) struct LargeBatchTransitTimer {
    /// When a slow link would have delivered all large batches sent so far.
    estimated_delivery_at: Time,
}

impl LargeBatchTransitTimer {
    #[inline]
    pub(crate) fn record_sent_batch(&mut self, now: Time, bytes: u64, election_timeout: Micros) {
        if bytes >= SLOW_LINK_BYTES_PER_TIMEOUT {
            let queued = self.estimated_delivery_at.since(now).0;
            let span = queued + election_timeout.0 * bytes.div_ceil(SLOW_LINK_BYTES_PER_TIMEOUT);
            self.estimated_delivery_at =
                now + Micros(span.min(election_timeout.0 * TRANSIT_TIMEOUTS_MAX));
        }
    }

    /// Returns the extra time that a leader currently waits for a quorum's responses.
    pub(crate) fn extra_quorum_timeout(&self, now: Time, election_timeout: Micros) -> Micros {
        let is_in_transit = now < self.estimated_delivery_at;
        Micros(if is_in_transit { election_timeout.0 * EXTRA_ELECTION_TIMEOUTS } else { 0 })
    }
}
