//! What a replica holds beside its keys: sessions, sources of scripts, the host's metadata and long replies. Also the
//! formats of the records that both commands and the machine read.

pub(crate) mod applied;
pub(crate) mod long_replies;
pub(crate) mod metadata;
pub(crate) mod removals;
pub(crate) mod reply_parts;
pub(crate) mod scratches;
pub(crate) mod script_notes;
pub(crate) mod session;
pub(crate) mod sources;
pub(crate) mod transactions;
pub(crate) mod waiters;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use sunstar_base::SlotSet;
use sunstar_store::slots::{Moment, Ownership, Savepoint, SlotTables};

use self::long_replies::LongReplies;
use self::removals::Removals;
use self::scratches::Scratches;
use self::script_notes::ScriptNotes;
use self::sources::Sources;
use self::waiters::StoppedLine;
use crate::api::allowance::Room;
use crate::api::lookups::Lookups;

/// What calls read and change. The keys and `sources` are replicated; the rest is this replica's own.
pub(crate) struct State {
    pub(crate) tables: SlotTables,
    /// The sources of the scripts that entries have brought.
    pub(crate) sources: Sources,
    /// The sources of the scripts that reads have brought to this replica.
    pub(crate) read_sources: RefCell<Sources>,
    /// The hits and misses of calls since the host last asked.
    pub(crate) lookups: Cell<Lookups>,
    pub(crate) script_notes: RefCell<ScriptNotes>,
    /// Calls that have used keys of several slots, since the host last asked. Only for statistics.
    pub(crate) multi_slot_calls: Cell<u64>,
    /// The token and reply of each waiter that the current entry has served.
    pub(crate) served: Vec<(u64, Vec<u8>)>,
    /// The lines that the current entry has stopped, and whose further waiters are invited at its end.
    pub(crate) stopped_lines: BTreeSet<StoppedLine>,
    /// Hashes of the scripts that have exceeded a limit in the current entry.
    pub(crate) overruns: Vec<u64>,
    /// Random numbers drawn by reads, so that two at the same entry differ.
    pub(crate) draws: Cell<u64>,
    /// The memory that a read may work with.
    pub(crate) read_room: Room,
    /// How many reads of the node may hold unpacked streams at once. They divide `read_room`.
    pub(crate) unpacking_reads: usize,
    /// The bytes that a read's reply may copy.
    pub(crate) read_reply_max: u64,
    /// Long replies to reads.
    pub(crate) long_replies: RefCell<LongReplies>,
    /// Copies of keys on which gateways rehearse.
    pub(crate) scratches: RefCell<Scratches>,
    pub(crate) removals: Removals,
    /// In a rehearsal, whose keys are in the groups: the bytes that those keys may have, and by how much their nominal cost has grown.
    pub(crate) distant: (u64, i64),
}

/// A point within a call to which it can go back.
pub(crate) struct CallSavepoint {
    tables: Savepoint,
    served: usize,
    overruns: usize,
}

impl State {
    /// A state without keys that serves these slots.
    pub(crate) fn new(served: &SlotSet) -> Self {
        Self::of(SlotTables::new(Ownership::new(served)))
    }

    /// An empty state with all slots, for a call to work on copies of keys.
    pub(crate) fn scratch(moment: Moment) -> Self {
        let mut tables = SlotTables::scratch();
        tables.set_moment(moment);
        Self::of(tables)
    }

    pub(crate) fn of(tables: SlotTables) -> Self {
        Self {
            tables,
            sources: Sources::default(),
            read_sources: RefCell::default(),
            lookups: Cell::default(),
            script_notes: RefCell::default(),
            multi_slot_calls: Cell::default(),
            served: Vec::new(),
            stopped_lines: BTreeSet::new(),
            overruns: Vec::new(),
            draws: Cell::default(),
            read_room: Room::UNLIMITED,
            unpacking_reads: 1,
            read_reply_max: u64::MAX,
            long_replies: RefCell::default(),
            scratches: RefCell::default(),
            removals: Removals::default(),
            distant: (0, 0),
        }
    }

    /// Bytes of the data that a call may meet.
    #[inline]
    pub(crate) const fn data_bytes(&self) -> u64 {
        self.tables.bytes() + self.distant.0
    }

    /// The data that a call may meet, by the count of [`SlotTables::nominal_bytes`].
    #[inline]
    pub(crate) const fn nominal_bytes(&self) -> i64 {
        self.tables.nominal_bytes() + self.distant.1
    }

    /// Sets a savepoint, so that later changes can be undone without the earlier ones.
    pub(crate) fn savepoint(&mut self) -> CallSavepoint {
        CallSavepoint {
            tables: self.tables.savepoint(),
            served: self.served.len(),
            overruns: self.overruns.len(),
        }
    }

    /// Undoes everything since `savepoint`. The call goes on.
    pub(crate) fn roll_back(&mut self, savepoint: CallSavepoint) {
        self.tables.roll_back(savepoint.tables);
        self.served.truncate(savepoint.served);
        self.overruns.truncate(savepoint.overruns);
    }
}
