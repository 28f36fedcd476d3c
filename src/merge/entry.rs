//! The entry types that go into and come out of merging a multi-leader group's logs.

use sunstar_base::{Bytes, GroupId, Index, Micros, Term, WallTime};

const ENTRY_OVERHEAD_BYTES: usize = 64;

/// An entry of a lane's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The entry's index in its own Raft log (lane), before the group's logs are merged.
    pub index: Index,
    /// The term of the leader that appended the entry.
    pub term: Term,
    /// The leader's timestamp, higher than all earlier ones in the log ([`Merge::stamp`](super::Merge::stamp)).
    pub timestamp: WallTime,
    /// The entry's payload.
    pub content: Content,
}

/// The payload of a lane's entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// Encoded commands for the state machine, which this crate orders but does not parse.
    Commands(Bytes),
    /// An empty entry. It advances its log's timestamp, so that the group's other logs need not wait for this one.
    Nothing,
    /// A membership change of one Raft log. It is opaque here, and only kept for snapshots (see [`Cut`](super::Cut)).
    Configuration(Bytes),
    /// Adds a Raft log (lane) to the group. IDs must increase, so that an unknown lower ID means a removed lane.
    AddLane(GroupId),
    /// Removes a lane from the group, discarding its later entries. The last lane cannot be removed.
    RemoveLane(GroupId),
}

/// A lane's entry, with its position in the single order that is merged from all lanes' logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Merged {
    /// The entry's index once all of the group's Raft logs (lanes) are merged, from 1 and without gaps. The state
    /// machine derives session IDs from it, so a session is valid in every log and a retry through another is detected.
    pub index: Index,
    /// The lane whose log contains the entry.
    pub lane: GroupId,
    /// The entry as stored in the lane's log.
    pub entry: Entry,
    /// How long this replica held the committed entry back until the group's other Raft logs (lanes) caught up.
    pub waited: Micros,
}

impl Entry {
    /// Returns the approximate memory that the entry uses while it is queued, in bytes.
    pub fn cost(&self) -> usize {
        let contents = match &self.content {
            Content::Commands(bytes) | Content::Configuration(bytes) => bytes.len(),
            Content::Nothing | Content::AddLane(_) | Content::RemoveLane(_) => 0,
        };
        contents + ENTRY_OVERHEAD_BYTES
    }

    /// Whether the entry may add or remove one of the group's Raft logs (lanes).
    pub(super) const fn adds_or_removes_lane(&self) -> bool {
        matches!(self.content, Content::AddLane(_) | Content::RemoveLane(_))
    }
}
