//! Commands gathered for one frame, and frames awaiting their reply.

use std::fmt;

use sunstar_base::{ConnectionId, Index, Sequence, SessionId, Time};
use sunstar_wire::client::{
    FLAG_MAY_PASS_LOCK_WAITERS, FLAG_ORDERED, Operation, Request, RequestBuilder, SealedRequest,
    parse_request,
};
use sunstar_wire::frame::scan_trusted;

use super::unrouted::{Caller, CommandRole, UnroutedCommand};
use super::wire_fields::WireFields;
use crate::api::{Evidence, Options, Place};

/// Reads that a gateway adds to a frame together.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct ForwardedReads {
    pub count: usize,
    pub bytes: usize,
    /// The tag of the frame that they may join if it is not sent yet.
    pub open_tag: Option<u64>,
    /// The tag for a frame that they begin.
    pub new_tag: u64,
}

/// The commands collected for a request frame that is still being built and has not been sent.
#[derive(Default)]
pub(super) struct StagedBatch {
    pub(super) builder: RequestBuilder,
    /// The caller of each command, in order.
    pub(super) callers: Vec<Caller>,
    /// The first command's sequence number, or zero for reads. Later commands are numbered consecutively.
    pub(super) first_sequence: Sequence,
    /// The deadline of the frame's first command.
    pub(super) deadline: Time,
    /// Whether this is an atomic batch, to which no further command may be added.
    pub(super) atomic: bool,
    /// Whether this batch continues the writes of one poll, and so must wait until all earlier writes have completed.
    pub(super) awaits_earlier_writes: bool,
    /// Whether a voucher was requested for these reads. No read may be added, because the voucher would not cover it.
    pub(super) precedes_voucher: bool,
    pub(super) continuation: Option<Continuation>,
    /// Set if the frame has a gateway's reads, and no callers (`channel/forwarded_reads.rs`).
    pub(super) tag: Option<u64>,
}

/// Marks a frame of speculative reads that continues the frame before it (`channel/continuations.rs`).
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Continuation {
    /// The applied index at which that frame was answered in full. `None` until then.
    pub(super) predecessor_index: Option<Index>,
}

impl StagedBatch {
    pub(super) fn is_piece(&self) -> bool {
        is_piece(&self.callers)
    }

    pub(super) fn lacks_space_for(&self, size: usize, options: &Options) -> bool {
        self.is_closed() || self.continuation.is_some() || self.is_full(size, options)
    }

    /// Whether no command may be added, however small.
    pub(super) fn is_closed(&self) -> bool {
        self.atomic || self.precedes_voucher || self.is_piece() || self.tag.is_some()
    }

    pub(super) fn is_full(&self, size: usize, options: &Options) -> bool {
        !self.callers.is_empty()
            && (self.callers.len() >= options.frame_commands_max
                || self.builder.data_len() + size > options.frame_bytes_max)
    }

    pub(super) fn push(&mut self, sequence: Sequence, fields: &WireFields<'_>, caller: Caller) {
        if self.callers.is_empty() {
            self.first_sequence = sequence;
        }
        let previous_id = self.callers.last().map(|last| last.order_stream);
        let is_new_stream = previous_id.is_some_and(|id| id != caller.order_stream);
        self.callers.push(caller);
        let WireFields { kind, flags, key, value, expected, .. } = *fields;
        let flags = flags | if is_new_stream { FLAG_MAY_PASS_LOCK_WAITERS } else { 0 };
        let operation = Operation { sequence, kind, flags, key, value, expected };
        let write_suffix = |out: &mut Vec<u8>| fields.write_tail(out);
        self.builder.push_with_value_tail(&operation, fields.tail_length(), write_suffix);
    }

    pub(super) fn clear(&mut self) {
        self.builder.clear();
        self.callers.clear();
        (self.continuation, self.tag) = (None, None);
        (self.atomic, self.awaits_earlier_writes, self.precedes_voucher) = (false, false, false);
    }
}

