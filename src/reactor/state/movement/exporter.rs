//! Exports slots: a group's leader sends the slots that an epoch assigns to other groups.
//!
//! ```text
//!  Served ── export, its pieces; export, what changed since; … ── little left: Freeze ──▶ Frozen
//!  Frozen ── what changed since, the last piece ──────▶ new owner ── Taken ──▶ Drop ──▶ Absent
//!                                                              └─ Refused ──▶ Thaw ──▶ Served
//! ```
//!
//! A slot is written to while it is exported. So its content is followed by rounds of what changed meanwhile, until so
//! little is left that one round trip carries it; a small slot is frozen at once. Writers that outrun the copy are slowed
//! (`write_throttle`). Each request of the new owner's leader acknowledges pieces, and says how many bytes may follow them.
//! What it has been sent is remembered only in this leader's memory, so with another leader the import restarts.
//!
//! Clients of both groups are served meanwhile, and every piece goes through a log. So the copy rate is limited
//! (`congestion`), and destination groups are served in order (`export_queue`). A frozen slot is exempt from both.
//!
//! Each request says how much capacity (room) the new owner has reserved, and it is told if it needs more. A round
//! begins when there is room for what the slot has grown by: the rest replaces what has arrived. The slot is frozen
//! only when there is room for the whole last round. Pieces in flight would use up some of the reported room, so a round
//! begins only when the one before is acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, Micros, Slot, Time};
use sunstar_kv::{Machine, SlotExport, SlotState};
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Message, Order};
use sunstar_wire::retries::Repeat;

use super::congestion::{ExportWindow, MoveConcurrencyLimiter, PIECE_PER_SLOT_BYTES_MAX};
use super::copy_round::CopyRound;
use super::effects::MigrationEffects;
use super::export_queue::ExportQueue;
use super::fetch::IMPORT_RECHECK_DELAY;
use super::frozen::HandoverQueries;
use super::import_budget::INITIAL_RESERVATION_MAX;
use super::slot_moves::SlotMove;
use super::state::{slots_of, to_slot_ranges};
use super::view::{MigrationInputs, MigrationResources};
use super::write_throttle::WriteThrottle;
use crate::state::memory::image_cost::{CowImageMemoryCost, CowImagePurpose, IDLE_TIMEOUT};

/// The most pieces that may be left when a slot is frozen, however wide the window is.
const LAST_ROUND_PIECES_MAX: u64 = 16;

/// The approximate bytes of pieces that a group sends in one event-loop turn.
const SEND_BYTES_PER_TURN: u64 = 256 << 10;

/// The maximum number of slots exported concurrently: for large slots, and for small slots. Frozen slots are exempt.
const EXPORTS_MAX: RangeInclusive<usize> = 64..=512;

/// How long an export is kept without a request for its pieces.
const EXPORT_TTL: Micros = Micros::from_secs(5);

/// How long an export that waits for its destination still counts against `EXPORTS_MAX` and the others' window.
const EXPORT_IDLE_AFTER: Micros = Micros::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct SlotExporter {
    exports: VecMap<Slot, OutgoingSlotExport>,
    /// The window of all exports, from the first on.
    send_window: Option<ExportWindow>,
    /// The requests of groups that adopted a map before this one did, with their times of arrival.
    early_requests: BTreeMap<Slot, (SlotMove, PieceRequest, Time)>,
    concurrency_limiter: MoveConcurrencyLimiter,
    queue: ExportQueue,
    /// The shard map epoch in which the slots in `queue` were requested.
    queued_in_map_epoch: u64,
    handover_queries: HandoverQueries,
    /// The slots whose exports were once dropped for using too much memory.
    once_dropped_slots: BTreeSet<Slot>,
}

