//! Keeps the order of a pipeline whose commands run in several groups at once.
//!
//! The gateway first locks all the commands' keys, and only then sends the commands. So whoever sees the effect of one command cannot
//! find the key of another as it was before. That is two-phase locking without a commit: each command stands by itself, and
//! a lock that is left behind just lapses.

use sunstar_store::indexes::{KeyLock, Lock, LockKind};
use sunstar_txn::Answer;
use sunstar_txn::locks::TAKEN;

use crate::calls::Outcome;
use crate::calls::failure::{Failure, fixed};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::commands::blocking::has_watchers;
use crate::locks::conflicts::{Conflict, Locker, find};
use crate::locks::leases::{self, LEASE_MS};
use crate::locks::queue::{self, QueuePosition};
use crate::planted::{PlantedBug, is_planted};

const LAPSED: Failure = fixed(
    "TRYAGAIN it has reached its group too late to keep its place in the pipeline. Nothing was executed",
);

/// `LOCKS TAKE`: locks those keys of pipelines that are free. It waits for nobody, so anybody may wait for it.
///
/// One command may fill a `recurring` key and another use it. A client that waits for several groups could not be served between
/// the two, so such a key is refused in a slot that has such a client.
pub(crate) fn take(
    space: &mut Keyspace<'_>,
    nonce: u64,
    ticket: u64,
    mut keys: Vec<KeyLock>,
    recurring: &[KeyLock],
    reply: &mut Reply,
) {
    let (keeper, tables) = (space.slot, space.tables_mut());
    let (turn, can_keep) =
        (QueuePosition::of(tables, keeper, ticket), !queue::is_leaving(tables, keeper));
    let is_free = |key: KeyLock| {
        can_keep
            && key.slot().is_some_and(|slot| {
                tables.serves(slot)
                    && !(key.conflict_with(recurring).is_some() && has_watchers(tables, slot))
            })
            && find(tables, key, |it| it.kind.is_granted() || turn.follows(it)).is_none()
    };
    let refused: Vec<_> = keys.extract_if(.., |key| !is_free(*key)).collect();
    queue::leave(tables, keeper, ticket);
    if !keys.is_empty() {
        leases::put(tables, keeper, &LockKind::Pipeline.name(nonce, 0, &keys), &[], LEASE_MS);
    }
    let mut answer = TAKEN.to_vec();
    KeyLock::write_list(&refused, &mut answer);
    reply.encoded(&answer);
}

/// `RELEASE`: releases a pipeline's lock.
pub(crate) fn release(space: &mut Keyspace<'_>, nonce: u64, reply: &mut Reply) -> Outcome {
    let lock = leases::owned(space.tables(), space.slot, LockKind::Pipeline, nonce);
    let name = lock.map(|it| it.name.clone());
    if let Some(name) = name.or_else(|| space.tables().name_of_slot_lock(nonce, space.slot)) {
        space.record_cursor(&name).remove();
    }
    reply.ok();
    Ok(())
}

/// `IN`: lets the call use the keys of the pipeline's lock with this nonce. The caller leaves the slot afterwards.
pub(crate) fn enter(space: &mut Keyspace<'_>, nonce: u64) -> Outcome {
    if enter_lock(space, nonce) || is_planted(PlantedBug::LapsedClaimEntered) {
        Ok(())
    } else {
        Err(LAPSED)
    }
}

/// Enters a pipeline's lock and returns whether it is still there. Its use in an entry renews its lease, however long its
/// commands take together.
fn enter_lock(space: &mut Keyspace<'_>, nonce: u64) -> bool {
    let (slot, tables) = (space.slot, space.tables());
    let Some(lock) = leases::owned(tables, slot, LockKind::Pipeline, nonce) else {
        let has_slot_lock = tables.enter_slot_lock(nonce, slot);
        if has_slot_lock && space.is_in_entry() {
            space.tables_mut().renew_slot_lock(nonce, slot, LEASE_MS);
        }
        return has_slot_lock;
    };
    tables.enter_slot(slot);
    if leases::is_due(tables, lock) && space.is_in_entry() {
        let (keeper, name) = (lock.keeper, lock.name.clone());
        leases::put(space.tables_mut(), keeper, &name, &[], LEASE_MS);
    }
    // A client that one of the pipeline's commands wakes has its turn after the other commands.
    space.usage.locker = Locker { owner: Some(nonce), seniority: Some(0) };
    true
}

/// `PAST`: a read of many slots waits only for the pipeline locks that its first try has found, or it would starve. On that
/// first try, returns the answer that lists them, if there are any.
pub(crate) fn find_earlier(space: &Keyspace<'_>, known: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
    let tables = space.tables();
    let locks =
        tables.locks().filter(|it| it.kind == LockKind::Pipeline).map(|it| (it.owner, Some(it)));
    let mut all = locks.chain(tables.slot_lock_nonces().map(|nonce| (nonce, None)));
    if known.is_empty() {
        let found: Vec<_> = all.flat_map(|(nonce, _)| nonce.to_le_bytes()).collect();
        return Ok((!found.is_empty()).then(|| Answer::Claims(&found).to_bytes()));
    }
    let wait_for = |lock: &Lock| space.meet(Conflict::of(lock, lock.keys[0].exclusive()));
    let earlier = all.find(|(nonce, _)| known.as_chunks().0.contains(&nonce.to_le_bytes()));
    earlier.map_or(Ok(None), |(_, lock)| Err(lock.map_or(Failure::Locked, wait_for)))
}
