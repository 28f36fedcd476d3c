//! Pipeline batches: a connection's commands that are in flight together, and the limits on their number.

use std::rc::Rc;

use sunstar_base::{Micros, Slot, Time};
use sunstar_client::Completion;
use sunstar_placement::ShardMap;

use super::log_args::InFlightArgs;
use super::logged_reads::ReadsViaLogPolicy;
use super::pacing::ClosedLoopDetector;
use super::pending::{DeferredPublish, Pending};
use super::queue::{CommandQueue, IN_FLIGHT_COMMANDS_MAX, QueueReason};
use super::read_window::{REPLY_BYTES_TARGET, ReadWindow};
use super::replies::Replies;
use super::speculation::{SPECULATIVE_READS_MAX, Speculation, SpeculationLoad, WIDE_READS_MAX};
use crate::plan::{
    AccessMode, AccessSet, BatchRouting, CommitSharing, OneGroupCallKind, Plan, Route, SlotAccess,
    Traits,
};

/// The maximum writes in a connection's first pipelined batch. The limit doubles while replies are small.
const FIRST_BATCH_WRITES_MAX: usize = 64;

/// The maximum reads in a connection's first pipelined batch. It is low because replies may be as large as values.
const FIRST_BATCH_READS_MAX: usize = 16;

/// The maximum reads in any pipelined batch, without speculative ones. Large values may follow small ones, and all replies
/// are in memory at once.
const BATCH_READS_MAX: usize = 128;

/// The most groups that a batch with speculative reads may use. Each may answer with a full frame, and together they must
/// not exceed what `BATCH_READS_MAX` large values take.
const SPECULATION_GROUPS_MAX: usize = 32;

const PREALLOCATED_BYTES_MAX: usize = 16 << 10;

/// The largest buffer for `raw_reads` that an idle connection keeps.
const KEPT_RAW_BYTES_MAX: usize = 256;

/// The commands of a connection that are in flight together.
#[derive(Debug)]
pub(crate) struct PipelineBatch {
    /// The number of commands that have not completed.
    pub(crate) in_flight: usize,
    pub(crate) used_slots: AccessSet,
    pub(crate) reads_via_log: ReadsViaLogPolicy,
    pub(crate) closed_loop: ClosedLoopDetector,
    /// The arguments of the batch's commands, for the slow log.
    pub(crate) slow_log_args: InFlightArgs,
    /// Whether the commands keep their order between slots.
    pub(crate) keeps_order: bool,
    /// The shard map. It is set only while commands are added that keep their order, and if several groups own slots.
    shard_map: Option<Rc<ShardMap>>,
    /// The commands that wait to be sent; `None` until one has been queued.
    pub(crate) queue: Option<Box<CommandQueue>>,
    /// The `PUBLISH` commands that wait for the rest of the pipelined batch. They count as in flight.
    pub(crate) deferred_publishes: Vec<DeferredPublish>,
    /// Whether the connection's last request to the broker was a long message. A further `PUBLISH` would pass it.
    pub(crate) ends_with_long_message: bool,
    pub(super) routing: BatchRouting,
    /// What `routing()` returns between pipelined batches. It remembers whether the last one spanned several groups.
    routing_between_batches: BatchRouting,
    /// The number of the batch's commands whose slot differs from that of its first command.
    commands_outside_first_slot: usize,
    first_command_access: SlotAccess,
    reply_bytes: usize,
    /// The bytes to preallocate for this batch's replies: the size of the previous batch's replies, up to a limit.
    reply_capacity: usize,
    /// The current limit on reads in one pipelined batch; `writes_max` is the limit on writes.
    reads_max: usize,
    writes_max: usize,
    /// The mean size of the last batch's replies.
    pub(crate) last_reply_bytes: usize,
    /// The commands of a batch of nothing but reads, as far as they are not abandoned. Otherwise empty.
    /// `Pending::command_input_offset` points into them.
    pub(super) raw_reads: Vec<u8>,
    /// Commands before this reply position may not be in `raw_reads`: they were long, or part of a transaction.
    pub(crate) first_raw_position: u64,
    /// Whether the input begins with reads that have come back from the fast path, so that they must take the general path.
    pub(crate) has_left_fast_path: bool,
    /// The batch's speculative reads. Once this is set, no other command is added.
    pub(crate) speculation: Option<Box<Speculation>>,
    /// The mean size of the last reads' replies. Its first value leaves no room for speculative reads.
    mean_reply_bytes: usize,
    /// The number of reads that this mean stands for.
    mean_weight: usize,
    /// `None` until a batch is full of reads.
    read_window: Option<Box<ReadWindow>>,
    /// The current limit on speculative reads. It falls when some are abandoned, so that little work is wasted.
    speculative_reads_max: usize,
}

