//! Runs the coordinator of one transaction across groups in the gateway: sends its steps, and converts its failures.

use std::rc::Rc;

use sunstar_base::{GroupId, Micros, Slot, Time, WallTime};
use sunstar_client::Rejection;
use sunstar_kv::{Rehearsal, Setting, Situation};
use sunstar_txn::coordinator::{Buffer, Coordinator, Event, Failure as Cause, Host, Method, Start};
use sunstar_txn::rehearsal::{Bodies, Cue};
use sunstar_txn::{Answer, Keepers, SlotRanges, Transaction, Unfinished};

use super::coordination::Coordination;
use super::legacy::SizeProbes;
use crate::plan::{Step, Steps};
use crate::planted::{PlantedBug, is_planted};
use crate::protocol::{
    Answered, Charge, Code, Failure, Refusal, Rope, Shared, UNANSWERED, UNREADABLE,
};

/// A transaction across groups, from its first attempt until its last lock is released.
#[derive(Debug)]
pub(crate) struct Commit {
    shared: Rc<Coordination>,
    machine: Coordinator<Rope, Failure>,
    /// The rehearsal of the current attempt, with the charge for its memory.
    rehearsal: Option<(Rehearsal, Charge)>,
    /// Present once the transaction prepares runs of slots in a cluster of version 4, whose commits have limits.
    probes: Option<SizeProbes>,
    /// The size in bytes of all receipts that prepared slots have returned so far.
    collected: usize,
    /// The groups in which the primary slot should be; empty if any will do.
    homes: Vec<GroupId>,
}

/// Whose work a transaction does.
#[derive(Debug)]
pub(crate) enum Whose {
    One,
    /// The work of one blocked client, which has waited since this time.
    Woken(WallTime),
    Several,
    /// The work of several clients that need not share a key. All of them need these groups.
    Strangers(Vec<GroupId>),
}

/// The gateway, as the coordinator sees it during one event.
struct GatewayHost<'a, 'b> {
    shared: &'a Coordination,
    homes: &'a [GroupId],
    steps: &'a mut Steps<'b>,
    rehearsal: &'a mut Option<(Rehearsal, Charge)>,
}

impl Commit {
    /// Begins a commit. `call`: the head with its sources, and the work. `slots`: the known ones, and any required primary.
    pub(crate) fn begin(
        shared: Rc<Coordination>,
        call: (Vec<u8>, Rope),
        slots: (&[Slot], Option<Slot>),
        (method, whose): (Method, Whose),
        steps: &mut Steps<'_>,
    ) -> Self {
        let (since, is_woken) = match whose {
            Whose::Woken(since) => (since, true),
            _ => (shared.next_since(steps.now, steps.wall), false),
        };
        let is_shared = matches!(whose, Whose::Several | Whose::Strangers(_));
        let how = Start { since, method, is_woken, is_shared };
        let homes = if let Whose::Strangers(common) = whose { common } else { Vec::new() };
        let mut rehearsal = None;
        let mut host =
            GatewayHost { shared: &shared, homes: &homes, steps, rehearsal: &mut rehearsal };
        let machine = Coordinator::begin(call, slots, how, &mut host);
        Self { shared, machine, rehearsal, probes: None, collected: 0, homes }
    }

    /// Finishes the transaction of a gateway or a client that may be gone.
    pub(crate) fn take_over(
        shared: Rc<Coordination>,
        left: Unfinished,
        steps: &mut Steps<'_>,
    ) -> Self {
        let mut host = GatewayHost { shared: &shared, homes: &[], steps, rehearsal: &mut None };
        let machine = Coordinator::take_over(left, &mut host);
        Self { shared, machine, rehearsal: None, probes: None, collected: 0, homes: Vec::new() }
    }

