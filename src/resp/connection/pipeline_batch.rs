//! Pipeline batches: a connection's commands that are in flight together, and the limits on their number.

use std::rc::Rc;

use sunstar_base::Slot;
use sunstar_client::Completion;
use sunstar_placement::ShardMap;

use super::log_args::InFlightArgs;
use super::logged_reads::LoggedReads;
use super::pacing::ClientPacing;
use super::pending::{DeferredPublish, Pending};
use super::queue::{IN_FLIGHT_COMMANDS_MAX, Queue, QueueReason};
use super::replies::Replies;
use crate::plan::{
    Access, AccessMode, AccessSet, BatchRouting, CallKind, CommitSharing, OrderScope, Plan, Route,
    Traits,
};

/// The maximum writes in a connection's first pipelined batch. The limit doubles while replies are small.
const INITIAL_WRITES_MAX: usize = 64;

/// The maximum reads in a connection's first pipelined batch. It is low because replies may be as large as values.
const INITIAL_READS_MAX: usize = 16;

/// The maximum reads in any pipelined batch. Large values may follow small ones, and all replies are in memory at once.
const BATCH_READS_MAX: usize = 128;

/// The target size in bytes of a pipelined batch's replies, as estimated from the previous batch.
const REPLY_BYTES_TARGET: usize = 1 << 20;

const PREALLOCATED_BYTES_MAX: usize = 16 << 10;

/// The commands of a connection that are in flight together.
#[derive(Debug)]
pub(crate) struct PipelineBatch {
    /// The number of commands that have not completed.
    pub(crate) in_flight: usize,
    pub(crate) used_slots: AccessSet,
    pub(crate) logged_reads: LoggedReads,
    pub(crate) pacing: ClientPacing,
    /// The arguments of the batch's commands, for the slow log.
    pub(crate) logged_args: InFlightArgs,
    /// How the commands are kept in order. It is set before the first command is added.
    pub(crate) order: OrderScope,
    /// The shard map. It is set only while commands are added under `OrderScope::Group`, and if several groups own slots.
    shard_map: Option<Rc<ShardMap>>,
    /// The commands that wait to be sent; `None` until one has been queued.
    pub(crate) queue: Option<Box<Queue>>,
    /// The `PUBLISH` commands that wait for the rest of the pipelined batch. They count as in flight.
    pub(crate) deferred_publishes: Vec<DeferredPublish>,
    pub(super) routing: BatchRouting,
    /// The value of `routing()` while no command is in flight. It shows whether the last batch spanned several groups.
    idle_routing: BatchRouting,
    /// The number of the batch's commands whose slot differs from that of its first command.
    other_slot_count: usize,
    first_access: Access,
    reply_bytes: usize,
    /// The bytes to preallocate for this batch's replies: the size of the previous batch's replies, up to a limit.
    reply_capacity: usize,
    /// The current limit on reads in one pipelined batch; `writes_max` is the limit on writes.
    reads_max: usize,
    writes_max: usize,
}

impl Default for PipelineBatch {
    fn default() -> Self {
        Self {
            in_flight: 0,
            used_slots: AccessSet::default(),
            logged_reads: LoggedReads::default(),
            pacing: ClientPacing::default(),
            logged_args: InFlightArgs::default(),
            order: OrderScope::None,
            shard_map: None,
            queue: None,
            deferred_publishes: Vec::new(),
            routing: BatchRouting::Direct,
            idle_routing: BatchRouting::Idle,
            first_access: AccessMode::Exclusive.into(),
            other_slot_count: 0,
            reply_bytes: 0,
            reply_capacity: 0,
            reads_max: INITIAL_READS_MAX,
            writes_max: INITIAL_WRITES_MAX,
        }
    }
}

/// The kind of unsent work that remains in a pipelined batch when no response is outstanding.
#[derive(Clone, Copy, Debug)]
pub(crate) enum UnsentWork {
    Commands,
    Publishes,
}

impl PipelineBatch {
    /// Starts accepting commands. `map` is `None` if one group owns all slots.
    #[inline]
    pub(crate) fn start_accepting(&mut self, order: OrderScope, map: Option<&Rc<ShardMap>>) {
        (self.order, self.shard_map) = (order, map.filter(|_| order == OrderScope::Group).cloned());
    }

    /// Stops accepting commands.
    #[inline]
    pub(crate) fn stop_accepting(&mut self) {
        self.shard_map = None;
    }

    #[inline]
    pub(crate) const fn routing(&self) -> BatchRouting {
        if self.in_flight == 0 { self.idle_routing } else { self.routing }
    }

