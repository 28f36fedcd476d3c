//! Gives replicas something to propose: clients' commands, and orders.
//!
//! An order is an entry that a group's leader writes for the cluster, and not for a client. Any topic may give one.
//! `state::movement::orders` says what they do when they are applied.

use sunstar_base::{Bytes, Index, Term, Time, WallTime};
use sunstar_wire::client::Outcome;
use sunstar_wire::movement::Order;

use super::Host;
use crate::core::Core;
use crate::messages::admin::{GroupReason, GroupRefusal, refusal};
use crate::messages::requests::Proposal;
use crate::replica::Replica;
use crate::state::clients::queue::Queue;

impl Host {
    /// Queues an order for the log of the replica at `i`, if that leads. The order may be dropped,
    /// so the caller repeats it until it is applied.
    pub(crate) fn order(&mut self, i: usize, order: &Order<'_>) {
        let mut frame = Vec::new();
        order.encode(&mut frame);
        self.order_frame(i, &frame, false);
    }

    /// Queues an encoded order. `promised`: it may be logged although the disk is full.
    pub(crate) fn order_frame(&mut self, i: usize, frame: &[u8], promised: bool) {
        let has_room = promised || !self.core.persistence.is_full();
        let replica = &mut self.replicas[i];
        if !replica.is_leader() || !has_room || replica.orders.is_full(frame.len()) {
            return;
        }
        if !replica.has_to_propose() {
            self.queued.push(i);
        }
        replica.orders.push_unawaited(frame, self.core.config.entry_bytes_max());
        self.count(i);
    }

    /// Puts an order into the log of a group that is led here, in an entry of its own.
    pub(crate) fn propose_order(
        &mut self,
        now: Time,
        i: usize,
        order: &Order<'_>,
    ) -> Result<(Term, Index), GroupRefusal> {
        if self.core.persistence.is_full() {
            let message = "the disk of the group's leader is full".to_owned();
            return Err(refusal(GroupReason::NoRoom, message));
        }
        let mut payload = Vec::new();
        order.encode(&mut payload);
        let wall = self.log_time(i, now);
        let replica = self.touch(i);
        let payload = Bytes::copy_of(&payload);
        replica.raft.propose(now, wall, payload, &mut replica.output).map_err(|error| {
            let message = format!("the group takes nothing now: {error}");
            refusal(GroupReason::NoLeader, message)
        })
    }

    /// Queues clients' commands that their group's state has passed on to the lane at `i`.
    pub(crate) fn take_commands(&mut self, i: usize, proposal: Proposal) {
        let (length, replica) = (proposal.payload.len(), &self.replicas[i]);
        if self.is_crowded(length) || replica.requests.queue.is_full(length) {
            return replica.refuse_all(&mut self.core, &proposal.waiting, Outcome::Overloaded);
        }
        self.enqueue(i, |queue, max| queue.push_owned(&proposal.waiting, proposal.payload, max));
    }

    /// Has `push` add to the queue of the replica at `i`. It also gets the most bytes that one
    /// entry may gather.
    pub(crate) fn enqueue(&mut self, i: usize, push: impl FnOnce(&mut Queue, usize)) {
        if !self.replicas[i].has_to_propose() {
            self.queued.push(i);
        }
        push(&mut self.replicas[i].requests.queue, self.core.config.entry_bytes_max());
        self.count(i);
    }
}

impl Replica {
    /// Whether orders are on their way through the log, or about to be.
    pub(crate) fn has_orders_in_flight(&self) -> bool {
        !self.orders.is_empty() || self.ordered > self.log_applied().0
    }

    /// Proposes the queued orders. An entry holds only orders or only commands.
    pub(crate) fn propose_orders(&mut self, core: &Core, now: Time, wall: WallTime) {
        // On a full disk only promised orders were queued, and those may use the reserve.
        let waits = self.awaits_leader() || core.persistence.is_reserve_low();
        while let Some(proposal) = self.orders.pop() {
            let payload = Bytes::from(proposal.payload);
            if !waits
                && let Ok((_, index)) = self.raft.propose(now, wall, payload, &mut self.output)
            {
                self.ordered = index;
            }
        }
    }
}
