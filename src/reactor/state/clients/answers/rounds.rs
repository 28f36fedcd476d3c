//! Answers a round of reads from the state.
//!
//! Values are looked up at once. A frame with calls is read by a task, which can be suspended.

use sunstar_base::stage::owner_of;
use sunstar_base::{AlignedBuf, Index, Slot, WallTime, sources};
use sunstar_kv::{self as kv, Machine, Progress, SuspendedTask};
use sunstar_wire::client::{
    Answer, Operation, OperationKind, Outcome, ReadBatch, ReplyBuilder, Request, Status,
    parse_request,
};
use sunstar_wire::frame::{self, Frame};

use super::{CommandExecutor, ReplyContext, SlotLocator, redirect_target};
use crate::convert;
use crate::state::clients::reads::ReadRound;
use crate::state::clients::replies::Replies;

/// A suspended frame of reads.
pub(crate) struct PausedRead(SuspendedTask<(ReplyBuilder, ReadResult)>);

/// The result of executing a read frame: see [`Machine::read_at_time`]. The answers are left in a reply builder, where each
/// `WrongSlot` still carries its slot number instead of the group to redirect to.
type ReadResult = Result<(), WallTime>;

pub(crate) enum RoundProgress {
    Complete,
    /// The reply limit of this event-loop turn is reached, and frames remain.
    Partial,
    /// The next frame read an expired key. It must wait until log time reaches this value, since only the log expires keys.
    AwaitsExpiry(WallTime),
    /// The next read request ran out of its time slice, and must be resumed later.
    Suspended(PausedRead),
}

impl PausedRead {
    pub(crate) const fn executed_instructions(&self) -> u64 {
        self.0.call_work_used()
    }

    /// Drops the suspended read without an answer. `machine` stays as it was.
    pub(crate) fn abandon(self, machine: &mut Machine) {
        self.0.abandon(machine);
    }
}

impl CommandExecutor {
    /// Answers a round of reads from `machine` at log time `now`; their read index must be applied. With `rest`,
    /// resumes only the suspended frame.
    pub(crate) fn read(
        &mut self,
        machine: &mut Machine,
        locator: SlotLocator<'_>,
        now: WallTime,
        (round, mut rest): (&mut ReadRound, Option<PausedRead>),
        context: ReplyContext,
        replies: &mut Replies,
    ) -> RoundProgress {
        let is_resumed = rest.is_some();
        while let Some(waiting) = round.waiters.get(round.answered_count) {
            if rest.is_none() && (is_resumed || replies.is_full()) {
                return RoundProgress::Partial;
            }
            let frame = frame::scan_trusted(&round.frames[round.answered_bytes..]);
            let frame = frame.expect("a round holds a frame per waiter");
            match self.read_frame(machine, &frame, now, rest.take()) {
                Progress::Done(Ok(())) => {}
                Progress::Done(Err(due)) => {
                    self.builder.clear();
                    return RoundProgress::AwaitsExpiry(due);
                }
                Progress::Suspended(rest) => return RoundProgress::Suspended(rest),
            }
            self.counters.reads += self.builder.len() as u64;
            self.builder.map_answer_numbers(Status::WrongSlot, |slot| {
                match u16::try_from(slot).ok().and_then(Slot::new) {
                    // The slot is served here but a key is locked, so the client must retry at this group.
                    Some(slot) if machine.slot_state(slot) == kv::SlotState::Served => {
                        context.group.0.into()
                    }
                    slot => redirect_target(locator, context.group, slot),
                }
            });
            let head = context.reply_head(waiting.request, Outcome::Ok);
            replies.send_values(waiting.origin, &head, &mut self.builder);
            round.answered_count += 1;
            round.answered_bytes += frame.bytes.len();
        }
        RoundProgress::Complete
    }

