//! Log entries.

use sunstar_base::{Bytes, Index, Term, WallTime};

/// The kind of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// Commands for the state machine; the payload is opaque to Raft.
    Command,
    /// The empty entry that a new leader appends in order to commit the entries of earlier terms.
    Noop,
    /// A configuration, effective from the moment it is appended; the payload is its encoding.
    Configuration,
}

/// One entry of a Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The term of the leader that appended the entry.
    pub term: Term,
    /// The entry's position in the log.
    pub index: Index,
    /// The leader's wall-clock time at the append, raised if necessary to exceed the previous entry's timestamp,
    /// even across leaders. Entries written by an older version may have equal timestamps.
    pub timestamp: WallTime,
    /// Whether the entry is a command, a no-op or a configuration.
    pub kind: EntryKind,
    /// The entry's data, shared without copying between the log, messages and the state machine.
    pub payload: Bytes,
}

impl Entry {
    /// Returns the bytes that this entry counts against size limits: its payload plus a fixed overhead.
    pub fn cost(&self) -> usize {
        self.payload.len() + ENTRY_OVERHEAD_BYTES
    }
}

/// The approximate size of an entry without its payload. Counting it bounds a message of empty entries.
pub(crate) const ENTRY_OVERHEAD_BYTES: usize = 64;
