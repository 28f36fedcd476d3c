//! Handles a transaction's lock conflicts: retry at once, wait while holding locks, or release them and restart.

use sunstar_base::Slot;

use super::host::{Buffer, Event, Failure, Host};
use super::{Coordinator, Phase};
use crate::answer::Answer;
use crate::step::Step;

impl<B: Buffer, E> Coordinator<B, E> {
    pub(super) fn on_lock_conflict(&mut self, slot: Slot, answer: &[u8], host: &mut impl Host<B>) {
        let wanted = Answer::wanted_slot(answer).filter(|_| self.group_prepare.is_some());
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
        // Most locks are released within a round or two. An immediate retry joins no queue, so it cannot deadlock.
        if host.meets_locks_by_chance()
            && self.round_step == Step::Hold
            && self.conflicts.maybe_retry(self.locked_slots.len())
        {
            self.phase = Phase::AwaitingLocks;
            return;
        }
        // Also release the locks if the conflicting lock has outlived its lease, so that the delay does not spread to
        // other keys.
        let yields = self.conflicts.must_release_locks
            || self.locked_slots.is_empty()
            || self.conflicts.holder_lease_expired;
        // A transaction that has only read at the gateway holds no locks, so it can wait without restarting.
        if self.round_step == Step::Ask && self.participants.is_empty() && self.round_count > 1 {
            self.phase = Phase::AwaitingLocks;
            let calls = self.conflicts.join_queues(self.params.ticket, false);
            return self.send_to_slots(calls, host);
        }
        if yields {
            self.abort_participants(host);
        }
        // Suggest the contested slot as the next primary, because the primary slot needs no prepare.
        self.phase = if yields { Phase::Backoff(slot) } else { Phase::AwaitingLocks };
        let calls = self.conflicts.join_queues(self.params.ticket, !yields || self.params.is_woken);
        self.send_to_slots(calls, host);
    }
}
