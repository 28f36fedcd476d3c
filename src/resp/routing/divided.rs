//! Work on several slots where commits are ruled out: one call `ACROSS` the slots of a group, or one call for each slot.

use std::rc::Rc;

use super::commit::Coordination;
use super::state::MultiStep;
use crate::connection::{Connection, Shape};
use crate::plan::{Call, ExecReply, Plan, Route, Split, Step, Steps, Work};
use crate::protocol::{Answered, CROSS_SLOT, Code, Failure, Rope};

#[derive(Debug)]
pub(super) struct Divided {
    shared: Rc<Coordination>,
    /// The work, kept while its `ACROSS` call is in flight if it may be split when that call fails.
    fallback: Option<Work>,
    /// The work is exclusive, so its parts need not all be sent at once.
    is_paced: bool,
    shape: Shape,
    split: Option<Split>,
    /// The outcome of the `ACROSS` call, or of the part with the watched keys if that ends the work.
    outcome: Option<Answered>,
}

impl Divided {
    pub(super) fn begin(
        shared: Rc<Coordination>,
        plan: Plan,
        shape: Shape,
        work: Work,
        steps: &mut Steps<'_>,
    ) -> Self {
        let is_paced = plan.is_exclusive;
        let mut job = Self { shared, fallback: None, is_paced, shape, split: None, outcome: None };
        if let Route::OneGroup(Call::Across { may_split }) = plan.route {
            steps.send(Step { slot: work.slots[0], part: 0 }, work.whole(), work.reads());
            job.fallback = may_split.then_some(work);
        } else {
            job.split_up(&work, steps);
        }
        job
    }

    fn split_up(&mut self, work: &Work, steps: &mut Steps<'_>) {
        self.split = Split::of(work);
        match &mut self.split {
            Some(split) => split.send_next(self.is_paced, steps),
            None => self.outcome = Some(Err(Failure::Redis(Code::Other, CROSS_SLOT.to_owned()))),
        }
    }
}

impl MultiStep for Divided {
    fn take(
        &mut self,
        step: Step,
        outcome: Answered,
        steps: &mut Steps<'_>,
    ) -> Result<(), Failure> {
        if let Some(split) = &mut self.split {
            self.outcome = split.take(step, outcome, steps);
            if self.outcome.is_none() {
                split.send_next(self.is_paced, steps);
            }
            return Ok(());
        }
        self.shared.knows_across.update(|it| it || outcome.is_ok());
        match (self.fallback.take(), outcome) {
            (Some(work), Err(it)) if it == Failure::Foreign || it.is_unknown_call() => {
                self.split_up(&work, steps);
            }
            (_, outcome) => self.outcome = Some(outcome),
        }
        Ok(())
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        Some(match self.outcome.take() {
            Some(outcome) => state.reply_to(self.shape, outcome),
            None => match self.split.take().expect("it was sent whole, or split").join() {
                joined if self.shape == Shape::Queued => state.learn_replies(joined.map(Some)),
                Ok(replies) if self.shape == Shape::Transaction => {
                    ExecReply::Reply(array_of(&replies))
                }
                Ok(mut replies) => ExecReply::Reply(replies.pop().expect("it is one command")),
                Err(failure) => ExecReply::Error(failure),
            },
        })
    }
}

fn array_of(replies: &[Rope]) -> Rope {
    let mut array = Rope::from(format!("*{}\r\n", replies.len()).into_bytes());
    for reply in replies {
        array.append(reply);
    }
    array
}
