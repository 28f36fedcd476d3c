//! A group's migration state: its current epoch, and the slots that it gains and loses in that epoch.
//!
//! Part of the group's replicated state, changed by its log alone. The state machine keeps it as
//! bytes, its *annex* (`schema/state.md`). This is the decoded form that the reactor works with.
//!
//! # Who has a frozen slot
//! A freeze is numbered by the epoch that its group is in. The destination group accepts the numbers from the epoch
//! since which it has awaited the slot up to its own, and freezes the slot again only in a later epoch: so numbers rise
//! over a slot's life. Asked about the number `n`, a destination that has reached epoch `n` answers by its own state
//! alone:
//!
//! | the destination | answer | why it stays so |
//! |---|---|---|
//! | serves the slot, or froze it under `n` or higher | taken | a freeze after that one would have a higher number |
//! | finished epoch `n` under cluster version 1 | taken | it got all that `n` gave it |
//! | has awaited the slot since `n` or earlier | none yet | |
//! | otherwise | refused | if it awaits the slot again, then since an epoch after its present one |

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{Bytes, GroupId, Slot};
use sunstar_kv::{Machine, SlotState};
use sunstar_placement::{META, ShardMap};
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::SlotAssignment;

use super::halt::MigrationHalt;
use super::slot_moves::{SlotMove, SlotMoves, StateError, read_array};

/// The number and header size of the older encoding of `GroupSlots`, for groups that never skipped a shard map.
const FORMAT_V1: u32 = 1;
const HEADER_BYTES_V1: usize = 28;

/// The number and header size of the second encoding of this state, used once a group may skip shard map epochs.
const FORMAT_V2: u32 = 2;
const HEADER_BYTES_V2: usize = 40;

/// A placeholder for "no group", such as the source of an unowned slot. It is group 0, which never serves slots.
pub(crate) const NO_GROUP: GroupId = META;

/// The new owner's answer to whether it has taken over a migrating slot that the old owner has stopped serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HandoverStatus {
    /// The destination serves the slot, or has served it.
    TakenByDestination,
    /// The destination group has rejected this handover of the slot, and will never serve the frozen copy.
    RefusedByDestination,
    /// The destination is still fetching the slot.
    Fetching,
    /// The destination has not yet adopted the shard map under which the source froze the slot.
    DestinationMapBehind,
}

/// A group's shard map epoch, and the slots that it is gaining and losing.
///
/// The fields up to `migration_halt` are replicated. `arriving_slots` and `leaving_slots` follow from them and from the
/// states of the slots, and say what is left to do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupSlots {
    /// The epoch of the shard map that the group has adopted; 0 before the first. Never decreases.
    epoch: u64,
    /// The last shard map epoch that the group entered after finishing all earlier ones; `epoch` unless it skipped any.
    last_epoch_entered_in_order: u64,
    /// The latest epoch whose membership change the group has completed. Never decreases.
    members_epoch: u64,
    /// The slots that the shard map adds to this group, each with its source group and since which epoch it is awaited.
    gained_slots: SlotMoves,
    /// The slots that the adopted shard map takes from the group, each with its new owner.
    slots_assigned_away: SlotMoves,
    /// The slots that this group froze (stopped serving) for a migration before the current epoch, and has not resumed
    /// serving. Each has the destination and epoch of its last freeze.
    last_freeze_by_slot: SlotMoves,
    /// Set while slot moves are halted, from a forced recovery or a reconciliation until the slots are reassigned.
    migration_halt: Option<MigrationHalt>,
    /// The groups that a forced quorum recovery declared lost, if the cluster version was too old to reassign their
    /// slots. Kept so that the recovery can be logged again after an upgrade. That version's snapshots cannot store it.
    lost_groups_awaiting_upgrade: Option<Vec<GroupId>>,
    /// The slots that are migrating into this group and are not served here yet.
    arriving_slots: BTreeSet<Slot>,
    /// The slots that are migrating out of this group and are not deleted here yet.
    leaving_slots: BTreeSet<Slot>,
    /// The number of changes to this slot state since startup. A leader compares it to detect a change.
    change_count: u64,
}

impl GroupSlots {
    /// Returns the slot state of a group that has finished all slot migrations of shard map `epoch`.
    #[cfg(test)]
    pub(crate) fn fully_migrated_at_epoch(epoch: u64) -> Self {
        let last_epoch_entered_in_order = epoch;
        Self { epoch, last_epoch_entered_in_order, members_epoch: epoch, ..Self::default() }
    }

