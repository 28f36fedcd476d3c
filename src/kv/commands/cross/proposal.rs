//! A transaction as its steps name it, and what follows for its locks and its date in one slot.

use sunstar_base::Rules;
use sunstar_store::indexes::{KeyLock, LockKind, LockMode};
use sunstar_txn::dating::{Terms, Timing, Validity};
use sunstar_txn::envelope::Header;
use sunstar_txn::locks::ticket_of;
use sunstar_txn::{Answer, LARGE_REPLY, Transaction};

use super::answers::{refuse, write_answer};
use super::prepared::Prepared;
use crate::calls::Outcome;
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::usage::{Role, Usage};
use crate::locks::conflicts::{Conflict, Locker};
use crate::locks::queue::QueuePosition;
use crate::planted::{PlantedBug, is_planted};

#[derive(Clone, Copy)]
pub(crate) struct Proposal {
    pub(crate) transaction: Transaction,
    /// The ticket and the date. `None` before cluster version 5, and from the Rust clients of that time.
    pub(crate) terms: Option<Terms>,
    /// The step may use all slots of its group.
    pub(crate) is_grouped: bool,
}

/// Why a step cannot go on now.
#[derive(Clone, Copy)]
pub(crate) enum Refusal {
    Locked(Conflict),
    /// This group's clock has yet to reach a date of expiry that the transaction has passed.
    Premature,
    /// The group cannot take a grouped step, so the transaction has to go slot by slot.
    Strayed,
    /// The receipt or the reply is too large for a grouped step.
    LargeReply,
}

impl Proposal {
    pub(crate) fn of(Header { transaction, terms, is_grouped }: Header, rules: Rules) -> Self {
        Self { transaction, terms: terms.filter(|_| rules.has_transaction_terms()), is_grouped }
    }

    pub(crate) fn is_woken(&self) -> bool {
        self.terms.is_some_and(|terms| terms.is_woken)
    }

    pub(crate) fn turn(&self, space: &Keyspace<'_>) -> QueuePosition {
        let Transaction { since, nonce, .. } = self.transaction;
        QueuePosition::of(
            space.tables(),
            space.slot,
            self.terms.map_or(ticket_of(since, nonce), |it| it.ticket),
        )
    }

    /// The usage with which the transaction's commands begin. The owner of a range has waited for the locks in it, but not
    /// for later reservations.
    pub(crate) fn usage(&self, prepared: &Prepared) -> Usage {
        let seniority =
            (self.is_woken() || prepared.last.is_some()).then_some(self.transaction.since);
        let locker = Locker { owner: Some(self.transaction.nonce), seniority };
        let whole = || {
            prepared
                .is_renewed
                .then_some(KeyLock::of_all(LockMode::Exclusive))
                .into_iter()
                .collect()
        };
        Usage {
            locker,
            owned: prepared.keys.clone().unwrap_or_else(whole),
            ..Usage::new(Role::Transaction)
        }
    }

    /// Gives the record the proposed date, unless this group's clock is too far from it. Returns whether the record has that date.
    pub(crate) fn date(&self, space: &Keyspace<'_>, prepared: &mut Prepared) -> bool {
        let Some(terms) = self.terms.filter(|_| !is_planted(PlantedBug::OwnDates)) else {
            return false;
        };
        if terms.suits(space.date()) || terms.is_confirmed && self.transaction.home == space.slot {
            prepared.context.set_date(terms.date);
        }
        prepared.context.date() == terms.date
    }

    /// Why what the commands have found cannot stand, if it cannot. Otherwise, with `locks`, their keys are added to the record.
    pub(crate) fn judge(
        &self,
        space: &Keyspace<'_>,
        prepared: &mut Prepared,
        usage: Usage,
        locks: bool,
    ) -> Option<Refusal> {
        match usage.conflict.get().filter(|it| it.owner != 0) {
            Some(conflict) => Some(Refusal::Locked(conflict)),
            None if usage.grouped.as_ref().is_some_and(|it| it.has_large_reply) => {
                Some(Refusal::LargeReply)
            }
            None if self.is_grouped && self.has_strayed(space, &usage) => Some(Refusal::Strayed),
            None if self.terms.is_some() && prepared.context.is_premature(space, &usage) => {
                Some(Refusal::Premature)
            }
            None if locks => self.lock(space, prepared, usage).err(),
            None => None,
        }
    }

