//! Runs a multi-slot command without two-phase commit: as one request to a single group, or as one per slot.

use std::rc::Rc;

use super::commit::Coordination;
use super::state::MultiStepJob;
use crate::connection::{Connection, ReplyShape};
use crate::plan::{CallKind, ExecReply, OwnedCommand, Plan, Route, SplitCommand, Step, Steps};
use crate::protocol::{CROSS_SLOT, CallResult, ErrorClass, Failure, Rope, StepResult};

#[derive(Debug)]
pub(super) struct MultiSlotJob {
    coordination: Rc<Coordination>,
    /// The command or transaction, kept to be split by slot if sending it whole to one group fails.
    fallback_command: Option<OwnedCommand>,
    /// Whether the per-slot calls may be sent a few at a time, because the command runs alone on its connection.
    may_pace_calls: bool,
    reply_shape: ReplyShape,
    command: Option<SplitCommand>,
    /// The result of the single multi-slot request, or of the watched keys' request if that ends the transaction.
    outcome: Option<CallResult>,
}

impl MultiSlotJob {
    pub(super) fn begin(
        coordination: Rc<Coordination>,
        plan: Plan,
        reply_shape: ReplyShape,
        work: OwnedCommand,
        steps: &mut Steps<'_>,
    ) -> Self {
        let may_pace_calls = plan.is_exclusive;
        let (fallback_command, command, outcome) = (None, None, None);
        let mut job =
            Self { coordination, fallback_command, may_pace_calls, reply_shape, command, outcome };
        if let Route::OneGroup(CallKind::MultiSlot { may_split }) = plan.route {
            steps.send(Step { slot: work.slots[0], tag: 0 }, work.to_call(), work.is_read());
            job.fallback_command = may_split.then_some(work);
        } else {
            job.split_by_slot(&work, steps);
        }
        job
    }

    fn split_by_slot(&mut self, work: &OwnedCommand, steps: &mut Steps<'_>) {
        self.command = SplitCommand::new(work);
        match &mut self.command {
            Some(split) => split.send_next(self.may_pace_calls, steps),
            None => {
                self.outcome = Some(Err(Failure::Redis(ErrorClass::Other, CROSS_SLOT.to_owned())));
            }
        }
    }
}

impl MultiStepJob for MultiSlotJob {
    fn take(&mut self, step: Step, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        if let Some(split) = &mut self.command {
            self.outcome = split.handle_outcome(step, outcome, steps);
            if self.outcome.is_none() {
                split.send_next(self.may_pace_calls, steps);
            }
            return Ok(());
        }
        self.coordination.supports_multi_slot.update(|it| it || outcome.is_ok());
        match (self.fallback_command.take(), outcome) {
            (Some(work), Err(it)) if it == Failure::SlotElsewhere || it.is_unknown_call() => {
                self.split_by_slot(&work, steps);
            }
            (_, outcome) => self.outcome = Some(outcome),
        }
        Ok(())
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        if let Some(outcome) = self.outcome.take() {
            return Some(state.outcome_to_reply(self.reply_shape, outcome));
        }
        Some(match self.command.take().expect("it was sent whole, or split").into_replies() {
            joined if self.reply_shape == ReplyShape::PartialExec => {
                state.store_exec_replies(joined.map(Some))
            }
            Ok(replies) if self.reply_shape == ReplyShape::Transaction => {
                ExecReply::Reply(encode_array(&replies))
            }
            Ok(mut replies) => ExecReply::Reply(replies.pop().expect("it is one command")),
            Err(failure) => ExecReply::Error(failure),
        })
    }
}

fn encode_array(replies: &[Rope]) -> Rope {
    let mut array = Rope::from(format!("*{}\r\n", replies.len()).into_bytes());
    for reply in replies {
        array.append(reply);
    }
    array
}
