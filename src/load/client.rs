//! The clients that generate the benchmark's load.

use sunstar_base::call::push_argument;
use sunstar_base::{Sequence, SessionId, Time};
use sunstar_client::blocking::Machine;
use sunstar_client::core::{Core, Counters};
use sunstar_client::{
    Applied, Command, Completion, Doubt, Effect, Evidence, Options, Outcome, Place,
};
use sunstar_history as history;
use sunstar_wire::resp::{Reader, Token};

use super::generator::Request;
use super::options::LoadOptions;
use super::template::NativeForm;

/// A benchmark client for any protocol.
pub(super) trait Client: Machine {
    /// Whether a Redis command's reply comes inside a result, instead of being turned into one.
    const WRAPS_REPLIES: bool;

    fn new(options: &LoadOptions, number: usize) -> Self;

    /// Returns whether the client knows which servers to send commands to.
    fn is_ready(&self) -> bool;

    /// Returns the server error that keeps the client from being ready, if any.
    fn complaint(&self) -> Option<&str>;

    /// Returns a permanent error, after which the client will never become ready.
    fn refusal(&self) -> Option<&str>;

    /// Submits a command, whose result will carry `ticket`, or says why it cannot be sent. `buffer` is for encoding it.
    fn submit(
        &mut self,
        now: Time,
        ticket: u64,
        request: Request<'_>,
        buffer: &mut Vec<u8>,
    ) -> Result<(), String>;

    fn take_ended(&mut self) -> Option<CommandResult<'_>>;

    /// Returns whether a completed command is available without waiting for I/O.
    fn has_ended(&self) -> bool;

    /// Returns when `handle_timeout` must next be called, if a timer is pending.
    fn deadline(&self) -> Option<Time>;

    fn handle_timeout(&mut self, now: Time);

    fn server_count(&self) -> usize;

    /// Returns the client's counters of retries and lost connections.
    fn counters(&self) -> Counters;

    /// Starts shutting down. The caller must keep driving the client until `is_closed`.
    fn shut_down(&mut self, now: Time);

    /// Whether nothing more needs to be sent or awaited after `shut_down`.
    fn is_closed(&self) -> bool;
}

#[derive(Clone, Copy, Debug)]
pub(super) enum CommandResult<'a> {
    /// A result in the native client's format.
    Completed(Completion<'a>),
    /// A Redis-protocol error reply. The command was not executed.
    ErrorReply {
        ticket: u64,
        /// The error message, starting with its code.
        message: &'a str,
    },
}

impl<'a> CommandResult<'a> {
    #[inline]
    pub(super) fn from_reply(ticket: u64, reply: &'a [u8]) -> Self {
        let completed = |outcome| {
            Self::Completed(Completion { ticket, outcome, evidence: Evidence::default() })
        };
        let applied = |effect, number, value| {
            completed(Outcome::Applied(Applied { effect, number, value, place: Place::default() }))
        };
        if reply.starts_with(b"+") {
            return applied(Effect::Done, 0, &[]);
        }
        let mut reader = Reader::new(reply);
        match reader.token() {
            Ok(Token::Integer(number)) => applied(Effect::Done, number, &[]),
            Ok(Token::Bulk(value)) => applied(Effect::Done, 0, value),
            Ok(Token::Null | Token::NullArray) => applied(Effect::NotFound, 0, &[]),
            Ok(Token::Error(error)) if !error.starts_with(b"UNCERTAIN ") => Self::ErrorReply {
                ticket,
                message: str::from_utf8(error).unwrap_or("an unreadable error"),
            },
            Ok(Token::Error(_)) | Err(_) => completed(Outcome::Unknown(Doubt::TimedOut)),
            Ok(
                Token::Array(count)
                | Token::Set(count)
                | Token::Map(count)
                | Token::Pairs(count)
                | Token::NestedMap(count),
            ) if (0..count).all(|_| matches!(reader.token(), Ok(Token::Null))) => {
                applied(Effect::NotFound, 0, &[])
            }
            Ok(_) => applied(Effect::Done, 0, &[]),
        }
    }

    pub(super) const fn ticket(&self) -> u64 {
        match self {
            Self::Completed(completion) => completion.ticket,
            Self::ErrorReply { ticket, .. } => *ticket,
        }
    }

    /// Builds the command's history record; see [`Completion::record`].
    pub(super) fn history_record(&self, begun: history::Begun, completed: Time) -> history::Record {
        match self {
            Self::Completed(completion) => completion.record(begun, completed),
            Self::ErrorReply { message, .. } => {
                let outcome = history::Outcome::Rejected { reason: (*message).to_owned() };
                begun.ended(SessionId::default(), Sequence::default(), completed, outcome)
            }
        }
    }
}

/// Returns a request as the native protocol has it, unless it is a call there.
#[inline(always)]
#[expect(
    clippy::inline_always,
    reason = "in every command, and the call costs as much as the work"
)]
pub(super) fn plain_command(request: Request<'_>) -> Option<Command<'_>> {
    let key = request.key()?;
    Some(match request.template.native_form? {
        NativeForm::Get => Command::Get { key },
        NativeForm::Put => Command::Put { key, value: request.word(2) },
        NativeForm::Append => Command::Append { key, value: request.word(2) },
        NativeForm::Delete => Command::Delete { key },
        NativeForm::Call | NativeForm::Script => return None,
    })
}

fn call<'a>(request: Request<'a>, call: &'a mut Vec<u8>) -> Command<'a> {
    let (reads, mut words) = (request.template.is_read, request.words());
    call.clear();
    if request.template.native_form == Some(NativeForm::Script) {
        words.next();
        let name = if reads { "RUN_RO" } else { "RUN" };
        for word in [name, "", "", ""] {
            push_argument(call, word.as_bytes());
        }
    }
    words.for_each(|it| push_argument(call, it));
    Command::Call { key: request.key().expect("it has a native form"), call, reads }
}

impl Client for Core {
    const WRAPS_REPLIES: bool = true;

    fn new(options: &LoadOptions, number: usize) -> Self {
        let seed = options.seed.wrapping_mul(1_000_003).wrapping_add(number as u64);
        let mut core = Self::new(&options.targets, Options { seed, ..options.client_options });
        core.set_credentials(options.auth_and_tls.credentials.clone());
        core
    }

    fn is_ready(&self) -> bool {
        self.is_ready()
    }

    fn complaint(&self) -> Option<&str> {
        None
    }

    fn refusal(&self) -> Option<&str> {
        self.refusal()
    }

    #[inline]
    fn submit(
        &mut self,
        now: Time,
        ticket: u64,
        request: Request<'_>,
        buffer: &mut Vec<u8>,
    ) -> Result<(), String> {
        let command = plain_command(request).unwrap_or_else(|| call(request, buffer));
        self.submit(now, ticket, command).map_err(|error| error.to_string())
    }

    #[inline]
    fn take_ended(&mut self) -> Option<CommandResult<'_>> {
        self.poll_completion().map(CommandResult::Completed)
    }

    fn has_ended(&self) -> bool {
        self.has_completions()
    }

    fn deadline(&self) -> Option<Time> {
        self.deadline()
    }

    fn handle_timeout(&mut self, now: Time) {
        self.handle_timeout(now);
    }

    fn server_count(&self) -> usize {
        self.node_count()
    }

    fn counters(&self) -> Counters {
        self.counters()
    }

    fn shut_down(&mut self, now: Time) {
        self.shut_down(now);
    }

    fn is_closed(&self) -> bool {
        self.is_closed()
    }
}