    /// Takes the outcome of a step. Returns the transaction's reply, exactly once, when that is known.
    pub(crate) fn take(
        &mut self,
        slot: Slot,
        mut outcome: Answered,
        steps: &mut Steps<'_>,
    ) -> Option<Answered> {
        let is_receipt =
            matches!(outcome.as_deref().ok().and_then(Answer::read), Some(Answer::Receipt(_)));
        // A rehearsal keeps no receipt, and charges the budget itself for what it does keep.
        if is_receipt && self.rehearsal.is_none() {
            outcome = outcome.and_then(|receipt| steps.collect(receipt, &mut self.collected));
        }
        if let Some(probes) = &mut self.probes {
            outcome = outcome.and_then(|answer| probes.take(slot, answer));
        } else if !steps.rules.commits_without_limits()
            && outcome.as_deref().ok().and_then(Answer::read) == Some(Answer::NeedsRuns)
        {
            self.probes = Some(SizeProbes::default());
        }
        let Self { shared, homes, rehearsal, .. } = self;
        let mut host = GatewayHost { shared, homes, steps, rehearsal };
        let result = self.machine.take(slot, outcome.map_err(cause_of), &mut host);
        self.rehearsal.take_if(|_| !self.machine.needs_rehearsal());
        let result = result?;
        let rehearsal = self.rehearsal.take().filter(|_| result.is_ok());
        let (runaways, notes) = (&self.shared.runaways, &mut steps.script_notes);
        let own = rehearsal.and_then(|(it, _)| runaways.take_reply(it, steps.now, notes));
        Some(own.map_or(result.map_err(failure_of), |own| {
            own.map(Into::into).map_err(Failure::of_error)
        }))
    }

    pub(crate) fn check_invariants(&self) {
        self.machine.check_invariants();
    }

    /// Releases the transaction's locks if it needs a group that now seems down.
    pub(crate) fn review_outages(&mut self, steps: &mut Steps<'_>) {
        let Self { shared, homes, rehearsal, .. } = self;
        let mut host = GatewayHost { shared, homes, steps, rehearsal };
        self.machine.review_outages(&mut host);
    }

    /// Whether the transaction has no locks, and waits for a group that seems down.
    pub(crate) fn is_stalled(&self) -> bool {
        self.machine.is_stalled()
    }

    /// Whether the transaction is in its first attempt, and has had to wait for nothing.
    pub(crate) const fn is_prompt(&self) -> bool {
        self.machine.is_prompt()
    }

    /// Ends the transaction without an effect, unless its commit was sent. Returns whether it has.
    pub(crate) fn maybe_abandon(&mut self, steps: &mut Steps<'_>) -> bool {
        let Self { shared, homes, rehearsal, .. } = self;
        let mut host = GatewayHost { shared, homes, steps, rehearsal };
        self.machine.maybe_abandon(&mut host)
    }

    /// Lets a stalled transaction make no further attempt.
    pub(crate) fn give_up(&mut self) {
        self.machine.give_up();
    }

    /// Whether further work may join the transaction, because it has no locks and is about to begin again.
    pub(crate) const fn is_yielding(&self) -> bool {
        self.machine.is_yielding()
    }

    /// Replaces the transaction's call after more clients have joined.
    pub(crate) fn extend(&mut self, call: (Vec<u8>, Rope), slots: &[Slot]) {
        self.machine.extend(call, slots);
    }

    /// Whether the transaction has ended, and its keys are unlocked.
    pub(crate) const fn has_released(&self) -> bool {
        self.machine.has_released()
    }

    /// Whether only the record of the transaction's decision is left to remove.
    pub(crate) const fn is_forgetting(&self) -> bool {
        self.machine.is_forgetting()
    }
}

fn cause_of(failure: Failure) -> Cause<Failure> {
    if failure == UNANSWERED {
        Cause::Uncertain(failure)
    } else if failure.is_unknown_call() || failure.code() == Code::Malformed {
        Cause::TooOld
    } else {
        Cause::Refused(failure)
    }
}

fn failure_of(cause: Cause<Failure>) -> Failure {
    match cause {
        Cause::Refused(failure) | Cause::Uncertain(failure) => failure,
        Cause::TooOld => Refusal::NoCommit.into(),
        Cause::Unreadable => UNREADABLE,
        Cause::Held => Refusal::Locked.into(),
        Cause::Endless => Refusal::Endless.into(),
        Cause::Unshared => Refusal::Unshared.into(),
        Cause::TimedOut => Failure::Rejected(Rejection::TimedOut),
    }
}

impl Host<Rope> for GatewayHost<'_, '_> {
    fn now(&self) -> Time {
        self.steps.now
    }

    fn patience(&self) -> Micros {
        self.shared.timeout
    }

    fn nonce(&mut self) -> u64 {
        self.shared.nonce(self.steps.wall)
    }

    fn choose_home(&self, slots: &[Slot]) -> Slot {
        let is_fit = |slot: &Slot| self.homes.contains(&self.steps.view.group_of(*slot));
        let fit: Vec<_> = slots.iter().copied().filter(is_fit).collect();
        let is_free = fit.is_empty() || is_planted(PlantedBug::PrimaryOfStranger);
        self.shared.most_contested(if is_free { slots } else { &fit })
    }

    fn pause(&mut self, longest: Micros) -> Micros {
        self.shared.pause(longest)
    }