impl Default for PipelineBatch {
    fn default() -> Self {
        Self {
            in_flight: 0,
            used_slots: AccessSet::default(),
            reads_via_log: ReadsViaLogPolicy::default(),
            closed_loop: ClosedLoopDetector::default(),
            slow_log_args: InFlightArgs::default(),
            keeps_order: false,
            shard_map: None,
            queue: None,
            deferred_publishes: Vec::new(),
            ends_with_long_message: false,
            routing: BatchRouting::SendImmediately,
            routing_between_batches: BatchRouting::NothingInFlight,
            first_command_access: AccessMode::Exclusive.into(),
            commands_outside_first_slot: 0,
            reply_bytes: 0,
            reply_capacity: 0,
            reads_max: FIRST_BATCH_READS_MAX,
            writes_max: FIRST_BATCH_WRITES_MAX,
            last_reply_bytes: 0,
            raw_reads: Vec::new(),
            first_raw_position: 0,
            has_left_fast_path: false,
            speculation: None,
            mean_reply_bytes: REPLY_BYTES_TARGET / FIRST_BATCH_READS_MAX,
            mean_weight: 0,
            read_window: None,
            speculative_reads_max: SPECULATIVE_READS_MAX,
        }
    }
}

/// What a client's pipeline still has to send, once everything sent so far has been answered.
#[derive(Clone, Copy, Debug)]
pub(crate) enum UnsentWorkKind {
    Commands,
    DeferredPublishes,
}

impl PipelineBatch {
    /// Starts accepting commands. `map` is `None` if one group owns all slots.
    #[inline]
    pub(crate) fn start_accepting(&mut self, keeps_order: bool, map: Option<&Rc<ShardMap>>) {
        (self.keeps_order, self.shard_map) = (keeps_order, map.filter(|_| keeps_order).cloned());
    }

    /// Stops accepting commands.
    #[inline]
    pub(crate) fn stop_accepting(&mut self) {
        self.shard_map = None;
    }

    #[inline]
    pub(crate) const fn routing(&self) -> BatchRouting {
        if self.in_flight == 0 { self.routing_between_batches } else { self.routing }
    }

    /// Whether a command may be sent directly to its group now, without waiting for the connection's earlier commands.
    #[inline]
    pub(super) fn can_add(&self, access: SlotAccess) -> bool {
        self.in_flight == 0
            || self.routing == BatchRouting::SendImmediately
                && self.has_capacity(access.mode)
                && (!self.keeps_order || self.can_append_in_order(access))
                && self.used_slots.allows(self.slot_access_for_ordering(access))
    }

    /// Adds a routed command to those in flight, or returns `None` if it must wait for them to complete.
    /// `reads_anywhere`: the client has sent `READONLY`.
    #[expect(clippy::inline_always, reason = "a plain command then keeps its plan in registers")]
    #[inline(always)]
    pub(super) fn try_admit_command(
        &mut self,
        plan: Plan,
        traits: Traits,
        reads_anywhere: bool,
    ) -> Option<Plan> {
        let is_plain = plan.route == Route::OneGroup(OneGroupCallKind::Plain);
        if self.speculation.is_some() && !is_single_read(plan) {
            return None;
        }
        let joins = if plan.route == Route::LockedBatch || plan.shares_pipeline_commit() {
            // The planner has checked that the commands in flight use the same route as this one.
            self.in_flight == 0
                || self.has_capacity(plan.access.mode) && !self.used_slots.has_exclusive_command()
        } else {
            self.can_add(plan.effective_access())
        };
        if let Some(slot) = plan.access.slot.filter(|_| is_plain && !plan.is_exclusive) {
            // Sending a read through the Raft log lets later writes join its batch. Do not plan for that on a
            // `READONLY` connection: another node may lead the slot, so no write can follow.
            let saves_round = !joins || self.reads_via_log.expects_writes && !reads_anywhere;
            let logged = AccessMode::ReadViaLog.on_slot(slot);
            if plan.access.mode == AccessMode::Write {
                self.reads_via_log.saw_read_then_write_of_slot |= self.has_read_of_slot(slot);
            } else if saves_round && !traits.contains(Traits::UNLOGGED) && self.can_add(logged) {
                return Some(Plan { access: logged, ..plan });
            }
        }
        if !joins {
            self.mark_next_if_multi_group(plan, traits);
        }
        joins.then_some(plan)
    }

