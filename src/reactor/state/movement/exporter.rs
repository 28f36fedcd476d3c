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
use sunstar_kv::{Machine, SlotExport, SlotPieceProducer, SlotState};
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Message, Order};

use super::congestion::{CongestionWindow, MoveConcurrencyLimiter};
use super::effects::MigrationEffects;
use super::export_queue::ExportQueue;
use super::fetch::IMPORT_RECHECK_DELAY;
use super::frozen::HandoverQueries;
use super::import_budget::INITIAL_RESERVATION_MAX;
use super::slot_moves::SlotMove;
use super::state::{slots_of, to_slot_ranges};
use super::view::{MigrationInputs, MigrationResources};
use crate::state::memory::image_cost::{CowImageMemoryCost, CowImagePurpose, IDLE_TIMEOUT};

/// The maximum number of copy rounds before a slot is frozen, however much is left to send. Otherwise the export of a
/// slot that is written faster than it is sent would never end.
const COPY_ROUNDS_MAX: u32 = 8;

/// The maximum number of slots exported concurrently: for large slots, and for small slots. Frozen slots are exempt.
const EXPORTS_MAX: RangeInclusive<usize> = 64..=512;

/// How long an export is kept without a request for its pieces.
const EXPORT_TTL: Micros = Micros::from_secs(5);

/// How long an export that waits for its destination still counts against `EXPORTS_MAX`.
const EXPORT_IDLE_AFTER: Micros = Micros::from_secs(1);

#[derive(Default)]
pub(crate) struct SlotExporter {
    exports: VecMap<Slot, OutgoingSlotExport>,
    send_window: CongestionWindow,
    concurrency_limiter: MoveConcurrencyLimiter,
    queue: ExportQueue,
    /// The shard map epoch in which the slots in `queue` were requested.
    queued_in_map_epoch: u64,
    handover_queries: HandoverQueries,
    /// The slots whose exports were once dropped for using too much memory.
    once_dropped_slots: BTreeSet<Slot>,
}

/// The export of one slot, for one import attempt at the destination group.
#[derive(Default)]
struct OutgoingSlotExport {
    destination: GroupId,
    /// The index in the destination's log that identifies the import attempt.
    import_id: Index,
    /// The log index at which this group stopped serving (froze) the slot, if it has. If it serves the slot again, the
    /// export's final piece is outdated.
    frozen_at_log_index: Option<Index>,
    /// The current copy round: the slot's content, or its changes since the last round. `None` before the first piece.
    round: Option<CopyRound>,
    /// The number of the requested piece that is not sent yet, because it waits for the freeze or the rate limit.
    requested_piece: Option<u64>,
    /// The bytes that the destination has reserved; `u64::MAX` if it does not report them.
    reserved_bytes: u64,
    /// The space that the destination group was asked to reserve for the next pass of copying the slot, until it starts.
    needed_capacity: Option<CapacityNeeded>,
    /// When the command to freeze the slot was last proposed.
    freeze_asked_at: Option<Time>,
    /// When a piece was last requested.
    last_requested_at: Time,
    /// When a piece was sent last.
    last_piece_sent_at: Time,
    /// The bytes retained only by this export and no longer by the live state machine, at the last measurement.
    retained_bytes: u64,
}

/// The memory and log space that the destination group must reserve before the next pass of copying a slot.
#[derive(Clone, Copy)]
struct CapacityNeeded {
    bytes: u64,
    /// Whether the next copy pass over the slot is the final one, for which the slot is frozen (no longer served).
    freezes_slot: bool,
}

/// One pass of copying a migrating slot: first all its data, then only the changes since the previous pass.
struct CopyRound {
    /// The snapshot of the slot that the destination group will have once this pass of copying is complete.
    image: SlotExport,
    /// The position before the last piece sent, which may be requested again.
    resend_piece_cursor: SlotPieceProducer,
    next_piece_cursor: SlotPieceProducer,
    bytes: u64,
    /// The number of copy rounds so far, including this one.
    number: u32,
}

enum ExportStep {
    Piece(Vec<u8>),
    /// The slot must be frozen first. Its final copy pass has about this many bytes.
    NeedsFreeze(u64),
    /// The group that receives the slot must reserve this many bytes before the next piece is sent.
    NeedsCapacity(u64),
    /// There is nothing to send, for instance because a later piece was requested since.
    NothingToSend,
    /// The requested piece belongs to a copy pass over the slot that this leader has no record of.
    UnknownCopyRound,
}

