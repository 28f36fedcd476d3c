//! Runs the coordinator of one transaction across groups in the gateway: sends its steps, and converts its failures.

use std::rc::Rc;

use sunstar_base::{GroupId, Micros, Slot, Time, WallTime};
use sunstar_client::Rejection;
use sunstar_kv::{Rehearsal, RehearsalConfig, ResumeContext};
use sunstar_pool::MemoryCharge;
use sunstar_txn::coordinator::{Buffer, Coordinator, Event, Failure as Cause, Host, Method, Start};
use sunstar_txn::rehearsal::{Cue, MessagesBySlot};
use sunstar_txn::{Answer, Keepers, SlotRanges, Transaction, Unfinished};

use super::coordination::TxnContext;
use crate::plan::{StepId, Steps};
use crate::protocol::{
    BAD_REPLY, CallResult, Failure, Refusal, Rope, SharedBytes, UNANSWERED_WRITE_FAILURE,
};

/// A transaction across groups, from its first attempt until its last lock is released.
#[derive(Debug)]
pub(crate) struct CommitDriver {
    txn_context: Rc<TxnContext>,
    pub(crate) coordinator: Coordinator<Rope, Failure>,
    /// The gateway's current execution of the transaction on copies of its keys, and the memory reserved for that.
    rehearsal: Option<(Rehearsal, MemoryCharge)>,
    /// The total size of the responses that prepared slots have returned so far.
    reply_bytes: usize,
    /// The groups from which to choose the home slot, whose log decides the transaction; empty if any will do.
    preferred_groups: Vec<GroupId>,
    /// This transaction's part of [`TxnContext::unlocking_slots`].
    unlocking_slots: Vec<Slot>,
}

/// The commands and options with which a cross-group transaction is started.
pub(crate) struct CommitRequest<'a> {
    /// The encoded transaction to commit: a prefix with its scripts' source code, and its commands.
    pub(crate) encoded_txn: (Vec<u8>, Rope),
    /// The slots that the transaction is known to use.
    pub(crate) slots: &'a [Slot],
    /// The slot that must decide the transaction; `None` if any may.
    pub(crate) home_slot: Option<Slot>,
    pub(crate) commit_method: Method,
    pub(crate) clients: CommitClients,
}

#[derive(Debug)]
pub(crate) enum CommitClients {
    OneClient,
    /// The commit retries one woken client's blocking command. Holds the time at which that client blocked.
    BlockedClientRetry(WallTime),
    SharedCommit,
    /// The commit combines several clients' transactions, which all use these groups but need not have keys in common.
    UnrelatedTxns(Vec<GroupId>),
}

/// The gateway services that the transaction coordinator uses while it handles one event.
struct CoordinatorEnv<'a, 'b> {
    txn_context: &'a TxnContext,
    preferred_groups: &'a [GroupId],
    steps: &'a mut Steps<'b>,
    rehearsal: &'a mut Option<(Rehearsal, MemoryCharge)>,
}

impl CommitDriver {
    pub(crate) fn begin(
        txn_context: Rc<TxnContext>,
        CommitRequest { encoded_txn, slots, home_slot, commit_method: method, clients }: CommitRequest<'_>,
        steps: &mut Steps<'_>,
    ) -> Self {
        let (since, is_woken) = match clients {
            CommitClients::BlockedClientRetry(since) => (since, true),
            _ => (txn_context.next_start_time(steps.now, steps.wall_time), false),
        };
        let is_shared =
            matches!(clients, CommitClients::SharedCommit | CommitClients::UnrelatedTxns(_));
        let start = Start { since, method, is_woken, is_shared };
        let preferred_groups =
            if let CommitClients::UnrelatedTxns(common) = clients { common } else { Vec::new() };
        let mut rehearsal = None;
        let mut host = CoordinatorEnv {
            txn_context: &txn_context,
            preferred_groups: &preferred_groups,
            steps,
            rehearsal: &mut rehearsal,
        };
        let coordinator = Coordinator::begin(encoded_txn, (slots, home_slot), start, &mut host);
        Self {
            txn_context,
            coordinator,
            rehearsal,
            reply_bytes: 0,
            preferred_groups,
            unlocking_slots: Vec::new(),
        }
    }

