//! Applies orders, the control commands in a group's log, to the group's state.
//!
//! An order has the same effect on every replica, whenever it is applied. An order that no longer fits the state must
//! be ignored, because a leader repeats orders that may already be applied, and a deposed leader's order may be out of
//! date.

use sunstar_base::{ClusterVersion, GroupId, Slot, SlotSet};
use sunstar_kv::{Machine, PieceRoutingHeader, SlotError, SlotState};
use sunstar_placement::{LostSlots, META, ShardMap};
use sunstar_wire::WireError;
use sunstar_wire::frame::Frame;
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Order, SlotAssignment, parse_order};

use super::halt::MigrationHalt;
use super::slot_moves::SlotMoves;
use super::state::{GroupSlots, NO_GROUP, slots_of};
use crate::state::master::MasterState;

/// The replicated state that the entries of a group's log change.
pub(crate) struct ReplicatedGroupState<'a> {
    /// The group whose state this is.
    pub group: GroupId,
    /// The group's state machine, which holds its keys, client sessions and slot states.
    pub machine: &'a mut Machine,
    /// The group's shard map epoch and migrating slots. `machine` stores an encoded copy.
    pub slots: &'a mut GroupSlots,
    /// The shard master's decoded state, used only in group 0. `machine` holds the same state in encoded form.
    pub shard_master: &'a mut MasterState,
    /// The newest map known here. Only for redirects: the state must not depend on it.
    pub map: &'a ShardMap,
}

/// The reason why a control command is ignored.
#[derive(Debug, thiserror::Error)]
enum ControlCommandError {
    #[error("it is for epoch {ordered}, but the group is in epoch {present}")]
    EpochMismatch { ordered: u64, present: u64 },
    #[error("epoch {0} has more to do")]
    EpochUnfinished(u64),
    #[error("slot {0} does not change hands in this epoch")]
    NotMoving(Slot),
    #[error("the group is halted")]
    MigrationHalted,
    #[error("it is meant for another halt")]
    HaltMismatch,
    #[error("it is said already")]
    AlreadyApplied,
    #[error("it is of a kind not known here, or not for this group")]
    Unknown,
    #[error(transparent)]
    Slot(#[from] SlotError),
    #[error(transparent)]
    MalformedEntry(#[from] WireError),
}

type ControlResult = Result<(), ControlCommandError>;

impl ReplicatedGroupState<'_> {
    pub(crate) const fn reborrow(&mut self) -> ReplicatedGroupState<'_> {
        let Self { group, machine, slots, shard_master, map } = self;
        ReplicatedGroupState { group: *group, machine, slots, shard_master, map }
    }

    /// Parses and applies a control command, or ignores it if it does not fit the state.
    pub(crate) fn apply_control_frame(&mut self, frame: &Frame<'_>) {
        let order = parse_order(frame).map_err(ControlCommandError::from);
        let order = order.and_then(|order| order.ok_or(ControlCommandError::Unknown));
        if let Err(error) = order.and_then(|order| self.apply_control_command(order)) {
            let (group, index) = (self.group, self.machine.applied().0);
            tracing::debug!(%group, %index, %error, "an order in the log changes nothing");
        }
    }