/// The piece that a destination group asks for: the fields of the same names in its `Pull` message.
#[derive(Clone, Copy)]
pub(super) struct PieceRequest {
    pub slot: Slot,
    pub transfer_id: Index,
    pub piece_number: u64,
    pub reserved_bytes: u64,
}

impl SlotExporter {
    /// Sends delayed pieces, drops abandoned exports, admits queued slots, and queries destinations about frozen slots.
    pub(super) fn advance_exports(
        &mut self,
        view: MigrationInputs<'_>,
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        self.exports.retain(|slot, export| {
            export.is_still_needed(view, *slot) && now < export.last_requested_at + EXPORT_TTL
        });
        self.send_window.drop_stale_pieces(now, |slot| self.exports.contains_key(slot));
        let waiting = self.exports.iter().filter(|(_, export)| export.requested_piece.is_some());
        let oldest_first: BTreeSet<_> =
            waiting.map(|(slot, it)| (it.last_piece_sent_at, *slot)).collect();
        for (_, slot) in oldest_first {
            self.send_requested_piece(view, slot, now, effects);
        }
        if let Some(oldest) = self.exports.values().map(|export| export.last_requested_at).min() {
            effects.schedule_step(oldest + EXPORT_TTL);
        }
        self.notify_waiting_destinations(view, now, effects);
        self.handover_queries.send_due_handover_queries(view, now, effects);
    }

    /// Handles a request of the destination group's leader for a piece.
    pub(super) fn handle_pull(
        &mut self,
        view: MigrationInputs<'_>,
        destination: SlotMove,
        PieceRequest { slot, transfer_id: import_id, piece_number: next, reserved_bytes: quota }: PieceRequest,
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        let Some(handover) = outgoing_move_of(view, slot) else { return };
        let is_served = view.machine.slot_state(slot) == SlotState::Served;
        // An export ends by freezing the slot, which a stale shard map must not cause. So while the slot is still
        // served, both groups must be in the same epoch.
        let agrees =
            destination.epoch == handover.epoch || !is_served && destination.epoch > handover.epoch;
        if destination.group != handover.group || !agrees {
            return;
        }
        let reserved_bytes = if quota == 0 { u64::MAX } else { quota };
        // A delayed request from an earlier import attempt must not cancel the current export.
        let is_outdated =
            |it: &OutgoingSlotExport| it.import_id < import_id || !it.is_still_needed(view, slot);
        if self.exports.get(&slot).is_some_and(is_outdated) {
            self.exports.remove(&slot);
        }
        if is_served && next == 0 && !self.exports.contains_key(&slot) {
            let free = self.startable_export_count(now);
            if !self.export_queue_for_epoch(view).admit(destination.group, slot, free, now) {
                effects.schedule_step(now + IMPORT_RECHECK_DELAY);
                return effects
                    .send(destination.group, &Message::SlotQueued { epoch: handover.epoch, slot });
            }
        }
        match self.exports.get_mut(&slot) {
            Some(export) if export.import_id > import_id => return,
            Some(export) => {
                if export
                    .round
                    .as_ref()
                    .is_some_and(|round| round.next_piece_cursor.next_sequence() == next)
                {
                    self.send_window.record_ack(now, slot, destination.group);
                }
                (export.requested_piece, export.reserved_bytes, export.last_requested_at) =
                    (Some(next), reserved_bytes, now);
            }
            None if next > 0 => return reply_transfer_is_unknown(view, slot, import_id, effects),
            None => {
                let export = OutgoingSlotExport {
                    destination: destination.group,
                    import_id,
                    requested_piece: Some(next),
                    reserved_bytes,
                    last_requested_at: now,
                    last_piece_sent_at: now,
                    ..OutgoingSlotExport::default()
                };
                self.exports.insert(slot, export);
            }
        }
        effects.schedule_step(now + EXPORT_TTL);
        self.send_requested_piece(view, slot, now, effects);
    }

    pub(crate) fn has_exports(&self) -> bool {
        !self.exports.is_empty()
    }

