//! How far a group is: which epoch it has begun, and what that one gives it and takes from it.
//!
//! Part of the group's replicated state, changed by its log alone. The state machine keeps it as
//! bytes, its *annex* (`schema/state.md`). This is the decoded form that the reactor works with.
//!
//! # Who has a frozen slot
//! A freeze is numbered by the epoch that its group is in. The taker accepts the numbers from the epoch since which it
//! has awaited the slot up to its own, and freezes the slot again only in a later epoch: so numbers rise over a slot's
//! life. Asked about the number `n`, a taker that has come to epoch `n` answers by its own state alone:
//!
//! | the taker | answer | why it stays so |
//! |---|---|---|
//! | serves the slot, or froze it under `n` or higher | taken | a freeze after that one would have a higher number |
//! | finished epoch `n` by the first rules | taken | it got all that `n` gave it |
//! | has awaited the slot since `n` or earlier | none yet | |
//! | otherwise | refused | if it awaits the slot again, then since an epoch after its present one |

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{Bytes, GroupId, Slot};
use sunstar_kv::{Machine, SlotState};
use sunstar_placement::{META, ShardMap};
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::Award;

use super::halt::Halt;
use super::legs::{Leg, Legs, StateError, array};
use crate::planted::{PlantedBug, is_planted};

/// The format of the annex of a group that has taken every epoch in its turn, and the bytes before
/// its runs.
const FIRST_FORMAT: u32 = 1;
const FIRST_HEADER_BYTES: usize = 28;

/// The format of the annex once the group has adopted a map, and the bytes before its runs.
const FORMAT: u32 = 2;
const HEADER_BYTES: usize = 40;

/// The source of slots that had no owner: group 0, which serves none.
pub(crate) const NOBODY: GroupId = META;

/// What a taker says of a slot that another group has frozen for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The taker serves the slot, or has served it.
    Taken,
    /// The taker will never serve the slot by that freeze.
    Refused,
    /// The taker is fetching the slot.
    Awaited,
    /// The taker has not reached the freeze's epoch, as far as its replica here knows.
    Early,
}

/// A group's epoch, and the slots that it is gaining and losing.
///
/// The fields up to `halt` are replicated. `arriving` and `leaving` follow from them and from the
/// states of the slots, and say what is left to do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupState {
    /// The epoch that the group has begun; 0 before its first. Only rises.
    epoch: u64,
    /// The last epoch that the group took in its turn, with all before it done. Equals `epoch`
    /// until the group adopts a map.
    stepped_to: u64,
    /// The latest epoch whose members the group has had. Never falls.
    members_epoch: u64,
    /// The slots that the epoch gives the group, each with its source and the epoch since which it
    /// is awaited.
    gained: Legs,
    /// The slots that the epoch takes from the group, each with its new owner.
    lost: Legs,
    /// The last freeze, as taker and number, of each slot that the group did not serve when the
    /// epoch began, and has not thawed.
    gone: Legs,
    /// Set from a recovery or a reconciliation until the group is settled.
    halt: Option<Halt>,
    /// The groups declared lost by a recovery under rules that know no reconciliation, until the
    /// log repeats the recovery under newer ones. The older rules have no place for this in the
    /// state, so a snapshot forgets it.
    early_recovery: Option<Vec<GroupId>>,
    /// Slots gained that are not served yet.
    arriving: BTreeSet<Slot>,
    /// Slots lost that are not dropped yet.
    leaving: BTreeSet<Slot>,
    /// Counts changes since the process started, so that a leader can tell whether there was one.
    changes: u64,
}

impl GroupState {
    /// A group that has what the map of `epoch` gave it.
    #[cfg(test)]
    pub(crate) fn settled(epoch: u64) -> Self {
        Self { epoch, stepped_to: epoch, members_epoch: epoch, ..Self::default() }
    }

    /// Reads a group's state from the annex of `machine`.
    pub(crate) fn of(machine: &Machine) -> Result<Self, StateError> {
        if machine.group() == META {
            // The annex of group 0 holds the shard master instead.
            return Ok(Self::default());
        }
        let (halt, annex) = Halt::decode(machine.annex())?;
        let mut state = Self { halt, ..Self::decode(annex)? };
        state.look_at_all(machine);
        Ok(state)
    }

    /// The epoch that the group has begun.
    pub(crate) const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Whether the group has begun its first epoch.
    pub(crate) const fn is_born(&self) -> bool {
        self.epoch > 0
    }

    /// Whether the group was recovered and is not settled yet, so that it serves nothing.
    pub(crate) fn is_fenced(&self) -> bool {
        self.halt.as_ref().is_some_and(|halt| halt.is_recovered)
    }

