//! Queues proposals at replicas: client commands, and orders.
//!
//! An order is a control entry that a group's leader writes for the cluster, not for a client. Any module may queue
//! one. `state::movement::orders` describes what orders do when they are applied.

use sunstar_base::{Bytes, Index, Term, Time, WallTime};
use sunstar_wire::client::Outcome;
use sunstar_wire::movement::Order;

use super::Host;
use crate::core::CoreState;
use crate::messages::admin::{GroupError, GroupRefusal, new_refusal};
use crate::messages::requests::Proposal;
use crate::replica::Replica;
use crate::state::ReplicaIndex;
use crate::state::clients::queue::ProposalQueue;

impl Host {
    /// Queues a control entry at the replica at `i`, if it is the leader. The entry may be dropped, so the caller
    /// retries until it is applied.
    pub(crate) fn queue_control_entry(&mut self, i: ReplicaIndex, order: &Order<'_>) {
        self.queue_control_frame(i, &order.to_frame(), false);
    }

    /// Queues an encoded control entry. If `uses_reserve`, it is logged even when the disk is full.
    pub(crate) fn queue_control_frame(
        &mut self,
        i: ReplicaIndex,
        frame: &[u8],
        uses_reserve: bool,
    ) {
        let has_room = uses_reserve || !self.core.persistence.is_full();
        let replica = &mut self.replicas[i];
        if !replica.is_leader() || !has_room || replica.queued_control_commands.is_full(frame.len())
        {
            return;
        }
        if !replica.has_queued_proposals() {
            self.replicas_to_propose.push(i);
        }
        let bytes_max = self.core.config.entry_bytes_max();
        replica.queued_control_commands.push_without_waiter(frame, bytes_max);
        self.update_memory_usage(i);
    }

    /// Proposes an internal (non-client) command at once, in its own log entry, to a group that this core leads.
    pub(crate) fn propose_control(
        &mut self,
        now: Time,
        i: ReplicaIndex,
        order: &Order<'_>,
    ) -> Result<(Term, Index), GroupRefusal> {
        if self.core.persistence.is_full() {
            return Err(new_refusal(GroupError::NoRoom, "the disk of the group's leader is full"));
        }
        let wall = self.log_time(i, now);
        let replica = self.schedule_replica(i);
        let payload = Bytes::copy_of(&order.to_frame());
        replica.raft.propose(now, wall, payload, &mut replica.raft_output).map_err(|error| {
            new_refusal(GroupError::NoLeader, format!("the group takes nothing now: {error}"))
        })
    }

    /// Queues client commands for proposal at replica `i`, which runs one of a multi-leader group's extra Raft logs
    /// (lanes). The group's main replica, which has the state machine, forwarded them.
    pub(crate) fn queue_lane_commands(&mut self, i: ReplicaIndex, proposal: Proposal) {
        let (length, replica) = (proposal.payload.len(), &self.replicas[i]);
        if self.exceeds_in_flight_limit(length) || replica.requests.unproposed.is_full(length) {
            return replica.refuse_waiters(&mut self.core, &proposal.waiters, Outcome::Overloaded);
        }
        self.enqueue(i, |queue, max| queue.push_owned(&proposal.waiters, proposal.payload, max));
    }

    /// Calls `push` with the command queue of the replica at `i` and the maximum entry size, and schedules a proposal.
    pub(crate) fn enqueue(
        &mut self,
        i: ReplicaIndex,
        push: impl FnOnce(&mut ProposalQueue, usize),
    ) {
        if !self.replicas[i].has_queued_proposals() {
            self.replicas_to_propose.push(i);
        }
        push(&mut self.replicas[i].requests.unproposed, self.core.config.entry_bytes_max());
        self.update_memory_usage(i);
    }
}

impl Replica {
    /// Whether any control entry is queued, or proposed but not yet applied.
    pub(crate) fn has_pending_control_entry(&self) -> bool {
        !self.queued_control_commands.is_empty()
            || self.last_control_entry_index > self.last_applied_in_log().0
    }

    /// Proposes the queued control commands. They never share an entry with client commands.
    pub(crate) fn propose_queued_control(&mut self, core: &CoreState, now: Time, wall: WallTime) {
        // A full disk is no reason to wait: only `uses_reserve` entries are queued then, and they may use reserved space.
        let waits = self.awaits_leader() || core.persistence.is_disk_reserve_low();
        while let Some(proposal) = self.queued_control_commands.pop() {
            let payload = Bytes::from(proposal.payload);
            if !waits
                && let Ok((_, index)) = self.raft.propose(now, wall, payload, &mut self.raft_output)
            {
                self.last_control_entry_index = index;
            }
        }
    }
}
