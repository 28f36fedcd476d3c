//! An adaptive flow-control window, which limits the bytes in flight to one node.
//!
//! Heartbeats queue behind bulk data on the same link. A fixed window either congests a slow link for seconds, causing
//! elections and retries, or leaves a fast link idle. So the window adapts to the measured delay: it holds the bytes
//! that the link delivers in about one round trip plus a tenth of the election timeout.
//!
//! That queue is harmless to elections, but clients would notice it. So a transfer that no client waits for *yields*:
//! above a size of its choice, its window grows only while it adds little to the round trip.
//!
//! Source: the target delay is an idea from LEDBAT (RFC 6817).

use std::ops::RangeInclusive;

use sunstar_base::{Micros, Time};

/// The flow-control window grows to at most this multiple of the bytes observed in flight.
const GROWTH_FACTOR_MAX: u64 = 3;

/// A yielding window may add this much to a round trip, besides a quarter of it.
const YIELDING_DELAY: Micros = Micros::from_millis(2);

/// A yielding window grows by this factor in a round trip, instead of doubling, until it first meets a queue.
const OPENING_FACTOR: u64 = 8;

/// Delays that differ by less than this say nothing about a link's rate.
const JITTER: Micros = Micros::from_millis(1);

/// After yielding all that it can for this many election timeouts, a window measures its round trip anew.
const TIMEOUTS_BEFORE_RESTART: u64 = 5;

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
    /// The limit above which the window yields, if it does.
    yields_above: Option<u64>,
    /// Since when the limit has been at most `yields_above`.
    narrow_since: Option<Time>,
    /// Messages that were sent before this time say nothing about the link.
    restarted_at: Time,
    /// Whether the peer is distant, and no message has met a queue or been lost yet.
    is_opening: bool,
    acknowledged_at: Option<Time>,
}

impl Window {
    /// Creates a flow-control window whose limit stays within `range` and starts at its minimum.
    pub fn new(range: RangeInclusive<u64>, election_timeout: Micros) -> Self {
        let (limit_bytes, round_trip) = (*range.start(), election_timeout);
        Self {
            limit_bounds: range,
            election_timeout,
            limit_bytes,
            round_trip,
            updated_at: Time(0),
            yields_above: None,
            narrow_since: None,
            restarted_at: Time(0),
            is_opening: true,
            acknowledged_at: None,
        }
    }

    /// Lets the limit exceed `bytes` only while that hardly delays other traffic.
    #[must_use]
    pub fn yielding_above(self, bytes: u64) -> Self {
        Self { yields_above: Some(bytes), ..self }
    }

    /// Returns the current limit on bytes in flight.
    #[inline]
    pub const fn bytes(&self) -> u64 {
        self.limit_bytes
    }

    /// Whether a message of about `bytes` may follow those `in_flight`: it is the only one, or at least half of it fits
    /// both the window and the caller's `bytes_max`.
    pub fn has_room(&self, in_flight: u64, bytes: u64, bytes_max: u64) -> bool {
        in_flight == 0 || in_flight + bytes / 2 < self.limit_bytes.min(bytes_max)
    }

    /// Forgets what was measured and returns to the minimum, as after a loss.
    pub fn restart(&mut self, now: Time) {
        (self.limit_bytes, self.round_trip) = (*self.limit_bounds.start(), self.election_timeout);
        (self.narrow_since, self.restarted_at, self.is_opening) = (None, now, false);
    }

