//! Exports slots: a group's leader sends the slots that an epoch assigns to other groups.
//!
//! ```text
//!  Served ── export, its pieces; export, what changed since; … ── little left: Freeze ──▶ Frozen
//!  Frozen ── what changed since, the last piece ──────▶ new owner ── Taken ──▶ Drop ──▶ Absent
//!                                                              └─ Refused ──▶ Thaw ──▶ Served
//! ```
//!
//! A slot is written to while it is exported. So its content is followed by rounds of what changed meanwhile, until so
//! little is left that it can be sent with the slot frozen; a small slot is frozen at once. The new owner's leader sets
//! the pace: one piece for each request. What it has been sent is remembered only in this leader's memory, so with
//! another leader the import restarts.
//!
//! Clients of both groups are served meanwhile, and every piece goes through a log. So the copy rate is limited
//! (`congestion`), and destination groups are served in order (`export_queue`). A frozen slot is exempt from both.
//!
//! Each request says how much capacity (room) the new owner has reserved, and it is told if it needs more. A round
//! begins when there is room for what the slot has grown by: the rest replaces what has arrived. The slot is frozen
//! only when there is room for the whole last round.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, Micros, Slot, Time};
use sunstar_kv::{Machine, SlotExport, SlotPieces, SlotState};
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Message, Order};

use super::congestion::{CongestionWindow, SmallChunkCounter};
use super::effects::MoveEffects;
use super::export_queue::ExportQueue;
use super::fetch::RECHECK_DELAY;
use super::frozen::FrozenSlots;
use super::import_budget::INITIAL_RESERVATION_MAX;
use super::slot_moves::SlotMove;
use super::state::{runs_of, slots_of};
use super::view::{MoveInputs, MoveResources};
use crate::planted::{PlantedBug, is_planted};
use crate::state::memory::image_cost::{IDLE_TIMEOUT, ImageCost, ImageUse};

/// The maximum number of copy rounds before a slot is frozen, however much is left to send. Otherwise the export of a
/// slot that is written faster than it is sent would never end.
const COPY_ROUNDS_MAX: u32 = 8;

/// The maximum number of slots exported concurrently: for large slots, and for small slots. Frozen slots are exempt.
const EXPORTS_MAX: RangeInclusive<usize> = 64..=512;

/// How long an export is kept without a request for its chunks.
const EXPORT_TTL: Micros = Micros::from_secs(5);

/// How long an export that waits for its destination still counts against `EXPORTS_MAX`.
const EXPORT_IDLE_AFTER: Micros = Micros::from_secs(1);

#[derive(Default)]
pub(crate) struct SlotExporter {
    exports: VecMap<Slot, Export>,
    send_window: CongestionWindow,
    small_chunk_counter: SmallChunkCounter,
    queue: ExportQueue,
    /// The shard map epoch in which the slots in `queue` were requested.
    queue_epoch: u64,
    frozen_slots: FrozenSlots,
    /// The slots whose exports were once dropped for using too much memory.
    aborted_slots: BTreeSet<Slot>,
}

/// The export of one slot, for one import attempt at the destination group.
#[derive(Default)]
struct Export {
    destination: GroupId,
    /// The index in the destination's log that identifies the import attempt.
    import_id: Index,
    /// The log index at which the exported slot was frozen, if it was. Unfreezing it invalidates the final chunk.
    freeze_index: Option<Index>,
    /// The current copy round: the slot's content, or its changes since the last round. `None` before the first chunk.
    round: Option<CopyRound>,
    /// The number of the requested chunk that is not sent yet, because it waits for the freeze or the rate limit.
    requested_chunk: Option<u64>,
    /// The bytes that the destination has reserved; `u64::MAX` if it does not report them.
    reserved_bytes: u64,
    /// The capacity that the destination was last asked to reserve, until the next copy round starts.
    needed_capacity: Option<CapacityNeeded>,
    /// When the command to freeze the slot was last proposed.
    freeze_asked_at: Option<Time>,
    /// When a chunk was last requested.
    last_requested_at: Time,
    /// When a chunk was sent last.
    sent_at: Time,
    /// The bytes retained only by this export and no longer by the live state machine, at the last measurement.
    retained_bytes: u64,
}

/// The capacity that the next copy round needs at the destination group.
#[derive(Clone, Copy)]
struct CapacityNeeded {
    bytes: u64,
    /// Whether the next copy pass over the slot is the final one, for which the slot is frozen (no longer served).
    freezes_slot: bool,
}

