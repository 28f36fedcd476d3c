//! A command together with the type of its reply.

use std::fmt::Display;
use std::time::Duration;

use sunstar_base::Micros;
use sunstar_base::call::{call_of, push_argument};
use sunstar_base::signal::Signal;

use super::decode::Decode;
use super::wait::BlockingWait;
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
    /// How long the request may wait for an element. `None` if it does not block.
    timeout: Option<Micros>,
    /// The progress of a blocking request. Set only while a client is running the request.
    wait_state: Option<BlockingWait>,
    read_only: bool,
    decode: fn(Reply) -> Option<T>,
}

/// A request that a future runs. If that ends without the reply, as when it is dropped, the group is told to end the wait and
/// to put back what it has popped for it.
pub(crate) struct RunningRequest<'r, 'a, T, F: Fn(Command<'_>)> {
    pub(crate) request: &'r mut Request<'a, T>,
    /// Submits a command, and discards its outcome.
    pub(crate) submit: F,
}

impl<T, F: Fn(Command<'_>)> Drop for RunningRequest<'_, '_, T, F> {
    fn drop(&mut self) {
        if let Some(wait) = self.request.wait_state.take() {
            self.request.call = wait.encode_block_subcommand("RETURN");
            (self.submit)(self.request.command());
        }
    }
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

/// Builds a write request whose first argument is `key`.
pub(super) fn write_request<'a, T: Decode>(name: &str, key: &'a [u8]) -> Request<'a, T> {
    request_from_words([name], key).arg(key)
}

/// Builds a write command from `words`, routed by `key`. The caller must still add the key as an argument.
pub(super) fn request_from_words<'a, T: Decode, const N: usize>(
    words: [&str; N],
    key: &'a [u8],
) -> Request<'a, T> {
    let call = call_of(words);
    Request { key, call, timeout: None, wait_state: None, read_only: false, decode: T::decode }
}

/// Builds a read-only request whose first argument is `key`.
pub(super) fn read_request<'a, T: Decode>(name: &str, key: &'a [u8]) -> Request<'a, T> {
    write_request(name, key).read_only()
}

impl<'a> Request<'a, Option<Vec<u8>>> {
    pub(crate) fn get(key: &'a [u8]) -> Self {
        read_request("GET", key)
    }
}

impl<T> Request<'_, T> {
    /// Returns the raw command, for pipelining with `submit` or `execute`. A blocking pop sent that way does not block.
    pub fn command(&self) -> Command<'_> {
        Command::Call { key: self.key, call: &self.call, reads: self.read_only }
    }

    /// Decodes the answer to [`command`](Self::command).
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

    pub(crate) fn encoded_call(&self) -> &[u8] {
        &self.call
    }

    pub(crate) fn into_call(self) -> Vec<u8> {
        self.call
    }

    /// Wraps a blocking command in the internal `BLOCK START` call, which begins the wait on the server.
    pub(crate) fn wrap_in_block_start(&mut self, step_timeout: Micros) {
        if let Some(timeout) = self.timeout {
            let wait = BlockingWait::new(std::mem::take(&mut self.call), timeout, step_timeout);
            self.call = self.wait_state.insert(wait).encode_block_subcommand("START");
        }
    }

    /// Handles an answer. Returns it if it is final; otherwise prepares the blocking request's next call.
    /// If the nodes refuse the client (`is_refused`), that looks like an outage, but is not waited out.
    pub(crate) fn handle_answer(
        &mut self,
        outcome: Result<Answer, ClientError>,
        is_refused: bool,
    ) -> Result<Option<Answer>, ClientError> {
        let Some(wait) = &mut self.wait_state else { return outcome.map(Some) };
        if is_refused {
            wait.stop_retrying();
        }
        wait.handle_answer(outcome, &mut self.call)
    }

    /// If the server keeps a copy of a blocking command's `answer`, turns this request into the `CANCEL` call that
    /// frees the copy. Returns whether it did.
    pub(crate) fn prepare_reply_release(&mut self, answer: &Answer) -> bool {
        let kept = self.wait_state.take().filter(|_| answer.number == Applied::SERVED);
        kept.map(|wait| self.call = wait.encode_block_subcommand("CANCEL")).is_some()
    }

    pub(super) fn arg(mut self, argument: impl AsRef<[u8]>) -> Self {
        push_argument(&mut self.call, argument.as_ref());
        self
    }

    pub(super) fn args(self, arguments: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        arguments.into_iter().fold(self, Self::arg)
    }

    pub(super) fn number_arg(self, argument: impl Display) -> Self {
        self.arg(argument.to_string())
    }

    pub(super) fn timeout_arg(self, timeout: Duration) -> Self {
        // Clamp the timeout, because a server treats zero as unlimited and rejects a deadline that overflows.
        self.number_arg(timeout.as_secs_f64().clamp(0.001, 1e9)).blocking_up_to(timeout)
    }

    /// Appends the `BLOCK` option of a stream read, and makes the request wait up to `timeout`.
    pub(super) fn block_option_arg(self, timeout: Duration) -> Self {
        let millis = timeout.as_millis().clamp(1, 1_000_000_000_000);
        self.arg("BLOCK").number_arg(millis).blocking_up_to(timeout)
    }

    pub(super) fn read_only(self) -> Self {
        Self { read_only: true, ..self }
    }

    fn blocking_up_to(self, timeout: Duration) -> Self {
        let timeout = Some(Micros(timeout.as_micros().try_into().unwrap_or(u64::MAX)));
        Self { timeout, ..self }
    }

    pub(super) fn with_decoder(self, decode: fn(Reply) -> Option<T>) -> Self {
        Self { decode, ..self }
    }
}
