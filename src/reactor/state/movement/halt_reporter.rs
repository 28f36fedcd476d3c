//! After a forced recovery, reports a group's slots to the shard master, until slot moves resume (`halt`).

use sunstar_base::backoff::Backoff;
use sunstar_base::{Index, Slot, Time};
use sunstar_kv::SlotState;
use sunstar_placement::{HeldSlotRange, META, SlotInventory, State};
use sunstar_wire::movement::{InventoryReport, Message, Order, SlotAssignment};

use super::effects::MoveEffects;
use super::halt::MigrationHalt;
use super::view::MoveInputs;

/// The backoff between a group's reports of its slots to the shard master, while slot moves are halted.
const REPORT_BACKOFF: Backoff = Backoff::from_millis(200, 1_600);

/// The retry state for reporting a group's slots to the shard master while slot moves are halted: the halting entry's
/// index, the next send time, and the number of reports sent.
#[derive(Debug, Default)]
pub(super) struct HaltReporter(Option<(Index, Time, u32)>);

impl HaltReporter {
    /// Sends a halted group's inventory: at once for a new halt, and then with backoff.
    pub(super) fn step(&mut self, view: MoveInputs<'_>, now: Time, effects: &mut MoveEffects) {
        let name = view.slots.migration_halt().map_or(Index::ZERO, |halt| halt.index);
        let last = self.0.filter(|&(reported, ..)| reported == name);
        if let Some(due) = last.map(|(_, due, _)| due).filter(|&due| now < due) {
            return effects.schedule_step(due);
        }
        let count = last.map_or(0, |(.., count)| count);
        let due = now + REPORT_BACKOFF.after(count);
        self.0 = Some((name, due, count.saturating_add(1)));
        effects.schedule_step(due);
        match view.slots.legacy_lost_groups() {
            Some(_) if view.has_pending_control_entry || !view.machine.rules().reconciles() => {}
            Some(groups) => {
                effects.queue_control(&Order::Recovered { lost_groups: groups.to_vec() }, true);
            }
            None => effects.send_or_resend(META, &view.inventory_message(), last.is_some()),
        }
    }
}

impl MoveInputs<'_> {
    /// Answers the shard master's query for this group's slots. Slot moves halt first, unless `round` is 0.
    pub(super) fn answer_inventory_query(self, round: u64, effects: &mut MoveEffects) {
        if !self.machine.rules().reconciles() || self.slots.legacy_lost_groups().is_some() {
            return;
        }
        if round == 0 || self.slots.migration_halt().is_some_and(|halt| halt.round == round) {
            effects.send(META, &self.inventory_message());
        } else {
            effects.queue_control(&Order::Halt { round }, true);
        }
    }

    /// Proposes the shard master's slot assignment, which resumes the slot moves halted after a forced recovery.
    pub(super) fn accept_assignment(self, assignment: SlotAssignment, effects: &mut MoveEffects) {
        if self.slots.is_halted_for(&assignment) {
            effects.queue_control(&Order::Settle(assignment), true);
        }
    }

    fn inventory_message(self) -> Message<'static> {
        let MigrationHalt { round, index, may_lack_data: is_force_recovered, lost_groups } =
            self.slots.migration_halt().cloned().unwrap_or_default();
        let (ranges, txn_records) = if round == 0 {
            Default::default()
        } else {
            (self.slot_inventory(), self.machine.encode_unfinished_txns())
        };
        Message::Inventory(InventoryReport {
            group: self.group,
            epoch: self.slots.epoch(),
            map_epoch: self.resources.map_epoch,
            round,
            halt_index: index,
            lost_groups,
            inventory: SlotInventory { is_force_recovered, ranges },
            txn_records,
        })
    }

    fn slot_inventory(self) -> Vec<HeldSlotRange> {
        let mut runs: Vec<HeldSlotRange> = Vec::new();
        for slot in Slot::all() {
            let Some((state, epoch)) = self.slot_status(slot) else { continue };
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

    fn slot_status(self, slot: Slot) -> Option<(State, u64)> {
        let epoch = self.slots.epoch();
        match self.machine.slot_state(slot) {
            SlotState::Absent => None,
            SlotState::Arriving(_) => {
                self.machine.has_complete_copy(slot).then_some((State::StaleCopy, epoch))
            }
            SlotState::Frozen { .. } => Some((
                State::Frozen,
                self.slots.outgoing_move_of(slot).map_or(epoch, |it| it.epoch),
            )),
            SlotState::Served if self.slots.leaving_slots().contains(&slot) => {
                Some((State::Leaving, epoch))
            }
            SlotState::Served => Some((State::Served, epoch)),
        }
    }
}