    /// Adjusts the window when a message is acknowledged. It was sent at `sent_at`, as the last of `in_flight` bytes.
    pub fn acknowledged(&mut self, now: Time, sent_at: Time, in_flight: u64) {
        if sent_at < self.restarted_at {
            return;
        }
        let (delay, timeout) = (now.since(sent_at), self.election_timeout.0);
        let growth_factor = self.yielding_growth_factor(now, delay);
        // Keep the lowest delay as the round-trip time, but accept a higher one if little was in flight: then the cause
        // is a slower network, not queueing.
        if in_flight <= *self.limit_bounds.start() || delay < self.round_trip {
            self.round_trip = delay;
        }
        let mut allowed = (self.round_trip.0 * 3 / 2 + timeout / 10).min(timeout / 2);
        let mut bytes =
            (in_flight.saturating_mul(allowed) / delay.0.max(1)).min(GROWTH_FACTOR_MAX * in_flight);
        if let Some(threshold) = self.yields_above {
            if self.limit_bytes > threshold {
                self.narrow_since = None;
            } else if now.since(*self.narrow_since.get_or_insert(now)).0
                > TIMEOUTS_BEFORE_RESTART * timeout
            {
                // What looks like a queue may be a longer route.
                return self.restart(now);
            }
            let (yielding_bytes, yielding_delay) = self.yielding_limits(delay, in_flight);
            bytes = bytes.min(threshold).max(yielding_bytes.min(growth_factor * in_flight));
            if self.limit_bytes > threshold {
                allowed = yielding_delay;
            }
        }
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

    /// Returns how many times the bytes in flight a yielding window may become, given that the last of them took `delay`.
    ///
    /// An opening window sends in bursts. If the end of a burst is hardly later than its start, one of `OPENING_FACTOR`
    /// times the size adds at most a quarter to the round trip. Nearby, such differences are noise, and doubling is quick.
    fn yielding_growth_factor(&mut self, now: Time, delay: Micros) -> u64 {
        let tolerance = self.round_trip.0 / 4 / OPENING_FACTOR;
        self.is_opening &= tolerance >= JITTER.0 && delay.0 <= self.round_trip.0 + tolerance;
        // A lone message meets no queue even on a slow link.
        let is_in_burst =
            self.acknowledged_at.replace(now).is_some_and(|last| now.since(last).0 <= tolerance);
        if self.is_opening && is_in_burst { OPENING_FACTOR } else { 2 }
    }

    /// Returns the bytes in flight and the delay that a yielding window aims at, given that `in_flight` took `delay`.
    fn yielding_limits(&self, delay: Micros, in_flight: u64) -> (u64, u64) {
        let queue = self.round_trip.0 / 4 + YIELDING_DELAY.0;
        let longest = self.election_timeout.0 * 3 / 4;
        let allowed = (self.round_trip.0 + queue).min(longest);
        // Without a queue the link's rate is still unknown. Steps of a quarter would take dozens of round trips to find it.
        let aim = if delay.0 <= self.round_trip.0 + queue / 2 { longest } else { allowed };
        (in_flight.saturating_mul(aim) / delay.0.max(1), allowed)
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

    #[test]
    fn a_yielding_window_opens_quickly_only_on_a_long_and_fast_link() {
        let after_burst = |round_trip_ms: u64, gap: Micros| {
            let window = Window::new(WINDOW_BYTES_RANGE, Micros::from_secs(1));
            let mut window = window.yielding_above(10_000);
            let first_at = Time(0) + Micros::from_millis(round_trip_ms);
            window.acknowledged(first_at, Time(0), 10_000);
            window.acknowledged(first_at + gap, Time(0), 20_000);
            window.bytes()
        };
        assert_eq!(after_burst(80, Micros(100)), 160_000);
        assert_eq!(after_burst(80, Micros(5_000)), 40_000);
        assert_eq!(after_burst(8, Micros(100)), 40_000);
    }

    #[test]
    fn a_yielding_window_fills_its_link_with_a_short_queue() {
        let window = Window::new(WINDOW_BYTES_RANGE, Micros::from_secs(1));
        let (mut window, mut now) = (window.yielding_above(50_000), Time(0));
        let mut settle = |bytes_per_us: u64, round_trip_ms: u64| {
            for _ in 0..200 {
                let (sent_at, bytes) = (now, window.bytes());
                now = now + Micros((round_trip_ms * 1_000).max(bytes / bytes_per_us));
                window.acknowledged(now, sent_at, bytes);
            }
            window.bytes() / bytes_per_us / 1_000
        };
        assert_eq!(settle(100, 4), 7, "the milliseconds that the window takes on the link");
        assert_eq!(settle(10, 80), 102, "a longer route");
    }
}
