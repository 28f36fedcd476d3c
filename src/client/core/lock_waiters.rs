//! Commands that hit a lock and wait in the group's lock queue (`schema/across.md`).
//!
//! Commands waiting for the same lock share a queue entry. They have had no effect, so they can be rejected at any time.

use std::collections::BTreeMap;

use sunstar_base::{Slot, Time};

use super::unrouted::UnroutedCommand;

#[derive(Debug, Default)]
pub(super) struct LockWaiters {
    /// This client's waits for locked keys, by the ID of the request that joins the server's queue for the lock.
    pub(super) entries: BTreeMap<u64, LockWaiter>,
    /// Lookup tables for `entries`: by awaited lock, by ordered command sequence and slot, and by wake-up token.
    by_lock: BTreeMap<(Slot, Vec<u8>), u64>,
    by_order_stream: BTreeMap<(u64, Slot), u64>,
    by_token: BTreeMap<i64, u64>,
    /// The places in lock queues whose turn has come, so that their commands were resent. The client keeps each place
    /// until those commands are answered, so that no new lock gets ahead of them.
    pub(super) granted_lock_waits: Vec<GrantedLockWait>,
}

#[derive(Debug)]
pub(super) struct LockWaiter {
    /// The ID that identifies this entry in the group's queue of lock waiters.
    pub(super) entry_id: [u8; 8],
    pub(super) slot: Slot,
    pub(super) awaited_lock: Vec<u8>,
    pub(super) commands: Vec<UnroutedCommand>,
    /// When to renew this place in the server's lock queue. `None` while a request to join or renew is in flight.
    pub(super) renew_at: Option<Time>,
    wakeup_token: Option<i64>,
}

#[derive(Debug)]
pub(super) struct GrantedLockWait {
    pub(super) queue_entry_id: [u8; 8],
    pub(super) slot: Slot,
    /// The request ID (ticket) of the last command that waited for the lock through this queue entry.
    pub(super) last_ticket: u64,
}

impl LockWaiters {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the ID of the lock wait that holds up earlier commands on `slot` in the command sequence `stream`.
    pub(super) fn find_by_stream(&self, stream: u64, slot: Slot) -> Option<u64> {
        self.by_order_stream.get(&(stream, slot)).copied()
    }

    pub(super) fn find_by_lock(&self, wanted: &(Slot, Vec<u8>)) -> Option<u64> {
        self.by_lock.get(wanted).copied()
    }

    pub(super) fn find_by_token(&self, token: i64) -> Option<u64> {
        self.by_token.get(&token).copied()
    }

    pub(super) fn insert(&mut self, id: u64, name: [u8; 8], (slot, awaited_lock): (Slot, Vec<u8>)) {
        self.by_lock.insert((slot, awaited_lock.clone()), id);
        let (commands, renew_at, wakeup_token) = (Vec::new(), None, None);
        let waiter =
            LockWaiter { entry_id: name, slot, awaited_lock, commands, renew_at, wakeup_token };
        self.entries.insert(id, waiter);
    }

    pub(super) fn add_command(&mut self, id: u64, command: UnroutedCommand) {
        let entry = self.entries.get_mut(&id).expect("it is indexed");
        self.by_order_stream.insert((command.caller.order_stream, entry.slot), id);
        entry.commands.push(command);
    }

    /// Records the token by which the group will wake this lock waiter, and when its queue entry must be renewed.
    pub(super) fn set_wakeup_token(&mut self, id: u64, token: i64, renew_at: Time) {
        let entry = self.entries.get_mut(&id).expect("the caller has looked");
        (entry.wakeup_token, entry.renew_at) = (Some(token), Some(renew_at));
        self.by_token.insert(token, id);
    }

    pub(super) fn take_expired(&mut self, now: Time) -> Vec<UnroutedCommand> {
        let mut expired = Vec::new();
        for (&id, LockWaiter { slot, commands, .. }) in &mut self.entries {
            for command in commands.extract_if(.., |it| it.caller.deadline <= now) {
                self.by_order_stream.remove(&(command.caller.order_stream, *slot));
                expired.push(command);
            }
            if !expired.is_empty() {
                self.by_order_stream
                    .extend(commands.iter().map(|it| ((it.caller.order_stream, *slot), id)));
            }
        }
        expired
    }

    pub(super) fn remove_entry(&mut self, id: u64) -> LockWaiter {
        let mut entry = self.entries.remove(&id).expect("the caller has looked");
        self.by_lock.remove(&(entry.slot, std::mem::take(&mut entry.awaited_lock)));
        entry.wakeup_token.map(|token| self.by_token.remove(&token));
        for command in &entry.commands {
            self.by_order_stream.remove(&(command.caller.order_stream, entry.slot));
        }
        entry
    }
}