    pub(crate) const fn halt(&self) -> Option<&Halt> {
        self.halt.as_ref()
    }

    /// Whether `award` is meant for the group's present halt.
    pub(super) fn is_halted_for(&self, award: &Award) -> bool {
        self.halt.as_ref().is_some_and(|halt| (halt.round, halt.since) == (award.round, award.halt))
    }

    /// The groups declared lost by a recovery that the log has yet to repeat under newer rules.
    pub(crate) fn early_recovery(&self) -> Option<&[GroupId]> {
        self.early_recovery.as_deref()
    }

    pub(super) fn set_early_recovery(&mut self, abandoned: Option<Vec<GroupId>>) {
        self.early_recovery = abandoned;
        self.changes += 1;
    }

    pub(super) fn set_halt(&mut self, halt: Halt) {
        self.halt = Some(halt);
        self.changes += 1;
    }

    /// Starts afresh in `epoch`, with no slot in transit. Later freezes have higher numbers than
    /// any that the group knew.
    pub(super) fn settle(&mut self, epoch: u64) {
        let (members_epoch, changes) = (self.members_epoch, self.changes + 1);
        *self = Self { epoch, stepped_to: epoch, members_epoch, changes, ..Self::default() };
    }

    /// Whether the group may begin `epoch` next.
    pub(super) fn goes_on_to(&self, epoch: u64) -> bool {
        let is_next = !self.has_adopted() && self.epoch.checked_add(1) == Some(epoch);
        !self.is_born() && epoch > 0 || is_next
    }

    /// Whether the group has adopted a map, instead of taking every epoch in its turn.
    const fn has_adopted(&self) -> bool {
        self.stepped_to < self.epoch
    }

    /// Whether a move that began in `epoch` may still be in flight.
    pub(super) fn is_open(&self, epoch: u64) -> bool {
        (self.stepped_to..=self.epoch).contains(&epoch)
    }

    /// The latest epoch whose members the group has had.
    pub(crate) const fn members_epoch(&self) -> u64 {
        self.members_epoch
    }

    /// Slots gained that are not served yet.
    pub(crate) const fn arriving(&self) -> &BTreeSet<Slot> {
        &self.arriving
    }

    /// Slots lost that are not dropped yet.
    pub(crate) const fn leaving(&self) -> &BTreeSet<Slot> {
        &self.leaving
    }

    /// Whether slots are still arriving or leaving in this epoch.
    pub(crate) fn is_pending(&self) -> bool {
        !self.arriving.is_empty() || !self.leaving.is_empty()
    }

    /// Whether the next epoch may begin.
    pub(super) fn is_done(&self) -> bool {
        !self.is_pending() || is_planted(PlantedBug::EpochBeginsTooSoon)
    }

    /// A counter that rises with every change of this state.
    pub(crate) const fn changes(&self) -> u64 {
        self.changes
    }

    /// Copies the counter of changes from `other`, so that a test can compare the two.
    #[cfg(test)]
    pub(super) fn same_count(&mut self, other: &Self) {
        self.changes = other.changes;
    }

    /// The group from which the epoch gives `slot` to this one.
    pub(super) fn source_of(&self, slot: Slot) -> Option<GroupId> {
        self.gained.get(slot).map(|leg| leg.group)
    }

    /// The group to which the epoch moves `slot` from this one.
    pub(super) fn target_of(&self, slot: Slot) -> Option<GroupId> {
        self.lost.get(slot).map(|leg| leg.group)
    }

    /// The epoch since which the group awaits `slot`, if it does.
    pub(super) fn awaits_since(&self, slot: Slot) -> Option<u64> {
        self.gained.get(slot).filter(|_| self.arriving.contains(&slot)).map(|leg| leg.epoch)
    }

    /// Whether the group takes pieces of `slot` under the handover `number`.
    pub(super) fn accepts(&self, slot: Slot, number: u64) -> bool {
        let since = self.awaits_since(slot);
        let since =
            since.map(|since| if is_planted(PlantedBug::RefusedIsTaken) { 0 } else { since });
        since.is_some_and(|since| (since..=self.epoch).contains(&number))
    }

    /// The taker and the number of the last freeze of a slot that is not served; for a slot that is
    /// to leave, those that its freeze will have.
    pub(super) fn handover_of(&self, slot: Slot) -> Option<Leg> {
        self.gone.get(slot).or_else(|| self.lost.get(slot))
    }

