//! Answers a batch of read requests from the state machine.
//!
//! Plain key lookups run at once. A request with Redis commands or long values runs as a task, which can be suspended.

use sunstar_base::call::call_of;
use sunstar_base::resp::{Reader, Token};
use sunstar_base::stage::{Handle, Owner, is_long_reply, owner_of};
use sunstar_base::{AlignedBuf, Index, Slot, WallTime, sources};
use sunstar_kv::{self as kv, Machine, SuspendedTask, TimeSliceResult};
use sunstar_wire::client::{
    Answer, FLAG_LONG_VALUE, Operation, OperationKind, Outcome, ReadBatch, ReplyBuilder, Request,
    Status, parse_request,
};
use sunstar_wire::frame::{self, Frame};

use super::{CommandExecutor, ReplyContext, SlotLocator, redirect_group_number};
use crate::convert;
use crate::state::clients::reads::ReadRound;
use crate::state::clients::replies::Replies;

/// The most long replies to one frame. Each takes little room in the frame's reply, but much work and memory here.
const LONG_REPLIES_MAX: usize = 128;

/// A frame stops at a long string if its `Get`s already have so many bytes left to fetch. The gateway sends the rest of a
/// pipeline when it has those, so it does not hold a whole batch of long values at once.
const LONG_GET_BYTES_MAX: u64 = 8 << 20;

/// A suspended frame of reads.
pub(crate) type SuspendedRead = SuspendedTask<(ReplyBuilder, ReadResult)>;

/// The result of executing a batch of reads: see [`Machine::read_at_time`]. The answers themselves are in a reply
/// builder. There, the slot number in each `WrongSlot` has yet to be replaced by the group to redirect to.
type ReadResult = Result<(), WallTime>;

/// A `Get` with [`FLAG_LONG_VALUE`] has found a long string, and is left without an answer.
struct NeedsCall;

pub(crate) enum ReadRoundProgress {
    Complete,
    /// Some reads are still unanswered, because the limit on replies per event-loop turn was reached.
    Partial,
    /// The next frame read an expired key. It must wait until log time reaches this value, since only the log expires keys.
    AwaitsKeyExpiry(WallTime),
    /// The next read request ran out of its time slice, and must be resumed later.
    Suspended(SuspendedRead),
}

impl CommandExecutor {
    /// Answers a batch of reads from `machine` at log time `now`. Their read index must already be applied. If `rest`
    /// holds a suspended read, only that request is resumed.
    pub(crate) fn read(
        &mut self,
        machine: &mut Machine,
        locator: SlotLocator<'_>,
        now: WallTime,
        (round, mut rest): (&mut ReadRound, Option<SuspendedRead>),
        context: ReplyContext,
        replies: &mut Replies,
    ) -> ReadRoundProgress {
        let is_resumed = rest.is_some();
        while let Some(waiting) = round.waiters.get(round.answered_count) {
            if rest.is_none() && (is_resumed || replies.is_read_budget_spent()) {
                return ReadRoundProgress::Partial;
            }
            let frame =
                frame::scan_trusted(&round.request_frames[round.answered_requests_end_offset..]);
            let frame = frame.expect("a round holds a frame per waiter");
            match self.execute_read_frame(machine, &frame, now, rest.take()) {
                TimeSliceResult::Done(Ok(())) => {}
                TimeSliceResult::Done(Err(due)) => {
                    self.builder.clear();
                    return ReadRoundProgress::AwaitsKeyExpiry(due);
                }
                TimeSliceResult::Suspended(rest) => return ReadRoundProgress::Suspended(rest),
            }
            self.counters.reads += self.builder.len() as u64;
            self.builder.map_answer_numbers(Status::WrongSlot, |slot| {
                match u16::try_from(slot).ok().and_then(Slot::new) {
                    // The slot is served here but a key is locked, so the client must retry at this group.
                    Some(slot) if machine.slot_state(slot) == kv::SlotState::Served => {
                        context.group.0.into()
                    }
                    slot => redirect_group_number(locator, context.group, slot),
                }
            });
            let head = context.reply_head(waiting.request_id, Outcome::Ok);
            replies.send_read_reply(waiting.origin, &head, &mut self.builder);
            round.answered_count += 1;
            round.answered_requests_end_offset += frame.bytes.len();
        }
        ReadRoundProgress::Complete
    }

    fn execute_read_frame(
        &mut self,
        machine: &mut Machine,
        frame: &Frame<'_>,
        now: WallTime,
        rest: Option<SuspendedRead>,
    ) -> TimeSliceResult<ReadResult, SuspendedRead> {
        let batch = parse_read_batch(frame);
        if rest.is_none() {
            self.slot_locality_stats.record_frame(batch.operations(), &mut self.read_hotspots);
        }
        if rest.is_none() && batch.operations().all(|it| it.kind != OperationKind::Call) {
            let read = || execute_gets(machine, batch.operations(), &mut self.builder);
            match machine.read_at_time(now, read) {
                Ok(Err(NeedsCall)) => self.builder.clear(),
                result => return TimeSliceResult::Done(result.map(drop)),
            }
        }
        let progress = if let Some(task) = rest {
            task.resume(machine)
        } else {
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
        };
        match progress {
            TimeSliceResult::Done((builder, read)) => {
                self.builder = builder;
                machine.drain_script_activity(Some(self.builder.notes_mut()));
                TimeSliceResult::Done(read)
            }
            TimeSliceResult::Suspended(task) => TimeSliceResult::Suspended(task),
        }
    }
}

