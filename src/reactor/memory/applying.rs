//! Checks whether a replica has enough memory to apply its committed entries.
//!
//! An entry names the members that had reserved its allowance (the size to which it may grow the state), with their
//! `--memory`. A member that is named applies it, unless it has far less memory now: so nothing here holds up a healthy
//! cluster, or a node that restarts.
//!
//! Other entries were proposed while the member was away, or left behind for lack of RAM. It applies them while the node
//! stays within its overcommit limit and its RAM, and *stalls* otherwise. It never decides differently: it resumes when
//! memory is free again, or with its leader's state, if that is small enough by now. Meanwhile it takes no entries,
//! serves no reads, and hands its leadership over.

use sunstar_base::{Bytes, NodeId, Time};
use sunstar_raft::hosting::Fitness;
use sunstar_raft::{EntryKind, MessageBody};
use sunstar_wire::allowance::AllowanceView;
use sunstar_wire::peer::MemoryMessage;

use crate::core::CoreState;
use crate::host::Host;
use crate::replica::Replica;
use crate::state::ReplicaIndex;
use crate::state::memory::apply_gate::MemoryStall;

/// Memory that a node reserved for an entry no longer counts if its `--memory` was since lowered by more than 1/N.
const TOLERATED_LIMIT_DROP_DIVISOR: u64 = 5;

/// When a core has too many bytes in flight, each follower's unapplied entries may take 1/N of the core's limit.
const APPLY_BACKLOG_SHARE_DIVISOR: u64 = 4;

impl Replica {
    /// Whether there is enough memory to apply the committed entries in Raft's output.
    #[inline]
    pub(crate) fn may_apply(&mut self, core: &mut CoreState, now: Time) -> bool {
        let Some(first) = self.raft_output.committed.first() else { return true };
        let is_own = self.is_leader() && first.term == self.raft.term();
        // A multi-leader group checks memory later, when it merges its Raft logs into one order (`has_memory_to_merge`).
        if is_own && !self.awaits_memory_to_apply() || self.is_multi_lane() {
            return true;
        }
        let commands = self.raft_output.committed.iter().filter(|it| it.kind == EntryKind::Command);
        let bytes_max = commands.map(|entry| unreserved_state_size(&entry.payload, core)).max();
        self.has_memory_for(core, now, bytes_max.unwrap_or(0))
    }

    /// Whether there is memory to apply a multi-leader group's next entry. `payload` is `None` if it has no commands.
    pub(crate) fn has_memory_to_merge(
        &mut self,
        core: &mut CoreState,
        now: Time,
        payload: Option<&[u8]>,
    ) -> bool {
        let bytes_max = payload.map_or(0, |payload| unreserved_state_size(payload, core));
        self.has_memory_for(core, now, bytes_max)
    }

    #[inline]
    fn has_memory_for(&mut self, core: &mut CoreState, now: Time, allowance: u64) -> bool {
        if self.memory.apply_backpressure.is_paused {
            return false;
        }
        if allowance == 0 && self.memory.apply_backpressure.memory_stall.is_none() {
            return true;
        }
        self.update_memory_usage(core);
        let growth = allowance.saturating_sub(self.counted_state_bytes());
        if growth <= core.overcommit_headroom() {
            self.end_memory_stall(core);
            return true;
        }
        let next_check_at = now + core.config.election_timeout;
        let stall =
            MemoryStall { allowance, next_check_at, has_timed_out: false, is_reported: false };
        self.memory.apply_backpressure.memory_stall.get_or_insert(stall).allowance = allowance;
        if core.memory.apply_stalled_groups.insert(self.group) {
            core.memory.share.missing_memory.stalled_growth_bytes = growth;
            core.request_rebalance();
            self.memory.schedule_check(&mut core.memory, self.group, next_check_at);
        }
        false
    }

    /// If the replica is waiting for memory to apply entries, returns how many bytes they may add to its state.
    pub(super) fn stalled_growth_bytes(&self) -> Option<u64> {
        let stall = self.memory.apply_backpressure.memory_stall?;
        Some(stall.allowance.saturating_sub(self.counted_state_bytes()))
    }

