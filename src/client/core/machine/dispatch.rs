//! Routes commands to their group's channel, and queues those that cannot be routed yet.
//!
//! ```text
//!   submit ─▶ slot ─▶ redirect, or map ─▶ channel ─────▶ …
//!               ▲          │
//!               │          ├ migrating slot:  waits for the redirect's pause to end
//!               │          └ no group known:  waits in `awaiting_map` for a map
//!               └── rerouted at the next poll ◀── a channel certainly did not execute it
//! ```

use std::ops::Range;
use std::slice;

use sunstar_base::limits::CLIENT_FRAME_BODY_MAX;
use sunstar_base::{GroupId, Micros, NodeId, Slot, Time};
use sunstar_txn::Step;
use sunstar_wire::client::OperationKind;
use sunstar_wire::retries::Timeout;

use super::Core;
use crate::api::{Applied, Completion, Outcome, Rejection};
use crate::core::redirects::{Redirect, take_expired};
use crate::core::shared::MisroutedCommand;
use crate::core::unrouted::{Caller, UnroutedCommand};
use crate::core::wire_fields::WireFields;

/// A command is retried only if enough of its timeout is left for a reply. This caps that margin, and exceeds a round
/// trip to most clusters.
const TIME_NEEDED_FOR_RETRY_MAX: Micros = Micros::from_millis(500);

