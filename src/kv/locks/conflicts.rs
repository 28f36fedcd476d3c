//! Whether a command or a transaction may use or lock a key now.

use std::ops::RangeInclusive;

use sunstar_base::Slot;
use sunstar_store::indexes::{KeyLock, Lock, LockKind, LockMode};
use sunstar_store::slots::SlotTables;
use sunstar_store::table::{Located, Name};

use crate::planted::{PlantedBug, is_planted};

/// The command or transaction that uses keys. The default is a command that has no locks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Locker {
    /// The owner named in its own locks, which do not stop it.
    pub(crate) owner: Option<u64>,
    /// Keys that are reserved for blocked clients of this rank or a later one do not stop it either.
    pub(crate) seniority: Option<u64>,
}

/// The lock, or the place in the queue, that keeps a caller from a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Conflict {
    pub(crate) key: KeyLock,
    /// The owner of the lock, or 0 for a place in the queue or a lock on a whole slot.
    pub(crate) owner: u64,
    /// Only a transaction that began before this may keep its locks while it waits.
    pub(crate) since: u64,
}

impl Locker {
    /// The lock that keeps this locker from using a key.
    #[inline]
    pub(crate) fn blocker(self, tables: &SlotTables, key: KeyLock) -> Option<Conflict> {
        let found = find(tables, key, |lock| match lock.kind {
            LockKind::Reserved => self.seniority.is_none_or(|own| lock.rank < own),
            kind => kind.is_granted() && Some(lock.owner) != self.owner,
        });
        found.map(|(lock, key)| Conflict::of(lock, key))
    }
}

impl Conflict {
    pub(crate) const fn of(lock: &Lock, key: KeyLock) -> Self {
        let (owner, since) = match lock.kind {
            LockKind::Prepared => (lock.owner, lock.rank),
            LockKind::Pipeline => (lock.owner, u64::MAX),
            LockKind::Reserved => (lock.owner, 0),
            LockKind::QueuedCommand | LockKind::QueuedLock => (0, 0),
        };
        Self { key, owner, since }
    }

    /// The conflict with a lock on the whole slot. Any key can stand for it, and one that nobody has keeps nobody else waiting.
    pub(crate) fn with_locked_slot(slot: Slot) -> Self {
        let key = KeyLock::of_key(Located { slot, hash: 0 }, LockMode::Exclusive);
        Self { key, owner: 0, since: 0 }
    }
}

/// The key that stands in the lock of a prepared transaction which has used none.
pub(crate) fn placeholder(slot: Slot) -> KeyLock {
    KeyLock::of_key(Located { slot, hash: 0 }, LockMode::Shared)
}

/// The first lock that `counts` and conflicts with `key`, and the part of `key` that it has.
#[inline]
pub(crate) fn find<'a>(
    tables: &'a SlotTables,
    key: KeyLock,
    counts: impl Fn(&Lock) -> bool,
) -> Option<(&'a Lock, KeyLock)> {
    let conflict =
        |lock: &'a Lock| Some((lock, counts(lock).then(|| key.conflict_with(&lock.keys))??));
    match key.slot() {
        Some(slot) => {
            tables.locks_against(slot, LockMode::of(!key.is_exclusive())).find_map(conflict)
        }
        None => tables.locks().find_map(conflict),
    }
}

/// The first lock that `counts` and has a key in these slots.
pub(crate) fn conflict_in(
    tables: &SlotTables,
    slots: &RangeInclusive<Slot>,
    counts: impl Fn(&Lock) -> bool,
) -> Option<Conflict> {
    tables.locks().filter(|lock| counts(lock)).find_map(|lock| {
        let key =
            lock.keys.iter().find(|key| key.slot().is_none_or(|slot| slots.contains(&slot)))?;
        Some(Conflict::of(lock, key.exclusive()))
    })
}

/// The lock that using a key needs. A key that is due, or has a field that is, counts as written, because those who have
/// locked it still see it.
#[inline]
pub(crate) fn needed(tables: &SlotTables, at: Located, name: Name<'_>, mode: LockMode) -> KeyLock {
    let key = KeyLock::of_key(at, mode);
    let is_due = || tables.has_due_part(at.slot, name);
    if mode == LockMode::Shared && tables.locks_on(at.slot).next().is_some() && is_due() {
        key.exclusive()
    } else {
        key
    }
}

/// Whether a native operation may use its key, whose slot is served.
#[inline]
pub(crate) fn is_open(tables: &SlotTables, at: Located, key: &[u8], mode: LockMode) -> bool {
    !tables.has_locks() || !is_locked(tables, at, key, mode)
}

#[inline(never)]
fn is_locked(tables: &SlotTables, at: Located, key: &[u8], mode: LockMode) -> bool {
    let name = Name::of_key(key);
    Locker::default().blocker(tables, needed(tables, at, name, mode)).is_some()
        && !(is_planted(PlantedBug::AbsentKeyUnlocked) && tables.live_at(at, name).is_none())
}

/// Whether a transaction may be about to create or remove a key of the slot.
pub(crate) fn has_prepared_writes(tables: &SlotTables, slot: Slot) -> bool {
    let all = KeyLock::of_slot(slot, LockMode::Shared);
    tables.has_locks() && find(tables, all, |lock| lock.kind == LockKind::Prepared).is_some()
}
