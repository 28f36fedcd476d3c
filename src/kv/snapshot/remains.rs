//! States that are of no use any more, freed in steps.
//!
//! A replica that leaves its group, one that is sent its leader's state, a snapshot given up halfway: each
//! leaves a state of millions of keys behind. To free it in one go takes some 50 ns for each key whose storage
//! is its own, during which the core would do nothing else.
//!
//! Pages that a snapshot still refers to stay. The snapshot releases them as it is written out, or comes
//! here in its turn.

use sunstar_store::slots::Reclaimer;

use super::restore::Restore;
use super::writer::Snapshot;
use crate::machine::Machine;
use crate::state::session::SessionList;

/// What is left of states that are of no use any more.
#[derive(Default)]
pub struct Remains {
    pub(super) reclaimer: Reclaimer,
    /// The sessions to free. Each counts as a key.
    sessions: SessionList,
}

impl Remains {
    /// Queues a machine's state to be freed.
    pub fn add_machine(&mut self, machine: Machine) {
        let (tables, sessions) = machine.into_parts();
        self.reclaimer.add_tables(tables);
        self.sessions.extend(sessions.into_list());
    }

    /// Queues a partly restored state to be freed.
    pub fn add_restore(&mut self, restore: Restore) {
        self.reclaimer.add_tables(restore.state.tables);
        self.sessions.extend(restore.sessions.into_list());
    }

    /// Queues a snapshot's pages and sessions to be freed, unless something else still refers to them.
    pub fn add_snapshot(&mut self, snapshot: Snapshot) {
        self.reclaimer.add_pages(snapshot.pages);
        self.sessions.extend(snapshot.sessions);
    }

    /// Frees about `keys_max` keys, or all there are. Returns whether more can be freed now. Keys of dropped slots may stay
    /// for a while, if something else refers to them.
    pub fn free(&mut self, keys_max: usize) -> bool {
        let kept = self.sessions.len().saturating_sub(keys_max);
        let left = keys_max - (self.sessions.len() - kept);
        self.sessions.truncate(kept);
        self.reclaimer.free(left) || !self.sessions.is_empty()
    }

    /// How many keys are not freed yet. Sessions do not count.
    pub fn keys(&self) -> usize {
        self.reclaimer.keys()
    }

    /// Whether everything is freed.
    pub fn is_empty(&self) -> bool {
        self.reclaimer.is_empty() && self.sessions.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::{GroupId, Index, Sequence, SlotSet, Term, WallTime};

    use super::*;
    use crate::{Command, Operation, Place};

    const GROUP: GroupId = GroupId(1);

    fn machine(keys: u64) -> Machine {
        let mut machine = Machine::new(GROUP, &SlotSet::full());
        let (index, position) = (Index(1), 0);
        machine.begin_entry(index, Term(1), WallTime(1));
        let session = machine.open_session(0).expect("there is room");
        for key in 1..=keys {
            // Half of them in one slot.
            let name = if key % 2 == 0 { format!("{{t}}{key}") } else { format!("{key}") };
            let operation = Operation::Put { key: name.as_bytes(), value: &[7; 40] };
            let mut batch = machine.begin_batch(session, Sequence(key)).expect("open");
            let command = Command { sequence: Sequence(key), operation };
            batch.apply(Place { index, position }, Some(command));
        }
        machine
    }

    /// Frees until no more can be; asserts that no step takes more than it may.
    fn free(remains: &mut Remains, keys_max: usize) -> usize {
        let mut steps = 0;
        loop {
            let before = remains.keys();
            let more = remains.free(keys_max);
            // A block of eight keys is freed as a whole or not.
            assert!(before - remains.keys() <= keys_max + 8, "{before} to {}", remains.keys());
            steps += 1;
            assert!(steps < 100_000, "ends");
            if !more {
                return steps;
            }
        }
    }

    #[test]
    fn a_state_is_freed_in_steps() {
        let mut remains = Remains::default();
        remains.add_machine(machine(20_000));
        assert_eq!(remains.keys(), 20_000);
        assert!(free(&mut remains, 1_000) >= 20);
        assert!(remains.is_empty(), "{} keys left", remains.keys());
    }

    #[test]
    fn what_others_hold_is_left_alone_and_freed_when_they_are_done() {
        let mut remains = Remains::default();
        let machine = machine(5_000);
        let mut snapshot = machine.snapshot();
        snapshot.next_chunk(1_000).expect("there is more");
        remains.add_machine(machine);
        assert!(!remains.free(1_000), "nothing is its own");
        assert!(remains.is_empty());
        remains.add_snapshot(snapshot);
        assert!(remains.keys() > 4_000, "{} keys left", remains.keys());
        assert!(free(&mut remains, 1_000) > 4);
        assert!(remains.is_empty(), "{} keys left", remains.keys());
    }

    #[test]
    fn a_state_restored_halfway_is_freed_too() {
        let mut snapshot = machine(5_000).snapshot();
        let mut restore = Restore::new(GROUP);
        for _ in 0..10 {
            let chunk = snapshot.next_chunk(10_000).expect("there is more");
            restore.chunk(&chunk).expect("as written");
        }
        assert!(restore.bytes() > 100_000);
        let mut remains = Remains::default();
        remains.add_restore(restore);
        assert!(remains.keys() > 1_000);
        free(&mut remains, 1_000);
        assert!(remains.is_empty());
    }
}