    /// Whether a batch of `count` reads may take the fast path, which neither speculates nor fetches long values.
    #[inline]
    pub(crate) const fn fits_fast_path(&self, count: usize) -> bool {
        count <= self.reads_max && !self.reads_via_log.has_large_replies
    }

    /// Leaves one command in flight of a batch whose reads share one reply position. Takes the bytes of them all.
    pub(crate) fn end_all_reads_but_first(&mut self) -> Vec<u8> {
        self.in_flight = 1;
        std::mem::take(&mut self.raw_reads)
    }

    /// Takes back the buffer from [`Self::end_all_reads_but_first`], once the batch has ended.
    pub(crate) fn recycle_raw_reads(&mut self, buffer: Vec<u8>) {
        self.raw_reads = buffer;
        self.clear_raw_reads();
    }

    fn clear_raw_reads(&mut self) {
        self.raw_reads.clear();
        if self.raw_reads.capacity() > KEPT_RAW_BYTES_MAX {
            self.raw_reads = Vec::new();
        }
    }

    /// Whether speculative reads may follow: the batch is full, and has only reads.
    pub(crate) fn may_speculate(&self, cluster_group_count: usize) -> bool {
        let reads = self.used_slots.command_count(AccessMode::Read);
        let has_one_group = self.routing == BatchRouting::SendImmediately && self.keeps_order;
        let has_few_groups = has_one_group || cluster_group_count <= SPECULATION_GROUPS_MAX;
        reads == self.in_flight && reads >= self.reads_max && has_few_groups
    }

    /// Makes further reads speculative, and returns how many may follow. `bytes_max` limits the window.
    pub(crate) fn begin_speculation(
        &mut self,
        now: Time,
        core_load: Rc<SpeculationLoad>,
        bytes_max: usize,
    ) -> (usize, &Speculation) {
        let bytes = self.read_window.get_or_insert_default().begin_batch(now).min(bytes_max);
        let speculation = Speculation::new(core_load, bytes, self.mean_reply_bytes);
        if let Some(queue) = &mut self.queue {
            queue.wide_frame_reads_max = speculation.frame_reads_max();
        }
        let room = speculation.room(self.in_flight).min(self.speculative_reads_max);
        (room, self.speculation.insert(Box::new(speculation)))
    }

    /// Adapts the window of reads to the batch that has just ended.
    #[inline]
    pub(crate) fn adapt_read_window(&mut self, now: Time, command_timeout: Micros) {
        if let Some(window) = &mut self.read_window {
            window.end_batch(now, self.reply_bytes, command_timeout);
        }
    }

    /// Whether the batch's replies are still near their target size. The margin spares reads whose sizes merely vary.
    pub(super) fn has_room_for_speculative_reply(&self, replies: &Replies) -> bool {
        let bytes = self.arrived_reply_bytes(replies);
        self.speculation.as_ref().is_some_and(|it| bytes < 2 * it.target_bytes)
    }

    /// The bytes of the batch's replies so far.
    pub(crate) const fn arrived_reply_bytes(&self, replies: &Replies) -> usize {
        self.reply_bytes + replies.queued_bytes
    }

    /// Returns the bytes of a command and the rest of its batch, if they were saved.
    pub(crate) fn raw_reads_from(&self, read: &Pending) -> Option<&[u8]> {
        let rest = self.raw_reads.get(read.command_input_offset..)?;
        (read.reply_position >= self.first_raw_position && !rest.is_empty()).then_some(rest)
    }

    /// Takes the bytes of the batch's last `count` commands, which begin at `offset`.
    pub(super) fn abandon_reads(&mut self, offset: usize, count: usize) -> Vec<u8> {
        if let Some(speculation) = &mut self.speculation {
            speculation.abandoned_count = count;
        }
        self.raw_reads.split_off(offset)
    }

