//! Lock conflict checks for commands and transactions.

use std::ops::{Range, RangeInclusive};

use sunstar_base::Slot;
use sunstar_store::indexes::{KeyLock, Lock, LockKind, LockMode};
use sunstar_store::slots::SlotTables;
use sunstar_store::table::{Location, Name};

use super::leases::awaits_renewal;

/// A command or transaction whose keys are checked against locks. The default is a command that holds no locks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LockRequester {
    /// The locker's owner ID. Locks with this owner do not block it.
    pub(crate) owner_id: Option<u64>,
    /// The requester's priority; lower wins. A key reserved for a waiter blocks it only if that waiter's value is lower.
    pub(crate) priority: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Conflict {
    pub(crate) key: KeyLock,
    /// The owner of the lock, or 0 for a queue entry or a lock on a whole slot.
    pub(crate) owner: u64,
    /// The lock holder's start time. Only an older transaction may keep its own locks while it waits.
    pub(crate) holder_start_time: u64,
}

impl LockRequester {
    /// Returns the lock, if any, that prevents this command or transaction from using `key`.
    #[inline]
    pub(crate) fn conflicting_lock(self, tables: &SlotTables, key: KeyLock) -> Option<Conflict> {
        let found = find_conflicting_lock(tables, key, |lock| match lock.kind {
            LockKind::Reserved => self.priority.is_none_or(|priority| lock.age_order < priority),
            kind => kind.is_granted() && Some(lock.owner) != self.owner_id,
        });
        found.map(|(lock, key)| Conflict::from_lock(lock, key))
    }
}

impl Conflict {
    pub(crate) const fn from_lock(lock: &Lock, key: KeyLock) -> Self {
        let (owner, holder_start_time) = match lock.kind {
            LockKind::Prepared => (lock.owner, lock.age_order),
            LockKind::Pipeline => (lock.owner, u64::MAX),
            LockKind::Reserved => (lock.owner, 0),
            LockKind::QueuedCommand | LockKind::QueuedLock => (0, 0),
        };
        Self { key, owner, holder_start_time }
    }

    /// Creates the conflict with a lock on the whole slot. It uses a dummy key, so that queueing for it blocks no other
    /// key.
    pub(crate) fn with_locked_slot(slot: Slot) -> Self {
        let key = KeyLock::of_key(Location { slot, hash: 0 }, LockMode::Exclusive);
        Self { key, owner: 0, holder_start_time: 0 }
    }
}

/// Returns the dummy key locked by a prepared transaction that has used no keys.
pub(crate) fn dummy_key_lock(slot: Slot) -> KeyLock {
    KeyLock::of_key(Location { slot, hash: 0 }, LockMode::Shared)
}

/// Returns the first lock that passes the filter `counts` and conflicts with `key`, and where the two overlap.
#[inline]
pub(crate) fn find_conflicting_lock<'a>(
    tables: &'a SlotTables,
    key: KeyLock,
    counts: impl Fn(&Lock) -> bool,
) -> Option<(&'a Lock, KeyLock)> {
    let conflict =
        |lock: &'a Lock| Some((lock, counts(lock).then(|| key.conflict_with(&lock.keys))??));
    match key.slot() {
        Some(slot) => {
            tables.conflicting_locks(slot, LockMode::new(!key.is_exclusive())).find_map(conflict)
        }
        None => tables.locks().find_map(conflict),
    }
}

/// Finds the first lock on a key in `slots` for which `counts` returns true, and returns it as a conflict.
pub(crate) fn conflict_in_slots(
    tables: &SlotTables,
    slots: &RangeInclusive<Slot>,
    counts: impl Fn(&Lock) -> bool,
) -> Option<Conflict> {
    tables.locks().filter(|lock| counts(lock)).find_map(|lock| {
        let key =
            lock.keys.iter().find(|key| key.slot().is_none_or(|slot| slots.contains(&slot)))?;
        Some(Conflict::from_lock(lock, key.to_exclusive()))
    })
}

/// Returns the lock required to access a key. Reading an expired key or field counts as a write and needs an exclusive
/// lock, because the current lock holders still see the value from before the expiry.
#[inline]
pub(crate) fn required_lock(
    tables: &SlotTables,
    at: Location,
    name: Name<'_>,
    mode: LockMode,
) -> KeyLock {
    let key = KeyLock::of_key(at, mode);
    let is_due = || tables.has_expired_data(at.slot, name);
    let slot_has_locks = || tables.locks_on(at.slot).next().is_some();
    if mode == LockMode::Shared && slot_has_locks() && is_due() { key.to_exclusive() } else { key }
}

/// Returns whether no lock keeps a native-protocol operation from using `key`. The group must serve the key's slot.
#[inline]
pub(crate) fn is_unlocked(tables: &SlotTables, at: Location, key: &[u8], mode: LockMode) -> bool {
    !tables.has_locks() || !is_locked(tables, at, key, mode)
}

#[inline(never)]
fn is_locked(tables: &SlotTables, at: Location, key: &[u8], mode: LockMode) -> bool {
    let name = Name::of_user_key(key);
    let required = required_lock(tables, at, name, mode);
    LockRequester::default().conflicting_lock(tables, required).is_some()
}

/// Returns the numbers of the consecutive slots from `first` that this group serves and that have no prepared writes.
pub(crate) fn readable_run(tables: &SlotTables, first: Slot) -> Range<u16> {
    let run = tables.owned_and_unlocked_run(first);
    if !tables.has_locks() {
        return run;
    }
    let locked =
        tables.slots_with_locks().chain([first]).filter(|slot| run.contains(&slot.number()));
    let end = locked.filter(|&slot| has_prepared_writes(tables, slot)).min();
    run.start..end.map_or(run.end, Slot::number)
}

/// Returns whether a transaction, or a waiter that has yet to renew, may be about to create or remove a key of the slot.
fn has_prepared_writes(tables: &SlotTables, slot: Slot) -> bool {
    let all = KeyLock::of_whole_slot(slot, LockMode::Shared);
    let may_write = |lock: &Lock| match lock.kind {
        LockKind::Reserved => awaits_renewal(tables, lock.age_order),
        kind => kind == LockKind::Prepared,
    };
    tables.has_locks() && find_conflicting_lock(tables, all, may_write).is_some()
}
