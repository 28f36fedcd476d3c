//! Converts commands too large for a frame into Redis-style commands that can be sent in pieces, and their replies back
//! into outcomes.

use std::ops::Range;

use sunstar_base::Slot;
use sunstar_base::call::{call_of, push_argument};
use sunstar_base::signal::Signal;
use sunstar_base::stage::{OPERATIONS, RAW};
use sunstar_wire::client::OperationKind::{Call, Get, Put};
use sunstar_wire::client::Status;

use super::completions::Completions;
use super::wire_fields::WireFields;
use crate::api::{Effect, Evidence, OPERATION_OVERHEAD_BYTES, Outcome, Rejection};

/// A large command is uploaded in pieces, except for up to this many bytes, which go with the final request.
pub(super) const INLINE_BYTES_MAX: usize = 512 << 10;

/// An encoded command in three parts: prefix, body and suffix. If it is too large for one frame, the body is uploaded
/// in pieces. If the body is exactly a `SET`'s value, the server stores it without copying.
#[derive(Debug, Default)]
pub struct LongCall {
    /// The slot of the call's keys.
    pub slot: Slot,
    /// Whether the call is read-only.
    pub reads: bool,
    /// The part of the encoded command that precedes its large payload. Together with `after`, at most 512 KiB.
    pub before: Vec<u8>,
    /// The buffer that contains the call's large body.
    pub buffer: Vec<u8>,
    /// The body's range within `buffer`.
    pub body: Range<usize>,
    /// The part of the encoded command that follows its large payload.
    pub after: Vec<u8>,
}

/// The original kind of a command that is sent as a `LongCall`, which determines how its reply is decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommandKind {
    Call,
    /// A `Command::Get`, sent as the Redis command `GET`.
    Get,
    /// A `Command::Put`, sent as the Redis command `SET`.
    Put,
    /// This many native-protocol commands (put, append and so on), wrapped in one internal `OPERATIONS` command.
    NativeOperations(usize),
}

impl LongCall {
    /// Builds the call for one command or an atomic batch. A call above `call_max` bytes is sent in pieces.
    pub(super) fn new(commands: &[WireFields<'_>], call_max: usize) -> (Self, CommandKind) {
        let size: usize = commands.iter().map(|it| it.size() + OPERATION_OVERHEAD_BYTES).sum();
        let mut call = Vec::with_capacity(size + OPERATION_OVERHEAD_BYTES);
        let mut push = |arguments: &[&[u8]]| {
            for argument in arguments {
                push_argument(&mut call, argument);
            }
        };
        let shape = match *commands {
            [fields @ WireFields { kind: Call, value, .. }] => {
                call.extend_from_slice(value);
                fields.write_tail(&mut call);
                CommandKind::Call
            }
            [WireFields { kind: Get, key, .. }] => {
                call = call_of([b"GET", key]);
                CommandKind::Get
            }
            // `SET` stores an uploaded value without copying it.
            [WireFields { kind: Put, key, value, .. }] if value.len() > call_max => {
                push(&[b"SET", key, value]);
                CommandKind::Put
            }
            _ => {
                push(&[OPERATIONS]);
                for &WireFields { kind, flags, key, value, expected, .. } in commands {
                    push(&[&[kind.number(), flags], key, value, expected]);
                }
                CommandKind::NativeOperations(commands.len())
            }
        };
        let body = longest_argument_range(&call)
            .filter(|body| call.len() - body.len() <= INLINE_BYTES_MAX.min(call_max))
            .unwrap_or(0..call.len());
        let (before, after) = (call[..body.start].to_vec(), call[body.end..].to_vec());
        let (slot, reads) = (commands[0].slot(), commands[0].is_read());
        (Self { slot, reads, before, buffer: call, body, after }, shape)
    }

    pub(super) fn len(&self) -> usize {
        self.before.len() + self.body.len() + self.after.len()
    }

    pub(super) fn body(&self) -> &[u8] {
        &self.buffer[self.body.clone()]
    }

    pub(super) fn to_vec(&self) -> Vec<u8> {
        [&self.before, self.body(), &self.after].concat()
    }
}

fn longest_argument_range(call: &[u8]) -> Option<Range<usize>> {
    let (mut at, mut longest) = (0, 0..0);
    while at < call.len() {
        let length = u32::from_le_bytes(*call[at..].first_chunk()?) as usize;
        at += size_of::<u32>() + length;
        if length > longest.len() {
            longest = at - length..at;
        }
    }
    (at == call.len()).then_some(longest)
}

pub(super) struct CallReply {
    pub(super) bytes: Vec<u8>,
    /// The numeric result, as described for [`Applied`](crate::api::Applied).
    pub(super) integer_result: i64,
    pub(super) evidence: Evidence,
    pub(super) is_piecewise: bool,
}

impl CommandKind {
    /// Fails all of the call's commands with `outcome`. Their tickets start at `ticket`.
    pub(super) fn fail_all_commands(
        self,
        ticket: u64,
        outcome: Outcome<'static>,
        evidence: Evidence,
        out: &mut Completions,
    ) {
        let count = if let Self::NativeOperations(count) = self { count } else { 1 };
        (ticket..).take(count).for_each(|ticket| out.fail(ticket, outcome, evidence));
    }