/// The export of one slot, for one import attempt at the destination group.
#[derive(Debug, Default)]
struct OutgoingSlotExport {
    destination: GroupId,
    /// The index in the destination's log that identifies the import attempt.
    import_id: Index,
    /// The log index at which this group stopped serving (froze) the slot, if it has. If it serves the slot again, the
    /// export's final piece is outdated.
    frozen_at_log_index: Option<Index>,
    /// The current copy round: the slot's content, or its changes since the last round. `None` before the first piece.
    round: Option<CopyRound>,
    /// Whether the destination has all pieces so far, and waits for the next round or a request for capacity.
    awaits_round: bool,
    /// The bytes that the destination allows in flight.
    window_bytes: u64,
    /// The bytes of the last piece, as an estimate of the next.
    last_piece_bytes: u64,
    /// The expected bytes of the last round, while the slot is being frozen. They count as in flight already, because
    /// they will not wait for the window.
    freezing_bytes: Option<u64>,
    throttle: WriteThrottle,
    /// The bytes that the destination has reserved; `u64::MAX` if it does not report them.
    reserved_bytes: u64,
    /// The space that the destination group was asked to reserve for the next pass of copying the slot, until it starts.
    needed_capacity: Option<CapacityNeeded>,
    /// When the command to freeze the slot was last proposed.
    freeze_asked_at: Time,
    /// When a piece was last requested.
    last_requested_at: Time,
    /// Whether pieces were taken as lost, and none has been acknowledged since.
    is_resending: bool,
    /// When the export last made progress: it sent a piece other than while `is_resending`, or began to freeze the slot.
    advanced_at: Time,
    /// The bytes retained only by this export and no longer by the live state machine, at the last measurement.
    retained_bytes: u64,
}

/// The memory and log space that the destination group must reserve before the next pass of copying a slot.
#[derive(Clone, Copy, Debug)]
struct CapacityNeeded {
    bytes: u64,
    /// Whether the next copy pass over the slot is the final one, for which the slot is frozen (no longer served).
    freezes_slot: bool,
}

/// What must happen before the next copy round can begin.
enum Prerequisite {
    /// The slot must be frozen first. Its final copy pass has about this many bytes.
    Freeze(u64),
    /// The group that receives the slot must reserve this many bytes before the next piece is sent.
    Capacity(u64),
}

/// The pieces that a destination group asks for: the fields of its `Pull` message.
#[derive(Clone, Copy, Debug)]
pub(super) struct PieceRequest {
    pub slot: Slot,
    pub transfer_id: Index,
    pub piece_number: u64,
    pub reserved_bytes: u64,
    pub window_bytes: u64,
    pub continues: bool,
}

impl SlotExporter {
    /// Sends pieces, drops abandoned exports, admits queued slots, and queries destinations about frozen slots.
    pub(super) fn advance_exports(
        &mut self,
        view: MigrationInputs<'_>,
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        self.exports.retain(|slot, export| {
            export.is_still_needed(view, *slot) && now < export.last_requested_at + EXPORT_TTL
        });
        if let Some(ExportWindow { round_trips, .. }) = &mut self.send_window {
            round_trips.retain(|group, _| self.exports.values().any(|it| it.destination == *group));
        }
        self.handle_early_requests(view, now, effects);
        self.send_pieces(view, now, effects);
        if self.exports.values().any(|it| it.has_work() || it.throttle.is_active()) {
            // Time alone may end the wait of a piece, a freeze or a writer.
            effects.schedule_step(now + IMPORT_RECHECK_DELAY);
        }
        if let Some(oldest) = self.exports.values().map(|export| export.last_requested_at).min() {
            effects.schedule_step(oldest + EXPORT_TTL);
        }
        self.notify_waiting_destinations(view, now, effects);
        let is_exported = |slot: &Slot| self.exports.contains_key(slot);
        self.handover_queries.send_due_handover_queries(view, is_exported, now, effects);
    }

