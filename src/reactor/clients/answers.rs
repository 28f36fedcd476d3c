//! Answers as frames: results of applied entries, values read, refusals.

use sunstar_base::{GroupId, Index, NodeId, SessionId, Slot, WallTime};
use sunstar_kv::{self as kv, Machine, Place};
use sunstar_placement::ShardMap;
use sunstar_raft as raft;
use sunstar_wire::client::{
    Answer, Operation, OperationKind, Outcome, ReadBatch, ReplyBuilder, ReplyHead, Request, Status,
    WriteBatch, parse_request,
};
use sunstar_wire::frame::{self, Frame, FrameKind};
use sunstar_wire::map::SlotRun;

use super::queue::{Origin, Waiting};
use super::reads::Round;
use super::replies::Replies;
use super::waits::{self, SUSPENDING, Waits};
use crate::convert;
use crate::movement::orders::Hosted;
use crate::movement::state::GroupState;

/// Counts for the status page.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counters {
    pub commands: u64,
    pub reads: u64,
    pub deduplicated: u64,
    /// Keys that expired in groups led here at the time.
    pub expired: u64,
}

/// Builds answers; its buffers are reused, so that an answer costs no allocation.
#[derive(Default)]
pub(super) struct Answers {
    builder: ReplyBuilder,
    pub(super) counters: Counters,
    pub(super) waits: Waits,
}

/// Where in an entry a frame stands.
#[derive(Clone, Copy, Debug, Default)]
struct At {
    /// Clients' frames before it.
    ordinal: u32,
    /// Commands before its first, or before the next to be applied.
    position: u32,
    /// Who awaits its answers here: on one replica of a group at most.
    origin: Option<Origin>,
}

/// How far a round of reads is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answered {
    /// To its end.
    Wholly,
    /// As far as one turn may.
    Partly,
    /// The next one met something that is gone once the log's time is so late: it is for the log to say so.
    UpTo(WallTime),
}

/// What all answers of one group have in common.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Context {
    pub group: GroupId,
    pub epoch: u64,
    pub leader: Option<NodeId>,
}

impl Context {
    fn head(self, request: u64, outcome: Outcome) -> ReplyHead {
        ReplyHead {
            request,
            session: SessionId(0),
            leader: self.leader.unwrap_or_default(),
            epoch: self.epoch,
            group: self.group,
            outcome,
        }
    }
}

impl Answers {
    /// Applies a command entry to what is `hosted`. `waiting`, if someone here awaits the outcome: one per
    /// frame of the entry; else empty.
    pub(super) fn apply(
        &mut self,
        mut hosted: Hosted<'_>,
        entry: &raft::Entry,
        waiting: &[Waiting],
        context: Context,
        replies: &mut Replies,
    ) {
        hosted.machine.begin_entry(entry.index, entry.term, entry.timestamp);
        hosted.machine.allow(crate::memory::allowance_of(&entry.payload));
        let mut rest: &[u8] = &entry.payload;
        let mut at = At::default();
        while let Some(frame) = frame::scan_trusted(rest) {
            rest = &rest[frame.bytes.len()..];
            if frame.kind == FrameKind::Allowance {
                continue;
            }
            if frame.kind == FrameKind::Order {
                hosted.obey(&frame);
                continue;
            }
            let waiting = waiting.get(at.ordinal as usize);
            at.origin = waiting.map(|waiting| waiting.origin);
            let head = self.apply_frame(&mut hosted, &frame, &mut at, context);
            if let Some(waiting) = waiting {
                let head = ReplyHead { request: waiting.request, ..head };
                self.builder.encode(&head, replies.buffer(waiting.origin));
            }
            at.ordinal += 1;
        }
        for (token, reply) in hosted.machine.take_served() {
            let Some(origin) = self.waits.take(hosted.group, token) else { continue };
            let answer = Answer {
                status: Status::Ok,
                number: token.cast_signed(),
                index: entry.index,
                position: 0,
            };
            self.builder.push_written(answer, Some(&reply));
            self.builder.encode(&context.head(0, Outcome::Ok), replies.buffer(origin));
        }
    }

