//! An adaptive flow-control window, which limits the bytes in flight to one node or group.
//!
//! Heartbeats and clients' commands queue behind bulk data on the same link. A fixed window either congests a slow link for
//! seconds, causing elections and retries, or leaves a fast link idle. So the window adapts to the measured delay: it holds
//! the bytes that the link delivers in about one round trip, plus a tenth of the *timeout* of what waits behind them.
//!
//! That queue is harmless to elections, but clients would notice it. So a transfer that no client waits for *yields*:
//! above a size of its choice, its window grows only while it adds little to the round trip.
//!
//! Source: the target delay is an idea from LEDBAT (RFC 6817).

use std::ops::RangeInclusive;

use crate::round_trip::RoundTrip;
use crate::time::{Micros, Time};

/// The default election timeout, for a sender that does not know the cluster's. An idle window is outdated after so long.
pub const DEFAULT_TIMEOUT: Micros = Micros::from_secs(1);

/// The timeout of clients' commands, in delays of a lone message. A nearby group then has only a few messages queued.
const CLIENT_TIMEOUT_IN_DELAYS: u64 = 16;

/// The flow-control window grows to at most this multiple of the bytes observed in flight.
const GROWTH_FACTOR_MAX: u64 = 3;

/// A yielding window may add this much to a round trip, besides a quarter of it.
const YIELDING_DELAY: Micros = Micros::from_millis(2);

/// A yielding window grows by this factor in a round trip, instead of doubling, until it first meets a queue.
const OPENING_FACTOR: u64 = 8;

/// Delays that differ by less than this say nothing about a link's rate.
const JITTER: Micros = Micros::from_millis(1);

/// After yielding all that it can for this many timeouts, a window measures its round trip anew.
const TIMEOUTS_BEFORE_RESTART: u64 = 5;

/// An adaptive limit on unacknowledged bytes. It counts them from [`Self::on_sent`] to [`Self::on_acked`] or [`Self::on_lost`].
#[derive(Clone, Debug)]
pub struct Window {
    limit_bounds: RangeInclusive<u64>,
    timeout: Micros,
    /// The current limit on bytes in flight, always within `limit_bounds`.
    limit_bytes: u64,
    in_flight_bytes: u64,
    /// The delays since little was last in flight. The shortest is that of the link without queueing.
    round_trip: RoundTrip,
    /// When an acknowledgement last set `limit_bytes`.
    updated_at: Time,
    /// Messages that were sent before this time say nothing about the link.
    restarted_at: Time,
    /// The limit above which the window yields, if it does.
    yields_above: Option<u64>,
    /// Since when the limit has been at most `yields_above`.
    narrow_since: Option<Time>,
    phase: Phase,
}

/// How fast a yielding window grows.
#[derive(Clone, Copy, Debug)]
enum Phase {
    /// The peer is distant, and no message has met a queue or been lost yet. Holds the time of the last acknowledgement.
    Opening(Option<Time>),
    Doubling,
}

/// A message in flight.
#[derive(Debug)]
#[must_use = "its bytes count until it is given back"]
pub struct Sent {
    /// When the message was sent.
    pub at: Time,
    /// The bytes that were in flight with this message as the last.
    pub in_flight_bytes: u64,
    bytes: u64,
}

/// Returns the timeout for a window behind which clients' commands wait, if a lone message takes `delay`.
pub fn timeout_of_clients(delay: Micros, longest: Micros) -> Micros {
    Micros((CLIENT_TIMEOUT_IN_DELAYS * delay.0).max(1)).min(longest).min(DEFAULT_TIMEOUT)
}