    fn apply_control_command(&mut self, order: Order<'_>) -> ControlResult {
        match order {
            Order::Recovered { .. }
            | Order::Halt { .. }
            | Order::Settle(_)
            | Order::Reconcile { .. } => self.apply_reconciliation(order)?,
            _ if self.slots.migration_halt().is_some() && moves_slots(&order) => {
                return Err(ControlCommandError::MigrationHalted);
            }
            Order::BeginEpoch { epoch, gained_slots, lost_slots } => {
                self.begin_map_epoch(epoch, &gained_slots, &lost_slots)?;
            }
            Order::Adopt { .. } | Order::Expect { .. } | Order::Thaw { .. }
                if !self.machine.rules().skips_epochs() || self.group == META =>
            {
                return Err(ControlCommandError::Unknown);
            }
            Order::Adopt { epoch, group_creation_epoch, owned_slots, lost_slots: lost } => {
                self.skip_to_map_epoch(epoch, group_creation_epoch, &owned_slots, &lost)?;
            }
            Order::Expect { slots } => {
                self.slots.update_source_groups(&slots);
                self.save_slot_metadata();
            }
            Order::Thaw { slot, freeze_index } => {
                self.machine.unfreeze_slot(slot, freeze_index)?;
                self.slots.unfreeze_slot(slot);
                self.slots.refresh_slot_sets(slot, self.machine);
                self.save_slot_metadata();
            }
            Order::Piece { epoch, bytes } => {
                let slot = PieceRoutingHeader::parse(bytes).map_err(SlotError::from)?.slot;
                if !self.slots.accepts_pieces(slot, epoch) {
                    return Err(ControlCommandError::NotMoving(slot));
                }
                self.machine.import_piece(bytes)?;
                // No slot has changed its state, but signal a change anyway, so that the leader requests the next piece.
                self.slots.mark_changed();
            }
            Order::Serve { epoch, slot, transfer } => {
                self.check_map_epoch(epoch)?;
                self.machine.serve_imported_slot(slot, transfer)?;
                self.slots.refresh_slot_sets(slot, self.machine);
            }
            Order::RestartArrival { epoch, slot, transfer: transfer_id } => {
                self.check_map_epoch(epoch)?;
                self.machine.restart_import(slot, transfer_id)?;
                self.slots.refresh_slot_sets(slot, self.machine);
            }
            Order::Freeze { epoch, slot } => {
                self.check_slot_is_leaving(epoch, slot)?;
                self.machine.freeze_slot(slot)?;
                self.slots.refresh_slot_sets(slot, self.machine);
            }
            Order::Drop { epoch, slot, freeze_index } => {
                self.check_map_epoch(epoch)?;
                self.slots.outgoing_move_of(slot).ok_or(ControlCommandError::NotMoving(slot))?;
                self.machine.drop_slot(slot, freeze_index)?;
                // A later map may already have assigned the slot back to this group.
                if self.slots.arriving_slots().contains(&slot) {
                    self.machine.begin_import(slot)?;
                }
                self.slots.refresh_slot_sets(slot, self.machine);
            }
            Order::MembersSettled { epoch } => {
                if !self.slots.set_members_epoch(epoch) {
                    return Err(ControlCommandError::AlreadyApplied);
                }
                self.save_slot_metadata();
            }
            Order::Govern { command } if self.group == META => {
                self.shard_master.apply_command(self.machine, command);
            }
            Order::SetUsers { version, table } => {
                self.shard_master.set_users(self.machine, version, table);
            }
            Order::FoundMaster { map, auto_rebalance } if self.group == META => {
                self.shard_master.bootstrap(self.machine, map, auto_rebalance);
            }
            Order::Raise { epoch, version } => self.raise_cluster_version(epoch, version)?,
            Order::SetDate { offset_micros } => {
                if !self.machine.set_wall_clock_offset(offset_micros) {
                    return Err(ControlCommandError::Unknown);
                }
            }
            Order::Evict { victims } if self.machine.rules().evicts_keys() => {
                self.machine.evict(victims);
            }
            Order::Trim { bytes } if self.machine.rules().trims_histories() => {
                self.machine.trim_histories(bytes);
            }
            // `AddLane` adds a Raft log to a multi-leader group. It is handled where the logs are merged, not here.
            Order::Govern { .. }
            | Order::FoundMaster { .. }
            | Order::Evict { .. }
            | Order::Trim { .. }
            | Order::AddLane { .. } => return Err(ControlCommandError::Unknown),
        }
        Ok(())
    }

    fn apply_reconciliation(&mut self, order: Order<'_>) -> ControlResult {
        let (index, is_meta) = (self.machine.applied().0, self.group == META);
        let is_known = self.machine.rules().reconciles();
        match order {
            Order::Recovered { lost_groups } if !is_known => {
                self.slots.set_lost_groups_awaiting_upgrade(Some(lost_groups));
            }
            _ if !is_known => return Err(ControlCommandError::Unknown),
            Order::Recovered { lost_groups } => {
                self.slots.set_lost_groups_awaiting_upgrade(None);
                if is_meta {
                    self.shard_master.apply_forced_recovery(self.machine, lost_groups);
                } else {
                    let halt =
                        MigrationHalt { round: 0, index, may_have_lost_entries: true, lost_groups };
                    self.slots.set_migration_halt(halt);
                    self.save_slot_metadata();
                }
            }
            Order::Halt { round } if !is_meta => {
                let before = self.slots.migration_halt().cloned().unwrap_or_default();
                if before.round == round {
                    return Err(ControlCommandError::AlreadyApplied);
                }
                self.slots.set_migration_halt(MigrationHalt { round, index, ..before });
                self.save_slot_metadata();
            }
            Order::Settle(assignment) => self.apply_slot_assignment(&assignment)?,
            Order::Reconcile {
                epoch,
                map,
                lost_groups,
                suspect_slots,
                emptied_slots,
                torn_slots,
            } if is_meta => {
                let ranges = |runs: Vec<SlotRun>| {
                    runs.into_iter().map(|run| (run.first, run.last, run.group)).collect()
                };
                let losses = LostSlots {
                    maybe_stale_slots: ranges(suspect_slots),
                    emptied_slots: ranges(emptied_slots),
                    partly_applied_slots: ranges(torn_slots),
                };
                let Self { shard_master, machine, .. } = self;
                shard_master.apply_slot_reconciliation(machine, map, epoch, &lost_groups, losses);
            }
            _ => return Err(ControlCommandError::Unknown),
        }
        Ok(())
    }

    /// Applies the slot assignment made after a forced recovery: serves the assigned slots, and discards all others.
    fn apply_slot_assignment(&mut self, assignment: &SlotAssignment) -> ControlResult {
        if !self.slots.is_halted_for_assignment(assignment) {
            return Err(ControlCommandError::HaltMismatch);
        }
        let kept: SlotSet = slots_of(&assignment.slots).collect();
        for slot in Slot::all() {
            if kept.contains(slot) {
                self.machine.force_serve_slot(slot);
            } else {
                self.machine.discard_slot(slot);
            }
        }
        self.slots.reset_to_epoch(assignment.epoch);
        self.save_slot_metadata();
        Ok(())
    }

