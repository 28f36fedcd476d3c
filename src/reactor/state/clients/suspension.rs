//! Calls that are suspended between two slices (`replica::long_calls`).

use sunstar_base::{GroupId, NodeId, WallTime};
use sunstar_placement::ShardMap;
use sunstar_raft as raft;

use super::answers::entries::EntryRest;
use super::answers::rounds::ReadRest;
use super::notices::Notices;
use super::reads::Round;
use crate::messages::requests::Waiting;

/// What a core knows of its groups' long calls.
#[derive(Default)]
pub(crate) struct LongCalls {
    /// Counts turns.
    pub turn: u64,
    /// The group whose heavy call may go on.
    heavy: Option<GroupId>,
    /// Groups whose clients are to be told that they are busy.
    pub notices_due: Vec<GroupId>,
    /// The last result of `owners_on`, after the epoch of its map.
    owners: (u64, usize),
}

/// A replica's suspended work.
#[derive(Default)]
pub(crate) struct Suspension {
    /// The suspended entry or read. Set exactly while the machine is suspended.
    pub work: Option<Box<Work>>,
    /// The turn in which the last suspended work ended.
    pub ended_in: Option<u64>,
    /// The last suspended work was an entry, so reads are answered before the next entry.
    pub has_reads_first: bool,
    pub notices: Notices,
}

impl Suspension {
    /// The requests that await the suspended work.
    pub(super) fn waiting(&self) -> &[Waiting] {
        match self.work.as_deref() {
            Some(Work::Entry { waiting, .. }) => waiting,
            Some(Work::Read { round, .. }) => &round.waiting,
            None => &[],
        }
    }
}

pub(crate) enum Work {
    Entry { entry: raft::Entry, waiting: Vec<Waiting>, rest: EntryRest },
    Read { round: Round, time: WallTime, rest: ReadRest },
}

impl LongCalls {
    pub(crate) const fn begin_turn(&mut self) {
        self.turn += 1;
    }

    /// How many of this node's groups own slots, and so can each hold a long reply. Counted once in each epoch.
    pub(crate) fn owners_on(&mut self, node: NodeId, map: &ShardMap) -> usize {
        if self.owners.0 != map.epoch {
            let owners = map.owning_groups().into_iter().filter_map(|group| map.group(group));
            self.owners = (map.epoch, owners.filter(|it| it.members.contains(&node)).count());
        }
        self.owners.1
    }

    /// Whether a group's call goes on in this turn.
    pub(crate) fn admits(&mut self, group: GroupId, is_heavy: bool) -> bool {
        if !is_heavy {
            self.release(group);
        }
        !is_heavy || *self.heavy.get_or_insert(group) == group
    }

    pub(crate) fn release(&mut self, group: GroupId) {
        self.heavy.take_if(|heavy| *heavy == group);
    }
}
