//! Tells the shard master which slots a group holds while migrations are halted after a lost quorum (`halt`).

use sunstar_base::backoff::Backoff;
use sunstar_base::{Index, Slot, Time};
use sunstar_kv::SlotState;
use sunstar_placement::SlotCopyState::{self, Frozen, MustMigrateAway, Served, StaleCopy};
use sunstar_placement::{HeldSlotRange, META, SlotInventory};
use sunstar_wire::movement::{Message, Order, SlotAssignment, SlotInventoryReport};

use super::effects::MigrationEffects;
use super::halt::MigrationHalt;
use super::view::MigrationInputs;

/// The backoff between a group's reports of its slots to the shard master, while slot moves are halted.
const REPORT_BACKOFF: Backoff = Backoff::from_millis(200, 1_600);

/// The retry state for reporting a group's slots to the shard master while slot moves are halted: the halting entry's
/// index, the next send time, and the number of reports sent.
#[derive(Debug, Default)]
pub(super) struct InventoryReporter(Option<(Index, Time, u32)>);

impl InventoryReporter {
    /// Reports the group's slots to the shard master while its migrations are halted: at once, then with backoff.
    pub(super) fn send_slot_inventory_if_due(
        &mut self,
        view: MigrationInputs<'_>,
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        let name = view.slots.migration_halt().map_or(Index::ZERO, |halt| halt.index);
        let last = self.0.filter(|&(reported, ..)| reported == name);
        if let Some(due) = last.map(|(_, due, _)| due).filter(|&due| now < due) {
            return effects.schedule_step(due);
        }
        let count = last.map_or(0, |(.., count)| count);
        let due = now + REPORT_BACKOFF.after(count);
        self.0 = Some((name, due, count.saturating_add(1)));
        effects.schedule_step(due);
        match view.slots.lost_groups_awaiting_upgrade() {
            Some(_) if view.has_pending_control_entry || !view.machine.rules().reconciles() => {}
            Some(groups) => {
                let lost_groups = groups.to_vec();
                effects.queue_control_command(&Order::Recovered { lost_groups }, true);
            }
            None => effects.send_or_resend(META, &view.inventory_message(), last.is_some()),
        }
    }
}

impl MigrationInputs<'_> {
    /// Tells the shard master which slots this group holds. Unless `round` is 0, first halts its slot migrations.
    pub(super) fn answer_inventory_query(self, round: u64, effects: &mut MigrationEffects) {
        if !self.machine.rules().reconciles() || self.slots.lost_groups_awaiting_upgrade().is_some()
        {
            return;
        }
        if round == 0 || self.slots.migration_halt().is_some_and(|halt| halt.round == round) {
            effects.send(META, &self.inventory_message());
        } else {
            effects.queue_control_command(&Order::Halt { round }, true);
        }
    }

    /// Proposes the shard master's decision on which slots this group owns after a forced quorum recovery. Applying it
    /// lets the group's slot migrations resume.
    pub(super) fn propose_slot_assignment(
        self,
        assignment: SlotAssignment,
        effects: &mut MigrationEffects,
    ) {
        if self.slots.is_halted_for_assignment(&assignment) {
            effects.queue_control_command(&Order::Settle(assignment), true);
        }
    }

    fn inventory_message(self) -> Message<'static> {
        let MigrationHalt { round, index, may_have_lost_entries: is_force_recovered, lost_groups } =
            self.slots.migration_halt().cloned().unwrap_or_default();
        let (ranges, txn_records) = if round == 0 {
            Default::default()
        } else {
            (self.slot_inventory(), self.machine.encode_unfinished_txns())
        };
        Message::Inventory(SlotInventoryReport {
            group: self.group,
            epoch: self.slots.epoch(),
            map_epoch: self.resources.map_epoch,
            round,
            migration_halt_log_index: index,
            lost_groups,
            inventory: SlotInventory { is_force_recovered, ranges },
            txn_records,
        })
    }

    fn slot_inventory(self) -> Vec<HeldSlotRange> {
        let mut runs: Vec<HeldSlotRange> = Vec::new();
        for slot in Slot::all() {
            let Some((state, epoch)) = self.slot_state_and_epoch(slot) else { continue };
            let number = slot.number();
            match runs.last_mut() {
                Some(run) if (run.state, run.epoch, run.last + 1) == (state, epoch, number) => {
                    run.last = number;
                }
                _ => runs.push(HeldSlotRange { first: number, last: number, state, epoch }),
            }
        }
        runs
    }

    fn slot_state_and_epoch(self, slot: Slot) -> Option<(SlotCopyState, u64)> {
        let epoch = self.slots.epoch();
        match self.machine.slot_state(slot) {
            SlotState::Absent => None,
            SlotState::Arriving(_) => {
                self.machine.has_complete_copy(slot).then_some((StaleCopy, epoch))
            }
            SlotState::Frozen { .. } => {
                Some((Frozen, self.slots.outgoing_move_of(slot).map_or(epoch, |it| it.epoch)))
            }
            SlotState::Served if self.slots.leaving_slots().contains(&slot) => {
                Some((MustMigrateAway, epoch))
            }
            SlotState::Served => Some((Served, epoch)),
        }
    }
}
