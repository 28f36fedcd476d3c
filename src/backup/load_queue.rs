//! The `LOADSLOT` calls of a restore, and when each may be sent.
//!
//! Concurrent commands are unordered. So a piece waits for the replies to those that it builds on, while other pieces
//! keep the link full.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::ops::RangeInclusive;

use sunstar_base::call::call_of;
use sunstar_base::{Micros, Slot, Time};
use sunstar_kv::{RESTORE_MARKER, RestorePiece, StreamingSlotExport};
use sunstar_raft::hosting::Window;

use crate::files::RestorePoint;

/// The usual size of the pieces that a restore loads.
pub const LOAD_PIECE_BYTES: usize = 512 << 10;

/// The bounds of the bytes in flight. With one more call, the upper one still fits the queues of the smallest node.
const WINDOW_BYTES: RangeInclusive<u64> = 2 << 20..=13 << 20;

/// The most bytes of unsent calls, among which to find some that wait for no other.
const READ_AHEAD_BYTES: u64 = 32 << 20;

/// The default election timeout, of which the window lets queues take a tenth.
const ELECTION_TIMEOUT: Micros = Micros::from_secs(1);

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
    // Loading a slot first empties it, so the marker must be part of the loaded data.
    let marker = id
        .filter(|_| slot == Slot::of_key(RESTORE_MARKER))
        .map(|id| (RESTORE_MARKER, id.as_bytes()));
    let date_ahead = point.wall_clock_offsets.get(slot).to_string();
    content.restore_pieces(point.time.0, marker, LOAD_PIECE_BYTES).map(move |piece| {
        let mut piece = piece?;
        let bytes = std::mem::take(&mut piece.bytes);
        let call = call_of([b"LOADSLOT", date_ahead.as_bytes(), &bytes]);
        Ok(Load { slot, call, piece })
    })
}

/// The calls that have no reply yet.
#[derive(Debug)]
pub struct LoadQueue {
    /// The calls that wait for room in the window.
    ready: VecDeque<Load>,
    /// The calls that wait for another's reply.
    blocked: Vec<Load>,
    /// The slots and sequence numbers of all calls.
    unfinished: BTreeSet<(Slot, u64)>,
    unsent_bytes: u64,
    in_flight_bytes: u64,
    window: Window,
}

/// A call in flight.
#[derive(Debug)]
pub struct SentLoad {
    /// The slot that it loads.
    pub slot: Slot,
    /// The piece in the call, without its bytes.
    pub piece: RestorePiece,
    bytes: u64,
    sent_at: Time,
    /// The bytes that were in flight with this call as the last.
    in_flight_bytes: u64,
}

impl Default for LoadQueue {
    fn default() -> Self {
        Self {
            ready: VecDeque::new(),
            blocked: Vec::new(),
            unfinished: BTreeSet::new(),
            unsent_bytes: 0,
            in_flight_bytes: 0,
            window: Window::new(WINDOW_BYTES, ELECTION_TIMEOUT),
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
        self.unfinished.insert((load.slot, load.piece.sequence));
        self.unsent_bytes += load.call.len() as u64;
        if is_ready(&load, &self.unfinished) {
            self.ready.push_back(load);
        } else {
            self.blocked.push(load);
        }
    }

    /// Takes a call that may be sent now.
    pub fn next_call(&mut self, now: Time) -> Option<(Vec<u8>, SentLoad)> {
        let Load { slot, call, piece } =
            self.ready.pop_front_if(|_| self.in_flight_bytes < self.window.bytes())?;
        let bytes = call.len() as u64;
        self.unsent_bytes -= bytes;
        self.in_flight_bytes += bytes;
        Some((
            call,
            SentLoad { slot, piece, bytes, sent_at: now, in_flight_bytes: self.in_flight_bytes },
        ))
    }

    /// Records a reply, which may let further calls go.
    pub fn on_reply(&mut self, now: Time, sent: &SentLoad) {
        self.in_flight_bytes -= sent.bytes;
        self.window.acknowledged(now, sent.sent_at, sent.in_flight_bytes);
        self.unfinished.remove(&(sent.slot, sent.piece.sequence));
        self.ready.extend(self.blocked.extract_if(.., |it| is_ready(it, &self.unfinished)));
    }
}

fn is_ready(Load { slot, piece, .. }: &Load, unfinished: &BTreeSet<(Slot, u64)>) -> bool {
    unfinished.range((*slot, piece.awaited.start)..(*slot, piece.awaited.end)).next().is_none()
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn slots_of_any_size_fill_a_long_link_and_no_piece_overtakes_one_that_it_awaits() {
        for per_slot in [1, 2, 20, PIECES] {
            let (mut queue, mut in_flight, mut done) =
                (LoadQueue::default(), VecDeque::new(), BTreeSet::new());
            let (mut numbers, mut now, mut free_at) = (0..PIECES, Time(0), Time(0));
            loop {
                while queue.has_room()
                    && let Some(number) = numbers.next()
                {
                    queue.push(load(number, per_slot));
                }
                while let Some((_, sent)) = queue.next_call(now) {
                    assert!(sent.piece.awaited.clone().all(|it| done.contains(&(sent.slot, it))));
                    free_at = free_at.max(now) + Micros(sent.bytes / BYTES_PER_US);
                    in_flight.push_back((free_at + ROUND_TRIP, sent));
                }
                let Some((replied_at, sent)) = in_flight.pop_front() else { break };
                now = replied_at;
                done.insert((sent.slot, sent.piece.sequence));
                queue.on_reply(now, &sent);
            }
            assert_eq!(done.len() as u64, PIECES);
            let percent = 100 * PIECES * LOAD_PIECE_BYTES as u64 / BYTES_PER_US / now.0;
            assert!(percent >= 85, "{percent} % with {per_slot} pieces in a slot");
        }
    }
}