    /// Decodes the reply and completes the call's commands, whose tickets start at `ticket`.
    pub(super) fn complete_from_reply(self, ticket: u64, reply: CallReply, out: &mut Completions) {
        let CallReply { bytes, integer_result, evidence, is_piecewise } = reply;
        let (result, value) = match (self, &bytes[..]) {
            (Self::Call, all) => ((Effect::Done, integer_result), 0..all.len()),
            (Self::Get, all @ [b'$', .., b'\r', b'\n']) => {
                let start = all.iter().position(|&byte| byte == b'\n').map_or(0, |at| at + 1);
                ((Effect::Done, 0), start..start.max(all.len() - 2))
            }
            (Self::Get, [b'_', ..]) => ((Effect::NotFound, 0), 0..0),
            (Self::Put, [b'+', ..]) => ((Effect::Done, 0), 0..0),
            (Self::NativeOperations(count), [RAW, rows @ ..]) if rows.len() == 9 * count => {
                let evidence = Evidence { atomic: count > 1, ..evidence };
                for (ticket, [status, number @ ..]) in (ticket..).zip(rows.as_chunks::<9>().0) {
                    let number = i64::from_le_bytes(*number);
                    complete(ticket, Status::from_number(*status), number, evidence, out);
                }
                return;
            }
            (Self::NativeOperations(count), reply)
                if let Some((failed, status)) = parse_batch_abort(reply) =>
            {
                let evidence = Evidence { atomic: count > 1, ..evidence };
                for (at, ticket) in (ticket..).take(count).enumerate() {
                    let status = if at == failed { status } else { Status::Aborted };
                    complete(ticket, status, 0, evidence, out);
                }
                return;
            }
            (_, error) => {
                let outcome = Outcome::Rejected(error_to_rejection(error));
                return self.fail_all_commands(ticket, outcome, evidence, out);
            }
        };
        out.push_with_buffer(ticket, result, evidence, bytes, value, is_piecewise);
    }
}

fn complete(ticket: u64, status: Status, number: i64, evidence: Evidence, out: &mut Completions) {
    match status_to_result(status) {
        Ok(effect) => out.push_applied(ticket, effect, number, evidence, 0..0),
        Err(rejection) => out.fail(ticket, Outcome::Rejected(rejection), evidence),
    }
}

#[inline]
pub(super) const fn status_to_result(status: Status) -> Result<Effect, Rejection> {
    match status {
        Status::Ok => Ok(Effect::Done),
        Status::NotFound => Ok(Effect::NotFound),
        Status::CompareFailed => Ok(Effect::CompareFailed),
        Status::NotANumber => Err(Rejection::NotANumber),
        Status::Overflow => Err(Rejection::Overflow),
        Status::ValueTooLarge => Err(Rejection::ValueTooLarge),
        Status::MemoryFull => Err(Rejection::MemoryFull),
        Status::Aborted => Err(Rejection::Aborted),
        Status::WrongType => Err(Rejection::WrongType),
        Status::Restoring => Err(Rejection::SlotMoving),
        _ => Err(Rejection::UnknownCommand),
    }
}

/// Parses an aborted batch's reply into the position and status of the operation that failed.
fn parse_batch_abort(reply: &[u8]) -> Option<(usize, Status)> {
    let Signal::BatchAborted { position, status } = Signal::in_reply(reply)? else { return None };
    Some((position, Status::from_number(status)))
}

/// Converts the error reply to a call that wraps native commands into a rejection.
pub(super) fn error_to_rejection(error: &[u8]) -> Rejection {
    match Signal::in_reply(error) {
        Some(Signal::WrongType) => Rejection::WrongType,
        Some(Signal::Denied) => Rejection::Denied,
        // Any other error reports a size limit, or comes from a group that does not support long values yet.
        _ => Rejection::ValueTooLarge,
    }
}
