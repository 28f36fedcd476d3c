//! Reserves a key for a blocked client that cannot be served in the log entry that pushed to the key.
//!
//! The client may be dead, or its command needs other groups or another key that is locked. No later command takes the
//! element meanwhile, and the clients queued behind it wait until the key is released.

use sunstar_base::Slot;
use sunstar_base::call::arguments_of;
use sunstar_base::scope::Scope;
use sunstar_store::collection::Kind;
use sunstar_store::indexes::{KeyLock, Lock, LockKind, LockMode};
use sunstar_store::table::{Entry, Location, Name};

use crate::calls::Keyspace;
use crate::calls::keyspace::DatabaseKey;
use crate::calls::named_keys::collect_command_locks;
use crate::calls::wait::queue_id_of;
use crate::locks::conflicts::find_conflicting_lock;
use crate::locks::leases::{self, LEASE_MS, RENEWING, awaits_renewal};
use crate::state::applied::index_of_version;
use crate::state::waiters::wakeup_token;

/// The lowest lock priority, for a waiter whose start time is unknown.
pub(super) const LOWEST_PRIORITY: u64 = u64::MAX;

/// How long a key awaits its waiter's renewal, in ms: a round trip and a write, generously. A later one only loses its turn.
const RENEWAL_WAIT_MS: u64 = 1_000;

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
    let lease_ms = if awaits_renewal(space.tables(), rank) { RENEWAL_WAIT_MS } else { LEASE_MS };
    leases::put(space.tables_mut(), at.slot, &record, &[&[database], key].concat(), lease_ms);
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

/// Returns whether a key of a waiter's `call` is reserved, and none for that waiter. Follows [`claim_reserved_keys`].
pub(super) fn awaits_others(space: &Keyspace<'_>, call: &[u8]) -> bool {
    let (tables, mut keys) = (space.tables(), Vec::new());
    if tables.has_locks() && space.lock_state.lock_requester.priority.is_none() {
        collect_command_locks(&arguments_of(call).unwrap_or_default(), &mut keys);
    }
    let is_reserved =
        |it: &Lock| it.kind == LockKind::Reserved && it.keys.iter().any(|it| it.is_exclusive());
    keys.into_iter().any(|key| find_conflicting_lock(tables, key, is_reserved).is_some())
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
    if ranks.iter().any(|&rank| awaits_renewal(space.tables(), rank)) {
        space.lock_state.lock_requester.priority = Some(RENEWING);
    }
    note_last_writes(space, name, &slots);
    space.lock_state.is_blocked_client = space.rules().waiter_awaits_one_lock();
    slots
}

/// Notes when the keys in `slots` that are reserved for a blocked client were last written, before its pop writes them.
pub(super) fn note_last_writes(space: &mut Keyspace<'_>, name: &[u8], slots: &[Slot]) {
    let (tables, group) = (space.tables(), space.group_position.group);
    let locks =
        slots.iter().flat_map(|&slot| tables.locks_of(slot, LockKind::Reserved, owner_id(name)));
    let last_write = |lock: &Lock| {
        let (&database, key) = tables.lock_record(lock)?.short_value().split_first()?;
        let entry =
            tables.live_entry(lock.stored_in_slot, Name { database, ..Name::of_user_key(key) })?;
        Some((
            queue_id_of(entry.kind()?, database, key),
            index_of_version(group, entry.meta().version)?,
        ))
    };
    let last_writes = locks.filter_map(last_write).collect();
    space.ready_keys.last_writes = last_writes;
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
            let value =
                space.tables().lock_record(lock).map_or_default(|it| it.short_value().to_vec());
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
                let count = space.ready_keys.len();
                space.signal_key_ready(key, kind);
                space.ready_keys.mark_released_from(count);
            });
        }
    }
}

/// Returns a waiter's lock owner ID. It ignores the part after a slash, so all of one client's waits share it.
pub(super) fn owner_id(name: &[u8]) -> u64 {
    wakeup_token(name.split(|&byte| byte == b'/').next().unwrap_or(name))
}