    /// Decodes a group's slot state from the metadata stored in `machine`.
    pub(crate) fn load(machine: &Machine) -> Result<Self, StateError> {
        if machine.group() == META {
            // Group 0 has no slots, and stores the shard master in this metadata instead.
            return Ok(Self::default());
        }
        let (migration_halt, metadata) = MigrationHalt::decode(machine.host_metadata())?;
        let mut state = Self { migration_halt, ..Self::decode(metadata)? };
        state.refresh_all_slots(machine);
        Ok(state)
    }

    /// Returns the epoch of the shard map that the group has adopted. Its slot moves may still be in progress.
    pub(crate) const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Whether the group has adopted any shard map yet.
    pub(crate) const fn has_adopted_map(&self) -> bool {
        self.epoch > 0
    }

    /// Whether the group was force-recovered and its slots are not reassigned yet, so that it serves nothing.
    pub(crate) fn awaits_slots_after_recovery(&self) -> bool {
        self.migration_halt.as_ref().is_some_and(|halt| halt.may_have_lost_entries)
    }

    pub(crate) const fn migration_halt(&self) -> Option<&MigrationHalt> {
        self.migration_halt.as_ref()
    }

    /// Whether slot migrations are halted and the shard master's `assignment` answers this halt, not an earlier one.
    pub(super) fn is_halted_for_assignment(&self, assignment: &SlotAssignment) -> bool {
        let expected = (assignment.round, assignment.migration_halt_log_index);
        self.migration_halt.as_ref().is_some_and(|halt| (halt.round, halt.index) == expected)
    }

    /// Returns the groups that a forced quorum recovery declared lost, if it ran under an old cluster version and must
    /// be logged again after the upgrade.
    pub(crate) fn lost_groups_awaiting_upgrade(&self) -> Option<&[GroupId]> {
        self.lost_groups_awaiting_upgrade.as_deref()
    }

    pub(super) fn set_lost_groups_awaiting_upgrade(&mut self, abandoned: Option<Vec<GroupId>>) {
        self.lost_groups_awaiting_upgrade = abandoned;
        self.change_count += 1;
    }

    pub(super) fn set_migration_halt(&mut self, halt: MigrationHalt) {
        self.migration_halt = Some(halt);
        self.change_count += 1;
    }

    /// Forgets all slot migrations and adopts shard map `epoch`, so that later migrations have higher epochs than
    /// earlier ones.
    pub(super) fn reset_to_epoch(&mut self, epoch: u64) {
        let (members_epoch, change_count) = (self.members_epoch, self.change_count + 1);
        *self = Self { members_epoch, change_count, ..Self::default() };
        (self.epoch, self.last_epoch_entered_in_order) = (epoch, epoch);
    }

    pub(super) fn may_begin_map_epoch(&self, epoch: u64) -> bool {
        let is_next = !self.has_skipped_map_epochs() && self.epoch.checked_add(1) == Some(epoch);
        !self.has_adopted_map() && epoch > 0 || is_next
    }

    /// Whether the group has skipped ahead to a shard map, instead of going through every epoch in order.
    const fn has_skipped_map_epochs(&self) -> bool {
        self.last_epoch_entered_in_order < self.epoch
    }

    /// Whether this group may still be migrating slots that were reassigned by version `epoch` of the shard map.
    pub(super) fn may_be_migrating_for_epoch(&self, epoch: u64) -> bool {
        (self.last_epoch_entered_in_order..=self.epoch).contains(&epoch)
    }

    /// Returns the latest epoch whose membership change the group has completed.
    pub(crate) const fn members_epoch(&self) -> u64 {
        self.members_epoch
    }

    /// Returns the slots that are migrating into this group and are not served here yet.
    pub(crate) const fn arriving_slots(&self) -> &BTreeSet<Slot> {
        &self.arriving_slots
    }

    /// Returns the slots that are migrating out of this group and are not deleted here yet.
    pub(crate) const fn leaving_slots(&self) -> &BTreeSet<Slot> {
        &self.leaving_slots
    }

    pub(crate) fn has_moving_slots(&self) -> bool {
        !self.arriving_slots.is_empty() || !self.leaving_slots.is_empty()
    }

