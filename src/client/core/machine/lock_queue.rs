//! The protocol by which commands that hit a lock wait in the group's lock queue.
//!
//! ```text
//! refused ─▶ QUEUE ─▶ +WAITING ─▶ the group's notice ─▶ the commands again ─▶ their answers ─▶ LEAVE
//!              ▲          │ twice a second, which also finds a new leader
//!              └──────────┘
//! ```

use sunstar_base::{Micros, Slot};
use sunstar_txn::locks::{
    LOCK_AVAILABLE_REPLY, LockOp, OVERDUE_LOCK_REPLY_PREFIX, WAIT_REPLY_PREFIX,
};

use super::Core;
use crate::api::collections::parse_wait_renewal_delay;
use crate::api::{Outcome, Rejection};
use crate::core::completions::{IGNORED_TICKET, InternalOutcome};
use crate::core::lock_waiters::{GrantedLockWait, LockWaiter};
use crate::core::shared::MisroutedCommand;
use crate::core::unrouted::UnroutedCommand;

impl Core {
    /// Sets whether the commands submitted from now on queue behind an earlier one in their slot that waits for a lock.
    /// By default, with `Options::in_order`, only commands submitted between the same two polls do so.
    #[doc(hidden)]
    #[inline]
    pub const fn share_stream(&mut self, is_shared: bool) {
        (self.last_order_stream, self.keeps_command_order) =
            (self.last_order_stream + 1, is_shared);
    }

    /// Makes a command that found its key locked wait in the group's lock queue, sharing an existing place if possible.
    pub(super) fn wait_for_lock(&mut self, command: UnroutedCommand, wanted: Vec<u8>) {
        let (stream, wanted) = (command.caller.order_stream, (command.slot(), wanted));
        let by_stream = self.lock_waiters.find_by_stream(stream, wanted.0);
        let known = by_stream.or_else(|| self.lock_waiters.find_by_lock(&wanted));
        let id = known.unwrap_or_else(|| {
            self.transfers.last_ticket += 1;
            // Mix the time into the random queue entry ID, because clients may share a random seed.
            let name = (self.shared.random.u64(..) ^ self.shared.now.0).to_le_bytes();
            self.lock_waiters.insert(self.transfers.last_ticket, name, wanted);
            self.send_lock_queue_request(self.transfers.last_ticket);
            self.transfers.last_ticket
        });
        self.shared.schedule_wakeup(command.caller.deadline);
        self.lock_waiters.add_command(id, command);
    }

    fn send_lock_queue_request(&mut self, id: u64) {
        let entry = self.lock_waiters.entries.get_mut(&id).expect("it is open");
        entry.renew_at = None;
        let (slot, call) = (
            entry.slot,
            LockOp::QueueUntilUnlocked.encode(&[&entry.entry_id, &entry.awaited_lock]),
        );
        self.send_internal_call(id, slot, false, &call);
    }

    pub(super) fn on_lock_queue_reply(&mut self, step: &InternalOutcome) {
        let InternalOutcome { ticket: id, outcome, value, .. } = step;
        match outcome {
            _ if value == LOCK_AVAILABLE_REPLY => self.wake_lock_waiters(*id),
            Outcome::Applied(applied) if value.starts_with(WAIT_REPLY_PREFIX) => {
                let renew_at = self.shared.now + parse_wait_renewal_delay(value);
                self.lock_waiters.set_wakeup_token(*id, applied.number, renew_at);
                self.shared.schedule_wakeup(renew_at);
                if !value.starts_with(OVERDUE_LOCK_REPLY_PREFIX) {
                    self.extend_lock_wait_deadlines(*id);
                }
            }
            _ => self.fall_back_to_polling(*id),
        }
    }

    /// Gives queued commands more time because the lock's holder is still active. Only with `waits_while_busy`.
    fn extend_lock_wait_deadlines(&mut self, id: u64) {
        let deadline = self.shared.now + Micros(self.shared.options.operation_timeout.0 / 2);
        let entry = self.lock_waiters.entries.get_mut(&id).filter(|_| self.shared.waits_while_busy);
        for command in entry.into_iter().flat_map(|it| &mut it.commands) {
            command.caller.deadline = deadline.max(command.caller.deadline);
        }
    }

    pub(super) fn wake_lock_waiters(&mut self, id: u64) {
        self.extend_lock_wait_deadlines(id);
        let LockWaiter { entry_id: name, slot, mut commands, .. } =
            self.lock_waiters.remove_entry(id);
        let last_call = self.shared.now + self.min_time_to_retry();
        let expired: Vec<_> =
            commands.extract_if(.., |it| it.caller.deadline <= last_call).collect();
        self.reject_commands(&expired, Rejection::SlotMoving);
        if let Some(last_ticket) = commands.last().map(|last| last.caller.ticket) {
            let granted = GrantedLockWait { queue_entry_id: name, slot, last_ticket };
            self.lock_waiters.granted_lock_waits.push(granted);
        } else {
            self.leave_lock_queue(name, slot);
        }
        self.shared.unrouted_commands.extend(commands);
    }

    /// Falls back to retrying with back-off when the group cannot queue the commands, as when its disks are full.
    fn fall_back_to_polling(&mut self, id: u64) {
        let LockWaiter { slot, commands, .. } = self.lock_waiters.remove_entry(id);
        let Some(source_channel) = self.channel_for_slot(slot) else {
            return self.shared.unrouted_commands.extend(commands);
        };
        let target = self.channels[source_channel].group;
        self.shared.redirected_commands.extend(commands.into_iter().map(|command| {
            MisroutedCommand { command, source_channel, target, blocking_lock: Vec::new() }
        }));
        self.forward_redirected();
    }

    /// Gives up each place in a lock queue whose commands have been answered. Call only when all commands are routed.
    pub(super) fn leave_unneeded_lock_queues(&mut self) {
        for entry in std::mem::take(&mut self.lock_waiters.granted_lock_waits) {
            let channel = self.channel_for_slot(entry.slot);
            if channel.is_some_and(|it| self.channels[it].has_command(entry.last_ticket)) {
                self.lock_waiters.granted_lock_waits.push(entry);
            } else {
                self.leave_lock_queue(entry.queue_entry_id, entry.slot);
            }
        }
    }

    fn leave_lock_queue(&mut self, name: [u8; 8], slot: Slot) {
        self.send_internal_call(IGNORED_TICKET, slot, false, &LockOp::LeaveQueue.encode(&[&name]));
    }

    /// Rejects commands that timed out in a lock queue, and renews the remaining queue entries.
    pub(super) fn expire_lock_waiters(&mut self) {
        let expired = self.lock_waiters.take_expired(self.shared.now);
        self.reject_commands(&expired, Rejection::SlotMoving);
        for id in self.lock_waiters.entries.keys().copied().collect::<Vec<_>>() {
            let LockWaiter { commands, renew_at, .. } = &self.lock_waiters.entries[&id];
            let Some(deadline) = commands.iter().map(|it| it.caller.deadline).min() else {
                self.wake_lock_waiters(id);
                continue;
            };
            self.shared.schedule_wakeup(deadline);
            match *renew_at {
                Some(at) if at <= self.shared.now => self.send_lock_queue_request(id),
                Some(at) => self.shared.schedule_wakeup(at),
                None => {}
            }
        }
    }
}