    /// Creates a driver that takes over an unfinished transaction, whose gateway or client may have crashed.
    pub(crate) fn for_abandoned_txn(
        txn_context: Rc<TxnContext>,
        left: Unfinished,
        steps: &mut Steps<'_>,
    ) -> Self {
        let mut host = CoordinatorEnv {
            txn_context: &txn_context,
            preferred_groups: &[],
            steps,
            rehearsal: &mut None,
        };
        let coordinator = Coordinator::take_over(left, &mut host);
        let (rehearsal, preferred_groups, unlocking_slots) = Default::default();
        Self {
            txn_context,
            coordinator,
            rehearsal,
            reply_bytes: 0,
            preferred_groups,
            unlocking_slots,
        }
    }

    /// Handles the outcome of a step. Returns the transaction's reply, exactly once, when that is known.
    pub(crate) fn handle_outcome(
        &mut self,
        slot: Slot,
        mut outcome: CallResult,
        steps: &mut Steps<'_>,
    ) -> Option<CallResult> {
        let (is_receipt, committed_slots) = match outcome.as_deref().ok().and_then(Answer::read) {
            Some(Answer::Committed(slots, _)) => (false, slots),
            answer => (matches!(answer, Some(Answer::Receipt(_))), Vec::new()),
        };
        // Prepare responses are kept, so charge them to the pool's long part. The exception is a transaction that the
        // gateway runs itself on copies of the keys: it keeps no responses, and counts its own memory.
        if is_receipt && self.rehearsal.is_none() {
            outcome = outcome.and_then(|it| steps.charge_reply_bytes(it, &mut self.reply_bytes));
        }
        let Self { txn_context, preferred_groups, rehearsal, .. } = self;
        let mut host = CoordinatorEnv { txn_context, preferred_groups, steps, rehearsal };
        let result = self.coordinator.take(slot, outcome.map_err(failure_to_txn_error), &mut host);
        self.rehearsal.take_if(|_| !self.coordinator.needs_rehearsal());
        self.update_unlocking_slots(slot, committed_slots, steps);
        let result = result?;
        let rehearsal = self.rehearsal.take().filter(|_| result.is_ok());
        let (killer, events) = (&self.txn_context.script_killer, &mut steps.script_events);
        let own = rehearsal.and_then(|(it, _)| killer.take_reply(it, steps.now, events));
        let own = own.map(|it| it.map(Into::into).map_err(Failure::from_error));
        Some(own.unwrap_or(result.map_err(txn_error_to_failure)))
    }

    /// Counts the group of `answered` as unlocked, and the slots that its answer has `committed` as still locked.
    fn update_unlocking_slots(&mut self, answered: Slot, committed: Vec<Slot>, steps: &Steps<'_>) {
        let (topology, is_done) = (steps.topology, self.coordinator.has_released());
        let mut all = self.txn_context.unlocking_slots.borrow_mut();
        for &slot in &committed {
            all.insert(slot);
        }
        self.unlocking_slots.extend(committed);
        let group = topology.group_of(answered);
        let is_unlocked = |slot: &mut Slot| is_done || topology.group_of(*slot) == group;
        self.unlocking_slots.extract_if(.., is_unlocked).for_each(|slot| all.remove(slot));
    }

    pub(crate) fn check_invariants(&self) {
        self.coordinator.check_invariants();
    }

    /// Releases the transaction's locks if it needs a group that now seems down.
    pub(crate) fn release_locks_if_group_down(&mut self, steps: &mut Steps<'_>) {
        let Self { txn_context, preferred_groups, rehearsal, .. } = self;
        let mut host = CoordinatorEnv { txn_context, preferred_groups, steps, rehearsal };
        self.coordinator.review_outages(&mut host);
    }

