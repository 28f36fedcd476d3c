//! A transaction's lock conflicts and lock queue entries.

use std::collections::BTreeSet;

use sunstar_base::{Micros, Slot, Time};

use crate::answer::Answer;
use crate::locks::{ANY_OWNER, LockOp, OVERDUE_LOCK_REPLY_PREFIX};

/// How many immediate retries a transaction shared by several clients gets on a lock conflict, before it queues.
const IMMEDIATE_LOCK_RETRIES_MAX: usize = 3;

#[derive(Debug, Default)]
pub(super) struct LockConflicts {
    /// The slots whose last request was blocked by a lock, each with the keys to queue for, if its group can queue.
    blocked_slots: Vec<(Slot, Option<Vec<u8>>)>,
    /// The slot of the first key found locked in this round of requests. The reply may be from another slot of its group.
    contested_slot: Slot,
    /// Whether an older transaction holds a conflicting lock, so this one must release its locks before waiting.
    pub(super) must_release_locks: bool,
    /// The time of the first conflict since the transaction last made progress.
    blocked_since: Option<Time>,
    /// Whether the last wait for a lock ended with no confirmation that the lock's holder is still active.
    pub(super) is_lock_holder_unconfirmed: bool,
    /// Whether a lock queue has reported that the lock owner's lease has expired.
    pub(super) holder_lease_expired: bool,
    /// The slots where the transaction is queued for a lock. It stays queued across restarts, to ensure progress.
    queued_slots: BTreeSet<Slot>,
    /// How many rounds of requests were retried at once after a lock conflict, without queueing for the lock.
    retries: usize,
}

impl LockConflicts {
    /// Records that `slot` refused the transaction's request (`Busy` or `Draining`) due to a lock in slot `contested`.
    pub(super) fn record(&mut self, slot: Slot, contested: Slot, answer: &[u8], now: Time) {
        if self.blocked_slots.is_empty() {
            self.contested_slot = contested;
        }
        self.must_release_locks |= Answer::read(answer) == Some(Answer::Busy(true));
        self.blocked_slots.push((slot, Answer::wanted(answer).map(<[u8]>::to_vec)));
        self.blocked_since.get_or_insert(now);
    }

    /// Returns the slot of this round's first conflicting lock.
    pub(super) fn first_contested_slot(&self) -> Option<Slot> {
        self.blocked_slots.first().map(|_| self.contested_slot)
    }

    pub(super) fn has_timed_out(&self, now: Time, timeout: Micros) -> bool {
        self.is_lock_holder_unconfirmed
            && self.blocked_since.is_some_and(|since| now.since(since) >= timeout)
    }

    pub(super) const fn clear_blocked_state(&mut self) {
        (self.blocked_since, self.is_lock_holder_unconfirmed, self.holder_lease_expired) =
            (None, false, false);
    }

    /// Ends a round of prepares, and returns requests to queue for the locks that it could not get. A transaction that
    /// holds locks (`has_locks`) waits only for the current owners: a later one may be older, which risks deadlock.
    pub(super) fn join_queues(&mut self, ticket: u64, has_locks: bool) -> Vec<(Slot, Vec<u8>)> {
        (self.must_release_locks, self.holder_lease_expired) = (false, false);
        self.is_lock_holder_unconfirmed =
            self.blocked_slots.iter().any(|(_, wanted)| wanted.is_none());
        let calls = self.blocked_slots.drain(..).filter_map(|(slot, wanted)| {
            let mut wanted = wanted?;
            if !has_locks {
                wanted[..ANY_OWNER.len()].copy_from_slice(&ANY_OWNER);
            }
            self.queued_slots.insert(slot);
            Some((slot, LockOp::QueueForLock.encode(&[&ticket.to_le_bytes(), &wanted])))
        });
        calls.collect()
    }

    /// Records the reply that ended a lock wait, or `None` if the wait failed.
    pub(super) fn on_wait_reply(&mut self, answer: Option<&[u8]>) {
        self.holder_lease_expired |=
            answer.is_some_and(|it| it.starts_with(OVERDUE_LOCK_REPLY_PREFIX));
        self.is_lock_holder_unconfirmed |= answer.is_none() || self.holder_lease_expired;
    }

    /// Returns whether to resend only the requests that hit a lock, and if so clears the conflicts. That pays only if
    /// they are far fewer than the `locked` slots, which restarting the transaction would have to prepare again.
    pub(super) fn retry_now_if_cheap(&mut self, locked: usize) -> bool {
        let is_cheaper =
            self.retries < IMMEDIATE_LOCK_RETRIES_MAX && 2 * self.blocked_slots.len() < locked;
        if is_cheaper {
            self.retries += 1;
            self.discard_current_conflicts();
        }
        is_cheaper
    }

    /// Discards the lock conflicts of the current round of requests, which has failed for another reason.
    pub(super) fn discard_current_conflicts(&mut self) {
        (self.blocked_slots, self.must_release_locks) = (Vec::new(), false);
    }

    /// Returns the calls that remove the transaction's lock queue entries.
    pub(super) fn leave_lock_queues(&mut self, ticket: u64) -> Vec<(Slot, Vec<u8>)> {
        let slots = std::mem::take(&mut self.queued_slots).into_iter();
        slots.map(|slot| (slot, LockOp::LeaveQueue.encode(&[&ticket.to_le_bytes()]))).collect()
    }
}
