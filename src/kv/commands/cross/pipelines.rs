//! Keeps the order of a pipeline whose commands run in several groups at once.
//!
//! The gateway first locks all the commands' keys, and only then sends the commands. So a client that sees one
//! command's effect cannot see another command's key unchanged. That is two-phase locking without a commit: each
//! command takes effect independently, and an abandoned lock expires.

use sunstar_store::indexes::{KeyLock, Lock, LockKind, LockMode};
use sunstar_store::slots::SlotTables;
use sunstar_txn::Answer;
use sunstar_txn::locks::ACQUIRE_REPLY_PREFIX;

use crate::calls::failure::{Failure, static_error};
use crate::calls::{Keyspace, Outcome, Reply};
use crate::commands::blocking::has_cross_group_waiters;
use crate::locks::conflicts::{Conflict, LockRequester, find_conflicting_lock};
use crate::locks::leases::{self, LEASE_MS};
use crate::locks::queue::{self, QueuePosition};

const LOCK_EXPIRED: Failure = static_error(
    "TRYAGAIN it has reached its group too late to keep its place in the pipeline. Nothing was executed",
);

/// Locks those of a pipeline's `keys` that are free. It never waits, so it cannot deadlock.
///
/// `recurring` lists keys that the pipeline may push to and then use again. They are not locked if their slot has a
/// client blocked on several groups, as the lock would keep it from popping between the two commands.
pub(crate) fn take_locks(
    space: &mut Keyspace<'_>,
    nonce: u64,
    ticket: u64,
    mut keys: Vec<KeyLock>,
    recurring: &[KeyLock],
    reply: &mut Reply,
) {
    let (record_slot, tables) = (space.slot, space.tables_mut());
    let position = QueuePosition::for_ticket(tables, record_slot, ticket);
    let can_keep = !queue::is_migration_queued(tables, record_slot);
    let is_blocking = |it: &Lock| it.kind.is_granted() || position.is_behind(it);
    let is_free = |key: KeyLock| {
        can_keep
            && key.slot().is_some_and(|slot| {
                tables.serves_slot(slot)
                    && !(key.conflict_with(recurring).is_some()
                        && has_cross_group_waiters(tables, slot))
            })
            && find_conflicting_lock(tables, widen_for_feeds(tables, key), is_blocking).is_none()
    };
    let refused: Vec<_> = keys.extract_if(.., |key| !is_free(*key)).collect();
    if tables.has_feeds() {
        keys = keys.into_iter().map(|key| widen_for_feeds(tables, key)).collect();
        KeyLock::normalize(&mut keys);
    }
    queue::dequeue(tables, record_slot, ticket);
    if !keys.is_empty() {
        leases::put(tables, record_slot, &LockKind::Pipeline.name(nonce, 0, &keys), &[], LEASE_MS);
    }
    let mut answer = ACQUIRE_REPLY_PREFIX.to_vec();
    KeyLock::encode_list(&refused, &mut answer);
    reply.push_raw(&answer);
}

/// Widens a write's lock to its slot if that has feeds. Otherwise a client that has seen a later command of the pipeline
/// could read the feed, or write to it, ahead of this one.
#[inline]
fn widen_for_feeds(tables: &SlotTables, key: KeyLock) -> KeyLock {
    let slot = key.slot().filter(|&slot| key.is_exclusive() && !tables.feeds_in(slot).is_empty());
    slot.map_or(key, |slot| KeyLock::of_whole_slot(slot, LockMode::Exclusive))
}

/// Handles `RELEASE`: releases a pipeline's lock.
pub(crate) fn release_lock(space: &mut Keyspace<'_>, nonce: u64, reply: &mut Reply) -> Outcome {
    let lock = leases::find_by_owner(space.tables(), space.slot, LockKind::Pipeline, nonce);
    let name = lock.map(|it| it.name.clone());
    if let Some(name) = name.or_else(|| space.tables().slot_lock_record_name(nonce, space.slot)) {
        space.internal_record_cursor(&name).remove();
    }
    reply.ok();
    Ok(())
}

/// Lets a command use the keys that its pipeline `nonce` has locked. The caller must revoke the access afterwards.
pub(crate) fn require_pipeline_lock(space: &mut Keyspace<'_>, nonce: u64) -> Outcome {
    if try_use_pipeline_lock(space, nonce) { Ok(()) } else { Err(LOCK_EXPIRED) }
}

/// Lets the call use the keys that pipeline `nonce` has locked; false if the lock no longer exists. Each use in a log
/// entry renews the lock's lease, so the pipeline may take any time.
fn try_use_pipeline_lock(space: &mut Keyspace<'_>, nonce: u64) -> bool {
    let (slot, tables) = (space.slot, space.tables());
    let Some(lock) = leases::find_by_owner(tables, slot, LockKind::Pipeline, nonce) else {
        let has_slot_lock = tables.grant_access_if_lock_holder(nonce, slot);
        if has_slot_lock && space.is_in_log_entry() {
            space.tables_mut().renew_slot_lock(nonce, slot, LEASE_MS);
        }
        return has_slot_lock;
    };
    tables.grant_slot_access(slot);
    if leases::needs_renewal(tables, lock) && space.is_in_log_entry() {
        let (record_slot, name) = (lock.stored_in_slot, lock.name.clone());
        leases::put(space.tables_mut(), record_slot, &name, &[], LEASE_MS);
    }
    // Take top priority, so that a blocked client woken by this pipeline is served only after its last command.
    space.lock_state.lock_requester = LockRequester { owner_id: Some(nonce), priority: Some(0) };
    true
}

/// Handles `PAST`: a multi-slot read waits for the key locks of pipelines that began before it. It ignores later ones,
/// so that it cannot starve. The first attempt (`known` is empty) returns the list of locks to wait for, if any.
pub(crate) fn check_older_pipeline_locks(
    space: &Keyspace<'_>,
    known: &[u8],
) -> Outcome<Option<Vec<u8>>> {
    let tables = space.tables();
    let locks =
        tables.locks().filter(|it| it.kind == LockKind::Pipeline).map(|it| (it.owner, Some(it)));
    let mut all = locks.chain(tables.slot_lock_nonces().map(|nonce| (nonce, None)));
    if known.is_empty() {
        let found: Vec<_> = all.flat_map(|(nonce, _)| nonce.to_le_bytes()).collect();
        return Ok((!found.is_empty()).then(|| Answer::Claims(&found).to_bytes()));
    }
    let wait_for =
        |lock: &Lock| space.fail_locked(Conflict::from_lock(lock, lock.keys[0].to_exclusive()));
    let earlier = all.find(|(nonce, _)| known.as_chunks().0.contains(&nonce.to_le_bytes()));
    earlier.map_or(Ok(None), |(_, lock)| Err(lock.map_or(Failure::Locked, wait_for)))
}
