//! What orders in a group's log do to its state.
//!
//! An order has the same effect on every replica, whenever it is applied. One that does not fit the
//! state changes nothing, and must not: a leader repeats orders that it cannot know to be applied,
//! and a deposed leader's order may have become wrong.

use sunstar_base::{ClusterVersion, GroupId, Slot, SlotSet};
use sunstar_kv::{Machine, PiecePlace, SlotError, SlotState};
use sunstar_placement::{Losses, META, ShardMap};
use sunstar_wire::WireError;
use sunstar_wire::frame::Frame;
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Award, Order, parse_order};

use super::halt::Halt;
use super::legs::Legs;
use super::state::{GroupState, NOBODY, slots_of};
use crate::planted::{PlantedBug, is_planted};
use crate::state::master::MasterState;

/// The replicated state that the entries of a group's log change.
pub(crate) struct Hosted<'a> {
    /// The group whose state this is.
    pub group: GroupId,
    /// Keys, sessions, and the states of slots.
    pub machine: &'a mut Machine,
    /// The group's epoch and moving slots. The machine's annex holds the same, encoded.
    pub slots: &'a mut GroupState,
    /// The shard master, in group 0. The machine's annex holds the same, encoded.
    pub shard_master: &'a mut MasterState,
    /// The newest map known here. Only for redirects: the state must not depend on it.
    pub map: &'a ShardMap,
}

/// Why an order changes nothing.
#[derive(Debug, thiserror::Error)]
enum Unfit {
    #[error("it is for epoch {ordered}, but the group is in epoch {present}")]
    OtherEpoch { ordered: u64, present: u64 },
    #[error("epoch {0} has more to do")]
    Pending(u64),
    #[error("slot {0} does not change hands in this epoch")]
    NotMoving(Slot),
    #[error("the group is halted")]
    Halted,
    #[error("it is meant for another halt")]
    OtherHalt,
    #[error("it is said already")]
    Known,
    #[error("it is of a kind not known here, or not for this group")]
    Unknown,
    #[error(transparent)]
    Slot(#[from] SlotError),
    #[error(transparent)]
    Wire(#[from] WireError),
}

impl Hosted<'_> {
    pub(crate) const fn reborrow(&mut self) -> Hosted<'_> {
        let Self { group, machine, slots, shard_master, map } = self;
        Hosted { group: *group, machine, slots, shard_master, map }
    }

    /// Applies an order, unless it does not fit the state.
    pub(crate) fn obey(&mut self, frame: &Frame<'_>) {
        let order = parse_order(frame).map_err(Unfit::from);
        let order = order.and_then(|order| order.ok_or(Unfit::Unknown));
        if let Err(error) = order.and_then(|order| self.apply(order)) {
            let (group, index) = (self.group, self.machine.applied().0);
            tracing::debug!(%group, %index, %error, "an order in the log changes nothing");
        }
    }

