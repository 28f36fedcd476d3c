//! Outcomes on their way to the caller: rows that point into the values of their replies, so that a command costs no
//! allocation and its value is not copied.

use std::collections::VecDeque;
use std::ops::Range;

use super::stray::Stray;
use crate::api::{Applied, Completion, Effect, Evidence, Outcome};

/// Tickets from here on, 2^40 of them, are the core's own. Callers count from zero or down from the largest.
pub(super) const FIRST_STEP: u64 = 0xa5c3_9e00_0000_0000;

/// The ticket of steps whose outcome concerns nobody.
pub(super) const UNAWAITED: u64 = FIRST_STEP;

/// Whether a ticket is that of a step of a transfer, or of a place in a queue.
#[inline]
pub(super) const fn is_step(ticket: u64) -> bool {
    ticket >> 40 == FIRST_STEP >> 40
}

/// An outcome that is for a transfer, not for a caller.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) ticket: u64,
    /// `Applied::value` is empty here.
    pub(super) outcome: Outcome<'static>,
    pub(super) evidence: Evidence,
    pub(super) value: Vec<u8>,
    /// A caller's command whose answer did not fit its frame. The transfer has yet to begin.
    pub(super) command: Option<Stray>,
}

/// A row with its value elsewhere.
#[derive(Debug)]
struct Row {
    ticket: u64,
    /// `Applied::value` is empty here.
    outcome: Outcome<'static>,
    evidence: Evidence,
    value: Range<usize>,
    /// Whether `value` lies in the next buffer, rather than in that of the rows before.
    begins_buffer: bool,
    /// Whether that buffer was fetched in pieces, and holds no other row's value.
    is_long: bool,
}

/// A queue of outcomes.
#[derive(Debug, Default)]
pub(super) struct Completions {
    rows: VecDeque<Row>,
    /// One for each row that begins a buffer.
    buffers: VecDeque<Vec<u8>>,
    /// The buffer of the rows that were taken last.
    current: Vec<u8>,
    /// Whether the newest rows point into a buffer that `supply` has yet to bring.
    awaits_buffer: bool,
    /// The value of the row that was taken last, if it is long.
    long: Option<Range<usize>>,
    pub(super) steps: Vec<Step>,
}

impl Completions {
    /// Queues an execution's answer. `value` is a range of the buffer that is supplied next.
    #[inline]
    pub(super) fn applied(
        &mut self,
        ticket: u64,
        (effect, number): (Effect, i64),
        evidence: Evidence,
        value: Range<usize>,
    ) {
        let begins_buffer = !value.is_empty() && !std::mem::replace(&mut self.awaits_buffer, true);
        let place = evidence.place;
        let outcome = Outcome::Applied(Applied { effect, number, value: &[], place });
        let row = Row { ticket, outcome, evidence, value, begins_buffer, is_long: false };
        self.rows.push_back(row);
    }

    /// Queues an execution's answer whose value is a range of a buffer of its own.
    pub(super) fn applied_in(
        &mut self,
        ticket: u64,
        result: (Effect, i64),
        evidence: Evidence,
        buffer: Vec<u8>,
        value: Range<usize>,
        is_long: bool,
    ) {
        self.applied(ticket, result, evidence, value);
        let row = self.rows.back_mut().expect("pushed just now");
        row.is_long = is_long && row.begins_buffer;
        self.supply(|| buffer);
    }

    /// Brings the values of the answers that were queued since the last call, if they have any.
    pub(super) fn supply(&mut self, values: impl FnOnce() -> Vec<u8>) {
        if std::mem::take(&mut self.awaits_buffer) {
            self.buffers.push_back(values());
        }
    }

    /// Queues an outcome without a value.
    pub(super) fn failed(&mut self, ticket: u64, outcome: Outcome<'static>, evidence: Evidence) {
        if is_step(ticket) {
            let step = Step { ticket, outcome, evidence, value: Vec::new(), command: None };
            return self.steps.push(step);
        }
        let (begins_buffer, is_long) = (false, false);
        self.rows.push_back(Row { ticket, outcome, evidence, value: 0..0, begins_buffer, is_long });
    }

    /// Takes the oldest.
    #[inline]
    pub(super) fn take(&mut self) -> Option<Completion<'_>> {
        if self.long.take().is_some() {
            self.current = Vec::new();
        }
        // Field by field: moving a whole row also moves its padding, in pieces that stall the processor.
        let Row { ticket, ref outcome, ref evidence, ref value, begins_buffer, is_long } =
            *self.rows.front()?;
        self.long = is_long.then(|| value.clone());
        if begins_buffer {
            self.current = self.buffers.pop_front().expect("supplied with its rows");
        }
        let value = if value.is_empty() { &[] } else { &self.current[value.clone()] };
        let outcome = match *outcome {
            Outcome::Applied(Applied { effect, number, place, .. }) => {
                Outcome::Applied(Applied { effect, number, value, place })
            }
            Outcome::Rejected(rejection) => Outcome::Rejected(rejection),
            Outcome::Unknown(doubt) => Outcome::Unknown(doubt),
        };
        let Evidence { session, sequence, place, atomic } = *evidence;
        self.rows.pop_front();
        Some(Completion {
            ticket,
            outcome,
            evidence: Evidence { session, sequence, place, atomic },
        })
    }

    /// The ticket of the oldest.
    #[inline]
    pub(super) fn next_ticket(&self) -> Option<u64> {
        self.rows.front().map(|row| row.ticket)
    }

    /// The buffer of the row that was taken last, if its value is long, and where in it that lies.
    #[inline]
    pub(super) fn take_long(&mut self) -> Option<(Vec<u8>, Range<usize>)> {
        self.long.take().map(|value| (std::mem::take(&mut self.current), value))
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rejection;

    #[test]
    fn values_stay_with_their_rows() {
        let mut queue = Completions::default();
        let (done, evidence) = ((Effect::Done, 0), Evidence::default());
        queue.applied(0, done, evidence, 0..5);
        queue.failed(1, Outcome::Rejected(Rejection::TimedOut), evidence);
        queue.applied(2, done, evidence, 7..10);
        queue.supply(|| b"first, 2nd".to_vec());
        queue.applied(3, done, evidence, 20..20);
        queue.supply(|| unreachable!("no row needs these values"));
        queue.applied(4, done, evidence, 1..4);
        queue.supply(|| b" 3rd".to_vec());
        let expected = [Some(&b"first"[..]), None, Some(b"2nd"), Some(b""), Some(b"3rd")];
        for (ticket, expected) in (0..).zip(expected) {
            let completion = queue.take().expect("queued");
            let value = match completion.outcome {
                Outcome::Applied(applied) => Some(applied.value),
                _ => None,
            };
            assert_eq!((completion.ticket, value), (ticket, expected));
        }
        assert!(queue.take().is_none() && queue.buffers.is_empty());
    }
}
