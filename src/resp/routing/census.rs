//! Makes `KEYS` and `DBSIZE` see the keys of one moment, although they take many steps.
//!
//! ```text
//! stamp all slots ─▶ the `survey` ─▶ stamp them again ─┬─ no key has come or gone ─▶ the survey's reply
//!                                                      └─ otherwise ─▶ the command again, as `atomic` work
//! ```
//!
//! Atomic work has limits, and across groups it needs memory and disks. Where it is refused for these, the survey's reply
//! stands. That still has every key which was there throughout.

use std::rc::Rc;

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;

use sunstar_txn::{Answer, Step as Kind};
use sunstar_wire::resp::{Reader, Token};

use super::atomic::Atomic;
use super::commit::Coordination;
use super::state::MultiStep;
use super::survey::Survey;
use crate::connection::{Connection, Shape};
use crate::plan::{ExecReply, Plan, Step, Steps, Work};
use crate::protocol::{Answered, Failure, UNREADABLE};

/// The longest reply in bytes that is read again atomically. It passes through the logs while all other clients wait.
const REPEATED_MAX: usize = 16 << 20;

#[derive(Debug)]
pub(super) struct Census<J> {
    shared: Rc<Coordination>,
    survey: Survey<J>,
    /// The command as atomic work, for a repeat. `None` once the repeat has begun, or if a group is too old for one.
    whole: Option<(Plan, Work)>,
    phase: Phase,
    /// The sum of the stamps before the survey, less the sum of those after it. Zero means that no key came or went.
    difference: u64,
    /// The size in bytes of the survey's replies so far.
    bytes: usize,
}

#[derive(Debug)]
enum Phase {
    Before,
    Surveying,
    After,
    Repeating(Box<Atomic>),
}

impl<J: MultiStep> Census<J> {
    /// Begins a census. `repeat`: the command as atomic work. `is_one_step`: skip the first stamps, because the survey
    /// takes a single step unless a slot is locked. If it takes more, the stamps differ and the command is repeated.
    pub(super) fn begin(
        shared: Rc<Coordination>,
        survey: Survey<J>,
        repeat: (Plan, Work),
        is_one_step: bool,
        steps: &mut Steps<'_>,
    ) -> Self {
        let phase = if is_one_step {
            survey.send(steps);
            Phase::Surveying
        } else {
            stamp_from(Slot::default(), steps);
            Phase::Before
        };
        Self { shared, survey, whole: Some(repeat), phase, difference: 0, bytes: 0 }
    }

    fn take_stamp(&mut self, outcome: Answered, steps: &mut Steps<'_>) -> Result<(), Failure> {
        let (stamp, next) = match outcome.and_then(|it| stamped(&it).ok_or(UNREADABLE)) {
            Ok(found) => found,
            // A group of an earlier cluster version takes part in no transaction.
            Err(error) if error.is_unknown_call() => {
                self.whole = None;
                (0, None)
            }
            Err(error) => return Err(error),
        };
        let is_before = matches!(self.phase, Phase::Before);
        self.difference =
            self.difference.wrapping_add(if is_before { stamp } else { stamp.wrapping_neg() });
        if let Some(next) = next {
            stamp_from(next, steps);
        } else if is_before {
            self.phase = Phase::Surveying;
            self.survey.send(steps);
        } else if let Some((plan, work)) = self.whole.take().filter(|_| self.difference != 0) {
            let atomic = Atomic::begin(self.shared.clone(), (plan, Shape::Reply), work, steps);
            self.phase = Phase::Repeating(Box::new(atomic));
        }
        Ok(())
    }

    fn take_surveyed(
        &mut self,
        step: Step,
        outcome: Answered,
        steps: &mut Steps<'_>,
    ) -> Result<(), Failure> {
        let is_first = self.bytes == 0;
        self.bytes += outcome.as_ref().map_or(0, |reply| reply.len());
        self.survey.take(step, outcome, steps)?;
        // A survey of a single step is atomic anyway.
        let is_final = is_first || self.bytes > REPEATED_MAX || self.whole.is_none();
        if steps.last_request().is_none() && !is_final {
            self.phase = Phase::After;
            stamp_from(Slot::default(), steps);
        }
        Ok(())
    }
}

impl<J: MultiStep> MultiStep for Census<J> {
    fn take(
        &mut self,
        step: Step,
        outcome: Answered,
        steps: &mut Steps<'_>,
    ) -> Result<(), Failure> {
        match &mut self.phase {
            Phase::Before | Phase::After => self.take_stamp(outcome, steps),
            Phase::Surveying => self.take_surveyed(step, outcome, steps),
            Phase::Repeating(atomic) => atomic.take(step, outcome, steps),
        }
    }

    fn check_invariants(&self) {
        if let Phase::Repeating(atomic) = &self.phase {
            atomic.check_invariants();
        }
    }

    fn review_outages(&mut self, steps: &mut Steps<'_>) {
        if let Phase::Repeating(atomic) = &mut self.phase {
            atomic.review_outages(steps);
        }
    }

    fn has_reply(&self) -> bool {
        matches!(&self.phase, Phase::Repeating(atomic) if atomic.has_reply())
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        let Phase::Repeating(atomic) = &mut self.phase else { return self.survey.finish(state) };
        match atomic.finish(state) {
            Some(ExecReply::Error(failure)) if !failure.is_outage() => self.survey.finish(state),
            reply => reply,
        }
    }
}

/// Asks for the stamp of a slot and those behind it, as far as its group serves them.
fn stamp_from(slot: Slot, steps: &mut Steps<'_>) {
    let count = Scope::of(steps.database).around(&call_of(["COUNTSLOTS", "0"]));
    steps.send(Step { slot, part: 0 }, [Kind::Peek.head(), count].concat(), true);
}

/// Decodes the answer to [`stamp_from`]: the stamp, and the slot to go on with.
fn stamped(answer: &[u8]) -> Option<(u64, Option<Slot>)> {
    let Answer::Stamped(stamp, reply) = Answer::read(answer)? else { return None };
    let mut reader = Reader::new(reply);
    let [Ok(Token::Array(3)), Ok(Token::Integer(next))] = [(); 2].map(|()| reader.token()) else {
        return None;
    };
    Some((stamp, Slot::new(u16::try_from(next).ok()?)))
}