    /// If applying has long been stalled for lack of memory, transfers leadership or requests the leader's snapshot.
    pub(super) fn try_resolve_stall(&mut self, core: &mut CoreState, now: Time) {
        let Some(stall) = &mut self.memory.apply_backpressure.memory_stall else { return };
        let (group, is_due) = (self.group, stall.next_check_at <= now);
        if is_due {
            stall.next_check_at = now + core.config.election_timeout;
        }
        let MemoryStall { allowance: bytes_max, next_check_at, has_timed_out, is_reported } =
            *stall;
        // At startup, a replica may stall just because its core has no share of the node's memory yet. That is no error.
        let lacks_memory = is_due && core.is_memory_split_among_cores();
        stall.has_timed_out |= is_due;
        stall.is_reported |= lacks_memory;
        self.memory.schedule_check(&mut core.memory, group, next_check_at);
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
                 nothing until there is room. Raise --memory or its RAM, delete keys, or move groups to other nodes"
            );
        }
        if lacks_memory && core.memory.ram.is_short() {
            core.memory.ram.record_shortage(now);
        }
        if !has_timed_out {
            self.refuse_all_requests(core);
        }
        core.request_rebalance();
        if self.is_leader() {
            self.transfer_to_next_voter(core, now);
        } else if lacks_memory
            && !self.incoming_snapshot.is_active()
            && let Some(leader) = self.raft.leader()
        {
            let others = core.node_bytes() - self.last_usage.state_bytes;
            let bytes = core.unreserved_state_bytes_max().saturating_sub(others);
            self.send_memory_message(core, now, leader, MemoryMessage::Stalled { bytes });
        }
    }

    /// Sends a snapshot to a member that lacks the memory to apply the log, if the current state fits in `bytes`.
    pub(super) fn send_snapshot_if_it_fits(
        &mut self,
        core: &mut CoreState,
        now: Time,
        node: NodeId,
        bytes: u64,
    ) {
        let Some(matched) = self.raft.match_index(node) else { return };
        if self.machine.bytes() > bytes || self.is_quarantined() || self.awaits_memory_to_apply() {
            return;
        }
        if self.last_applied_in_log().0 > matched {
            self.send_snapshot(core, node, now);
        } else if self.unapplied_count() == 0 && !core.persistence.is_full() {
            // The follower would reject a snapshot that is not ahead of its log. Append a no-op, so that the next one is.
            let time = self.log_time(core, now);
            let _ = self.raft.propose(now, time, Bytes::default(), &mut self.raft_output);
        }
    }
}

/// Returns whether the replica at `i` has memory for the log entries of `message`. Those not yet applied could use it all up.
#[inline]
pub(crate) fn memory_health(host: &Host, i: ReplicaIndex, message: &MessageBody) -> Fitness {
    let replica = &host.replicas[i];
    let backpressure = replica.lanes.backpressure();
    if replica.is_memory_stalled()
        || replica.awaits_spooled_snapshot()
        || replica.awaits_memory_to_apply() && host.exceeds_in_flight_limit(0)
    {
        Fitness::Exhausted
    } else if backpressure.stops_commands
        || backpressure.stops_catching_up && has_committed_entries(message)
        || is_backlogged(host, replica)
    {
        Fitness::Saturated
    } else {
        Fitness::Fit
    }
}

fn has_committed_entries(message: &MessageBody) -> bool {
    matches!(message, MessageBody::Append { previous_index, commit_index, .. } if previous_index < commit_index)
}

/// Whether a follower applies so slowly that its entries exhaust the core's in-flight limit. Only committed entries
/// count, because the follower can free those without further appends.
///
/// After a start all groups of a core are behind at once, so their shares would add up beyond the limit. And entries
/// are of no use yet to one that is still reading its own log.
fn is_backlogged(host: &Host, replica: &Replica) -> bool {
    let raft = &replica.raft;
    let exceeds_share = || {
        raft.unapplied_bytes() as u64
            > host.core.in_flight_bytes_max() / APPLY_BACKLOG_SHARE_DIVISOR
    };
    if raft.unloaded().is_some() {
        raft.commit_index() > raft.applied_index()
            && (host.exceeds_in_flight_limit(0) || exceeds_share())
    } else {
        replica.has_more_to_apply()
            && host.exceeds_in_flight_limit(0)
            && (replica.is_catching_up() || exceeds_share())
    }
}

/// Returns the size to which a log entry may grow its group's state, or 0 if this node has reserved that memory.
#[inline]
fn unreserved_state_size(payload: &[u8], core: &CoreState) -> u64 {
    let Some(allowance) = AllowanceView::from_entry(payload) else { return 0 };
    let honours = |then: u64| core.config.memory_max >= then - then / TOLERATED_LIMIT_DROP_DIVISOR;
    let is_reserved = allowance.node_memory_limit(core.config.node).is_some_and(honours);
    if is_reserved { 0 } else { allowance.bytes_max }
}
