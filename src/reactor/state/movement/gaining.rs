//! Imports slots: a group's leader fetches the slots that an epoch assigns to its group.
//!
//! ```text
//!  Arriving ── Pull(next) ──▶ old owner's leader
//!           ◀── piece ────── through our log ── next + 1 … ── the last of a frozen source ──▶ Served ── Taken ──▶
//! ```
//!
//! The leader asks for the piece that the state says is missing, so nothing here need outlive it:
//! the next leader asks again. So does this one if there is no answer for a while (`source`), unless the
//! old owner has queued the slot (`export_queue`).
//!
//! A slot is asked for only once capacity is reserved for it (`import_budget`), and the old owner freezes no slot without that.
//! A slot that is frozen already, even for an earlier leader, is fetched at once and in any case.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{GroupId, Index, Slot, Time};
use sunstar_kv::{ImportProgress, RoutingHeader, SlotState};
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Message, Order};

use super::congestion::SmallChunkCounter;
use super::effects::MoveEffects;
use super::fetch::{FetchStep, RECHECK_DELAY, SlotFetch};
use super::import_budget::ImportBudget;
use super::source::SourceGroup;
use super::state::{HandoverStatus, NO_GROUP, runs_of, slots_of};
use super::view::MoveInputs;
use crate::planted::{PlantedBug, is_planted};

/// The maximum number of slots fetched concurrently: for large slots, and for small slots.
const FETCHES_MAX: RangeInclusive<usize> = 32..=128;

#[derive(Debug, Default)]
pub(crate) struct SlotImporter {
    /// The slots being fetched: at most `FETCHES_MAX`, plus any that are frozen at their source.
    fetches: VecMap<Slot, SlotFetch>,
    /// The groups from which slots were fetched.
    sources: VecMap<GroupId, SourceGroup>,
    small_chunk_counter: SmallChunkCounter,
    /// The last slot whose fetch was started, for round-robin scheduling.
    last_started_slot: Slot,
    /// The source groups that did not answer for some slot, because they are down or do not have it.
    silent_sources: VecSet<GroupId>,
    /// The slots that groups in `silent_sources` have since announced as available. Those groups' other slots are not
    /// fetched, so that they do not block other imports.
    offered_slots: BTreeSet<Slot>,
}

impl MoveInputs<'_> {
    /// Whether the group goes straight to the newest map, as it does from version 2 of the cluster on.
    pub(super) fn skips_epochs(self) -> bool {
        self.machine.rules().skips_epochs() && !is_planted(PlantedBug::EpochsOneByOne)
    }

    /// Returns the `slots`, frozen by their source group in map epoch `number`, whose handover status is `verdict`.
    pub(super) fn filter_by_handover(
        self,
        slots: &[SlotRun],
        number: u64,
        verdict: HandoverStatus,
    ) -> Vec<SlotRun> {
        let matches =
            |slot: &Slot| self.slots.handover_status(*slot, number, self.machine) == verdict;
        runs_of(slots_of(slots).filter(matches).map(|slot| (slot, self.group)))
    }
}

impl SlotImporter {
    /// Asks for missing chunks, and tells the source groups which slots have arrived.
    pub(super) fn step(&mut self, view: MoveInputs<'_>, now: Time, effects: &mut MoveEffects) {
        self.report_finished(view, effects);
        self.start_fetches(view);
        let has_waiting = view.slots.arriving_slots().len() > self.fetches.len();
        let mut budget = view.resources.import_budget;
        let mut yielding = Vec::new();
        for (&slot, fetch) in &mut self.fetches {
            let SlotState::Arriving(arrival) = view.machine.slot_state(slot) else { continue };
            let source = self.sources.entry(fetch.source_group).or_default();
            advance_fetch(fetch, source, view, (slot, arrival), &mut budget, now, effects);
            if fetch.is_overdue() {
                self.small_chunk_counter.reset();
            }
            if has_waiting && fetch.has_timed_out(now) {
                yielding.push(slot);
                self.silent_sources.extend(view.skips_epochs().then_some(fetch.source_group));
            }
        }
        for slot in yielding {
            effects.schedule_step(now + RECHECK_DELAY);
            self.fetches.remove(&slot);
        }
    }

    /// Handles group `holder`'s notice that it has `slots` and is ready for this group to fetch them.
    pub(super) fn handle_offer(&mut self, holder: GroupId, slots: &[SlotRun], now: Time) {
        self.sources.entry(holder).or_default().record_message(now);
        for slot in slots_of(slots) {
            self.fetches.get_mut(&slot).into_iter().for_each(SlotFetch::reset_backoff);
        }
        if self.silent_sources.contains(&holder) {
            self.offered_slots.extend(slots_of(slots));
        }
    }