    /// Adds to `costs` the memory held by the exports of slots that are still written to.
    pub(crate) fn measure_cow_images(
        &mut self,
        now: Time,
        machine: &Machine,
        costs: &mut Vec<CowImageMemoryCost>,
    ) {
        let served = self.exports.iter_mut().filter(|(_, it)| it.frozen_at_log_index.is_none());
        for (&slot, export) in served {
            let Some(round) = &export.round else { continue };
            if !machine.is_suspended() {
                export.retained_bytes = round.resend_piece_cursor.retained_bytes(machine);
            }
            costs.push(CowImageMemoryCost {
                group: machine.group(),
                purpose: CowImagePurpose::Move(slot),
                bytes: export.retained_bytes,
                worst_case_bytes: 2 * round.image.bytes(),
                is_undroppable: self.once_dropped_slots.contains(&slot)
                    && now.since(export.last_piece_sent_at) < IDLE_TIMEOUT,
            });
        }
    }

    /// Drops an export that holds too much memory.
    pub(crate) fn drop_export(&mut self, slot: Slot) {
        self.exports.remove(&slot);
        self.once_dropped_slots.insert(slot);
    }

    /// Proposes to drop frozen slots that their new owner now serves.
    pub(super) fn drop_handed_over_slots(
        &mut self,
        view: MigrationInputs<'_>,
        epoch: u64,
        slots: &[SlotRun],
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        for (slot, freeze_index) in slots_frozen_in_epoch(view, epoch, slots) {
            if let Some(export) = self.exports.get(&slot) {
                self.send_window.record_ack(now, slot, export.destination);
            }
            effects.propose(&Order::Drop { epoch, slot, freeze_index });
        }
    }

    /// Proposes to resume serving slots that were frozen for a migration which the destination has refused for good.
    pub(super) fn unfreeze_refused_slots(
        view: MigrationInputs<'_>,
        epoch: u64,
        slots: &[SlotRun],
        effects: &mut MigrationEffects,
    ) {
        if view.skips_map_epochs() {
            for (slot, freeze_index) in slots_frozen_in_epoch(view, epoch, slots) {
                effects.queue_control_command(&Order::Thaw { slot, freeze_index }, true);
            }
        }
    }

    fn send_requested_piece(
        &mut self,
        view: MigrationInputs<'_>,
        slot: Slot,
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        let export = self.exports.get_mut(&slot).expect("the caller has looked");
        let SlotMove { group, epoch } =
            outgoing_move_of(view, slot).expect("its export is current");
        export.frozen_at_log_index = slot_frozen_at_log_index(view, slot);
        let (transfer, is_served) = (export.import_id, export.frozen_at_log_index.is_none());
        if view.resources.is_cow_memory_high {
            self.send_window.reset_rate_limit(now);
        } else if is_served && let Some(until) = self.send_window.blocked_until(now) {
            return effects.schedule_step(until);
        }
        let round = export.round.as_ref();
        let is_new = round
            .is_none_or(|it| export.requested_piece == Some(it.next_piece_cursor.next_sequence()));
        match export.next_response(view, slot) {
            ExportStep::Piece(mut bytes) => {
                if is_new {
                    export.last_piece_sent_at = now;
                }
                view.machine.set_piece_send_time(slot, &mut bytes, view.resources.log_time);
                self.send_window.record_sent(now, slot, bytes.len() as u64);
                self.concurrency_limiter.record_piece_size(bytes.len());
                let bytes = &bytes[..];
                effects.send(group, &Message::PieceSent { epoch, slot, transfer, bytes });
            }
            ExportStep::NeedsFreeze(bytes) => {
                self.send_window.reserve(now, slot, bytes.min(view.resources.piece_bytes as u64));
                let retry_at =
                    export.freeze_asked_at.map(|asked_at| asked_at + IMPORT_RECHECK_DELAY);
                if retry_at.is_none_or(|at| now >= at && !view.has_pending_control_entry) {
                    export.freeze_asked_at = Some(now);
                    effects.propose(&Order::Freeze { epoch, slot });
                }
                return effects.schedule_step(now + IMPORT_RECHECK_DELAY);
            }
            ExportStep::NeedsCapacity(bytes) => {
                effects.send(group, &Message::RoomWanted { epoch, slot, transfer, bytes });
            }
            ExportStep::NothingToSend => {}
            ExportStep::UnknownCopyRound => {
                self.exports.remove(&slot);
                return reply_transfer_is_unknown(view, slot, transfer, effects);
            }
        }
        export.requested_piece = None;
    }

