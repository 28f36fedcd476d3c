//! A command that waits for a group's outcome.

use sunstar_base::{ConnectionId, Time};
use sunstar_client::{Applied, Effect, Outcome, Rejection};
use sunstar_commands::Command;
use sunstar_wire::pubsub::{Batch, Recipients};
use sunstar_wire::resp::Writer;

use crate::plan::{Access, AccessMode, Step};
use crate::planted::{PlantedBug, is_planted};
use crate::protocol::{Failure, UNANSWERED_WRITE, write_encoded, write_failure};

/// A command in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pending {
    pub(crate) connection: ConnectionId,
    /// The position of the command's reply in its connection's sequence of replies.
    pub(crate) index: u64,
    /// The reply is not sent, because of `CLIENT REPLY`.
    pub(crate) no_reply: bool,
    pub(crate) shape: ReplyShape,
    pub(crate) command: &'static Command,
    pub(crate) access: Access,
    /// The command's database. The connection may have selected another since.
    pub(crate) database: u8,
    pub(crate) batch_offset: usize,
    pub(crate) start: Time,
}

/// A command that waits for the node's other cores or for the broker.
#[derive(Debug)]
pub(crate) struct DeferredReply {
    pub(crate) connection: ConnectionId,
    pub(crate) position: u64,
    pub(crate) no_reply: bool,
    pub(crate) command: &'static Command,
    pub(crate) started_at: Time,
}

/// A `PUBLISH` that waits for the commands pipelined before it, so that subscribers see their writes.
#[derive(Debug)]
pub(crate) struct DeferredPublish {
    pub(crate) reply: DeferredReply,
    pub(crate) audience: Recipients,
    pub(crate) batch: Batch,
}

/// How the outcome of a call becomes its command's reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyShape {
    Ok,
    Number,
    /// The reply is the outcome's value, or null if the key is missing.
    Value,
    /// The outcome holds the encoded reply, which is passed on.
    Raw,
    /// The outcome holds the reply to `EXEC`, whose null is a null array.
    Transaction,
    /// The outcome holds the replies to some of a transaction's commands. The gateway executes the others.
    PartialExec,
    /// The outcome goes to the multi-step command with this number.
    JobStep {
        job_id: u64,
        step: Step,
    },
    /// The outcome is not a reply: it goes to one of the per-slot watchers of a client that is blocked across groups.
    Watcher,
    /// The outcome goes to the sequencer, which sent the call to keep a cross-group pipeline in order.
    ToSequencer(SequencerCall),
}

/// A call sent by the sequencer, which orders cross-group pipelines by locking their keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SequencerCall {
    /// A pipelined command, by its index among the commands that its connection last sent together.
    Command(usize),
    /// A lock-free read, by its index among those sent together. Its reply says when its keys last changed.
    OptimisticRead(usize),
    /// A request to wait in a group's lock queue, for the pipeline lock with this nonce.
    JoinLockQueue(u64),
    /// A request to lock one group's keys. Holds the pipeline lock's nonce, and the group's index in that lock.
    Lock(u64, u32),
}

impl Pending {
    /// Whether the request belongs to a blocking command. No other request is in flight with exclusive access.
    pub(crate) fn is_blocking(&self) -> bool {
        self.access.mode == AccessMode::Exclusive
    }

    pub(crate) fn write_reply(&self, outcome: &Outcome<'_>, writer: &mut Writer<'_>) {
        match outcome {
            Outcome::Applied(applied) => self.write_success(applied, writer),
            Outcome::Rejected(rejection) => write_failure(&Failure::Rejected(*rejection), writer),
            Outcome::Unknown(_) if is_planted(PlantedBug::UncertainInvitesRetry) => {
                write_failure(&Failure::Rejected(Rejection::TimedOut), writer);
            }
            Outcome::Unknown(_) => write_failure(&UNANSWERED_WRITE, writer),
        }
    }

    fn write_success(&self, applied: &Applied<'_>, writer: &mut Writer<'_>) {
        match self.shape {
            ReplyShape::Ok
            | ReplyShape::PartialExec
            | ReplyShape::JobStep { .. }
            | ReplyShape::Watcher
            | ReplyShape::ToSequencer(_) => writer.ok(),
            ReplyShape::Number => writer.integer(applied.number),
            ReplyShape::Value if applied.effect == Effect::Done => writer.bulk(applied.value),
            ReplyShape::Value => writer.null(),
            ReplyShape::Transaction if applied.value == b"_\r\n" => writer.null_array(),
            ReplyShape::Raw | ReplyShape::Transaction => write_encoded(applied.value, writer),
        }
    }
}
