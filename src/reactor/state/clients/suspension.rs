//! The state of long-running commands that are suspended between time slices (`replica::long_commands`).

use sunstar_base::{GroupId, NodeId, WallTime};
use sunstar_placement::ShardMap;
use sunstar_raft as raft;

use super::answers::entries::SuspendedEntry;
use super::answers::rounds::SuspendedRead;
use super::busy_notices::BusyNoticeTimer;
use super::reads::ReadRound;
use crate::messages::requests::Waiter;

/// A core's scheduling state for long-running commands.
#[derive(Default)]
pub(crate) struct LongCommandScheduler {
    /// The number of the current event-loop turn.
    pub current_turn: u64,
    /// The group whose turn it is to continue a very long command. Only one group per core may do so at a time.
    heavy_command_group: Option<GroupId>,
    /// The groups whose waiting clients are due a notice that the group is busy.
    pub groups_due_busy_notice: Vec<GroupId>,
    /// The map epoch and the cached result of `slot_owning_group_count`.
    owning_group_count_cache: (u64, usize),
}

#[derive(Default)]
pub(crate) struct LongCommandState {
    /// The suspended entry or read. Set exactly while the machine is suspended.
    pub suspended_work: Option<Box<SuspendedWork>>,
    /// The event-loop turn in which the last suspended command finished.
    pub finished_in_turn: Option<u64>,
    /// Whether reads go before the next entry, because the last long-running task was an entry and not a read.
    pub serves_reads_before_apply: bool,
    pub busy_notice_timer: BusyNoticeTimer,
}

impl LongCommandState {
    pub(super) fn waiters(&self) -> &[Waiter] {
        match self.suspended_work.as_deref() {
            Some(SuspendedWork::Entry { waiters, .. }) => waiters,
            Some(SuspendedWork::Read { round, .. }) => &round.waiters,
            None => &[],
        }
    }
}

pub(crate) enum SuspendedWork {
    Entry { entry: raft::Entry, waiters: Vec<Waiter>, continuation: SuspendedEntry },
    Read { round: ReadRound, time: WallTime, continuation: SuspendedRead },
}

impl LongCommandScheduler {
    /// Returns how many of this node's groups own slots, and so may each buffer a large reply. Cached per shard map.
    pub(crate) fn slot_owning_group_count(&mut self, node: NodeId, map: &ShardMap) -> usize {
        if self.owning_group_count_cache.0 != map.epoch {
            let owners = map.owning_groups().into_iter().filter_map(|group| map.group(group));
            self.owning_group_count_cache =
                (map.epoch, owners.filter(|it| it.members.contains(&node)).count());
        }
        self.owning_group_count_cache.1
    }

    /// Returns whether a group's suspended command may continue now. Only one heavy command runs at a time.
    pub(crate) fn may_resume(&mut self, group: GroupId, is_heavy: bool) -> bool {
        if !is_heavy {
            self.release_heavy_permit(group);
        }
        !is_heavy || *self.heavy_command_group.get_or_insert(group) == group
    }

    pub(crate) fn release_heavy_permit(&mut self, group: GroupId) {
        self.heavy_command_group.take_if(|heavy| *heavy == group);
    }
}
