//! How a slot takes locks and chooses the timestamp when it handles a request of a transaction's coordinator.

use sunstar_base::Rules;
use sunstar_store::indexes::{KeyLock, LockKind, LockMode};
use sunstar_txn::dating::{StepParams, StepTimes, ValidityWindow};
use sunstar_txn::envelope::StepHeader;
use sunstar_txn::locks::lock_queue_ticket;
use sunstar_txn::{Answer, REPLY_TOO_LARGE, Transaction};

use super::answers::{reject, write_answer};
use super::prepared::PrepareRecord;
use crate::calls::key_usage::{KeyUsage, LockBehavior};
use crate::calls::{Keyspace, Outcome, Reply};
use crate::locks::conflicts::{Conflict, LockRequester};
use crate::locks::queue::QueuePosition;
use crate::planted::{PlantedBug, is_planted};

#[derive(Clone, Copy)]
pub(crate) struct TxnStep {
    pub(crate) transaction: Transaction,
    /// The transaction's lock queue ticket and proposed timestamp. `None` before cluster version 5, and from older
    /// Rust clients.
    pub(crate) params: Option<StepParams>,
    /// Whether the transaction step may use all slots of its group.
    pub(crate) group_wide: bool,
}

#[derive(Clone, Copy)]
pub(crate) enum StepRejection {
    Locked(Conflict),
    /// The transaction saw a key as expired that has not yet expired by this group's clock.
    ClockBehind,
    /// The transaction cannot be prepared for the whole group at once, so each slot must be prepared separately.
    NeedsPerSlotSteps,
    /// The replies are too large for the transaction to be prepared for the whole group at once.
    LargeReply,
}

impl TxnStep {
    pub(crate) fn new(
        StepHeader { transaction, params, covers_group }: StepHeader,
        rules: Rules,
    ) -> Self {
        let params = params.filter(|_| rules.has_transaction_terms());
        Self { transaction, params, group_wide: covers_group }
    }

    pub(crate) fn is_for_woken_waiter(&self) -> bool {
        self.params.is_some_and(|params| params.is_woken)
    }

    pub(crate) fn queue_position(&self, space: &Keyspace<'_>) -> QueuePosition {
        let Transaction { since, nonce, .. } = self.transaction;
        let ticket = self.params.map_or(lock_queue_ticket(since, nonce), |it| it.ticket);
        QueuePosition::for_ticket(space.tables(), space.slot, ticket)
    }

    /// Returns the initial lock-tracking state for the transaction's commands. A transaction that locks a slot range
    /// has waited for existing locks, and ignores keys reserved later for blocked clients.
    pub(crate) fn initial_key_usage(&self, prepared: &PrepareRecord) -> KeyUsage {
        let priority = (self.is_for_woken_waiter() || prepared.last_slot.is_some())
            .then_some(self.transaction.since);
        let lock_requester = LockRequester { owner: Some(self.transaction.nonce), priority };
        let all_slots =
            prepared.already_held_locks.then_some(KeyLock::of_all_slots(LockMode::Exclusive));
        let owned_locks =
            prepared.locked_keys.clone().unwrap_or_else(|| all_slots.into_iter().collect());
        KeyUsage { lock_requester, owned_locks, ..KeyUsage::new(LockBehavior::Transaction) }
    }

    /// Gives the prepare record the coordinator's proposed timestamp, unless the clock skew is too large. Returns
    /// whether the record now has that timestamp.
    pub(crate) fn set_time(&self, space: &Keyspace<'_>, prepared: &mut PrepareRecord) -> bool {
        let Some(params) = self.params.filter(|_| !is_planted(PlantedBug::OwnDates)) else {
            return false;
        };
        if params.is_within_skew(space.unix_ms())
            || params.timestamp_confirmed && self.transaction.home == space.slot
        {
            prepared.context.set_wall_clock_ms(params.timestamp);
        }
        prepared.context.unix_ms() == params.timestamp
    }

