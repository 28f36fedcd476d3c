//! Imports slots: a group's leader fetches the slots that an epoch assigns to its group.
//!
//! ```text
//!  Arriving ── Pull(next) ──▶ old owner's leader
//!           ◀── pieces ───── through our log ── Pull(…) …  ── the last of a frozen source ──▶ Served ── Taken ──▶
//! ```
//!
//! The leader asks for the pieces that the state says are missing, so nothing here need outlive it:
//! the next leader asks again. So does this one if there is no answer for a while (`source`), unless the
//! old owner has queued the slot (`export_queue`).
//!
//! A slot is asked for only once capacity is reserved for it (`import_budget`), and the old owner freezes no slot without that.
//! A slot that is frozen already, even for an earlier leader, is fetched at once and in any case.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{GroupId, Index, Slot, Time};
use sunstar_kv::{ImportProgress, PieceRoutingHeader, SlotState};
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Message, Order};

use super::congestion::MoveConcurrencyLimiter;
use super::effects::MigrationEffects;
use super::fetch::{FetchStep, IMPORT_RECHECK_DELAY, IncomingSlotFetch};
use super::import_budget::ImportBudget;
use super::source::SourceGroup;
use super::state::HandoverStatus::{self, RefusedByDestination, TakenByDestination};
use super::state::{NO_GROUP, slots_of, to_slot_ranges};
use super::view::MigrationInputs;

/// The maximum number of slots fetched concurrently: for large slots, and for small slots.
const FETCHES_MAX: RangeInclusive<usize> = 32..=128;

#[derive(Debug, Default)]
pub(crate) struct SlotImporter {
    /// The slots being fetched: at most `FETCHES_MAX`, plus any that are frozen at their source.
    fetches: VecMap<Slot, IncomingSlotFetch>,
    /// The groups from which slots were fetched.
    source_groups: VecMap<GroupId, SourceGroup>,
    concurrency_limiter: MoveConcurrencyLimiter,
    /// The last slot whose fetch was started, for round-robin scheduling.
    last_started_slot: Slot,
    /// The source groups that did not answer for some slot, because they are down or do not have it.
    unresponsive_source_groups: VecSet<GroupId>,
    /// The slots that an unresponsive source group (see `unresponsive_source_groups`) has since announced as ready. Only these are
    /// fetched from such a group, because unanswered fetches would hold up imports from other groups.
    slots_offered_by_sources: BTreeSet<Slot>,
}

impl MigrationInputs<'_> {
    /// Whether the group adopts the newest shard map directly, skipping those in between (from cluster version 2 on).
    pub(super) fn skips_map_epochs(self) -> bool {
        self.machine.rules().skips_epochs()
    }

    /// Filters `slots`, which their old group froze to hand over in epoch `number`, to those with status `verdict`.
    pub(super) fn slots_with_handover_status(
        self,
        slots: &[SlotRun],
        number: u64,
        verdict: HandoverStatus,
    ) -> Vec<SlotRun> {
        let matches =
            |slot: &Slot| self.slots.handover_status(*slot, number, self.machine) == verdict;
        to_slot_ranges(slots_of(slots).filter(matches).map(|slot| (slot, self.group)))
    }
}

impl SlotImporter {
    /// Asks for missing pieces, and tells the source groups which slots have arrived.
    pub(super) fn step(
        &mut self,
        view: MigrationInputs<'_>,
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        self.report_finished_imports(view, effects);
        self.start_fetches(view);
        let has_waiting = view.slots.arriving_slots().len() > self.fetches.len();
        let mut budget = view.resources.import_budget;
        let mut yielding = Vec::new();
        for (&slot, fetch) in &mut self.fetches {
            let SlotState::Arriving(arrival) = view.machine.slot_state(slot) else { continue };
            let source = self.source_groups.entry(fetch.source_group).or_default();
            advance_slot_fetch(fetch, source, view, (slot, arrival), &mut budget, now, effects);
            if fetch.is_overdue() {
                self.concurrency_limiter.reset();
            }
            if has_waiting && fetch.has_timed_out(now) {
                yielding.push(slot);
                self.unresponsive_source_groups
                    .extend(view.skips_map_epochs().then_some(fetch.source_group));
            }
        }
        for slot in yielding {
            effects.schedule_step(now + IMPORT_RECHECK_DELAY);
            self.fetches.remove(&slot);
        }
    }

    /// Handles group `holder`'s notice that it has `slots` and is ready for this group to fetch them.
    pub(super) fn handle_offer(&mut self, holder: GroupId, slots: &[SlotRun], now: Time) {
        let source = self.source_groups.entry(holder).or_default();
        source.record_message_received(now);
        for slot in slots_of(slots) {
            if let Some(fetch) = self.fetches.get_mut(&slot) {
                // The first offer of a distant group crosses the first requests.
                fetch.reset_backoff(source.round_trip.is_measured);
            }
        }
        if self.unresponsive_source_groups.contains(&holder) {
            self.slots_offered_by_sources.extend(slots_of(slots));
        }
    }

