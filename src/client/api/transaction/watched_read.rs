//! One read in a transaction: `VERSION` for new keys, `WATCH` for new keys that are absent, then the read.
//!
//! Signs are fetched first, so a key with the same sign at commit has not changed since it was read.

use sunstar_base::call::call_of;
use sunstar_base::{Slot, Time};

use super::attempt::{Attempt, row_and_keys};
use super::exchange::{Call, Exchange, RequestRound, reply_of};
use super::result::TransactionError;
use crate::api::answer::{Answer, ClientError};
use crate::api::outcome::Rejection;
use crate::api::reply::Reply;

#[derive(Debug)]
pub(crate) struct WatchedRead<'a> {
    attempt: &'a mut Attempt,
    slot: Slot,
    call: Vec<u8>,
    /// The keys whose signs must still be fetched. `found_keys_absent` is set once `VERSION` finds them missing.
    keys_without_sign: Vec<Vec<u8>>,
    found_keys_absent: bool,
    outcome: Option<Result<Answer, TransactionError>>,
}

impl<'a> WatchedRead<'a> {
    pub(crate) fn begin(attempt: &'a mut Attempt, call: Vec<u8>) -> Result<Self, TransactionError> {
        let (slot, keys_without_sign) =
            plan_read(attempt, &call).map_err(|error| attempt.record_failure(error))?;
        Ok(Self { attempt, slot, call, keys_without_sign, found_keys_absent: false, outcome: None })
    }

    /// The answer to the read, which may be an error of its command.
    pub(crate) fn into_answer(self) -> Result<Answer, TransactionError> {
        self.outcome
            .expect("it was driven to its end")
            .map_err(|error| self.attempt.record_failure(error))
    }

    fn record_signs(&mut self, reply: Reply) -> Result<(), TransactionError> {
        let signs = match reply {
            Reply::Array(signs) if signs.len() == self.keys_without_sign.len() => signs,
            _ => return Err(ClientError::Rejected(Rejection::Malformed).into()),
        };
        for (key, sign) in std::mem::take(&mut self.keys_without_sign).into_iter().zip(signs) {
            match sign {
                Reply::Bulk(sign) => {
                    self.attempt.watched.entry(self.slot).or_default().insert(key, sign);
                }
                Reply::Null if !self.found_keys_absent => self.keys_without_sign.push(key),
                _ => return Err(ClientError::Rejected(Rejection::Malformed).into()),
            }
        }
        self.found_keys_absent = true;
        Ok(())
    }
}

impl Exchange for WatchedRead<'_> {
    fn round(&mut self) -> Option<RequestRound> {
        if self.outcome.is_some() {
            return None;
        }
        let (bytes, read_only) = if self.keys_without_sign.is_empty() {
            self.attempt.read_count += 1;
            (std::mem::take(&mut self.call), true)
        } else {
            let name: &[u8] = if self.found_keys_absent { b"WATCH" } else { b"VERSION" };
            let keys = self.keys_without_sign.iter().map(Vec::as_slice);
            (call_of([name].into_iter().chain(keys)), !self.found_keys_absent)
        };
        Some(RequestRound::from_calls([Call { slot: self.slot, bytes, read_only }]))
    }

    fn take(&mut self, _: Slot, outcome: Result<Answer, ClientError>, _: Time) {
        self.outcome = if self.keys_without_sign.is_empty() {
            Some(outcome.map_err(TransactionError::Client))
        } else {
            reply_of(outcome).and_then(|reply| self.record_signs(reply)).err().map(Err)
        };
    }
}

/// Returns the slot of a read, and those of its keys that are not watched yet.
fn plan_read(attempt: &Attempt, call: &[u8]) -> Result<(Slot, Vec<Vec<u8>>), TransactionError> {
    if let Some(failure) = &attempt.failure {
        return Err(failure.clone());
    }
    let (row, mut keys) = row_and_keys(call)?;
    let slot = Slot::of_key(keys[0]);
    if !row.is_read() {
        return Err(TransactionError::Unsupported("a write in place of a read"));
    }
    if keys.iter().any(|key| Slot::of_key(key) != slot) {
        return Err(TransactionError::Unsupported("one read of keys in several slots"));
    }
    if keys.iter().any(|&key| attempt.last_write_by_key.contains_key(key)) {
        return Err(TransactionError::ReadAfterWrite);
    }
    // Watch each key only once, because the server counts the watches on an absent key and only one is released.
    keys.sort_unstable();
    keys.dedup();
    keys.retain(|&key| attempt.watched.get(&slot).is_none_or(|it| !it.contains_key(key)));
    Ok((slot, keys.into_iter().map(<[u8]>::to_vec).collect()))
}
