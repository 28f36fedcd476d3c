//! What the core of a lane and that of its group's state say to each other. Of one core they say it all the same.

use serde::Serialize;
use sunstar_base::{AlignedBuf, Bytes, CoreId, GroupId, Index, NodeId, Term, WallTime};
use sunstar_raft::{self as raft, EntryKind, SnapshotMeta};

use super::requests::{Draft, Waiting};

/// What goes from core to core.
#[derive(Debug)]
pub struct LaneWord(pub(crate) Word);

#[derive(Debug)]
pub(crate) enum Word {
    FromLane(FromLane),
    ToLane(ToLane),
}

/// From a lane to its group's state. `P`: the contents of an entry, shared on one core and copied for another.
#[derive(Debug)]
pub(crate) enum FromLane<P = AlignedBuf> {
    /// How it is, whenever that changes.
    Stands(Standing),
    /// The next entries that are committed, of those that were asked for under this number.
    Entries { asked: u64, entries: Vec<Handed<P>> },
    /// What was asked for under this number is not there: the first entry that is.
    Lacks { asked: u64, first: Index },
    /// The read round of this number must see all up to this entry of the lane; `None`: nobody could be asked.
    Read { round: u64, index: Option<Index> },
    /// The lane's log is to go on behind this entry: may it?
    Skips { upto: Index },
    /// The lane's log has no room for what the state has, but not durably.
    Crowded,
    /// The lane is here no more.
    Gone,
}

/// From a group's state to a lane.
#[derive(Debug)]
pub(crate) enum ToLane {
    /// The entries from `next` on are wanted; `None`: there is no state here that could want any.
    Wants { asked: u64, next: Option<Index> },
    /// The state is durable up to this place of the lane.
    Covered(Box<SnapshotMeta>),
    /// The lane's log may go on behind this entry.
    MaySkip { upto: Index },
    /// Other lanes have entries with this time stamp: whoever leads this one writes as far.
    UpTo(WallTime),
    /// Clients' commands, for an entry.
    /// With them the group's log time.
    Commands(Draft, WallTime),
    /// A read round of this number begins.
    Read { round: u64 },
}

/// How a lane is on its core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    /// The time stamp of the last entry in its log, committed or not.
    pub appended: WallTime,
    pub role: Role,
    /// Whether its replica hears of everything that happens to the lane.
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

/// A committed entry, and who awaits it on this node.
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
    /// The same, with other contents, and with who waits as another core knows them.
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
    /// As it goes from core `from` to core `to`.
    pub(crate) fn sent(self, from: CoreId, to: CoreId) -> FromLane {
        self.map(|payload| AlignedBuf::copy_of(&payload), |waiting| cross(waiting, from, to))
    }
}

impl FromLane {
    /// As it is used where it came.
    pub(crate) fn received(self) -> FromLane<Bytes> {
        self.map(Bytes::from, |_| {})
    }
}

impl ToLane {
    /// As it goes from core `from` to core `to`.
    pub(crate) fn sent(mut self, from: CoreId, to: CoreId) -> Self {
        if let Self::Commands(draft, _) = &mut self {
            cross(&mut draft.waiting, from, to);
        }
        self
    }
}

/// Who waits, as core `to` knows them, and not `from`.
fn cross(waiting: &mut [Waiting], from: CoreId, to: CoreId) {
    for Waiting { origin, .. } in waiting {
        origin.core = Some(origin.core.unwrap_or(from)).filter(|&core| core != to);
    }
}

/// A lane of a group, as the merge of their logs sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LaneStatus {
    /// Which.
    pub lane: GroupId,
    /// Who leads it, as far as is known here.
    pub leader: Option<NodeId>,
    /// Everything that it holds up to this time stamp is known here, µs since the Unix epoch.
    pub frontier_us: u64,
    /// By how much that is behind what others wait for: 0 if nobody waits for this lane.
    pub lag_us: u64,
    /// Its committed entries that wait for other lanes.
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
            cross(&mut waiting, here, there);
            assert_eq!(waiting[0].origin, Origin { core: seen, ..origin });
            cross(&mut waiting, there, here);
            assert_eq!(waiting[0].origin, origin, "and back");
        }
    }
}
