//! Congestion control for slot exports: sends as fast as possible without delaying clients.
//!
//! A piece passes the same cores, links and disks as the commands of both groups' clients. So the time by which its
//! acknowledgement is later than the fastest one is what those clients wait too. The bytes in flight may grow while that
//! delay is small, and are halved when it is not. A minimum rate ends the move however busy the cluster is, but it
//! keeps only a few pieces in flight: a link or a disk may be slower than that rate.
//!
//! Source: LEDBAT, RFC 6817, section 2.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Micros, Slot, Time};

/// The guaranteed send rate for slot pieces, in bytes per second, however congested the link is.
const BYTES_PER_SECOND_MIN: u64 = 16 << 20;

/// The maximum bytes in flight when pieces are sent at the guaranteed minimum rate.
const MIN_RATE_WINDOW_BYTES: u64 = 384 << 10;

/// The time after which an unacknowledged piece counts as lost, so that a failed destination blocks no other.
const PIECE_LOSS_TIMEOUT: Micros = Micros::from_secs(1);

/// How long the rate limiter saves up unused send budget, since timers are coarse and event-loop turns may be long.
const RATE_BURST_TIME_MAX: Micros = Micros::from_millis(20);

/// A slot migration may add queueing delay of up to this much plus half of the shortest round-trip time.
const QUEUE_DELAY_MAX: Micros = Micros::from_millis(2);

/// The divisor N: the congestion window grows by 1/N of the bytes that are acknowledged in time.
const WINDOW_GROWTH_DIVISOR: u64 = 8;

const WINDOW_MAX: u64 = 4 << 20;

/// The size up to which a piece counts as small, meaning that round trips dominate its cost.
const SMALL_PIECE_BYTES: usize = 4 << 10;

#[derive(Debug, Default)]
pub(super) struct CongestionWindow {
    /// For each slot, the bytes in flight and when they were sent; `None` while sending waits for its writes to stop.
    pieces_in_flight: BTreeMap<Slot, (u64, Option<Time>)>,
    /// The sum of the bytes in `pieces_in_flight`.
    bytes_in_flight: u64,
    /// The congestion window: the bytes that may be in flight. Beyond it, pieces are sent only at the minimum rate.
    size: u64,
    /// When the window was last halved. Pieces that were in flight then do not halve it again.
    halved_at: Time,
    /// The shortest round-trip time measured to each group that slots are being sent to.
    min_rtt_by_group: VecMap<GroupId, Micros>,
    /// The earliest time at which the next piece may be sent while the congestion window is full.
    next_send_at: Time,
}

impl CongestionWindow {
    /// Returns the time until which no slot piece may be sent, unless an acknowledgement arrives first.
    pub(super) fn blocked_until(&self, now: Time) -> Option<Time> {
        if self.bytes_in_flight >= self.size.max(MIN_RATE_WINDOW_BYTES) {
            return Some(now + RATE_BURST_TIME_MAX);
        }
        (self.bytes_in_flight >= self.size && now < self.next_send_at).then_some(self.next_send_at)
    }

    /// Lets the next piece go at once, instead of at the slow pace that applies while the congestion window is full.
    pub(super) const fn reset_rate_limit(&mut self, now: Time) {
        self.next_send_at = now;
    }

    /// Counts a slot's next piece as in flight, unless it is counted already. For the final piece this happens before
    /// the slot stops serving clients, because from then on the piece must not wait for the congestion window.
    pub(super) fn reserve(&mut self, now: Time, slot: Slot, bytes: u64) {
        if self.pieces_in_flight.contains_key(&slot) {
            return;
        }
        if self.bytes_in_flight >= self.size {
            let saved_since = Time(now.0.saturating_sub(RATE_BURST_TIME_MAX.0));
            self.next_send_at = self.next_send_at.max(saved_since)
                + Micros(bytes * 1_000_000 / BYTES_PER_SECOND_MIN);
        }
        self.bytes_in_flight += bytes;
        self.pieces_in_flight.insert(slot, (bytes, None));
    }

    /// Records that a piece is sent. A repeated piece counts against the rate again.
    pub(super) fn record_sent(&mut self, now: Time, slot: Slot, bytes: u64) {
        let first_at = self.remove_in_flight(slot).map_or(now, |(_, sent_at)| sent_at);
        self.reserve(now, slot, bytes);
        self.pieces_in_flight.entry(slot).and_modify(|piece| piece.1 = Some(first_at));
    }