    /// Handles a request of the destination group's leader for pieces.
    pub(super) fn handle_pull(
        &mut self,
        view: MigrationInputs<'_>,
        destination: SlotMove,
        request: PieceRequest,
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        let PieceRequest { slot, transfer_id: import_id, piece_number: next, .. } = request;
        let is_served = view.machine.slot_state(slot) == SlotState::Served;
        if is_served && destination.epoch > view.slots.epoch() {
            self.early_requests.insert(slot, (destination, request, now));
            return effects.schedule_step(now + EXPORT_IDLE_AFTER);
        }
        let Some(handover) = outgoing_move_of(view, slot) else { return };
        // An export ends by freezing the slot, which a stale shard map must not cause. So while the slot is still
        // served, both groups must be in the same epoch.
        let agrees =
            destination.epoch == handover.epoch || !is_served && destination.epoch > handover.epoch;
        if destination.group != handover.group || !agrees {
            return;
        }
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
        let export = self.exports.entry(slot).or_insert_with(|| OutgoingSlotExport {
            destination: destination.group,
            import_id,
            advanced_at: now,
            ..OutgoingSlotExport::default()
        });
        if export.import_id > import_id {
            return;
        }
        if next > export.round.as_ref().map_or(0, |it| it.next_piece_cursor.next_sequence()) {
            self.exports.remove(&slot);
            return reply_transfer_is_unknown(view, slot, import_id, effects);
        }
        let timeout = view.resources.election_timeout;
        let window = self.send_window.get_or_insert_with(|| ExportWindow::new(timeout));
        if export.handle_request(request, window, timeout, now) {
            // An answer from here takes the path of its request, which may be the only one that works.
            self.advance_export(view, slot, 0, now, effects);
        }
        effects.has_more_to_send = true;
    }

    pub(crate) fn has_early_requests(&self) -> bool {
        !self.early_requests.is_empty()
    }

    /// Whether the group's writes must wait for the copy of a slot.
    #[inline]
    pub(crate) fn holds_writes(&self, now: Time) -> bool {
        self.exports.values().any(|export| export.throttle.holds_writes(now))
    }

