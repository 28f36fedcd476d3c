//! The locks that a transaction has met, and its places in their queues.

use std::collections::BTreeSet;

use sunstar_base::{Micros, Slot, Time};

use crate::answer::Answer;
use crate::locks::{ANY_OWNER, OVERDUE, Verb};

/// How often a shared transaction may repeat a round at once, before it waits its turn.
const RETRIES_MAX: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Conflicts {
    /// The slots that met a lock in this round, each with the keys to wait for if its group has a lock queue.
    met: Vec<(Slot, Option<Vec<u8>>)>,
    /// The slot of the first of those locks. It is another one if a keeper has met the lock.
    contested: Slot,
    /// One of those locks is an older transaction's, so this transaction must release its own before it waits.
    pub(super) must_yield: bool,
    /// Since when the transaction has made no progress.
    since: Option<Time>,
    /// No lock queue has confirmed that the last wait was for an owner that is still at work.
    pub(super) is_in_vain: bool,
    /// A lock queue has reported that the owner's lease has ended.
    pub(super) is_overdue: bool,
    /// The slots in whose queues the transaction has a place. It keeps them to its end, so each attempt gets further than the last.
    places: BTreeSet<Slot>,
    /// How many rounds were repeated at once.
    retries: usize,
}

impl Conflicts {
    /// Records that a slot has answered `Busy` or `Draining`, because of a lock in the slot `contested`.
    pub(super) fn meet(&mut self, slot: Slot, contested: Slot, answer: &[u8], now: Time) {
        if self.met.is_empty() {
            self.contested = contested;
        }
        self.must_yield |= Answer::read(answer) == Some(Answer::Busy(true));
        self.met.push((slot, Answer::wanted(answer).map(<[u8]>::to_vec)));
        self.since.get_or_insert(now);
    }

    /// The slot of the first lock that this round has met.
    pub(super) fn first(&self) -> Option<Slot> {
        self.met.first().map(|_| self.contested)
    }

    pub(super) fn is_hopeless(&self, now: Time, patience: Micros) -> bool {
        self.is_in_vain && self.since.is_some_and(|since| now.since(since) >= patience)
    }

    pub(super) const fn note_progress(&mut self) {
        (self.since, self.is_in_vain, self.is_overdue) = (None, false, false);
    }

    /// Ends the round, and returns the calls that wait in the lock queues. A transaction that `has_locks` waits only for
    /// the owners that it has met, because the next ones may be older.
    pub(super) fn queue(&mut self, ticket: u64, has_locks: bool) -> Vec<(Slot, Vec<u8>)> {
        (self.must_yield, self.is_overdue) = (false, false);
        self.is_in_vain = self.met.iter().any(|(_, wanted)| wanted.is_none());
        let calls = self.met.drain(..).filter_map(|(slot, wanted)| {
            let mut wanted = wanted?;
            if !has_locks {
                wanted[..ANY_OWNER.len()].copy_from_slice(&ANY_OWNER);
            }
            self.places.insert(slot);
            Some((slot, Verb::Await.call(&[&ticket.to_le_bytes(), &wanted])))
        });
        calls.collect()
    }

    /// Records the answer with which a wait has ended, or `None` if the wait has failed.
    pub(super) fn note_answer(&mut self, answer: Option<&[u8]>) {
        self.is_overdue |= answer.is_some_and(|it| it.starts_with(OVERDUE));
        self.is_in_vain |= answer.is_none() || self.is_overdue;
    }

    /// Ends the round so that it is repeated at once, if that is much cheaper than preparing the `locked` slots again.
    pub(super) fn maybe_retry(&mut self, locked: usize) -> bool {
        let pays = self.retries < RETRIES_MAX && 2 * self.met.len() < locked;
        if pays {
            self.retries += 1;
            self.forget_round();
        }
        pays
    }

    /// Forgets this round's conflicts, because the round has failed for another reason.
    pub(super) fn forget_round(&mut self) {
        (self.met, self.must_yield) = (Vec::new(), false);
    }

    /// Returns the calls that give up the transaction's places in the lock queues.
    pub(super) fn leave(&mut self, ticket: u64) -> Vec<(Slot, Vec<u8>)> {
        let places = std::mem::take(&mut self.places).into_iter();
        places.map(|slot| (slot, Verb::Leave.call(&[&ticket.to_le_bytes()]))).collect()
    }
}
