//! Reports a halted group's slot inventory to the shard master, until the reconciliation ends the `halt`.

use sunstar_base::backoff::Backoff;
use sunstar_base::{Index, Slot, Time};
use sunstar_kv::SlotState;
use sunstar_placement::{HeldRange, META, SlotInventory, State};
use sunstar_wire::movement::{InventoryReport, Message, Order, SlotAssignment};

use super::effects::MoveEffects;
use super::halt::MigrationHalt;
use super::view::View;

/// The backoff between a halted group's inventory reports.
const REPORT_BACKOFF: Backoff = Backoff::from_millis(200, 1_600);

/// The retry state of inventory reports while slot moves are halted: the halt's index, next send time and count.
#[derive(Debug, Default)]
pub(super) struct HaltReporter(Option<(Index, Time, u32)>);

impl HaltReporter {
    /// Sends a halted group's inventory: at once for a new halt, and then with backoff.
    pub(super) fn step(&mut self, view: View<'_>, now: Time, effects: &mut MoveEffects) {
        let name = view.slots.halt().map_or(Index::ZERO, |halt| halt.index);
        let last = self.0.filter(|&(reported, ..)| reported == name);
        if let Some(due) = last.map(|(_, due, _)| due).filter(|&due| now < due) {
            return effects.wake(due);
        }
        let count = last.map_or(0, |(.., count)| count);
        let due = now + REPORT_BACKOFF.after(count);
        self.0 = Some((name, due, count.saturating_add(1)));
        effects.wake(due);
        match view.slots.legacy_recovery() {
            Some(_) if view.has_pending_control || !view.machine.rules().reconciles() => {}
            Some(groups) => {
                effects.propose_with(&Order::Recovered { lost_groups: groups.to_vec() }, true);
            }
            None => effects.send_or_resend(META, &view.inventory_message(), last.is_some()),
        }
    }
}

impl View<'_> {
    /// Answers the leader of group 0, which asks for the group's inventory. The group halts first,
    /// unless `round` is 0.
    pub(super) fn inventory_requested(self, round: u64, effects: &mut MoveEffects) {
        if !self.machine.rules().reconciles() || self.slots.legacy_recovery().is_some() {
            return;
        }
        if round == 0 || self.slots.halt().is_some_and(|halt| halt.round == round) {
            effects.send(META, &self.inventory_message());
        } else {
            effects.propose_with(&Order::Halt { round }, true);
        }
    }

    /// Proposes to end the halt with the slot assignment that group 0's leader has decided.
    pub(super) fn accept_assignment(self, assignment: SlotAssignment, effects: &mut MoveEffects) {
        if self.slots.is_halted_for(&assignment) {
            effects.propose_with(&Order::Settle(assignment), true);
        }
    }

    fn inventory_message(self) -> Message<'static> {
        let MigrationHalt { round, index, may_lack_data: is_recovered, lost_groups } =
            self.slots.halt().cloned().unwrap_or_default();
        let (ranges, txn_records) = if round == 0 {
            Default::default()
        } else {
            (self.slot_inventory(), self.machine.txn_traces())
        };
        Message::Inventory(InventoryReport {
            group: self.group,
            epoch: self.slots.epoch(),
            map_epoch: self.resources.map_epoch,
            round,
            halt_index: index,
            lost_groups,
            inventory: SlotInventory { is_recovered, ranges },
            txn_records,
        })
    }

    fn slot_inventory(self) -> Vec<HeldRange> {
        let mut runs: Vec<HeldRange> = Vec::new();
        for slot in Slot::all() {
            let Some((state, epoch)) = self.slot_status(slot) else { continue };
            let number = slot.number();
            match runs.last_mut() {
                Some(run) if (run.state, run.epoch, run.last + 1) == (state, epoch, number) => {
                    run.last = number;
                }
                _ => runs.push(HeldRange { first: number, last: number, state, epoch }),
            }
        }
        runs
    }

    fn slot_status(self, slot: Slot) -> Option<(State, u64)> {
        let epoch = self.slots.epoch();
        match self.machine.slot_state(slot) {
            SlotState::Absent => None,
            SlotState::Arriving(_) => {
                self.machine.has_complete_copy(slot).then_some((State::Copied, epoch))
            }
            SlotState::Frozen { .. } => {
                Some((State::Frozen, self.slots.handover_of(slot).map_or(epoch, |it| it.epoch)))
            }
            SlotState::Served if self.slots.leaving_slots().contains(&slot) => {
                Some((State::Leaving, epoch))
            }
            SlotState::Served => Some((State::Served, epoch)),
        }
    }
}
