//! A command that waits for a group's outcome.

use sunstar_base::{ConnectionId, Time};
use sunstar_client::{Applied, Effect, Outcome, Rejection};
use sunstar_commands::Command;
use sunstar_wire::pubsub::{Audience, Batch};
use sunstar_wire::resp::Writer;

use crate::plan::{Reach, Step, Way};
use crate::planted::{PlantedBug, is_planted};
use crate::protocol::{Failure, UNANSWERED, write_encoded, write_failure};

/// A command in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pending {
    pub(crate) connection: ConnectionId,
    /// The place of the command's reply in its connection's order of replies.
    pub(crate) place: u64,
    /// The reply is not sent, because of `CLIENT REPLY`.
    pub(crate) silent: bool,
    pub(crate) shape: Shape,
    pub(crate) command: &'static Command,
    pub(crate) reach: Reach,
    /// The command's database. The connection may have selected another since.
    pub(crate) database: u8,
    /// The offset of the command in the bytes of its burst.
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

/// How the outcome of a call becomes its command's reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// The reply is `+OK`.
    Ok,
    /// The reply is the outcome's number.
    Number,
    /// The reply is the outcome's value, or null if the key is missing.
    Value,
    /// The outcome holds the encoded reply, which is passed on.
    Reply,
    /// The outcome holds the reply to `EXEC`, whose null is a null array.
    Transaction,
    /// The outcome holds the replies to some of a transaction's commands. The gateway executes the others.
    Queued,
    /// The outcome goes to the multi-step command with this number.
    Step { number: u64, step: Step },
    /// The outcome goes to a watcher of a blocked client, and is no reply.
    Watcher,
    /// The outcome goes to the sequencer, which has sent the call.
    Sequenced(Sequenced),
}

/// A call of the sequencer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sequenced {
    /// The command at this position in its connection's current round.
    Command(usize),
    /// The read at this position in its connection's current round, whose reply says when its keys last changed.
    Aged(usize),
    /// The lock with this nonce waits in a group's queue.
    Queue(u64),
    /// The lock with this nonce asks one group for the part with this index.
    Lock(u64, u32),
}

impl Pending {
    /// Whether the call is a step of a blocking command. No other call is in flight as `Way::Exclusive`.
    pub(crate) fn is_blocking(&self) -> bool {
        self.reach.way == Way::Exclusive
    }

    /// Writes the command's reply, given its outcome.
    pub(crate) fn answer(&self, outcome: &Outcome<'_>, writer: &mut Writer<'_>) {
        match outcome {
            Outcome::Applied(applied) => self.success(applied, writer),
            Outcome::Rejected(rejection) => write_failure(&Failure::Rejected(*rejection), writer),
            Outcome::Unknown(_) if is_planted(PlantedBug::UncertainInvitesRetry) => {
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
