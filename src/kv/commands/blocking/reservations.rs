//! Keys that are locked for a blocked client which cannot be served within the entry that has filled them.
//!
//! The client's command needs other groups, or another key that is locked. No later command takes the element meanwhile, and those
//! behind the client in the line wait until the key is released.

use sunstar_base::Slot;
use sunstar_base::scope::Scope;
use sunstar_store::collection::Kind;
use sunstar_store::indexes::{KeyLock, LockKind, LockMode};
use sunstar_store::table::{Entry, Located};

use crate::calls::keyspace::{DatabaseKey, Keyspace};
use crate::calls::named_keys::of_command;
use crate::locks::conflicts::find;
use crate::locks::leases::{self, LEASE_MS};
use crate::state::waiters::token_of;

/// The rank of a waiter that does not say since when it waits.
pub(super) const YOUNGEST: u64 = u64::MAX;

/// Locks a key of a database for the waiter of this name and rank.
pub(super) fn reserve(
    space: &mut Keyspace<'_>,
    name: &[u8],
    rank: u64,
    DatabaseKey { database, key }: DatabaseKey<'_>,
    mode: LockMode,
) {
    let at = Located::of_key(key);
    let record = LockKind::Reserved.name(owner_of(name), rank, &[KeyLock::of_key(at, mode)]);
    leases::put(space.tables_mut(), at.slot, &record, &[&[database], key].concat(), LEASE_MS);
}

/// Whether a key of a database is reserved for the waiter of this name.
pub(super) fn is_reserved(
    space: &Keyspace<'_>,
    name: &[u8],
    DatabaseKey { database, key }: DatabaseKey<'_>,
) -> bool {
    let tables = space.tables();
    tables
        .locks_of(Slot::of_key(key), LockKind::Reserved, owner_of(name))
        .filter_map(|lock| tables.record_of(lock))
        .any(|record| record.value().split_first() == Some((&database, key)))
}

/// Whether the key is reserved exclusively for some waiter.
pub(super) fn is_taken(space: &Keyspace<'_>, key: &[u8]) -> bool {
    let (tables, lock) =
        (space.tables(), || KeyLock::of_key(Located::of_key(key), LockMode::Shared));
    tables.has_locks() && find(tables, lock(), |it| it.kind == LockKind::Reserved).is_some()
}

/// Lets a waiter's command use the keys that are reserved for it, and returns their slots.
pub(super) fn enter(space: &mut Keyspace<'_>, name: &[u8], command: &[&[u8]]) -> Vec<Slot> {
    let mut keys = Vec::new();
    if space.tables().has_locks() {
        of_command(command, &mut keys);
    }
    let own = |key: KeyLock| {
        leases::owned(space.tables(), key.slot()?, LockKind::Reserved, owner_of(name))
    };
    let (slots, ranks): (Vec<_>, Vec<_>) =
        keys.into_iter().filter_map(own).map(|it| (it.keeper, it.rank)).unzip();
    space.usage.locker.seniority = ranks.first().copied();
    space.usage.may_get_reservation = space.rules().waiter_awaits_one_lock();
    slots
}

/// Passes what is reserved for a waiter in these slots on to the next ones.
pub(super) fn release(
    space: &mut Keyspace<'_>,
    name: &[u8],
    slots: impl IntoIterator<Item = Slot>,
) {
    for slot in slots {
        while let Some(lock) =
            leases::owned(space.tables(), slot, LockKind::Reserved, owner_of(name))
        {
            let value =
                space.tables().record_of(lock).map(|it| it.value().to_vec()).unwrap_or_default();
            let (record, has_stopped_line) =
                (lock.name.clone(), lock.keys.iter().any(|it| it.is_exclusive()));
            leases::remove(space.tables_mut(), slot, &record);
            let Some((&database, key)) = value.split_first().filter(|_| has_stopped_line) else {
                continue;
            };
            space.within(slot, Scope::of(database), |space| {
                // Only a stream has waiters to tell that it is gone.
                let kind = space.entry(key).and_then(Entry::kind).unwrap_or(Kind::Stream);
                space.note_created(key, kind);
            });
        }
    }
}

/// The owner of a waiter's reservations. The IDs of one client's watchers, and of the pop that follows, differ only after a slash.
pub(super) fn owner_of(name: &[u8]) -> u64 {
    token_of(name.split(|&byte| byte == b'/').next().unwrap_or(name))
}
