//! Work that takes rounds of calls.

use sunstar_base::signal::Signal;
use sunstar_base::{Micros, Slot, Time};

use super::result::TransactionError;
use crate::api::answer::{Answer, ClientError};
use crate::api::command::Command;
use crate::api::outcome::Rejection;
use crate::api::reply::Reply;

/// A client sends each round's calls together, and hands over all their outcomes before it asks for the next round.
pub(crate) trait Exchange {
    /// The next calls. `None`: the work is done.
    fn round(&mut self) -> Option<Round>;

    /// The outcome of a call to this slot.
    fn take(&mut self, slot: Slot, outcome: Result<Answer, ClientError>, now: Time);
}

#[derive(Debug, Default)]
pub(crate) struct Round {
    /// The calls are sent after so long.
    pub(crate) pause: Micros,
    pub(crate) calls: Vec<Call>,
}

#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) slot: Slot,
    pub(super) bytes: Vec<u8>,
    pub(super) reads: bool,
}

impl Round {
    pub(super) fn of(calls: impl IntoIterator<Item = Call>) -> Self {
        Self { pause: Micros(0), calls: calls.into_iter().collect() }
    }
}

impl Call {
    pub(crate) fn command(&self) -> Command<'_> {
        Command::CallSlot { slot: self.slot, call: &self.bytes, reads: self.reads }
    }
}

/// The reply to a call that changes no key. Whatever became of that call, the transaction has not happened.
pub(super) fn reply_of(outcome: Result<Answer, ClientError>) -> Result<Reply, TransactionError> {
    match outcome.and_then(Answer::into_reply) {
        Ok(reply) => match reply.value {
            Reply::Error(text) => Err(refusal(text)),
            reply => Ok(reply),
        },
        Err(ClientError::Unknown(_)) => Err(ClientError::Rejected(Rejection::TimedOut).into()),
        Err(ClientError::Reply) => Err(ClientError::Rejected(Rejection::Malformed).into()),
        Err(error) => Err(error.into()),
    }
}

/// What the error means that one of the transaction's own calls was answered with.
pub(super) fn refusal(text: String) -> TransactionError {
    if matches!(Signal::read(text.as_bytes()), Some(Signal::UnknownCommand { .. })) {
        TransactionError::ClusterTooOld
    } else {
        TransactionError::Failed(text)
    }
}