    /// A counter that rises with every change of this state.
    pub(crate) const fn change_count(&self) -> u64 {
        self.change_count
    }

    /// Copies the counter of changes from `other`, so that a test can compare the two.
    #[cfg(test)]
    pub(super) fn copy_change_count_from(&mut self, other: &Self) {
        self.change_count = other.change_count;
    }

    pub(super) fn source_of(&self, slot: Slot) -> Option<GroupId> {
        self.gained_slots.get(slot).map(|it| it.group)
    }

    pub(super) fn target_of(&self, slot: Slot) -> Option<GroupId> {
        self.slots_assigned_away.get(slot).map(|it| it.group)
    }

    /// Returns the shard map epoch since which the group has waited to import `slot`; `None` if it is not waiting.
    pub(super) fn import_pending_since_epoch(&self, slot: Slot) -> Option<u64> {
        let gained = self.gained_slots.get(slot)?;
        self.arriving_slots.contains(&slot).then_some(gained.epoch)
    }

    /// Whether the group accepts incoming data for `slot` from a migration that belongs to shard map epoch `number`.
    pub(super) fn accepts_pieces(&self, slot: Slot, number: u64) -> bool {
        let since = self.import_pending_since_epoch(slot);
        since.is_some_and(|since| (since..=self.epoch).contains(&number))
    }

    /// Returns where and in which map epoch `slot` last moved from this group, or else its planned move.
    pub(super) fn outgoing_move_of(&self, slot: Slot) -> Option<SlotMove> {
        self.last_freeze_by_slot.get(slot).or_else(|| self.slots_assigned_away.get(slot))
    }

    /// Returns whether this group has received, is fetching or refuses a slot handed to it in map epoch `number`.
    pub(super) fn handover_status(
        &self,
        slot: Slot,
        number: u64,
        machine: &Machine,
    ) -> HandoverStatus {
        if number > self.epoch {
            return HandoverStatus::DestinationMapBehind;
        }
        let passed_on = self.outgoing_move_of(slot).is_some_and(|it| it.epoch >= number);
        let is_served = machine.served_slots().contains(slot);
        if number < self.last_epoch_entered_in_order || is_served || passed_on {
            HandoverStatus::TakenByDestination
        } else if self.accepts_pieces(slot, number) {
            HandoverStatus::Fetching
        } else {
            HandoverStatus::RefusedByDestination
        }
    }

    /// Returns the group to redirect to for a slot that this group, `group`, does not serve; 0 if that is not known.
    pub(crate) fn redirect_target(&self, group: GroupId, slot: Slot, map: &ShardMap) -> GroupId {
        let source = self.source_of(slot).filter(|_| self.arriving_slots.contains(&slot));
        if self.has_skipped_map_epochs() {
            // Redirects cannot loop: each follows a later move of the slot, so they end at the group that has it now. A
            // group that never had the slot redirects to a former owner from the shard map.
            let destination = self.outgoing_move_of(slot).map(|it| it.group);
            let may_have = |other: &GroupId| {
                *other != NO_GROUP && (map.epoch < self.epoch || map.group(*other).is_some())
            };
            let known = source.into_iter().chain(destination).find(may_have);
            let owner = Some(map.group_of(slot)).filter(|&owner| owner != group);
            return known.or_else(|| map.owner_before(slot, group)).or(owner).unwrap_or(NO_GROUP);
        }
        // Redirect to the migration's destination only while the slot is still leaving, or the shard map is behind.
        // Later the slot may have moved on, or be moving back.
        let leaves = self.leaving_slots.contains(&slot) || map.epoch < self.epoch;
        let target = || self.target_of(slot).filter(|_| leaves);
        let owner = || map.redirect_target(slot, group, self.epoch);
        source.or_else(target).or_else(owner).unwrap_or(NO_GROUP)
    }

    /// Advances to the next shard map epoch. All slot moves of the previous epoch must be finished.
    pub(super) fn begin_map_epoch(&mut self, epoch: u64, gained: &[SlotRun], lost: &[SlotRun]) {
        assert!(!self.has_moving_slots(), "epoch {} has more to do", self.epoch);
        if !self.has_adopted_map() {
            self.members_epoch = epoch;
        }
        (self.epoch, self.last_epoch_entered_in_order) = (epoch, epoch);
        (self.gained_slots, self.slots_assigned_away) =
            (SlotMoves::from_ranges(gained, epoch), SlotMoves::from_ranges(lost, epoch));
        self.change_count += 1;
    }

