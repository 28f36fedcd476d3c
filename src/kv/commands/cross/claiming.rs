//! Keeps the order of a pipeline whose commands run in several groups at once.
//!
//! Its gateway first claims all their keys, and only then sends the commands. The slot of a claimed key serves only claims, so whoever
//! sees the effect of one command cannot find the key of another as it was before. That is two-phase locking without a commit:
//! each command stands by itself, and a claim that is left behind just lapses.

use sunstar_base::locked_key::{LockedKey, locked_keys_of};
use sunstar_store::table::records::lock_name;
use sunstar_txn::encoding::take_word;
use sunstar_txn::{Answer, CLAIMED_MAX, CROSS, WITHIN};

use super::answers::tell;
use crate::calls::Outcome;
use crate::calls::failure::{Failure, MALFORMED, fixed};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::planted::{Mistake, makes};

/// Milliseconds of log time after which an unused claim lapses: longer than an election, and shorter than clients wait for a slot.
const LEASE_MS: u64 = 2_000;

const LAPSED: Failure = fixed(
    "TRYAGAIN it has reached its group too late to keep its place in the pipeline. Nothing was executed",
);

/// `CLAIM`.
pub(super) fn claim(
    space: &mut Keyspace<'_>,
    mut nonce: &[u8],
    stakes: &[u8],
    reply: &mut Reply,
) -> Outcome {
    let nonce = take_word(&mut nonce).ok_or(MALFORMED)?;
    let stakes = locked_keys_of(stakes).filter(|all| all.len() <= CLAIMED_MAX).ok_or(MALFORMED)?;
    let tables = space.tables();
    // The holder of a run may remove all records of its slots.
    let can_keep = tables.held_range(space.slot..=space.slot).is_none();
    let is_free = |it: &LockedKey| {
        can_keep && tables.serves_or_is_locked(it.slot()) && !tables.is_key_locked(*it)
    };
    let (mut granted, refused): (Vec<_>, _) = stakes.into_iter().partition(is_free);
    // The second claim in a slot shuts out a third. Claims that overlap without end would never let other clients in.
    for stake in granted.iter_mut().filter(|it| tables.is_locked(it.slot())) {
        *stake = LockedKey::whole(stake.slot());
    }
    granted.dedup();
    if !granted.is_empty() {
        let expiry = space.now_ms() + LEASE_MS;
        space.put_record(&lock_name(nonce, &granted), &[], expiry);
    }
    tell(reply, &Answer::Claimed(refused))
}

/// `RELEASE`.
pub(super) fn release(space: &mut Keyspace<'_>, mut nonce: &[u8], reply: &mut Reply) -> Outcome {
    let nonce = take_word(&mut nonce).ok_or(MALFORMED)?;
    if let Some(name) = space.tables().name_of_lock(nonce, space.slot) {
        space.record_cursor(&name).remove();
    }
    reply.ok();
    Ok(())
}

/// If the call begins with `IN`: opens its slot to it, and returns the rest. The caller leaves the claim afterwards.
#[inline]
pub(crate) fn enter<'a, 'b>(
    space: &Keyspace<'_>,
    args: &'a [&'b [u8]],
) -> Result<&'a [&'b [u8]], Failure> {
    match *args {
        [CROSS, WITHIN, mut nonce, _, ..] if space.tables().moment().rules.has_holds() => {
            let nonce = take_word(&mut nonce).ok_or(MALFORMED)?;
            let is_in = space.tables().enter_lock(nonce, space.slot);
            if is_in || makes(Mistake::LapsedClaimEntered) { Ok(&args[3..]) } else { Err(LAPSED) }
        }
        _ => Ok(args),
    }
}

/// The same within an entry. A claim that is in use does not lapse, however long its commands take together.
#[inline]
pub(crate) fn enter_and_renew<'a, 'b>(
    space: &mut Keyspace<'_>,
    args: &'a [&'b [u8]],
) -> Result<&'a [&'b [u8]], Failure> {
    let call = enter(space, args)?;
    if let Some(slot) = space.tables().entered_slot()
        && let Some(nonce) = take_word(&mut &*args[2])
    {
        space.tables_mut().renew_lock((nonce, slot), LEASE_MS);
    }
    Ok(call)
}

/// `PAST`: a read of many slots waits for the claims that it has found at first. It would starve if it waited for later ones
/// too. Returns them, if this is that first time and there are any.
pub(crate) fn find_earlier(space: &Keyspace<'_>, known: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
    let mut nonces = space.tables().lock_nonces().map(u64::to_le_bytes);
    if known.is_empty() {
        let found: Vec<_> = nonces.flatten().collect();
        return Ok((!found.is_empty()).then(|| Answer::Claims(&found).to_bytes()));
    }
    if nonces.any(|nonce| known.as_chunks().0.contains(&nonce)) {
        Err(Failure::Held)
    } else {
        Ok(None)
    }
}
