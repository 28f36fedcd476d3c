//! The messages between a lane (one of a multi-leader group's Raft logs) and the group's state machine. They are the
//! same whether or not both are on one core.

use serde::Serialize;
use sunstar_base::{AlignedBuf, Bytes, CoreId, GroupId, Index, NodeId, Term, WallTime};
use sunstar_raft::{self as raft, EntryKind, SnapshotMeta};

use super::requests::{Proposal, Waiter};

/// A message between cores, from one of a multi-leader group's logs (lanes) to its state machine, or the reverse.
#[derive(Debug)]
pub struct LaneMessage(pub(crate) LaneMessageBody);

#[derive(Debug)]
pub(crate) enum LaneMessageBody {
    FromLane(MessageFromLane),
    /// A lane's next committed entries, in response to `request_id`.
    CommittedEntries {
        request_id: u64,
        entries: Vec<LaneEntry<AlignedBuf>>,
    },
    ToLane(MessageToLane),
}

/// A message from one of a multi-leader group's Raft logs (lanes) to the group's state machine, other than entries.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MessageFromLane {
    /// The replica's Raft role and progress in this log (lane), sent whenever they change.
    Report(LaneReport),
    /// The entries for `request_id` were compacted away. The log begins at `first_log_index`.
    EntriesCompacted { request_id: u64, first_log_index: Index },
    /// This log's Raft read index for `request_id`; `index` is `None` if no leader could be asked.
    ReadIndex { request_id: u64, index: Option<Index> },
    /// The sending Raft log asks to skip its entries up to `last_skipped_index`, which requires that the state machine has them.
    RequestLogSkip { last_skipped_index: Index },
    /// The sender's Raft log is full, and can drop its applied entries only once the state machine takes a snapshot.
    LogFull,
    /// This node no longer hosts the sending Raft log (lane) of the multi-leader group.
    ReplicaRemoved,
}

/// A message from a group's state machine to one of its lanes.
#[derive(Debug)]
pub(crate) enum MessageToLane {
    /// Asks a Raft log for its committed entries from `next_index` on; `None` if no state machine here needs them.
    SubscribeToEntries { request_id: u64, next_index: Option<Index> },
    /// Tells one of a group's Raft logs that its entries up to this position are now in a snapshot on disk.
    SnapshotDurable(Box<SnapshotMeta>),
    /// Allows a Raft log to skip its entries up to this index, because no state machine here needs them.
    AllowLogSkip { last_skipped_index: Index },
    /// Asks the leader of one of the group's logs (a lane) to append an entry with this timestamp. The logs are merged
    /// by timestamp, so an idle one would hold up the others.
    AdvanceTimestamp(WallTime),
    /// Client commands to propose to this Raft log, and the group's current time, from which their timestamp is taken.
    ProposeCommands(Proposal, WallTime),
    /// Tells a Raft log how the state machine lags behind it, whenever that changes.
    Backpressure(Backpressure),
    /// Asks this Raft log for a read index. `request_id` identifies the batch of reads that waits for it.
    RequestReadIndex { request_id: u64 },
}

/// The role and progress of one of a multi-leader group's extra Raft logs, as reported to the state machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LaneReport {
    /// The timestamp of the last entry in the lane's log, committed or not.
    pub last_timestamp: WallTime,
    pub role: LaneRole,
    /// Whether this node is a healthy voter of this Raft log (lane) and knows its leader, and so gets every entry.
    pub receives_all_entries: bool,
    /// The subscription for which the lane has, and keeps, all entries.
    pub subscription_id: Option<u64>,
}

/// What a lane must not take in, because its group's state machine lags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Backpressure {
    /// The state machine is so far behind in applying that the lane must accept no more commands from its leader.
    /// Never set while the merge waits for a lane, since only new entries can unblock it.
    pub stops_commands: bool,
    /// The merge's queue is full, and this lane is ahead of another. It must drop commands that its leader has committed
    /// without it. Other commands are limited by their leader, and may need this replica for their quorum.
    pub stops_catching_up: bool,
    /// Whether the lane must stop loading its log from the disk, because its unmerged entries exceed the read-ahead limit.
    pub stops_loading: bool,
}

