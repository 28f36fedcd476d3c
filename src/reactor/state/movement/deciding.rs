//! A leader's slot migration decisions, triggered by timers and messages.

use sunstar_base::backoff::Backoff;
use sunstar_base::{GroupId, Time};
use sunstar_placement::{FIRST_EPOCH, META, ShardMap};
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Message, Order};

use super::MigrationState;
use super::effects::MoveEffects;
use super::exporter::{ChunkRequest, SlotExporter};
use super::fetch::RECHECK_DELAY;
use super::gaining::{SlotImporter, send_handover_results};
use super::slot_moves::SlotMove;
use super::state::{HandoverStatus, runs_of};
use super::view::MoveInputs;

/// The backoff between a leader's attempts to move its group to a newer shard map epoch.
const EPOCH_BACKOFF: Backoff = Backoff::from_millis(100, 800);

impl MigrationState {
    /// Takes the next steps in moving the group's slots, and returns their effects.
    pub(crate) fn step(
        &mut self,
        view: MoveInputs<'_>,
        map: &ShardMap,
        is_halted: bool,
        now: Time,
    ) -> MoveEffects {
        let (newest, mut effects) = (map.epoch, MoveEffects::default());
        self.last_change_count = view.slots.change_count();
        if is_halted {
            (self.importer, self.exporter) = (SlotImporter::default(), SlotExporter::default());
            self.halt_reporter.step(view, now, &mut effects);
            return effects;
        }
        self.importer.step(view, now, &mut effects);
        self.exporter.step(view, now, &mut effects);
        if view.skips_epochs() {
            self.slot_offers.step(view, map, &self.exporter, now, &mut effects);
        }
        if view.slots.epoch() < newest && (view.skips_epochs() || view.slots.is_epoch_done()) {
            self.advance(view, map, now, &mut effects);
        }
        self.reporter.send(view, now, &mut effects);
        effects
    }

    /// Handles a message from the leader of another group, or of group 0, and returns its effects.
    pub(crate) fn handle_message(
        &mut self,
        view: MoveInputs<'_>,
        message: Message<'_>,
        is_halted: bool,
        now: Time,
    ) -> MoveEffects {
        let mut effects = MoveEffects::default();
        match message {
            Message::Census { round } => view.answer_inventory_query(round, &mut effects),
            Message::Award(assignment) => view.accept_assignment(assignment, &mut effects),
            // While slot moves are halted by a forced recovery, ignore migration messages: the group might contradict
            // an earlier answer that it has lost.
            _ if is_halted => {}
            Message::Transition { epoch, gained_slots, lost_slots } => {
                let may_begin = view.slots.may_begin_epoch(epoch) && view.slots.is_epoch_done();
                if may_begin && !view.has_pending_control_entry && !view.skips_epochs() {
                    effects.propose(&Order::BeginEpoch { epoch, gained_slots, lost_slots });
                }
            }
            Message::Pull { epoch, group, slot, transfer, chunk, quota } => {
                let destination = SlotMove { group, epoch };
                let wanted = ChunkRequest { slot, transfer, chunk, quota };
                self.exporter.handle_pull(view, destination, wanted, now, &mut effects);
            }
            Message::Offer { epoch, group, slots } => {
                view.propose_source_update(group, epoch, &slots, &mut effects);
                self.importer.handle_offer(group, &slots, now);
                self.importer.step(view, now, &mut effects);
            }
            Message::SlotQueued { slot, .. } => self.importer.handle_export_queued(slot, now),
            Message::PieceSent { epoch, bytes, .. } => {
                self.importer.handle_chunk(view, epoch, bytes, now, &mut effects);
            }
            Message::RoomWanted { slot, transfer, bytes, .. } => {
                self.importer.on_reserve(view, slot, transfer, bytes, now, &mut effects);
            }
            Message::ArrivalUnknown { slot, transfer_id, .. } => {
                self.importer.restart_import(view, slot, transfer_id, &mut effects);
            }
            Message::TakenAsked { epoch, group, slots } => {
                let awaited = view.filter_by_handover(&slots, epoch, HandoverStatus::Fetching);
                view.propose_source_update(group, epoch, &awaited, &mut effects);
                self.importer.fetch_frozen(view, &awaited, now, &mut effects);
                send_handover_results(view, group, epoch, &slots, &mut effects);
            }
            Message::Taken { epoch, slots } => {
                self.exporter.handle_slots_taken(view, epoch, &slots, now, &mut effects);
            }
            Message::Refused { epoch, slots } => {
                SlotExporter::handle_slots_refused(view, epoch, &slots, &mut effects);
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
    fn advance(
        &mut self,
        view: MoveInputs<'_>,
        map: &ShardMap,
        now: Time,
        effects: &mut MoveEffects,
    ) {
        let current = view.slots.epoch();
        let tried = self.next_epoch_retry.filter(|&(epoch, ..)| epoch == current);
        let retry_at = tried.map(|(_, at, _)| at);
        if let Some(retry_at) = retry_at.filter(|&retry_at| now < retry_at) {
            return effects.schedule_step(retry_at);
        }
        effects.schedule_step(now + RECHECK_DELAY);
        // Adopting a map need not wait for entries in flight, because slot chunks may be in flight continuously.
        if view.has_pending_control_entry && (retry_at.is_some() || !view.skips_epochs()) {
            return;
        }
        let count = tried.map_or(0, |(.., count)| count);
        self.next_epoch_retry =
            Some((current, now + EPOCH_BACKOFF.after(count), count.saturating_add(1)));
        if !view.skips_epochs() {
            view.begin_next_epoch(map, retry_at.is_some(), effects);
        } else if let Some(order) = view.adopt_map_command(map) {
            effects.propose(&order);
        }
    }
}

impl MoveInputs<'_> {
    /// Proposes to adopt the initial shard map if it is known here. Otherwise asks the shard master which slots the
    /// group gains and loses in the next map.
    fn begin_next_epoch(self, map: &ShardMap, is_retry: bool, effects: &mut MoveEffects) {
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
    runs_of(map.owned_slots(group).iter().map(|slot| (slot, META)))
}
