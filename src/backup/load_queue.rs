//! The `LOADSLOT` calls of a restore, and when each may be sent.
//!
//! Concurrent commands are unordered. So a piece waits for the replies to those that it builds on, while other pieces
//! keep the link full. The parts of one long value fill it too: each is sent right behind the last, and the group refuses
//! one that has overtaken it. That one is sent again in its turn.
//!
//! Up to 13 MiB are in flight. A long value cannot fill that window if the group cannot check the order of its parts:
//! in a cluster that must evict keys, and if the value or some of its fields have expired. It
//! then gets 2 MiB for each round trip.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::RangeInclusive;

use sunstar_base::call::{call_of, push_argument};
use sunstar_base::window::{DEFAULT_TIMEOUT, Sent, Window};
use sunstar_base::{Slot, SlotSet, Time};
use sunstar_kv::{RESTORE_MARKER, RestorePiece, StreamingSlotExport};

use crate::files::RestorePoint;

/// The usual size of the pieces that a restore loads.
pub const LOAD_PIECE_BYTES: usize = 512 << 10;

/// The bounds of the bytes in flight. With one more call, the upper one still fits the queues of the smallest node.
const WINDOW_BYTES: RangeInclusive<u64> = 2 << 20..=13 << 20;

/// The most bytes of unsent calls, among which to find some that wait for no other.
const READ_AHEAD_BYTES: u64 = 32 << 20;

/// A `LOADSLOT` call.
#[derive(Debug)]
#[non_exhaustive]
pub struct Load {
    /// The slot that it loads.
    pub slot: Slot,
    /// The encoded call.
    pub call: Vec<u8>,
    /// The piece in the call, without its bytes.
    pub piece: RestorePiece,
}

/// Returns the calls that replace a slot's data. `id` is the value of the restore marker, if it is to be included.
pub fn loads_of(
    content: &StreamingSlotExport<'_>,
    point: &RestorePoint,
    id: Option<&str>,
) -> impl Iterator<Item = io::Result<Load>> {
    let slot = content.slot();
    pieces_of(content, point, id).map(move |piece| {
        let mut piece = piece?;
        let call = load_call(slot, point, &std::mem::take(&mut piece.bytes));
        Ok(Load { slot, call, piece })
    })
}

/// Returns the pieces in the calls of [`loads_of`].
pub fn pieces_of(
    content: &StreamingSlotExport<'_>,
    point: &RestorePoint,
    id: Option<&str>,
) -> impl Iterator<Item = io::Result<RestorePiece>> {
    // Loading a slot first empties it, so the marker must be part of the loaded data.
    let marker = id
        .filter(|_| content.slot() == Slot::of_key(RESTORE_MARKER))
        .map(|id| (RESTORE_MARKER, id.as_bytes()));
    content.restore_pieces(point.time.0, marker, LOAD_PIECE_BYTES)
}

/// Returns the call that loads `piece` into `slot`.
pub fn load_call(slot: Slot, point: &RestorePoint, piece: &[u8]) -> Vec<u8> {
    call_of([b"LOADSLOT", point.wall_clock_offsets.get(slot).to_string().as_bytes(), piece])
}

/// The calls that have no reply yet.
#[derive(Debug)]
pub struct LoadQueue {
    unsent: VecDeque<Load>,
    /// Whether each call is in flight, by its slot and sequence number.
    unfinished: BTreeMap<(Slot, u64), bool>,
    unsent_bytes: u64,
    window: Window,
    /// The slots in which keys or fields may expire between two pieces.
    expiring_slots: SlotSet,
    /// Those of them in which a mark was missed. Expiry erases marks, so their pieces no longer count on one.
    slots_that_lose_marks: SlotSet,
}

/// A call in flight.
#[derive(Debug)]
pub struct SentLoad {
    /// The call, with its options.
    pub load: Load,
    /// The call's length without options.
    bytes: usize,
    sent: Sent,
}