/// This node's Raft role in one log (lane) of a multi-leader group. It decides whether commands are accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LaneRole {
    #[default]
    Follower,
    /// The replica holds commands until the next leader is known.
    AwaitingLeader,
    Leader,
}

/// A committed entry of one of a multi-leader group's logs, with the requests on this node that wait for it. `P` is
/// the type of its payload: a shared buffer within a core, or a copy between cores.
#[derive(Debug)]
pub(crate) struct LaneEntry<P> {
    pub index: Index,
    pub term: Term,
    pub timestamp: WallTime,
    pub kind: EntryKind,
    pub payload: P,
    pub waiters: Vec<Waiter>,
}

impl LaneEntry<Bytes> {
    pub(crate) fn new(entry: &raft::Entry) -> Self {
        let raft::Entry { index, term, timestamp, kind, ref payload } = *entry;
        Self { index, term, timestamp, kind, payload: payload.clone(), waiters: Vec::new() }
    }

    /// Prepares the entry to go from core `from` to `to`: copies its payload, and adapts its clients' reply addresses.
    pub(crate) fn into_cross_core(self, from: CoreId, to: CoreId) -> LaneEntry<AlignedBuf> {
        let Self { index, term, timestamp, kind, payload, mut waiters } = self;
        rewrite_reply_addresses(&mut waiters, from, to);
        LaneEntry { index, term, timestamp, kind, payload: AlignedBuf::copy_of(&payload), waiters }
    }
}

impl<P: Into<Bytes>> LaneEntry<P> {
    pub(crate) fn into_entry(self) -> (raft::Entry, Vec<Waiter>) {
        let Self { index, term, timestamp, kind, payload, waiters } = self;
        (raft::Entry { term, index, timestamp, kind, payload: payload.into() }, waiters)
    }
}

impl MessageToLane {
    /// Prepares the message for sending from core `from` to core `to`, by translating its requests' origins.
    pub(crate) fn into_cross_core(mut self, from: CoreId, to: CoreId) -> Self {
        if let Self::ProposeCommands(proposal, _) = &mut self {
            rewrite_reply_addresses(&mut proposal.waiters, from, to);
        }
        self
    }
}

/// Updates each request's origin as it moves from core `from` to core `to`, since `None` means "this core".
fn rewrite_reply_addresses(waiting: &mut [Waiter], from: CoreId, to: CoreId) {
    for Waiter { origin, .. } in waiting {
        origin.core = Some(origin.core.unwrap_or(from)).filter(|&core| core != to);
    }
}

/// The status of one Raft log of a multi-leader group: its leader, and how far it lags behind the other logs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LaneStatus {
    /// The ID of the lane.
    pub lane: GroupId,
    /// The leader of this Raft log (lane) of the group, if this node knows it.
    pub leader: Option<NodeId>,
    /// The timestamp up to which all of the lane's entries are known here, in µs since the Unix
    /// epoch.
    pub frontier_us: u64,
    /// How many µs this log (`frontier_us`) is behind the newest entry in any of the group's logs; 0 if no entry is
    /// waiting to be merged.
    pub lag_us: u64,
    /// The number of this log's committed entries that cannot be applied until the group's other logs catch up.
    pub waiting: usize,
}

#[cfg(test)]
mod tests {
    use sunstar_base::ConnectionId;

    use super::*;
    use crate::messages::requests::ClientOrigin;

    #[test]
    fn request_origins_are_translated_between_cores() {
        let [here, remote, third] = [0, 1, 2].map(CoreId);
        for (core, seen) in [(None, Some(here)), (Some(remote), None), (Some(third), Some(third))] {
            let origin = ClientOrigin { core, connection: ConnectionId(5) };
            let mut waiting = [Waiter { origin, request_id: 9 }];
            rewrite_reply_addresses(&mut waiting, here, remote);
            assert_eq!(waiting[0].origin, ClientOrigin { core: seen, ..origin });
            rewrite_reply_addresses(&mut waiting, remote, here);
            assert_eq!(waiting[0].origin, origin, "and back");
        }
    }
}
