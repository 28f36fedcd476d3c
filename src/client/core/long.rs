//! Commands that no frame takes as they are: the calls that stand for them, and what the replies to those mean.

use std::ops::Range;

use sunstar_base::Slot;
use sunstar_base::call::{call_of, push_argument};
use sunstar_base::signal::Signal;
use sunstar_base::stage::{OPERATIONS, RAW};
use sunstar_wire::client::{OperationKind, Status};

use super::completions::Completions;
use super::fields::Fields;
use crate::api::{Effect, Evidence, OPERATION_BYTES, Outcome, Rejection};

/// Bytes of a staged call that go with its last step instead of being staged, at most.
pub(super) const ENVELOPE_MAX: usize = 512 << 10;

/// A call in three runs of bytes, of which the middle one is staged if the call is long. A group stores it without a
/// copy if it is exactly the value of a `SET`.
#[derive(Debug, Default)]
pub struct LongCall {
    /// That of its keys.
    pub slot: Slot,
    /// Whether it changes nothing.
    pub reads: bool,
    /// The first run. With the last one, 512 KiB at most.
    pub before: Vec<u8>,
    /// Holds the middle one.
    pub buffer: Vec<u8>,
    /// Where.
    pub body: Range<usize>,
    /// The last run.
    pub after: Vec<u8>,
}

/// What a call stands for, and so what its reply means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Call,
    /// A get, as `GET`.
    Get,
    /// A put, as `SET`.
    Put,
    /// So many other commands, as `OPERATIONS`.
    Operations(usize),
}

impl LongCall {
    /// The call that stands for one command, or for an atomic batch. `call_max`: beyond so many bytes it is staged.
    pub(super) fn of(commands: &[Fields<'_>], call_max: usize) -> (Self, Shape) {
        let size: usize = commands.iter().map(|it| it.size() + OPERATION_BYTES).sum();
        let mut call = Vec::with_capacity(size + OPERATION_BYTES);
        let mut push = |arguments: &[&[u8]]| {
            for argument in arguments {
                push_argument(&mut call, argument);
            }
        };
        let shape = match *commands {
            [fields @ Fields { kind: OperationKind::Call, value, .. }] => {
                call.extend_from_slice(value);
                fields.write_tail(&mut call);
                Shape::Call
            }
            [Fields { kind: OperationKind::Get, key, .. }] => {
                call = call_of([b"GET", key]);
                Shape::Get
            }
            // Only if it is staged: a group of an earlier version must refuse it, and knows `SET`.
            [Fields { kind: OperationKind::Put, key, value, .. }] if value.len() > call_max => {
                push(&[b"SET", key, value]);
                Shape::Put
            }
            _ => {
                push(&[OPERATIONS]);
                for &Fields { kind, flags, key, value, expected, .. } in commands {
                    push(&[&[kind.number(), flags], key, value, expected]);
                }
                Shape::Operations(commands.len())
            }
        };
        let body = longest_argument(&call)
            .filter(|body| call.len() - body.len() <= ENVELOPE_MAX.min(call_max))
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

fn longest_argument(call: &[u8]) -> Option<Range<usize>> {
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

/// The reply to a call that was executed.
pub(super) struct Replied {
    pub(super) bytes: Vec<u8>,
    /// As in [`Applied`](crate::api::Applied).
    pub(super) number: i64,
    pub(super) evidence: Evidence,
    /// Whether it was fetched in pieces.
    pub(super) is_long: bool,
}

impl Shape {
    /// Gives the outcome to the callers from `ticket` on, whose commands have no reply.
    pub(super) fn fail(
        self,
        ticket: u64,
        outcome: Outcome<'static>,
        evidence: Evidence,
        completions: &mut Completions,
    ) {
        let count = if let Self::Operations(count) = self { count } else { 1 };
        (ticket..).take(count).for_each(|ticket| completions.failed(ticket, outcome, evidence));
    }

    /// Gives them what a reply means.
    pub(super) fn complete(self, ticket: u64, replied: Replied, completions: &mut Completions) {
        let Replied { bytes, number, evidence, is_long } = replied;
        let (result, value) = match (self, &bytes[..]) {
            (Self::Call, all) => ((Effect::Done, number), 0..all.len()),
            (Self::Get, all @ [b'$', .., b'\r', b'\n']) => {
                let start = all.iter().position(|&byte| byte == b'\n').map_or(0, |at| at + 1);
                ((Effect::Done, 0), start..start.max(all.len() - 2))
            }
            (Self::Get, [b'_', ..]) => ((Effect::NotFound, 0), 0..0),
            (Self::Put, [b'+', ..]) => ((Effect::Done, 0), 0..0),
            (Self::Operations(count), [RAW, rows @ ..]) if rows.len() == 9 * count => {
                let evidence = Evidence { atomic: count > 1, ..evidence };
                for (ticket, [status, number @ ..]) in (ticket..).zip(rows.as_chunks::<9>().0) {
                    let number = i64::from_le_bytes(*number);
                    settle(ticket, Status::from_number(*status), number, evidence, completions);
                }
                return;
            }
            (Self::Operations(count), reply) if let Some((failed, status)) = aborted_by(reply) => {
                let evidence = Evidence { atomic: count > 1, ..evidence };
                for (at, ticket) in (ticket..).take(count).enumerate() {
                    let status = if at == failed { status } else { Status::Aborted };
                    settle(ticket, status, 0, evidence, completions);
                }
                return;
            }
            (_, error) => {
                let outcome = Outcome::Rejected(rejection_by(error));
                return self.fail(ticket, outcome, evidence, completions);
            }
        };
        completions.applied_in(ticket, result, evidence, bytes, value, is_long);
    }
}

fn settle(ticket: u64, status: Status, number: i64, evidence: Evidence, to: &mut Completions) {
    match meaning_of(status) {
        Ok(effect) => to.applied(ticket, (effect, number), evidence, 0..0),
        Err(rejection) => to.failed(ticket, Outcome::Rejected(rejection), evidence),
    }
}

/// What a status that is final says of its command.
#[inline]
pub(super) const fn meaning_of(status: Status) -> Result<Effect, Rejection> {
    match status {
        Status::Ok => Ok(Effect::Done),
        Status::NotFound => Ok(Effect::NotFound),
        Status::CompareFailed => Ok(Effect::CompareFailed),
        Status::NotANumber => Err(Rejection::NotANumber),
        Status::Overflow => Err(Rejection::Overflow),
        Status::ValueTooLarge => Err(Rejection::ValueTooLarge),
        Status::MemoryFull => Err(Rejection::MemoryFull),
        Status::Aborted => Err(Rejection::Aborted),
        // Also `WrongType`: released programs match the variants exhaustively.
        _ => Err(Rejection::UnknownCommand),
    }
}

/// The position and the status of the operation that has failed.
fn aborted_by(reply: &[u8]) -> Option<(usize, Status)> {
    let Signal::BatchAborted { position, status } = Signal::in_reply(reply)? else { return None };
    Some((position, Status::from_number(status)))
}

/// The rejection for the error reply to a call that stands for native commands.
pub(super) fn rejection_by(error: &[u8]) -> Rejection {
    match Signal::in_reply(error) {
        Some(Signal::WrongType) => Rejection::UnknownCommand,
        Some(Signal::Denied) => Rejection::Malformed,
        // What is left are limits, and groups that take no long values yet.
        _ => Rejection::ValueTooLarge,
    }
}