impl Default for LoadQueue {
    fn default() -> Self {
        Self {
            unsent: VecDeque::new(),
            unfinished: BTreeMap::new(),
            unsent_bytes: 0,
            window: Window::new(WINDOW_BYTES, DEFAULT_TIMEOUT),
            expiring_slots: SlotSet::new(),
            slots_that_lose_marks: SlotSet::new(),
        }
    }
}

impl LoadQueue {
    /// Whether to read further ahead.
    pub const fn has_room(&self) -> bool {
        self.unsent_bytes < READ_AHEAD_BYTES
    }

    /// Whether all calls have their replies.
    pub fn is_empty(&self) -> bool {
        self.unfinished.is_empty()
    }

    /// Adds a call. Those of one slot come in order.
    pub fn push(&mut self, load: Load) {
        self.unfinished.insert((load.slot, load.piece.sequence), false);
        self.unsent_bytes += load.call.len() as u64;
        self.unsent.push_back(load);
    }

    /// Takes a call that may be sent now.
    pub fn next_call(&mut self, now: Time) -> Option<SentLoad> {
        if self.window.in_flight_bytes() >= self.window.bytes() {
            return None;
        }
        let is_ready = |load: &Load| {
            let may_follow =
                load.piece.follows_mark && !self.slots_that_lose_marks.contains(load.slot);
            self.awaited_calls(load).all(|is_in_flight| is_in_flight && may_follow)
        };
        // Pieces with a fixed place in their slot go first. The others then fill the link while those are awaited.
        let has_fixed_place = |load: &Load| load.piece.awaited.end == load.piece.sequence;
        let first = self.unsent.iter().position(|it| has_fixed_place(it) && is_ready(it));
        let at = first.or_else(|| self.unsent.iter().position(is_ready))?;
        let mut load = self.unsent.remove(at)?;
        let bytes = load.call.len();
        if self.awaited_calls(&load).next().is_some() {
            push_argument(&mut load.call, b"FOLLOW");
        }
        if load.piece.marks_last_key {
            push_argument(&mut load.call, b"MARK");
        }
        self.unfinished.insert((load.slot, load.piece.sequence), true);
        self.unsent_bytes -= bytes as u64;
        Some(SentLoad { load, bytes, sent: self.window.on_sent(now, bytes as u64) })
    }

    /// Records a reply, which may let further calls go.
    pub fn on_reply(&mut self, now: Time, sent: &SentLoad) {
        self.window.on_acked(now, &sent.sent);
        self.unfinished.remove(&(sent.load.slot, sent.load.piece.sequence));
    }

    /// Records that a deadline in the backup of `slot` has passed.
    pub fn on_expiry(&mut self, slot: Slot) {
        self.expiring_slots.insert(slot);
    }

    /// Takes back a call that came too early. Now it waits for the replies, so no call is sent more than twice.
    pub fn on_too_early(&mut self, now: Time, mut sent: SentLoad) {
        self.on_reply(now, &sent);
        if self.expiring_slots.contains(sent.load.slot) {
            self.slots_that_lose_marks.insert(sent.load.slot);
        }
        sent.load.call.truncate(sent.bytes);
        sent.load.piece.follows_mark = false;
        self.push(sent.load);
    }