    fn apply(&mut self, order: Order<'_>) -> Result<(), Unfit> {
        match order {
            Order::Recovered { .. }
            | Order::Halt { .. }
            | Order::Settle(_)
            | Order::Reconcile { .. } => self.apply_reconciliation(order),
            _ if self.slots.halt().is_some() && moves_slots(&order) => Err(Unfit::Halted),
            Order::BeginEpoch { epoch, gained, lost } => self.begin_epoch(epoch, &gained, &lost),
            Order::Adopt { .. } | Order::Expect { .. } | Order::Thaw { .. }
                if !self.machine.rules().skips_epochs() || self.group == META =>
            {
                Err(Unfit::Unknown)
            }
            Order::Adopt { epoch, born, owned, lost } => self.adopt((epoch, born), &owned, &lost),
            Order::Expect { slots } => {
                self.slots.expect(&slots);
                self.write_annex();
                Ok(())
            }
            Order::Thaw { slot, freeze } => {
                self.machine.thaw_slot(slot, freeze)?;
                self.slots.thaw(slot);
                self.slots.look_at(slot, self.machine);
                self.write_annex();
                Ok(())
            }
            Order::Piece { epoch, bytes } => {
                let slot = PiecePlace::of(bytes).map_err(SlotError::from)?.slot;
                if !self.slots.accepts(slot, epoch) {
                    return Err(Unfit::NotMoving(slot));
                }
                self.machine.take_piece(bytes)?;
                // The set of arriving slots is unchanged, but the leader must ask for the next
                // piece.
                self.slots.touch();
                Ok(())
            }
            Order::Serve { epoch, slot, arrival } => {
                self.check_epoch(epoch)?;
                self.machine.serve_slot(slot, arrival)?;
                self.slots.look_at(slot, self.machine);
                Ok(())
            }
            Order::RestartArrival { epoch, slot, arrival } => {
                self.check_epoch(epoch)?;
                self.machine.restart_arrival(slot, arrival)?;
                self.slots.look_at(slot, self.machine);
                Ok(())
            }
            Order::Freeze { epoch, slot } => {
                self.check_lost(epoch, slot)?;
                self.machine.freeze_slot(slot)?;
                self.slots.look_at(slot, self.machine);
                Ok(())
            }
            Order::Drop { epoch, slot, freeze } => {
                self.check_epoch(epoch)?;
                self.slots.handover_of(slot).ok_or(Unfit::NotMoving(slot))?;
                self.machine.drop_slot(slot, freeze)?;
                // The slot may be on its way back already.
                if self.slots.arriving().contains(&slot) {
                    self.machine.begin_arrival(slot)?;
                }
                self.slots.look_at(slot, self.machine);
                Ok(())
            }
            Order::MembersSettled { epoch } => {
                if !self.slots.settle_members(epoch) {
                    return Err(Unfit::Known);
                }
                self.write_annex();
                Ok(())
            }
            Order::Govern { command } if self.group == META => {
                self.shard_master.obey(self.machine, command);
                Ok(())
            }
            Order::SetUsers { version, table } => {
                self.shard_master.set_users(self.machine, version, table);
                Ok(())
            }
            Order::FoundMaster { map, balances } if self.group == META => {
                self.shard_master.found(self.machine, map, balances);
                Ok(())
            }
            Order::Raise { epoch, version } => self.raise(epoch, version),
            Order::SetDate { ahead } => {
                if self.machine.set_date(ahead) {
                    Ok(())
                } else {
                    Err(Unfit::Unknown)
                }
            }
            Order::Evict { victims } if self.machine.rules().evicts_keys() => {
                self.machine.evict(victims);
                Ok(())
            }
            // `AddLane` concerns only the merge, which takes it out of the log.
            Order::Govern { .. }
            | Order::FoundMaster { .. }
            | Order::Evict { .. }
            | Order::AddLane { .. } => Err(Unfit::Unknown),
        }
    }

    fn apply_reconciliation(&mut self, order: Order<'_>) -> Result<(), Unfit> {
        let (since, is_meta) = (self.machine.applied().0, self.group == META);
        let is_known = self.machine.rules().reconciles();
        match order {
            Order::Recovered { .. } if is_planted(PlantedBug::RecoveryKeepsOwners) => {}
            Order::Recovered { abandoned } if !is_known => {
                self.slots.set_early_recovery(Some(abandoned));
            }
            _ if !is_known => return Err(Unfit::Unknown),
            Order::Recovered { abandoned } => {
                self.slots.set_early_recovery(None);
                if is_meta {
                    self.shard_master.recover(self.machine, abandoned);
                } else {
                    self.slots.set_halt(Halt { round: 0, since, is_recovered: true, abandoned });
                    self.write_annex();
                }
            }
            Order::Halt { round } if !is_meta => {
                let before = self.slots.halt().cloned().unwrap_or_default();
                if before.round == round {
                    return Err(Unfit::Known);
                }
                self.slots.set_halt(Halt { round, since, ..before });
                self.write_annex();
            }
            Order::Settle(award) => self.settle(&award)?,
            Order::Reconcile { epoch, map, abandoned, doubted, emptied, torn } if is_meta => {
                let ranges = |runs: Vec<SlotRun>| {
                    runs.into_iter().map(|run| (run.first, run.last, run.group)).collect()
                };
                let losses = Losses {
                    doubted: ranges(doubted),
                    emptied: ranges(emptied),
                    torn: ranges(torn),
                };
                self.shard_master.reconcile(self.machine, map, epoch, &abandoned, losses);
            }
            _ => return Err(Unfit::Unknown),
        }
        Ok(())
    }

    /// Ends a halt: the group serves the slots that it was awarded, and discards all others.
    fn settle(&mut self, award: &Award) -> Result<(), Unfit> {
        if !self.slots.is_halted_for(award) {
            return Err(Unfit::OtherHalt);
        }
        let kept: SlotSet = slots_of(&award.slots).collect();
        for slot in Slot::all() {
            if kept.contains(slot) {
                self.machine.keep_slot(slot);
            } else {
                self.machine.discard_slot(slot);
            }
        }
        self.slots.settle(award.epoch);
        self.write_annex();
        Ok(())
    }

