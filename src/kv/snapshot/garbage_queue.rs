//! Frees discarded states incrementally.
//!
//! Leaving a group, installing a leader's snapshot or abandoning a snapshot can each discard millions of keys. Freeing
//! them at once takes about 50 ns per separately allocated key, and would block the core.
//!
//! Pages that a snapshot still refers to stay until that snapshot is written or is itself discarded.

use sunstar_store::slots::TableFreeQueue;

use super::restore::Restorer;
use super::writer::Snapshot;
use crate::machine::Machine;
use crate::state::session::SessionList;

/// Discarded tables and sessions that are waiting to be freed.
#[derive(Default)]
pub struct GarbageQueue {
    pub(super) reclaimer: TableFreeQueue,
    /// The sessions to free. Each counts as one key towards the limit on keys freed at a time.
    sessions: SessionList,
}

impl GarbageQueue {
    /// Queues a machine's state to be freed.
    pub fn add_machine(&mut self, machine: Machine) {
        let (tables, sessions) = machine.into_parts();
        self.reclaimer.add_tables(tables);
        self.sessions.extend(sessions.into_list());
    }

    /// Queues a partly restored state to be freed.
    pub fn add_partial_restore(&mut self, restore: Restorer) {
        self.reclaimer.add_tables(restore.state.tables);
        self.sessions.extend(restore.sessions.into_list());
    }

    /// Queues a snapshot's pages and sessions to be freed, unless something else still refers to them.
    pub fn add_snapshot(&mut self, snapshot: Snapshot) {
        self.reclaimer.add_pages(snapshot.table_pages);
        self.sessions.extend(snapshot.sessions);
    }

    /// Frees about `keys_max` keys, or all there are. Returns whether more can be freed now. Keys of dropped slots may stay
    /// for a while, if something else refers to them.
    pub fn free_some_keys(&mut self, keys_max: usize) -> bool {
        let kept = self.sessions.len().saturating_sub(keys_max);
        let left = keys_max - (self.sessions.len() - kept);
        self.sessions.truncate(kept);
        self.reclaimer.free_some(left) || !self.sessions.is_empty()
    }

    /// Returns how many keys are not freed yet. Sessions do not count.
    pub fn key_count(&self) -> usize {
        self.reclaimer.key_count()
    }

    /// Returns whether everything is freed.
    pub fn is_empty(&self) -> bool {
        self.reclaimer.is_empty() && self.sessions.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::{GroupId, Sequence, SlotSet, WallTime};

    use super::*;
    use crate::Operation;

    const GROUP: GroupId = GroupId(1);

    fn machine_with_keys(keys: u64) -> Machine {
        let (mut machine, session) =
            Machine::new(GROUP, &SlotSet::full()).with_session(WallTime(1));
        for key in 1..=keys {
            // Put half of the keys in one slot.
            let name = if key % 2 == 0 { format!("{{t}}{key}") } else { format!("{key}") };
            let operation = Operation::Put { key: name.as_bytes(), value: &[7; 40] };
            machine.begin_batch(session, Sequence(key)).expect("open").apply_op(0, key, operation);
        }
        machine
    }

    /// Frees all that can be freed, asserting that no step exceeds `keys_max`. Returns the number of steps.
    fn free_in_steps(garbage: &mut GarbageQueue, keys_max: usize) -> usize {
        let mut steps = 0;
        loop {
            let before = garbage.key_count();
            let more = garbage.free_some_keys(keys_max);
            // Keys are freed in blocks of eight, so a step may exceed its limit by that many.
            let after = garbage.key_count();
            assert!(before - after <= keys_max + 8, "{before} to {after}");
            steps += 1;
            assert!(steps < 100_000, "ends");
            if !more {
                return steps;
            }
        }
    }

    #[test]
    fn a_state_is_freed_in_steps() {
        let mut garbage = GarbageQueue::default();
        garbage.add_machine(machine_with_keys(20_000));
        assert_eq!(garbage.key_count(), 20_000);
        assert!(free_in_steps(&mut garbage, 1_000) >= 20);
        assert!(garbage.is_empty(), "{} keys left", garbage.key_count());
    }

    #[test]
    fn shared_pages_are_freed_only_after_their_last_user() {
        let mut garbage = GarbageQueue::default();
        let machine = machine_with_keys(5_000);
        let mut snapshot = machine.snapshot();
        snapshot.next_chunk(1_000).expect("there is more");
        garbage.add_machine(machine);
        assert!(!garbage.free_some_keys(1_000), "nothing is its own");
        assert!(garbage.is_empty());
        garbage.add_snapshot(snapshot);
        assert!(garbage.key_count() > 4_000, "{} keys left", garbage.key_count());
        assert!(free_in_steps(&mut garbage, 1_000) > 4);
        assert!(garbage.is_empty(), "{} keys left", garbage.key_count());
    }

    #[test]
    fn a_state_restored_halfway_is_freed_too() {
        let mut snapshot = machine_with_keys(5_000).snapshot();
        let mut restore = Restorer::new(GROUP);
        for _ in 0..10 {
            let chunk = snapshot.next_chunk(10_000).expect("there is more");
            restore.read_chunk(&chunk).expect("as written");
        }
        assert!(restore.restored_bytes() > 100_000);
        let mut garbage = GarbageQueue::default();
        garbage.add_partial_restore(restore);
        assert!(garbage.key_count() > 1_000);
        free_in_steps(&mut garbage, 1_000);
        assert!(garbage.is_empty());
    }
}