    fn read_frame(
        &mut self,
        machine: &mut Machine,
        frame: &Frame<'_>,
        now: WallTime,
        rest: Option<PausedRead>,
    ) -> Progress<ReadResult, PausedRead> {
        let batch = parse_read_batch(frame);
        if rest.is_none() {
            self.locality.record_frame(batch.operations(), &mut self.read_hotspots);
        }
        let progress = if let Some(PausedRead(task)) = rest {
            task.resume(machine)
        } else if batch.operations().any(|operation| operation.kind == OperationKind::Call) {
            let bytes = AlignedBuf::copy_of(frame.bytes);
            let mut builder = std::mem::take(&mut self.builder);
            machine.set_limits(self.limits);
            machine.read_in_time_slices(move |machine| {
                let batch =
                    parse_read_batch(&frame::scan_trusted(&bytes).expect("a copy of a frame"));
                let read =
                    machine.read_at_time(now, || execute_reads(machine, &batch, &mut builder));
                (builder, read)
            })
        } else {
            let read = || execute_gets(machine, batch.operations(), &mut self.builder);
            return Progress::Done(machine.read_at_time(now, read));
        };
        match progress {
            Progress::Done((builder, read)) => {
                self.builder = builder;
                machine.drain_script_activity(Some(self.builder.notes_mut()));
                Progress::Done(read)
            }
            Progress::Suspended(task) => Progress::Suspended(PausedRead(task)),
        }
    }
}

fn parse_read_batch<'a>(frame: &Frame<'a>) -> ReadBatch<'a> {
    let Ok(Request::Read(batch)) = parse_request(frame) else {
        unreachable!("only read frames that could be parsed are gathered")
    };
    batch
}

/// Reads a frame's operations in order. Once a reply has not fitted or a script's source is
/// missing, the rest is not read: the client asks for it again, in order.
fn execute_reads(machine: &Machine, batch: &ReadBatch<'_>, builder: &mut ReplyBuilder) {
    let (applied, ..) = machine.applied();
    let calls = batch.operations().filter(|it| it.kind == OperationKind::Call);
    let (mut ahead, mut fetched) = (calls.filter_map(|it| Some((it.slot()?, it.value))), 0_usize);
    for operation in batch.operations() {
        if fetched == 0 && batch.len() > 1 {
            fetched = machine.prefetch_calls(&mut ahead);
        }
        fetched = fetched.saturating_sub(1);
        if matches!(builder.last_status(), Some(Status::ReplyFull | Status::ValueTooLarge)) {
            builder.push(answer(Status::ReplyFull, 0, applied), None);
        } else if operation.kind == OperationKind::Call {
            answer_call(machine, &operation, builder);
        } else {
            execute_gets(machine, std::iter::once(operation), builder);
        }
    }
}

fn answer_call(machine: &Machine, operation: &Operation<'_>, builder: &mut ReplyBuilder) {
    let (applied, ..) = machine.applied();
    let owner = owner_of(operation.expected);
    match operation.slot().map(|slot| machine.execute_read(owner, slot, operation.value)) {
        Some((kv::Status::WindowExceeded, _)) => {
            builder.push(answer(Status::ReplyFull, sources::MISSING, applied), None);
        }
        Some((kv::Status::WrongSlot, wanted)) => {
            builder.push(wrong_slot(operation, applied), Some(&wanted));
        }
        Some((status, reply)) => {
            let looked_up = machine.take_lookup_counts().to_packed_i64();
            builder.push(answer(convert::status_to_wire(status), looked_up, applied), Some(&reply));
        }

        None => builder.push(answer(Status::UnknownCommand, 0, applied), None),
    }
}

fn execute_gets<'a>(
    machine: &Machine,
    mut operations: impl Iterator<Item = Operation<'a>> + Clone,
    builder: &mut ReplyBuilder,
) {
    let (applied, ..) = machine.applied();
    // The client refetches an oversized value, so later reads must be retried too, or they would see an older state.
    let mut is_truncated = false;
    machine.get_all(operations.clone().map(|operation| operation.key), |value| {
        let operation = operations.next().expect("a value for each of them");
        match value {
            _ if is_truncated => builder.push(answer(Status::ReplyFull, 0, applied), None),
            Ok(value) => builder.push(answer(Status::Ok, 0, applied), Some(value)),
            Err(kv::Status::WrongSlot) => builder
                .push(wrong_slot(&operation, applied), Some(&machine.locks_for_get(operation.key))),
            Err(status) => {
                is_truncated = status == kv::Status::ValueTooLarge;
                builder.push(answer(convert::status_to_wire(status), 0, applied), None);
            }
        }
    });
}

fn wrong_slot(operation: &Operation<'_>, applied: Index) -> Answer {
    answer(Status::WrongSlot, operation.slot().map_or(-1, |slot| slot.number().into()), applied)
}

const fn answer(status: Status, number: i64, applied: Index) -> Answer {
    Answer { status, number, index: applied, position: 0 }
}
