//! How a slot takes locks and chooses the timestamp when it handles a request of a transaction's coordinator.

use sunstar_base::ReplayRules;
use sunstar_store::indexes::{KeyLock, LockKind, LockMode};
use sunstar_txn::dating::{StepParams, StepTimes, ValidityWindow};
use sunstar_txn::envelope::StepHeader;
use sunstar_txn::locks::lock_queue_ticket;
use sunstar_txn::{Answer, REPLY_TOO_LARGE, Transaction};

use super::answers::{reply_lock_conflict, write_answer};
use super::prepared::HoldRecord;
use crate::calls::key_usage::{CallLockState, LockBehavior};
use crate::calls::{Keyspace, Outcome, Reply};
use crate::locks::conflicts::{Conflict, LockRequester};
use crate::locks::queue::QueuePosition;

#[derive(Clone, Copy)]
pub(crate) struct TxnStep {
    pub(crate) transaction: Transaction,
    /// The timestamp that the coordinator proposes for the transaction, and its ticket for waiting in lock queues.
    /// `None` before cluster version 5, and from older Rust clients.
    pub(crate) params: Option<StepParams>,
    /// Whether the transaction step may use all slots of its group.
    pub(crate) may_use_all_group_slots: bool,
}

#[derive(Clone, Copy)]
pub(crate) enum StepRejection {
    Locked(Conflict),
    /// The transaction saw a key as expired that has not yet expired by this group's clock.
    ClockBehind,
    /// The transaction cannot be prepared for the whole group at once, so each slot must be prepared separately.
    MustPrepareEachSlot,
    /// The commands' replies are too large for a single prepare request to cover all of the group's slots.
    ReplyTooLarge,
}

impl TxnStep {
    pub(crate) fn new(
        StepHeader { transaction, params, covers_all_slots_in_group }: StepHeader,
        rules: ReplayRules,
    ) -> Self {
        let params = params.filter(|_| rules.has_transaction_terms());
        Self { transaction, params, may_use_all_group_slots: covers_all_slots_in_group }
    }

    pub(crate) fn is_for_woken_waiter(&self) -> bool {
        self.params.is_some_and(|params| params.was_blocked)
    }

    pub(crate) fn yields_to_waiters(&self, rules: ReplayRules) -> bool {
        rules.yields_ranges_to_waiters()
            && self.params.is_some_and(|params| params.yields_to_waiters)
    }

    pub(crate) fn queue_position(&self, space: &Keyspace<'_>) -> QueuePosition {
        let Transaction { since, nonce, .. } = self.transaction;
        let ticket = self.params.map_or(lock_queue_ticket(since, nonce), |it| it.lock_queue_ticket);
        QueuePosition::for_ticket(space.tables(), space.slot, ticket)
    }

    /// Returns the initial lock-tracking state for the transaction's commands. A transaction that locks a slot range
    /// has waited for existing locks, and ignores the reserved keys that it did not give way to.
    pub(crate) fn initial_lock_state(&self, prepared: &HoldRecord) -> CallLockState {
        let priority = (self.is_for_woken_waiter() || prepared.locked_range_end.is_some())
            .then_some(self.transaction.since);
        let lock_requester = LockRequester { owner_id: Some(self.transaction.nonce), priority };
        let all_slots =
            prepared.already_held_locks.then_some(KeyLock::of_all_slots(LockMode::Exclusive));
        let owned_locks =
            prepared.locked_keys.clone().unwrap_or_else(|| all_slots.into_iter().collect());
        CallLockState {
            lock_requester,
            owned_locks,
            ..CallLockState::new(LockBehavior::WaitAndLockKeys)
        }
    }

    /// Gives the hold record the coordinator's proposed timestamp, unless the clock skew is too large. Returns
    /// whether the record now has that timestamp.
    pub(crate) fn adopt_time(&self, space: &Keyspace<'_>, prepared: &mut HoldRecord) -> bool {
        let Some(params) = self.params else { return false };
        if params.is_clock_skew_acceptable(space.unix_ms())
            || params.is_timestamp_confirmed && self.transaction.home == space.slot
        {
            prepared.execution_context.set_unix_ms(params.timestamp);
        }
        prepared.execution_context.unix_ms() == params.timestamp
    }

    /// Returns why the transaction's commands must be rejected, if they must, such as for a lock conflict. Otherwise,
    /// if `locks` is set, locks their keys in the hold record.
    pub(crate) fn validate_and_lock(
        &self,
        space: &Keyspace<'_>,
        prepared: &mut HoldRecord,
        usage: CallLockState,
        locks: bool,
    ) -> Option<StepRejection> {
        match usage.lock_conflict.get().filter(|it| it.owner != 0) {
            Some(conflict) => Some(StepRejection::Locked(conflict)),
            None if usage.group_txn_step.as_ref().is_some_and(|it| it.is_reply_too_large) => {
                Some(StepRejection::ReplyTooLarge)
            }
            None if self.may_use_all_group_slots && self.must_prepare_each_slot(space, &usage) => {
                Some(StepRejection::MustPrepareEachSlot)
            }
            None if self.params.is_some()
                && prepared.execution_context.saw_live_key_as_expired(space, &usage) =>
            {
                Some(StepRejection::ClockBehind)
            }
            None if locks => self.lock_used_keys(space, prepared, usage).err(),
            None => None,
        }
    }

