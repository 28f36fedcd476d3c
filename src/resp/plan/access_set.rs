//! Which of a connection's commands may be in flight together.
//!
//! A group's log orders writes and logged reads. Other reads bypass it, so they cannot be in flight together with a
//! logged command on their slot.
//!
//! This module checks conflicts within a slot. `connection/pipeline_batch.rs` keeps the order between slots.

use sunstar_base::Slot;

use crate::planted::{PlantedBug, is_planted};

/// Which slot a command uses, and whether it reads or writes there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Access {
    pub(crate) mode: AccessMode,
    /// The slot of the command's keys; `None` if it may use keys of any slots.
    pub(crate) slot: Option<Slot>,
    /// The slot that the command is sent to, if it starts as one request. Only then can its group order it with others.
    pub(crate) call_slot: Option<Slot>,
}

impl From<AccessMode> for Access {
    fn from(mode: AccessMode) -> Self {
        Self { mode, slot: None, call_slot: None }
    }
}

impl AccessMode {
    /// Returns the access of a command that uses only keys of this slot.
    pub(crate) const fn on_slot(self, slot: Slot) -> Access {
        Access { mode: self, slot: Some(slot), call_slot: Some(slot) }
    }

    /// Returns an `Access` in this mode that covers all slots, for a command sent to the group of `target`.
    pub(crate) const fn on_any_slot_via(self, target: Slot) -> Access {
        Access { mode: self, slot: None, call_slot: Some(target) }
    }
}

/// The slots that a connection's commands in flight read and write.
#[derive(Debug, Default)]
pub(crate) struct AccessSet {
    read_slots: AccessedSlots,
    logged_read_slots: AccessedSlots,
    written_slots: AccessedSlots,
    /// Whether a command that must run alone is in flight.
    is_exclusive: bool,
}

/// The slots of the commands with one access mode: one entry for each command that names its slot.
#[derive(Debug, Default)]
struct AccessedSlots {
    /// The number of commands.
    command_count: usize,
    known_slots: Vec<Slot>,
    uses_any_slot: bool,
}

impl AccessSet {
    pub(crate) fn clear(&mut self) {
        for slots in [&mut self.read_slots, &mut self.logged_read_slots, &mut self.written_slots] {
            slots.known_slots.clear();
            (slots.command_count, slots.uses_any_slot) = (0, false);
        }
        self.is_exclusive = false;
    }

    pub(crate) const fn is_exclusive(&self) -> bool {
        self.is_exclusive
    }

    pub(crate) const fn command_count(&self, mode: AccessMode) -> usize {
        match mode {
            AccessMode::Read => self.read_slots.command_count,
            AccessMode::LoggedRead => self.logged_read_slots.command_count,
            AccessMode::Write => self.written_slots.command_count,
            AccessMode::Exclusive => 0,
        }
    }

    /// Returns the number of commands, not counting an exclusive one.
    pub(crate) const fn len(&self) -> usize {
        self.read_count() + self.written_slots.command_count
    }

    /// Returns the number of reads, logged or not.
    pub(crate) const fn read_count(&self) -> usize {
        self.read_slots.command_count + self.logged_read_slots.command_count
    }

    /// Whether any command reads `slot`, through the log or not.
    pub(crate) fn is_slot_read(&self, slot: Option<Slot>) -> bool {
        self.read_slots.overlaps(slot) || self.logged_read_slots.overlaps(slot)
    }

    /// Whether a command with this slot and read/write mode conflicts with none of the commands in flight.
    pub(crate) fn allows(&self, Access { mode, slot, .. }: Access) -> bool {
        !self.is_exclusive
            && match mode {
                AccessMode::Read if is_planted(PlantedBug::ReadOvertakesWrite) => true,
                AccessMode::Read => {
                    !self.written_slots.overlaps(slot) && !self.logged_read_slots.overlaps(slot)
                }
                // A write whose slots are not known in advance may take several steps, so it has no single log position
                // to order reads by.
                AccessMode::LoggedRead => {
                    !self.read_slots.overlaps(slot) && !self.written_slots.uses_any_slot
                }
                AccessMode::Write if slot.is_none() => self.read_count() == 0,
                AccessMode::Write => !self.read_slots.overlaps(slot),
                AccessMode::Exclusive => false,
            }
    }

    pub(crate) fn add(&mut self, Access { mode, slot, .. }: Access) {
        let slots = match mode {
            AccessMode::Read => &mut self.read_slots,
            AccessMode::LoggedRead => &mut self.logged_read_slots,
            AccessMode::Write => &mut self.written_slots,
            AccessMode::Exclusive => return self.is_exclusive = true,
        };
        slots.command_count += 1;
        match slot {
            Some(slot) => slots.known_slots.push(slot),
            None => slots.uses_any_slot = true,
        }
    }
}

impl AccessedSlots {
    fn overlaps(&self, slot: Option<Slot>) -> bool {
        self.uses_any_slot
            || slot.map_or(!self.known_slots.is_empty(), |slot| self.known_slots.contains(&slot))
    }
}

/// Whether a command reads or writes, which decides what may be in flight beside it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AccessMode {
    Read,
    /// A read that goes through the log with the writes, and so keeps its order among them (`logged_reads`).
    LoggedRead,
    Write,
    /// The command must run alone: it concerns the whole node or keyspace, or takes several round trips.
    Exclusive,
}

#[cfg(test)]
mod tests {
    use super::AccessMode::{Exclusive, LoggedRead, Read, Write};
    use super::*;

    #[test]
    fn logged_reads_join_only_writes_of_a_named_slot() {
        let slot = Slot::of_key(b"a");
        let mut reached = AccessSet::default();
        reached.add(LoggedRead.on_slot(slot));
        assert!(reached.allows(Write.on_slot(slot)) && reached.allows(LoggedRead.on_slot(slot)));
        assert!(!reached.allows(Read.on_slot(slot)), "it could return an older value");
        assert!(!reached.allows(Write.into()));
        for first in [Write.into(), Read.on_slot(slot)] {
            reached.clear();
            reached.add(first);
            assert!(!reached.allows(LoggedRead.on_slot(slot)), "{first:?}");
        }
    }

    #[test]
    fn reads_and_writes_of_one_slot_conflict() {
        let [one, other] = [b"a", b"b"].map(|key| Slot::of_key(key));
        let mut reached = AccessSet::default();
        reached.add(Write.on_slot(one));
        assert!(!reached.allows(Read.on_slot(one)) && reached.allows(Read.on_slot(other)));
        assert!(reached.allows(Write.on_slot(one)) && reached.allows(Write.into()));
        assert!(!reached.allows(Read.into()), "it may read what is written");
        reached.add(Read.on_slot(other));
        assert!(!reached.allows(Write.on_slot(other)) && !reached.allows(Exclusive.into()));
        reached.clear();
        reached.add(Read.into());
        assert!(!reached.allows(Write.on_slot(one)) && reached.allows(Read.on_slot(one)));
        reached.clear();
        reached.add(Exclusive.into());
        assert!(reached.is_exclusive() && !reached.allows(Read.on_slot(one)));
    }
}
