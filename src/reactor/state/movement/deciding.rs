//! A leader's slot migration decisions, triggered by timers and messages.

use sunstar_base::backoff::Backoff;
use sunstar_base::{GroupId, Time};
use sunstar_placement::{FIRST_EPOCH, META, ShardMap};
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Message, Order};
use sunstar_wire::retries::Repeat;

use super::MigrationState;
use super::effects::MigrationEffects;
use super::exporter::{PieceRequest, SlotExporter};
use super::fetch::IMPORT_RECHECK_DELAY;
use super::gaining::{SlotImporter, send_handover_results};
use super::slot_moves::SlotMove;
use super::state::{HandoverStatus, to_slot_ranges};
use super::view::MigrationInputs;

/// The backoff between a leader's attempts to move its group to a newer shard map epoch.
const MAP_EPOCH_RETRY_BACKOFF: Backoff = Backoff::from_millis(100, 800);

impl MigrationState {
    /// Takes the next steps in moving the group's slots, and returns their effects.
    pub(crate) fn step(
        &mut self,
        view: MigrationInputs<'_>,
        map: &ShardMap,
        is_halted: bool,
        now: Time,
    ) -> MigrationEffects {
        let (newest, mut effects) = (map.epoch, MigrationEffects::default());
        self.seen_slot_change_count = view.slots.change_count();
        if is_halted {
            (self.importer, self.exporter) = (SlotImporter::default(), SlotExporter::default());
            self.inventory_reporter.send_slot_inventory_if_due(view, now, &mut effects);
            return effects;
        }
        self.importer.step(view, now, &mut effects);
        self.exporter.advance_exports(view, now, &mut effects);
        let skips_maps = view.skips_map_epochs();
        if skips_maps {
            let offers = &mut self.outgoing_slot_offers;
            offers.offer_slots_to_new_owners(view, map, &self.exporter, now, &mut effects);
        }
        if view.slots.epoch() < newest && (skips_maps || !view.slots.has_moving_slots()) {
            self.advance_map_epoch(view, map, now, &mut effects);
        }
        self.reporter.send(view, now, &mut effects);
        effects
    }

    /// Handles a message from the leader of another group, or of group 0, and returns its effects.
    pub(crate) fn handle_message(
        &mut self,
        view: MigrationInputs<'_>,
        message: Message<'_>,
        is_halted: bool,
        now: Time,
    ) -> MigrationEffects {
        let mut effects = MigrationEffects::default();
        match message {
            Message::Census { round } => view.answer_inventory_query(round, &mut effects),
            Message::Award(assignment) => view.propose_slot_assignment(assignment, &mut effects),
            // Ignore migration messages while a forced quorum recovery has halted slot moves. The group may have lost
            // log entries, so it could contradict an answer that it gave before.
            _ if is_halted => {}
            Message::Transition { epoch, gained_slots, lost_slots } => {
                let may_begin =
                    view.slots.may_begin_map_epoch(epoch) && !view.slots.has_moving_slots();
                if may_begin && !view.has_pending_control_entry && !view.skips_map_epochs() {
                    effects.propose(&Order::BeginEpoch { epoch, gained_slots, lost_slots });
                }
            }
            Message::Pull {
                epoch,
                group,
                slot,
                transfer: transfer_id,
                piece,
                quota,
                window,
                continues,
            } => {
                let destination = SlotMove { group, epoch };
                let wanted = PieceRequest {
                    slot,
                    transfer_id,
                    piece_number: piece,
                    reserved_bytes: quota,
                    window_bytes: window.into(),
                    continues,
                };
                self.exporter.handle_pull(view, destination, wanted, now, &mut effects);
            }
            Message::Offer { epoch, group, slots } => {
                view.propose_new_source_group(group, epoch, &slots, &mut effects);
                self.importer.handle_offer(group, &slots, now);
                self.importer.step(view, now, &mut effects);
            }
            Message::SlotQueued { slot, .. } => self.importer.handle_queued_at_source(slot, now),
            Message::PieceSent { epoch, bytes, .. } => {
                self.importer.handle_piece(view, epoch, bytes, now, &mut effects);
            }
            Message::RoomWanted { slot, transfer, bytes, .. } => {
                self.importer.on_reserve_request(view, slot, transfer, bytes, now, &mut effects);
            }
            Message::SourceForgotTransfer { slot, transfer: transfer_id, .. } => {
                self.importer.restart_import(view, slot, transfer_id, &mut effects);
            }
            Message::TakenAsked { epoch, group, slots } => {
                let awaited =
                    view.slots_with_handover_status(&slots, epoch, HandoverStatus::Fetching);
                view.propose_new_source_group(group, epoch, &awaited, &mut effects);
                self.importer.fetch_frozen_slots(view, &awaited, now, &mut effects);
                send_handover_results(view, group, epoch, &slots, &mut effects);
            }
            Message::Taken { epoch, slots } => {
                self.exporter.drop_handed_over_slots(view, epoch, &slots, now, &mut effects);
            }
            Message::Refused { epoch, slots } => {
                SlotExporter::unfreeze_refused_slots(view, epoch, &slots, &mut effects);
            }
            Message::TransitionWanted { .. }
            | Message::DiskFull { .. }
            | Message::DiskHasRoom { .. }
            | Message::LinkBroken { .. }
            | Message::Progress { .. }
            | Message::Inventory(_)
            | Message::DoneByHand { .. } => {}
        }
        effects
    }