    /// Records that `destination` has logged the slot's latest piece, and adjusts the window by the delay.
    pub(super) fn record_ack(&mut self, now: Time, slot: Slot, destination: GroupId) {
        let Some((bytes, sent_at)) = self.remove_in_flight(slot) else { return };
        let took = now.since(sent_at);
        let fastest = self.min_rtt_by_group.entry(destination).or_insert(took);
        *fastest = took.min(*fastest);
        if took.0 <= fastest.0 + fastest.0 / 2 + QUEUE_DELAY_MAX.0 {
            self.size = (self.size + bytes / WINDOW_GROWTH_DIVISOR).min(WINDOW_MAX);
        } else if sent_at >= self.halved_at {
            (self.size, self.halved_at) = (self.size / 2, now);
        }
    }

    /// Stops tracking the pieces that have timed out, or whose slots are no longer migrating.
    pub(super) fn drop_stale_pieces(&mut self, now: Time, moves: impl Fn(&Slot) -> bool) {
        self.pieces_in_flight.retain(|slot, (_, at)| {
            moves(slot) && at.is_none_or(|at| now < at + PIECE_LOSS_TIMEOUT)
        });
        self.bytes_in_flight = self.pieces_in_flight.values().map(|piece| piece.0).sum();
    }

    /// Stops counting a slot's piece in flight. Returns its bytes and when it was sent.
    fn remove_in_flight(&mut self, slot: Slot) -> Option<(u64, Time)> {
        let &(bytes, Some(sent_at)) = self.pieces_in_flight.get(&slot)? else { return None };
        self.pieces_in_flight.remove(&slot);
        self.bytes_in_flight -= bytes;
        Some((bytes, sent_at))
    }
}

/// Counts recent small pieces, to decide how many slots migrate at once. Small slots are limited by round trips rather
/// than bandwidth, so more of them move concurrently.
#[derive(Debug, Default)]
pub(super) struct MoveConcurrencyLimiter(usize);

impl MoveConcurrencyLimiter {
    pub(super) const fn record_piece_size(&mut self, bytes: usize) {
        self.0 = if bytes <= SMALL_PIECE_BYTES { self.0 + 1 } else { self.0 / 2 };
    }

    /// Resets the limit on concurrent slot moves to its minimum. Called when a piece is late, to spare a slow core.
    pub(super) const fn reset(&mut self) {
        self.0 = 0;
    }

    /// Returns how many slots may migrate at once: the count of small pieces, clamped to `limits`.
    pub(super) fn concurrent_slots_max(&self, limits: RangeInclusive<usize>) -> usize {
        let (large, small) = limits.into_inner();
        self.0.clamp(large, small)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const PIECE_BYTES: u64 = 64 << 10;

    /// Sends for one second through a queue that drains `mib_per_s`. Returns the MiB sent, and the longest queueing
    /// delay in the last half second.
    fn simulate_link(mib_per_s: u64, extra_delay: fn(Time) -> u64) -> (u64, Micros) {
        let (mut window, mut slots, mut in_flight) =
            (CongestionWindow::default(), Slot::all(), VecDeque::new());
        let (mut served_at, mut sent, mut longest) = (Time(0), 0, Micros(0));
        for now in (0..1_000_000).step_by(50).map(Time) {
            while let Some((_, slot)) = in_flight.pop_front_if(|it: &mut (Time, Slot)| it.0 <= now)
            {
                window.record_ack(now, slot, GroupId(2));
            }
            while window.blocked_until(now).is_none() {
                let slot = slots.next().unwrap();
                window.record_sent(now, slot, PIECE_BYTES);
                sent += PIECE_BYTES;
                served_at =
                    served_at.max(now) + Micros(PIECE_BYTES * 1_000_000 / (mib_per_s << 20));
                in_flight.push_back((served_at + Micros(500 + extra_delay(now)), slot));
                if now.0 > 500_000 {
                    longest = longest.max(served_at.since(now));
                }
            }
        }
        (sent >> 20, longest)
    }

    #[test]
    fn a_slot_migration_uses_spare_bandwidth_and_keeps_queues_short() {
        for capacity in [100, 500] {
            let (sent, longest) = simulate_link(capacity, |_| 0);
            assert!(sent > capacity * 2 / 3 && longest.0 < 5_000, "{sent} MiB, {longest:?}");
        }
    }

    #[test]
    fn no_long_queue_forms_before_a_link_that_is_slower_than_the_minimum_rate() {
        let (sent, longest) = simulate_link(4, |_| 0);
        assert!(sent == 4 && longest < Micros::from_millis(100), "{sent} MiB, {longest:?}");
    }

    #[test]
    fn delays_slow_a_move_to_the_minimum_rate() {
        let (sent, _) = simulate_link(500, |now| if now.0 > 10_000 { 20_000 } else { 0 });
        assert!((16..20).contains(&sent), "{sent} MiB");
    }
}