    /// Jumps to a later shard map epoch without waiting for unfinished slot moves. `owned` lists this group's slots in
    /// that epoch, each with the group that probably has its data now. `lost` lists other groups' slots with their
    /// owners, and must cover every such slot that `machine` still has.
    pub(super) fn skip_to_map_epoch(
        &mut self,
        epoch: u64,
        owned: &SlotMoves,
        lost: &SlotMoves,
        machine: &Machine,
    ) {
        assert!(epoch > self.epoch, "epoch {epoch} adopted in {}", self.epoch);
        let is_away = |(slot, _): &(Slot, SlotMove)| !machine.served_slots().contains(*slot);
        let mut gone: BTreeMap<Slot, SlotMove> =
            self.last_freeze_by_slot.iter().filter(is_away).collect();
        for (slot, slot_move) in self.slots_assigned_away.iter().filter(is_away) {
            gone.entry(slot).or_insert(slot_move);
        }
        let awaited = |(slot, SlotMove { group, .. })| {
            let destination =
                gone.get(&slot).map(|slot_move| slot_move.group).filter(|_| group == NO_GROUP);
            let new = SlotMove { group: destination.unwrap_or(group), epoch: self.epoch + 1 };
            (slot, self.gained_slots.get(slot).unwrap_or(new))
        };
        self.gained_slots = owned.iter().filter(is_away).map(awaited).collect();
        let is_held = |(slot, _): &(Slot, SlotMove)| {
            matches!(machine.slot_state(*slot), SlotState::Served | SlotState::Frozen { .. })
        };
        self.slots_assigned_away = lost.iter().filter(is_held).collect();
        self.last_freeze_by_slot = gone.into_iter().collect();
        self.epoch = epoch;
        self.change_count += 1;
        self.refresh_all_slots(machine);
    }

    /// Updates the recorded source group of each incoming slot that is listed in `slots`.
    pub(super) fn update_source_groups(&mut self, slots: &[SlotRun]) {
        let holders = SlotMoves::from_ranges(slots, self.epoch);
        let corrected = |(slot, slot_move): (Slot, SlotMove)| {
            (slot, SlotMove { group: holders.get(slot).unwrap_or(slot_move).group, ..slot_move })
        };
        self.gained_slots = self.gained_slots.iter().map(corrected).collect();
        self.change_count += 1;
    }

    /// Forgets that `slot` was frozen for a migration, as it is served again. A later migration gets its own map epoch.
    pub(super) fn unfreeze_slot(&mut self, slot: Slot) {
        self.last_freeze_by_slot =
            self.last_freeze_by_slot.iter().filter(|(other, _)| *other != slot).collect();
    }

    /// Records that the group has completed the membership change of `epoch`. Returns whether the state changed.
    pub(super) fn set_members_epoch(&mut self, epoch: u64) -> bool {
        let is_newer = epoch > self.members_epoch;
        if is_newer {
            self.members_epoch = epoch;
            self.change_count += 1;
        }
        is_newer
    }

    /// Increments `change_count` for a change outside this struct, such as an imported piece or a version upgrade.
    pub(super) const fn mark_changed(&mut self) {
        self.change_count += 1;
    }

    /// Updates `arriving_slots` and `leaving_slots` after the state of `slot` may have changed.
    pub(super) fn refresh_slot_sets(&mut self, slot: Slot, machine: &Machine) {
        let state = machine.slot_state(slot);
        let arrives = self.source_of(slot).is_some() && state != SlotState::Served;
        let leaves = self.target_of(slot).is_some() && state != SlotState::Absent;
        insert_or_remove_slot(&mut self.arriving_slots, slot, arrives);
        insert_or_remove_slot(&mut self.leaving_slots, slot, leaves);
        self.change_count += 1;
    }

    /// Recomputes `arriving_slots` and `leaving_slots`, after an epoch has begun or the state was decoded.
    pub(super) fn refresh_all_slots(&mut self, machine: &Machine) {
        let other_than = |moves: &SlotMoves, done| {
            let slots = moves.iter().map(|(slot, _)| slot);
            slots.filter(|&slot| machine.slot_state(slot) != done).collect()
        };
        self.arriving_slots = other_than(&self.gained_slots, SlotState::Served);
        self.leaving_slots = other_than(&self.slots_assigned_away, SlotState::Absent);
    }