    /// Whether a grouped step has strayed, or has used a slot that another of the transaction's keepers has locked. A move has
    /// then brought the two into one group, and neither would see the other's writes.
    fn has_strayed(&self, space: &Keyspace<'_>, usage: &Usage) -> bool {
        let is_kept_elsewhere = |slot| {
            let mut own = space.tables().locks_of(slot, LockKind::Prepared, self.transaction.nonce);
            own.any(|lock| lock.keeper != space.slot) && !is_planted(PlantedBug::KeepersShareGroup)
        };
        usage.grouped.as_ref().is_some_and(|it| it.has_strayed)
            || usage.keys.borrow().iter().any(|key| key.slot().is_none_or(is_kept_elsewhere))
    }

    /// Adds the used keys to the record's locks. Fails if another client is ahead in the queue for one of them.
    fn lock(
        &self,
        space: &Keyspace<'_>,
        prepared: &mut Prepared,
        usage: Usage,
    ) -> Result<(), Refusal> {
        let Some(locked) = &mut prepared.keys else { return Ok(()) };
        locked.extend(usage.keys.into_inner());
        KeyLock::normalize(locked);
        // The keys were too many, and whole slots have taken their place.
        if self.is_grouped && locked.iter().any(|key| key.is_whole()) {
            return Err(Refusal::Strayed);
        }
        let (tables, turn) = (space.tables(), self.turn(space));
        for &key in &*locked {
            // Too many keys have been replaced by a lock on the whole slot.
            let is_whole = key.exclusive() == KeyLock::of_slot(space.slot, LockMode::Exclusive);
            let holder = is_whole
                .then(|| Locker { seniority: Some(0), ..usage.locker }.blocker(tables, key));
            let waiter = (!self.is_woken() && !key.is_within(&usage.owned))
                .then(|| turn.blocker(tables, key));
            holder.flatten().or(waiter.flatten()).map_or(Ok(()), |it| Err(Refusal::Locked(it)))?;
        }
        Ok(())
    }

    pub(crate) fn refuse(
        &self,
        space: &Keyspace<'_>,
        refusal: Refusal,
        reply: &mut Reply,
    ) -> Outcome {
        reply.truncate(0);
        match refusal {
            Refusal::Locked(it) => {
                refuse(space, &Answer::Busy(it.since <= self.transaction.since), it, reply)
            }
            Refusal::Premature => write_answer(reply, &Answer::Busy(false)),
            Refusal::Strayed => write_answer(reply, &Answer::Foreign),
            Refusal::LargeReply => {
                reply.encoded(LARGE_REPLY);
                Ok(())
            }
        }
    }

    /// Begins `Needs` or a receipt, which [`Self::end_answer`] must end.
    pub(crate) fn begin_answer(&self, answer: &Answer<'_>, reply: &mut Reply) {
        let mut bytes = answer.to_bytes();
        bytes[0] |= self.terms.map_or(0, |_| Timing::MARK);
        reply.encoded(&bytes);
    }

    pub(crate) fn end_answer(
        &self,
        space: &Keyspace<'_>,
        prepared: &Prepared,
        validity: Validity,
        reply: &mut Reply,
    ) {
        if self.terms.is_some() {
            reply.encoded(
                &Timing { now: space.date(), date: prepared.context.date(), validity }.to_bytes(),
            );
        }
    }
}

/// How the replies of commands with this usage depend on the date.
pub(crate) fn validity_of(space: &Keyspace<'_>, usage: &Usage) -> Validity {
    let has_new_keys = usage.keys.borrow().iter().any(|key| !key.is_within(&usage.owned));
    let locked_at = if has_new_keys { space.date() } else { 0 };
    Validity { locked_at, expiry: usage.expiries.get().1, is_dated: usage.has_read_clock.get() }
}