    pub(super) fn handle_queued_at_source(&mut self, slot: Slot, now: Time) {
        if let Some(fetch) = self.fetches.get_mut(&slot) {
            self.source_groups.entry(fetch.source_group).or_default().record_message_received(now);
            fetch.mark_queued();
        }
    }

    /// Handles a slot piece sent for the move of `epoch`, and proposes it if it is the next one.
    pub(super) fn handle_piece(
        &mut self,
        view: MigrationInputs<'_>,
        epoch: u64,
        bytes: &[u8],
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        let Ok(header) = PieceRoutingHeader::parse(bytes) else {
            return tracing::warn!(group = %view.group, "what came is no piece of a slot");
        };
        let PieceRoutingHeader { slot, import_id, sequence, makes_slot_servable, is_final } =
            header;
        let Some(fetch) = self.fetches.get_mut(&slot) else { return };
        // The piece may reveal a gap, or its proposal may be dropped.
        effects.schedule_step(now + IMPORT_RECHECK_DELAY);
        if !view.slots.accepts_pieces(slot, epoch)
            || !fetch.accept_piece(import_id, sequence, bytes.len() as u64)
        {
            return;
        }
        let source = self.source_groups.entry(fetch.source_group).or_default();
        source.record_message_received(now);
        // Later pieces may have left before the last request, so they do not tell how long an answer takes.
        if sequence == 0 || is_final {
            source.round_trip.record(now.since(fetch.asked_at));
        }
        if !fetch.is_overdue() {
            self.concurrency_limiter.record_piece_size(bytes.len());
        }
        fetch.is_frozen |= is_final;
        fetch.epoch = Some(epoch);
        effects.queue_control_command(&Order::Piece { epoch, bytes }, is_final);
        if makes_slot_servable {
            effects.queue_control_command(&Order::Serve { epoch, slot, transfer: import_id }, true);
        }
    }

    /// Handles the source group's request to reserve `bytes` for a slot. The source sends nothing until they are reserved.
    pub(super) fn on_reserve_request(
        &mut self,
        view: MigrationInputs<'_>,
        slot: Slot,
        arrival: Index,
        bytes: u64,
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        let SlotState::Arriving(current) = view.machine.slot_state(slot) else { return };
        let Some(fetch) = self.fetches.get_mut(&slot) else { return };
        let mut budget = view.resources.import_budget;
        let source = self.source_groups.entry(fetch.source_group).or_default();
        source.record_message_received(now);
        if current.id == arrival && fetch.try_reserve_bytes(bytes, &mut budget) {
            advance_slot_fetch(fetch, source, view, (slot, current), &mut budget, now, effects);
        }
    }

    /// Restarts a slot's import, because the source group's leader has no record of its earlier pieces.
    pub(super) fn restart_import(
        &self,
        view: MigrationInputs<'_>,
        slot: Slot,
        transfer: Index,
        effects: &mut MigrationEffects,
    ) {
        let SlotState::Arriving(current) = view.machine.slot_state(slot) else { return };
        let Some(fetch) = self.fetches.get(&slot) else { return };
        // Another slot's pieces may be pending for long, and clients wait for a frozen slot. A second order has no effect.
        let is_due = fetch.is_frozen || !view.has_pending_control_entry;
        if current.id == transfer && current.next > 0 && is_due {
            let restart = Order::RestartArrival { epoch: view.slots.epoch(), slot, transfer };
            effects.queue_control_command(&restart, fetch.is_frozen);
        }
    }

    /// Fetches those of `slots` that are still incoming at once, regardless of other fetches. They are urgent because
    /// their source group has stopped serving them, so they are unavailable until they arrive.
    pub(super) fn fetch_frozen_slots(
        &mut self,
        view: MigrationInputs<'_>,
        slots: &[SlotRun],
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        for slot in slots_of(slots) {
            let SlotState::Arriving(arrival) = view.machine.slot_state(slot) else { continue };
            let from = view.slots.source_of(slot).expect("what arrives comes from somewhere");
            let fetch = self.fetches.entry(slot).or_insert_with(|| IncomingSlotFetch::new(from));
            fetch.is_frozen = true;
            fetch.reset_backoff(true);
            let source = self.source_groups.entry(fetch.source_group).or_default();
            source.record_message_received(now);
            let no_budget = &mut ImportBudget::default();
            advance_slot_fetch(fetch, source, view, (slot, arrival), no_budget, now, effects);
        }
    }

    fn report_finished_imports(
        &mut self,
        view: MigrationInputs<'_>,
        effects: &mut MigrationEffects,
    ) {
        let mut ended: VecMap<(GroupId, u64), Vec<(Slot, GroupId)>> = VecMap::new();
        self.fetches.retain(|&slot, fetch| {
            let arrives = view.slots.arriving_slots().contains(&slot);
            if let Some(number) = fetch.epoch.filter(|_| !arrives) {
                ended.entry((fetch.source_group, number)).or_default().push((slot, view.group));
            }
            arrives && view.slots.source_of(slot) == Some(fetch.source_group)
        });
        for ((source, epoch), slots) in ended {
            send_handover_results(view, source, epoch, &to_slot_ranges(slots), effects);
        }
    }