    /// This group's verdict on the freeze `number` of a slot that another group has frozen for it.
    pub(super) fn verdict(&self, slot: Slot, number: u64, machine: &Machine) -> Verdict {
        if number > self.epoch {
            return Verdict::Early;
        }
        let passed_on = self.handover_of(slot).is_some_and(|leg| leg.epoch >= number);
        let passed_on = passed_on && !is_planted(PlantedBug::PassedOnIsRefused);
        if number < self.stepped_to || machine.served_slots().contains(slot) || passed_on {
            Verdict::Taken
        } else if self.accepts(slot, number) {
            Verdict::Awaited
        } else {
            Verdict::Refused
        }
    }

    /// Whom to ask for a slot that `group`, whose state this is, does not serve; 0 if that is not known.
    pub(crate) fn whom_to_ask(&self, group: GroupId, slot: Slot, map: &ShardMap) -> GroupId {
        let source = self.source_of(slot).filter(|_| self.arriving.contains(&slot));
        if self.has_adopted() {
            // Freeze numbers rise from taker to taker, so following takers ends at the slot's
            // holder. A group that never had the slot redirects through the map's former owners, to
            // one that had.
            let taker = self.handover_of(slot).map(|leg| leg.group);
            let may_have = |other: &GroupId| {
                *other != NOBODY && (map.epoch < self.epoch || map.group(*other).is_some())
            };
            let known = source.into_iter().chain(taker).find(may_have);
            let owner = Some(map.group_of(slot)).filter(|&owner| owner != group);
            return known.or_else(|| map.owner_before(slot, group)).or(owner).unwrap_or(NOBODY);
        }
        // Once the slot is dropped here it may have moved on, and be on its way back.
        let leaves = self.leaving.contains(&slot) || map.epoch < self.epoch;
        let target = || self.target_of(slot).filter(|_| leaves);
        let owner = || map.whom_to_ask(slot, group, self.epoch);
        source.or_else(target).or_else(owner).unwrap_or(NOBODY)
    }

    /// Begins the next epoch. Nothing may be left to do of the one before.
    pub(super) fn begin(&mut self, epoch: u64, gained: &[SlotRun], lost: &[SlotRun]) {
        assert!(!self.is_pending(), "epoch {} has more to do", self.epoch);
        if !self.is_born() {
            self.members_epoch = epoch;
        }
        (self.epoch, self.stepped_to) = (epoch, epoch);
        (self.gained, self.lost) = (Legs::of_runs(gained, epoch), Legs::of_runs(lost, epoch));
        self.changes += 1;
    }

    /// Begins a later epoch, whatever is left of this one. `owned`: all slots that it gives the
    /// group, each with its likely holder. `lost`: the owners of other slots, among them all that
    /// are in `machine`.
    pub(super) fn adopt(&mut self, epoch: u64, owned: &Legs, lost: &Legs, machine: &Machine) {
        assert!(epoch > self.epoch, "epoch {epoch} adopted in {}", self.epoch);
        let is_away = |(slot, _): &(Slot, Leg)| !machine.served_slots().contains(*slot);
        let mut gone: BTreeMap<Slot, Leg> = self.gone.iter().filter(is_away).collect();
        for (slot, leg) in self.lost.iter().filter(is_away) {
            gone.entry(slot).or_insert(leg);
        }
        let awaited = |(slot, Leg { group, .. })| {
            let taker = gone.get(&slot).map(|leg| leg.group).filter(|_| group == NOBODY);
            let new = Leg { group: taker.unwrap_or(group), epoch: self.epoch + 1 };
            (slot, self.gained.get(slot).unwrap_or(new))
        };
        self.gained = owned.iter().filter(is_away).map(awaited).collect();
        let is_held = |(slot, _): &(Slot, Leg)| {
            matches!(machine.slot_state(*slot), SlotState::Served | SlotState::Frozen { .. })
        };
        self.lost = lost.iter().filter(is_held).collect();
        self.gone = gone.into_iter().collect();
        self.epoch = epoch;
        self.changes += 1;
        self.look_at_all(machine);
    }

    /// Corrects the source of those gained slots that `slots` names.
    pub(super) fn expect(&mut self, slots: &[SlotRun]) {
        let holders = Legs::of_runs(slots, self.epoch);
        let corrected = |(slot, leg): (Slot, Leg)| {
            (slot, Leg { group: holders.get(slot).unwrap_or(leg).group, ..leg })
        };
        self.gained = self.gained.iter().map(corrected).collect();
        self.changes += 1;
    }

    /// Notes that a frozen slot is served again. Its next freeze is numbered by the epoch that the
    /// group is in then.
    pub(super) fn thaw(&mut self, slot: Slot) {
        self.gone = self.gone.iter().filter(|(other, _)| *other != slot).collect();
    }

