//! Imports slots: a group's leader fetches the slots that an epoch assigns to its group.
//!
//! ```text
//!  Arriving ── Pull(next) ──▶ old owner's leader
//!           ◀── piece ────── through our log ── next + 1 … ── the last of a frozen source ──▶ Served ── Taken ──▶
//! ```
//!
//! The leader asks for the piece that the state says is missing, so nothing here need outlive it:
//! the next leader asks again. So does this one if there is no answer for a while (`source`), unless the
//! old owner has queued the slot (`turns`).
//!
//! A slot is asked for only once capacity is reserved for it (`room`), and the old owner freezes no slot without that.
//! A slot that is frozen already, even for an earlier leader, is fetched at once and in any case.

use std::collections::BTreeSet;

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{GroupId, Index, Slot, Time};
use sunstar_kv::{Import, PieceAddress, SlotState};
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Message, Order};

use super::effects::MoveEffects;
use super::pace::SmallChunkCounter;
use super::pull::{FetchStep, RECHECK_DELAY, SlotFetch};
use super::room::Budget;
use super::source::SourceGroup;
use super::state::{HandoverVerdict, NO_GROUP, runs_of, slots_of};
use super::view::View;
use crate::planted::{PlantedBug, is_planted};

/// The maximum number of slots fetched concurrently: for large slots, and for small slots.
const FETCHES_MAX: (usize, usize) = (32, 128);

#[derive(Debug, Default)]
pub(crate) struct SlotImporter {
    /// The slots being fetched: at most `FETCHES_MAX`, plus any that are frozen at their source.
    fetches: VecMap<Slot, SlotFetch>,
    /// The groups from which slots were fetched.
    sources: VecMap<GroupId, SourceGroup>,
    small_chunks: SmallChunkCounter,
    /// The last slot whose fetch was started, for round-robin scheduling.
    cursor: Slot,
    /// The source groups that did not answer for some slot, because they are down or do not have it.
    silent_sources: VecSet<GroupId>,
    /// The slots that `silent_sources` have since offered. Their other slots are not fetched, so as not to block the rest.
    offered_slots: BTreeSet<Slot>,
}

impl View<'_> {
    /// Whether the group goes straight to the newest map, as it does from version 2 of the cluster on.
    pub(super) fn skips_epochs(self) -> bool {
        self.machine.rules().skips_epochs() && !is_planted(PlantedBug::EpochsOneByOne)
    }

    /// Returns those of `slots` whose freeze in epoch `number` has this `verdict`.
    pub(super) fn slots_with_verdict(
        self,
        slots: &[SlotRun],
        number: u64,
        verdict: HandoverVerdict,
    ) -> Vec<SlotRun> {
        let has_it =
            |slot: &Slot| self.slots.handover_verdict(*slot, number, self.machine) == verdict;
        runs_of(slots_of(slots).filter(has_it).map(|slot| (slot, self.group)))
    }
}

impl SlotImporter {
    /// Asks for missing chunks, and tells the source groups which slots have arrived.
    pub(super) fn step(&mut self, view: View<'_>, now: Time, effects: &mut MoveEffects) {
        self.report_finished(view, effects);
        self.start_fetches(view);
        let crowded = view.slots.arriving_slots().len() > self.fetches.len();
        let mut room = view.resources.capacity;
        let mut yielding = Vec::new();
        for (&slot, pull) in &mut self.fetches {
            let SlotState::Arriving(arrival) = view.machine.slot_state(slot) else { continue };
            let source = self.sources.entry(pull.from).or_default();
            advance_fetch(pull, source, view, (slot, arrival), &mut room, now, effects);
            if pull.is_overdue() {
                self.small_chunks.reset();
            }
            if crowded && pull.should_yield(now) {
                yielding.push(slot);
                self.silent_sources.extend(view.skips_epochs().then_some(pull.from));
            }
        }
        for slot in yielding {
            effects.wake(now + RECHECK_DELAY);
            self.fetches.remove(&slot);
        }
    }

    /// Records that `holder` offers `slots`, so that it awaits requests for them.
    pub(super) fn handle_offer(&mut self, holder: GroupId, slots: &[SlotRun], now: Time) {
        self.sources.entry(holder).or_default().record_message(now);
        for slot in slots_of(slots) {
            self.fetches.get_mut(&slot).into_iter().for_each(SlotFetch::reset_backoff);
        }
        if self.silent_sources.contains(&holder) {
            self.offered_slots.extend(slots_of(slots));
        }
    }

