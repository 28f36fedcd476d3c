//! The records of clients that wait (`commands/blocking`), and what the machine's host needs to wake them.

use sunstar_base::Slot;
use sunstar_rdb::StreamId;

use super::machine::Machine;
use super::reader::{CutShort, Reader};
use super::slot_tables::SlotTables;
use super::table::Name;

/// What the names of a waiter's record and of a key's line begin with.
pub(super) const WAITER: u8 = b'!';
pub(super) const LINE: u8 = b'>';

/// A client that waits, or has been served and has not said so. Times are the slot's, in milliseconds.
#[derive(Default)]
pub(super) struct Waiter {
    pub(super) deadline: u64,
    /// It may be served before this time, under this `Moment::leadership`.
    pub(super) lease: u64,
    pub(super) leadership: u64,
    /// The lines that it stands in; none once it is served.
    pub(super) lines: Vec<u64>,
    /// The IDs after which `XREAD` reads its streams. They keep what `$` meant when the wait began.
    pub(super) positions: Vec<StreamId>,
    pub(super) call: Vec<u8>,
    /// Empty until it is served.
    pub(super) reply: Vec<u8>,
    /// Present once it is served, under rules that return elements.
    pub(super) source: Option<Source>,
}

/// What a waiter was served from: enough to put its elements back as they were.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Source {
    /// The key's line, and its expiry before the pop.
    pub(super) line: u64,
    pub(super) expiry: u64,
    pub(super) stamp: Stamp,
}

/// Ascends with the pops of a slot: its time, the entry's index, and the place within the entry.
pub(super) type Stamp = [u64; 3];

/// Set in a record's length of the command if a [`Source`] follows.
const HAS_SOURCE: u64 = 1 << 63;

/// The reply to a call that leaves its client waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Notice {
    /// Names the waiter in [`Machine::take_served`].
    pub token: u64,
    /// When the client is to renew the wait.
    pub pause_ms: u64,
}

impl Notice {
    /// The notice that a call's reply is, if it is one.
    #[inline]
    pub fn read(reply: &[u8]) -> Option<Self> {
        let fields = str::from_utf8(reply.strip_prefix(b"+WAITING ")?).ok()?;
        let (token, pause_ms) = fields.trim_end().split_once(' ')?;
        Some(Self { token: token.parse().ok()?, pause_ms: pause_ms.parse().ok()? })
    }

    pub(super) fn encode(self) -> Vec<u8> {
        format!("+WAITING {} {}\r\n", self.token, self.pause_ms).into_bytes()
    }
}

pub(super) fn token_of(name: &[u8]) -> u64 {
    Name::of_record(name).hash()
}

impl Machine {
    /// The token and the reply of each waiter that the current entry has served.
    pub fn take_served(&mut self) -> Vec<(u64, Vec<u8>)> {
        std::mem::take(&mut self.tables_mut().served)
    }

    /// Ends the lease of the waiter `id`, whose client may be gone. To be called within an entry.
    pub fn suspend_waiter(&mut self, slot: Slot, id: &[u8]) {
        let (tables, name) = (self.tables_mut(), [&[WAITER], id].concat());
        if let Some(waiter) = tables.waiter(slot, &name).filter(|_| tables.owns(slot)) {
            let record = Waiter { lease: 0, ..waiter }.encode();
            tables.live_cursor(slot, Name::of_record(&name)).put_keeping(&record);
        }
    }
}

impl SlotTables {
    pub(super) fn waiter(&self, slot: Slot, name: &[u8]) -> Option<Waiter> {
        Waiter::decode(&self.live(slot, Name::of_record(name))?.text()?.bytes()).ok()
    }
}

impl Waiter {
    pub(super) fn encode(&self) -> Vec<u8> {
        let [lines, positions, call] =
            [self.lines.len(), self.positions.len(), self.call.len()].map(|count| count as u64);
        let call = call | self.source.map_or(0, |_| HAS_SOURCE);
        let head = [self.deadline, self.lease, self.leadership, lines, positions, call];
        let source =
            self.source.map(|Source { line, expiry, stamp: [a, b, c] }| [line, expiry, a, b, c]);
        let words = head.iter().chain(source.iter().flatten()).chain(&self.lines);
        let words = words.flat_map(|word| word.to_le_bytes());
        let words = words.chain(self.positions.iter().flat_map(|id| id.to_bytes()));
        [&words.collect::<Vec<_>>()[..], &self.call, &self.reply].concat()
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
        let call =
            reader.take(usize::try_from(call & !HAS_SOURCE).map_err(|_| CutShort)?)?.to_vec();
        let reply = reader.0.to_vec();
        Ok(Self { deadline, lease, leadership, lines, positions, call, reply, source })
    }
}