/// One round of an export: the slot's content, or its changes since the round before.
struct CopyRound {
    /// The slot's content as the destination group will have it after this copy round.
    image: SlotExport,
    /// The position before the last chunk sent, which may be requested again.
    previous_cursor: SlotPieces,
    next_chunk: SlotPieces,
    bytes: u64,
    /// The number of copy rounds so far, including this one.
    number: u32,
}

enum ExportStep {
    Chunk(Vec<u8>),
    /// The slot must be frozen first. Its final copy pass has about this many bytes.
    NeedsFreeze(u64),
    /// The destination must first reserve this many bytes.
    NeedsCapacity(u64),
    /// There is nothing to send, for instance because a later chunk was requested since.
    NothingToSend,
    /// The requested chunk belongs to a copy pass over the slot that this leader has no record of.
    UnknownRound,
}

/// The chunk that a destination group asks for: the fields of the same names in its `Pull` message.
#[derive(Clone, Copy)]
pub(super) struct ChunkRequest {
    pub slot: Slot,
    pub transfer: Index,
    pub chunk: u64,
    pub quota: u64,
}

impl SlotExporter {
    /// Sends delayed chunks, drops abandoned exports, admits queued slots, and queries destinations about frozen slots.
    pub(super) fn step(&mut self, view: MoveInputs<'_>, now: Time, effects: &mut MoveEffects) {
        self.exports.retain(|slot, export| {
            export.is_still_needed(view, *slot) && now < export.last_requested_at + EXPORT_TTL
        });
        self.send_window.drop_stale_chunks(now, |slot| self.exports.contains_key(slot));
        let waiting = self.exports.iter().filter(|(_, export)| export.requested_chunk.is_some());
        let oldest_first: BTreeSet<_> = waiting.map(|(slot, it)| (it.sent_at, *slot)).collect();
        for (_, slot) in oldest_first {
            self.on_pull(view, slot, now, effects);
        }
        if let Some(oldest) = self.exports.values().map(|export| export.last_requested_at).min() {
            effects.schedule_step(oldest + EXPORT_TTL);
        }
        self.admit_queued(view, now, effects);
        if is_planted(PlantedBug::DropsBeforeTaken) {
            let moving = view.machine.migrating_slots();
            let slots = runs_of(moving.filter_map(|(it, _)| Some((it, view.slots.target_of(it)?))));
            return self.handle_slots_taken(view, view.slots.epoch(), &slots, now, effects);
        }
        self.frozen_slots.step(view, now, effects);
    }

    /// Handles a request of the destination group's leader for a chunk.
    pub(super) fn handle_pull(
        &mut self,
        view: MoveInputs<'_>,
        destination: SlotMove,
        ChunkRequest { slot, transfer: import_id, chunk: next, quota }: ChunkRequest,
        now: Time,
        effects: &mut MoveEffects,
    ) {
        let Some(handover) = outgoing_move_of(view, slot) else { return };
        let is_served = view.machine.slot_state(slot) == SlotState::Served;
        // Export a slot that is still served only if both groups are in the same epoch, so no stale map freezes it.
        let agrees = if is_served {
            destination.epoch == handover.epoch
        } else {
            destination.epoch >= handover.epoch
        };
        if destination.group != handover.group || !agrees {
            return;
        }
        let reserved_bytes = if quota == 0 { u64::MAX } else { quota };
        // A delayed request from an earlier import attempt must not cancel the current export.
        let is_outdated = |it: &Export| it.import_id < import_id || !it.is_still_needed(view, slot);
        if self.exports.get(&slot).is_some_and(is_outdated) {
            self.exports.remove(&slot);
        }
        if is_served && next == 0 && !self.exports.contains_key(&slot) {
            let free = self.free_export_capacity(now);
            if !self.current_queue(view).admit(destination.group, slot, free, now) {
                effects.schedule_step(now + RECHECK_DELAY);
                return effects
                    .send(destination.group, &Message::SlotQueued { epoch: handover.epoch, slot });
            }
        }
        match self.exports.get_mut(&slot) {
            Some(export) if export.import_id > import_id => return,
            Some(export) => {
                if export.round.as_ref().is_some_and(|round| round.next_chunk.sequence() == next) {
                    self.send_window.record_ack(now, slot, destination.group);
                }
                (export.requested_chunk, export.reserved_bytes, export.last_requested_at) =
                    (Some(next), reserved_bytes, now);
            }
            None if next > 0 => return Self::send_unknown_transfer(view, slot, import_id, effects),
            None => {
                let export = Export {
                    destination: destination.group,
                    import_id,
                    requested_chunk: Some(next),
                    reserved_bytes,
                    last_requested_at: now,
                    sent_at: now,
                    ..Export::default()
                };
                self.exports.insert(slot, export);
            }
        }
        effects.schedule_step(now + EXPORT_TTL);
        self.on_pull(view, slot, now, effects);
    }