    pub(super) fn handle_queued(&mut self, slot: Slot, now: Time) {
        if let Some(pull) = self.fetches.get_mut(&slot) {
            self.sources.entry(pull.from).or_default().record_message(now);
            pull.mark_queued();
        }
    }

    /// Handles a slot chunk sent for the move of `epoch`, and proposes it if it is the requested one.
    pub(super) fn handle_chunk(
        &mut self,
        view: View<'_>,
        epoch: u64,
        bytes: &[u8],
        now: Time,
        effects: &mut MoveEffects,
    ) {
        let Ok(PieceAddress { slot, import_id, sequence, completes_slot, is_final }) =
            PieceAddress::parse(bytes)
        else {
            tracing::warn!(group = %view.group, "what came is no piece of a slot");
            return;
        };
        let Some(pull) = self.fetches.get_mut(&slot) else { return };
        if !view.slots.accepts_chunks(slot, epoch)
            || !pull.accept_chunk((import_id, sequence), bytes.len() as u64)
        {
            return;
        }
        let source = self.sources.entry(pull.from).or_default();
        source.record_message(now);
        source.record_latency(now.since(pull.asked_at));
        if !pull.is_overdue() {
            self.small_chunks.record(bytes.len());
        }
        pull.is_frozen |= is_final;
        pull.epoch = Some(epoch);
        effects.propose_with(&Order::Piece { epoch, bytes }, is_final);
        if completes_slot {
            effects.propose_with(&Order::Serve { epoch, slot, transfer: import_id }, true);
        }
    }

    /// Handles the source group's request to reserve `bytes` for a slot. The source sends nothing until they are reserved.
    pub(super) fn on_reserve(
        &mut self,
        view: View<'_>,
        slot: Slot,
        arrival: Index,
        bytes: u64,
        now: Time,
        effects: &mut MoveEffects,
    ) {
        let SlotState::Arriving(present) = view.machine.slot_state(slot) else { return };
        let Some(pull) = self.fetches.get_mut(&slot) else { return };
        let mut room = view.resources.capacity;
        let source = self.sources.entry(pull.from).or_default();
        source.record_message(now);
        if present.id == arrival && pull.try_reserve_more(bytes, &mut room) {
            advance_fetch(pull, source, view, (slot, present), &mut room, now, effects);
        }
    }

    /// Restarts a slot's import, because the source group's leader has no record of its earlier chunks.
    pub(super) fn restart_import(
        &self,
        view: View<'_>,
        slot: Slot,
        transfer_id: Index,
        effects: &mut MoveEffects,
    ) {
        let present = match view.machine.slot_state(slot) {
            SlotState::Arriving(present) if present.id == transfer_id => present,
            _ => return,
        };
        if let Some(pull) =
            self.fetches.get(&slot).filter(|_| present.next > 0 && !view.is_changing)
        {
            let epoch = view.slots.epoch();
            effects
                .propose_with(&Order::RestartArrival { epoch, slot, transfer_id }, pull.is_frozen);
        }
    }

    /// Fetches at once those of `slots` that have not arrived, whatever else is being fetched. The source group has
    /// frozen them, so no group serves them.
    pub(super) fn fetch_frozen(
        &mut self,
        view: View<'_>,
        slots: &[SlotRun],
        now: Time,
        effects: &mut MoveEffects,
    ) {
        for slot in slots_of(slots) {
            let SlotState::Arriving(arrival) = view.machine.slot_state(slot) else { continue };
            let from = view.slots.source_of(slot).expect("what arrives comes from somewhere");
            let pull = self.fetches.entry(slot).or_insert_with(|| SlotFetch::new(from));
            pull.is_frozen = true;
            pull.reset_backoff();
            let source = self.sources.entry(pull.from).or_default();
            source.record_message(now);
            advance_fetch(
                pull,
                source,
                view,
                (slot, arrival),
                &mut Budget::default(),
                now,
                effects,
            );
        }
    }