    /// Notes that the group has the members of `epoch`. Returns whether that is new.
    pub(super) fn settle_members(&mut self, epoch: u64) -> bool {
        let news = epoch > self.members_epoch;
        if news {
            self.members_epoch = epoch;
            self.changes += 1;
        }
        news
    }

    /// Counts a change that only the machine holds: more of a slot has arrived, or other rules
    /// apply.
    pub(super) const fn touch(&mut self) {
        self.changes += 1;
    }

    /// Updates `arriving` and `leaving` after the state of `slot` may have changed.
    pub(super) fn look_at(&mut self, slot: Slot, machine: &Machine) {
        let state = machine.slot_state(slot);
        let arrives = self.source_of(slot).is_some() && state != SlotState::Served;
        let leaves = self.target_of(slot).is_some() && state != SlotState::Absent;
        keep(&mut self.arriving, slot, arrives);
        keep(&mut self.leaving, slot, leaves);
        self.changes += 1;
    }

    /// Computes `arriving` and `leaving` for an epoch that has just begun, or was read from the
    /// annex.
    pub(super) fn look_at_all(&mut self, machine: &Machine) {
        let other_than = |legs: &Legs, done| {
            let slots = legs.iter().map(|(slot, _)| slot);
            slots.filter(|&slot| machine.slot_state(slot) != done).collect()
        };
        self.arriving = other_than(&self.gained, SlotState::Served);
        self.leaving = other_than(&self.lost, SlotState::Absent);
    }

    /// Encodes the replicated fields as the machine's annex.
    pub(crate) fn encode(&self) -> Bytes {
        let has_adopted = self.has_adopted();
        let mut out = Vec::with_capacity(HEADER_BYTES);
        if let Some(halt) = &self.halt {
            halt.encode(&mut out);
        }
        out.extend_from_slice(&if has_adopted { FORMAT } else { FIRST_FORMAT }.to_le_bytes());
        out.extend_from_slice(&self.epoch.to_le_bytes());
        out.extend_from_slice(&self.members_epoch.to_le_bytes());
        out.extend_from_slice(&self.gained.count().to_le_bytes());
        out.extend_from_slice(&self.lost.count().to_le_bytes());
        if has_adopted {
            out.extend_from_slice(&self.gone.count().to_le_bytes());
            out.extend_from_slice(&self.stepped_to.to_le_bytes());
        }
        for legs in [&self.gained, &self.lost, &self.gone] {
            legs.encode(has_adopted, &mut out);
        }
        Bytes::copy_of(&out)
    }

    /// Decodes an annex without its halt. Before its first epoch a group's annex is empty.
    fn decode(annex: &[u8]) -> Result<Self, StateError> {
        if annex.is_empty() {
            return Ok(Self::default());
        }
        let wrong = StateError::Length(annex.len());
        let (has_adopted, header_bytes) =
            match annex.first_chunk().map(|it| u32::from_le_bytes(*it)) {
                Some(FIRST_FORMAT) => (false, FIRST_HEADER_BYTES),
                Some(FORMAT) => (true, HEADER_BYTES),
                Some(format) => return Err(StateError::Format(format)),
                None => return Err(wrong),
            };
        let (header, runs) = annex.split_at_checked(header_bytes).ok_or(wrong)?;
        let word = |at| u64::from_le_bytes(array(header, at));
        let bytes =
            |at| u32::from_le_bytes(array(header, at)) as usize * Legs::run_bytes(has_adopted);
        let (gained, runs) = runs.split_at_checked(bytes(20)).ok_or(wrong)?;
        let (lost, gone) = runs.split_at_checked(bytes(24)).ok_or(wrong)?;
        let epoch = word(4);
        let (gone_bytes, stepped_to) = if has_adopted { (bytes(28), word(32)) } else { (0, epoch) };
        if gone.len() != gone_bytes {
            return Err(wrong);
        }
        let common = (!has_adopted).then_some(epoch);
        Ok(Self {
            epoch,
            stepped_to,
            members_epoch: word(12),
            gained: Legs::decode(gained, common)?,
            lost: Legs::decode(lost, common)?,
            gone: Legs::decode(gone, common)?,
            ..Self::default()
        })
    }
}

/// All slots of some runs.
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

fn keep(set: &mut BTreeSet<Slot>, slot: Slot, kept: bool) {
    if kept {
        set.insert(slot);
    } else {
        set.remove(&slot);
    }
}

#[cfg(test)]
mod tests;
