//! The messages between a lane and its group's state. They are the same whether or not both are on
//! one core.

use serde::Serialize;
use sunstar_base::{AlignedBuf, Bytes, CoreId, GroupId, Index, NodeId, Term, WallTime};
use sunstar_raft::{self as raft, EntryKind, SnapshotMeta};

use super::requests::{Proposal, Waiting};

/// A message between a lane and its group's state, on its way to another core.
#[derive(Debug)]
pub struct LaneMessage(pub(crate) Body);

#[derive(Debug)]
pub(crate) enum Body {
    FromLane(FromLane),
    ToLane(ToLane),
}

/// A message from a lane to its group's state. `P`: an entry's payload, shared on one core and
/// copied for another.
#[derive(Debug)]
pub(crate) enum FromLane<P = AlignedBuf> {
    /// The lane's standing, sent whenever it changes.
    Stands(Standing),
    /// The next committed entries for the request numbered `asked`.
    Entries { asked: u64, entries: Vec<Handed<P>> },
    /// The entries for the request numbered `asked` are gone. The log begins at `first`.
    Lacks { asked: u64, first: Index },
    /// The read index of a round in this lane; `None` if no leader could be asked.
    Read { round: u64, index: Option<Index> },
    /// Asks whether the lane's log may skip to this entry.
    Skips { upto: Index },
    /// The lane's log has no room for entries that the state has applied but not stored.
    Crowded,
    /// The lane has left this node.
    Gone,
}

/// A message from a group's state to one of its lanes.
#[derive(Debug)]
pub(crate) enum ToLane {
    /// Requests the entries from `next` on; `None` if there is no state here that could want any.
    Wants { asked: u64, next: Option<Index> },
    /// The state is durable up to this position in the lane.
    Covered(Box<SnapshotMeta>),
    /// The lane's log may skip to this entry.
    MaySkip { upto: Index },
    /// Other lanes have entries with this timestamp, so this lane's leader is to write up to it.
    UpTo(WallTime),
    /// Clients' commands for an entry, with the group's log time.
    Commands(Proposal, WallTime),
    /// Whether the state applies too slowly for the lane to take further commands from its leader.
    Saturated(bool),
    /// Requests a read index for the round of this number.
    Read { round: u64 },
}

/// A lane's role and progress, as its replica reports them to the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    /// The timestamp of the last entry in the lane's log, committed or not.
    pub appended: WallTime,
    pub role: Role,
    /// Whether the lane's replica here receives all of its entries.
    pub hears_all: bool,
}

/// Whether a lane's replica here takes commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Role {
    #[default]
    Follows,
    /// Commands wait here for the next leader.
    Awaits,
    Leads,
}

/// A lane's committed entry, and the requests that await it on this node.
#[derive(Debug)]
pub(crate) struct Handed<P> {
    pub index: Index,
    pub term: Term,
    pub timestamp: WallTime,
    pub kind: EntryKind,
    pub payload: P,
    pub waiting: Vec<Waiting>,
}

impl Handed<Bytes> {
    pub(crate) fn new(entry: &raft::Entry, waiting: Vec<Waiting>) -> Self {
        let raft::Entry { index, term, timestamp, kind, ref payload } = *entry;
        Self { index, term, timestamp, kind, payload: payload.clone(), waiting }
    }

    pub(crate) fn into_entry(self) -> (raft::Entry, Vec<Waiting>) {
        let Self { index, term, timestamp, kind, payload, waiting } = self;
        (raft::Entry { term, index, timestamp, kind, payload }, waiting)
    }
}

impl<P> FromLane<P> {
    /// Converts the message's payloads with `payload`, and its waiting requests with `seen`.
    fn map<Q>(self, payload: impl Fn(P) -> Q, seen: impl Fn(&mut Vec<Waiting>)) -> FromLane<Q> {
        match self {
            Self::Entries { asked, entries } => {
                let entries = entries.into_iter().map(|mut entry| {
                    seen(&mut entry.waiting);
                    let Handed { index, term, timestamp, kind, waiting, .. } = entry;
                    Handed {
                        index,
                        term,
                        timestamp,
                        kind,
                        payload: payload(entry.payload),
                        waiting,
                    }
                });
                FromLane::Entries { asked, entries: entries.collect() }
            }
            Self::Stands(standing) => FromLane::Stands(standing),
            Self::Lacks { asked, first } => FromLane::Lacks { asked, first },
            Self::Read { round, index } => FromLane::Read { round, index },
            Self::Skips { upto } => FromLane::Skips { upto },
            Self::Crowded => FromLane::Crowded,
            Self::Gone => FromLane::Gone,
        }
    }
}

impl FromLane<Bytes> {
    /// Converts the message for its way from core `from` to core `to`.
    pub(crate) fn sent(self, from: CoreId, to: CoreId) -> FromLane {
        self.map(
            |payload| AlignedBuf::copy_of(&payload),
            |waiting| translate_origins(waiting, from, to),
        )
    }
}

impl FromLane {
    /// Converts a message from another core for use on this one.
    pub(crate) fn received(self) -> FromLane<Bytes> {
        self.map(Bytes::from, |_| {})
    }
}

impl ToLane {
    /// Converts the message for its way from core `from` to core `to`.
    pub(crate) fn sent(mut self, from: CoreId, to: CoreId) -> Self {
        if let Self::Commands(proposal, _) = &mut self {
            translate_origins(&mut proposal.waiting, from, to);
        }
        self
    }
}

/// Rewrites the origins of requests from the view of core `from` to that of core `to`.
fn translate_origins(waiting: &mut [Waiting], from: CoreId, to: CoreId) {
    for Waiting { origin, .. } in waiting {
        origin.core = Some(origin.core.unwrap_or(from)).filter(|&core| core != to);
    }
}

/// A lane of a group, as the merge of their logs sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LaneStatus {
    /// The lane.
    pub lane: GroupId,
    /// The lane's leader, as far as is known here.
    pub leader: Option<NodeId>,
    /// The timestamp up to which all of the lane's entries are known here, in µs since the Unix
    /// epoch.
    pub frontier_us: u64,
    /// How far the frontier is behind what other lanes wait for, in µs; 0 if none waits for this
    /// lane.
    pub lag_us: u64,
    /// How many of the lane's committed entries wait for other lanes.
    pub waiting: usize,
}

#[cfg(test)]
mod tests {
    use sunstar_base::ConnectionId;

    use super::*;
    use crate::messages::requests::Origin;

    #[test]
    fn who_waits_is_found_again_from_every_core() {
        let [here, there, third] = [0, 1, 2].map(CoreId);
        for (core, seen) in [(None, Some(here)), (Some(there), None), (Some(third), Some(third))] {
            let origin = Origin { core, connection: ConnectionId(5) };
            let mut waiting = [Waiting { origin, request: 9 }];
            translate_origins(&mut waiting, here, there);
            assert_eq!(waiting[0].origin, Origin { core: seen, ..origin });
            translate_origins(&mut waiting, there, here);
            assert_eq!(waiting[0].origin, origin, "and back");
        }
    }
}