    /// Notifies each queued destination group whose slots can now be exported, so that it requests them.
    fn notify_waiting_destinations(
        &mut self,
        view: MigrationInputs<'_>,
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        let (epoch, group, free) =
            (view.slots.epoch(), view.group, self.startable_export_count(now));
        while let Some((destination, slots)) = self.export_queue_for_epoch(view).grant(free, now) {
            let served = slots.into_iter().filter(|&it| view.machine.served_slots().contains(it));
            let slots = to_slot_ranges(served.map(|slot| (slot, group)));
            effects.send(destination, &Message::Offer { epoch, group, slots });
        }
        if self.queue.has_waiting() {
            // Retry the queued slots later: an export that goes idle frees its place among the concurrent exports.
            effects.schedule_step(now + IMPORT_RECHECK_DELAY);
        }
    }

    /// Returns the export queue, cleared if the epoch has changed, since the slots may then have other destinations.
    fn export_queue_for_epoch(&mut self, view: MigrationInputs<'_>) -> &mut ExportQueue {
        let epoch = view.slots.epoch();
        if std::mem::replace(&mut self.queued_in_map_epoch, epoch) != epoch {
            self.queue = ExportQueue::default();
        }
        &mut self.queue
    }

    /// Returns how many more slot exports may start. Stalled exports do not count towards the limit, so that a failed
    /// or full destination cannot hold up the exports to other groups.
    fn startable_export_count(&self, now: Time) -> usize {
        let is_active = |it: &&OutgoingSlotExport| {
            it.requested_piece.is_some() || now < it.last_piece_sent_at + EXPORT_IDLE_AFTER
        };
        let active = self.exports.values().filter(is_active).count();
        self.concurrency_limiter.concurrent_slots_max(EXPORTS_MAX).saturating_sub(active)
    }

    /// Whether the group `destination` is fetching `slot` or is queued for it, so that it needs no offer.
    pub(super) fn is_slot_requested_by(&self, destination: GroupId, slot: Slot, now: Time) -> bool {
        let is_active = |it: &OutgoingSlotExport| {
            it.destination == destination && now < it.last_requested_at + EXPORT_IDLE_AFTER
        };
        self.exports.get(&slot).is_some_and(is_active)
            || self.queue.contains(destination, slot, now)
    }
}

fn reply_transfer_is_unknown(
    view: MigrationInputs<'_>,
    slot: Slot,
    transfer: Index,
    effects: &mut MigrationEffects,
) {
    if let Some(SlotMove { group, epoch }) = outgoing_move_of(view, slot) {
        effects.send(group, &Message::SourceForgotTransfer { epoch, slot, transfer });
    }
}

/// Returns the log index at which the slot was frozen for handover; `None` if it is not frozen.
fn slot_frozen_at_log_index(view: MigrationInputs<'_>, slot: Slot) -> Option<Index> {
    match view.machine.slot_state(slot) {
        SlotState::Frozen { frozen_at_index } => Some(frozen_at_index),
        _ => None,
    }
}

/// For a slot that is migrating away, returns its destination group and the shard map epoch of the move.
fn outgoing_move_of(view: MigrationInputs<'_>, slot: Slot) -> Option<SlotMove> {
    let leaves = view.slots.leaving_slots().contains(&slot)
        || slot_frozen_at_log_index(view, slot).is_some();
    view.slots.outgoing_move_of(slot).filter(|_| leaves)
}

/// Returns the `slots` frozen for handover to their destinations in map `epoch`, with each freeze's log index.
fn slots_frozen_in_epoch(
    view: MigrationInputs<'_>,
    epoch: u64,
    slots: &[SlotRun],
) -> impl Iterator<Item = (Slot, Index)> {
    slots.iter().flat_map(move |run| {
        let expected = Some(SlotMove { group: run.group, epoch });
        let slots = slots_of(std::slice::from_ref(run));
        let slots = slots.filter(move |&slot| view.slots.outgoing_move_of(slot) == expected);
        slots.filter_map(move |slot| Some((slot, slot_frozen_at_log_index(view, slot)?)))
    })
}

