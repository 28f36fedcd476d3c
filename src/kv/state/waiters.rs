//! The records of clients that wait (`commands/blocking`), and what the machine's host needs to wake them.

use sunstar_base::Slot;
use sunstar_rdb::StreamId;
use sunstar_store::encoding::{CutShort, Reader};
use sunstar_store::slots::SlotTables;
use sunstar_store::table::Name;
use sunstar_store::table::records::WAITER;

/// A blocked client that waits, or has been served and has not collected its reply. Times are the slot's, in milliseconds.
#[derive(Default)]
pub(crate) struct Waiter {
    pub(crate) deadline: u64,
    /// The waiter may be served before the time `lease`, and only under this `Moment::leadership`.
    pub(crate) lease: u64,
    pub(crate) leadership: u64,
    /// The lines that the waiter stands in; none once it is served.
    pub(crate) lines: Vec<u64>,
    /// The IDs after which `XREAD` reads its streams. They keep what `$` meant when the wait began.
    pub(crate) positions: Vec<StreamId>,
    /// The encoded `Seat` of a guest that waits. Empty for all others.
    pub(crate) seat: Vec<u8>,
    pub(crate) call: Vec<u8>,
    /// The waiter's reply. Empty until it is served.
    pub(crate) reply: Vec<u8>,
    /// The key that the waiter was served from, under rules that return elements.
    pub(crate) source: Option<Source>,
}

/// What a waiter was served from: enough to put its elements back as they were.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Source {
    /// The key's line, and its expiry before the pop.
    pub(crate) line: u64,
    pub(crate) expiry: u64,
    pub(crate) stamp: Stamp,
}

/// Orders the pops of a slot: the slot's time, the entry's index, and the place within the entry.
pub(crate) type Stamp = [u64; 3];

/// The bit that is set in a record's length of the command if a [`Source`] follows.
const HAS_SOURCE: u64 = 1 << 63;

/// The bit that is set there if a seat precedes the command, behind its length.
const HAS_SEAT: u64 = 1 << 62;

/// A line whose key was reserved for its first waiter.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StoppedLine {
    pub(crate) line: u64,
    pub(crate) database: u8,
    pub(crate) key: Vec<u8>,
}

pub(crate) fn name_of(id: &[u8]) -> Vec<u8> {
    [&[WAITER], id].concat()
}

pub(crate) fn token_of(name: &[u8]) -> u64 {
    Name::of_record(name).hash()
}

impl Waiter {
    /// The waiter whose record has this name.
    pub(crate) fn find(tables: &SlotTables, slot: Slot, name: &[u8]) -> Option<Self> {
        Self::decode(&tables.live(slot, Name::of_record(name))?.text()?.bytes()).ok()
    }

    pub(crate) const fn is_guest(&self) -> bool {
        !self.seat.is_empty()
    }

    /// Whether the waiter, whose record is in `slot`, may be served now.
    pub(crate) fn has_lease(&self, tables: &SlotTables, slot: Slot) -> bool {
        tables.now_ms(slot) < self.lease && self.leadership == tables.moment().leadership
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let [lines, positions, call] =
            [self.lines.len(), self.positions.len(), self.call.len()].map(|count| count as u64);
        let seat = (!self.seat.is_empty()).then_some(self.seat.len() as u64);
        let call = call | self.source.map_or(0, |_| HAS_SOURCE) | seat.map_or(0, |_| HAS_SEAT);
        let head = [self.deadline, self.lease, self.leadership, lines, positions, call];
        let source =
            self.source.map(|Source { line, expiry, stamp: [a, b, c] }| [line, expiry, a, b, c]);
        let words = head.iter().chain(source.iter().flatten()).chain(&self.lines);
        let words = words.flat_map(|word| word.to_le_bytes());
        let words = words.chain(self.positions.iter().flat_map(|id| id.to_bytes()));
        let words = words.chain(seat.into_iter().flat_map(u64::to_le_bytes));
        [&words.collect::<Vec<_>>()[..], &self.seat, &self.call, &self.reply].concat()
    }

    fn decode(bytes: &[u8]) -> Result<Self, CutShort> {
        let mut reader = Reader(bytes);
        let (deadline, lease, leadership) = (reader.word()?, reader.word()?, reader.word()?);
        let (lines, positions, call) = (reader.word()?, reader.word()?, reader.word()?);
        let mut source = None;
        if call & HAS_SOURCE != 0 {
            let (line, expiry) = (reader.word()?, reader.word()?);
            source = Some(Source {
                line,
                expiry,
                stamp: [reader.word()?, reader.word()?, reader.word()?],
            });
        }
        let lines = (0..lines).map(|_| reader.word()).collect::<Result<_, _>>()?;
        let positions = (0..positions).map(|_| reader.take(16).map(StreamId::from_bytes));
        let positions = positions.collect::<Result<_, _>>()?;
        let seat = if call & HAS_SEAT == 0 { 0 } else { reader.word()? };
        let mut take = |length| -> Result<_, CutShort> {
            Ok(reader.take(usize::try_from(length).map_err(|_| CutShort)?)?.to_vec())
        };
        let (seat, call) = (take(seat)?, take(call & !(HAS_SOURCE | HAS_SEAT))?);
        let reply = reader.0.to_vec();
        Ok(Self { deadline, lease, leadership, lines, positions, seat, call, reply, source })
    }
}