    pub(crate) fn has_exports(&self) -> bool {
        !self.exports.is_empty()
    }

    /// Adds to `costs` the memory held by the exports of slots that are still written to.
    pub(crate) fn add_memory_costs(
        &mut self,
        now: Time,
        machine: &Machine,
        costs: &mut Vec<ImageCost>,
    ) {
        for (&slot, export) in self.exports.iter_mut().filter(|(_, it)| it.freeze_index.is_none()) {
            let Some(round) = &export.round else { continue };
            if !machine.is_suspended() {
                export.retained_bytes = round.previous_cursor.retained_bytes(machine);
            }
            costs.push(ImageCost {
                group: machine.group(),
                used_for: ImageUse::Move(slot),
                bytes: export.retained_bytes,
                bytes_max: 2 * round.image.bytes(),
                is_pinned: self.aborted_slots.contains(&slot)
                    && now.since(export.sent_at) < IDLE_TIMEOUT,
            });
        }
    }

    /// Drops an export that holds too much memory.
    pub(crate) fn drop_export(&mut self, slot: Slot) {
        self.exports.remove(&slot);
        self.aborted_slots.insert(slot);
    }

    /// Proposes to drop frozen slots that their new owner now serves.
    pub(super) fn handle_slots_taken(
        &mut self,
        view: MoveInputs<'_>,
        epoch: u64,
        slots: &[SlotRun],
        now: Time,
        effects: &mut MoveEffects,
    ) {
        for (slot, freeze_index) in slots_frozen_in(view, epoch, slots) {
            if let Some(export) = self.exports.get(&slot) {
                self.send_window.record_ack(now, slot, export.destination);
            }
            effects.propose(&Order::Drop { epoch, slot, freeze_index });
        }
    }

    /// Proposes to thaw frozen slots that their new owner has refused for good.
    pub(super) fn handle_slots_refused(
        view: MoveInputs<'_>,
        epoch: u64,
        slots: &[SlotRun],
        effects: &mut MoveEffects,
    ) {
        if view.skips_epochs() && !is_planted(PlantedBug::NeverThaws) {
            for (slot, freeze_index) in slots_frozen_in(view, epoch, slots) {
                effects.queue_control(&Order::Thaw { slot, freeze_index }, true);
            }
        }
    }

    fn on_pull(&mut self, view: MoveInputs<'_>, slot: Slot, now: Time, effects: &mut MoveEffects) {
        let export = self.exports.get_mut(&slot).expect("the caller has looked");
        let SlotMove { group, epoch } =
            outgoing_move_of(view, slot).expect("its export is current");
        export.freeze_index = freeze_index_of(view, slot);
        let (transfer, is_served) = (export.import_id, export.freeze_index.is_none());
        if view.resources.has_image_pressure {
            self.send_window.reset_rate_limit(now);
        } else if is_served && let Some(until) = self.send_window.blocked_until(now) {
            return effects.schedule_step(until);
        }
        let round = export.round.as_ref();
        let is_new =
            round.is_none_or(|it| export.requested_chunk == Some(it.next_chunk.sequence()));
        match export.next_response(view, slot) {
            ExportStep::Chunk(mut bytes) => {
                if is_new {
                    export.sent_at = now;
                }
                view.machine.set_chunk_timestamp(slot, &mut bytes, view.resources.log_time);
                self.send_window.record_sent(now, slot, bytes.len() as u64);
                self.small_chunk_counter.record(bytes.len());
                let bytes = &bytes[..];
                effects.send(group, &Message::PieceSent { epoch, slot, transfer, bytes });
            }
            ExportStep::NeedsFreeze(bytes) => {
                self.send_window.reserve(now, slot, bytes.min(view.resources.chunk_bytes as u64));
                let retry_at = export.freeze_asked_at.map(|asked_at| asked_at + RECHECK_DELAY);
                if retry_at.is_none_or(|at| now >= at && !view.has_pending_control_entry) {
                    export.freeze_asked_at = Some(now);
                    effects.propose(&Order::Freeze { epoch, slot });
                }
                return effects.schedule_step(now + RECHECK_DELAY);
            }
            ExportStep::NeedsCapacity(bytes) => {
                effects.send(group, &Message::RoomWanted { epoch, slot, transfer, bytes });
            }
            ExportStep::NothingToSend => {}
            ExportStep::UnknownRound => {
                self.exports.remove(&slot);
                return Self::send_unknown_transfer(view, slot, transfer, effects);
            }
        }
        export.requested_chunk = None;
    }