    /// Encodes the replicated fields for storage in the state machine.
    pub(crate) fn encode(&self) -> Bytes {
        let has_adopted = self.has_skipped_map_epochs();
        let mut out = Vec::with_capacity(HEADER_BYTES_V2);
        if let Some(halt) = &self.migration_halt {
            halt.encode(&mut out);
        }
        out.extend_from_slice(&if has_adopted { FORMAT_V2 } else { FORMAT_V1 }.to_le_bytes());
        out.extend_from_slice(&self.epoch.to_le_bytes());
        out.extend_from_slice(&self.members_epoch.to_le_bytes());
        out.extend_from_slice(&self.gained_slots.slot_range_count().to_le_bytes());
        out.extend_from_slice(&self.slots_assigned_away.slot_range_count().to_le_bytes());
        if has_adopted {
            out.extend_from_slice(&self.last_freeze_by_slot.slot_range_count().to_le_bytes());
            out.extend_from_slice(&self.last_epoch_entered_in_order.to_le_bytes());
        }
        for moves in [&self.gained_slots, &self.slots_assigned_away, &self.last_freeze_by_slot] {
            moves.encode(has_adopted, &mut out);
        }
        Bytes::copy_of(&out)
    }

    /// Decodes the group's slot state, after any `MigrationHalt` prefix was stripped. Empty means no shard map yet.
    fn decode(metadata: &[u8]) -> Result<Self, StateError> {
        if metadata.is_empty() {
            return Ok(Self::default());
        }
        let wrong = StateError::WrongLength(metadata.len());
        let (has_adopted, header_bytes) =
            match metadata.first_chunk().map(|it| u32::from_le_bytes(*it)) {
                Some(FORMAT_V1) => (false, HEADER_BYTES_V1),
                Some(FORMAT_V2) => (true, HEADER_BYTES_V2),
                Some(format) => return Err(StateError::UnknownFormat(format)),
                None => return Err(wrong),
            };
        let (header, runs) = metadata.split_at_checked(header_bytes).ok_or(wrong)?;
        let word = |at| u64::from_le_bytes(read_array(header, at));
        let range_bytes = SlotMoves::encoded_range_bytes(has_adopted);
        let bytes = |at| u32::from_le_bytes(read_array(header, at)) as usize * range_bytes;
        let (gained, runs) = runs.split_at_checked(bytes(20)).ok_or(wrong)?;
        let (lost, gone) = runs.split_at_checked(bytes(24)).ok_or(wrong)?;
        let epoch = word(4);
        let (gone_bytes, last_epoch_entered_in_order) =
            if has_adopted { (bytes(28), word(32)) } else { (0, epoch) };
        if gone.len() != gone_bytes {
            return Err(wrong);
        }
        let common = (!has_adopted).then_some(epoch);
        Ok(Self {
            epoch,
            last_epoch_entered_in_order,
            members_epoch: word(12),
            gained_slots: SlotMoves::decode(gained, common)?,
            slots_assigned_away: SlotMoves::decode(lost, common)?,
            last_freeze_by_slot: SlotMoves::decode(gone, common)?,
            ..Self::default()
        })
    }
}

pub(crate) fn slots_of(runs: &[SlotRun]) -> impl Iterator<Item = Slot> {
    runs.iter().flat_map(|run| run.first..=run.last).filter_map(Slot::new)
}

/// Joins ascending slots into runs that are as long as possible.
pub(crate) fn to_slot_ranges(slots: impl IntoIterator<Item = (Slot, GroupId)>) -> Vec<SlotRun> {
    let mut runs: Vec<SlotRun> = Vec::new();
    for (slot, group) in slots {
        let number = slot.number();
        match runs.last_mut() {
            Some(run) if run.group == group && run.last + 1 == number => run.last = number,
            _ => runs.push(SlotRun { first: number, last: number, group }),
        }
    }
    runs
}

fn insert_or_remove_slot(set: &mut BTreeSet<Slot>, slot: Slot, kept: bool) {
    if kept {
        set.insert(slot);
    } else {
        set.remove(&slot);
    }
}

#[cfg(test)]
mod tests;
