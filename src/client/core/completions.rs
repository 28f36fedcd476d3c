//! The queue of outcomes for the caller. Queue entries point into reply buffers, so a command needs no allocation and
//! its value is not copied.

use std::collections::VecDeque;
use std::ops::Range;

use super::unrouted::UnroutedCommand;
use crate::api::{Applied, Completion, Effect, Evidence, Outcome, Rejection};

/// The first of 2^40 tickets (request IDs) reserved for internal requests. Callers count up from 0 or down from the
/// maximum.
pub(super) const FIRST_INTERNAL_TICKET: u64 = 0xa5c3_9e00_0000_0000;

pub(super) const IGNORED_TICKET: u64 = FIRST_INTERNAL_TICKET;

/// Returns whether the client made this request on its own, to transfer a piece or to queue for a lock.
#[inline]
pub(super) const fn is_internal_ticket(ticket: u64) -> bool {
    ticket >> 40 == FIRST_INTERNAL_TICKET >> 40
}

/// The outcome of an internal request, such as a step of a piecewise transfer.
#[derive(Debug)]
pub(super) struct InternalOutcome {
    pub(super) ticket: u64,
    /// The outcome, with an empty `Applied::value`; the bytes are in `value`.
    pub(super) outcome: Outcome<'static>,
    pub(super) evidence: Evidence,
    pub(super) value: Vec<u8>,
    /// A caller's command whose reply did not fit in a frame, and whose piecewise transfer has not started yet.
    pub(super) long_reply_command: Option<UnroutedCommand>,
    /// Whether later commands of its pipeline were sent with that command.
    pub(super) has_followers: bool,
}

impl InternalOutcome {
    pub(super) const fn new(ticket: u64, outcome: Outcome<'static>, evidence: Evidence) -> Self {
        let value = Vec::new();
        Self { ticket, outcome, evidence, value, long_reply_command: None, has_followers: false }
    }
}

/// A queued completion whose value is a range of a separate buffer.
#[derive(Debug)]
struct QueuedCompletion {
    ticket: u64,
    /// The outcome, with an empty `Applied::value`; `value_byte_range` locates the bytes.
    outcome: Outcome<'static>,
    evidence: Evidence,
    value_byte_range: Range<usize>,
    /// Whether this completion's value is in the next queued reply buffer, not in the previous completion's buffer.
    starts_value_buffer: bool,
    /// Whether the value was fetched in pieces and has its buffer to itself.
    is_piecewise: bool,
}

#[derive(Debug, Default)]
pub(super) struct Completions {
    queue: VecDeque<QueuedCompletion>,
    /// The buffers that hold the queued replies, one for each completion with `starts_value_buffer` set.
    buffers: VecDeque<Vec<u8>>,
    /// The reply buffer that holds the values of the most recently taken completions.
    current_buffer: Vec<u8>,
    /// Whether the newest completions refer to a reply buffer that `attach_value_buffer` has not provided yet.
    awaits_value_buffer: bool,
    /// The range of the most recently taken value, if it was fetched in pieces.
    long_value_range: Option<Range<usize>>,
    pub(super) internal_outcomes: Vec<InternalOutcome>,
}

impl Completions {
    /// Queues an executed command's result. `value_byte_range` locates its value in the buffer passed to `attach_value_buffer` next.
    #[inline]
    pub(super) fn push_applied(
        &mut self,
        ticket: u64,
        effect: Effect,
        number: i64,
        evidence: Evidence,
        value_byte_range: Range<usize>,
    ) {
        let starts_value_buffer =
            !value_byte_range.is_empty() && !std::mem::replace(&mut self.awaits_value_buffer, true);
        let place = evidence.place;
        self.queue.push_back(QueuedCompletion {
            ticket,
            outcome: Outcome::Applied(Applied { effect, number, value: &[], place }),
            evidence,
            value_byte_range,
            starts_value_buffer,
            is_piecewise: false,
        });
    }

    /// Queues the result of an executed command together with the buffer that holds its value.
    pub(super) fn push_with_buffer(
        &mut self,
        ticket: u64,
        (effect, number): (Effect, i64),
        evidence: Evidence,
        buffer: Vec<u8>,
        value: Range<usize>,
        is_long: bool,
    ) {
        self.push_applied(ticket, effect, number, evidence, value);
        let row = self.queue.back_mut().expect("pushed just now");
        row.is_piecewise = is_long && row.starts_value_buffer;
        self.attach_value_buffer(|| buffer);
    }

