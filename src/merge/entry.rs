//! The entry types that go into and come out of merging a multi-leader group's logs.

use sunstar_base::{Bytes, GroupId, Index, Micros, Term, WallTime};

const ENTRY_OVERHEAD_BYTES: usize = 64;

/// An entry of a lane's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The entry's position in the lane's log.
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
    /// An empty entry, which only advances the lane's timestamp.
    Nothing,
    /// The lane's new membership. Not parsed here, but stored in every snapshot position ([`Cut`](super::Cut)).
    Configuration(Bytes),
    /// Adds a lane to the group. Its ID must exceed all earlier ones, to distinguish removed from future lanes.
    AddLane(GroupId),
    /// Removes a lane from the group, discarding its later entries. The last lane cannot be removed.
    RemoveLane(GroupId),
}

/// A lane's entry, with its position in the single order that is merged from all lanes' logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Merged {
    /// The position in the merged order, from 1 and without gaps. The state machine identifies entries by this index,
    /// so sessions named after it span all lanes, and a retry through another lane is recognized.
    pub index: Index,
    /// The lane whose log contains the entry.
    pub lane: GroupId,
    /// The entry as stored in the lane's log.
    pub entry: Entry,
    /// How long the committed entry waited for other lanes on this replica.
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

    /// Whether the entry may add or remove a lane.
    pub(super) const fn changes_lanes(&self) -> bool {
        matches!(self.content, Content::AddLane(_) | Content::RemoveLane(_))
    }
}
