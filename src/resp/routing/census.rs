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
use super::read_ahead::{ReadAhead, Window};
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
    /// The sum of the stamps before the survey. If it is the same afterwards, no key came or went.
    before: Option<u64>,
    /// The size in bytes of the survey's replies so far.
    bytes: usize,
}

#[derive(Debug)]
enum Phase {
    Before(ReadAhead<Stamps>),
    Surveying,
    After(ReadAhead<Stamps>),
    Repeating(Box<Atomic>),
    /// A read has failed, and the outcomes of the others do not matter.
    Failed,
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
            Phase::Before(Stamps::begin(steps))
        };
        Self { shared, survey, whole: Some(repeat), phase, before: None, bytes: 0 }
    }

    /// Goes on after all slots have been stamped. `sum` is as in [`Stamps`].
    fn end_stamping(&mut self, sum: Option<u64>, steps: &mut Steps<'_>) {
        self.whole.take_if(|_| sum.is_none());
        if matches!(self.phase, Phase::Before(_)) {
            (self.before, self.phase) = (sum, Phase::Surveying);
            self.survey.send(steps);
        } else if let Some((plan, work)) = self.whole.take().filter(|_| sum != self.before) {
            let atomic = Atomic::begin(self.shared.clone(), plan, Shape::Reply, work, steps);
            self.phase = Phase::Repeating(Box::new(atomic));
        }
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
        if is_last(steps) && !is_final {
            self.phase = Phase::After(Stamps::begin(steps));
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
        let result = match &mut self.phase {
            Phase::Before(stamps) | Phase::After(stamps) => {
                let (result, sum) = (stamps.take(step, outcome, steps), stamps.job.0);
                if result.is_ok() && is_last(steps) {
                    self.end_stamping(sum, steps);
                }
                result
            }
            Phase::Surveying => self.take_surveyed(step, outcome, steps),
            Phase::Repeating(atomic) => return atomic.take(step, outcome, steps),
            Phase::Failed => Ok(()),
        };
        result.inspect_err(|_| self.phase = Phase::Failed)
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

/// Whether the outcome just taken ends its phase. No read may be left, or the next phase would take it for one of its own.
const fn is_last(steps: &Steps<'_>) -> bool {
    steps.in_flight == 0 && steps.requests.is_empty()
}

/// The sum of the stamps so far; `None` if a group is of a cluster version that has no transactions.
#[derive(Debug)]
struct Stamps(Option<u64>);

impl Stamps {
    fn begin(steps: &mut Steps<'_>) -> ReadAhead<Self> {
        stamp_from(Slot::default(), steps);
        ReadAhead::new(Self(Some(0)), Window::All)
    }
}

impl MultiStep for Stamps {
    fn take(&mut self, _: Step, outcome: Answered, steps: &mut Steps<'_>) -> Result<(), Failure> {
        if outcome.as_ref().is_err_and(Failure::is_unknown_call) {
            self.0 = None;
            return Ok(());
        }
        let (stamp, next) = stamped(&outcome?).ok_or(UNREADABLE)?;
        self.0 = self.0.map(|sum| sum.wrapping_add(stamp));
        if let Some(next) = next {
            stamp_from(next, steps);
        }
        Ok(())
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