    /// Returns why the transaction's commands must be rejected, if they must, such as for a lock conflict. Otherwise,
    /// if `locks` is set, locks their keys in the prepare record.
    pub(crate) fn validate(
        &self,
        space: &Keyspace<'_>,
        prepared: &mut PrepareRecord,
        usage: KeyUsage,
        locks: bool,
    ) -> Option<StepRejection> {
        match usage.lock_conflict.get().filter(|it| it.owner != 0) {
            Some(conflict) => Some(StepRejection::Locked(conflict)),
            None if usage.group_txn_step.as_ref().is_some_and(|it| it.has_large_reply) => {
                Some(StepRejection::LargeReply)
            }
            None if self.group_wide && self.needs_per_slot_steps(space, &usage) => {
                Some(StepRejection::NeedsPerSlotSteps)
            }
            None if self.params.is_some()
                && prepared.context.saw_premature_expiry(space, &usage) =>
            {
                Some(StepRejection::ClockBehind)
            }
            None if locks => self.lock_used_keys(space, prepared, usage).err(),
            None => None,
        }
    }

    /// Returns whether the transaction must be prepared slot by slot: preparing the whole group was aborted, or used a
    /// slot locked by another of its prepare records. A migration can put two such records into one group, and neither
    /// would see the other's writes.
    fn needs_per_slot_steps(&self, space: &Keyspace<'_>, usage: &KeyUsage) -> bool {
        let is_kept_elsewhere = |slot| {
            let mut locks =
                space.tables().locks_of(slot, LockKind::Prepared, self.transaction.nonce);
            locks.any(|lock| lock.record_slot != space.slot)
                && !is_planted(PlantedBug::KeepersShareGroup)
        };
        usage.group_txn_step.as_ref().is_some_and(|it| it.needs_per_slot_steps)
            || usage.keys.borrow().iter().any(|key| key.slot().is_none_or(is_kept_elsewhere))
    }

    /// Adds the keys in `usage` to the prepare record's locks. Fails if another client is queued ahead for one of them.
    fn lock_used_keys(
        &self,
        space: &Keyspace<'_>,
        prepared: &mut PrepareRecord,
        usage: KeyUsage,
    ) -> Result<(), StepRejection> {
        let Some(locked) = &mut prepared.locked_keys else { return Ok(()) };
        locked.extend(usage.keys.into_inner());
        KeyLock::normalize(locked);
        // There were too many keys, so their locks were escalated to whole slots.
        if self.group_wide && locked.iter().any(|key| key.covers_whole_slot()) {
            return Err(StepRejection::NeedsPerSlotSteps);
        }
        let (tables, position) = (space.tables(), self.queue_position(space));
        for &key in &*locked {
            // A lock escalated to the whole slot covers keys that have not been checked for conflicts yet.
            let is_whole_slot =
                key.exclusive() == KeyLock::of_slot(space.slot, LockMode::Exclusive);
            let holder = is_whole_slot.then(|| {
                LockRequester { priority: Some(0), ..usage.lock_requester }
                    .blocking_lock(tables, key)
            });
            let waiter = (!self.is_for_woken_waiter() && !key.is_within(&usage.owned_locks))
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
                reject(space, &Answer::Busy(is_holder_older), it, reply)
            }
            StepRejection::ClockBehind => write_answer(reply, &Answer::Busy(false)),
            StepRejection::NeedsPerSlotSteps => write_answer(reply, &Answer::Foreign),
            StepRejection::LargeReply => {
                reply.push_raw(REPLY_TOO_LARGE);
                Ok(())
            }
        }
    }

    /// Writes the start of a `Needs` or `Receipt` response to the transaction's coordinator. [`Self::end_answer`] must
    /// follow.
    pub(crate) fn begin_answer(&self, answer: &Answer<'_>, reply: &mut Reply) {
        let mut bytes = answer.to_bytes();
        bytes[0] |= self.params.map_or(0, |_| StepTimes::PRESENT_BIT);
        reply.push_raw(&bytes);
    }

    pub(crate) fn end_answer(
        &self,
        space: &Keyspace<'_>,
        prepared: &PrepareRecord,
        validity: ValidityWindow,
        reply: &mut Reply,
    ) {
        if self.params.is_some() {
            let times =
                StepTimes { now: space.unix_ms(), ran_at: prepared.context.unix_ms(), validity };
            reply.push_raw(&times.to_bytes());
        }
    }
}

/// Returns the time window in which a transaction's replies are valid: from locking its keys until one expires.
pub(crate) fn validity_window(space: &Keyspace<'_>, usage: &KeyUsage) -> ValidityWindow {
    let has_new_keys = usage.keys.borrow().iter().any(|key| !key.is_within(&usage.owned_locks));
    let locked_at = if has_new_keys { space.unix_ms() } else { 0 };
    let (_, expiry) = usage.nearest_expiries.get();
    ValidityWindow { locked_at, expiry, is_dated: usage.has_read_clock.get() }
}