    /// Atomically moves the group to the next shard map epoch, in which it gains and loses the given slots.
    fn begin_map_epoch(
        &mut self,
        epoch: u64,
        gained: &[SlotRun],
        lost: &[SlotRun],
    ) -> ControlResult {
        let present = self.slots.epoch();
        if !self.slots.may_begin_map_epoch(epoch) || self.group == META {
            return Err(ControlCommandError::EpochMismatch { ordered: epoch, present });
        }
        if self.slots.has_moving_slots() {
            return Err(ControlCommandError::EpochUnfinished(present));
        }
        self.check_slots_have_state(gained, SlotState::Absent)?;
        self.check_slots_have_state(lost, SlotState::Served)?;
        for run in gained {
            for slot in slots_of(std::slice::from_ref(run)) {
                let result = if run.group == NO_GROUP {
                    self.machine.create_slot(slot)
                } else {
                    self.machine.begin_import(slot).map(|_| ())
                };
                result.expect("it is absent: looked at above");
            }
        }
        self.slots.begin_map_epoch(epoch, gained, lost);
        self.slots.refresh_all_slots(self.machine);
        self.save_slot_metadata();
        Ok(())
    }

    /// Atomically jumps to a later shard map epoch. Cancels the import of slots that the group no longer owns in that
    /// map, and refuses to take them over from their source groups.
    fn skip_to_map_epoch(
        &mut self,
        epoch: u64,
        created_epoch: u64,
        owned: &[SlotRun],
        lost: &[SlotRun],
    ) -> ControlResult {
        let present = self.slots.epoch();
        if epoch <= present {
            return Err(ControlCommandError::EpochMismatch { ordered: epoch, present });
        }
        let (owned, lost) =
            (SlotMoves::from_ranges(owned, epoch), SlotMoves::from_ranges(lost, epoch));
        let moving: Vec<(Slot, SlotState)> = self.machine.migrating_slots().collect();
        let is_open = |slot: &Slot| owned.get(*slot).is_some() == lost.get(*slot).is_some();
        let here = self.machine.served_slots().iter().chain(moving.iter().map(|(slot, _)| *slot));
        if let Some(slot) = here.into_iter().find(is_open) {
            return Err(ControlCommandError::NotMoving(slot));
        }
        for (slot, state) in moving {
            if let (SlotState::Arriving(arrival), None) = (state, owned.get(slot)) {
                self.machine.drop_slot(slot, arrival.id).expect("it has that name");
            }
        }
        for (slot, _) in owned.iter() {
            if self.machine.slot_state(slot) == SlotState::Absent {
                self.machine.begin_import(slot).expect("it is absent");
            }
        }
        self.slots.set_members_epoch(created_epoch);
        self.slots.skip_to_map_epoch(epoch, &owned, &lost, self.machine);
        self.save_slot_metadata();
        Ok(())
    }

    fn raise_cluster_version(&mut self, epoch: u64, version: ClusterVersion) -> ControlResult {
        if version <= self.machine.cluster_version() {
            return Err(ControlCommandError::AlreadyApplied);
        }
        // Reject the upgrade if the shard map changed after it was proposed: a node of unknown version may have joined.
        let master = self.shard_master.epoch();
        if let Some(present) = master.filter(|&present| present != epoch) {
            return Err(ControlCommandError::EpochMismatch { ordered: epoch, present });
        }
        self.machine.raise_cluster_version(version);
        self.slots.mark_changed();
        Ok(())
    }

    fn check_slots_have_state(&self, runs: &[SlotRun], expected: SlotState) -> ControlResult {
        let states = slots_of(runs).map(|slot| (slot, self.machine.slot_state(slot)));
        let unexpected = states.into_iter().find(|(_, state)| *state != expected);
        unexpected.map_or(Ok(()), |(slot, state)| Err(SlotError::WrongState { slot, state }.into()))
    }

    fn check_map_epoch(&self, ordered: u64) -> ControlResult {
        let mismatch = ControlCommandError::EpochMismatch { ordered, present: self.slots.epoch() };
        if self.slots.may_be_migrating_for_epoch(ordered) { Ok(()) } else { Err(mismatch) }
    }

    fn check_slot_is_leaving(&self, epoch: u64, slot: Slot) -> ControlResult {
        let present = self.slots.epoch();
        if epoch != present {
            return Err(ControlCommandError::EpochMismatch { ordered: epoch, present });
        }
        self.slots.target_of(slot).map(|_| ()).ok_or(ControlCommandError::NotMoving(slot))
    }

    fn save_slot_metadata(&mut self) {
        self.machine.set_host_metadata(self.slots.encode());
    }
}

/// Whether a control command may change the state of a slot, or the group's epoch.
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
