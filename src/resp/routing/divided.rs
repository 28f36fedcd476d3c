//! Runs multi-slot work without a cross-group commit: as one call to a single group, or as one call per slot.

use std::rc::Rc;

use super::commit::Coordination;
use super::state::MultiStep;
use crate::connection::{Connection, Shape};
use crate::plan::{Call, ExecReply, Plan, Route, SplitCommand, Step, Steps, Work};
use crate::protocol::{CROSS_SLOT, CallResult, Code, Failure, Rope};

#[derive(Debug)]
pub(super) struct MultiSlotJob {
    coordination: Rc<Coordination>,
    /// The work, kept so that it can be split by slot if its single multi-slot call fails.
    fallback: Option<Work>,
    /// The work is exclusive, so its parts need not all be sent at once.
    is_paced: bool,
    shape: Shape,
    split: Option<SplitCommand>,
    /// The outcome of the single multi-slot call, or of the watched keys' call if that ends the work.
    outcome: Option<CallResult>,
}

impl MultiSlotJob {
    pub(super) fn begin(
        coordination: Rc<Coordination>,
        plan: Plan,
        shape: Shape,
        work: Work,
        steps: &mut Steps<'_>,
    ) -> Self {
        let is_paced = plan.is_exclusive;
        let mut job =
            Self { coordination, fallback: None, is_paced, shape, split: None, outcome: None };
        if let Route::OneGroup(Call::MultiSlot { may_split }) = plan.route {
            steps.send(Step { slot: work.slots[0], tag: 0 }, work.to_call(), work.reads());
            job.fallback = may_split.then_some(work);
        } else {
            job.split_up(&work, steps);
        }
        job
    }

    fn split_up(&mut self, work: &Work, steps: &mut Steps<'_>) {
        self.split = SplitCommand::new(work);
        match &mut self.split {
            Some(split) => split.send_next(self.is_paced, steps),
            None => self.outcome = Some(Err(Failure::Redis(Code::Other, CROSS_SLOT.to_owned()))),
        }
    }
}

impl MultiStep for MultiSlotJob {
    fn take(
        &mut self,
        step: Step,
        outcome: CallResult,
        steps: &mut Steps<'_>,
    ) -> Result<(), Failure> {
        if let Some(split) = &mut self.split {
            self.outcome = split.handle_outcome(step, outcome, steps);
            if self.outcome.is_none() {
                split.send_next(self.is_paced, steps);
            }
            return Ok(());
        }
        self.coordination.supports_multi_slot.update(|it| it || outcome.is_ok());
        match (self.fallback.take(), outcome) {
            (Some(work), Err(it)) if it == Failure::SlotElsewhere || it.is_unknown_call() => {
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
                joined if self.shape == Shape::Partial => {
                    state.store_exec_replies(joined.map(Some))
                }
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