    /// Whether a command that is sent at once may join the commands in flight.
    #[inline]
    pub(super) fn can_add(&self, access: Access) -> bool {
        self.in_flight == 0
            || self.routing == BatchRouting::Direct
                && self.has_capacity(access.mode)
                && (self.order == OrderScope::None || self.keeps_order(access))
                && self.used_slots.allows(self.ordering_access(access))
    }

    /// Adds a routed command to those in flight, or returns `None` if it must wait for them to complete.
    /// `reads_anywhere`: the client has sent `READONLY`.
    #[expect(clippy::inline_always, reason = "a plain command then keeps its plan in registers")]
    #[inline(always)]
    pub(super) fn admit_plan(
        &mut self,
        plan: Plan,
        traits: Traits,
        reads_anywhere: bool,
    ) -> Option<Plan> {
        let is_plain = plan.route == Route::OneGroup(CallKind::Plain);
        let joins = if plan.route == Route::LockedBatch || plan.is_pipelined() {
            // The planner has checked that the commands in flight use the same route as this one.
            self.in_flight == 0
                || self.has_capacity(plan.access.mode) && !self.used_slots.is_exclusive()
        } else {
            self.can_add(plan.effective_access())
        };
        if let Some(slot) = plan.access.slot.filter(|_| is_plain && !plan.is_exclusive) {
            // Do not log a `READONLY` read in anticipation of writes: its slot may be led by another node, so no write
            // can follow.
            let saves_round = !joins || self.logged_reads.expects_writes && !reads_anywhere;
            let logged = AccessMode::LoggedRead.on_slot(slot);
            if plan.access.mode == AccessMode::Write {
                self.logged_reads.saw_write_after_read |= self.has_read_of_slot(slot);
            } else if saves_round && !traits.contains(Traits::UNLOGGED) && self.can_add(logged) {
                return Some(Plan { access: logged, ..plan });
            }
        }
        if !joins {
            self.predict_multi_group(plan, traits);
        }
        joins.then_some(plan)
    }

    /// If a command must wait because it targets another group, marks the next pipelined batch as multi-group.
    #[inline(never)]
    fn predict_multi_group(&mut self, plan: Plan, traits: Traits) {
        let is_direct = self.routing == BatchRouting::Direct;
        let is_elsewhere = if plan.route == Route::OneGroup(CallKind::Plain) {
            is_direct && self.first_access.call_slot.is_some() && !self.keeps_order(plan.access)
        } else {
            let is_script = traits & (Traits::ANY_KEYS | Traits::TRANSACTION) == Traits::ANY_KEYS;
            is_script && !(is_direct && self.keeps_order(plan.effective_access()))
        };
        if is_elsewhere {
            self.mark_multi_group();
        }
    }

    pub(crate) const fn mark_multi_group(&mut self) {
        self.idle_routing = BatchRouting::MultiGroup;
    }

    /// Records that the command just started shares one cross-group commit with the rest of its pipeline.
    pub(crate) const fn mark_shared_commit(&mut self, sharing: CommitSharing) {
        let single_group_tail = match (self.routing, sharing) {
            (BatchRouting::Merged { single_group_tail }, CommitSharing::Piggybacked) => {
                single_group_tail + 1
            }
            _ => 0,
        };
        self.routing = BatchRouting::Merged { single_group_tail };
    }

    /// Whether the next command is chained to those in flight, so that the group stops at the first it cannot run.
    #[inline]
    pub(crate) fn chains_next_command(&self) -> bool {
        self.order == OrderScope::Group && self.in_flight > 0
    }

    /// Returns whether queued commands or deferred `PUBLISH`es are due to be sent; `None` while a response is
    /// outstanding. Pipelines that lock their keys are left to the `Sequencer`.
    #[inline]
    pub(crate) fn unsent_work(&self) -> Option<UnsentWork> {
        let queue = self.queue.as_ref().filter(|_| self.routing != BatchRouting::Locked);
        let queued = queue.map_or(0, |queue| queue.len());
        let waiting = queued + self.deferred_publishes.len();
        let work = if queued > 0 { UnsentWork::Commands } else { UnsentWork::Publishes };
        (waiting > 0 && waiting >= self.in_flight).then_some(work)
    }

    /// Records a command's outcome. Returns whether the command was requeued to be retried without logged reads.
    #[inline]
    pub(crate) fn try_requeue(&mut self, pending: &Pending, completion: &Completion<'_>) -> bool {
        let Some(rejection) = self.logged_reads.retryable_rejection(pending, completion) else {
            return false;
        };
        let slot = pending.access.call_slot.unwrap_or_default();
        self.queue.get_or_insert_default().requeue(*pending, slot, QueueReason::Refused(rejection));
        true
    }

