//! The interface for transaction operations that need several round trips.

use sunstar_base::{Micros, Slot, Time};

use super::result::TransactionError;
use crate::api::answer::{Answer, ClientError};
use crate::api::command::Command;
use crate::api::outcome::Rejection;
use crate::api::reply::Reply;

/// A part of a transaction that takes several round trips. The driver sends each round's requests, and reports all
/// their outcomes before the next round.
pub(crate) trait Exchange {
    /// Returns the next round of calls, or `None` if the operation is finished.
    fn round(&mut self) -> Option<RequestRound>;

    /// Handles the outcome of the call sent to `slot`.
    fn take(&mut self, slot: Slot, outcome: Result<Answer, ClientError>, now: Time);
}

#[derive(Debug, Default)]
pub(crate) struct RequestRound {
    /// The delay before the calls are sent.
    pub(crate) pause: Micros,
    pub(crate) calls: Vec<Call>,
}

#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) slot: Slot,
    pub(super) bytes: Vec<u8>,
    pub(super) read_only: bool,
}

impl RequestRound {
    pub(super) fn from_calls(calls: impl IntoIterator<Item = Call>) -> Self {
        Self { pause: Micros(0), calls: calls.into_iter().collect() }
    }
}

impl Call {
    pub(crate) fn command(&self) -> Command<'_> {
        Command::CallSlot { slot: self.slot, call: &self.bytes, reads: self.read_only }
    }
}

/// Parses the reply to a call that changes no key. An unknown outcome is therefore reported as a rejection.
pub(super) fn reply_of(outcome: Result<Answer, ClientError>) -> Result<Reply, TransactionError> {
    match outcome.and_then(Answer::into_reply) {
        Ok(reply) => match reply.value {
            Reply::Error(text) => Err(TransactionError::Failed(text)),
            reply => Ok(reply),
        },
        Err(ClientError::Unknown(_)) => Err(ClientError::Rejected(Rejection::TimedOut).into()),
        Err(ClientError::Reply) => Err(ClientError::Rejected(Rejection::Malformed).into()),
        Err(error) => Err(error.into()),
    }
}
