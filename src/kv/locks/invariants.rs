//! The invariants of the lock table between log entries.

use sunstar_store::indexes::{Lock, LockKind};
use sunstar_store::slots::SlotTables;

use super::conflicts::{dummy_key_lock, find_conflicting_lock};
use crate::state::transactions::transaction_of;

/// Checks that the lock table is consistent with itself and with its records.
///
/// # Panics
/// If it is not, which is a bug.
pub(crate) fn check_invariants(tables: &SlotTables) {
    for lock in tables.locks() {
        let record = tables.lock_record(lock).unwrap_or_else(|| panic!("no record of {lock:?}"));
        let is_prepared = lock.kind == LockKind::Prepared;
        assert!(is_prepared == (record.expiry() == 0), "only prepared locks never lapse: {lock:?}");
        let holder = transaction_of(record).map(|it| (it.nonce, it.since));
        let matches_record = holder == Some((lock.owner, lock.age_order));
        assert!(!is_prepared || matches_record, "{lock:?} is {holder:?}'s");
        if is_prepared || !lock.kind.is_granted() {
            let all = tables.locks_of(lock.stored_in_slot, lock.kind, lock.owner);
            let count = all.filter(|it| it.stored_in_slot == lock.stored_in_slot).count();
            assert!(count == 1, "twice: {lock:?}");
        }
        if matches!(lock.kind, LockKind::Prepared | LockKind::Pipeline) {
            assert_no_conflicts(tables, lock);
        }
    }
}

/// Asserts that no other lock of the same kind conflicts with `lock`. Locks of different kinds may share a key: a
/// locked key can also be reserved for a blocked client, and a transaction whose timestamp is ahead of the log may lock
/// a key because a pipeline's lock on it already looks expired.
fn assert_no_conflicts(tables: &SlotTables, lock: &Lock) {
    let placeholder = dummy_key_lock(lock.stored_in_slot);
    for &key in lock.keys.iter().filter(|&&key| key != placeholder) {
        let conflict =
            find_conflicting_lock(tables, key, |it| it.kind == lock.kind && it.owner != lock.owner);
        // A transaction without keys locks a dummy key. Overlapping that with a whole-slot lock is no real conflict.
        let conflict = conflict.filter(|(it, _)| !it.keys.contains(&placeholder));
        assert!(conflict.is_none(), "{lock:?} shares a key with {conflict:?}");
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::{Slot, SlotSet};
    use sunstar_store::indexes::{KeyLock, LockMode};
    use sunstar_store::table::{Location, Name};
    use sunstar_txn::Transaction;

    use self::LockKind::{Pipeline, Prepared, QueuedLock};
    use self::LockMode::{Exclusive, Shared};
    use super::*;
    use crate::state::State;

    const SLOT: Slot = Slot::new(5).expect("below the count");

    /// Checks the invariants of a lock table built from `records`: tuples of kind, owner, rank, key hash and expiry.
    fn check_lock_records(mode: LockMode, records: &[(LockKind, u64, u64, u64, u64)]) {
        let mut tables = State::new(&SlotSet::full()).tables;
        for &(kind, nonce, rank, hash, expiry) in records {
            let name =
                kind.name(nonce, rank, &[KeyLock::of_key(Location { slot: SLOT, hash }, mode)]);
            let value =
                Transaction { since: 1, nonce, home: SLOT, fence: 0, lease_ms: 1, joins: 0 };
            let record = Name::of_internal_record(&name);
            tables.live_key_cursor(SLOT, record).put_with_expiry(&value.to_bytes(), expiry);
        }
        assert_eq!(tables.locks().count(), records.len());
        check_invariants(&tables);
    }

    #[test]
    fn shared_locks_may_overlap_and_disjoint_writers_pass() {
        check_lock_records(Shared, &[(Prepared, 1, 1, 8, 0), (Prepared, 2, 1, 8, 0)]);
        check_lock_records(Exclusive, &[(Prepared, 1, 1, 8, 0), (Prepared, 2, 1, 16, 0)]);
    }

    #[test]
    #[should_panic(expected = "shares a key")]
    fn two_writers_of_one_key_are_caught() {
        check_lock_records(Exclusive, &[(Prepared, 1, 1, 8, 0), (Prepared, 2, 1, 8, 0)]);
    }

    #[test]
    #[should_panic(expected = "never lapse")]
    fn a_pipeline_without_a_lease_is_caught() {
        check_lock_records(Exclusive, &[(Pipeline, 1, 0, 8, 0)]);
    }

    #[test]
    #[should_panic(expected = "is Some((1, 1))'s")]
    fn a_lock_with_another_age_than_its_transaction_is_caught() {
        check_lock_records(Exclusive, &[(Prepared, 1, 2, 8, 0)]);
    }

    #[test]
    #[should_panic(expected = "twice")]
    fn duplicate_queue_entries_of_one_ticket_are_caught() {
        check_lock_records(Shared, &[(QueuedLock, 1, 1, 8, 99), (QueuedLock, 1, 2, 8, 99)]);
    }
}