    fn send(&mut self, pause: Micros, slot: Slot, call: Rope) {
        self.steps.send_after(pause, Step { slot, part: 0 }, call, false);
    }

    fn read(&mut self, pause: Micros, slot: Slot, call: Rope) {
        self.steps.send_after(pause, Step { slot, part: 0 }, call, true);
    }

    fn range_starts(&self) -> Vec<Slot> {
        let ranges = self.steps.view.map.ranges();
        ranges.into_iter().filter_map(|(first, ..)| Slot::new(first)).collect()
    }

    fn draft(&mut self, call: &Rope, keepers: Option<&Keepers>) -> Option<Bodies> {
        call.with_flat(|call| sunstar_kv::draft(call, keepers))
    }

    fn prepares_groups(&self) -> bool {
        self.steps.rules.prepares_groups()
    }

    fn begin_rehearsal(&mut self, call: &Rope, it: &Transaction, ranges: Option<&SlotRanges>) {
        let &mut Steps { string_max, call_max, rules, .. } = self.steps;
        let setting = Setting {
            nonce: it.nonce,
            home: it.home,
            ranges: ranges.cloned(),
            string_max,
            call_max,
            rules,
            cache: self.shared.cache.clone(),
        };
        let rehearsal = Rehearsal::new(call.with_flat(<[u8]>::to_vec), setting);
        *self.rehearsal = Some((rehearsal, Charge::default()));
    }

    fn rehearse(&mut self, receipts: Bodies, has_locks: bool) -> Cue {
        let (rehearsal, charge) = self.rehearsal.as_mut().expect("it has begun");
        let &mut Steps { now, room, .. } = self.steps;
        if self.shared.runaways.maybe_kill(rehearsal, now) {
            return Cue::Done;
        }
        let cue = rehearsal.resume(receipts, Situation { now, has_locks, room });
        *charge = self.shared.charge.another(rehearsal.memory());
        self.shared.charge_cache();
        if matches!(cue, Cue::Done) {
            self.shared.count(|it| it.reads += 1);
        }
        cue
    }

    fn has_rehearsal_failed(&self) -> bool {
        self.rehearsal.as_ref().is_some_and(|(it, _)| it.has_failed())
    }

    fn receipts_max(&self) -> Option<usize> {
        // That is about a MiB. The simulator shortens calls, and so treats small replies like large ones.
        self.steps.rules.has_rehearsals().then_some(self.steps.call_max / 3)
    }

    fn end_rehearsal(&mut self, has_committed: bool) -> Bodies {
        self.rehearsal.as_mut().map(|(it, _)| it.release(has_committed)).unwrap_or_default()
    }

    fn seems_down(&self, slot: Slot) -> bool {
        self.steps.outages.has_slot(self.steps.view, slot)
    }

    fn meets_locks_by_chance(&self) -> bool {
        // Only strangers restrict the primary slot.
        !self.homes.is_empty()
    }

    fn has_outages(&self) -> bool {
        !self.steps.outages.is_empty()
    }

    fn group_of(&self, slot: Slot) -> u32 {
        self.steps.view.group_of(slot).0
    }

    fn date(&self) -> u64 {
        self.shared.date(self.steps.now).map_or(0, |date| date.0 / 1_000)
    }

    fn fence_of(&self, slot: Slot) -> u64 {
        self.shared.fences.borrow().get(&slot).copied().unwrap_or(0)
    }

    fn note(&mut self, event: Event) {
        match event {
            Event::Committed => self.shared.count(|it| it.committed += 1),
            Event::Aborted => self.shared.count(|it| it.conflicts += 1),
            Event::Dated(millis, sent) => self.shared.note_date(millis, sent, self.steps.now),
            Event::Met(slot) => self.shared.note_conflict(slot),
            Event::Fenced(slot, 0) => _ = self.shared.fences.borrow_mut().remove(&slot),
            Event::Fenced(slot, fence) => _ = self.shared.fences.borrow_mut().insert(slot, fence),
            Event::Resolved => self.shared.count(|it| it.resolved += 1),
        }
    }
}

impl Buffer for Rope {
    type Piece = Shared;

    fn share(piece: &Shared, part: &[u8]) -> Shared {
        piece.share(part)
    }

    fn size(&self) -> usize {
        self.len()
    }

    fn add_bytes(&mut self, bytes: &[u8]) {
        self.end().extend_from_slice(bytes);
    }

    fn add_piece(&mut self, piece: &Shared) {
        self.push(piece.clone());
    }

    fn add_all(&mut self, other: &Self) {
        self.append(other);
    }
}
