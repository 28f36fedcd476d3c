//! Which channel a command takes, and where it waits while there is none.
//!
//! ```text
//!   submit ─▶ slot ─▶ detour, else map ─▶ channel ─────▶ …
//!               ▲          │
//!               │          ├ slot on its way: waits in its detour for a pause to end
//!               │          └ no group known:  waits in `unmapped` for a map
//!               └── strays, at the next poll ◀── a channel certainly did not execute it
//! ```

use std::slice;

use sunstar_base::{GroupId, Micros, Slot};
use sunstar_txn::Step;
use sunstar_wire::client::OperationKind;

use super::Core;
use crate::api::{Evidence, Outcome, Rejection};
use crate::core::detours::{Turn, take_late};
use crate::core::fields::Fields;
use crate::core::planted::{PlantedBug, is_planted};
use crate::core::shared::Misplaced;
use crate::core::stray::{Caller, Stray};

/// More than a round trip to most clusters.
const LAST_CALL_MAX: Micros = Micros::from_millis(500);

impl Core {
    /// Stages a command, or an atomic batch of several, with the channel of its slot, or keeps it until
    /// that is known. `caller`: of the first.
    pub(super) fn route(&mut self, slot: Slot, commands: &[Fields<'_>], caller: Caller) {
        if caller.follows
            && !(is_planted(PlantedBug::PipelinePassesHold)
                && (self.detours.has_waiting() || !self.queued.is_empty()))
        {
            self.follow_or_park(slot, &commands[0], caller);
        } else if !self.queued.is_empty()
            && let Some(place) = self.queued.ahead_of(caller.stream, slot)
            && !passes_locks(&commands[0])
            && !is_planted(PlantedBug::PipelinePassesHold)
        {
            self.queued.join(place, Stray::new(commands, caller));
        } else if self.unmapped_slots.contains(&slot) {
            self.await_map(Stray::new(commands, caller));
        } else if self.detours.is_paused(slot, self.shared.now)
            && !(is_planted(PlantedBug::PipelinePassesHold) && self.detours.has_waiting())
        {
            if caller.deadline <= self.shared.now + self.last_call() {
                return self.reject(&Stray::new(commands, caller), Rejection::SlotMoving);
            }
            let resume_at = self.detours.hold(slot, Stray::new(commands, caller));
            self.shared.wake_before(resume_at.min(caller.deadline));
        } else if let Some(position) = self.channel_of(slot) {
            self.channels[position].stage(commands, caller, &mut self.shared);
            self.queue(position);
        } else {
            self.await_map(Stray::new(commands, caller));
        }
    }

    /// The same for a new command. The steps of a transaction end holds, so they do not wait like those that met one.
    #[inline]
    pub(super) fn route_new(&mut self, slot: Slot, command: &Fields<'_>, caller: Caller) {
        if self.detours.has_waiting()
            && passes_locks(command)
            && let Some(position) = self.channel_of(slot)
        {
            self.channels[position].stage(slice::from_ref(command), caller, &mut self.shared);
            return self.queue(position);
        }
        self.route(slot, slice::from_ref(command), caller);
    }

    /// Routes what came back from a channel, and what waited for the end of a pause.
    pub(super) fn route_strays(&mut self) {
        let resume_at = self.detours.release(self.shared.now, &mut self.shared.strays);
        if let Some(time) = resume_at {
            self.shared.wake_before(time);
        }
        if self.shared.strays.is_empty() {
            return;
        }
        let mut strays = std::mem::take(&mut self.shared.strays);
        // Commands of about the same age share a frame, which has one deadline.
        strays.sort_by_key(|stray| (stray.caller.serial, stray.caller.deadline));
        for stray in strays {
            self.route(stray.slot(), &stray.fields(), stray.caller);
        }
    }

    /// Sends on what came back because the group asked does not serve the slot: to the group that
    /// was named, unless an earlier answer or a newer map has turned the slot already.
    pub(super) fn send_on(&mut self) {
        for Misplaced { stray, asked, named, wanted } in std::mem::take(&mut self.shared.misplaced)
        {
            let slot = stray.slot();
            self.shared.counters.rerouted += stray.len() as u64;
            if !wanted.is_empty() {
                self.enqueue(stray, wanted);
            } else if self.channel_of(slot) != Some(asked) {
                self.shared.strays.push(stray);
            } else if let Some(named) = self.listed_channel(named) {
                let turn = Turn { asked, named, mapped: self.mapped_channel(slot) };
                self.shared.map_stale |=
                    self.detours.turn(slot, turn, self.shared.now, &mut self.shared.random);
                self.shared.strays.push(stray);
            } else {
                let waiting = self.detours.forget(slot);
                self.shared.strays.extend(waiting);
                self.await_map(stray);
            }
        }
    }

    /// A newer map than was known: what the groups said before counts no more.
    pub(super) fn forget_detours(&mut self) {
        let waiting = self.detours.clear();
        self.shared.strays.extend(waiting);
    }

    /// Settles what waits for a channel and ran out of time.
    pub(super) fn expire_strays(&mut self) {
        let now = self.shared.now;
        let mut late = Vec::new();
        let resume_at = self.detours.expire(now, &mut late);
        self.reject_all(&late, Rejection::SlotMoving);
        late.clear();
        let mapped_by = take_late(&mut self.unmapped, now, &mut late);
        if self.unmapped.is_empty() {
            self.unmapped_slots.clear();
        }
        self.reject_all(&late, Rejection::Unreachable);
        for time in [resume_at, mapped_by].into_iter().flatten() {
            self.shared.wake_before(time);
        }
    }

    /// Settles what waits for a channel: the client ends.
    pub(super) fn reject_strays(&mut self) {
        self.forget_detours();
        let mut strays = std::mem::take(&mut self.shared.strays);
        strays.append(&mut self.unmapped);
        strays.extend(
            std::mem::take(&mut self.queued).places.into_values().flat_map(|it| it.commands),
        );
        self.reject_all(&strays, Rejection::Closed);
    }

    /// The channel of the group to be asked for `slot`, as far as is known.
    pub(super) fn channel_of(&self, slot: Slot) -> Option<usize> {
        self.detours.channel_of(slot).or_else(|| self.mapped_channel(slot))
    }

    /// That group.
    #[doc(hidden)]
    #[inline]
    pub fn group_of(&self, slot: Slot) -> Option<GroupId> {
        self.channel_of(slot).map(|position| self.channels[position].group)
    }

    fn mapped_channel(&self, slot: Slot) -> Option<usize> {
        self.shared.routing.as_ref()?.channel_of(slot)
    }

    /// The channel of a group that the newest map lists.
    fn listed_channel(&self, group: GroupId) -> Option<usize> {
        let position = *self.by_group.get(&group)?;
        self.channels[position].is_listed().then_some(position)
    }

    fn await_map(&mut self, stray: Stray) {
        self.shared.map_stale = true;
        self.shared.wake_before(stray.caller.deadline);
        if self.shared.options.in_order {
            self.unmapped_slots.insert(stray.slot());
        }
        self.unmapped.push(stray);
    }

    /// How much patience must be left for another attempt at a slot on its way: one that is under
    /// way when patience ends leaves a doubt where there was none.
    pub(super) fn last_call(&self) -> Micros {
        LAST_CALL_MAX.min(Micros(self.shared.options.operation_timeout.0 / 8))
    }

    pub(super) fn reject_all(&mut self, strays: &[Stray], reason: Rejection) {
        for stray in strays {
            self.reject(stray, reason);
        }
    }

    fn reject(&mut self, stray: &Stray, reason: Rejection) {
        for caller in stray.callers() {
            let outcome = Outcome::Rejected(reason);
            self.shared.completions.failed(caller.ticket, outcome, Evidence::default());
        }
    }
}

fn passes_locks(command: &Fields<'_>) -> bool {
    command.kind == OperationKind::Call && Step::passes_holds(command.value)
}
