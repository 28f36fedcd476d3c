//! What a transaction does when it meets a lock: ask again, wait with its own locks, or yield them.

use sunstar_base::Slot;

use super::host::{Buffer, Event, Failure, Host};
use super::{Coordinator, Phase};
use crate::answer::Answer;
use crate::step::Step;

impl<B: Buffer, E> Coordinator<B, E> {
    pub(super) fn meet_lock(&mut self, slot: Slot, answer: &[u8], host: &mut impl Host<B>) {
        let wanted = Answer::wanted_slot(answer).filter(|_| self.grouping.is_some());
        let contested = wanted.unwrap_or(slot);
        host.note(Event::Met(contested));
        self.conflicts.meet(slot, contested, answer, host.now());
    }

    /// Waits for the locks that the round has met, the first of them in `slot`.
    pub(super) fn wait(&mut self, slot: Slot, host: &mut impl Host<B>) {
        if self.conflicts.is_hopeless(host.now(), host.patience()) {
            self.phase = Phase::Failing(Some(Failure::Held), slot);
            return;
        }
        // Most locks are gone a round or two later. Asking again at once takes no place in a queue, so it cannot deadlock.
        if host.meets_locks_by_chance()
            && self.step == Step::Hold
            && self.conflicts.maybe_retry(self.locked.len())
        {
            self.phase = Phase::Queued;
            return;
        }
        // A transaction that waits for an overdue lock must not pass the delay on to its other keys.
        let yields =
            self.conflicts.must_yield || self.locked.is_empty() || self.conflicts.is_overdue;
        // A rehearsal that has no locks to give up keeps what it has done.
        if self.step == Step::Ask && self.participants.is_empty() && self.rounds > 1 {
            self.phase = Phase::Queued;
            let calls = self.conflicts.queue(self.terms.ticket, false);
            return self.send_all(calls, host);
        }
        if yields {
            self.drop_all(host);
        }
        // If this slot is the next attempt's primary, it needs no prepare.
        self.phase = if yields { Phase::Yielding(slot) } else { Phase::Queued };
        let calls = self.conflicts.queue(self.terms.ticket, !yields || self.terms.is_woken);
        self.send_all(calls, host);
    }
}