    /// Aborts the transaction, unless its commit request was already sent. Returns whether it was aborted.
    pub(crate) fn maybe_abandon(&mut self, steps: &mut Steps<'_>) -> bool {
        let Self { txn_context, preferred_groups, rehearsal, .. } = self;
        let mut host = CoordinatorEnv { txn_context, preferred_groups, steps, rehearsal };
        self.coordinator.maybe_abandon(&mut host)
    }
}

fn failure_to_txn_error(failure: Failure) -> Cause<Failure> {
    if failure == UNANSWERED_WRITE_FAILURE {
        Cause::Uncertain(failure)
    } else {
        Cause::Refused(failure)
    }
}

fn txn_error_to_failure(cause: Cause<Failure>) -> Failure {
    match cause {
        Cause::Refused(failure) | Cause::Uncertain(failure) => failure,
        Cause::Unreadable => BAD_REPLY,
        Cause::Held => Refusal::LockTimeout.into(),
        Cause::Endless => Refusal::TooManyTxnRetries.into(),
        Cause::Unshared => Refusal::BatchFailed.into(),
        Cause::TimedOut => Failure::Rejected(Rejection::TimedOut),
    }
}

impl Host<Rope> for CoordinatorEnv<'_, '_> {
    fn now(&self) -> Time {
        self.steps.now
    }

    fn patience(&self) -> Micros {
        self.txn_context.lock_timeout
    }

    fn nonce(&mut self) -> u64 {
        self.txn_context.nonce(self.steps.wall_time)
    }

    fn choose_home(&self, slots: &[Slot]) -> Slot {
        let topology = self.steps.topology;
        let is_preferred = |slot: &Slot| self.preferred_groups.contains(&topology.group_of(*slot));
        let fit: Vec<_> = slots.iter().copied().filter(is_preferred).collect();
        let candidates = if fit.is_empty() { slots } else { &fit };
        let contested = self.txn_context.most_contested_slot(candidates);
        let distant = self.txn_context.distant_nodes.borrow();
        contested.or_else(|| distant.best_home(candidates, slots, topology)).unwrap_or_default()
    }

    fn pause(&mut self, longest: Micros) -> Micros {
        self.txn_context.random_backoff(longest)
    }

    fn send(&mut self, pause: Micros, slot: Slot, call: Rope) {
        self.steps.queue_after_delay(pause, StepId { slot, tag: 0 }, call, false);
    }

    fn read(&mut self, pause: Micros, slot: Slot, call: Rope) {
        self.steps.queue_after_delay(pause, StepId { slot, tag: 0 }, call, true);
        let request = self.steps.last_queued_request().expect("queued just now");
        request.awaits_unlock = self.txn_context.unlocking_slots.borrow().contains(slot);
    }

    fn range_starts(&self) -> Vec<Slot> {
        let ranges = self.steps.topology.map.ranges();
        ranges.into_iter().filter_map(|(first, ..)| Slot::new(first)).collect()
    }

    fn draft(&mut self, call: &Rope, keepers: Option<&Keepers>) -> Option<MessagesBySlot> {
        call.with_bytes(|call| sunstar_kv::predict_per_slot_requests(call, keepers))
    }

    fn prepares_groups(&self) -> bool {
        true
    }

    fn begin_rehearsal(&mut self, call: &Rope, it: &Transaction, ranges: Option<&SlotRanges>) {
        let &mut Steps { bulk_len_max, call_bytes_max, .. } = self.steps;
        let map = self.steps.topology.map.clone();
        let setting = RehearsalConfig {
            nonce: it.nonce,
            home_slot: it.home,
            slot_ranges: ranges.cloned(),
            group_of: Rc::new(move |slot| map.group_of(slot)),
            string_bytes_max: bulk_len_max,
            call_bytes_max,
            rules: self.steps.rules.into(),
            cache: self.txn_context.key_copy_cache.clone(),
        };
        let rehearsal = Rehearsal::new(call.with_bytes(<[u8]>::to_vec), setting);
        *self.rehearsal = Some((rehearsal, MemoryCharge::default()));
    }

