//! Owned command results, which the drivers return to their callers.

use super::command::CommandError;
use super::outcome::{Applied, Doubt, Effect, Outcome, Place, Rejection};
use super::reply::Reply;

/// The answer to an executed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Whether the command succeeded, found no key, or failed a comparison.
    pub effect: Effect,
    /// Append: the new length. Increment: the sum. Delete: 1 if the key existed. Otherwise 0.
    pub number: i64,
    /// Get: the value; empty if the key is absent. Call: the reply, in RESP3.
    pub value: Vec<u8>,
    /// The command's position in its group's execution order.
    pub place: Place,
}

/// A command's result together with its position in the group's execution order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct At<T> {
    /// The value that the command returned.
    pub value: T,
    /// The command's position in its group's execution order.
    pub place: Place,
}

/// Why a command has no answer. `Command` and `Rejected` guarantee that it was not executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// The command is invalid and was not sent.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// The command did not and will not take effect, so it is safe to retry.
    #[error("rejected, did not happen: {0}")]
    Rejected(Rejection),
    /// The command may or may not have taken effect.
    #[error("outcome unknown, may have happened: {0}")]
    Unknown(Doubt),
    /// The command was executed, but its reply cannot be parsed.
    #[error("executed, but the reply cannot be read: client and server differ in version")]
    Reply,
}

impl Answer {
    /// Converts a borrowed outcome into an owned answer.
    ///
    /// # Errors
    /// If the command was not, or not certainly, executed.
    pub fn of(outcome: Outcome<'_>) -> Result<Self, ClientError> {
        match outcome {
            Outcome::Applied(Applied { effect, number, value, place }) => {
                Ok(Self { effect, number, value: value.to_vec(), place })
            }
            Outcome::Rejected(reason) => Err(ClientError::Rejected(reason)),
            Outcome::Unknown(doubt) => Err(ClientError::Unknown(doubt)),
        }
    }

    /// Returns the result of a get: the value, if the key exists.
    pub fn into_value(self) -> At<Option<Vec<u8>>> {
        let found = self.effect == Effect::Done;
        At { value: found.then_some(self.value), place: self.place }
    }

    /// Returns the result of a put, which is only its position in the execution order.
    pub const fn into_unit(&self) -> At<()> {
        At { value: (), place: self.place }
    }

    /// Returns the new length after an append, or the sum after an increment.
    pub const fn into_number(&self) -> At<i64> {
        At { value: self.number, place: self.place }
    }

    /// Parses the reply to a Redis command.
    ///
    /// # Errors
    /// [`ClientError::Reply`] if parsing fails, which means that client and server differ in version.
    pub fn into_reply(self) -> Result<At<Reply>, ClientError> {
        let value = Reply::read(&self.value).ok_or(ClientError::Reply)?;
        Ok(At { value, place: self.place })
    }

    /// Returns whether a delete or compare-and-set took effect.
    pub fn into_success(&self) -> At<bool> {
        At { value: self.effect == Effect::Done, place: self.place }
    }
}
