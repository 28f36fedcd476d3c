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
use crate::planted::{PlantedBug, is_planted};

/// The format number and header size of the encoded state of a group that has gone through every epoch in order.
const FORMAT_V1: u32 = 1;
const HEADER_BYTES_V1: usize = 28;

/// The format number and header size of the encoded slot state, once the group may have skipped shard map epochs.
const FORMAT_V2: u32 = 2;
const HEADER_BYTES_V2: usize = 40;

/// The source of slots that had no owner: group 0, which serves none.
pub(crate) const NO_GROUP: GroupId = META;

/// A destination group's answer about a slot that another group has frozen for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HandoverStatus {
    /// The destination serves the slot, or has served it.
    Taken,
    /// The destination group has rejected this handover of the slot, and will never serve the frozen copy.
    Refused,
    /// The destination is still fetching the slot.
    Fetching,
    /// The destination has not yet adopted the shard map under which the source froze the slot.
    EpochNotReached,
}

/// A group's shard map epoch, and the slots that it is gaining and losing.
///
/// The fields up to `migration_halt` are replicated. `importing` and `leaving_slots` follow from them and from the
/// states of the slots, and say what is left to do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupSlots {
    /// The epoch of the shard map that the group has adopted; 0 before the first. Never decreases.
    epoch: u64,
    /// The last shard map epoch that the group entered after finishing all earlier ones; `epoch` unless it skipped any.
    sequential_epoch: u64,
    /// The latest epoch whose membership change the group has completed. Never decreases.
    members_epoch: u64,
    /// The slots that the adopted map adds to the group, each with its source and the epoch since which it is awaited.
    gained_slots: SlotMoves,
    /// The slots that the adopted shard map takes from the group, each with its new owner.
    ceded_slots: SlotMoves,
    /// The destination and epoch of the last freeze of each slot that was not served here when the epoch began, and has
    /// not been thawed.
    past_freezes: SlotMoves,
    /// Set while slot moves are halted, from a forced recovery or a reconciliation until the slots are reassigned.
    migration_halt: Option<MigrationHalt>,
    /// The groups declared lost by a forced recovery under a cluster version that cannot reassign slots. Kept until the
    /// recovery is logged again after an upgrade. The older format cannot store this, so snapshots omit it.
    legacy_lost_groups: Option<Vec<GroupId>>,
    /// The slots that are migrating into this group and are not served here yet.
    importing: BTreeSet<Slot>,
    /// The slots that are migrating out of this group and are not deleted here yet.
    leaving_slots: BTreeSet<Slot>,
    /// The number of changes to this slot state since startup. A leader compares it to detect a change.
    change_count: u64,
}

