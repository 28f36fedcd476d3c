//! What must hold of a lock table between entries.

use sunstar_store::indexes::{Lock, LockKind};
use sunstar_store::slots::SlotTables;

use super::conflicts::{find, placeholder};
use crate::state::transactions::transaction_of;

/// # Panics
/// If the lock table contradicts its records or itself: a bug of ours.
pub(crate) fn check_invariants(tables: &SlotTables) {
    for lock in tables.locks() {
        let record = tables.record_of(lock).unwrap_or_else(|| panic!("no record of {lock:?}"));
        let is_prepared = lock.kind == LockKind::Prepared;
        assert!(is_prepared == (record.expiry() == 0), "only prepared locks never lapse: {lock:?}");
        let holder = transaction_of(record).map(|it| (it.nonce, it.since));
        assert!(
            !is_prepared || holder == Some((lock.owner, lock.rank)),
            "{lock:?} is {holder:?}'s"
        );
        if is_prepared || !lock.kind.is_granted() {
            let all = tables.locks_of(lock.keeper, lock.kind, lock.owner);
            assert!(all.filter(|it| it.keeper == lock.keeper).count() == 1, "twice: {lock:?}");
        }
        if matches!(lock.kind, LockKind::Prepared | LockKind::Pipeline) {
            check_exclusion(tables, lock);
        }
    }
}

/// Locks of different kinds may overlap: a key is reserved while it is locked, and a transaction whose date is ahead of the
/// log sees a pipeline's lease end that much earlier.
fn check_exclusion(tables: &SlotTables, lock: &Lock) {
    let placeholder = placeholder(lock.keeper);
    for &key in lock.keys.iter().filter(|&&key| key != placeholder) {
        let rival = find(tables, key, |it| it.kind == lock.kind && it.owner != lock.owner);
        // A lock on a whole slot meets the placeholder, which stands for no key.
        let rival = rival.filter(|(it, _)| !it.keys.contains(&placeholder));
        assert!(rival.is_none(), "{lock:?} shares a key with {rival:?}");
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::{Slot, SlotSet};
    use sunstar_store::indexes::{KeyLock, LockMode};
    use sunstar_store::table::{Located, Name};
    use sunstar_txn::Transaction;

    use super::*;
    use crate::state::State;

    const SLOT: Slot = Slot::new(5).expect("below the count");

    /// Checks a table of these records: each with its kind, owner, rank, the hash of its key, and its expiry.
    fn check(mode: LockMode, records: &[(LockKind, u64, u64, u64, u64)]) {
        let mut tables = State::new(&SlotSet::full()).tables;
        for &(kind, nonce, rank, hash, expiry) in records {
            let name =
                kind.name(nonce, rank, &[KeyLock::of_key(Located { slot: SLOT, hash }, mode)]);
            let value =
                Transaction { since: 1, nonce, home: SLOT, fence: 0, lease_ms: 1, joins: 0 };
            tables.live_cursor(SLOT, Name::of_record(&name)).put_until(&value.to_bytes(), expiry);
        }
        assert_eq!(tables.locks().count(), records.len());
        check_invariants(&tables);
    }

    #[test]
    fn readers_share_a_key_and_writers_take_their_own() {
        check(
            LockMode::Shared,
            &[(LockKind::Prepared, 1, 1, 8, 0), (LockKind::Prepared, 2, 1, 8, 0)],
        );
        check(
            LockMode::Exclusive,
            &[(LockKind::Prepared, 1, 1, 8, 0), (LockKind::Prepared, 2, 1, 16, 0)],
        );
    }

    #[test]
    #[should_panic(expected = "shares a key")]
    fn two_writers_of_one_key_are_caught() {
        check(
            LockMode::Exclusive,
            &[(LockKind::Prepared, 1, 1, 8, 0), (LockKind::Prepared, 2, 1, 8, 0)],
        );
    }

    #[test]
    #[should_panic(expected = "never lapse")]
    fn a_pipeline_without_a_lease_is_caught() {
        check(LockMode::Exclusive, &[(LockKind::Pipeline, 1, 0, 8, 0)]);
    }

    #[test]
    #[should_panic(expected = "is Some((1, 1))'s")]
    fn a_lock_with_another_age_than_its_transaction_is_caught() {
        check(LockMode::Exclusive, &[(LockKind::Prepared, 1, 2, 8, 0)]);
    }

    #[test]
    #[should_panic(expected = "twice")]
    fn two_places_of_one_ticket_are_caught() {
        check(
            LockMode::Shared,
            &[(LockKind::QueuedLock, 1, 1, 8, 99), (LockKind::QueuedLock, 1, 2, 8, 99)],
        );
    }
}