    fn report_finished(&mut self, view: View<'_>, effects: &mut MoveEffects) {
        let mut ended: VecMap<(GroupId, u64), Vec<(Slot, GroupId)>> = VecMap::new();
        self.fetches.retain(|&slot, pull| {
            let arrives = view.slots.arriving_slots().contains(&slot);
            if let Some(number) = pull.epoch.filter(|_| !arrives) {
                ended.entry((pull.from, number)).or_default().push((slot, view.group));
            }
            arrives && view.slots.source_of(slot) == Some(pull.from)
        });
        for (freeze, slots) in ended {
            send_verdicts(view, freeze, &runs_of(slots), effects);
        }
    }

    /// The source group of each slot that is being fetched.
    pub(crate) fn sources(&self) -> impl Iterator<Item = GroupId> {
        self.fetches.values().map(|pull| pull.from)
    }

    pub(crate) fn reservations(&self) -> impl Iterator<Item = u64> {
        self.fetches.values().map(SlotFetch::total_reserved)
    }

    /// If slots wait for capacity, returns the smallest shortfall of any one slot and their total shortfall, in bytes.
    pub(crate) fn capacity_shortfall(&self) -> Option<(u64, u64)> {
        let lacks = || self.fetches.values().map(SlotFetch::shortfall).filter(|&bytes| bytes > 0);
        Some((lacks().min()?, lacks().fold(0, u64::saturating_add)))
    }

    /// Starts fetching more incoming slots, round-robin, up to the concurrency limit.
    fn start_fetches(&mut self, view: View<'_>) {
        let with_room = self.fetches.values().filter(|pull| pull.total_reserved() > 0).count()
            + view.resources.capacity.available_imports();
        let slots_max = self.small_chunks.slots_max(FETCHES_MAX).min(with_room).max(FETCHES_MAX.0);
        let arriving = view.slots.arriving_slots();
        let behind =
            arriving.range(self.cursor..).skip(usize::from(arriving.contains(&self.cursor)));
        for &slot in behind.chain(arriving.range(..=self.cursor)) {
            if self.fetches.len() >= slots_max {
                break;
            }
            let from = view.slots.source_of(slot).expect("what arrives comes from somewhere");
            // A slot that is moving back cannot be fetched until its old frozen copy here is dropped.
            let has_place = || matches!(view.machine.slot_state(slot), SlotState::Arriving(_));
            if from != NO_GROUP
                && (!self.silent_sources.contains(&from) || self.offered_slots.contains(&slot))
                && has_place()
                && !self.fetches.contains_key(&slot)
            {
                self.fetches.insert(slot, SlotFetch::new(from));
                self.offered_slots.remove(&slot);
                self.cursor = slot;
            }
        }
    }
}

/// Reports to the source group which of the `slots` that it froze in `epoch` are taken over, and which are refused.
pub(super) fn send_verdicts(
    view: View<'_>,
    (giver, epoch): (GroupId, u64),
    slots: &[SlotRun],
    effects: &mut MoveEffects,
) {
    let [taken, refused] = [HandoverVerdict::Taken, HandoverVerdict::Refused]
        .map(|it| view.slots_with_verdict(slots, epoch, it));
    if !taken.is_empty() {
        effects.send(giver, &Message::Taken { epoch, slots: taken });
    }
    if !refused.is_empty() {
        effects.send(giver, &Message::Refused { epoch, slots: refused });
    }
}

/// Takes the next step in fetching one slot.
fn advance_fetch(
    pull: &mut SlotFetch,
    source: &mut SourceGroup,
    view: View<'_>,
    (slot, arrival): (Slot, Import),
    budget: &mut Budget,
    now: Time,
    effects: &mut MoveEffects,
) {
    let (epoch, group, chunk) = (view.slots.epoch(), view.group, arrival.next);
    match pull.step(view, arrival, budget, source, now, effects) {
        FetchStep::Wait => {}
        FetchStep::RequestChunk { by_all_paths, capacity: quota } => {
            let message = Message::Pull { epoch, group, slot, transfer: arrival.id, chunk, quota };
            effects.send_or_resend(pull.from, &message, by_all_paths);
        }
        FetchStep::Restart => {
            tracing::warn!(%group, %slot, "what comes of a slot does not fit what is here: once more");
            let restart = Order::RestartArrival { epoch, slot, transfer_id: arrival.id };
            effects.propose_with(&restart, pull.is_frozen);
        }
        FetchStep::ServeSlot => {
            effects.propose_with(&Order::Serve { epoch, slot, transfer: arrival.id }, true);
        }
    }
}
