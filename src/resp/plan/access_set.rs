//! Which of a connection's commands may be in flight together.
//!
//! A group's log orders writes and logged reads. Other reads bypass it, so they cannot be in flight together with a
//! logged command on their slot.
//!
//! This module checks conflicts within a slot. `connection/pipeline_batch.rs` keeps the order between slots.

use sunstar_base::Slot;

/// Which slot a command uses, and whether it reads or writes there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SlotAccess {
    pub(crate) mode: AccessMode,
    /// The slot of the command's keys; `None` if it may use keys of any slots.
    pub(crate) slot: Option<Slot>,
    /// The slot that the command is sent to, or `None` if it does not start as a single request. A Raft group can keep
    /// pipelined commands in order only if each is a single request.
    pub(crate) destination_slot: Option<Slot>,
}

impl From<AccessMode> for SlotAccess {
    fn from(mode: AccessMode) -> Self {
        Self { mode, slot: None, destination_slot: None }
    }
}

impl AccessMode {
    /// Returns the access of a command that uses only keys of this slot.
    pub(crate) const fn on_slot(self, slot: Slot) -> SlotAccess {
        SlotAccess { mode: self, slot: Some(slot), destination_slot: Some(slot) }
    }

    /// Describes a command that may use any slot in this mode, and is sent to the group that owns slot `target`.
    pub(crate) const fn all_slots_access_sent_to(self, target: Slot) -> SlotAccess {
        SlotAccess { mode: self, slot: None, destination_slot: Some(target) }
    }
}

/// The slots that a connection's commands in flight read and write.
#[derive(Debug, Default)]
pub(crate) struct AccessSet {
    read_slots: AccessedSlots,
    slots_read_via_log: AccessedSlots,
    written_slots: AccessedSlots,
    /// Whether a command that must run alone is in flight.
    has_exclusive_command: bool,
}

/// The slots used by one kind of in-flight commands, such as writes. A slot is listed once per command using it.
#[derive(Debug, Default)]
struct AccessedSlots {
    /// The number of commands.
    command_count: usize,
    known_slots: Vec<Slot>,
    may_use_all_slots: bool,
}

impl AccessSet {
    pub(crate) fn clear(&mut self) {
        for slots in [&mut self.read_slots, &mut self.slots_read_via_log, &mut self.written_slots] {
            slots.known_slots.clear();
            (slots.command_count, slots.may_use_all_slots) = (0, false);
        }
        self.has_exclusive_command = false;
    }

    pub(crate) const fn has_exclusive_command(&self) -> bool {
        self.has_exclusive_command
    }

    pub(crate) const fn command_count(&self, mode: AccessMode) -> usize {
        match mode {
            AccessMode::Read => self.read_slots.command_count,
            AccessMode::ReadViaLog => self.slots_read_via_log.command_count,
            AccessMode::Write => self.written_slots.command_count,
            AccessMode::Exclusive => 0,
        }
    }

    /// Returns the number of reads and writes in the set. A command that must run alone is not counted.
    pub(crate) const fn len(&self) -> usize {
        self.read_count() + self.written_slots.command_count
    }

    /// Returns the number of reads, logged or not.
    pub(crate) const fn read_count(&self) -> usize {
        self.read_slots.command_count + self.slots_read_via_log.command_count
    }

    /// Whether any command reads `slot`, through the log or not.
    pub(crate) fn is_slot_read(&self, slot: Option<Slot>) -> bool {
        self.read_slots.overlaps(slot) || self.slots_read_via_log.overlaps(slot)
    }

    /// Whether a command with this slot and read/write mode conflicts with none of the commands in flight.
    #[inline]
    pub(crate) fn allows(&self, SlotAccess { mode, slot, .. }: SlotAccess) -> bool {
        !self.has_exclusive_command
            && match mode {
                AccessMode::Read => {
                    !self.written_slots.overlaps(slot) && !self.slots_read_via_log.overlaps(slot)
                }
                // This read is ordered after writes by its place in the log. That fails for a write whose slots are
                // unknown, which may span several log entries.
                AccessMode::ReadViaLog => {
                    !self.read_slots.overlaps(slot) && !self.written_slots.may_use_all_slots
                }
                AccessMode::Write if slot.is_none() => self.read_count() == 0,
                AccessMode::Write => !self.read_slots.overlaps(slot),
                AccessMode::Exclusive => false,
            }
    }

    pub(crate) fn add(&mut self, SlotAccess { mode, slot, .. }: SlotAccess) {
        let slots = match mode {
            AccessMode::Read => &mut self.read_slots,
            AccessMode::ReadViaLog => &mut self.slots_read_via_log,
            AccessMode::Write => &mut self.written_slots,
            AccessMode::Exclusive => return self.has_exclusive_command = true,
        };
        slots.command_count += 1;
        match slot {
            Some(slot) => slots.known_slots.push(slot),
            None => slots.may_use_all_slots = true,
        }
    }
}

impl AccessedSlots {
    fn overlaps(&self, slot: Option<Slot>) -> bool {
        self.may_use_all_slots
            || slot.map_or(!self.known_slots.is_empty(), |slot| self.known_slots.contains(&slot))
    }
}

/// Whether a command reads or writes, which decides what may be in flight beside it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AccessMode {
    Read,
    /// A read that goes through the log with the writes, and so keeps its order among them (`connection/logged_reads.rs`).
    ReadViaLog,
    Write,
    /// The command must run alone: it concerns the whole node or keyspace, or takes several round trips.
    Exclusive,
}

#[cfg(test)]
mod tests {
    use super::AccessMode::{Exclusive, Read, ReadViaLog, Write};
    use super::*;

    #[test]
    fn reads_via_the_log_overlap_only_writes_with_a_known_slot() {
        let slot = Slot::of_key(b"a");
        let mut reached = AccessSet::default();
        reached.add(ReadViaLog.on_slot(slot));
        assert!(reached.allows(Write.on_slot(slot)) && reached.allows(ReadViaLog.on_slot(slot)));
        assert!(!reached.allows(Read.on_slot(slot)), "it could return an older value");
        assert!(!reached.allows(Write.into()));
        for first in [Write.into(), Read.on_slot(slot)] {
            reached.clear();
            reached.add(first);
            assert!(!reached.allows(ReadViaLog.on_slot(slot)), "{first:?}");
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
        assert!(reached.has_exclusive_command() && !reached.allows(Read.on_slot(one)));
    }
}