    /// If a command must wait because those in flight went to another group, assumes that the connection's next batch
    /// of pipelined commands will span several groups too.
    #[inline(never)]
    fn mark_next_if_multi_group(&mut self, plan: Plan, traits: Traits) {
        let is_direct = self.routing == BatchRouting::SendImmediately;
        let is_elsewhere = if plan.route == Route::OneGroup(OneGroupCallKind::Plain) {
            is_direct
                && self.first_command_access.destination_slot.is_some()
                && !self.can_append_in_order(plan.access)
        } else {
            let is_script = traits & (Traits::ANY_KEYS | Traits::TRANSACTION) == Traits::ANY_KEYS;
            is_script && !(is_direct && self.can_append_in_order(plan.effective_access()))
        };
        if is_elsewhere {
            self.mark_multi_group();
        }
    }

    pub(crate) const fn mark_multi_group(&mut self) {
        self.routing_between_batches = BatchRouting::IdleAfterMultiGroup;
    }

    /// Records that the command just started shares one cross-group commit with the rest of its pipeline.
    pub(crate) const fn mark_shared_commit(&mut self, sharing: CommitSharing) {
        use BatchRouting::SharedCommit;
        let is_piggybacked = matches!(sharing, CommitSharing::Piggybacked);
        let trailing_one_group_commands = match self.routing {
            SharedCommit { trailing_one_group_commands: count } if is_piggybacked => count + 1,
            _ => 0,
        };
        self.routing = SharedCommit { trailing_one_group_commands };
    }

    /// Whether the group must run the next command only if it has run the previous one, to keep the pipeline in order.
    #[inline]
    pub(crate) fn must_chain_next(&self) -> bool {
        self.keeps_order && self.in_flight > 0
    }

    /// Returns what is due to be sent next: queued commands or deferred `PUBLISH`es. `None` while a response is
    /// outstanding. Ignores the queue of a pipeline that locks its keys, because the `PipelineSequencer` sends that.
    #[inline]
    pub(crate) fn unsent_work(&self) -> Option<UnsentWorkKind> {
        let queue = self.queue.as_ref().filter(|_| self.routing != BatchRouting::LockKeysFirst);
        let queued = queue.map_or(0, |queue| queue.len());
        let waiting = queued + self.deferred_publishes.len();
        let work =
            if queued > 0 { UnsentWorkKind::Commands } else { UnsentWorkKind::DeferredPublishes };
        (waiting > 0 && waiting >= self.in_flight).then_some(work)
    }

    /// Records a command's outcome. Returns whether it was requeued, to be retried with reads bypassing the Raft log.
    #[inline]
    pub(crate) fn requeue_if_retryable(
        &mut self,
        pending: &Pending,
        completion: &Completion<'_>,
    ) -> bool {
        let retry = self.reads_via_log.retry_state.as_mut().filter(|it| !it.is_retrying);
        let Some(rejection) = retry.and_then(|it| it.retryable_rejection(pending, completion))
        else {
            return false;
        };
        let slot = pending.access.destination_slot.unwrap_or_default();
        self.queue.get_or_insert_default().requeue(*pending, slot, QueueReason::Refused(rejection));
        true
    }

    /// Panics if `in_flight` does not cover all queued commands, or if they are stuck: no pending reply will resume them.
    pub(crate) fn check_invariants(&self) {
        let queued = self.queue.as_ref().map_or(0, |queue| queue.len());
        let waiting = queued + self.deferred_publishes.len();
        assert!(waiting <= self.in_flight, "{waiting} of {} commands wait", self.in_flight);
        assert!(self.in_flight > 0 || self.queue.is_none(), "a queue has outlived its batch");
        assert!(self.unsent_work().is_none(), "no outcome will come that lets {self:?} go on");
        if let Some(queue) = &self.queue {
            queue.check_invariants(self.routing == BatchRouting::LockKeysFirst);
        }
    }

    /// Whether a read is in flight that a write to `slot` must be ordered after.
    fn has_read_of_slot(&self, slot: Slot) -> bool {
        let write = AccessMode::Write.on_slot(slot);
        self.in_flight > 0
            && self.used_slots.is_slot_read(self.slot_access_for_ordering(write).slot)
    }

    const fn has_capacity(&self, mode: AccessMode) -> bool {
        use AccessMode::{Exclusive, Read, ReadViaLog, Write};
        let used = &self.used_slots;
        match mode {
            Read if self.speculation.is_some() => true,
            Read | ReadViaLog => used.read_count() < self.reads_max,
            Write | Exclusive => used.command_count(Write) < self.writes_max,
        }
    }

