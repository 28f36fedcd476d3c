//! How fast a group gives slots away: as fast as it can without making clients wait.
//!
//! A piece passes the same cores, links and disks as the commands of both groups' clients. So the time by which its
//! acknowledgement is later than the fastest one is what those clients wait too. The bytes in flight may grow while that
//! delay is small, and are halved when it is not. A minimum rate ends the move however busy the cluster is, but it
//! keeps only a few pieces in flight: a link or a disk may be slower than that rate.
//!
//! Source: LEDBAT, RFC 6817, section 2.

use std::collections::BTreeMap;

use sunstar_base::{GroupId, Micros, Slot, Time};

/// Bytes that may be sent per second whatever the delay.
const BYTES_PER_SECOND_MIN: u64 = 16 << 20;

/// The most bytes that the minimum rate keeps in flight.
const MINIMUM_IN_FLIGHT_MAX: u64 = 384 << 10;

/// A piece that is not acknowledged for so long counts as lost, so that an owner that is down holds up no other.
const LOST_AFTER: Micros = Micros::from_secs(1);

/// How long the minimum rate can be saved up: a core's timers are coarse, and its turns may be
/// long.
const SAVED_MAX: Micros = Micros::from_millis(20);

/// The delay that a move may cause, beside half of the fastest round trip.
const DELAY_MAX: Micros = Micros::from_millis(2);

/// The window grows by the bytes that are acknowledged in time, divided by this.
const GROWTH_PART: u64 = 8;

const WINDOW_MAX: u64 = 4 << 20;

/// The largest piece that counts as small: it costs little beside its round trips.
const SMALL_PIECE_BYTES: usize = 4 << 10;

/// The congestion window within which a leader sends pieces.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The bytes that each slot has in flight, and when they were sent; `None` while the slot is
    /// still being frozen for them.
    flights: BTreeMap<Slot, (u64, Option<Time>)>,
    /// The sum of the bytes in `flights`.
    in_flight: u64,
    /// Bytes that may be in flight without counting against the minimum rate.
    window: u64,
    /// When the window was last halved. Pieces that were in flight then do not halve it again.
    halved_at: Time,
    /// The fastest round trip to each new owner.
    fastest: BTreeMap<GroupId, Micros>,
    /// When the minimum rate allows the next piece.
    free_at: Time,
}

impl Pace {
    /// Until when nothing more may be sent, unless an acknowledgement comes first.
    pub(super) fn blocked_until(&self, now: Time) -> Option<Time> {
        if self.in_flight >= self.window.max(MINIMUM_IN_FLIGHT_MAX) {
            return Some(now + SAVED_MAX);
        }
        (self.in_flight >= self.window && now < self.free_at).then_some(self.free_at)
    }

    /// Forgives what was sent beyond the minimum rate.
    pub(super) const fn hurry(&mut self, now: Time) {
        self.free_at = now;
    }

    /// Counts a slot's next piece, unless it is counted already. A frozen slot cannot wait, so its
    /// piece is counted before the freeze.
    pub(super) fn reserve(&mut self, now: Time, slot: Slot, bytes: u64) {
        if self.flights.contains_key(&slot) {
            return;
        }
        if self.in_flight >= self.window {
            let saved_since = Time(now.0.saturating_sub(SAVED_MAX.0));
            self.free_at =
                self.free_at.max(saved_since) + Micros(bytes * 1_000_000 / BYTES_PER_SECOND_MIN);
        }
        self.in_flight += bytes;
        self.flights.insert(slot, (bytes, None));
    }

    /// Records that a piece is sent. A repeated piece counts against the rate again.
    pub(super) fn sent(&mut self, now: Time, slot: Slot, bytes: u64) {
        let first_at = self.land(slot).map_or(now, |(_, sent_at)| sent_at);
        self.reserve(now, slot, bytes);
        self.flights.entry(slot).and_modify(|flight| flight.1 = Some(first_at));
    }