impl OutgoingSlotExport {
    /// Whether the slot is still migrating to this export's destination, and has not been unfrozen meanwhile.
    fn is_still_needed(&self, view: MigrationInputs<'_>, slot: Slot) -> bool {
        let is_current = |freeze| slot_frozen_at_log_index(view, slot) == Some(freeze);
        outgoing_move_of(view, slot).is_some_and(|it| it.group == self.destination)
            && self.frozen_at_log_index.is_none_or(is_current)
    }

    /// Returns the requested piece, or what must happen before it can be sent.
    fn next_response(&mut self, view: MigrationInputs<'_>, slot: Slot) -> ExportStep {
        let Some(wanted) = self.requested_piece else { return ExportStep::NothingToSend };
        let MigrationResources { piece_bytes, .. } = view.resources;
        if let Some(round) = &mut self.round {
            let last_sent = round.resend_piece_cursor.next_sequence();
            match wanted {
                _ if wanted == last_sent => {
                    let resent = round.resend_piece_cursor.clone().next_piece(piece_bytes);
                    return ExportStep::Piece(resent.expect("it was sent before"));
                }
                _ if wanted < last_sent => return ExportStep::NothingToSend,
                _ if wanted > round.next_piece_cursor.next_sequence() => {
                    return ExportStep::UnknownCopyRound;
                }
                _ => {}
            }
            if let Some(piece) = round.next_piece(piece_bytes) {
                return ExportStep::Piece(piece);
            }
        } else if wanted > 0 {
            return ExportStep::UnknownCopyRound;
        }
        self.begin_copy_round(view, slot)
    }

    /// Starts the next copy pass over the slot, once all pieces of the previous pass are sent.
    fn begin_copy_round(&mut self, view: MigrationInputs<'_>, slot: Slot) -> ExportStep {
        let Ok(image) = view.machine.export_slot(slot) else { return ExportStep::NothingToSend };
        let MigrationResources { piece_bytes, .. } = view.resources;
        let number = self.round.as_ref().map_or(1, |round| round.number.saturating_add(1));
        if !image.is_frozen()
            && let Some(first) = self.copy_round_prerequisite(image.bytes(), number, piece_bytes)
        {
            return first;
        }
        self.needed_capacity = None;
        let next_piece_cursor = match &self.round {
            None => image.all_pieces(self.import_id),
            Some(round) => {
                let sequence = round.next_piece_cursor.next_sequence();
                image.changes_since(&round.image, self.import_id, sequence)
            }
        };
        let resend_piece_cursor = next_piece_cursor.clone();
        let mut round =
            CopyRound { image, resend_piece_cursor, next_piece_cursor, bytes: 0, number };
        let piece = round.next_piece(piece_bytes).expect("every round has a piece");
        self.round = Some(round);
        ExportStep::Piece(piece)
    }

    /// A slot is copied in several passes while it still accepts writes. Returns what pass `number` must wait for, if
    /// anything: more space at the destination, or a freeze of the slot's writes. The slot has `size` bytes.
    fn copy_round_prerequisite(
        &mut self,
        size: u64,
        number: u32,
        piece_bytes: usize,
    ) -> Option<ExportStep> {
        // Assume that this copy round will be as large as the previous one.
        let (arrived, length) =
            self.round.as_ref().map_or((0, size), |round| (round.image.bytes(), round.bytes));
        let is_last = length <= piece_bytes as u64 || number > COPY_ROUNDS_MAX;
        // Accept a reservation of the size requested earlier. Using the current size, a growing slot would never move.
        if let Some(met) = self.needed_capacity.filter(|it| it.bytes <= self.reserved_bytes) {
            return (met.freezes_slot && is_last).then_some(ExportStep::NeedsFreeze(length));
        }
        // The final copy pass freezes the slot. If that pass is large and the destination lacks space, keep serving the
        // slot instead: a later pass may be smaller.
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
    fn next_piece(&mut self, piece_bytes: usize) -> Option<Vec<u8>> {
        let before = self.next_piece_cursor.clone();
        let piece = self.next_piece_cursor.next_piece(piece_bytes)?;
        self.resend_piece_cursor = before;
        self.bytes += piece.len() as u64;
        Some(piece)
    }
}