impl GroupSlots {
    /// Returns the slot state of a group that has finished all slot migrations of shard map `epoch`.
    #[cfg(test)]
    pub(crate) fn converged_at(epoch: u64) -> Self {
        Self { epoch, sequential_epoch: epoch, members_epoch: epoch, ..Self::default() }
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
    pub(crate) fn is_fenced_by_recovery(&self) -> bool {
        self.migration_halt.as_ref().is_some_and(|halt| halt.may_lack_data)
    }

    pub(crate) const fn migration_halt(&self) -> Option<&MigrationHalt> {
        self.migration_halt.as_ref()
    }

    /// Whether slot moves are halted, and the shard master made `assignment` for this halt and not for an earlier one.
    pub(super) fn is_halted_for(&self, assignment: &SlotAssignment) -> bool {
        let expected = (assignment.round, assignment.halt_index);
        self.migration_halt.as_ref().is_some_and(|halt| (halt.round, halt.index) == expected)
    }

    /// Returns the groups declared lost by a forced recovery that must be logged again under a newer version.
    pub(crate) fn legacy_lost_groups(&self) -> Option<&[GroupId]> {
        self.legacy_lost_groups.as_deref()
    }

    pub(super) fn set_legacy_lost_groups(&mut self, abandoned: Option<Vec<GroupId>>) {
        self.legacy_lost_groups = abandoned;
        self.change_count += 1;
    }

    pub(super) fn set_halt(&mut self, halt: MigrationHalt) {
        self.migration_halt = Some(halt);
        self.change_count += 1;
    }

    /// Resets the slot state to shard map `epoch`, with no slot moving. Later handovers then have higher epochs than
    /// all earlier ones.
    pub(super) fn reset_to_epoch(&mut self, epoch: u64) {
        let (members_epoch, change_count) = (self.members_epoch, self.change_count + 1);
        *self =
            Self { epoch, sequential_epoch: epoch, members_epoch, change_count, ..Self::default() };
    }

    pub(super) fn may_begin_epoch(&self, epoch: u64) -> bool {
        let is_next = !self.adopted_map_directly() && self.epoch.checked_add(1) == Some(epoch);
        !self.has_adopted_map() && epoch > 0 || is_next
    }

    /// Whether the group has skipped ahead to a shard map, instead of going through every epoch in order.
    const fn adopted_map_directly(&self) -> bool {
        self.sequential_epoch < self.epoch
    }

    /// Whether a slot migration that began in shard map `epoch` may still be in progress.
    pub(super) fn may_have_moves_of(&self, epoch: u64) -> bool {
        (self.sequential_epoch..=self.epoch).contains(&epoch)
    }

    /// Returns the latest epoch whose membership change the group has completed.
    pub(crate) const fn members_epoch(&self) -> u64 {
        self.members_epoch
    }

    /// Returns the slots that are migrating into this group and are not served here yet.
    pub(crate) const fn arriving_slots(&self) -> &BTreeSet<Slot> {
        &self.importing
    }

    /// Returns the slots that are migrating out of this group and are not deleted here yet.
    pub(crate) const fn leaving_slots(&self) -> &BTreeSet<Slot> {
        &self.leaving_slots
    }

    pub(crate) fn has_moving_slots(&self) -> bool {
        !self.importing.is_empty() || !self.leaving_slots.is_empty()
    }

    /// Whether all slot moves of the current shard map are finished, so that the group may adopt the next map.
    pub(super) fn is_epoch_done(&self) -> bool {
        !self.has_moving_slots() || is_planted(PlantedBug::EpochBeginsTooSoon)
    }

    /// A counter that rises with every change of this state.
    pub(crate) const fn change_count(&self) -> u64 {
        self.change_count
    }

    /// Copies the counter of changes from `other`, so that a test can compare the two.
    #[cfg(test)]
    pub(super) fn copy_change_count(&mut self, other: &Self) {
        self.change_count = other.change_count;
    }

    pub(super) fn source_of(&self, slot: Slot) -> Option<GroupId> {
        self.gained_slots.get(slot).map(|it| it.group)
    }

    pub(super) fn target_of(&self, slot: Slot) -> Option<GroupId> {
        self.ceded_slots.get(slot).map(|it| it.group)
    }

    /// Returns the shard map epoch since which the group has waited to import `slot`; `None` if it is not waiting.
    pub(super) fn awaited_since_epoch(&self, slot: Slot) -> Option<u64> {
        self.gained_slots.get(slot).filter(|_| self.importing.contains(&slot)).map(|it| it.epoch)
    }

    /// Whether the group accepts chunks of `slot` that were sent for the migration of shard map epoch `number`.
    pub(super) fn accepts_chunks(&self, slot: Slot, number: u64) -> bool {
        let since = self.awaited_since_epoch(slot);
        let since =
            since.map(|since| if is_planted(PlantedBug::RefusedIsTaken) { 0 } else { since });
        since.is_some_and(|since| (since..=self.epoch).contains(&number))
    }

    /// Returns the destination group and map epoch of a slot's last handover or, if it has yet to leave, its next.
    pub(super) fn outgoing_move_of(&self, slot: Slot) -> Option<SlotMove> {
        self.past_freezes.get(slot).or_else(|| self.ceded_slots.get(slot))
    }

    /// Returns whether this group has taken, is fetching or refuses a slot that its source froze in epoch `number`.
    pub(super) fn handover_status(
        &self,
        slot: Slot,
        number: u64,
        machine: &Machine,
    ) -> HandoverStatus {
        if number > self.epoch {
            return HandoverStatus::EpochNotReached;
        }
        let passed_on = self.outgoing_move_of(slot).is_some_and(|it| it.epoch >= number);
        let passed_on = passed_on && !is_planted(PlantedBug::PassedOnIsRefused);
        if number < self.sequential_epoch || machine.served_slots().contains(slot) || passed_on {
            HandoverStatus::Taken
        } else if self.accepts_chunks(slot, number) {
            HandoverStatus::Fetching
        } else {
            HandoverStatus::Refused
        }
    }

    /// Returns the group to redirect to for a slot that this group, `group`, does not serve; 0 if that is not known.
    pub(crate) fn redirect_target(&self, group: GroupId, slot: Slot, map: &ShardMap) -> GroupId {
        let source = self.source_of(slot).filter(|_| self.importing.contains(&slot));
        if self.adopted_map_directly() {
            // Each move has a higher epoch, so a chain of redirects to destination groups ends at the slot's holder. A
            // group that never had the slot redirects through the map's former owners to one that had it.
            let destination = self.outgoing_move_of(slot).map(|it| it.group);
            let may_have = |other: &GroupId| {
                *other != NO_GROUP && (map.epoch < self.epoch || map.group(*other).is_some())
            };
            let known = source.into_iter().chain(destination).find(may_have);
            let owner = Some(map.group_of(slot)).filter(|&owner| owner != group);
            return known.or_else(|| map.owner_before(slot, group)).or(owner).unwrap_or(NO_GROUP);
        }
        // Once the slot is dropped here, its destination may be outdated: the slot may have moved on, or be moving back.
        let leaves = self.leaving_slots.contains(&slot) || map.epoch < self.epoch;
        let target = || self.target_of(slot).filter(|_| leaves);
        let owner = || map.redirect_target(slot, group, self.epoch);
        source.or_else(target).or_else(owner).unwrap_or(NO_GROUP)
    }

    /// Advances to the next shard map epoch. All slot moves of the previous epoch must be finished.
    pub(super) fn begin_epoch(&mut self, epoch: u64, gained: &[SlotRun], lost: &[SlotRun]) {
        assert!(!self.has_moving_slots(), "epoch {} has more to do", self.epoch);
        if !self.has_adopted_map() {
            self.members_epoch = epoch;
        }
        (self.epoch, self.sequential_epoch) = (epoch, epoch);
        (self.gained_slots, self.ceded_slots) =
            (SlotMoves::from_runs(gained, epoch), SlotMoves::from_runs(lost, epoch));
        self.change_count += 1;
    }

    /// Skips to a later shard map epoch, even with unfinished slot moves. `owned` maps the group's slots in that epoch
    /// to their likely holders. `lost` maps other slots, including all others in `machine`, to their owners.
    pub(super) fn skip_to_epoch(
        &mut self,
        epoch: u64,
        owned: &SlotMoves,
        lost: &SlotMoves,
        machine: &Machine,
    ) {
        assert!(epoch > self.epoch, "epoch {epoch} adopted in {}", self.epoch);
        let is_away = |(slot, _): &(Slot, SlotMove)| !machine.served_slots().contains(*slot);
        let mut gone: BTreeMap<Slot, SlotMove> = self.past_freezes.iter().filter(is_away).collect();
        for (slot, slot_move) in self.ceded_slots.iter().filter(is_away) {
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
        self.ceded_slots = lost.iter().filter(is_held).collect();
        self.past_freezes = gone.into_iter().collect();
        self.epoch = epoch;
        self.change_count += 1;
        self.refresh_all_slots(machine);
    }

    /// Updates the recorded source group of each incoming slot that is listed in `slots`.
    pub(super) fn update_sources(&mut self, slots: &[SlotRun]) {
        let holders = SlotMoves::from_runs(slots, self.epoch);
        let corrected = |(slot, slot_move): (Slot, SlotMove)| {
            (slot, SlotMove { group: holders.get(slot).unwrap_or(slot_move).group, ..slot_move })
        };
        self.gained_slots = self.gained_slots.iter().map(corrected).collect();
        self.change_count += 1;
    }

    /// Records that a slot frozen for migration is served again. A later move gets the shard map epoch of that time.
    pub(super) fn thaw(&mut self, slot: Slot) {
        self.past_freezes = self.past_freezes.iter().filter(|(other, _)| *other != slot).collect();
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

    /// Counts a change that is stored only in the state machine, such as an imported chunk or a version upgrade.
    pub(super) const fn mark_changed(&mut self) {
        self.change_count += 1;
    }

    /// Updates `importing` and `leaving_slots` after the state of `slot` may have changed.
    pub(super) fn refresh_slot(&mut self, slot: Slot, machine: &Machine) {
        let state = machine.slot_state(slot);
        let arrives = self.source_of(slot).is_some() && state != SlotState::Served;
        let leaves = self.target_of(slot).is_some() && state != SlotState::Absent;
        set_contains(&mut self.importing, slot, arrives);
        set_contains(&mut self.leaving_slots, slot, leaves);
        self.change_count += 1;
    }

    /// Recomputes `importing` and `leaving_slots`, after an epoch has begun or the state was decoded.
    pub(super) fn refresh_all_slots(&mut self, machine: &Machine) {
        let other_than = |moves: &SlotMoves, done| {
            let slots = moves.iter().map(|(slot, _)| slot);
            slots.filter(|&slot| machine.slot_state(slot) != done).collect()
        };
        self.importing = other_than(&self.gained_slots, SlotState::Served);
        self.leaving_slots = other_than(&self.ceded_slots, SlotState::Absent);
    }

    /// Encodes the replicated fields for storage in the state machine.
    pub(crate) fn encode(&self) -> Bytes {
        let has_adopted = self.adopted_map_directly();
        let mut out = Vec::with_capacity(HEADER_BYTES_V2);
        if let Some(halt) = &self.migration_halt {
            halt.encode(&mut out);
        }
        out.extend_from_slice(&if has_adopted { FORMAT_V2 } else { FORMAT_V1 }.to_le_bytes());
        out.extend_from_slice(&self.epoch.to_le_bytes());
        out.extend_from_slice(&self.members_epoch.to_le_bytes());
        out.extend_from_slice(&self.gained_slots.run_count().to_le_bytes());
        out.extend_from_slice(&self.ceded_slots.run_count().to_le_bytes());
        if has_adopted {
            out.extend_from_slice(&self.past_freezes.run_count().to_le_bytes());
            out.extend_from_slice(&self.sequential_epoch.to_le_bytes());
        }
        for moves in [&self.gained_slots, &self.ceded_slots, &self.past_freezes] {
            moves.encode(has_adopted, &mut out);
        }
        Bytes::copy_of(&out)
    }

    /// Decodes the slot state from `metadata`, without any `MigrationHalt` prefix. Empty means no shard map adopted.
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
        let bytes = |at| {
            u32::from_le_bytes(read_array(header, at)) as usize
                * SlotMoves::encoded_range_bytes(has_adopted)
        };
        let (gained, runs) = runs.split_at_checked(bytes(20)).ok_or(wrong)?;
        let (lost, gone) = runs.split_at_checked(bytes(24)).ok_or(wrong)?;
        let epoch = word(4);
        let (gone_bytes, sequential_epoch) =
            if has_adopted { (bytes(28), word(32)) } else { (0, epoch) };
        if gone.len() != gone_bytes {
            return Err(wrong);
        }
        let common = (!has_adopted).then_some(epoch);
        Ok(Self {
            epoch,
            sequential_epoch,
            members_epoch: word(12),
            gained_slots: SlotMoves::decode(gained, common)?,
            ceded_slots: SlotMoves::decode(lost, common)?,
            past_freezes: SlotMoves::decode(gone, common)?,
            ..Self::default()
        })
    }
}

pub(crate) fn slots_of(runs: &[SlotRun]) -> impl Iterator<Item = Slot> {
    runs.iter().flat_map(|run| run.first..=run.last).filter_map(Slot::new)
}

/// Joins ascending slots into runs that are as long as possible.
pub(crate) fn runs_of(slots: impl IntoIterator<Item = (Slot, GroupId)>) -> Vec<SlotRun> {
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

fn set_contains(set: &mut BTreeSet<Slot>, slot: Slot, kept: bool) {
    if kept {
        set.insert(slot);
    } else {
        set.remove(&slot);
    }
}

#[cfg(test)]
mod tests;
