//! How the leader of a group reports to a reconciliation, until the group's `halt` is settled.

use sunstar_base::backoff::Backoff;
use sunstar_base::{Index, Slot, Time};
use sunstar_kv::SlotState;
use sunstar_placement::{Held, Holding, Inventory, META};
use sunstar_wire::movement::{Award, Message, Order, Return};

use super::effects::MoveEffects;
use super::halt::Halt;
use super::view::View;

/// The pauses between the reports of one halt.
const PAUSES: Backoff = Backoff::from_millis(200, 1_600);

/// The halt that a group's leader last reported, when it reports again, and how often it has.
#[derive(Debug, Default)]
pub(super) struct HaltReporter(Option<(Index, Time, u32)>);

impl HaltReporter {
    /// Reports a new halt at once, and an old one now and then.
    pub(super) fn go_on(&mut self, view: View<'_>, now: Time, effects: &mut MoveEffects) {
        let name = view.slots.halt().map_or(Index::ZERO, |halt| halt.since);
        let last = self.0.filter(|&(told, ..)| told == name);
        if let Some(due) = last.map(|(_, due, _)| due).filter(|&due| now < due) {
            return effects.wake(due);
        }
        let count = last.map_or(0, |(.., count)| count);
        let due = now + PAUSES.after(count);
        self.0 = Some((name, due, count.saturating_add(1)));
        effects.wake(due);
        match view.slots.early_recovery() {
            Some(_) if view.in_flight || !view.machine.rules().reconciles() => {}
            Some(groups) => {
                effects.order_if(&Order::Recovered { abandoned: groups.to_vec() }, true);
            }
            None => effects.send_or_resend(META, &view.inventory_message(), last.is_some()),
        }
    }
}

impl View<'_> {
    /// Answers the leader of group 0, which asks for the group's inventory. The group halts first,
    /// unless `round` is 0.
    pub(super) fn inventory_requested(self, round: u64, effects: &mut MoveEffects) {
        if !self.machine.rules().reconciles() || self.slots.early_recovery().is_some() {
            return;
        }
        if round == 0 || self.slots.halt().is_some_and(|halt| halt.round == round) {
            effects.send(META, &self.inventory_message());
        } else {
            effects.order_if(&Order::Halt { round }, true);
        }
    }

    /// Proposes to settle the halt by the `award` that the leader of group 0 has decided.
    pub(super) fn awarded(self, award: Award, effects: &mut MoveEffects) {
        if self.slots.is_halted_for(&award) {
            effects.order_if(&Order::Settle(award), true);
        }
    }

    fn inventory_message(self) -> Message<'static> {
        let Halt { round, since, is_recovered, abandoned } =
            self.slots.halt().cloned().unwrap_or_default();
        let (holdings, traces) =
            if round == 0 { Default::default() } else { (self.holdings(), self.machine.traces()) };
        Message::Inventory(Return {
            group: self.group,
            epoch: self.slots.epoch(),
            map_epoch: self.resources.map_epoch,
            round,
            halt: since,
            abandoned,
            inventory: Inventory { is_recovered, holdings },
            traces,
        })
    }

    fn holdings(self) -> Vec<Holding> {
        let mut runs: Vec<Holding> = Vec::new();
        for slot in Slot::all() {
            let Some((held, epoch)) = self.held(slot) else { continue };
            let number = slot.number();
            match runs.last_mut() {
                Some(run) if (run.held, run.epoch, run.last + 1) == (held, epoch, number) => {
                    run.last = number;
                }
                _ => runs.push(Holding { first: number, last: number, held, epoch }),
            }
        }
        runs
    }

    fn held(self, slot: Slot) -> Option<(Held, u64)> {
        let epoch = self.slots.epoch();
        match self.machine.slot_state(slot) {
            SlotState::Absent => None,
            SlotState::Arriving(_) => self.machine.has_copy(slot).then_some((Held::Copied, epoch)),
            SlotState::Frozen { .. } => {
                Some((Held::Frozen, self.slots.handover_of(slot).map_or(epoch, |leg| leg.epoch)))
            }
            SlotState::Served if self.slots.leaving().contains(&slot) => {
                Some((Held::Leaving, epoch))
            }
            SlotState::Served => Some((Held::Served, epoch)),
        }
    }
}
