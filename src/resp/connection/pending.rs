//! A command that waits for a group's outcome.

use sunstar_base::{ConnectionId, Time};
use sunstar_client::{Applied, Effect, Outcome, Rejection};
use sunstar_commands::Command;
use sunstar_wire::pubsub::{Audience, Batch};
use sunstar_wire::resp::Writer;

use crate::plan::{Reach, Step, Way};
use crate::planted::{Mistake, makes};
use crate::protocol::{Failure, UNANSWERED, write_encoded, write_failure};

/// A command in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pending {
    pub(crate) connection: ConnectionId,
    /// Its reply's, in the connection.
    pub(crate) place: u64,
    /// Its reply is not sent.
    pub(crate) silent: bool,
    pub(crate) shape: Shape,
    pub(crate) command: &'static Command,
    pub(crate) reach: Reach,
    /// The connection may have selected another since.
    pub(crate) database: u8,
    /// Where it begins in the bytes of its burst.
    pub(crate) offset: usize,
    pub(crate) began: Time,
}

/// A command that waits for the node's other cores or for the broker.
#[derive(Debug)]
pub(crate) struct Awaited {
    pub(crate) connection: ConnectionId,
    pub(crate) place: u64,
    pub(crate) silent: bool,
    pub(crate) called: &'static Command,
    pub(crate) began: Time,
}

/// A `PUBLISH` that waits for the other commands of its burst, because a subscriber must find what was written before it.
#[derive(Debug)]
pub(crate) struct HeldMessage {
    pub(crate) awaited: Awaited,
    pub(crate) audience: Audience,
    pub(crate) batch: Batch,
}

/// What the answer becomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// `+OK`.
    Ok,
    /// The number.
    Number,
    /// The value, if the key is there.
    Value,
    /// The reply to a call, as it is.
    Reply,
    /// The same of a transaction, whose null is an array's.
    Transaction,
    /// The same where other commands of the transaction are no part of the call.
    Queued,
    /// Part of the multi-step command of this number.
    Step { number: u64, step: Step },
    /// Nothing: it is for a watcher of a blocked client.
    Watcher,
    /// The sequencer knows: it concerns one of its calls.
    Sequenced(Sequenced),
}

/// A call of the sequencer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sequenced {
    /// The command at this position in its connection's current round.
    Command(usize),
    /// The read at this position in that round, whose reply tells the age of its keys.
    Aged(usize),
    /// The lock with this nonce waits in a group's queue.
    Queue(u64),
    /// It asks for one group's part.
    Lock(u64, u32),
}

impl Pending {
    /// Whether it is a step of a blocking command. No other call keeps its connection to itself.
    pub(crate) fn is_blocking(&self) -> bool {
        self.reach.way == Way::Exclusive
    }

    /// Writes the reply.
    pub(crate) fn answer(&self, outcome: &Outcome<'_>, writer: &mut Writer<'_>) {
        match outcome {
            Outcome::Applied(applied) => self.success(applied, writer),
            Outcome::Rejected(rejection) => write_failure(&Failure::Rejected(*rejection), writer),
            Outcome::Unknown(_) if makes(Mistake::UncertainInvitesRetry) => {
                write_failure(&Failure::Rejected(Rejection::TimedOut), writer);
            }
            Outcome::Unknown(_) => write_failure(&UNANSWERED, writer),
        }
    }

    fn success(&self, applied: &Applied<'_>, writer: &mut Writer<'_>) {
        match (self.shape, applied.effect) {
            (
                Shape::Ok
                | Shape::Queued
                | Shape::Step { .. }
                | Shape::Watcher
                | Shape::Sequenced(_),
                _,
            ) => {
                writer.ok();
            }
            (Shape::Number, _) => writer.integer(applied.number),
            (Shape::Value, Effect::Done) => writer.bulk(applied.value),
            (Shape::Value, _) => writer.null(),
            (Shape::Transaction, _) if applied.value == b"_\r\n" => writer.null_array(),
            (Shape::Reply | Shape::Transaction, _) => write_encoded(applied.value, writer),
        }
    }
}