    /// Notifies each queued destination group whose slots can now be exported, so that it requests them.
    fn admit_queued(&mut self, view: MoveInputs<'_>, now: Time, effects: &mut MoveEffects) {
        let (epoch, group, free) = (view.slots.epoch(), view.group, self.free_export_capacity(now));
        while let Some((destination, slots)) = self.current_queue(view).grant(free, now) {
            let served = slots.into_iter().filter(|&it| view.machine.served_slots().contains(it));
            let slots = runs_of(served.map(|slot| (slot, group)));
            effects.send(destination, &Message::Offer { epoch, group, slots });
        }
        if self.queue.has_waiting() {
            // Check again later, because idle exports stop counting against the limit as time passes.
            effects.schedule_step(now + RECHECK_DELAY);
        }
    }

    /// Returns the export queue, cleared if the epoch has changed, since the slots may then have other destinations.
    fn current_queue(&mut self, view: MoveInputs<'_>) -> &mut ExportQueue {
        if std::mem::replace(&mut self.queue_epoch, view.slots.epoch()) != view.slots.epoch() {
            self.queue = ExportQueue::default();
        }
        &mut self.queue
    }

    /// Returns how many more exports may start. Idle ones do not count, so a failed or full destination blocks no other.
    fn free_export_capacity(&self, now: Time) -> usize {
        let is_active =
            |it: &&Export| it.requested_chunk.is_some() || now < it.sent_at + EXPORT_IDLE_AFTER;
        let active = self.exports.values().filter(is_active).count();
        self.small_chunk_counter.slots_max(EXPORTS_MAX).saturating_sub(active)
    }

    /// Whether the group `destination` is fetching `slot` or is queued for it, so that it needs no offer.
    pub(super) fn is_requested(&self, destination: GroupId, slot: Slot, now: Time) -> bool {
        let is_active = |it: &Export| {
            it.destination == destination && now < it.last_requested_at + EXPORT_IDLE_AFTER
        };
        self.exports.get(&slot).is_some_and(is_active)
            || self.queue.contains(destination, slot, now)
    }

    fn send_unknown_transfer(
        view: MoveInputs<'_>,
        slot: Slot,
        transfer_id: Index,
        effects: &mut MoveEffects,
    ) {
        if let Some(SlotMove { group, epoch }) = outgoing_move_of(view, slot) {
            effects.send(group, &Message::ArrivalUnknown { epoch, slot, transfer_id });
        }
    }
}

/// Returns the log index at which the slot was frozen for handover; `None` if it is not frozen.
fn freeze_index_of(view: MoveInputs<'_>, slot: Slot) -> Option<Index> {
    match view.machine.slot_state(slot) {
        SlotState::Frozen { log_index } => Some(log_index),
        _ => None,
    }
}

/// Returns the destination group and freeze epoch of a slot that is frozen or is leaving.
fn outgoing_move_of(view: MoveInputs<'_>, slot: Slot) -> Option<SlotMove> {
    let leaves =
        view.slots.leaving_slots().contains(&slot) || freeze_index_of(view, slot).is_some();
    view.slots.outgoing_move_of(slot).filter(|_| leaves)
}

/// Returns the `slots` frozen for handover to their destinations in map `epoch`, with each freeze's log index.
fn slots_frozen_in(
    view: MoveInputs<'_>,
    epoch: u64,
    slots: &[SlotRun],
) -> impl Iterator<Item = (Slot, Index)> {
    slots.iter().flat_map(move |run| {
        let expected = Some(SlotMove { group: run.group, epoch });
        let slots = slots_of(std::slice::from_ref(run));
        let slots = slots.filter(move |&slot| view.slots.outgoing_move_of(slot) == expected);
        slots.filter_map(move |slot| Some((slot, freeze_index_of(view, slot)?)))
    })
}

