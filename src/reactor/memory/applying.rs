//! Whether a replica has room for what is committed.
//!
//! An entry names the members that had reserved its allowance, with their `--memory`. A member that is named applies
//! it, unless it has far less memory now: so nothing here holds up a healthy cluster, or a node that restarts.
//!
//! Other entries were proposed while the member was away. It applies them while the node stays within its overdraft, and
//! *stalls* otherwise. It never decides differently: it goes on when other groups have made room, or with its leader's
//! state, if that is small enough by now. Meanwhile it takes no entries, serves no reads, and hands its leadership over.

use sunstar_base::{Bytes, NodeId, Time};
use sunstar_raft::EntryKind;
use sunstar_raft::hosting::Fitness;
use sunstar_wire::allowance::AllowanceView;
use sunstar_wire::peer::RoomMessage;

use crate::core::Core;
use crate::host::Host;
use crate::replica::Replica;
use crate::state::memory::gate::Stall;

/// A member honours its reservation unless its `--memory` has since fallen by more than one part in
/// `LOWERED_PART`.
const LOWERED_PART: u64 = 5;

/// On a crowded core, one follower's backlog may take the limit of bytes in flight divided by this.
const BACKLOG_PART: u64 = 4;

impl Replica {
    /// Whether there is memory for the committed entries that Raft has handed out.
    #[inline]
    pub(crate) fn may_apply(&mut self, core: &mut Core, now: Time) -> bool {
        let Some(first) = self.output.committed.first() else { return true };
        let is_own = self.is_leader() && first.term == self.raft.term();
        // Entries of lanes are checked when they are merged.
        if is_own && !self.waits_to_apply() || self.is_merged() {
            return true;
        }
        let commands = self.output.committed.iter().filter(|it| it.kind == EntryKind::Command);
        let bytes_max = commands.map(|entry| unreserved(&entry.payload, core)).max();
        self.has_room_for(core, now, bytes_max.unwrap_or(0))
    }

    /// Whether there is memory for the entry that is merged next. `payload` is `None` if that has
    /// no commands.
    pub(crate) fn may_merge(&mut self, core: &mut Core, now: Time, payload: Option<&[u8]>) -> bool {
        let bytes_max = payload.map_or(0, |payload| unreserved(payload, core));
        self.has_room_for(core, now, bytes_max)
    }

    #[inline]
    fn has_room_for(&mut self, core: &mut Core, now: Time, bytes_max: u64) -> bool {
        if self.room.gate.is_paused {
            return false;
        }
        if bytes_max == 0 && self.room.gate.stall.is_none() {
            return true;
        }
        self.count(core);
        let growth = bytes_max.saturating_sub(self.machine.bytes());
        if growth <= core.spare() {
            self.end_stall(core);
            return true;
        }
        let review_at = now + core.config.election_timeout;
        let stall = Stall { bytes_max, review_at, is_declared: false, is_reported: false };
        self.room.gate.stall.get_or_insert(stall).bytes_max = bytes_max;
        if core.memory.stalled.insert(self.group) {
            core.memory.share.lack.stalled = growth;
            core.want_round();
            self.room.wake(&mut core.memory, self.group, review_at);
        }
        false
    }

    /// By how many bytes the entries of a stalled replica may grow its state.
    pub(super) fn stalled_growth(&self) -> Option<u64> {
        self.room.gate.stall.map(|stall| stall.bytes_max.saturating_sub(self.machine.bytes()))
    }

    /// Bytes of the committed entries in memory that are not applied.
    fn backlog(&self) -> u64 {
        let uncommitted = self.raft.bytes_loaded_after(self.raft.commit_index());
        self.raft.bytes_loaded_after(self.raft.applied_index()).saturating_sub(uncommitted) as u64
    }

    /// Declares a stall that has lasted, and looks for a way out: hands over, or asks the leader
    /// for its state.
    pub(super) fn review_stall(&mut self, core: &mut Core, now: Time) {
        let Some(stall) = &mut self.room.gate.stall else { return };
        let (group, is_due) = (self.group, stall.review_at <= now);
        if is_due {
            stall.review_at = now + core.config.election_timeout;
        }
        let Stall { bytes_max, review_at, is_declared, is_reported } = *stall;
        // A core without a portion cannot apply either, but its node may well have the memory.
        let lacks_memory = is_due && core.has_portion();
        stall.is_declared |= is_due;
        stall.is_reported |= lacks_memory;
        self.room.wake(&mut core.memory, group, review_at);
        if !is_due {
            return;
        }
        let (state, memory) = (self.machine.bytes(), core.config.memory_max);
        if lacks_memory && !is_reported {
            tracing::error!(
                %group,
                state_bytes = state,
                entry_may_take_bytes = bytes_max,
                memory,
                "this node has no memory for the next entry of the group: its replica applies and serves \
                 nothing until there is room. Raise --memory, delete keys, or move groups to other nodes"
            );
        }
        if !is_declared {
            self.refuse_all_requests(core);
        }
        core.want_round();
        if self.is_leader() {
            self.move_off(core, now);
        } else if lacks_memory
            && !self.reception.is_active()
            && let Some(leader) = self.raft.leader()
        {
            let others = core.node_state() - self.counted.state;
            let bytes = core.config.overdrawn_max().saturating_sub(others);
            self.say_of_room(core, now, leader, RoomMessage::Stalled { bytes });
        }
    }

    /// Sends this state to a stalled member, if it fits the `bytes` that the member has room for.
    pub(super) fn help_stalled(&mut self, core: &mut Core, now: Time, node: NodeId, bytes: u64) {
        let Some(matched) = self.raft.match_index(node) else { return };
        if self.machine.bytes() > bytes || self.is_quarantined() || self.waits_to_apply() {
            return;
        }
        if self.log_applied().0 > matched {
            self.begin_sending(core, node, now);
        } else if self.unapplied() == 0 && !core.persistence.is_full() {
            // A member takes only a state that is ahead of its log.
            let time = self.log_time(core, now);
            let _ = self.raft.propose(now, time, Bytes::default(), &mut self.output);
        }
    }
}

/// How much work the replica at `i` has memory for. Entries that it cannot apply would fill the memory by themselves.
#[inline]
pub(crate) fn memory_fitness(host: &Host, i: usize) -> Fitness {
    let replica = &host.replicas[i];
    if replica.is_stalled() || replica.room.gate.is_paused && host.is_crowded(0) {
        Fitness::Exhausted
    } else if replica.lanes.is_saturated() || is_backlogged(host, replica) {
        Fitness::Saturated
    } else {
        Fitness::Fit
    }
}

/// Whether a follower applies so slowly that its entries crowd the core. Only committed entries count, because the
/// follower gets rid of those without further appends.
fn is_backlogged(host: &Host, replica: &Replica) -> bool {
    replica.has_more_to_apply()
        && host.is_crowded(0)
        && replica.backlog() > host.core.config.in_flight_bytes_max() / BACKLOG_PART
}

/// The size that an entry may give the state; 0 if this node had reserved that.
#[inline]
fn unreserved(payload: &[u8], core: &Core) -> u64 {
    let Some(allowance) = AllowanceView::of_entry(payload) else { return 0 };
    let keeps = |then: u64| core.config.memory_max >= then - then / LOWERED_PART;
    if allowance.memory_of(core.config.node).is_some_and(keeps) { 0 } else { allowance.bytes_max }
}