    /// Begins the next epoch, wholly or not at all.
    fn begin_epoch(
        &mut self,
        epoch: u64,
        gained: &[SlotRun],
        lost: &[SlotRun],
    ) -> Result<(), Unfit> {
        let present = self.slots.epoch();
        if !self.slots.goes_on_to(epoch) || self.group == META {
            return Err(Unfit::OtherEpoch { ordered: epoch, present });
        }
        if !self.slots.is_done() {
            return Err(Unfit::Pending(present));
        }
        self.check_all(gained, SlotState::Absent)?;
        self.check_all(lost, SlotState::Served)?;
        for run in gained {
            for slot in slots_of(std::slice::from_ref(run)) {
                let begun = if run.group == NOBODY {
                    self.machine.create_slot(slot)
                } else {
                    self.machine.begin_arrival(slot).map(|_| ())
                };
                begun.expect("it is absent: looked at above");
            }
        }
        self.slots.begin(epoch, gained, lost);
        self.slots.look_at_all(self.machine);
        self.write_annex();
        Ok(())
    }

    /// Adopts a later epoch, wholly or not at all. An arrival that the map no longer wants ends
    /// here, which refuses its freeze.
    fn adopt(
        &mut self,
        (epoch, born): (u64, u64),
        owned: &[SlotRun],
        lost: &[SlotRun],
    ) -> Result<(), Unfit> {
        let present = self.slots.epoch();
        if epoch <= present {
            return Err(Unfit::OtherEpoch { ordered: epoch, present });
        }
        let (owned, lost) = (Legs::of_runs(owned, epoch), Legs::of_runs(lost, epoch));
        let moving: Vec<(Slot, SlotState)> = self.machine.moving_slots().collect();
        let is_open = |slot: &Slot| owned.get(*slot).is_some() == lost.get(*slot).is_some();
        let here = self.machine.served_slots().iter().chain(moving.iter().map(|(slot, _)| *slot));
        if let Some(slot) = here.into_iter().find(is_open) {
            return Err(Unfit::NotMoving(slot));
        }
        for (slot, state) in moving {
            if let (SlotState::Arriving(arrival), None) = (state, owned.get(slot)) {
                self.machine.drop_slot(slot, arrival.since).expect("it has that name");
            }
        }
        for (slot, _) in owned.iter() {
            if self.machine.slot_state(slot) == SlotState::Absent {
                self.machine.begin_arrival(slot).expect("it is absent");
            }
        }
        self.slots.settle_members(born);
        self.slots.adopt(epoch, &owned, &lost, self.machine);
        self.write_annex();
        Ok(())
    }

    fn raise(&mut self, epoch: u64, version: ClusterVersion) -> Result<(), Unfit> {
        if version <= self.machine.version() {
            return Err(Unfit::Known);
        }
        // A node may have been added since, whose program's version is not known.
        let master = self.shard_master.epoch();
        if let Some(present) = master.filter(|&present| present != epoch) {
            return Err(Unfit::OtherEpoch { ordered: epoch, present });
        }
        self.machine.raise(version);
        self.slots.touch();
        Ok(())
    }

    fn check_all(&self, runs: &[SlotRun], expected: SlotState) -> Result<(), Unfit> {
        let states = slots_of(runs).map(|slot| (slot, self.machine.slot_state(slot)));
        let odd = states.into_iter().find(|(_, state)| *state != expected);
        odd.map_or(Ok(()), |(slot, state)| Err(SlotError::WrongState { slot, state }.into()))
    }

    fn check_epoch(&self, ordered: u64) -> Result<(), Unfit> {
        let present = self.slots.epoch();
        if self.slots.is_open(ordered) {
            Ok(())
        } else {
            Err(Unfit::OtherEpoch { ordered, present })
        }
    }

    fn check_lost(&self, epoch: u64, slot: Slot) -> Result<(), Unfit> {
        let present = self.slots.epoch();
        if epoch != present {
            return Err(Unfit::OtherEpoch { ordered: epoch, present });
        }
        self.slots.target_of(slot).map(|_| ()).ok_or(Unfit::NotMoving(slot))
    }

    fn write_annex(&mut self) {
        self.machine.set_annex(self.slots.encode());
    }
}

/// Whether an order may change the state of a slot, or the group's epoch.
const fn moves_slots(order: &Order<'_>) -> bool {
    matches!(
        order,
        Order::BeginEpoch { .. }
            | Order::Adopt { .. }
            | Order::Thaw { .. }
            | Order::Piece { .. }
            | Order::Serve { .. }
            | Order::RestartArrival { .. }
            | Order::Freeze { .. }
            | Order::Drop { .. }
    )
}

#[cfg(test)]
mod tests;
