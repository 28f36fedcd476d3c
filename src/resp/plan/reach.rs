//! Which of a connection's commands may be in flight together.
//!
//! A group's log orders writes and logged reads. Other reads bypass it, so they cannot share a burst with a
//! logged command on their slot.
//!
//! This module checks conflicts within a slot. `connection/burst.rs` keeps the order between slots.

use sunstar_base::Slot;

use crate::planted::{PlantedBug, is_planted};

/// Which slot a command uses, and whether it reads or writes there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reach {
    pub(crate) way: Way,
    /// The slot of the command's keys; `None` if it may use keys of any slots.
    pub(crate) slot: Option<Slot>,
    /// The slot that the command is sent to, if it begins with a single call. Only such a command can be in a chain.
    pub(crate) target: Option<Slot>,
}

impl From<Way> for Reach {
    fn from(way: Way) -> Self {
        Self { way, slot: None, target: None }
    }
}

impl Way {
    /// The reach of a command that uses only keys of this slot.
    pub(crate) const fn on(self, slot: Slot) -> Reach {
        Reach { way: self, slot: Some(slot), target: Some(slot) }
    }

    /// The reach of a command that may use keys of any slots, and is sent to the group of `target`.
    pub(crate) const fn at(self, target: Slot) -> Reach {
        Reach { way: self, slot: None, target: Some(target) }
    }
}

/// The slots that the commands of a burst read and write.
#[derive(Debug, Default)]
pub(crate) struct Reached {
    read: Slots,
    logged: Slots,
    written: Slots,
    /// The burst has an exclusive command, which no other may join.
    is_exclusive: bool,
}

/// The slots of a burst's commands of one kind: one entry for each command that names its slot.
#[derive(Debug, Default)]
struct Slots {
    /// The number of commands.
    count: usize,
    named: Vec<Slot>,
    /// One of the commands may use any slot.
    any: bool,
}

impl Reached {
    pub(crate) fn clear(&mut self) {
        for slots in [&mut self.read, &mut self.logged, &mut self.written] {
            slots.named.clear();
            (slots.count, slots.any) = (0, false);
        }
        self.is_exclusive = false;
    }

    pub(crate) const fn is_exclusive(&self) -> bool {
        self.is_exclusive
    }

    /// How many of the burst's commands are of this kind.
    pub(crate) const fn count(&self, way: Way) -> usize {
        match way {
            Way::Read => self.read.count,
            Way::LoggedRead => self.logged.count,
            Way::Write => self.written.count,
            Way::Exclusive => 0,
        }
    }

    /// The number of commands in the burst, not counting an exclusive one.
    pub(crate) const fn len(&self) -> usize {
        self.reads() + self.written.count
    }

    /// How many of the burst's commands read, in the log or not.
    pub(crate) const fn reads(&self) -> usize {
        self.read.count + self.logged.count
    }

    /// Whether one of the burst's commands reads `slot`, in the log or not.
    pub(crate) fn is_read(&self, slot: Option<Slot>) -> bool {
        self.read.meets(slot) || self.logged.meets(slot)
    }

    /// Whether a command with this reach may join the burst.
    pub(crate) fn takes(&self, Reach { way, slot, .. }: Reach) -> bool {
        !self.is_exclusive
            && match way {
                Way::Read if is_planted(PlantedBug::ReadOvertakesWrite) => true,
                Way::Read => !self.written.meets(slot) && !self.logged.meets(slot),
                // A write of unnamed slots may take several steps, and has no single place in a log.
                Way::LoggedRead => !self.read.meets(slot) && !self.written.any,
                Way::Write if slot.is_none() => self.reads() == 0,
                Way::Write => !self.read.meets(slot),
                Way::Exclusive => false,
            }
    }

    pub(crate) fn add(&mut self, Reach { way, slot, .. }: Reach) {
        let slots = match way {
            Way::Read => &mut self.read,
            Way::LoggedRead => &mut self.logged,
            Way::Write => &mut self.written,
            Way::Exclusive => return self.is_exclusive = true,
        };
        slots.count += 1;
        match slot {
            Some(slot) => slots.named.push(slot),
            None => slots.any = true,
        }
    }
}

impl Slots {
    fn meets(&self, slot: Option<Slot>) -> bool {
        self.any || slot.map_or(!self.named.is_empty(), |slot| self.named.contains(&slot))
    }
}

/// Whether a command reads or writes, which decides what may be in flight beside it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    Read,
    /// A read that travels with the writes, and so keeps its place among them (`logged_reads`).
    LoggedRead,
    Write,
    /// The command is alone in its burst: it concerns the whole node or keyspace, or takes several rounds.
    Exclusive,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logged_reads_go_with_writes_of_a_named_slot_only() {
        let slot = Slot::of_key(b"a");
        let mut reached = Reached::default();
        reached.add(Way::LoggedRead.on(slot));
        assert!(reached.takes(Way::Write.on(slot)) && reached.takes(Way::LoggedRead.on(slot)));
        assert!(!reached.takes(Way::Read.on(slot)), "it could return an older value");
        assert!(!reached.takes(Way::Write.into()));
        for first in [Way::Write.into(), Way::Read.on(slot)] {
            reached.clear();
            reached.add(first);
            assert!(!reached.takes(Way::LoggedRead.on(slot)), "{first:?}");
        }
    }

    #[test]
    fn reads_and_writes_of_one_slot_do_not_go_together() {
        let [one, other] = [b"a", b"b"].map(|key| Slot::of_key(key));
        let mut reached = Reached::default();
        reached.add(Way::Write.on(one));
        assert!(!reached.takes(Way::Read.on(one)) && reached.takes(Way::Read.on(other)));
        assert!(reached.takes(Way::Write.on(one)) && reached.takes(Way::Write.into()));
        assert!(!reached.takes(Way::Read.into()), "it may read what is written");
        reached.add(Way::Read.on(other));
        assert!(!reached.takes(Way::Write.on(other)) && !reached.takes(Way::Exclusive.into()));
        reached.clear();
        reached.add(Way::Read.into());
        assert!(!reached.takes(Way::Write.on(one)) && reached.takes(Way::Read.on(one)));
        reached.clear();
        reached.add(Way::Exclusive.into());
        assert!(reached.is_exclusive() && !reached.takes(Way::Read.on(one)));
    }
}