    /// Tries to advance the group to a later shard map epoch, retrying with backoff.
    fn advance_map_epoch(
        &mut self,
        view: MigrationInputs<'_>,
        map: &ShardMap,
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        let current = view.slots.epoch();
        let skips_maps = view.skips_map_epochs();
        let tried = self.map_adoption_retry.filter(|&(epoch, ..)| epoch == current);
        let retry_at = tried.map(|(_, at, _)| at);
        if let Some(retry_at) = retry_at.filter(|&retry_at| now < retry_at) {
            return effects.schedule_step(retry_at);
        }
        effects.schedule_step(now + IMPORT_RECHECK_DELAY);
        // Wait for pending migration entries, except at the first attempt to jump to the newest map. Slot pieces may be
        // in flight all the time, so that wait might never end.
        if view.has_pending_control_entry && (retry_at.is_some() || !skips_maps) {
            return;
        }
        let count = tried.map_or(0, |(.., count)| count);
        self.map_adoption_retry =
            Some((current, now + MAP_EPOCH_RETRY_BACKOFF.after(count), count.saturating_add(1)));
        if !skips_maps {
            view.begin_next_map_epoch(map, retry_at.is_some(), effects);
        } else if let Some(order) = view.command_to_adopt_shard_map(map) {
            if retry_at.is_some() {
                Repeat::Move.count();
            }
            effects.propose(&order);
        }
    }
}

impl MigrationInputs<'_> {
    /// Starts moving the group to the next shard map, by asking the shard master which slots it gains and loses. The
    /// initial map, if this node has it, is proposed directly instead.
    fn begin_next_map_epoch(self, map: &ShardMap, is_retry: bool, effects: &mut MigrationEffects) {
        let Some(info) = map.group(self.group) else { return };
        let (group, has_begun) = (self.group, self.slots.has_adopted_map());
        let epoch = if has_begun { self.slots.epoch() + 1 } else { info.born };
        if !has_begun && (epoch, map.epoch) == (FIRST_EPOCH, FIRST_EPOCH) {
            let (gained_slots, lost_slots) = (initial_slots(map, group), Vec::new());
            effects.propose(&Order::BeginEpoch { epoch, gained_slots, lost_slots });
        } else {
            effects.send_or_resend(META, &Message::TransitionWanted { group, epoch }, is_retry);
        }
    }
}

/// The slots that the map of the first epoch gives a group. They have no former owner.
pub(crate) fn initial_slots(map: &ShardMap, group: GroupId) -> Vec<SlotRun> {
    to_slot_ranges(map.owned_slots(group).iter().map(|slot| (slot, META)))
}
