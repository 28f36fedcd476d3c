//! A command that waits for a group's outcome.

use sunstar_base::{ConnectionId, Time};
use sunstar_client::{Applied, Effect, Outcome};
use sunstar_commands::Command;
use sunstar_wire::pubsub::{Batch, Recipients};
use sunstar_wire::resp::Writer;

use crate::plan::{AccessMode, SlotAccess, StepId};
use crate::protocol::{Failure, UNANSWERED_WRITE_FAILURE, write_encoded, write_failure};

/// A command in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pending {
    pub(crate) connection: ConnectionId,
    /// The position of the command's reply in its connection's sequence of replies.
    pub(crate) reply_position: u64,
    /// The reply is not sent, because of `CLIENT REPLY`.
    pub(crate) no_reply: bool,
    pub(crate) reply_shape: ReplyShape,
    pub(crate) command: &'static Command,
    pub(crate) access: SlotAccess,
    /// The command's database. The connection may have selected another since.
    pub(crate) database: u8,
    pub(crate) command_input_offset: usize,
    /// Whether the command is a read that is sent only once, and else abandoned (`speculation.rs`).
    pub(crate) is_speculative: bool,
    pub(crate) start: Time,
}

/// A command that waits for the node's other cores or for the broker.
#[derive(Debug)]
pub(crate) struct DeferredReply {
    pub(crate) connection: ConnectionId,
    pub(crate) reply_position: u64,
    pub(crate) no_reply: bool,
    pub(crate) command: &'static Command,
    pub(crate) started_at: Time,
}

/// A `PUBLISH` that waits for the commands pipelined before it, so that subscribers see their writes.
#[derive(Debug)]
pub(crate) struct DeferredPublish {
    pub(crate) reply: DeferredReply,
    pub(crate) recipients: Recipients,
    pub(crate) batch: Batch,
}

/// How the outcome of a call becomes its command's reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyShape {
    Ok,
    Number,
    /// The reply is the outcome's value, or null if the key is missing.
    ValueOrNull,
    /// The outcome holds the encoded reply, which is passed on.
    Raw,
    /// The outcome holds the reply to `EXEC`, whose null is a null array.
    Transaction,
    /// The outcome holds the replies to some of a transaction's commands. The gateway executes the others.
    PartOfExecReplies,
    /// The outcome goes to the multi-step command with this number.
    JobStep {
        job_id: u64,
        step_id: StepId,
    },
    /// The result is not sent to the client. It belongs to one slot's wait of a command blocked on several groups.
    ToKeyWatcher,
    /// The result goes to the blocked readers of feeds, which know the call by this ticket.
    ToFeedReaders(usize),
    /// The result goes not to the client but to the `PipelineSequencer`, which keeps a pipeline in order across groups.
    ToPipelineSequencer(SequencerRequest),
}

/// A request sent by the sequencer: the component that locks keys to keep a pipeline in order across Raft groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SequencerRequest {
    /// A pipelined command, by its index among the commands that its connection last sent together.
    Command(usize),
    /// A lock-free read, by its index among those sent together. Its reply says when its keys last changed.
    OptimisticRead(usize),
    /// A pipeline's request to queue for key locks that others hold. The number is the ID of the pipeline's lock.
    JoinLockQueue(u64),
    /// A request to lock a pipeline's keys in one group: the lock's ID, and an index into the lock's list of groups.
    LockGroupKeys(u64, u32),
}

impl ReplyShape {
    /// Whether the outcome goes to a part of the gateway that keeps it in a buffer of its own.
    pub(crate) const fn needs_owned_reply(self) -> bool {
        matches!(self, Self::JobStep { .. } | Self::ToFeedReaders(_) | Self::ToPipelineSequencer(_))
    }
}

impl Pending {
    /// Whether this is a blocking command such as `BLPOP`. Only those are pending with `AccessMode::Exclusive`.
    pub(crate) fn is_blocking(&self) -> bool {
        self.access.mode == AccessMode::Exclusive
    }

    pub(crate) fn write_reply(&self, outcome: &Outcome<'_>, writer: &mut Writer<'_>) {
        match outcome {
            Outcome::Applied(applied) => self.write_success(applied, writer),
            Outcome::Rejected(rejection) => write_failure(&Failure::Rejected(*rejection), writer),
            Outcome::Unknown(_) => write_failure(&UNANSWERED_WRITE_FAILURE, writer),
        }
    }

    fn write_success(&self, applied: &Applied<'_>, writer: &mut Writer<'_>) {
        match self.reply_shape {
            ReplyShape::Ok
            | ReplyShape::PartOfExecReplies
            | ReplyShape::JobStep { .. }
            | ReplyShape::ToKeyWatcher
            | ReplyShape::ToFeedReaders(_)
            | ReplyShape::ToPipelineSequencer(_) => writer.ok(),
            ReplyShape::Number => writer.integer(applied.number),
            ReplyShape::ValueOrNull if applied.effect == Effect::Done => writer.bulk(applied.value),
            ReplyShape::ValueOrNull => writer.null(),
            ReplyShape::Transaction if applied.value == b"_\r\n" => writer.null_array(),
            ReplyShape::Raw | ReplyShape::Transaction => write_encoded(applied.value, writer),
        }
    }
}