    pub(super) fn handle_export_queued(&mut self, slot: Slot, now: Time) {
        if let Some(fetch) = self.fetches.get_mut(&slot) {
            self.sources.entry(fetch.source_group).or_default().record_message(now);
            fetch.mark_queued();
        }
    }

    /// Handles a slot chunk sent for the move of `epoch`, and proposes it if it is the requested one.
    pub(super) fn handle_chunk(
        &mut self,
        view: MoveInputs<'_>,
        epoch: u64,
        bytes: &[u8],
        now: Time,
        effects: &mut MoveEffects,
    ) {
        let Ok(header) = RoutingHeader::parse(bytes) else {
            return tracing::warn!(group = %view.group, "what came is no piece of a slot");
        };
        let RoutingHeader { slot, import_id, sequence, completes_slot, is_final } = header;
        let Some(fetch) = self.fetches.get_mut(&slot) else { return };
        if !view.slots.accepts_chunks(slot, epoch)
            || !fetch.accept_chunk((import_id, sequence), bytes.len() as u64)
        {
            return;
        }
        let source = self.sources.entry(fetch.source_group).or_default();
        source.record_message(now);
        source.record_latency(now.since(fetch.asked_at));
        if !fetch.is_overdue() {
            self.small_chunk_counter.record(bytes.len());
        }
        fetch.is_frozen |= is_final;
        fetch.epoch = Some(epoch);
        effects.queue_control(&Order::Piece { epoch, bytes }, is_final);
        if completes_slot {
            effects.queue_control(&Order::Serve { epoch, slot, transfer: import_id }, true);
        }
    }

    /// Handles the source group's request to reserve `bytes` for a slot. The source sends nothing until they are reserved.
    pub(super) fn on_reserve(
        &mut self,
        view: MoveInputs<'_>,
        slot: Slot,
        arrival: Index,
        bytes: u64,
        now: Time,
        effects: &mut MoveEffects,
    ) {
        let SlotState::Arriving(current) = view.machine.slot_state(slot) else { return };
        let Some(fetch) = self.fetches.get_mut(&slot) else { return };
        let mut budget = view.resources.import_budget;
        let source = self.sources.entry(fetch.source_group).or_default();
        source.record_message(now);
        if current.id == arrival && fetch.try_reserve_bytes(bytes, &mut budget) {
            advance_fetch(fetch, source, view, (slot, current), &mut budget, now, effects);
        }
    }

    /// Restarts a slot's import, because the source group's leader has no record of its earlier chunks.
    pub(super) fn restart_import(
        &self,
        view: MoveInputs<'_>,
        slot: Slot,
        transfer_id: Index,
        effects: &mut MoveEffects,
    ) {
        let SlotState::Arriving(current) = view.machine.slot_state(slot) else { return };
        let Some(fetch) = self.fetches.get(&slot) else { return };
        if current.id == transfer_id && current.next > 0 && !view.has_pending_control_entry {
            let restart = Order::RestartArrival { epoch: view.slots.epoch(), slot, transfer_id };
            effects.queue_control(&restart, fetch.is_frozen);
        }
    }

    /// Fetches at once those of `slots` that have not arrived, whatever else is being fetched. The source group has
    /// frozen them, so no group serves them.
    pub(super) fn fetch_frozen(
        &mut self,
        view: MoveInputs<'_>,
        slots: &[SlotRun],
        now: Time,
        effects: &mut MoveEffects,
    ) {
        for slot in slots_of(slots) {
            let SlotState::Arriving(arrival) = view.machine.slot_state(slot) else { continue };
            let from = view.slots.source_of(slot).expect("what arrives comes from somewhere");
            let fetch = self.fetches.entry(slot).or_insert_with(|| SlotFetch::new(from));
            fetch.is_frozen = true;
            fetch.reset_backoff();
            let source = self.sources.entry(fetch.source_group).or_default();
            source.record_message(now);
            let no_budget = &mut ImportBudget::default();
            advance_fetch(fetch, source, view, (slot, arrival), no_budget, now, effects);
        }
    }

