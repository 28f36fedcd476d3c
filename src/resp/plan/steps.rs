//! The requests (steps) that a command sends to groups if it needs more than one.

use std::rc::Rc;

use sunstar_base::scope::Scope;
use sunstar_base::{Micros, Rules, Slot, Time, WallTime};
use sunstar_txn::coordinator::Method;

use super::sources::{ScriptSource, ScriptSources};
use crate::node::{Outages, SlotRanges, TopologyView, first_slot_from};
use crate::protocol::{CallResult, Refusal, Rope, SharedBytes};

/// The maximum bytes of replies that one command collects while the pool's long part is exhausted.
const LOW_MEMORY_REPLY_BYTES_MAX: usize = 4 << 20;

/// Identifies one call of a multi-step command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StepId {
    pub(crate) slot: Slot,
    /// A number that the multi-step command chooses, to tell its calls on one slot apart.
    pub(crate) tag: u32,
}

/// Collects the next calls of a multi-step command, and gives it the facts that it needs to choose them.
#[derive(Debug)]
pub(crate) struct Steps<'a> {
    pub(crate) topology: &'a TopologyView,
    /// The slots at which the map's owner changes, ascending.
    pub(crate) range_starts: &'a [Slot],
    pub(crate) group_outages: &'a Outages,
    pub(crate) now: Time,
    pub(crate) wall_time: WallTime,
    /// The slots for which this node now answers to the client.
    pub(crate) served_slots: &'a SlotRanges,
    /// The database that `queue_read` and `queue_write` use; at first the connection's.
    pub(crate) database: u8,
    /// The bytes left in the pool's long part. At 0, no more long replies may be collected.
    pub(crate) free_memory_bytes: usize,
    /// The most bytes of replies that the command may keep, if it is to wait for the pool otherwise.
    pub(crate) reply_room_bytes: Option<usize>,
    /// The bytes of replies that the command has collected, if this step has added to them.
    pub(crate) reply_bytes: usize,
    /// The node's `proto-max-bulk-len`.
    pub(crate) bulk_len_max: usize,
    /// A later command of the same connection has begun.
    pub(crate) has_next_command_started: bool,
    /// No later command of the connection may begin before this one ends.
    pub(crate) is_exclusive: bool,
    pub(crate) rules: Rules,
    /// The largest request that fits one frame. A larger one is uploaded in pieces through the Raft log, even a read.
    pub(crate) call_bytes_max: usize,
    /// How many earlier steps of the command have no outcome yet.
    pub(crate) in_flight_count: usize,
    /// The encoded activity of the scripts that just ran at the gateway, for statistics, `MONITOR` and `ACL LOG`.
    pub(crate) script_events: Vec<u8>,
    pub(crate) requests: Vec<StepRequest>,
}

#[derive(Debug)]
pub(crate) struct StepRequest {
    pub(crate) step_id: StepId,
    pub(crate) call: Rope,
    pub(crate) is_read: bool,
    /// The script sources that the call refers to only by hash.
    pub(crate) script_sources: Vec<Rc<ScriptSource>>,
    /// The delay before the call is sent. An empty call is only a timer, which ends after this delay.
    pub(crate) delay: Micros,
    /// Whether the call waits until a commit of this core has unlocked its slot.
    pub(crate) awaits_unlock: bool,
    /// The data for batching a cross-group transaction with others into one commit; `None` for any other request.
    pub(crate) batching_info: Option<Box<CommitBatchingInfo>>,
}

/// What is needed to commit a transaction in one batch with others. The fields are as in `OwnedCommand`.
#[derive(Debug)]
pub(crate) struct CommitBatchingInfo {
    pub(crate) slots: Vec<Slot>,
    pub(crate) script_sources: ScriptSources,
    pub(crate) commit_method: Method,
    /// Whether the transaction uses `WATCH` or the at-most-once wrapper `ONCE`. If so, it cannot be batched with other
    /// transactions that the gateway executes on copies of their keys.
    pub(crate) has_watch_or_once: bool,
    pub(crate) home_slot: Option<Slot>,
    pub(crate) shares_pipeline_commit: bool,
}

impl Steps<'_> {
    /// Adds a reply's size to `total`. Fails if that has no room, or is large and the pool's long part is exhausted.
    pub(crate) fn charge_reply_bytes(
        &mut self,
        reply: SharedBytes,
        total: &mut usize,
    ) -> CallResult {
        *total += reply.len();
        self.reply_bytes = *total;
        if self.reply_room_bytes.is_some_and(|room| *total > room) {
            return Err(Refusal::NoRoom.into());
        }
        let is_over_budget = self.free_memory_bytes == 0 && *total > LOW_MEMORY_REPLY_BYTES_MAX;
        if is_over_budget { Err(Refusal::OverMemoryBudget.into()) } else { Ok(reply) }
    }

    /// Lets no later command of the connection begin. Returns false if one has begun already.
    pub(crate) const fn try_make_exclusive(&mut self) -> bool {
        self.is_exclusive = !self.has_next_command_started;
        self.is_exclusive
    }

    /// Queues a read in the current database.
    pub(crate) fn queue_read<A: AsRef<[u8]>>(
        &mut self,
        step: StepId,
        words: impl IntoIterator<Item = A>,
    ) {
        self.queue_call(step, Scope::of(self.database).call_of(words), true);
    }

    /// Queues a write in the current database.
    pub(crate) fn queue_write<A: AsRef<[u8]>>(
        &mut self,
        step: StepId,
        words: impl IntoIterator<Item = A>,
    ) {
        self.queue_call(step, Scope::of(self.database).call_of(words), false);
    }

    /// Queues an encoded request as it is, without adding a database prefix.
    pub(crate) fn queue_call(&mut self, step: StepId, call: impl Into<Rope>, reads: bool) {
        self.queue_after_delay(Micros(0), step, call.into(), reads);
    }

    pub(crate) fn queue_after_delay(
        &mut self,
        delay: Micros,
        step_id: StepId,
        call: Rope,
        is_read: bool,
    ) {
        self.requests.push(StepRequest {
            step_id,
            call,
            is_read,
            script_sources: Vec::new(),
            delay,
            awaits_unlock: false,
            batching_info: None,
        });
    }

    /// Queues a cross-group transaction, which may be batched into one two-phase commit with others on the same keys.
    pub(crate) fn queue_batchable_txn(&mut self, call: Rope, batching_info: CommitBatchingInfo) {
        self.queue_call(StepId { slot: batching_info.slots[0], tag: 0 }, call, false);
        let request = self.last_queued_request().expect("sent just now");
        request.batching_info = Some(Box::new(batching_info));
    }

    pub(crate) fn last_queued_request(&mut self) -> Option<&mut StepRequest> {
        self.requests.last_mut()
    }

    /// Skips the consecutive slots in `slot`'s group, and returns the next slot that this node serves to the client.
    pub(crate) fn next_range_start(&self, slot: Slot) -> Option<Slot> {
        let next = self.range_starts.get(self.range_starts.partition_point(|&it| it <= slot))?;
        self.first_served_slot(next.number())
    }

    /// Returns the first slot from `from` on that this node serves to the client. A non-cluster client is served all.
    pub(crate) fn first_served_slot(&self, from: u16) -> Option<Slot> {
        first_slot_from(self.served_slots, from)
    }
}