impl fmt::Debug for StagedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Staged({} from {})", self.callers.len(), self.first_sequence)
    }
}

/// A fully encoded request frame, kept for retries until each of its commands has an outcome.
#[derive(Debug)]
pub(super) struct Batch {
    /// The frame's request ID, which stays the same across retries.
    pub(super) request_id: u64,
    /// The session and the first command's sequence number, or `None` for reads.
    pub(super) session_sequence: Option<(SessionId, Sequence)>,
    /// The encoded frame, which is reused for retries.
    pub(super) frame: SealedRequest,
    /// The caller of each command, in order.
    pub(super) callers: Vec<Caller>,
    /// The deadline of the frame's first command.
    pub(super) deadline: Time,
    pub(super) state: BatchState,
    pub(super) atomic: bool,
    /// Whether the reply to an earlier attempt was lost. If so, the frame may have executed, and a rejected retry must
    /// not be reported as `Rejected`.
    pub(super) may_have_executed: bool,
    /// Whether unsent writes must wait for this frame, and be rerouted as well if any command in it is rerouted.
    pub(super) blocks_staged_writes: bool,
    pub(super) continuation: Option<Continuation>,
    /// Set if the frame has a gateway's reads, and no callers (`channel/forwarded_reads.rs`).
    pub(super) tag: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BatchState {
    /// The frame is waiting to be sent or resent.
    WaitingToSend,
    Sent {
        connection: ConnectionId,
        sent_at: Time,
    },
}

impl Batch {
    pub(super) fn is_in_flight_on(&self, link: ConnectionId) -> bool {
        matches!(self.state, BatchState::Sent { connection, .. } if connection == link)
    }

    /// Returns each command's session and sequence number, in order. The log position in each result is left unset.
    pub(super) fn command_identities(&self) -> impl Iterator<Item = Evidence> + use<> {
        let Self { session_sequence, atomic, .. } = *self;
        (0..).map(move |offset| {
            session_sequence.map_or_else(Evidence::default, |(session, first)| {
                let sequence = Sequence(first.0 + offset);
                Evidence { session, sequence, place: Place::default(), atomic }
            })
        })
    }

    /// Marks the frame for resending after its reply was lost. The frame may have executed.
    pub(super) fn mark_reply_lost(&mut self) {
        self.state = BatchState::WaitingToSend;
        self.may_have_executed = true;
    }
}

/// Whether the frame with these callers carries a piece of a long command or reply, and nothing else.
#[inline]
pub(super) fn is_piece(callers: &[Caller]) -> bool {
    matches!(callers, [Caller { role: CommandRole::Piece, .. }])
}

/// Decodes one of this client's frames back into commands. This slow path moves unexecuted commands to another session
/// or group.
pub(super) fn decode_commands(
    frame: &SealedRequest,
    callers: &[Caller],
    unrouted: &mut Vec<UnroutedCommand>,
) {
    let frame = scan_trusted(frame.bytes()).expect("a frame of our own encoding");
    let (operations, atomic, is_read) =
        match parse_request(&frame).expect("a frame of our own encoding") {
            Request::Write(batch) => (batch.operations(), batch.atomic, false),
            Request::Read(batch) => (batch.operations(), false, true),
            other => unreachable!("batches are writes or reads, not {other:?}"),
        };
    let fields = operations.map(|operation| {
        let Operation { kind, flags, key, value, expected, .. } = operation;
        let flags = flags & !(FLAG_ORDERED | FLAG_MAY_PASS_LOCK_WAITERS);
        WireFields { kind, flags, key, value, tail: None, expected, is_read }
    });
    if atomic {
        unrouted.push(UnroutedCommand::new(&fields.collect::<Vec<_>>(), callers[0]));
    } else {
        let commands = fields.zip(callers);
        unrouted.extend(commands.map(|(fields, &caller)| UnroutedCommand::new(&[fields], caller)));
    }
}
