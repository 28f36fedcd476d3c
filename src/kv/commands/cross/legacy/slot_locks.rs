//! Cluster version 4's locks for keeping a cross-group pipeline in order (`CLAIM`). Each blocks a whole slot, except
//! for pipelines that use other keys.

use sunstar_base::locked_key::{LockedKey, locked_keys_of};
use sunstar_store::table::records::slot_lock_name;
use sunstar_txn::{Answer, CLAIMED_MAX};

use crate::calls::failure::MALFORMED;
use crate::calls::{Keyspace, Outcome, Reply};
use crate::commands::cross::answers::write_answer;
use crate::locks::leases::LEASE_MS;

/// Locks the requested keys that are free, and answers with the keys that it could not lock.
pub(crate) fn lock_available_keys(
    space: &mut Keyspace<'_>,
    nonce: u64,
    keys: &[u8],
    reply: &mut Reply,
) -> Outcome {
    debug_assert!(!space.rules().locks_keys());
    let keys = locked_keys_of(keys).filter(|all| all.len() <= CLAIMED_MAX).ok_or(MALFORMED)?;
    let tables = space.tables();
    // Grant no locks inside a locked slot range, because the range's transaction could remove the lock record.
    let can_keep = tables.locked_range(space.slot..=space.slot).is_none();
    let is_free = |it: &LockedKey| {
        can_keep && tables.serves_or_has_slot_lock(it.slot()) && !tables.is_key_in_slot_lock(*it)
    };
    let (mut granted, refused): (Vec<_>, _) = keys.into_iter().partition(is_free);
    // The second pipeline in a slot locks the whole slot. Otherwise overlapping pipelines could starve other clients.
    for key in granted.iter_mut().filter(|it| tables.has_slot_lock(it.slot())) {
        *key = LockedKey::whole(key.slot());
    }
    granted.dedup();
    if !granted.is_empty() {
        let expiry = space.now_ms() + LEASE_MS;
        space.put_record(&slot_lock_name(nonce, &granted), &[], expiry);
    }
    write_answer(reply, &Answer::Claimed(refused))
}