    /// Returns whether the transaction must be prepared with one request per slot instead of one per group. That is so
    /// if the group-wide request gave up, or used a slot that the transaction has prepared separately. A slot migration
    /// can bring two such prepares into one group, where neither would see the other's writes.
    fn must_prepare_each_slot(&self, space: &Keyspace<'_>, usage: &CallLockState) -> bool {
        let is_kept_elsewhere = |slot| {
            let mut locks =
                space.tables().locks_of(slot, LockKind::Prepared, self.transaction.nonce);
            locks.any(|lock| lock.stored_in_slot != space.slot)
        };
        usage.group_txn_step.as_ref().is_some_and(|it| it.must_prepare_each_slot)
            || usage.used_keys.borrow().iter().any(|key| key.slot().is_none_or(is_kept_elsewhere))
    }

    /// Adds the keys in `usage` to the hold record's locks. Fails if another client is queued ahead for one of them.
    fn lock_used_keys(
        &self,
        space: &Keyspace<'_>,
        prepared: &mut HoldRecord,
        usage: CallLockState,
    ) -> Result<(), StepRejection> {
        let Some(locked) = &mut prepared.locked_keys else { return Ok(()) };
        locked.extend(usage.used_keys.into_inner());
        KeyLock::normalize(locked);
        // There were too many keys, so their locks were escalated to whole slots.
        if self.may_use_all_group_slots && locked.iter().any(|key| key.covers_whole_slot()) {
            return Err(StepRejection::MustPrepareEachSlot);
        }
        let (tables, position) = (space.tables(), self.queue_position(space));
        for &key in &*locked {
            // Many key locks may have been merged into a slot lock. It covers more keys, so check for conflicts again.
            let is_whole_slot =
                key.to_exclusive() == KeyLock::of_whole_slot(space.slot, LockMode::Exclusive);
            let holder = is_whole_slot.then(|| {
                LockRequester { priority: Some(0), ..usage.lock_requester }
                    .conflicting_lock(tables, key)
            });
            let waiter = (!self.is_for_woken_waiter()
                && !key.is_covered_by_any(&usage.owned_locks))
            .then(|| position.conflict_ahead(tables, key));
            let conflict = holder.flatten().or(waiter.flatten());
            conflict.map_or(Ok(()), |it| Err(StepRejection::Locked(it)))?;
        }
        Ok(())
    }

    pub(crate) fn refuse(
        &self,
        space: &Keyspace<'_>,
        refusal: StepRejection,
        reply: &mut Reply,
    ) -> Outcome {
        reply.truncate(0);
        match refusal {
            StepRejection::Locked(it) => {
                let is_holder_older = it.holder_start_time <= self.transaction.since;
                reply_lock_conflict(space, &Answer::Busy(is_holder_older), it, reply)
            }
            StepRejection::ClockBehind => write_answer(reply, &Answer::Busy(false)),
            StepRejection::MustPrepareEachSlot => write_answer(reply, &Answer::Foreign),
            StepRejection::ReplyTooLarge => {
                reply.push_raw(REPLY_TOO_LARGE);
                Ok(())
            }
        }
    }

    /// Starts a `Needs` or `Receipt` response to the coordinator. [`Self::end_answer`] must then add its timestamps.
    pub(crate) fn begin_answer(&self, answer: &Answer<'_>, reply: &mut Reply) {
        let mut bytes = answer.to_bytes();
        bytes[0] |= self.params.map_or(0, |_| StepTimes::HAS_TIMESTAMPS_BIT);
        reply.push_raw(&bytes);
    }

    pub(crate) fn end_answer(
        &self,
        space: &Keyspace<'_>,
        prepared: &HoldRecord,
        validity: ValidityWindow,
        reply: &mut Reply,
    ) {
        if self.params.is_some() {
            let (now, ran_at) = (space.unix_ms(), prepared.execution_context.unix_ms());
            let times = StepTimes { now, ran_at, validity };
            reply.push_raw(&times.to_bytes());
        }
    }
}

/// Returns the period from when a transaction locked its keys until the first key expires. Its replies hold only then.
pub(crate) fn validity_window(space: &Keyspace<'_>, usage: &CallLockState) -> ValidityWindow {
    let has_new_keys =
        usage.used_keys.borrow().iter().any(|key| !key.is_covered_by_any(&usage.owned_locks));
    let locked_at = if has_new_keys { space.unix_ms() } else { 0 };
    let (_, key_expiry) = usage.nearest_expiries.get();
    ValidityWindow { locked_at, key_expiry, needs_exact_time: usage.has_read_clock.get() }
}
