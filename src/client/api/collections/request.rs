//! A command together with the type of its reply.

use std::fmt::Display;
use std::time::Duration;

use sunstar_base::Micros;
use sunstar_base::call::{call_of, push_argument};
use sunstar_base::signal::Signal;

use super::decode::Decode;
use super::wait::Wait;
use crate::api::answer::{Answer, At, ClientError};
use crate::api::command::Command;
use crate::api::outcome::Applied;
use crate::api::reply::Reply;

/// A command whose reply is a `T`.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until a client runs it"]
pub struct Request<'a, T> {
    key: &'a [u8],
    call: Vec<u8>,
    /// How long it may wait for an element, if at all.
    timeout: Option<Micros>,
    /// Present while a client runs a request that blocks.
    wait: Option<Wait>,
    reads: bool,
    decode: fn(Reply) -> Option<T>,
}

/// Why a request has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The command was rejected, or its outcome is unknown.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A key holds another type. Nothing was changed.
    #[error("the key holds another type of value")]
    WrongType,
    /// The command failed with this Redis error. Nothing was changed.
    #[error("{0}")]
    Failed(String),
}

/// A command whose first argument is `key`, and that may write.
pub(super) fn write<'a, T: Decode>(name: &str, key: &'a [u8]) -> Request<'a, T> {
    headed([name], key).bytes(key)
}

/// A command that begins with these words, names `key` later, and may write.
pub(super) fn headed<'a, T: Decode, const N: usize>(
    words: [&str; N],
    key: &'a [u8],
) -> Request<'a, T> {
    Request {
        key,
        call: call_of(words),
        timeout: None,
        wait: None,
        reads: false,
        decode: T::decode,
    }
}

/// A command whose first argument is `key`, and that only reads.
pub(super) fn read<'a, T: Decode>(name: &str, key: &'a [u8]) -> Request<'a, T> {
    write(name, key).only_reading()
}

impl<'a> Request<'a, Option<Vec<u8>>> {
    pub(crate) fn get(key: &'a [u8]) -> Self {
        read("GET", key)
    }
}

impl<T> Request<'_, T> {
    /// The command, to pipeline it with a client's `submit` or `execute`. Sent that way, a pop never waits.
    pub fn command(&self) -> Command<'_> {
        Command::Call { key: self.key, call: &self.call, reads: self.reads }
    }

    /// The result in the answer to [`command`](Self::command).
    ///
    /// # Errors
    /// If the command failed, or its reply has an unexpected form.
    pub fn result(self, answer: Answer) -> Result<At<T>, RequestError> {
        let At { value, place } = answer.into_reply()?;
        match value {
            Reply::Error(text) if Signal::read(text.as_bytes()) == Some(Signal::WrongType) => {
                Err(RequestError::WrongType)
            }
            Reply::Error(text) => Err(RequestError::Failed(text)),
            reply => Ok(At { value: (self.decode)(reply).ok_or(ClientError::Reply)?, place }),
        }
    }

    pub(crate) fn call(&self) -> &[u8] {
        &self.call
    }

    pub(crate) fn into_call(self) -> Vec<u8> {
        self.call
    }

    /// Makes its command the first step.
    pub(crate) fn start(&mut self, step_timeout: Micros) {
        if let Some(timeout) = self.timeout {
            let wait = Wait::new(std::mem::take(&mut self.call), timeout, step_timeout);
            self.call = self.wait.insert(wait).call("START");
        }
    }

    /// Returns the final answer, or makes its command the next step.
    pub(crate) fn advance(
        &mut self,
        outcome: Result<Answer, ClientError>,
    ) -> Result<Option<Answer>, ClientError> {
        let Some(wait) = &mut self.wait else { return outcome.map(Some) };
        wait.advance(outcome, &mut self.call)
    }

    /// Whether the group still keeps this answer. If so, makes its command the step that frees it.
    pub(crate) fn release(&mut self, answer: &Answer) -> bool {
        let kept = self.wait.take().filter(|_| answer.number == Applied::SERVED);
        kept.map(|wait| self.call = wait.call("CANCEL")).is_some()
    }

    pub(super) fn bytes(mut self, argument: impl AsRef<[u8]>) -> Self {
        push_argument(&mut self.call, argument.as_ref());
        self
    }

    pub(super) fn all(self, arguments: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        arguments.into_iter().fold(self, Self::bytes)
    }

    pub(super) fn number(self, argument: impl Display) -> Self {
        self.bytes(argument.to_string())
    }

    pub(super) fn waiting(self, timeout: Duration) -> Self {
        // A server takes zero for no limit, and refuses a deadline that overflows.
        self.number(timeout.as_secs_f64().clamp(0.001, 1e9)).within(timeout)
    }

    /// The same as an option of a stream's reader.
    pub(super) fn blocking(self, timeout: Duration) -> Self {
        self.bytes("BLOCK").number(timeout.as_millis().clamp(1, 1_000_000_000_000)).within(timeout)
    }

    pub(super) fn only_reading(self) -> Self {
        Self { reads: true, ..self }
    }

    fn within(self, timeout: Duration) -> Self {
        let timeout = Some(Micros(timeout.as_micros().try_into().unwrap_or(u64::MAX)));
        Self { timeout, ..self }
    }

    pub(super) fn decoded_by(self, decode: fn(Reply) -> Option<T>) -> Self {
        Self { decode, ..self }
    }
}