    /// Returns, for each call whose reply `load` awaits, whether it is in flight.
    fn awaited_calls(&self, Load { slot, piece, .. }: &Load) -> impl Iterator<Item = bool> {
        let calls = (*slot, piece.awaited.start)..(*slot, piece.awaited.end);
        self.unfinished.range(calls).map(|(_, &is_in_flight)| is_in_flight)
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::Micros;

    use std::collections::BTreeSet;

    use sunstar_kv::SlotContent;

    use super::*;

    const BYTES_PER_US: u64 = 125;
    const ROUND_TRIP: Micros = Micros::from_millis(80);
    const PIECES: u64 = 2_000;

    fn load(number: u64, per_slot: u64) -> Load {
        let (slot, sequence) =
            (Slot::new((number / per_slot).try_into().unwrap()).unwrap(), number % per_slot);
        let source = SlotContent::new(slot).piece_source(1);
        let empty = StreamingSlotExport::from_pieces(slot, &source).unwrap();
        let mut piece = empty.restore_pieces(1, None, 1).next().unwrap().unwrap();
        piece.sequence = sequence;
        piece.awaited = 0..if sequence + 1 == per_slot { sequence } else { sequence.min(1) };
        Load { slot, call: vec![0; LOAD_PIECE_BYTES], piece }
    }

    fn part(sequence: u64) -> Load {
        let mut load = load(sequence, PIECES);
        (load.piece.awaited, load.piece.follows_mark) = (0..sequence, sequence > 1);
        load
    }

    /// Returns the percentage of a long link that the calls fill.
    fn share_of_link(mut loads: impl Iterator<Item = Load>, overtaker: Option<u64>) -> u64 {
        let mut queue = LoadQueue::default();
        let (mut in_flight, mut done) = (VecDeque::new(), BTreeSet::new());
        let (mut now, mut free_at) = (Time(0), Time(0));
        let is_due = |it: &Load, done: &BTreeSet<_>| {
            it.piece.awaited.clone().all(|sequence| done.contains(&(it.slot, sequence)))
        };
        loop {
            while queue.has_room()
                && let Some(load) = loads.next()
            {
                queue.push(load);
            }
            while let Some(sent) = queue.next_call(now) {
                assert!(is_due(&sent.load, &done) || sent.load.piece.follows_mark);
                assert_ne!(is_due(&sent.load, &done), sent.load.call.ends_with(b"FOLLOW"));
                free_at = free_at.max(now) + Micros(sent.bytes as u64 / BYTES_PER_US);
                let is_early = Some(sent.load.piece.sequence) == overtaker;
                let at = in_flight.len().saturating_sub(is_early.into());
                in_flight.insert(at, (free_at + ROUND_TRIP, sent));
            }
            let Some((replied_at, sent)) = in_flight.pop_front() else { break };
            now = now.max(replied_at);
            if is_due(&sent.load, &done) {
                assert!(done.insert((sent.load.slot, sent.load.piece.sequence)));
                queue.on_reply(now, &sent);
            } else {
                queue.on_too_early(now, sent);
            }
        }
        assert_eq!(done.len() as u64, PIECES);
        100 * PIECES * LOAD_PIECE_BYTES as u64 / BYTES_PER_US / now.0
    }

    #[test]
    fn slots_of_any_size_fill_a_long_link_and_no_piece_overtakes_one_that_it_awaits() {
        for per_slot in [1, 2, 20, PIECES] {
            let percent = share_of_link((0..PIECES).map(|it| load(it, per_slot)), None);
            assert!(percent >= 85, "{percent} % with {per_slot} pieces in a slot");
        }
    }

    #[test]
    fn only_the_first_window_of_an_expired_value_is_sent_twice() {
        let mut queue = LoadQueue::default();
        (0..100).for_each(|sequence| queue.push(part(sequence)));
        let (mut in_flight, mut now, mut refusals) = (VecDeque::new(), Time(0), 0);
        while !queue.is_empty() {
            in_flight.extend(std::iter::from_fn(|| queue.next_call(now)));
            let sent = in_flight.pop_front().unwrap();
            now = sent.sent.at + ROUND_TRIP;
            if sent.load.call.ends_with(b"FOLLOW") {
                refusals += 1;
                queue.on_too_early(now, sent);
            } else {
                queue.on_reply(now, &sent);
                queue.on_expiry(sent.load.slot);
            }
        }
        assert!((1..10).contains(&refusals), "{refusals}");
    }

    #[test]
    fn one_long_value_fills_a_long_link_also_after_a_piece_came_too_early() {
        for (overtaker, percent_min) in [(None, 85), (Some(500), 70)] {
            let percent = share_of_link((0..PIECES).map(part), overtaker);
            assert!(percent >= percent_min, "{percent} % with {overtaker:?}");
        }
    }
}