    fn rehearse(&mut self, receipts: MessagesBySlot, txn_holds_locks: bool) -> Cue {
        let (rehearsal, charge) = self.rehearsal.as_mut().expect("it has begun");
        let &mut Steps { now, free_memory_bytes, .. } = self.steps;
        if self.txn_context.script_killer.maybe_kill(rehearsal, now) {
            return Cue::Done;
        }
        let next =
            rehearsal.resume(receipts, ResumeContext { now, txn_holds_locks, free_memory_bytes });
        *charge = self.txn_context.long_part.new_charge(rehearsal.memory_bytes());
        self.txn_context.charge_key_cache_memory();
        if matches!(next, Cue::Done) {
            self.txn_context.update_cross_group_totals(|it| it.lock_free_reads += 1);
        }
        next
    }

    fn has_rehearsal_failed(&self) -> bool {
        self.rehearsal.as_ref().is_some_and(|(it, _)| it.exceeded_limit())
    }

    fn receipts_max(&self) -> Option<usize> {
        // This limit is normally about 1 MiB. It is derived from `call_bytes_max` because the simulator lowers that, so
        // that small replies exercise the code for large ones.
        Some(self.steps.call_bytes_max / 3)
    }

    fn end_rehearsal(&mut self, has_committed: bool) -> MessagesBySlot {
        let Some((rehearsal, _)) = self.rehearsal.as_mut() else {
            return MessagesBySlot::default();
        };
        rehearsal.take_release_requests(has_committed)
    }

    fn seems_down(&self, slot: Slot) -> bool {
        self.steps.group_outages.is_slot_down(self.steps.topology, slot)
    }

    fn meets_locks_by_chance(&self) -> bool {
        // True for a batch of unrelated transactions, since only such a batch has `preferred_groups`.
        !self.preferred_groups.is_empty()
    }

    fn has_outages(&self) -> bool {
        !self.steps.group_outages.is_empty()
    }

    fn group_of(&self, slot: Slot) -> u32 {
        self.steps.topology.group_of(slot).0
    }

    fn date(&self) -> u64 {
        self.txn_context.cluster_time(self.steps.now).map_or(0, |date| date.0 / 1_000)
    }

    fn fence_of(&self, slot: Slot) -> u64 {
        self.txn_context.last_fencing_token_by_slot.borrow().get(&slot).copied().unwrap_or(0)
    }

    fn note(&mut self, event: Event) {
        let context = self.txn_context;
        let fencing_numbers = &context.last_fencing_token_by_slot;
        match event {
            Event::Committed => context.update_cross_group_totals(|it| it.committed += 1),
            Event::Aborted => context.update_cross_group_totals(|it| it.conflicts += 1),
            Event::Dated(millis, sent) => context.adjust_clock_offset(millis, sent, self.now()),
            Event::Met(slot) => context.record_conflict(slot),
            Event::Fenced(slot, 0) => _ = fencing_numbers.borrow_mut().remove(&slot),
            Event::Fenced(slot, fence) => _ = fencing_numbers.borrow_mut().insert(slot, fence),
            Event::Resolved => {
                context.update_cross_group_totals(|it| it.abandoned_txns_resolved += 1);
            }
        }
    }
}

impl Buffer for Rope {
    type Piece = SharedBytes;

    fn share(piece: &SharedBytes, part: &[u8]) -> SharedBytes {
        piece.slice_ref(part)
    }

    fn size(&self) -> usize {
        self.len()
    }

    fn add_bytes(&mut self, bytes: &[u8]) {
        self.tail_buffer().extend_from_slice(bytes);
    }

    fn add_piece(&mut self, piece: &SharedBytes) {
        self.push(piece.clone());
    }

    fn add_all(&mut self, other: &Self) {
        self.append(other);
    }
}
