//! Runs a multi-slot command without two-phase commit: as one request to a single group, or as one per slot.

use super::state::MultiStepJob;
use crate::connection::{Connection, ReplyShape};
use crate::plan::{
    ExecReply, OneGroupCallKind, OwnedCommand, Plan, Route, SplitCommand, StepId, Steps,
};
use crate::protocol::{CROSS_SLOT, CallResult, ErrorClass, Failure, Rope, StepResult};

#[derive(Debug)]
pub(super) struct MultiSlotJob {
    /// The command or transaction, kept to be split by slot if sending it whole to one group fails.
    fallback_command: Option<OwnedCommand>,
    /// Whether the per-slot requests may be sent a few at a time. Safe only if no later command can overtake them.
    may_throttle_slot_requests: bool,
    reply_shape: ReplyShape,
    split_command: Option<SplitCommand>,
    /// The result when one request decides it: the command was sent whole, or the `WATCH` check ended the transaction.
    outcome: Option<CallResult>,
}

impl MultiSlotJob {
    pub(super) fn begin(
        plan: Plan,
        reply_shape: ReplyShape,
        work: OwnedCommand,
        steps: &mut Steps<'_>,
    ) -> Self {
        let mut job = Self {
            fallback_command: None,
            may_throttle_slot_requests: plan.is_exclusive,
            reply_shape,
            split_command: None,
            outcome: None,
        };
        if let Route::OneGroup(OneGroupCallKind::MultiSlot { may_split }) = plan.route {
            steps.queue_call(
                StepId { slot: work.slots[0], tag: 0 },
                work.to_call(),
                work.is_read(),
            );
            job.fallback_command = may_split.then_some(work);
        } else {
            job.split_by_slot(&work, steps);
        }
        job
    }

    fn split_by_slot(&mut self, work: &OwnedCommand, steps: &mut Steps<'_>) {
        self.split_command = SplitCommand::new(work);
        match &mut self.split_command {
            Some(split) => split.send_next(self.may_throttle_slot_requests, steps),
            None => {
                self.outcome = Some(Err(Failure::Redis(ErrorClass::Other, CROSS_SLOT.to_owned())));
            }
        }
    }
}

impl MultiStepJob for MultiSlotJob {
    fn take(&mut self, step: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        if let Some(split) = &mut self.split_command {
            self.outcome = split.handle_outcome(step, outcome, steps);
            if self.outcome.is_none() {
                split.send_next(self.may_throttle_slot_requests, steps);
            }
            return Ok(());
        }
        match (self.fallback_command.take(), outcome) {
            (Some(work), Err(Failure::SlotInOtherGroup)) => self.split_by_slot(&work, steps),
            (_, outcome) => self.outcome = Some(outcome),
        }
        Ok(())
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        use ReplyShape::{PartOfExecReplies, Transaction};
        if let Some(outcome) = self.outcome.take() {
            return Some(state.outcome_to_reply(self.reply_shape, outcome));
        }
        let shape = self.reply_shape;
        Some(match self.split_command.take().expect("it was sent whole, or split").into_replies() {
            joined if shape == PartOfExecReplies => state.store_exec_replies(joined.map(Some)),
            Ok(replies) if shape == Transaction => ExecReply::Reply(encode_array(&replies)),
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