    /// The source group of each slot that is being fetched.
    pub(crate) fn source_groups(&self) -> impl Iterator<Item = GroupId> {
        self.fetches.values().map(|fetch| fetch.source_group)
    }

    /// Returns the number of slots whose pieces may be on their way.
    pub(crate) fn flowing_fetch_count(&self) -> usize {
        self.fetches.values().filter(|fetch| fetch.is_flowing()).count()
    }

    pub(crate) fn reserved_bytes_per_slot(&self) -> impl Iterator<Item = u64> {
        self.fetches.values().map(IncomingSlotFetch::total_reserved_bytes)
    }

    /// If incoming slots lack memory or log space, returns the missing bytes: the least for one slot, and the total.
    pub(crate) fn reservation_shortfall_bytes(&self) -> Option<(u64, u64)> {
        let per_slot = || self.fetches.values().map(IncomingSlotFetch::reservation_shortfall_bytes);
        let shortfalls = || per_slot().filter(|&bytes| bytes > 0);
        Some((shortfalls().min()?, shortfalls().fold(0, u64::saturating_add)))
    }

    /// Starts fetching more incoming slots, round-robin, up to the concurrency limit.
    fn start_fetches(&mut self, view: MigrationInputs<'_>) {
        let with_room =
            self.fetches.values().filter(|fetch| fetch.total_reserved_bytes() > 0).count()
                + view.resources.import_budget.startable_import_count();
        let wanted = self.concurrency_limiter.concurrent_slots_max(FETCHES_MAX);
        let slots_max = wanted.min(with_room).max(*FETCHES_MAX.start());
        let arriving = view.slots.arriving_slots();
        let last = self.last_started_slot;
        let behind = arriving.range(last..).skip(usize::from(arriving.contains(&last)));
        for &slot in behind.chain(arriving.range(..=last)) {
            if self.fetches.len() >= slots_max {
                break;
            }
            let from = view.slots.source_of(slot).expect("what arrives comes from somewhere");
            // If a slot returns to this group, the copy left over from when it moved away must be dropped before the fetch.
            let is_importing = || matches!(view.machine.slot_state(slot), SlotState::Arriving(_));
            if from != NO_GROUP
                && (!self.unresponsive_source_groups.contains(&from)
                    || self.slots_offered_by_sources.contains(&slot))
                && is_importing()
                && !self.fetches.contains_key(&slot)
            {
                self.fetches.insert(slot, IncomingSlotFetch::new(from));
                self.slots_offered_by_sources.remove(&slot);
                self.last_started_slot = slot;
            }
        }
    }
}

/// Reports to the source group which of the `slots` that it froze in `epoch` are taken over, and which are refused.
pub(super) fn send_handover_results(
    view: MigrationInputs<'_>,
    source: GroupId,
    epoch: u64,
    slots: &[SlotRun],
    effects: &mut MigrationEffects,
) {
    let taken = view.slots_with_handover_status(slots, epoch, TakenByDestination);
    let refused = view.slots_with_handover_status(slots, epoch, RefusedByDestination);
    if !taken.is_empty() {
        effects.send(source, &Message::Taken { epoch, slots: taken });
    }
    if !refused.is_empty() {
        effects.send(source, &Message::Refused { epoch, slots: refused });
    }
}

/// Takes the next step in fetching one slot.
fn advance_slot_fetch(
    fetch: &mut IncomingSlotFetch,
    source: &mut SourceGroup,
    view: MigrationInputs<'_>,
    (slot, arrival): (Slot, ImportProgress),
    budget: &mut ImportBudget,
    now: Time,
    effects: &mut MigrationEffects,
) {
    let (epoch, group, piece) = (view.slots.epoch(), view.group, arrival.next);
    match fetch.step(view, arrival, budget, source, now, effects) {
        FetchStep::Wait => {}
        FetchStep::RequestPiece { also_via_relay_nodes, reserved_bytes: quota, continues } => {
            let window = u32::try_from(view.resources.import_window_bytes).unwrap_or(u32::MAX);
            let message = Message::Pull {
                epoch,
                group,
                slot,
                transfer: arrival.id,
                piece,
                quota,
                window,
                continues,
            };
            effects.send_or_resend(fetch.source_group, &message, also_via_relay_nodes);
        }
        FetchStep::Restart => {
            tracing::warn!(%group, %slot, "what comes of a slot does not fit what is here: once more");
            let restart = Order::RestartArrival { epoch, slot, transfer: arrival.id };
            effects.queue_control_command(&restart, fetch.is_frozen);
        }
        FetchStep::ServeSlot => {
            effects
                .queue_control_command(&Order::Serve { epoch, slot, transfer: arrival.id }, true);
        }
    }
}