impl Window {
    /// Creates a flow-control window whose limit stays within `range` and starts at its minimum.
    pub fn new(range: RangeInclusive<u64>, timeout: Micros) -> Self {
        Self {
            limit_bytes: *range.start(),
            limit_bounds: range,
            timeout,
            in_flight_bytes: 0,
            round_trip: RoundTrip::of(timeout),
            updated_at: Time(0),
            restarted_at: Time(0),
            yields_above: None,
            narrow_since: None,
            phase: Phase::Opening(None),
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

    /// Returns the bytes that were sent, and are neither acknowledged nor lost.
    #[inline]
    pub const fn in_flight_bytes(&self) -> u64 {
        self.in_flight_bytes
    }

    /// Whether a message of about `bytes` may follow those `in_flight`: it is the only one, or at least half of it fits
    /// both the window and the caller's `bytes_max`.
    pub fn has_room(&self, in_flight: u64, bytes: u64, bytes_max: u64) -> bool {
        in_flight == 0 || in_flight + bytes / 2 < self.limit_bytes.min(bytes_max)
    }

    /// Forgets what was measured and returns to the minimum, as after a loss.
    pub fn restart(&mut self, now: Time) {
        self.start_over(self.timeout, self.timeout);
        (self.narrow_since, self.restarted_at, self.phase) = (None, now, Phase::Doubling);
    }

    /// Returns to the minimum, for a peer at another distance.
    pub fn start_over(&mut self, round_trip: Micros, timeout: Micros) {
        self.limit_bytes = *self.limit_bounds.start();
        (self.round_trip, self.timeout) = (RoundTrip::of(round_trip), timeout);
    }

    /// Counts a message as in flight.
    pub fn on_sent(&mut self, now: Time, bytes: u64) -> Sent {
        self.in_flight_bytes += bytes;
        Sent { at: now, bytes, in_flight_bytes: self.in_flight_bytes }
    }

    /// Takes a message out of the count, and adapts the limit to its delay.
    pub fn on_acked(&mut self, now: Time, sent: &Sent) {
        self.acknowledged(now, sent.at, sent.in_flight_bytes);
        self.on_lost(sent);
    }

    /// Takes a message out of the count whose delay is unknown, or says nothing about the link. Returns its bytes.
    pub const fn on_lost(&mut self, sent: &Sent) -> u64 {
        self.in_flight_bytes -= sent.bytes;
        sent.bytes
    }

    /// Like [`Self::on_acked`], for a protocol that counts for itself. The message was the last of `in_flight` bytes.
    pub fn acknowledged(&mut self, now: Time, sent_at: Time, in_flight: u64) {
        self.acknowledged_from_afar(now, sent_at, in_flight, Micros(0));
    }

    /// Like [`Self::acknowledged`], if several peers share the window. This one's round trip is `farther` than the nearest
    /// one's, which is no queue.
    pub fn acknowledged_from_afar(
        &mut self,
        now: Time,
        sent_at: Time,
        in_flight: u64,
        farther: Micros,
    ) {
        if sent_at < self.restarted_at {
            return;
        }
        let delay = now.since(sent_at + farther);
        let growth_factor = self.advance_phase(now, delay);
        // A longer delay with little in flight comes from a slower network, not from queueing.
        if in_flight <= *self.limit_bounds.start() {
            self.round_trip = RoundTrip::default();
        }
        self.round_trip.record(delay);
        let (mut bytes, mut allowed) = self.firm_limits(delay, in_flight);
        if let Some(threshold) = self.yields_above {
            if self.has_yielded_for_long(now, threshold) {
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
            if now.since(self.updated_at) < self.timeout {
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
    fn advance_phase(&mut self, now: Time, delay: Micros) -> u64 {
        let round_trip = self.round_trip.least.0;
        let tolerance = round_trip / 4 / OPENING_FACTOR;
        match std::mem::replace(&mut self.phase, Phase::Doubling) {
            Phase::Opening(last) if tolerance >= JITTER.0 && delay.0 <= round_trip + tolerance => {
                self.phase = Phase::Opening(Some(now));
                // A lone message meets no queue even on a slow link.
                let is_in_burst = last.is_some_and(|it| now.since(it).0 <= tolerance);
                if is_in_burst { OPENING_FACTOR } else { 2 }
            }
            _ => 2,
        }
    }

    fn has_yielded_for_long(&mut self, now: Time, threshold: u64) -> bool {
        self.narrow_since =
            self.narrow_since.or(Some(now)).filter(|_| self.limit_bytes <= threshold);
        self.narrow_since
            .is_some_and(|it| now.since(it).0 > TIMEOUTS_BEFORE_RESTART * self.timeout.0)
    }

    /// Returns the bytes in flight and the delay that a window aims at unless it yields, given that `in_flight` took `delay`.
    fn firm_limits(&self, delay: Micros, in_flight: u64) -> (u64, u64) {
        let timeout = self.timeout.0;
        let allowed = (self.round_trip.least.0 * 3 / 2 + timeout / 10).min(timeout / 2);
        let bytes = in_flight.saturating_mul(allowed) / delay.0.max(1);
        (bytes.min(GROWTH_FACTOR_MAX * in_flight), allowed)
    }

    /// Like [`Self::firm_limits`], for a window that yields.
    fn yielding_limits(&self, delay: Micros, in_flight: u64) -> (u64, u64) {
        let round_trip = self.round_trip.least.0;
        let queue = round_trip / 4 + YIELDING_DELAY.0;
        let longest = self.timeout.0 * 3 / 4;
        let allowed = (round_trip + queue).min(longest);
        // Without a queue the link's rate is still unknown. Steps of a quarter would take dozens of round trips to find it.
        let aim = if delay.0 <= round_trip + queue / 2 { longest } else { allowed };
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
    fn only_an_acknowledged_message_moves_the_limit() {
        let mut window = Window::new(WINDOW_BYTES_RANGE, Micros::from_secs(1));
        let [first, second] = [4_000, 6_000].map(|bytes| window.on_sent(Time(0), bytes));
        assert_eq!(window.on_lost(&first), 4_000);
        assert_eq!((window.in_flight_bytes(), window.bytes()), (6_000, 10_000));
        window.on_acked(Time(1_000), &second);
        assert_eq!((window.in_flight_bytes(), window.bytes()), (0, 30_000));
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