    /// Records that `taker` has logged the slot's latest piece, and adjusts the window by the
    /// delay.
    pub(super) fn acknowledged(&mut self, now: Time, slot: Slot, taker: GroupId) {
        let Some((bytes, sent_at)) = self.land(slot) else { return };
        let took = now.since(sent_at);
        let fastest = self.fastest.entry(taker).or_insert(took);
        *fastest = took.min(*fastest);
        if took.0 <= fastest.0 + fastest.0 / 2 + DELAY_MAX.0 {
            self.window = (self.window + bytes / GROWTH_PART).min(WINDOW_MAX);
        } else if sent_at >= self.halved_at {
            (self.window, self.halved_at) = (self.window / 2, now);
        }
    }

    /// Forgets the pieces of slots that no longer move, and those that are lost.
    pub(super) fn retain(&mut self, now: Time, moves: impl Fn(&Slot) -> bool) {
        self.flights
            .retain(|slot, (_, at)| moves(slot) && at.is_none_or(|at| now < at + LOST_AFTER));
        self.in_flight = self.flights.values().map(|flight| flight.0).sum();
    }

    /// Stops counting a slot's piece in flight. Returns its bytes and when it was sent.
    fn land(&mut self, slot: Slot) -> Option<(u64, Time)> {
        let &(bytes, Some(sent_at)) = self.flights.get(&slot)? else { return None };
        self.flights.remove(&slot);
        self.in_flight -= bytes;
        Some((bytes, sent_at))
    }
}

/// How many of the latest pieces were small. Small slots are bound by round trips, so more of them move at a time.
#[derive(Debug, Default)]
pub(super) struct SmallPieces(usize);

impl SmallPieces {
    pub(super) const fn note(&mut self, bytes: usize) {
        self.0 = if bytes <= SMALL_PIECE_BYTES { self.0 + 1 } else { self.0 / 2 };
    }

    /// Falls back to the limit for large slots, because a piece is overdue. Many slots in
    /// flight would swamp a slow core.
    pub(super) const fn forget(&mut self) {
        self.0 = 0;
    }

    /// How many slots may move at a time, between the limits for large and for small ones.
    pub(super) fn slots_max(&self, (large, small): (usize, usize)) -> usize {
        self.0.clamp(large, small)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const PIECE: u64 = 64 << 10;

    /// Sends for a second through a queue that serves so many MiB in it. Returns the MiB sent, and the longest wait in
    /// that queue in the second half.
    fn send_through(mib_per_s: u64, extra_delay: fn(Time) -> u64) -> (u64, Micros) {
        let (mut pace, mut slots, mut flights) = (Pace::default(), Slot::all(), VecDeque::new());
        let (mut served_at, mut sent, mut longest) = (Time(0), 0, Micros(0));
        for now in (0..1_000_000).step_by(50).map(Time) {
            while let Some((_, slot)) = flights.pop_front_if(|it: &mut (Time, Slot)| it.0 <= now) {
                pace.acknowledged(now, slot, GroupId(2));
            }
            while pace.blocked_until(now).is_none() {
                let slot = slots.next().unwrap();
                pace.sent(now, slot, PIECE);
                sent += PIECE;
                served_at = served_at.max(now) + Micros(PIECE * 1_000_000 / (mib_per_s << 20));
                flights.push_back((served_at + Micros(500 + extra_delay(now)), slot));
                if now.0 > 500_000 {
                    longest = longest.max(served_at.since(now));
                }
            }
        }
        (sent >> 20, longest)
    }

    #[test]
    fn a_move_uses_what_is_free_and_keeps_queues_short() {
        for capacity in [100, 500] {
            let (sent, longest) = send_through(capacity, |_| 0);
            assert!(sent > capacity * 2 / 3 && longest.0 < 5_000, "{sent} MiB, {longest:?}");
        }
    }

    #[test]
    fn no_long_queue_forms_before_a_link_that_is_slower_than_the_minimum_rate() {
        let (sent, longest) = send_through(4, |_| 0);
        assert!(sent == 4 && longest < Micros::from_millis(100), "{sent} MiB, {longest:?}");
    }

    #[test]
    fn delays_slow_it_to_the_minimum_rate() {
        let (sent, _) = send_through(500, |now| if now.0 > 10_000 { 20_000 } else { 0 });
        assert!((16..20).contains(&sent), "{sent} MiB");
    }
}
