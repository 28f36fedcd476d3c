//! Reserves a key for a blocked client that cannot be served in the log entry that pushed to the key.
//!
//! The client's command needs other groups, or another key that is locked. No later command takes the element
//! meanwhile, and the clients queued behind it wait until the key is released.

use sunstar_base::Slot;
use sunstar_base::scope::Scope;
use sunstar_store::collection::Kind;
use sunstar_store::indexes::{KeyLock, LockKind, LockMode};
use sunstar_store::table::{Entry, Location};

use crate::calls::Keyspace;
use crate::calls::keyspace::DatabaseKey;
use crate::calls::named_keys::collect_command_locks;
use crate::locks::conflicts::find_conflicting_lock;
use crate::locks::leases::{self, LEASE_MS};
use crate::state::waiters::wakeup_token;

/// The lowest lock priority, for a waiter whose start time is unknown.
pub(super) const LOWEST_PRIORITY: u64 = u64::MAX;

/// Locks a key for the blocked client `name`, so that no other command takes its element. `rank`: the lock's priority.
pub(super) fn reserve_key(
    space: &mut Keyspace<'_>,
    name: &[u8],
    rank: u64,
    DatabaseKey { database, key }: DatabaseKey<'_>,
    mode: LockMode,
) {
    let at = Location::of_key(key);
    let record = LockKind::Reserved.name(owner_id(name), rank, &[KeyLock::of_key(at, mode)]);
    leases::put(space.tables_mut(), at.slot, &record, &[&[database], key].concat(), LEASE_MS);
}

pub(super) fn is_reserved(
    space: &Keyspace<'_>,
    name: &[u8],
    DatabaseKey { database, key }: DatabaseKey<'_>,
) -> bool {
    let tables = space.tables();
    let locks = tables.locks_of(Slot::of_key(key), LockKind::Reserved, owner_id(name));
    let mut records = locks.filter_map(|lock| tables.lock_record(lock));
    records.any(|record| record.short_value().split_first() == Some((&database, key)))
}

pub(super) fn is_reserved_exclusively(space: &Keyspace<'_>, key: &[u8]) -> bool {
    let (tables, lock) =
        (space.tables(), || KeyLock::of_key(Location::of_key(key), LockMode::Shared));
    tables.has_locks()
        && find_conflicting_lock(tables, lock(), |it| it.kind == LockKind::Reserved).is_some()
}

/// Lets a blocked client's command use the keys that are reserved for that client, and returns their slots.
pub(super) fn claim_reserved_keys(
    space: &mut Keyspace<'_>,
    name: &[u8],
    command: &[&[u8]],
) -> Vec<Slot> {
    let mut keys = Vec::new();
    if space.tables().has_locks() {
        collect_command_locks(command, &mut keys);
    }
    let own = |key: KeyLock| {
        leases::find_by_owner(space.tables(), key.slot()?, LockKind::Reserved, owner_id(name))
    };
    let (slots, ranks): (Vec<_>, Vec<_>) =
        keys.into_iter().filter_map(own).map(|it| (it.stored_in_slot, it.age_order)).unzip();
    space.lock_state.lock_requester.priority = ranks.first().copied();
    space.lock_state.is_blocked_client = space.rules().waiter_awaits_one_lock();
    slots
}

/// Releases the keys in `slots` that are reserved for a blocked client, so that the next clients are served.
pub(super) fn release_reserved_keys(
    space: &mut Keyspace<'_>,
    name: &[u8],
    slots: impl IntoIterator<Item = Slot>,
) {
    for slot in slots {
        while let Some(lock) =
            leases::find_by_owner(space.tables(), slot, LockKind::Reserved, owner_id(name))
        {
            let value = space
                .tables()
                .lock_record(lock)
                .map(|it| it.short_value().to_vec())
                .unwrap_or_default();
            let (record, has_stopped_line) =
                (lock.name.clone(), lock.keys.iter().any(|it| it.is_exclusive()));
            leases::remove_lock(space.tables_mut(), slot, &record);
            let Some((&database, key)) = value.split_first().filter(|_| has_stopped_line) else {
                continue;
            };
            space.in_scope(slot, Scope::of(database), |space| {
                // If the key was deleted, treat it as a stream: a deletion wakes only the clients that are blocked on
                // streams.
                let kind = space.entry(key).and_then(Entry::kind).unwrap_or(Kind::Stream);
                space.signal_key_ready(key, kind);
            });
        }
    }
}

/// Returns a waiter's lock owner ID. It ignores the part after a slash, so all of one client's waits share it.
pub(super) fn owner_id(name: &[u8]) -> u64 {
    wakeup_token(name.split(|&byte| byte == b'/').next().unwrap_or(name))
}