    /// Answers a round of reads from `machine` as of the log time `now`, everything they must see being applied.
    pub(super) fn read(
        &mut self,
        (machine, signpost): (&Machine, Signpost<'_>),
        now: WallTime,
        round: &mut Round,
        context: Context,
        replies: &mut Replies,
    ) -> Answered {
        while let Some(waiting) = round.waiting.get(round.answered) {
            if replies.is_full() {
                return Answered::Partly;
            }
            let rest = &round.frames[round.answered_bytes..];
            let frame = frame::scan_trusted(rest).expect("a round holds a frame per waiter");
            let Ok(Request::Read(batch)) = parse_request(&frame) else {
                unreachable!("only read frames that could be parsed are gathered")
            };
            let own = (machine, signpost);
            if let Err(due) = machine.read_at(now, || self.push_reads(own, &batch, context.group)) {
                self.builder.clear();
                return Answered::UpTo(due);
            }
            self.counters.reads += batch.len() as u64;
            let head = context.head(waiting.request, Outcome::Ok);
            replies.append_values(waiting.origin, |out| self.builder.encode(&head, out));
            self.builder.clear();
            round.answered += 1;
            round.answered_bytes += frame.bytes.len();
        }
        Answered::Wholly
    }

    /// Reads what one frame asks for.
    fn push_reads(
        &mut self,
        (machine, signpost): (&Machine, Signpost<'_>),
        batch: &ReadBatch<'_>,
        group: GroupId,
    ) {
        let (applied, ..) = machine.applied();
        let calls = |operation: Operation<'_>| operation.kind == OperationKind::Call;
        if batch.operations().any(calls) {
            for operation in batch.operations() {
                self.push_read((machine, signpost), &operation, applied, group);
            }
        } else {
            let mut operations = batch.operations();
            machine.get_all(batch.operations().map(|operation| operation.key), |value| {
                let operation = operations.next().expect("a value for each of them");
                self.push_value(value, signpost, &operation, (applied, group));
            });
        }
    }

    /// Answers a waiter with one value that was not read from a key.
    pub(super) fn give(
        &mut self,
        waiting: Waiting,
        value: &[u8],
        context: Context,
        replies: &mut Replies,
    ) {
        let answer = Answer { status: Status::Ok, number: 0, index: Index::ZERO, position: 0 };
        self.builder.push(answer, Some(value));
        let head = context.head(waiting.request, Outcome::Ok);
        replies.append_values(waiting.origin, |out| self.builder.encode(&head, out));
    }

    /// Tells a waiter that its frame did not and will not happen.
    pub(super) fn refuse(
        &mut self,
        waiting: Waiting,
        outcome: Outcome,
        detail: Option<&str>,
        context: Context,
        replies: &mut Replies,
    ) {
        let head = context.head(waiting.request, outcome);
        self.builder.encode_refusal(&head, detail, replies.buffer(waiting.origin));
    }

    /// Refuses a frame, some of whose slots other groups are to be asked for.
    pub(super) fn refuse_and_send_on(
        &mut self,
        waiting: Waiting,
        outcome: Outcome,
        elsewhere: &[SlotRun],
        context: Context,
        replies: &mut Replies,
    ) {
        let head = context.head(waiting.request, outcome);
        self.builder.encode_elsewhere(&head, elsewhere, replies.buffer(waiting.origin));
    }

    fn apply_frame(
        &mut self,
        hosted: &mut Hosted<'_>,
        frame: &Frame<'_>,
        at: &mut At,
        context: Context,
    ) -> ReplyHead {
        let mut head = context.head(0, Outcome::Ok);
        match parse_request(frame) {
            // Proposed before its leader had applied the entry that says that the group was recovered.
            Ok(Request::Write(_)) if hosted.slots.is_fenced() => head.outcome = Outcome::NotLeader,
            Ok(Request::Write(batch)) => {
                head.outcome = self.apply_batch(hosted, &batch, at);
            }
            Ok(Request::OpenSession { .. }) => match hosted.machine.open_session(at.ordinal) {
                Ok(session) => head.session = session,
                Err(error) => head.outcome = outcome_of(error),
            },
            Ok(Request::CloseSession { session, .. }) => hosted.machine.close_session(session),
            // The leader lets none of these in; all replicas pass over one in the same way.
            Ok(Request::Read(_) | Request::Map { .. }) | Err(_) => {
                head.outcome = Outcome::Malformed;
            }
        }
        head
    }

    fn apply_batch(
        &mut self,
        hosted: &mut Hosted<'_>,
        batch: &WriteBatch<'_>,
        at: &mut At,
    ) -> Outcome {
        let Hosted { group, machine, slots, map, .. } = hosted;
        let (group, signpost): (_, Signpost<'_>) = (*group, (slots, map));
        let (index, _, time) = machine.applied();
        if batch.session == SUSPENDING {
            waits::suspend(machine, batch);
        }
        self.counters.commands += batch.len() as u64;
        let first = at.position;
        at.position +=
            u32::try_from(batch.len()).expect("a frame's commands are counted in 16 bits");
        let mut session = match machine.begin_batch(batch.session, batch.lowest_awaited) {
            Ok(session) => session,
            Err(error) => return outcome_of(error),
        };
        if batch.atomic {
            let commands: Vec<_> =
                batch.operations().map(|operation| convert::command_of(&operation)).collect();
            let answers = session.apply_atomic(Place { index, position: first }, &commands);
            for (answer, operation) in answers.iter().zip(batch.operations()) {
                self.counters.deduplicated += u64::from(answer.repeated);
                if at.origin.is_some() {
                    self.push_write(answer, signpost, operation.slot(), group);
                }
            }
            return Outcome::Ok;
        }
        let commands = batch.operations().map(|operation| convert::command_of(&operation));
        session.apply_all(Place { index, position: first }, commands, |command, answer| {
            self.counters.deduplicated += u64::from(answer.repeated);
            let Some(origin) = at.origin else { return };
            if let Some(kv::Notice { token, .. }) =
                answer.reply.as_deref().and_then(kv::Notice::read)
                && let Some(command) = command
                && self.waits.add((group, token), origin, command.operation, time)
            {
                let row = Answer {
                    status: Status::Waiting,
                    number: token.cast_signed(),
                    ..convert::row_of(&answer)
                };
                self.builder.push_written(row, answer.reply.as_deref());
            } else {
                self.push_write(&answer, signpost, command.map(|it| it.operation.slot()), group);
            }
        });
        Outcome::Ok
    }

    fn push_write(
        &mut self,
        answer: &kv::Answer,
        signpost: Signpost<'_>,
        slot: Option<Slot>,
        group: GroupId,
    ) {
        let mut row = convert::row_of(answer);
        if row.status == Status::WrongSlot {
            row.number = whom_to_ask(signpost, group, slot);
        }
        self.builder.push_written(row, answer.reply.as_deref());
    }

    fn push_read(
        &mut self,
        (machine, signpost): (&Machine, Signpost<'_>),
        operation: &Operation<'_>,
        applied: Index,
        group: GroupId,
    ) {
        if operation.kind != OperationKind::Call {
            return machine.get_all([operation.key].into_iter(), |value| {
                self.push_value(value, signpost, operation, (applied, group));
            });
        }
        let answer = |status, number| Answer { status, number, index: applied, position: 0 };
        let called = operation.slot().map(|slot| machine.call(slot, operation.value));
        match called {
            Some(Ok((status, reply))) => {
                let looked_up = machine.take_lookups().number();
                self.builder.push(answer(convert::status_of(status), looked_up), Some(&reply));
            }
            Some(Err(kv::WrongSlot)) => {
                let number = whom_to_ask(signpost, group, operation.slot());
                self.builder.push(answer(Status::WrongSlot, number), None);
            }
            None => self.builder.push(answer(Status::UnknownCommand, 0), None),
        }
    }

    fn push_value(
        &mut self,
        value: Result<&[u8], kv::Status>,
        signpost: Signpost<'_>,
        operation: &Operation<'_>,
        (applied, group): (Index, GroupId),
    ) {
        let answer = |status, number| Answer { status, number, index: applied, position: 0 };
        match value {
            Ok(value) => self.builder.push(answer(Status::Ok, 0), Some(value)),
            Err(kv::Status::WrongSlot) => {
                let number = whom_to_ask(signpost, group, operation.slot());
                self.builder.push(answer(Status::WrongSlot, number), None);
            }
            Err(status) => self.builder.push(answer(convert::status_of(status), 0), None),
        }
    }
}

/// What says who has a slot that is not here.
type Signpost<'a> = (&'a GroupState, &'a ShardMap);

/// The number of a `WrongSlot`: the group to ask instead, 0 if that is not known.
fn whom_to_ask((slots, map): Signpost<'_>, group: GroupId, slot: Option<Slot>) -> i64 {
    slot.map_or(0, |slot| slots.whom_to_ask((group, slot), map).0.into())
}

fn outcome_of(error: kv::SessionError) -> Outcome {
    match error {
        kv::SessionError::Expired => Outcome::SessionExpired,
        kv::SessionError::Full => Outcome::SessionsFull,
    }
}