    /// Whether a command is sure to execute after those in flight, even if it is sent without waiting for them.
    #[inline]
    fn can_append_in_order(&self, access: SlotAccess) -> bool {
        let first = self.first_command_access;
        let (Some(first), Some(target)) = (first.destination_slot, access.destination_slot) else {
            return false;
        };
        self.shard_map.as_ref().is_none_or(|map| map.group_of(first) == map.group_of(target))
    }

    fn slot_access_for_ordering(&self, access: SlotAccess) -> SlotAccess {
        let is_alike = self.keeps_order && access.slot.is_some();
        if is_alike { access.mode.on_slot(Slot::default()) } else { access }
    }

    pub(crate) fn add(&mut self, access: SlotAccess) {
        if self.in_flight == 0 {
            (self.first_command_access, self.commands_outside_first_slot, self.reply_bytes) =
                (access, 0, 0);
            (self.routing, self.routing_between_batches) =
                (BatchRouting::SendImmediately, BatchRouting::NothingInFlight);
            self.slow_log_args.clear();
            self.used_slots.clear();
        } else {
            if self.routing == BatchRouting::LockKeysFirst && !self.can_append_in_order(access) {
                self.mark_multi_group();
            }
            self.commands_outside_first_slot +=
                usize::from(access.destination_slot != self.first_command_access.destination_slot);
        }
        self.used_slots.add(self.slot_access_for_ordering(access));
        self.in_flight += 1;
    }

    /// Returns the number of commands in flight if they span several slots and must keep their order; otherwise 0.
    pub(crate) fn cross_slot_ordered_count(&self) -> usize {
        let is_ordered = self.commands_outside_first_slot > 0 && self.keeps_order;
        if is_ordered { self.in_flight } else { 0 }
    }

    /// Answers one of the batch's commands. `fill` writes the reply, and returns the bytes that became ready to send.
    pub(super) fn answer_command(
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
            // Also count replies that are held back until the client's `CLIENT TRACKING` invalidations have been sent.
            self.reply_bytes += replies.queued_bytes;
            self.end();
            if replies.shrink(FIRST_BATCH_WRITES_MAX) {
                self.used_slots = AccessSet::default();
            }
        }
    }

    /// Ends the batch, and limits the next one's command count by the mean reply size. If the batch had reads, that
    /// mean is all reply bytes divided by the number of reads.
    fn end(&mut self) {
        self.queue = None;
        self.clear_raw_reads();
        self.reply_capacity = self.reply_bytes.min(PREALLOCATED_BYTES_MAX);
        let mut reads = self.used_slots.read_count();
        let mut earlier_reads = 0;
        if let Some(speculation) = self.speculation.take() {
            let Speculation { count, abandoned_count, .. } = *speculation;
            reads = reads.saturating_sub(abandoned_count).max(self.reads_max);
            let passed = if abandoned_count == 0 {
                self.speculative_reads_max
            } else {
                count.saturating_sub(abandoned_count)
            };
            if count > 0 {
                // A batch may fall between two large values, so earlier batches of its pipeline count too, by half.
                earlier_reads = self.mean_weight / 2;
            }
            self.speculative_reads_max = (2 * passed).clamp(FIRST_BATCH_READS_MAX, WIDE_READS_MAX);
        }
        let count =
            if reads == 0 { self.used_slots.command_count(AccessMode::Write) } else { reads };
        let mean = self.reply_bytes / count.max(1);
        self.last_reply_bytes = mean;
        let fits = REPLY_BYTES_TARGET / mean.max(1);
        if reads > 0 {
            self.reads_max = (self.reads_max * 2).min(fits).clamp(1, BATCH_READS_MAX);
            let bytes = earlier_reads * self.mean_reply_bytes + self.reply_bytes;
            self.mean_weight = earlier_reads + reads;
            self.mean_reply_bytes = (bytes / self.mean_weight).max(1);
        }
        if reads == 0 || self.used_slots.command_count(AccessMode::ReadViaLog) > 0 {
            self.writes_max = (self.writes_max * 2).min(fits).clamp(1, IN_FLIGHT_COMMANDS_MAX);
        }
        self.reads_via_log.update_heuristics((reads > 0).then_some(mean));
    }
}

/// Whether a command is one read at one group, which has no further steps.
#[inline]
fn is_single_read(plan: Plan) -> bool {
    matches!(plan.route, Route::OneGroup(OneGroupCallKind::Plain) | Route::LockedBatch)
        && plan.access.mode == AccessMode::Read
}
