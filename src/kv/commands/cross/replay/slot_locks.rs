//! The locks (`CLAIM`) with which cluster version 4 keeps a pipeline's commands in order across groups. A lock blocks
//! all other access to its slot, except by pipelines that use different keys.

use sunstar_base::locked_key::{LockedKey, locked_keys_of};
use sunstar_store::table::records::slot_lock_record_name;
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
    // Grant nothing if a transaction has locked a range with this slot: it could delete the record of the new lock.
    let can_keep = tables.locked_range(space.slot..=space.slot).is_none();
    let is_free = |it: &LockedKey| {
        can_keep && tables.is_slot_owned_and_unlocked(it.slot()) && !tables.is_key_in_slot_lock(*it)
    };
    let (mut granted, refused): (Vec<_>, _) = keys.into_iter().partition(is_free);
    // If another pipeline has a lock in this slot, lock the whole slot, so that no third can join. Otherwise an endless
    // series of overlapping pipelines could keep other clients out of the slot.
    for key in granted.iter_mut().filter(|it| tables.has_slot_lock(it.slot())) {
        *key = LockedKey::whole(key.slot());
    }
    granted.dedup();
    if !granted.is_empty() {
        let expiry = space.slot_ms() + LEASE_MS;
        space.put_internal_record(&slot_lock_record_name(nonce, &granted), &[], expiry);
    }
    write_answer(reply, &Answer::Claimed(refused))
}