    /// Attaches the value buffer for the results queued since the last call, if any of them has a value.
    pub(super) fn attach_value_buffer(&mut self, values: impl FnOnce() -> Vec<u8>) {
        if std::mem::take(&mut self.awaits_value_buffer) {
            self.buffers.push_back(values());
        }
    }

    /// Queues an outcome without a value.
    pub(super) fn fail(&mut self, ticket: u64, outcome: Outcome<'static>, evidence: Evidence) {
        if is_internal_ticket(ticket) {
            return self.internal_outcomes.push(InternalOutcome::new(ticket, outcome, evidence));
        }
        self.queue.push_back(QueuedCompletion {
            ticket,
            outcome,
            evidence,
            value_byte_range: 0..0,
            starts_value_buffer: false,
            is_piecewise: false,
        });
    }

    /// Rejects a command that has no session or log position to report.
    pub(super) fn reject(&mut self, ticket: u64, reason: Rejection) {
        self.fail(ticket, Outcome::Rejected(reason), Evidence::default());
    }

    /// Removes and returns the oldest completion.
    #[inline]
    pub(super) fn pop_oldest(&mut self) -> Option<Completion<'_>> {
        if self.long_value_range.take().is_some() {
            self.current_buffer = Vec::new();
        }
        // Copy field by field: moving the whole struct also copies its padding, in small moves that stall the CPU.
        let QueuedCompletion {
            ticket,
            ref outcome,
            ref evidence,
            ref value_byte_range,
            starts_value_buffer,
            is_piecewise,
        } = *self.queue.front()?;
        self.long_value_range = is_piecewise.then(|| value_byte_range.clone());
        if starts_value_buffer {
            self.current_buffer = self.buffers.pop_front().expect("supplied with its rows");
        }
        let range = value_byte_range.clone();
        let value = if range.is_empty() { &[] } else { &self.current_buffer[range] };
        let outcome = match *outcome {
            Outcome::Applied(Applied { effect, number, place, .. }) => {
                Outcome::Applied(Applied { effect, number, value, place })
            }
            Outcome::Rejected(rejection) => Outcome::Rejected(rejection),
            Outcome::Unknown(reason) => Outcome::Unknown(reason),
        };
        let Evidence { session, sequence, place, atomic } = *evidence;
        self.queue.pop_front();
        let evidence = Evidence { session, sequence, place, atomic };
        Some(Completion { ticket, outcome, evidence })
    }

    /// Returns the ticket of the oldest completion.
    #[inline]
    pub(super) fn peek_ticket(&self) -> Option<u64> {
        self.queue.front().map(|row| row.ticket)
    }

    /// Hands over the buffer and byte range of the last dequeued reply, if it was a large one fetched in pieces.
    #[inline]
    pub(super) fn take_long_value(&mut self) -> Option<(Vec<u8>, Range<usize>)> {
        self.long_value_range.take().map(|value| (std::mem::take(&mut self.current_buffer), value))
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_with_their_rows() {
        let mut queue = Completions::default();
        let evidence = Evidence::default();
        queue.push_applied(0, Effect::Done, 0, evidence, 0..5);
        queue.fail(1, Outcome::Rejected(Rejection::TimedOut), evidence);
        queue.push_applied(2, Effect::Done, 0, evidence, 7..10);
        queue.attach_value_buffer(|| b"first, 2nd".to_vec());
        queue.push_applied(3, Effect::Done, 0, evidence, 20..20);
        queue.attach_value_buffer(|| unreachable!("no row needs these values"));
        queue.push_applied(4, Effect::Done, 0, evidence, 1..4);
        queue.attach_value_buffer(|| b" 3rd".to_vec());
        let expected = [Some(&b"first"[..]), None, Some(b"2nd"), Some(b""), Some(b"3rd")];
        for (ticket, expected) in (0..).zip(expected) {
            let completion = queue.pop_oldest().expect("queued");
            let value = match completion.outcome {
                Outcome::Applied(applied) => Some(applied.value),
                _ => None,
            };
            assert_eq!((completion.ticket, value), (ticket, expected));
        }
        assert!(queue.pop_oldest().is_none() && queue.buffers.is_empty());
    }
}