impl Export {
    /// Whether the slot is still migrating to this export's destination, and has not been unfrozen meanwhile.
    fn is_still_needed(&self, view: MoveInputs<'_>, slot: Slot) -> bool {
        outgoing_move_of(view, slot).is_some_and(|it| it.group == self.destination)
            && self.freeze_index.is_none_or(|freeze| freeze_index_of(view, slot) == Some(freeze))
    }

    /// Returns the requested chunk, or what must happen before it can be sent.
    fn next_response(&mut self, view: MoveInputs<'_>, slot: Slot) -> ExportStep {
        let Some(wanted) = self.requested_chunk else { return ExportStep::NothingToSend };
        let MoveResources { chunk_bytes, .. } = view.resources;
        if let Some(round) = &mut self.round {
            match wanted {
                _ if wanted == round.previous_cursor.sequence() => {
                    let resent = round.previous_cursor.clone().next_piece(chunk_bytes);
                    return ExportStep::Chunk(resent.expect("it was sent before"));
                }
                _ if wanted < round.previous_cursor.sequence() => return ExportStep::NothingToSend,
                _ if wanted > round.next_chunk.sequence() => return ExportStep::UnknownRound,
                _ => {}
            }
            if let Some(chunk) = round.advance(chunk_bytes) {
                return ExportStep::Chunk(chunk);
            }
        } else if wanted > 0 {
            return ExportStep::UnknownRound;
        }
        self.begin_copy_round(view, slot)
    }

    /// Starts the next copy pass over the slot, once all chunks of the previous pass are sent.
    fn begin_copy_round(&mut self, view: MoveInputs<'_>, slot: Slot) -> ExportStep {
        let Ok(image) = view.machine.export_slot(slot) else { return ExportStep::NothingToSend };
        let MoveResources { chunk_bytes, .. } = view.resources;
        let number = self.round.as_ref().map_or(1, |round| round.number.saturating_add(1));
        if !image.is_frozen()
            && let Some(first) = self.step_before_copy_round(image.bytes(), number, chunk_bytes)
        {
            return first;
        }
        self.needed_capacity = None;
        let next_chunk = match &self.round {
            None => image.all_chunks(self.import_id),
            Some(round) if is_planted(PlantedBug::SkipsLastRound) => {
                image.changes_since(&image, self.import_id, round.next_chunk.sequence())
            }
            Some(round) => {
                image.changes_since(&round.image, self.import_id, round.next_chunk.sequence())
            }
        };
        let previous_cursor = next_chunk.clone();
        let mut round = CopyRound { image, previous_cursor, next_chunk, bytes: 0, number };
        let chunk = round.advance(chunk_bytes).expect("every round has a piece");
        self.round = Some(round);
        ExportStep::Chunk(chunk)
    }

    /// Returns what must happen before copy pass `number` over a slot of `size` bytes that is still served: reserving
    /// more capacity at the destination, or freezing the slot. `None` if the pass may start.
    fn step_before_copy_round(
        &mut self,
        size: u64,
        number: u32,
        chunk_bytes: usize,
    ) -> Option<ExportStep> {
        // Assume that this copy round will be as large as the previous one.
        let (arrived, length) =
            self.round.as_ref().map_or((0, size), |round| (round.image.bytes(), round.bytes));
        let is_last = length <= chunk_bytes as u64 || number > COPY_ROUNDS_MAX;
        // Proceed once the destination has reserved what was asked earlier, as a growing slot always needs a little more.
        if let Some(met) = self.needed_capacity.filter(|needed| needed.bytes <= self.reserved_bytes)
        {
            return (met.freezes_slot && is_last).then_some(ExportStep::NeedsFreeze(length));
        }
        // If the destination lacks space for a large final copy pass, do not freeze the slot: a later pass may be smaller.
        let freezes_slot =
            is_last && (self.needed_capacity.is_none() || length <= INITIAL_RESERVATION_MAX);
        let growth = size.saturating_sub(arrived);
        let bytes = if freezes_slot { growth.max(length) } else { growth };
        if bytes > self.reserved_bytes {
            self.needed_capacity = Some(CapacityNeeded { bytes, freezes_slot });
            return Some(ExportStep::NeedsCapacity(bytes));
        }
        freezes_slot.then_some(ExportStep::NeedsFreeze(length))
    }
}

impl CopyRound {
    fn advance(&mut self, chunk_bytes: usize) -> Option<Vec<u8>> {
        let before = self.next_chunk.clone();
        let chunk = self.next_chunk.next_piece(chunk_bytes)?;
        self.previous_cursor = before;
        self.bytes += chunk.len() as u64;
        Some(chunk)
    }
}
