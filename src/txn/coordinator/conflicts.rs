//! The locks that a transaction has met, and its places in their queues.

use std::collections::BTreeSet;

use sunstar_base::{Micros, Slot, Time};

use crate::answer::Answer;
use crate::locks::{ANY_OWNER, OVERDUE, Verb};

#[derive(Debug, Default)]
pub(super) struct Conflicts {
    /// Of this round: each slot with what is to be waited for there, if its group has a queue.
    met: Vec<(Slot, Option<Vec<u8>>)>,
    /// One of them must not be waited for by somebody who has locks.
    pub(super) must_yield: bool,
    /// Since when it has got no further.
    since: Option<Time>,
    /// No queue has told that its last wait was for a holder who is at work.
    pub(super) is_in_vain: bool,
    /// A queue has told that the holder is not.
    pub(super) is_overdue: bool,
    /// Where it has places. It keeps them to its end, so each attempt gets further than the last.
    places: BTreeSet<Slot>,
}

impl Conflicts {
    /// A slot has answered `Busy` or `Draining`.
    pub(super) fn meet(&mut self, slot: Slot, answer: &[u8], now: Time) {
        self.must_yield |= Answer::read(answer) == Some(Answer::Busy(true));
        self.met.push((slot, Answer::wanted(answer).map(<[u8]>::to_vec)));
        self.since.get_or_insert(now);
    }

    /// The first slot of this round that had a lock.
    pub(super) fn first(&self) -> Option<Slot> {
        self.met.first().map(|&(slot, _)| slot)
    }

    pub(super) fn is_hopeless(&self, now: Time, patience: Micros) -> bool {
        self.is_in_vain && self.since.is_some_and(|since| now.since(since) >= patience)
    }

    pub(super) const fn note_progress(&mut self) {
        (self.since, self.is_in_vain, self.is_overdue) = (None, false, false);
    }

    /// Ends the round, and returns the calls that wait. One who `has_locks` waits only for the holders that it has met, because
    /// the next ones may be older.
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

    /// A wait has ended with this answer, or has failed.
    pub(super) fn note_answer(&mut self, answer: Option<&[u8]>) {
        self.is_overdue |= answer.is_some_and(|it| it.starts_with(OVERDUE));
        self.is_in_vain |= answer.is_none() || self.is_overdue;
    }

    /// The round has failed for another reason.
    pub(super) fn forget_round(&mut self) {
        (self.met, self.must_yield) = (Vec::new(), false);
    }

    /// The calls that give its places up.
    pub(super) fn leave(&mut self, ticket: u64) -> Vec<(Slot, Vec<u8>)> {
        let places = std::mem::take(&mut self.places).into_iter();
        places.map(|slot| (slot, Verb::Leave.call(&[&ticket.to_le_bytes()]))).collect()
    }
}
