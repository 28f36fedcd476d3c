//! One read of a transaction: `VERSION` for its new keys, `WATCH` for those of them that are absent, and the read.
//!
//! The signs come first. A key that has its sign at the commit has therefore not changed since before it was read.

use sunstar_base::call::call_of;
use sunstar_base::{Slot, Time};

use super::attempt::{Attempt, keys_of};
use super::exchange::{Call, Exchange, Round, reply_of};
use super::result::TransactionError;
use crate::api::answer::{Answer, ClientError};
use crate::api::outcome::Rejection;
use crate::api::reply::Reply;

#[derive(Debug)]
pub(crate) struct Reading<'a> {
    attempt: &'a mut Attempt,
    slot: Slot,
    call: Vec<u8>,
    /// The keys that have no sign yet, and whether they were found absent.
    unsigned: Vec<Vec<u8>>,
    are_absent: bool,
    outcome: Option<Result<Answer, TransactionError>>,
}

impl<'a> Reading<'a> {
    pub(crate) fn begin(attempt: &'a mut Attempt, call: Vec<u8>) -> Result<Self, TransactionError> {
        let (slot, unsigned) = plan(attempt, &call).map_err(|error| attempt.fail(error))?;
        Ok(Self { attempt, slot, call, unsigned, are_absent: false, outcome: None })
    }

    /// The answer to the read, which may be an error of its command.
    pub(crate) fn finish(self) -> Result<Answer, TransactionError> {
        self.outcome.expect("it was driven to its end").map_err(|error| self.attempt.fail(error))
    }

    fn take_signs(&mut self, reply: Reply) -> Result<(), TransactionError> {
        let signs = match reply {
            Reply::Array(signs) if signs.len() == self.unsigned.len() => signs,
            _ => return Err(ClientError::Rejected(Rejection::Malformed).into()),
        };
        for (key, sign) in std::mem::take(&mut self.unsigned).into_iter().zip(signs) {
            match sign {
                Reply::Bulk(sign) => {
                    self.attempt.watched.entry(self.slot).or_default().insert(key, sign);
                }
                Reply::Null if !self.are_absent => self.unsigned.push(key),
                // The first cluster version tells numbers, which do not show that a key came and went.
                _ => return Err(TransactionError::ClusterTooOld),
            }
        }
        self.are_absent = true;
        Ok(())
    }
}

impl Exchange for Reading<'_> {
    fn round(&mut self) -> Option<Round> {
        if self.outcome.is_some() {
            return None;
        }
        let (bytes, reads) = if self.unsigned.is_empty() {
            self.attempt.reads += 1;
            (std::mem::take(&mut self.call), true)
        } else {
            let name: &[u8] = if self.are_absent { b"WATCH" } else { b"VERSION" };
            let keys = self.unsigned.iter().map(Vec::as_slice);
            (call_of([name].into_iter().chain(keys)), !self.are_absent)
        };
        Some(Round::of([Call { slot: self.slot, bytes, reads }]))
    }

    fn take(&mut self, _: Slot, outcome: Result<Answer, ClientError>, _: Time) {
        self.outcome = if self.unsigned.is_empty() {
            Some(outcome.map_err(TransactionError::Client))
        } else {
            reply_of(outcome).and_then(|reply| self.take_signs(reply)).err().map(Err)
        };
    }
}

/// The slot of a read, and its keys that are not watched yet.
fn plan(attempt: &Attempt, call: &[u8]) -> Result<(Slot, Vec<Vec<u8>>), TransactionError> {
    if let Some(failure) = &attempt.failure {
        return Err(failure.clone());
    }
    let (row, mut keys) = keys_of(call)?;
    let slot = Slot::of_key(keys[0]);
    if !row.reads() {
        return Err(TransactionError::Unsupported("a write in place of a read"));
    }
    if keys.iter().any(|key| Slot::of_key(key) != slot) {
        return Err(TransactionError::Unsupported("one read of keys in several slots"));
    }
    if keys.iter().any(|&key| attempt.written.contains_key(key)) {
        return Err(TransactionError::ReadAfterWrite);
    }
    // A mark counts how often it was asked for, and is released once.
    keys.sort_unstable();
    keys.dedup();
    keys.retain(|&key| attempt.watched.get(&slot).is_none_or(|signs| !signs.contains_key(key)));
    Ok((slot, keys.into_iter().map(<[u8]>::to_vec).collect()))
}