fn parse_read_batch<'a>(frame: &Frame<'a>) -> ReadBatch<'a> {
    let Ok(Request::Read(batch)) = parse_request(frame) else {
        unreachable!("only read frames that could be parsed are gathered")
    };
    batch
}

/// Executes a batch of reads in order. Stops at the first whose reply does not fit or whose script source is missing.
/// The client then resends the remaining reads, which keeps their order.
fn execute_reads(machine: &Machine, batch: &ReadBatch<'_>, builder: &mut ReplyBuilder) {
    let (applied, ..) = machine.applied();
    let calls = batch.operations().filter(|it| it.kind == OperationKind::Call);
    let (mut ahead, mut fetched) = (calls.filter_map(|it| Some((it.slot()?, it.value))), 0_usize);
    let (mut long_reply_count, mut long_get_bytes, mut is_truncated) = (0, 0, false);
    for operation in batch.operations() {
        if fetched == 0 && batch.len() > 1 {
            fetched = machine.prefetch_keys_of_calls(&mut ahead);
        }
        fetched = fetched.saturating_sub(1);
        if is_truncated || long_reply_count == LONG_REPLIES_MAX {
            builder.push(answer(Status::ReplyFull, 0, applied), None);
            continue;
        }
        let is_long = if operation.kind == OperationKind::Call {
            execute_read_call(machine, &operation, builder)
        } else if execute_gets(machine, std::iter::once(operation), builder).is_ok() {
            false
        } else if long_get_bytes < LONG_GET_BYTES_MAX {
            let reply = execute_long_get(machine, operation.key, builder);
            long_get_bytes += Handle::read(&reply).map_or(0, |it| it.length);
            is_long_reply(&reply)
        } else {
            builder.push(answer(Status::ReplyFull, 0, applied), None);
            false
        };
        long_reply_count += usize::from(is_long);
        is_truncated = match builder.last_status() {
            Some(Status::ValueTooLarge) => !is_long,
            status => status == Some(Status::ReplyFull),
        };
    }
}

/// Answers a `Get` of a long string by a call, and returns that call's reply.
#[cold]
fn execute_long_get(machine: &Machine, key: &[u8], builder: &mut ReplyBuilder) -> Vec<u8> {
    let (applied, ..) = machine.applied();
    let (owner, call) = (Some(Owner::default()), call_of([b"GET", key]));
    let (_, reply) = machine.execute_read(owner, Slot::of_key(key), &call);
    machine.take_lookup_counts();
    let is_long = is_long_reply(&reply);
    match Reader::new(&reply).token() {
        Ok(Token::Bulk(value)) => builder.push(answer(Status::Ok, 0, applied), Some(value)),
        _ => builder.push(answer(Status::ValueTooLarge, 0, applied), is_long.then_some(&reply)),
    }
    reply
}

/// Answers a call, and returns whether its reply is too long for a frame.
fn execute_read_call(
    machine: &Machine,
    operation: &Operation<'_>,
    builder: &mut ReplyBuilder,
) -> bool {
    let (applied, ..) = machine.applied();
    let owner = owner_of(operation.expected);
    match operation.slot().map(|slot| machine.execute_read(owner, slot, operation.value)) {
        Some((kv::Status::WindowExceeded, _)) => {
            builder.push(answer(Status::ReplyFull, sources::MISSING, applied), None);
        }
        Some((kv::Status::WrongSlot, wanted)) => {
            builder.push(wrong_slot_answer(operation, applied), Some(&wanted));
        }
        Some((status, reply)) => {
            let looked_up = machine.take_lookup_counts().to_packed_i64();
            builder.push(answer(convert::status_to_wire(status), looked_up, applied), Some(&reply));
            let is_long = is_long_reply(&reply);
            machine.recycle_reply(reply);
            return is_long;
        }
        None => builder.push(answer(Status::UnknownCommand, 0, applied), None),
    }
    false
}

fn execute_gets<'a>(
    machine: &Machine,
    mut operations: impl Iterator<Item = Operation<'a>> + Clone,
    builder: &mut ReplyBuilder,
) -> Result<(), NeedsCall> {
    let (applied, ..) = machine.applied();
    // The client reads a value again later if it is oversized, or the reply is full. The reads after it must be retried
    // too, or they would return older data than that second read.
    let (mut is_truncated, mut result) = (false, Ok(()));
    machine.read_keys(operations.clone().map(|operation| operation.key), |value| {
        let operation = operations.next().expect("a value for each of them");
        match value {
            _ if is_truncated => builder.push(answer(Status::ReplyFull, 0, applied), None),
            Ok(value) => {
                builder.push(answer(Status::Ok, 0, applied), Some(value));
                is_truncated = builder.last_status() == Some(Status::ReplyFull);
            }
            Err(kv::Status::WrongSlot) => builder.push(
                wrong_slot_answer(&operation, applied),
                Some(&machine.encode_locks_blocking_get(operation.key)),
            ),
            Err(kv::Status::ValueTooLarge) if operation.flags & FLAG_LONG_VALUE != 0 => {
                (is_truncated, result) = (true, Err(NeedsCall));
            }
            Err(status) => {
                is_truncated = status == kv::Status::ValueTooLarge;
                builder.push(answer(convert::status_to_wire(status), 0, applied), None);
            }
        }
    });
    result
}

fn wrong_slot_answer(operation: &Operation<'_>, applied: Index) -> Answer {
    answer(Status::WrongSlot, operation.slot().map_or(-1, |slot| slot.number().into()), applied)
}

const fn answer(status: Status, number: i64, applied: Index) -> Answer {
    Answer { status, number, index: applied, position: 0 }
}
