//! An adaptive flow-control window, which limits the bytes in flight to one node.
//!
//! Heartbeats queue behind bulk data on the same link. A fixed window either congests a slow link for seconds, causing
//! elections and retries, or leaves a fast link idle. So the window adapts to the measured delay: it holds the bytes
//! that the link delivers in about one round trip plus a tenth of the election timeout.
//!
//! Source: the target delay is an idea from LEDBAT (RFC 6817).

use std::ops::RangeInclusive;

use sunstar_base::{Micros, Time};

/// The flow-control window grows to at most this multiple of the bytes observed in flight.
const GROWTH_FACTOR_MAX: u64 = 3;

/// An adaptive flow-control window: the limit on unacknowledged bytes on the connection to one peer.
#[derive(Clone, Debug)]
pub struct Window {
    limit_bounds: RangeInclusive<u64>,
    election_timeout: Micros,
    /// The current limit on bytes in flight, always within `limit_bounds`.
    limit_bytes: u64,
    /// The estimated round-trip time of the link without queueing.
    round_trip: Micros,
    /// When an acknowledgement last set `limit_bytes`.
    updated_at: Time,
}

impl Window {
    /// Creates a flow-control window whose limit stays within `range` and starts at its minimum.
    pub fn new(range: RangeInclusive<u64>, election_timeout: Micros) -> Self {
        let (limit_bytes, round_trip) = (*range.start(), election_timeout);
        Self { limit_bounds: range, election_timeout, limit_bytes, round_trip, updated_at: Time(0) }
    }

    /// Returns the current limit on bytes in flight.
    #[inline]
    pub const fn bytes(&self) -> u64 {
        self.limit_bytes
    }

    /// Adjusts the window when a message is acknowledged. It was sent at `sent_at`, as the last of `in_flight` bytes.
    pub fn acknowledged(&mut self, now: Time, sent_at: Time, in_flight: u64) {
        let (delay, timeout) = (now.since(sent_at), self.election_timeout.0);
        // Keep the lowest delay as the round-trip time, but accept a higher one if little was in flight: then the cause
        // is a slower network, not queueing.
        if in_flight <= *self.limit_bounds.start() || delay < self.round_trip {
            self.round_trip = delay;
        }
        let allowed = (self.round_trip.0 * 3 / 2 + timeout / 10).min(timeout / 2);
        let mut bytes =
            (in_flight.saturating_mul(allowed) / delay.0.max(1)).min(GROWTH_FACTOR_MAX * in_flight);
        if delay.0 <= allowed && bytes < self.limit_bytes {
            // Gradually shrink a window that is not being filled, because the network may have slowed down unnoticed.
            if now.since(self.updated_at).0 < timeout {
                return;
            }
            bytes = bytes.max(self.limit_bytes / 2);
        }
        (self.limit_bytes, self.updated_at) =
            (bytes.clamp(*self.limit_bounds.start(), *self.limit_bounds.end()), now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW_BYTES_RANGE: RangeInclusive<u64> = 10_000..=10_000_000;

    #[test]
    fn a_window_follows_the_speed_of_its_link_and_shrinks_while_it_is_unused() {
        let (mut window, mut now) =
            (Window::new(WINDOW_BYTES_RANGE, Micros::from_secs(1)), Time(0));
        let mut settle = |bytes_per_ms: u64, round_trip_ms: u64, offered: u64| {
            for _ in 0..200 {
                let (sent_at, bytes) = (now, window.bytes().min(offered));
                now = now + Micros::from_millis(round_trip_ms.max(bytes / bytes_per_ms));
                window.acknowledged(now, sent_at, bytes);
            }
            window.bytes()
        };
        assert_eq!(settle(1_000_000, 1, u64::MAX), *WINDOW_BYTES_RANGE.end());
        assert!((90_000..=110_000).contains(&settle(1_000, 1, u64::MAX)), "a tenth of a second");
        assert_eq!(settle(1_000_000, 200, u64::MAX), *WINDOW_BYTES_RANGE.end(), "a longer route");
        assert_eq!(settle(1_000_000, 200, 100), *WINDOW_BYTES_RANGE.start());
    }
}
