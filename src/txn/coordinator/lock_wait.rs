//! Handles a transaction's lock conflicts: retry at once, wait while holding locks, or release them and restart.

use sunstar_base::Slot;

use super::host::{Buffer, Event, Failure, Host};
use super::{Coordinator, Phase};
use crate::answer::Answer;
use crate::step::Step;

impl<B: Buffer, E> Coordinator<B, E> {
    pub(super) fn on_lock_conflict(&mut self, slot: Slot, answer: &[u8], host: &mut impl Host<B>) {
        let wanted =
            Answer::first_awaited_key_slot(answer).filter(|_| self.group_prepare.is_some());
        let contested = wanted.unwrap_or(slot);
        host.note(Event::Met(contested));
        self.conflicts.record(slot, contested, answer, host.now());
    }

    /// Waits for the locks that blocked this round. `slot` has the first of them.
    pub(super) fn wait_for_locks(&mut self, slot: Slot, host: &mut impl Host<B>) {
        if self.conflicts.has_timed_out(host.now(), host.patience()) {
            self.phase = Phase::Failing(Some(Failure::Held), slot);
            return;
        }
        // Retry at once, as most locks are released within a round trip or two. Not queueing, a retry cannot deadlock.
        if host.meets_locks_by_chance()
            && self.round_step == Step::Hold
            && self.conflicts.retry_now_if_cheap(self.locked_slots.len())
        {
            self.phase = Phase::AwaitingLocks;
            return;
        }
        // If the conflicting lock's lease has expired, release this transaction's own locks too. Otherwise clients that
        // need its keys would be delayed as well.
        let yields = self.conflicts.must_release_locks
            || self.locked_slots.is_empty()
            || self.conflicts.holder_lease_expired;
        // So far the transaction has only read keys. With no locks to release, it can wait here instead of restarting.
        let is_reading = self.round_step == Step::Ask && self.participants.is_empty();
        if is_reading && self.prepare_rounds > 1 {
            self.phase = Phase::AwaitingLocks;
            let calls = self.conflicts.join_queues(self.params.lock_queue_ticket, false);
            return self.send_per_slot_requests(calls, host);
        }
        if yields {
            self.abort_participants(host);
        }
        // Suggest the contested slot as the retry's home slot, which commits without a prepare phase.
        self.phase = if yields { Phase::Backoff(slot) } else { Phase::AwaitingLocks };
        let has_locks = !yields || self.params.was_blocked;
        let calls = self.conflicts.join_queues(self.params.lock_queue_ticket, has_locks);
        self.send_per_slot_requests(calls, host);
    }
}