impl Core {
    /// Stages a command or atomic batch on its slot's channel, or queues it until it can be routed. `caller` belongs to
    /// the first command.
    pub(super) fn route(&mut self, slot: Slot, commands: &[WireFields<'_>], caller: Caller) {
        if caller.follows_previous {
            self.chain_or_park(slot, &commands[0], caller);
        } else if !self.lock_waiters.is_empty()
            && let Some(entry_id) = self.lock_waiters.find_by_stream(caller.order_stream, slot)
            && !bypasses_locks(&commands[0])
        {
            self.lock_waiters.add_command(entry_id, UnroutedCommand::new(commands, caller));
        } else if self.unmapped_slots.contains(&slot) {
            self.defer_until_new_map(UnroutedCommand::new(commands, caller));
        } else if self.redirects.is_paused(slot, self.shared.now) {
            if caller.deadline <= self.shared.now + self.min_time_to_retry() {
                return self.reject_command(
                    &UnroutedCommand::new(commands, caller),
                    Rejection::SlotMoving,
                );
            }
            let resume_at =
                self.redirects.pause_command(slot, UnroutedCommand::new(commands, caller));
            self.shared.schedule_wakeup(resume_at.min(caller.deadline));
        } else if let Some(position) = self.channel_for_slot(slot) {
            self.channels[position].stage(commands, caller, &mut self.shared);
            self.mark_channel_dirty(position);
        } else {
            self.defer_until_new_map(UnroutedCommand::new(commands, caller));
        }
    }

    /// Routes a new command. A two-phase commit request is sent even while the slot's other commands are backing off,
    /// because it is what releases the slot's locks.
    #[inline]
    pub(super) fn route_new_command(
        &mut self,
        slot: Slot,
        command: &WireFields<'_>,
        caller: Caller,
    ) {
        if self.redirects.has_paused_commands()
            && bypasses_locks(command)
            && let Some(position) = self.channel_for_slot(slot)
        {
            self.channels[position].stage(slice::from_ref(command), caller, &mut self.shared);
            return self.mark_channel_dirty(position);
        }
        self.route(slot, slice::from_ref(command), caller);
    }

    /// Routes the commands that are waiting to be rerouted, including those whose back-off after a redirect has ended.
    pub(super) fn route_pending(&mut self) {
        let unrouted = &mut self.shared.unrouted_commands;
        if let Some(time) = self.redirects.resume_paused_commands(self.shared.now, unrouted) {
            self.shared.schedule_wakeup(time);
        }
        if self.shared.unrouted_commands.is_empty() {
            return;
        }
        let mut unrouted = std::mem::take(&mut self.shared.unrouted_commands);
        // Sort the commands so that each frame, which has a single deadline, holds commands of about the same age.
        unrouted.sort_by_key(|command| (command.caller.submit_order, command.caller.deadline));
        for command in unrouted {
            self.route(command.slot(), &command.fields(), command.caller);
        }
    }

    /// Forwards commands that were sent to the wrong group. They follow the redirect, unless an earlier redirect or a
    /// newer map has already changed the slot's target.
    pub(super) fn forward_redirected(&mut self) {
        let redirected = std::mem::take(&mut self.shared.redirected_commands);
        for MisroutedCommand { command, source_channel, target, blocking_lock } in redirected {
            let slot = command.slot();
            self.shared.counters.rerouted += command.len() as u64;
            if !blocking_lock.is_empty() {
                self.wait_for_lock(command, blocking_lock);
            } else if self.channel_for_slot(slot) != Some(source_channel) {
                self.shared.unrouted_commands.push(command);
            } else if let Some(target_channel) = self.channel_of_group(target) {
                self.record_redirect(slot, source_channel, target_channel);
                self.shared.unrouted_commands.push(command);
            } else {
                let waiting = self.redirects.remove_redirect(slot);
                self.shared.unrouted_commands.extend(waiting);
                self.defer_until_new_map(command);
            }
        }
    }

    pub(super) fn record_redirect(
        &mut self,
        slot: Slot,
        source_channel: usize,
        target_channel: usize,
    ) {
        let map_owner = self.mapped_channel_for_slot(slot);
        let redirect = Redirect { source_channel, target_channel, map_owner };
        self.shared.map_stale |=
            self.redirects.record(slot, redirect, self.shared.now, &mut self.shared.random);
    }

    /// Discards all slot redirects, which a newer map supersedes, and requeues their paused commands.
    pub(super) fn clear_redirects(&mut self) {
        let waiting = self.redirects.clear(self.shared.now);
        self.shared.unrouted_commands.extend(waiting);
    }

    /// Rejects the commands that timed out while waiting to be routed.
    pub(super) fn expire_unrouted(&mut self) {
        let now = self.shared.now;
        let mut expired = Vec::new();
        let resume_at = self.redirects.expire(now, &mut expired);
        self.reject_commands(&expired, Rejection::SlotMoving);
        expired.clear();
        let mapped_by = take_expired(&mut self.awaiting_map, now, &mut expired);
        if self.awaiting_map.is_empty() {
            self.unmapped_slots.clear();
        }
        self.reject_commands(&expired, Rejection::Unreachable);
        for time in [resume_at, mapped_by].into_iter().flatten() {
            self.shared.schedule_wakeup(time);
        }
    }

    /// Rejects all commands that are waiting to be routed, because the client is closing.
    pub(super) fn reject_unrouted(&mut self) {
        self.clear_redirects();
        let mut unrouted = std::mem::take(&mut self.shared.unrouted_commands);
        unrouted.append(&mut self.awaiting_map);
        let waiters = std::mem::take(&mut self.lock_waiters).entries.into_values();
        unrouted.extend(waiters.flat_map(|it| it.commands));
        self.reject_commands(&unrouted, Rejection::Closed);
    }

    /// Queues a completion again, which the caller has taken and held back. Its value is `buffer[value]`.
    #[doc(hidden)]
    pub fn complete_again(
        &mut self,
        completion: Completion<'static>,
        buffer: Vec<u8>,
        value: Range<usize>,
    ) {
        let Completion { ticket, outcome, evidence } = completion;
        let is_long = value.len() > CLIENT_FRAME_BODY_MAX;
        let completions = &mut self.shared.completions;
        if let Outcome::Applied(Applied { effect, number, .. }) = outcome {
            completions.push_with_buffer(
                ticket,
                (effect, number),
                evidence,
                buffer,
                value,
                is_long,
            );
        } else {
            completions.fail(ticket, outcome, evidence);
        }
    }

    /// Returns the channel that `slot` is routed to, by a redirect or else by the shard map.
    pub(super) fn channel_for_slot(&self, slot: Slot) -> Option<usize> {
        self.redirects.channel_for_slot(slot).or_else(|| self.mapped_channel_for_slot(slot))
    }

    /// Returns the group that commands for `slot` are currently sent to.
    #[doc(hidden)]
    #[inline]
    pub fn group_of(&self, slot: Slot) -> Option<GroupId> {
        self.channel_for_slot(slot).map(|position| self.channels[position].group)
    }

    /// Returns how long a write to `slot` usually takes, or `None` before the first write to its group.
    #[doc(hidden)]
    pub fn usual_write_latency(&self, slot: Slot) -> Option<Micros> {
        self.channels[self.channel_for_slot(slot)?].usual_write_latency()
    }

    /// Returns whether a command for `slot` may have had to follow its move since `time`.
    #[doc(hidden)]
    pub fn may_have_moved_since(&self, slot: Slot, time: Time) -> bool {
        self.redirects.may_have_moved_since(slot, time)
    }

    /// Returns the round trip to `node`, as measured when the client last connected to it.
    #[doc(hidden)]
    pub fn round_trip_to(&self, node: NodeId) -> Option<Micros> {
        self.shared.round_trip_time(node)
    }

    fn mapped_channel_for_slot(&self, slot: Slot) -> Option<usize> {
        self.shared.routing.as_ref()?.channel_for_slot(slot)
    }

    /// The channel of a group that the newest map lists.
    pub(super) fn channel_of_group(&self, group: GroupId) -> Option<usize> {
        let position = *self.channel_by_group.get(&group)?;
        self.channels[position].is_group_in_map().then_some(position)
    }

    fn defer_until_new_map(&mut self, command: UnroutedCommand) {
        self.shared.map_stale = true;
        self.shared.schedule_wakeup(command.caller.deadline);
        if self.shared.options.in_order {
            self.unmapped_slots.insert(command.slot());
        }
        self.awaiting_map.push(command);
    }

    /// Returns how long before its deadline a command for a migrating slot stops being retried. A later retry could
    /// time out in flight, and the caller would get "outcome unknown" instead of "not executed".
    pub(super) fn min_time_to_retry(&self) -> Micros {
        TIME_NEEDED_FOR_RETRY_MAX.min(Micros(self.shared.options.operation_timeout.0 / 8))
    }

    pub(super) fn reject_commands(&mut self, unrouted: &[UnroutedCommand], reason: Rejection) {
        for command in unrouted {
            self.reject_command(command, reason);
        }
    }

    fn reject_command(&mut self, command: &UnroutedCommand, reason: Rejection) {
        if matches!(reason, Rejection::SlotMoving | Rejection::Unreachable) {
            Timeout::Command.count();
        }
        for caller in command.callers() {
            self.shared.completions.reject(caller.ticket, reason);
        }
    }
}

fn bypasses_locks(command: &WireFields<'_>) -> bool {
    command.kind == OperationKind::Call && Step::passes_holds(command.value)
}
