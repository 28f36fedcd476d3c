//! The result and error types of transactions.

use crate::api::answer::ClientError;
use crate::api::collections::RequestError;
use crate::api::reply::Reply;

/// A transaction that has taken effect, once.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Committed<T> {
    /// The value returned by the closure's last run.
    pub value: T,
    /// Redis' reply to each write, in order.
    pub replies: Vec<Reply>,
    /// The number of times the closure ran.
    pub attempts: u32,
}

/// Why a transaction, or one of its reads, has no result. Nothing was written, unless the variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// One of the transaction's requests failed. Either it was rejected, or the commit may have happened
    /// ([`ClientError::Unknown`]), or the commit has happened ([`ClientError::Reply`]).
    #[error(transparent)]
    Client(#[from] ClientError),
    /// Other clients changed or locked the transaction's keys in every attempt, until the operation timeout.
    #[error("others changed or held the transaction's keys in every attempt")]
    Contended,
    /// A key that was read holds another type.
    #[error("the key holds another type of value")]
    WrongType,
    /// A read or the commit failed with this Redis error.
    #[error("{0}")]
    Failed(String),
    /// A key was read whose value depends on a queued write.
    #[error("the transaction reads a key that it has written: read it first")]
    ReadAfterWrite,
    /// The closure attempted an unsupported operation, which the string describes.
    #[error("not supported in a transaction: {0}")]
    Unsupported(&'static str),
    /// The nodes refused to lock slots for this user, because that requires permission for all commands and keys.
    #[error(
        "a transaction that writes and has keys of several slots needs a user with all commands and keys: \
         give its keys the same {{tag}}, or send it to the Redis port"
    )]
    NeedsAllRights,
    /// The transaction committed, and every write took effect except those whose replies are errors, as in Redis' `EXEC`.
    #[error("committed, but not every write took effect: {}", first_error(.0))]
    Partial(Vec<Reply>),
}

impl From<RequestError> for TransactionError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Client(error) => Self::Client(error),
            RequestError::WrongType => Self::WrongType,
            RequestError::Failed(text) => Self::Failed(text),
        }
    }
}

fn first_error(replies: &[Reply]) -> &str {
    let mut errors = replies.iter().filter_map(|reply| match reply {
        Reply::Error(text) => Some(text.as_str()),
        _ => None,
    });
    errors.next().unwrap_or_default()
}