    fn report_finished(&mut self, view: MoveInputs<'_>, effects: &mut MoveEffects) {
        let mut ended: VecMap<(GroupId, u64), Vec<(Slot, GroupId)>> = VecMap::new();
        self.fetches.retain(|&slot, fetch| {
            let arrives = view.slots.arriving_slots().contains(&slot);
            if let Some(number) = fetch.epoch.filter(|_| !arrives) {
                ended.entry((fetch.source_group, number)).or_default().push((slot, view.group));
            }
            arrives && view.slots.source_of(slot) == Some(fetch.source_group)
        });
        for ((source, epoch), slots) in ended {
            send_handover_results(view, source, epoch, &runs_of(slots), effects);
        }
    }

    /// The source group of each slot that is being fetched.
    pub(crate) fn sources(&self) -> impl Iterator<Item = GroupId> {
        self.fetches.values().map(|fetch| fetch.source_group)
    }

    pub(crate) fn reservations(&self) -> impl Iterator<Item = u64> {
        self.fetches.values().map(SlotFetch::total_reserved)
    }

    /// If slots wait for capacity, returns the smallest shortfall of any one slot and their total shortfall, in bytes.
    pub(crate) fn capacity_shortfall(&self) -> Option<(u64, u64)> {
        let shortfalls =
            || self.fetches.values().map(SlotFetch::shortfall).filter(|&bytes| bytes > 0);
        Some((shortfalls().min()?, shortfalls().fold(0, u64::saturating_add)))
    }

    /// Starts fetching more incoming slots, round-robin, up to the concurrency limit.
    fn start_fetches(&mut self, view: MoveInputs<'_>) {
        let with_room = self.fetches.values().filter(|fetch| fetch.total_reserved() > 0).count()
            + view.resources.import_budget.available_imports();
        let wanted = self.small_chunk_counter.slots_max(FETCHES_MAX);
        let slots_max = wanted.min(with_room).max(*FETCHES_MAX.start());
        let arriving = view.slots.arriving_slots();
        let last = self.last_started_slot;
        let behind = arriving.range(last..).skip(usize::from(arriving.contains(&last)));
        for &slot in behind.chain(arriving.range(..=last)) {
            if self.fetches.len() >= slots_max {
                break;
            }
            let from = view.slots.source_of(slot).expect("what arrives comes from somewhere");
            // A slot that is moving back cannot be fetched until its old frozen copy here is dropped.
            let is_importing = || matches!(view.machine.slot_state(slot), SlotState::Arriving(_));
            if from != NO_GROUP
                && (!self.silent_sources.contains(&from) || self.offered_slots.contains(&slot))
                && is_importing()
                && !self.fetches.contains_key(&slot)
            {
                self.fetches.insert(slot, SlotFetch::new(from));
                self.offered_slots.remove(&slot);
                self.last_started_slot = slot;
            }
        }
    }
}

/// Reports to the source group which of the `slots` that it froze in `epoch` are taken over, and which are refused.
pub(super) fn send_handover_results(
    view: MoveInputs<'_>,
    source: GroupId,
    epoch: u64,
    slots: &[SlotRun],
    effects: &mut MoveEffects,
) {
    let [taken, refused] = [HandoverStatus::Taken, HandoverStatus::Refused]
        .map(|it| view.filter_by_handover(slots, epoch, it));
    if !taken.is_empty() {
        effects.send(source, &Message::Taken { epoch, slots: taken });
    }
    if !refused.is_empty() {
        effects.send(source, &Message::Refused { epoch, slots: refused });
    }
}

/// Takes the next step in fetching one slot.
fn advance_fetch(
    fetch: &mut SlotFetch,
    source: &mut SourceGroup,
    view: MoveInputs<'_>,
    (slot, arrival): (Slot, ImportProgress),
    budget: &mut ImportBudget,
    now: Time,
    effects: &mut MoveEffects,
) {
    let (epoch, group, chunk) = (view.slots.epoch(), view.group, arrival.next);
    match fetch.step(view, arrival, budget, source, now, effects) {
        FetchStep::Wait => {}
        FetchStep::RequestChunk { by_all_paths, capacity: quota } => {
            let message = Message::Pull { epoch, group, slot, transfer: arrival.id, chunk, quota };
            effects.send_or_resend(fetch.source_group, &message, by_all_paths);
        }
        FetchStep::Restart => {
            tracing::warn!(%group, %slot, "what comes of a slot does not fit what is here: once more");
            let restart = Order::RestartArrival { epoch, slot, transfer_id: arrival.id };
            effects.queue_control(&restart, fetch.is_frozen);
        }
        FetchStep::ServeSlot => {
            effects.queue_control(&Order::Serve { epoch, slot, transfer: arrival.id }, true);
        }
    }
}