    /// Panics if more commands wait than count as in flight, or if no outstanding response can resume them.
    pub(crate) fn check_invariants(&self) {
        let queued = self.queue.as_ref().map_or(0, |queue| queue.len());
        let waiting = queued + self.deferred_publishes.len();
        assert!(waiting <= self.in_flight, "{waiting} of {} commands wait", self.in_flight);
        assert!(self.in_flight > 0 || self.queue.is_none(), "a queue has outlived its burst");
        assert!(self.unsent_work().is_none(), "no outcome will come that lets {self:?} go on");
        if let Some(queue) = &self.queue {
            queue.check_invariants(self.routing == BatchRouting::Locked);
        }
    }

    /// Whether a read is in flight that a write to `slot` must be ordered after.
    fn has_read_of_slot(&self, slot: Slot) -> bool {
        let write = AccessMode::Write.on_slot(slot);
        self.in_flight > 0 && self.used_slots.is_slot_read(self.ordering_access(write).slot)
    }

    const fn has_capacity(&self, mode: AccessMode) -> bool {
        let used = &self.used_slots;
        match mode {
            AccessMode::Read | AccessMode::LoggedRead => used.read_count() < self.reads_max,
            AccessMode::Write | AccessMode::Exclusive => {
                used.command_count(AccessMode::Write) < self.writes_max
            }
        }
    }

    /// Whether a command stays ordered after those in flight if all are sent at once.
    #[inline]
    fn keeps_order(&self, access: Access) -> bool {
        if self.order == OrderScope::Slot {
            return self.first_access.slot.is_some() && self.first_access.slot == access.slot;
        }
        let (Some(first), Some(target)) = (self.first_access.call_slot, access.call_slot) else {
            return false;
        };
        self.shard_map.as_ref().is_none_or(|map| map.group_of(first) == map.group_of(target))
    }

    fn ordering_access(&self, access: Access) -> Access {
        let is_alike = self.order == OrderScope::Group && access.slot.is_some();
        if is_alike { access.mode.on_slot(Slot::default()) } else { access }
    }

    pub(super) fn add(&mut self, access: Access) {
        if self.in_flight == 0 {
            (self.first_access, self.other_slot_count, self.reply_bytes) = (access, 0, 0);
            (self.routing, self.idle_routing) = (BatchRouting::Direct, BatchRouting::Idle);
            self.logged_args.clear();
            self.used_slots.clear();
        } else {
            if self.routing == BatchRouting::Locked && !self.keeps_order(access) {
                self.mark_multi_group();
            }
            self.other_slot_count += usize::from(access.call_slot != self.first_access.call_slot);
        }
        self.used_slots.add(self.ordering_access(access));
        self.in_flight += 1;
    }

    /// How many commands in flight are kept in order between slots.
    pub(crate) fn cross_slot_ordered_count(&self) -> usize {
        if self.other_slot_count > 0 && self.order != OrderScope::None { self.in_flight } else { 0 }
    }

    /// Answers one of the batch's commands. `fill` writes the reply, and returns the bytes that became ready to send.
    pub(super) fn complete(
        &mut self,
        replies: &mut Replies,
        fill: impl FnOnce(&mut Replies) -> usize,
    ) {
        self.in_flight -= 1;
        if replies.out.is_empty() {
            replies.out.reserve(self.reply_capacity);
        }
        self.reply_bytes += fill(replies);
        if self.in_flight == 0 {
            // A caching client's replies may still be queued behind its invalidations.
            self.reply_bytes += replies.queued_bytes;
            self.end();
            if replies.shrink(INITIAL_WRITES_MAX) {
                self.used_slots = AccessSet::default();
            }
        }
    }

    /// Ends the batch, and sizes the next one by the mean reply size. If there were reads, all reply bytes count as theirs.
    fn end(&mut self) {
        self.queue = None;
        self.reply_capacity = self.reply_bytes.min(PREALLOCATED_BYTES_MAX);
        let reads = self.used_slots.read_count();
        let count =
            if reads == 0 { self.used_slots.command_count(AccessMode::Write) } else { reads };
        let mean = self.reply_bytes / count.max(1);
        let fits = REPLY_BYTES_TARGET / mean.max(1);
        if reads > 0 {
            self.reads_max = (self.reads_max * 2).min(fits).clamp(1, BATCH_READS_MAX);
        }
        if reads == 0 || self.used_slots.command_count(AccessMode::LoggedRead) > 0 {
            self.writes_max = (self.writes_max * 2).min(fits).clamp(1, IN_FLIGHT_COMMANDS_MAX);
        }
        self.logged_reads.end_batch((reads > 0).then_some(mean));
    }
}
