//! The responses of slots to a transaction coordinator's steps.

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, push_argument};
use sunstar_base::locked_key::{self, LockedKey, locked_keys_of};

use crate::dating::StepTimes;
use crate::encoding::{bytes_of, slots_of, take_argument, take_slot, take_word};
use crate::locks::ANY_OWNER;

/// The byte that encodes [`Answer::Committed`] if a command sent to one slot (`LOCAL`) also used others in its group.
pub const STRAYED: u8 = 13;

/// The bytes of [`Answer::Foreign`], which says that a key is locked or in another group. No RESP reply equals them.
pub const FOREIGN_KEY_ANSWER: &[u8] = &[1];

/// The encoded [`Answer::Foreign`] by which a group refuses its part of a transaction if the result is too large.
pub const REPLY_TOO_LARGE: &[u8] = &[1, 1];

/// A slot's response to a transaction coordinator. No RESP reply starts like one, so a script cannot forge it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer<'a> {
    /// Nothing was executed, because a key is locked or belongs to another group. If the request covered several slots
    /// of this group, the coordinator must resend it as one request per slot.
    Foreign,
    /// One version number that covers all keys read, and the read's reply (unless only the version was requested).
    Stamped(u64, &'a [u8]),
    /// The transaction cannot run until other slots have prepared the listed requests. The `u64` is the fencing token
    /// of the slot that decides the commit.
    Needs(u64, Vec<(Slot, &'a [u8])>),
    /// The slot is prepared. Holds its *receipt*: the replies that its requests will give.
    Receipt(&'a [u8]),
    /// A key is locked. `true`: by an older transaction, so this one must release its own locks before it waits.
    Busy(bool),
    /// The transaction has committed. Holds the slots that must now execute their writes, and the call's reply.
    Committed(Vec<Slot>, &'a [u8]),
    /// The transaction has not committed, and never will.
    Aborted,
    /// The transaction's coordinator is still active.
    Alive,
    /// Nothing was executed. The call uses the whole keyspace, so it must lock ranges of slots instead of single slots.
    NeedsRuns,
    /// The slot range accepts no new locks, but earlier locks in it are not released yet.
    Draining,
    /// The slot range was not locked, because this group does not own the given slot.
    Lacks(Slot),
    /// The slot granted a pipeline the locks on all its keys except the listed ones. Only in cluster version 4.
    Claimed(Vec<LockedKey>),
    /// The read did not run, because client pipelines hold locks that must be released first. Holds those locks' IDs.
    Claims(&'a [u8]),
}

impl<'a> Answer<'a> {
    /// Encodes the answer. The last field of `Stamped`, `Receipt` and `Committed` may be left empty and appended later.
    pub fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Foreign => FOREIGN_KEY_ANSWER.to_vec(),
            Self::Stamped(stamp, reply) => {
                let mut bytes = Vec::with_capacity(9 + reply.len());
                Self::begin_stamped(*stamp, &mut bytes);
                bytes.extend_from_slice(reply);
                bytes
            }
            Self::Needs(fence, needs) => {
                let mut bytes = [&[3][..], &fence.to_le_bytes()].concat();
                for (slot, requests) in needs {
                    push_argument(&mut bytes, &slot.number().to_le_bytes());
                    push_argument(&mut bytes, requests);
                }
                bytes
            }
            Self::Receipt(result) => [&[4][..], result].concat(),
            Self::Busy(is_older) => vec![5, u8::from(*is_older)],
            Self::Committed(slots, reply) => {
                let slots = bytes_of(slots);
                let mut bytes = Vec::with_capacity(5 + slots.len() + reply.len());
                bytes.push(6);
                push_argument(&mut bytes, &slots);
                bytes.extend_from_slice(reply);
                bytes
            }
            Self::Aborted => vec![7],
            Self::Alive => vec![8],
            Self::NeedsRuns => vec![9],
            Self::Draining => vec![10],
            Self::Lacks(slot) => [&[11][..], &slot.number().to_le_bytes()].concat(),
            Self::Claims(nonces) => [&[14][..], nonces].concat(),
            Self::Claimed(refused) => [vec![12], locked_key::bytes_of(refused)].concat(),
        }
    }

    /// Starts encoding a [`Self::Stamped`] answer: its tag and the keys' version. The caller appends the read's reply.
    #[inline]
    pub fn begin_stamped(stamp: u64, out: &mut Vec<u8>) {
        out.push(2);
        out.extend_from_slice(&stamp.to_le_bytes());
    }

    /// Returns the locked keys named in a `Busy` or `Draining` response. Only groups with lock wait queues name them.
    pub fn wanted(bytes: &[u8]) -> Option<&[u8]> {
        let ([5, _, wanted @ ..] | [10, wanted @ ..]) = bytes else { return None };
        (wanted.len() > ANY_OWNER.len()).then_some(wanted)
    }

    /// Returns the slot of the first key that the coordinator must [wait for](Self::wanted).
    pub(crate) fn first_awaited_key_slot(bytes: &[u8]) -> Option<Slot> {
        // The slot number is in the last two of a key lock's eight bytes.
        take_slot(&mut Self::wanted(bytes)?.get(ANY_OWNER.len() + 6..)?)
    }

    /// Extracts the current fencing token from the `Aborted` response of the slot that was asked to decide a `COMMIT`.
    pub fn fence(bytes: &[u8]) -> Option<u64> {
        take_word(&mut bytes.strip_prefix(&[7])?)
    }

    /// Decodes a slot's response to the coordinator. Returns `None` for other bytes, such as a RESP reply.
    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        let (&(mut tag), mut rest) = bytes.split_first()?;
        if StepTimes::from_answer(bytes).is_some() {
            tag -= StepTimes::HAS_TIMESTAMPS_BIT;
            rest = &rest[..rest.len() - StepTimes::BYTES];
        }
        Some(match tag {
            1 => Self::Foreign,
            2 => Self::Stamped(take_word(&mut rest)?, rest),
            3 => {
                let (fence, parts) = (take_word(&mut rest)?, arguments_of(rest)?);
                let need =
                    |&[mut slot, requests]: &[&'a [u8]; 2]| Some((take_slot(&mut slot)?, requests));
                Self::Needs(fence, parts.as_chunks().0.iter().map(need).collect::<Option<_>>()?)
            }
            4 => Self::Receipt(rest),
            5 => Self::Busy(rest.starts_with(&[1])),
            6 | STRAYED => Self::Committed(slots_of(take_argument(&mut rest)?)?, rest),
            7 => Self::Aborted,
            8 => Self::Alive,
            9 => Self::NeedsRuns,
            10 => Self::Draining,
            11 => Self::Lacks(take_slot(&mut rest)?),
            14 => Self::Claims(rest),
            12 => Self::Claimed(locked_keys_of(rest)?),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_SLOT: Slot = Slot::new(0x1234).expect("below the count");

    #[test]
    fn answers_round_trip_and_differ_from_resp_replies() {
        for answer in [
            Answer::Foreign,
            Answer::Stamped(7, b"+OK\r\n"),
            Answer::Needs(3, vec![(SAMPLE_SLOT, b"some"), (Slot::default(), b"")]),
            Answer::Receipt(b"bytes"),
            Answer::Busy(true),
            Answer::Busy(false),
            Answer::Committed(vec![SAMPLE_SLOT, Slot::default()], b"-ERR\r\n"),
            Answer::Aborted,
            Answer::Alive,
            Answer::NeedsRuns,
            Answer::Draining,
            Answer::Lacks(SAMPLE_SLOT),
            Answer::Claims(b"12345678"),
            Answer::Claimed(vec![LockedKey::whole(SAMPLE_SLOT)]),
        ] {
            assert_eq!(Answer::read(&answer.to_bytes()), Some(answer));
        }
        assert!((b' '..=u8::MAX).all(|sign| Answer::read(&[sign; 40]).is_none()));
    }
}
