//! What goes into the merge, and what comes out of it.

use sunstar_base::{Bytes, GroupId, Index, Micros, Term, WallTime};

/// Bytes that an entry costs besides its contents, about.
const OVERHEAD_BYTES: usize = 64;

/// An entry of a lane's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its position in the lane's log.
    pub index: Index,
    /// The term of the leader that appended it.
    pub term: Term,
    /// Given by that leader: higher than all before it in the log ([`Merge::stamp`](super::Merge::stamp)).
    pub timestamp: WallTime,
    /// What it is for.
    pub content: Content,
}

/// What an entry is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// Commands for the state machine. Not looked into.
    Commands(Bytes),
    /// It says how far the lane is, and nothing else.
    Nothing,
    /// The nodes that hold the lane from here on. Not looked into; part of every [`Cut`](super::Cut).
    Configuration(Bytes),
    /// This lane takes part from here on. Its id is higher than that of any lane before it: ids are never given
    /// twice, so that one that has left is known from one that is yet to come.
    AddLane(GroupId),
    /// This lane takes no part any more: what its log holds behind this place never happens. The last one stays.
    RemoveLane(GroupId),
}

/// An entry in its place in the merged order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Merged {
    /// Its place: the first has 1, and there are no gaps. The state machine knows entries by it, whichever lane
    /// they came through: sessions that it names by their place are the whole group's, and a command that is
    /// sent again through another lane is known again.
    pub index: Index,
    /// The lane that it came through.
    pub lane: GroupId,
    /// As in the lane's log.
    pub entry: Entry,
    /// How long it waited here for other lanes once it was committed.
    pub waited: Micros,
}

impl Entry {
    /// Bytes that it takes while it waits, about.
    pub fn cost(&self) -> usize {
        let contents = match &self.content {
            Content::Commands(bytes) | Content::Configuration(bytes) => bytes.len(),
            Content::Nothing | Content::AddLane(_) | Content::RemoveLane(_) => 0,
        };
        contents + OVERHEAD_BYTES
    }

    /// Whether another set of lanes takes part behind it, perhaps.
    pub(super) const fn changes_lanes(&self) -> bool {
        matches!(self.content, Content::AddLane(_) | Content::RemoveLane(_))
    }
}
