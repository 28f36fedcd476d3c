//! What a server knows of its group.

use sunstar_base::{GroupId, NodeId};

use super::members::Members;

/// One server's view of its group. Other members may know of later events.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// This host.
    pub node: NodeId,
    /// The group.
    pub group: GroupId,
    /// What this server is doing.
    pub phase: Phase,
    /// The members that were last asked for; the founders, or none, while the server seeks its group. After a restart they
    /// may be old ones, until the server has heard a leader: pass a read barrier first.
    pub members: Members,
    /// The members whose votes count now, in any lane. During a change these are not those of `members`.
    pub voters: Vec<NodeId>,
    /// Whether the group is still on its way to those members.
    pub is_changing: bool,
    /// The other members that do not answer this host.
    pub unreachable: Vec<NodeId>,
    /// The group's logs: one, unless it was founded with lanes.
    pub lanes: Vec<LaneStatus>,
    /// The number of commands in this server's state.
    pub applied: u64,
    /// The number of commands in its stored snapshot.
    pub snapshot: u64,
}

impl Status {
    /// The leader of the group, or of its first lane.
    pub fn leader(&self) -> Option<NodeId> {
        self.lanes.first().and_then(|lane| lane.leader)
    }

    /// Ranks the survivors of a lost majority: the term of the log's last entry, then its index, each summed over the lanes.
    /// With one lane, the highest has every answered command that any survivor has.
    pub fn recency(&self) -> (u64, u64) {
        self.lanes.iter().fold((0, 0), |(terms, indices), lane| {
            (terms + lane.last_term, indices + lane.last_index)
        })
    }
}

/// What a server is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Phase {
    /// Its storage is empty. It waits for the other founders, or for a member's answer.
    Seeking,
    /// It is new, or has lost its storage. It takes calls and copies the log, but counts in no majority yet. Or its
    /// group was imported, and it has not seen all founders vote.
    CatchingUp,
    /// It is a voter or a learner like any other.
    Serving,
    /// The group has removed it. It rejects commands and reads, and can be stopped.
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
    /// The term of that entry.
    pub last_term: u64,
}
