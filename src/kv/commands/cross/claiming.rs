//! Keeps the order of a pipeline whose commands run in several groups at once.
//!
//! Its gateway first claims all their slots, and only then sends the commands. A claimed slot serves nobody else, so whoever
//! sees the effect of one command cannot find a slot of another as it was before. That is two-phase locking without a commit:
//! each command stands by itself, and a claim that is left behind just lapses.

use sunstar_base::cross::{Answer, CLAIMED_MAX, CROSS, WITHIN, slots_of, take_word};
use sunstar_base::{Mistake, makes};

use super::tell;
use crate::calls::Outcome;
use crate::calls::failure::{Failure, MALFORMED, fixed};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::slot_tables::claim_name;

/// Milliseconds of log time after which a claim lapses: longer than an election, and shorter than clients wait for a slot.
const LEASE_MS: u64 = 2_000;

const LAPSED: Failure = fixed(
    "TRYAGAIN it has reached its group too late to keep its place in the pipeline. Nothing was executed",
);

/// `CLAIM`.
pub(super) fn claim(
    space: &mut Keyspace<'_>,
    mut nonce: &[u8],
    slots: &[u8],
    reply: &mut Reply,
) -> Outcome {
    let nonce = take_word(&mut nonce).ok_or(MALFORMED)?;
    let slots = slots_of(slots).filter(|slots| slots.len() <= CLAIMED_MAX).ok_or(MALFORMED)?;
    let tables = space.tables();
    // The holder of a run may remove all records of its slots.
    let can_keep = tables.held_run(space.slot..=space.slot).is_none();
    let (granted, refused): (Vec<_>, _) =
        slots.into_iter().partition(|&slot| can_keep && tables.serves(slot));
    if !granted.is_empty() {
        let expiry = space.now_ms() + LEASE_MS;
        space.put_record(&claim_name(nonce, &granted), &[], expiry);
    }
    tell(reply, &Answer::Claimed(refused))
}

/// `RELEASE`.
pub(super) fn release(space: &mut Keyspace<'_>, mut nonce: &[u8], reply: &mut Reply) -> Outcome {
    let nonce = take_word(&mut nonce).ok_or(MALFORMED)?;
    if let Some(name) = space.tables().name_of_claim(nonce, space.slot) {
        space.record_cursor(&name).remove();
    }
    reply.ok();
    Ok(())
}

/// If the call begins with `IN`: opens its slot to it, and returns the rest. The caller leaves the claim afterwards.
#[inline]
pub(in crate::commands) fn enter<'a, 'b>(
    space: &Keyspace<'_>,
    args: &'a [&'b [u8]],
) -> Result<&'a [&'b [u8]], Failure> {
    match *args {
        [CROSS, WITHIN, mut nonce, _, ..] if space.tables().moment().rules.has_holds() => {
            let nonce = take_word(&mut nonce).ok_or(MALFORMED)?;
            let is_in = space.tables().enter_claim(nonce, space.slot);
            if is_in || makes(Mistake::LapsedClaimEntered) { Ok(&args[3..]) } else { Err(LAPSED) }
        }
        _ => Ok(args),
    }
}
