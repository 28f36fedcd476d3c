//! Takes commands through the queue of a lock.
//!
//! ```text
//! refused ─▶ QUEUE ─▶ +WAITING ─▶ the group's notice ─▶ the commands again ─▶ their answers ─▶ LEAVE
//!              ▲          │ twice a second, which also finds a new leader
//!              └──────────┘
//! ```

use sunstar_base::{Micros, Slot};
use sunstar_txn::locks::{FREE, OVERDUE, Verb, WAITING};

use super::Core;
use crate::api::collections::pause_of;
use crate::api::{Outcome, Rejection};
use crate::core::completions::{Step, UNAWAITED};
use crate::core::queued::{InUse, Place};
use crate::core::shared::Misplaced;
use crate::core::stray::Stray;

impl Core {
    /// Sets whether the commands that are submitted next form one stream, or each a stream of its own. With
    /// `Options::in_order`, those between two polls do at first.
    #[doc(hidden)]
    #[inline]
    pub const fn share_stream(&mut self, is_shared: bool) {
        (self.stream, self.shares_stream) = (self.stream + 1, is_shared);
    }

    /// A command has met a lock.
    pub(super) fn enqueue(&mut self, command: Stray, wanted: Vec<u8>) {
        let (stream, wanted) = (command.caller.stream, (command.slot(), wanted));
        let known =
            self.queued.ahead_of(stream, wanted.0).or_else(|| self.queued.waiting_for(&wanted));
        let id = known.unwrap_or_else(|| {
            self.transfers.last_ticket += 1;
            // Clients may share a seed.
            let name = (self.shared.random.u64(..) ^ self.shared.now.0).to_le_bytes();
            self.queued.open(self.transfers.last_ticket, name, wanted);
            self.ask_queue(self.transfers.last_ticket);
            self.transfers.last_ticket
        });
        self.shared.wake_before(command.caller.deadline);
        self.queued.join(id, command);
    }

    fn ask_queue(&mut self, id: u64) {
        let place = self.queued.places.get_mut(&id).expect("it is open");
        place.renew_at = None;
        let (slot, call) = (place.slot, Verb::Queue.call(&[&place.name, &place.wanted]));
        self.send_step(id, slot, false, &call);
    }

    /// A call of `QUEUE` has its outcome.
    pub(super) fn take_queue_answer(&mut self, Step { ticket: id, outcome, value, .. }: &Step) {
        match outcome {
            _ if value == FREE => self.take_turn(*id),
            Outcome::Applied(applied) if value.starts_with(WAITING) => {
                let renew_at = self.shared.now + pause_of(value);
                self.queued.expect(*id, applied.number, renew_at);
                self.shared.wake_before(renew_at);
                if !value.starts_with(OVERDUE) {
                    self.extend_patience(*id);
                }
            }
            _ => self.poll_instead(*id),
        }
    }

    /// A lock whose holder is at work is outwaited like a long call.
    fn extend_patience(&mut self, id: u64) {
        let deadline = self.shared.now + Micros(self.shared.options.operation_timeout.0 / 2);
        let place = self.queued.places.get_mut(&id).filter(|_| self.shared.outwaits_long_calls);
        for command in place.into_iter().flat_map(|it| &mut it.commands) {
            command.caller.deadline = deadline.max(command.caller.deadline);
        }
    }

    pub(super) fn take_turn(&mut self, id: u64) {
        self.extend_patience(id);
        let Place { name, slot, mut commands, .. } = self.queued.close(id);
        let last_call = self.shared.now + self.last_call();
        let late: Vec<_> = commands.extract_if(.., |it| it.caller.deadline <= last_call).collect();
        self.reject_all(&late, Rejection::SlotMoving);
        match commands.last() {
            Some(last) => self.queued.in_use.push(InUse { name, slot, ticket: last.caller.ticket }),
            None => self.leave_queue(name, slot),
        }
        self.shared.strays.extend(commands);
    }

    /// The group cannot give a place, as when its disks are full.
    fn poll_instead(&mut self, id: u64) {
        let Place { slot, commands, .. } = self.queued.close(id);
        let Some(asked) = self.channel_of(slot) else { return self.shared.strays.extend(commands) };
        let named = self.channels[asked].group;
        let refused = |stray| Misplaced { stray, asked, named, wanted: Vec::new() };
        self.shared.misplaced.extend(commands.into_iter().map(refused));
        self.send_on();
    }

    /// Gives up the places whose commands are answered. No command is on its way to a channel.
    pub(super) fn leave_used_places(&mut self) {
        for place in std::mem::take(&mut self.queued.in_use) {
            if self.channel_of(place.slot).is_some_and(|it| self.channels[it].carries(place.ticket))
            {
                self.queued.in_use.push(place);
            } else {
                self.leave_queue(place.name, place.slot);
            }
        }
    }

    fn leave_queue(&mut self, name: [u8; 8], slot: Slot) {
        self.send_step(UNAWAITED, slot, false, &Verb::Leave.call(&[&name]));
    }

    /// Rejects the commands that have waited too long, and renews the places of the others.
    pub(super) fn expire_places(&mut self) {
        let late = self.queued.take_late(self.shared.now);
        self.reject_all(&late, Rejection::SlotMoving);
        for id in self.queued.places.keys().copied().collect::<Vec<_>>() {
            let Place { commands, renew_at, .. } = &self.queued.places[&id];
            let Some(deadline) = commands.iter().map(|it| it.caller.deadline).min() else {
                self.take_turn(id);
                continue;
            };
            self.shared.wake_before(deadline);
            match *renew_at {
                Some(at) if at <= self.shared.now => self.ask_queue(id),
                Some(at) => self.shared.wake_before(at),
                None => {}
            }
        }
    }
}
