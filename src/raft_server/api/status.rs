//! What a server knows of its group.

use sunstar_base::{GroupId, NodeId};

use super::members::Members;

/// One server's view of its group. Other members may know of later events.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// This host's node ID.
    pub node: NodeId,
    /// The ID of the server's group.
    pub group: GroupId,
    /// This server's lifecycle phase.
    pub phase: Phase,
    /// The most recently requested membership; the founders, or empty, while the server looks for its group. May be
    /// stale after a restart until a leader makes contact, so pass a read barrier first.
    pub members: Members,
    /// The current voters of all the group's Raft logs. They differ from those in `members` during a membership change.
    pub voters: Vec<NodeId>,
    /// Whether a change to `members` is still in progress.
    pub is_changing: bool,
    /// The other members that do not answer this host.
    pub unreachable: Vec<NodeId>,
    /// The status of each of the group's Raft logs. There is one, unless the group was created with several leaders.
    pub lanes: Vec<LaneStatus>,
    /// The number of commands in this server's state.
    pub applied: u64,
    /// The number of commands that this server's stored snapshot covers.
    pub snapshot: u64,
}

impl Status {
    /// The leader of the group, or of its first lane.
    pub fn leader(&self) -> Option<NodeId> {
        self.lanes.first().and_then(|lane| lane.leader)
    }

    /// Returns a sort key for finding the most up-to-date member after a lost majority: its last log term and index,
    /// summed over the group's logs. With one log, the top member has every acknowledged command that survived.
    pub fn recency(&self) -> (u64, u64) {
        self.lanes.iter().fold((0, 0), |(terms, indices), lane| {
            (terms + lane.last_term, indices + lane.last_index)
        })
    }
}

/// A server's lifecycle phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Phase {
    /// The server's storage is empty. It waits for the other founders, or for a member's response.
    Seeking,
    /// The server is new or lost its storage: it accepts requests and copies the log, but counts in no majority yet.
    /// Also the phase of an imported group until the server has seen all founders vote.
    CatchingUp,
    /// The server is a regular voter or learner.
    Serving,
    /// The server was removed from the group. It rejects commands and reads, and can be stopped.
    Removed,
}

/// One server's view of one Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LaneStatus {
    /// The leader, if one is known.
    pub leader: Option<NodeId>,
    /// The latest term seen.
    pub term: u64,
    /// The last entry known to be committed. An entry holds the commands that one member submitted together.
    pub commit_index: u64,
    /// The last entry of this server's log.
    pub last_index: u64,
    /// The term of the last entry in this server's log.
    pub last_term: u64,
}
