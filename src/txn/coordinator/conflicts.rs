//! A transaction's lock conflicts and lock queue entries.

use std::collections::BTreeSet;

use sunstar_base::{Micros, Slot, Time};

use crate::answer::Answer;
use crate::locks::{ANY_OWNER, LEASE_OVERDUE_PREFIX, LockOp};

/// How often a multi-client transaction may retry a round immediately before it joins the lock queue.
const ROUND_RETRIES_MAX: usize = 3;

#[derive(Debug, Default)]
pub(super) struct LockConflicts {
    /// The slots that hit a lock in this round, each with the keys to wait for if its group has a lock queue.
    blocked_slots: Vec<(Slot, Option<Vec<u8>>)>,
    /// The slot of the first lock conflict in this round. Another slot of its group may have reported the conflict.
    contested_slot: Slot,
    /// Whether an older transaction holds a conflicting lock, so this one must release its locks before waiting.
    pub(super) must_release_locks: bool,
    /// The time of the first conflict since the transaction last made progress.
    blocked_since: Option<Time>,
    /// Whether the last wait ended without a lock queue confirming that the lock's owner is still active.
    pub(super) holder_unconfirmed: bool,
    /// Whether a lock queue has reported that the lock owner's lease has expired.
    pub(super) holder_lease_expired: bool,
    /// The slots where the transaction is queued for a lock. It stays queued across restarts, to ensure progress.
    queued_slots: BTreeSet<Slot>,
    /// How many rounds of requests were retried at once after a lock conflict, without queueing for the lock.
    retries: usize,
}

impl LockConflicts {
    /// Records that a slot has answered `Busy` or `Draining`, because of a lock in the slot `contested`.
    pub(super) fn record(&mut self, slot: Slot, contested: Slot, answer: &[u8], now: Time) {
        if self.blocked_slots.is_empty() {
            self.contested_slot = contested;
        }
        self.must_release_locks |= Answer::read(answer) == Some(Answer::Busy(true));
        self.blocked_slots.push((slot, Answer::wanted(answer).map(<[u8]>::to_vec)));
        self.blocked_since.get_or_insert(now);
    }

    /// Returns the slot of this round's first conflicting lock.
    pub(super) fn first_slot(&self) -> Option<Slot> {
        self.blocked_slots.first().map(|_| self.contested_slot)
    }

    pub(super) fn has_timed_out(&self, now: Time, timeout: Micros) -> bool {
        self.holder_unconfirmed
            && self.blocked_since.is_some_and(|since| now.since(since) >= timeout)
    }

    pub(super) const fn record_progress(&mut self) {
        (self.blocked_since, self.holder_unconfirmed, self.holder_lease_expired) =
            (None, false, false);
    }

    /// Ends the round, and returns the requests that join the lock queues. With `has_locks`, the transaction waits only
    /// for the current lock owners, because later owners may be older transactions.
    pub(super) fn join_queues(&mut self, ticket: u64, has_locks: bool) -> Vec<(Slot, Vec<u8>)> {
        (self.must_release_locks, self.holder_lease_expired) = (false, false);
        self.holder_unconfirmed = self.blocked_slots.iter().any(|(_, wanted)| wanted.is_none());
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
        self.holder_lease_expired |= answer.is_some_and(|it| it.starts_with(LEASE_OVERDUE_PREFIX));
        self.holder_unconfirmed |= answer.is_none() || self.holder_lease_expired;
    }

    /// Returns whether to retry the blocked requests at once, and if so clears the conflicts. That is done only if it
    /// is much cheaper than preparing the `locked` slots again.
    pub(super) fn maybe_retry(&mut self, locked: usize) -> bool {
        let is_cheaper = self.retries < ROUND_RETRIES_MAX && 2 * self.blocked_slots.len() < locked;
        if is_cheaper {
            self.retries += 1;
            self.clear_round();
        }
        is_cheaper
    }

    /// Discards the lock conflicts of the current round of requests, which has failed for another reason.
    pub(super) fn clear_round(&mut self) {
        (self.blocked_slots, self.must_release_locks) = (Vec::new(), false);
    }

    /// Returns the calls that remove the transaction's lock queue entries.
    pub(super) fn leave_queues(&mut self, ticket: u64) -> Vec<(Slot, Vec<u8>)> {
        let slots = std::mem::take(&mut self.queued_slots).into_iter();
        slots.map(|slot| (slot, LockOp::LeaveQueue.encode(&[&ticket.to_le_bytes()]))).collect()
    }
}
