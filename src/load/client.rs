//! The clients that a load is made with.

use sunstar_base::{Sequence, SessionId, Time};
use sunstar_client::blocking::Machine;
use sunstar_client::core::{Core, Counters};
use sunstar_client::{
    Applied, Command, Completion, Doubt, Effect, Evidence, Options, Outcome, Place,
};
use sunstar_history as history;
use sunstar_wire::resp::{Reader, Token};

use super::options::LoadOptions;

/// A client under load, whatever it speaks.
pub(super) trait Client: Machine {
    /// The client numbered `number`.
    fn new(options: &LoadOptions, number: usize) -> Self;

    /// Whether it knows whom to send commands to.
    fn is_ready(&self) -> bool;

    /// Why it is not ready, as far as a server said so.
    fn complaint(&self) -> Option<&str>;

    /// Why waiting will not make it ready.
    fn refusal(&self) -> Option<&str>;

    /// Takes a command; its end will be told with `ticket`.
    fn submit(&mut self, now: Time, ticket: u64, command: Command<'_>);

    /// The next command that came to its end, if any.
    fn take_ended(&mut self) -> Option<Ended<'_>>;

    /// Whether there is one although nothing was received.
    fn has_ended(&self) -> bool;

    /// When `handle_timeout` is to be called, if nothing else happens.
    fn deadline(&self) -> Option<Time>;

    /// Time passed.
    fn handle_timeout(&mut self, now: Time);

    /// How many servers it knows.
    fn server_count(&self) -> usize;

    /// What it went through.
    fn counters(&self) -> Counters;

    /// Ends it: it is driven on until `is_closed`.
    fn shut_down(&mut self, now: Time);

    /// Whether nothing more needs to be sent or awaited after `shut_down`.
    fn is_closed(&self) -> bool;
}

/// A command that came to its end.
#[derive(Clone, Copy, Debug)]
pub(super) enum Ended<'a> {
    /// As our client tells it.
    Told(Completion<'a>),
    /// A server that speaks as Redis does refused it in these words: it did not happen.
    Refused {
        /// As given to `submit`.
        ticket: u64,
        /// An error, which begins with its code.
        words: &'a str,
    },
}

impl<'a> Ended<'a> {
    /// What a reply in RESP says of its command.
    pub(super) fn of_reply(ticket: u64, reply: &'a [u8]) -> Self {
        let told =
            |outcome| Self::Told(Completion { ticket, outcome, evidence: Evidence::default() });
        let applied = |effect, number, value| {
            told(Outcome::Applied(Applied { effect, number, value, place: Place::default() }))
        };
        match Reader::new(reply).token() {
            Ok(Token::Simple(_)) => applied(Effect::Done, 0, &[]),
            Ok(Token::Integer(number)) => applied(Effect::Done, number, &[]),
            Ok(Token::Bulk(value)) => applied(Effect::Done, 0, value),
            Ok(Token::Null | Token::NullArray) => applied(Effect::NotFound, 0, &[]),
            Ok(Token::Error(error)) if !error.starts_with(b"UNCERTAIN ") => Self::Refused {
                ticket,
                words: str::from_utf8(error).unwrap_or("an unreadable error"),
            },
            // Our door says so at the end of its patience; and no load asks for arrays.
            _ => told(Outcome::Unknown(Doubt::TimedOut)),
        }
    }

    /// As given to `submit`.
    pub(super) const fn ticket(&self) -> u64 {
        match self {
            Self::Told(completion) => completion.ticket,
            Self::Refused { ticket, .. } => *ticket,
        }
    }

    /// The record of the command that was `begun` under this ticket; see [`Completion::record`].
    pub(super) fn record(&self, begun: history::Begun, completed: Time) -> history::Record {
        match self {
            Self::Told(completion) => completion.record(begun, completed),
            Self::Refused { words, .. } => {
                let outcome = history::Outcome::Rejected { reason: (*words).to_owned() };
                begun.ended(SessionId::default(), Sequence::default(), completed, outcome)
            }
        }
    }
}

impl Client for Core {
    fn new(options: &LoadOptions, number: usize) -> Self {
        let seed = options.seed.wrapping_mul(1_000_003).wrapping_add(number as u64);
        let mut core = Self::new(&options.targets, Options { seed, ..options.client });
        core.set_credentials(options.access.credentials.clone());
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

    fn take_ended(&mut self) -> Option<Ended<'_>> {
        self.poll_completion().map(Ended::Told)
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
