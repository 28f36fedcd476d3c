//! The messages between a lane (one of a multi-leader group's Raft logs) and the group's state machine. They are the
//! same whether or not both are on one core.

use serde::Serialize;
use sunstar_base::{AlignedBuf, Bytes, CoreId, GroupId, Index, NodeId, Term, WallTime};
use sunstar_raft::{self as raft, EntryKind, SnapshotMeta};

use super::requests::{Proposal, Waiter};

/// A message between a lane and its group's state machine, on its way to another core.
#[derive(Debug)]
pub struct LaneMessage(pub(crate) LaneBody);

#[derive(Debug)]
pub(crate) enum LaneBody {
    FromLane(FromLane),
    ToLane(ToLane),
}

/// A message from a lane to its group's state machine. `P`: an entry's payload, shared on one core and copied for another.
#[derive(Debug)]
pub(crate) enum FromLane<P = AlignedBuf> {
    /// The lane's role and progress, sent whenever they change.
    Report(LaneReport),
    /// The next committed entries, in response to `request`.
    Entries { request: u64, entries: Vec<LaneEntry<P>> },
    /// The entries for `request` were compacted away. The log begins at `first_index`.
    Compacted { request: u64, first_index: Index },
    /// The lane's answer to read-index request `round`; `index` is `None` if no leader could be asked.
    ReadIndex { round: u64, index: Option<Index> },
    /// Asks whether the state machine includes all entries up to `upto`, so that the lane's log may skip them.
    LogSkipRequest { upto: Index },
    /// The lane's log is full, and needs a snapshot of the state to drop its applied entries.
    LogFull,
    /// The lane's replica was removed from this node.
    Removed,
}

/// A message from a group's state machine to one of its lanes.
#[derive(Debug)]
pub(crate) enum ToLane {
    /// Requests the entries from `next_index` on; `None` if this node has no state machine for the group.
    Subscribe {
        request: u64,
        next_index: Option<Index>,
    },
    /// A durable snapshot of the state machine covers the lane's log up to this position.
    SnapshotDurable(Box<SnapshotMeta>),
    AllowLogSkip {
        upto: Index,
    },
    /// Asks the lane's leader to append an entry with this timestamp, so as not to hold up the group's other logs.
    AdvanceTimestamp(WallTime),
    /// Client commands for the lane to propose, with the current time on the group's clock for entry timestamps.
    Commands(Proposal, WallTime),
    /// Whether the state machine applies too slowly for the lane to take further commands from its leader.
    Backpressure(bool),
    /// Requests a read index for the round of this number.
    ReadIndex {
        round: u64,
    },
}

/// The Raft role and log progress that a secondary lane's replica reports to its group's state machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LaneReport {
    /// The timestamp of the last entry in the lane's log, committed or not.
    pub last_timestamp: WallTime,
    pub role: LaneRole,
    /// Whether this node's replica of the lane is a healthy voter with a leader, and so receives every entry.
    pub receives_all_entries: bool,
}

/// The role of a lane's local replica, which decides whether it accepts commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LaneRole {
    #[default]
    Follower,
    /// The replica holds commands until the next leader is known.
    AwaitingLeader,
    Leader,
}

/// A lane's committed entry, and the requests that await it on this node.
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
    pub(crate) fn new(entry: &raft::Entry, waiters: Vec<Waiter>) -> Self {
        let raft::Entry { index, term, timestamp, kind, ref payload } = *entry;
        Self { index, term, timestamp, kind, payload: payload.clone(), waiters }
    }

    pub(crate) fn into_entry(self) -> (raft::Entry, Vec<Waiter>) {
        let Self { index, term, timestamp, kind, payload, waiters } = self;
        (raft::Entry { term, index, timestamp, kind, payload }, waiters)
    }
}

impl<P> FromLane<P> {
    /// Maps each entry's payload with the closure `payload`, and updates its waiting clients with the closure `seen`.
    fn map_payloads<Q>(
        self,
        payload: impl Fn(P) -> Q,
        seen: impl Fn(&mut Vec<Waiter>),
    ) -> FromLane<Q> {
        match self {
            Self::Entries { request, entries } => {
                let entries = entries.into_iter().map(|mut entry| {
                    seen(&mut entry.waiters);
                    let LaneEntry { index, term, timestamp, kind, waiters, .. } = entry;
                    let payload = payload(entry.payload);
                    LaneEntry { index, term, timestamp, kind, payload, waiters }
                });
                FromLane::Entries { request, entries: entries.collect() }
            }
            Self::Report(report) => FromLane::Report(report),
            Self::Compacted { request, first_index } => {
                FromLane::Compacted { request, first_index }
            }
            Self::ReadIndex { round, index } => FromLane::ReadIndex { round, index },
            Self::LogSkipRequest { upto } => FromLane::LogSkipRequest { upto },
            Self::LogFull => FromLane::LogFull,
            Self::Removed => FromLane::Removed,
        }
    }
}

impl FromLane<Bytes> {
    /// Prepares the message for sending from core `from` to core `to`: copies payloads and translates origins.
    pub(crate) fn into_remote(self, from: CoreId, to: CoreId) -> FromLane {
        let copy = |payload: Bytes| AlignedBuf::copy_of(&payload);
        self.map_payloads(copy, |waiting| translate_origins(waiting, from, to))
    }
}

impl FromLane {
    /// Converts a message from another core for use on this one.
    pub(crate) fn into_local(self) -> FromLane<Bytes> {
        self.map_payloads(Bytes::from, |_| {})
    }
}

impl ToLane {
    /// Prepares the message for sending from core `from` to core `to`, by translating its requests' origins.
    pub(crate) fn into_remote(mut self, from: CoreId, to: CoreId) -> Self {
        if let Self::Commands(proposal, _) = &mut self {
            translate_origins(&mut proposal.waiters, from, to);
        }
        self
    }
}

/// Updates the reply addresses of requests that move from core `from` to core `to`: `None` means the local core.
fn translate_origins(waiting: &mut [Waiter], from: CoreId, to: CoreId) {
    for Waiter { origin, .. } in waiting {
        origin.core = Some(origin.core.unwrap_or(from)).filter(|&core| core != to);
    }
}

/// The status of one Raft log of a multi-leader group: its leader, and how far it lags behind the other logs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LaneStatus {
    /// The ID of the lane.
    pub lane: GroupId,
    /// The lane's leader, as far as is known here.
    pub leader: Option<NodeId>,
    /// The timestamp up to which all of the lane's entries are known here, in µs since the Unix
    /// epoch.
    pub frontier_us: u64,
    /// How far this log's `frontier_us` trails the group's latest appended timestamp, in µs; 0 if no entry waits.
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
            let mut waiting = [Waiter { origin, request: 9 }];
            translate_origins(&mut waiting, here, remote);
            assert_eq!(waiting[0].origin, ClientOrigin { core: seen, ..origin });
            translate_origins(&mut waiting, remote, here);
            assert_eq!(waiting[0].origin, origin, "and back");
        }
    }
}