    /// Records that the group has proposed `bytes` of commands.
    #[inline]
    pub(crate) fn record_written(&mut self, now: Time, bytes: u64) {
        self.exports.values_mut().for_each(|export| export.throttle.record_written(now, bytes));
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
                export.retained_bytes = round.retained_bytes(machine);
            }
            costs.push(CowImageMemoryCost {
                group: machine.group(),
                purpose: CowImagePurpose::Move(slot),
                bytes: export.retained_bytes,
                worst_case_bytes: 2 * round.image.bytes(),
                is_undroppable: self.once_dropped_slots.contains(&slot)
                    && now.since(export.advanced_at) < IDLE_TIMEOUT,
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
            if let Some(export) = self.exports.get_mut(&slot)
                && let Some(window) = &mut self.send_window
            {
                export.acknowledge(u64::MAX, window, now);
                effects.has_more_to_send = true;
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

    /// Handles the requests whose map the group has adopted since. Drops old ones, whose reservations may be gone.
    fn handle_early_requests(
        &mut self,
        view: MigrationInputs<'_>,
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        let mut due = Vec::new();
        self.early_requests.retain(|_, &mut (destination, request, at)| {
            let (is_fresh, is_early) =
                (now < at + EXPORT_IDLE_AFTER, destination.epoch > view.slots.epoch());
            due.extend((is_fresh && !is_early).then_some((destination, request)));
            is_fresh && is_early
        });
        for (destination, request) in due {
            self.handle_pull(view, destination, request, now, effects);
        }
        if self.has_early_requests() {
            effects.schedule_step(now + EXPORT_IDLE_AFTER);
        }
    }

    /// Sends what the windows allow, a piece of each slot in turn. Slots that clients wait for come first.
    fn send_pieces(
        &mut self,
        view: MigrationInputs<'_>,
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        let mut in_flight = 0;
        let mut turns = BTreeSet::new();
        for (&slot, export) in &mut self.exports {
            export.frozen_at_log_index = slot_frozen_at_log_index(view, slot);
            in_flight += export.bytes_in_window(now);
            if export.has_work() {
                let can_wait = export.frozen_at_log_index.is_none() && !export.throttle.is_active();
                turns.insert((can_wait, export.advanced_at, slot));
            }
        }
        // What leaves in one turn tends to be logged and acknowledged together, so a window is spread over several.
        let window_part = self.send_window.as_ref().map_or(0, ExportWindow::piece_bytes_max);
        let (mut sent, bytes_max) = (0, SEND_BYTES_PER_TURN.min(window_part as u64));
        while let Some((can_wait, turn, slot)) = turns.pop_first() {
            if sent >= bytes_max {
                effects.has_more_to_send = true;
                return;
            }
            let before = self.exports[&slot].bytes_in_window(now);
            let bytes = self.advance_export(view, slot, in_flight, now, effects);
            in_flight = in_flight - before + self.exports[&slot].bytes_in_window(now);
            if bytes > 0 {
                sent += bytes;
                turns.insert((can_wait, turn.max(now) + Micros(1), slot));
            }
        }
    }

    /// Sends a slot's next piece and returns its length, or else asks for what it needs. The group has `in_flight` bytes.
    fn advance_export(
        &mut self,
        view: MigrationInputs<'_>,
        slot: Slot,
        in_flight: u64,
        now: Time,
        effects: &mut MigrationEffects,
    ) -> u64 {
        let MigrationResources { mut piece_bytes, export_window_bytes, .. } = view.resources;
        let export = self.exports.get_mut(&slot).expect("the caller has looked");
        let send_window @ ExportWindow { window, .. } =
            self.send_window.as_ref().expect("an export has a window");
        if export.frozen_at_log_index.is_none() {
            piece_bytes = piece_bytes.min(send_window.piece_bytes_max());
        }
        let own = export.in_flight_bytes();
        let is_exempt = export.frozen_at_log_index.is_some()
            || export.freezing_bytes.is_some()
            || own == 0
                && (in_flight < PIECE_PER_SLOT_BYTES_MAX || view.resources.is_cow_memory_high);
        // With nothing in flight any room will do, or smaller pieces of other slots would always take it first.
        let next_bytes = export.last_piece_bytes.min(own);
        let has_room = window.has_room(in_flight.max(own), next_bytes, export_window_bytes);
        if own > export.window_bytes || !(has_room || is_exempt) {
            return 0;
        }
        let SlotMove { group, epoch } =
            outgoing_move_of(view, slot).expect("its export is current");
        let transfer = export.import_id;
        if export.awaits_round && !export.awaits_freeze(view, now) {
            let was_freezing = export.freezing_bytes.take().is_some();
            match export.begin_copy_round(view, slot, window.bytes()) {
                None => export.awaits_round = false,
                Some(Prerequisite::Freeze(bytes)) => {
                    if !was_freezing {
                        export.advanced_at = now;
                    } else if export.freeze_asked_at == export.advanced_at {
                        // A lock has prevented the first freeze, and silence would be taken for a loss. This is said only
                        // once, so that the destination turns to other slots if the lock stays.
                        effects.send(group, &Message::SlotQueued { epoch, slot });
                    }
                    (export.freezing_bytes, export.freeze_asked_at) = (Some(bytes), now);
                    export.throttle.release();
                    effects.propose(&Order::Freeze { epoch, slot });
                }
                Some(Prerequisite::Capacity(bytes)) => {
                    export.awaits_round = false;
                    effects.send(group, &Message::RoomWanted { epoch, slot, transfer, bytes });
                }
            }
        }
        let piece = export.round.as_mut().and_then(|it| it.next_piece(now, piece_bytes, in_flight));
        let Some(mut piece) = piece else { return 0 };
        if !export.is_resending {
            export.advanced_at = now;
        }
        export.last_piece_bytes = piece.len() as u64;
        view.machine.set_piece_send_time(slot, &mut piece, view.resources.log_time);
        self.concurrency_limiter.record_piece_size(piece.len());
        effects.send(group, &Message::PieceSent { epoch, slot, transfer, bytes: &piece });
        export.last_piece_bytes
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
            it.has_work() && it.in_flight_bytes() == 0 || now < it.advanced_at + EXPORT_IDLE_AFTER
        };
        let active = self.exports.values().filter(is_active).count();
        self.concurrency_limiter.concurrent_slots_max(EXPORTS_MAX).saturating_sub(active)
    }

    /// Whether the group `destination` is fetching `slot` or is queued for it, so that it needs no offer.
    pub(super) fn is_slot_requested_by(&self, destination: GroupId, slot: Slot, now: Time) -> bool {
        let is_active = |it: &OutgoingSlotExport| {
            it.destination == destination
                && (it.freezing_bytes.is_some() || now < it.last_requested_at + EXPORT_IDLE_AFTER)
        };
        self.exports.get(&slot).is_some_and(is_active)
            || self.queue.contains(destination, slot, now)
            || self.early_requests.get(&slot).is_some_and(|(asker, ..)| asker.group == destination)
    }
}

fn reply_transfer_is_unknown(
    view: MigrationInputs<'_>,
    slot: Slot,
    transfer: Index,
    effects: &mut MigrationEffects,
) {
    if let Some(SlotMove { group, epoch }) = outgoing_move_of(view, slot) {
        Repeat::Move.count();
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

    fn has_work(&self) -> bool {
        self.awaits_round || self.round.as_ref().is_some_and(CopyRound::has_piece_to_send)
    }

    fn in_flight_bytes(&self) -> u64 {
        self.round.as_ref().map_or(0, CopyRound::in_flight_bytes)
    }

    /// Returns the bytes that count against other exports. A failed destination or a locked slot must not block them.
    fn bytes_in_window(&self, now: Time) -> u64 {
        let is_alive = now < self.advanced_at + EXPORT_IDLE_AFTER;
        if is_alive { self.freezing_bytes.unwrap_or_else(|| self.in_flight_bytes()) } else { 0 }
    }

    /// Whether the proposal to freeze the slot may still take effect.
    fn awaits_freeze(&self, view: MigrationInputs<'_>, now: Time) -> bool {
        self.freezing_bytes.is_some()
            && self.frozen_at_log_index.is_none()
            && (view.has_pending_control_entry || now < self.freeze_asked_at + IMPORT_RECHECK_DELAY)
    }

    /// Takes a request for pieces that were produced or come next. Returns whether some must be sent again.
    fn handle_request(
        &mut self,
        request: PieceRequest,
        window: &mut ExportWindow,
        election_timeout: Micros,
        now: Time,
    ) -> bool {
        let PieceRequest { piece_number, reserved_bytes, window_bytes, continues, .. } = request;
        if self.round.as_ref().is_some_and(|round| piece_number < round.first_unacked()) {
            return false;
        }
        self.reserved_bytes = if reserved_bytes == 0 { u64::MAX } else { reserved_bytes };
        (self.window_bytes, self.last_requested_at) = (window_bytes, now);
        self.acknowledge(piece_number, window, now);
        let is_complete = |it: &CopyRound| !it.has_piece_to_send() && it.in_flight_bytes() == 0;
        self.awaits_round = self.round.as_ref().is_none_or(is_complete);
        let rewinds = !continues
            && self.round.as_mut().is_some_and(|it| it.maybe_rewind(now, election_timeout));
        if rewinds && !std::mem::replace(&mut self.is_resending, true) {
            window.window.restart(now);
        }
        rewinds
    }

    /// Records that the destination has logged the pieces below `next`.
    fn acknowledge(&mut self, next: u64, window: &mut ExportWindow, now: Time) {
        while let Some(piece) = self.round.as_mut().and_then(|round| round.pop_acked(next)) {
            self.is_resending = false;
            self.throttle.record_acked(now, piece.bytes);
            if let Some((sent_at, in_flight)) = piece.departure {
                window.record_ack(now, self.destination, sent_at, in_flight);
            }
        }
    }

    /// Starts the next copy pass over the slot, or returns what it must wait for. The group's window has `window_bytes`.
    fn begin_copy_round(
        &mut self,
        view: MigrationInputs<'_>,
        slot: Slot,
        window_bytes: u64,
    ) -> Option<Prerequisite> {
        let image = view.machine.export_slot(slot).ok()?;
        if !image.is_frozen() {
            let little =
                self.bytes_left_if_little(&image, view.resources.piece_bytes, window_bytes);
            if let Some(first) = self.copy_round_prerequisite(image.bytes(), little) {
                return Some(first);
            }
            if let Some(round) = &self.round {
                self.throttle.begin_round(round.bytes, little.is_some());
            }
        }
        self.needed_capacity = None;
        let next_piece_cursor = match &self.round {
            None => image.all_pieces(self.import_id),
            Some(round) => {
                let sequence = round.next_piece_cursor.next_sequence();
                image.changes_since(&round.image, self.import_id, sequence)
            }
        };
        self.round = Some(CopyRound::new(image, next_piece_cursor));
        None
    }

    /// Returns the bytes that the destination lacks of `image`, if one round trip carries them.
    fn bytes_left_if_little(
        &self,
        image: &SlotExport,
        piece_bytes: usize,
        window_bytes: u64,
    ) -> Option<u64> {
        let one_piece = piece_bytes as u64;
        let Some(round) = &self.round else {
            return Some(image.bytes()).filter(|&bytes| bytes <= one_piece);
        };
        let little =
            window_bytes.min(self.window_bytes).clamp(one_piece, LAST_ROUND_PIECES_MAX * one_piece);
        let (mut changes, mut bytes) = (image.changes_since(&round.image, self.import_id, 0), 0);
        // Pieces can be short and still costly to find, so their number is limited too.
        for _ in 0..LAST_ROUND_PIECES_MAX {
            bytes += changes.next_piece(piece_bytes)?.len() as u64;
            if changes.is_finished() || bytes > little {
                break;
            }
        }
        if changes.is_finished() {
            Some(bytes)
        } else {
            Some(round.bytes).filter(|&last| last.max(bytes) <= little)
        }
    }

    /// Returns what the next pass must wait for, if anything: more space at the destination, or a freeze of the slot's
    /// writes. The slot has `size` bytes. `little` is what the destination lacks, if that is little.
    fn copy_round_prerequisite(&mut self, size: u64, little: Option<u64>) -> Option<Prerequisite> {
        let (arrived, last_length) =
            self.round.as_ref().map_or((0, size), |round| (round.image.bytes(), round.bytes));
        // Assume that a long copy round will be as large as the previous one.
        let length = little.unwrap_or(last_length);
        let is_last = little.is_some() || self.throttle.has_given_up();
        // Accept a reservation of the size requested earlier. Using the current size, a growing slot would never move.
        if let Some(met) = self.needed_capacity.filter(|it| it.bytes <= self.reserved_bytes) {
            return (met.freezes_slot && is_last).then_some(Prerequisite::Freeze(length));
        }
        // The final copy pass freezes the slot. If that pass is large and the destination lacks space, keep serving the
        // slot instead: a later pass may be smaller.
        let freezes_slot =
            is_last && (self.needed_capacity.is_none() || length <= INITIAL_RESERVATION_MAX);
        let growth = size.saturating_sub(arrived);
        let bytes = if freezes_slot { growth.max(length) } else { growth };
        if bytes > self.reserved_bytes {
            self.needed_capacity = Some(CapacityNeeded { bytes, freezes_slot });
            return Some(Prerequisite::Capacity(bytes));
        }
        freezes_slot.then_some(Prerequisite::Freeze(length))
    }
}
