//! The clients that generate the benchmark's load.

use sunstar_base::{Sequence, SessionId, Time};
use sunstar_client::blocking::Machine;
use sunstar_client::core::{Core, Counters};
use sunstar_client::{
    Applied, Command, Completion, Doubt, Effect, Evidence, Options, Outcome, Place,
};
use sunstar_history as history;
use sunstar_wire::resp::{Reader, Token};

use super::options::LoadOptions;

/// A benchmark client for any protocol.
pub(super) trait Client: Machine {
    fn new(options: &LoadOptions, number: usize) -> Self;

    /// Returns whether the client knows which servers to send commands to.
    fn is_ready(&self) -> bool;

    /// Returns the server error that keeps the client from being ready, if any.
    fn complaint(&self) -> Option<&str>;

    /// Returns a permanent error, after which the client will never become ready.
    fn refusal(&self) -> Option<&str>;

    /// Submits a command. Its result will carry `ticket`.
    fn submit(&mut self, now: Time, ticket: u64, command: Command<'_>);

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
    pub(super) fn from_reply(ticket: u64, reply: &'a [u8]) -> Self {
        let completed = |outcome| {
            Self::Completed(Completion { ticket, outcome, evidence: Evidence::default() })
        };
        let applied = |effect, number, value| {
            completed(Outcome::Applied(Applied { effect, number, value, place: Place::default() }))
        };
        match Reader::new(reply).token() {
            Ok(Token::Simple(_)) => applied(Effect::Done, 0, &[]),
            Ok(Token::Integer(number)) => applied(Effect::Done, number, &[]),
            Ok(Token::Bulk(value)) => applied(Effect::Done, 0, value),
            Ok(Token::Null | Token::NullArray) => applied(Effect::NotFound, 0, &[]),
            Ok(Token::Error(error)) if !error.starts_with(b"UNCERTAIN ") => Self::ErrorReply {
                ticket,
                message: str::from_utf8(error).unwrap_or("an unreadable error"),
            },
            // An `UNCERTAIN` error (a gateway timeout) or an array, which no workload expects, counts as an unknown
            // outcome.
            _ => completed(Outcome::Unknown(Doubt::TimedOut)),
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

impl Client for Core {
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

    fn submit(&mut self, now: Time, ticket: u64, command: Command<'_>) {
        self.submit(now, ticket, command).expect("keys and values are within the limits");
    }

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
