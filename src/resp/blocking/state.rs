//! The state of popped elements that are being delivered or pushed back.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::{Slot, Time};
use sunstar_client::Rejection;

use crate::connection::{Pending, PopReply, WaitStep};
use crate::planted::{PlantedBug, is_planted};
use crate::protocol::Rope;

/// Popped elements that are on their way to a client, or back to their group.
#[derive(Debug, Default)]
pub(crate) struct PopDelivery {
    /// Replies whose first byte was sent to test a half-closed client, each with the time to send the rest; earliest first.
    pub(super) half_close_probes: VecDeque<(Time, PopReply, Pending)>,
    /// The push-backs of popped elements that have a step in flight, by the step's ticket.
    pub(crate) push_backs: BTreeMap<usize, PushBack>,
    /// The push-backs whose step was rejected, each with its retry time, earliest first.
    pub(super) push_back_retries: VecDeque<(Time, PushBack)>,
}

impl PopDelivery {
    /// Returns the next time at which a half-closed client's reply is completed, or restoring popped elements is retried.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let repeat = self.push_back_retries.front().map(|rest| rest.0);
        self.half_close_probes.front().map(|probe| probe.0).into_iter().chain(repeat).min()
    }
}

/// Popped elements that are being pushed back, because their client has disconnected.
#[derive(Debug)]
pub(crate) struct PushBack {
    pub(super) reply: PopReply,
    /// The blocking command that the elements were popped for.
    pub(super) pending: Pending,
    pub(super) step: PushBackStep,
    /// The calls that push the elements, last first.
    pub(super) calls: Vec<(Slot, Rope)>,
    pub(super) started_at: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PushBackStep {
    /// The blocking command's own step, sent before the client disconnected.
    OriginalStep,
    Return,
    Cancel,
    Push,
    PlainPush,
}

pub(crate) enum PushBackAction {
    SendStep,
    Retry,
    Done,
    Failed,
}

impl PushBack {
    pub(super) const fn new(reply: PopReply, pending: Pending, started_at: Time) -> Self {
        Self { reply, pending, step: PushBackStep::OriginalStep, calls: Vec::new(), started_at }
    }

    /// Chooses the first step, and returns whether there is one.
    pub(super) fn begin(&mut self) -> bool {
        if is_planted(PlantedBug::PoppedForNobody) {
            self.step = PushBackStep::Cancel;
        } else if self.reply.is_recorded {
            self.step = PushBackStep::Return;
        } else {
            (self.step, self.calls) = (PushBackStep::Push, self.reply.undo_calls());
        }
        self.reply.is_recorded || !self.calls.is_empty()
    }

    pub(super) fn advance(&mut self, progress: WaitStep) -> PushBackAction {
        let has_prefix = |text: &[u8]| matches!(&progress, WaitStep::Replied { reply, .. } if reply.starts_with(text));
        let (is_older, is_full, is_error) =
            (has_prefix(b"-ERR syntax"), has_prefix(b"-OOM"), has_prefix(b"-"));
        let popped = &mut self.reply;
        match (self.step, progress) {
            (PushBackStep::OriginalStep, WaitStep::Waiting | WaitStep::UnknownOutcome) => {
                popped.is_recorded = true;
            }
            (PushBackStep::OriginalStep, WaitStep::Rejected(_)) => {}
            // An older leader that is out of memory rejects `RETURN`, because it does not know that step.
            (PushBackStep::Return, WaitStep::Rejected(Rejection::MemoryFull)) => {
                return self.switch_step(PushBackStep::Cancel);
            }
            (PushBackStep::Return, _) if is_older => return self.switch_step(PushBackStep::Cancel),
            (PushBackStep::Push, _) if is_older => {
                return self.switch_step(PushBackStep::PlainPush);
            }
            (_, WaitStep::Rejected(_)) => return PushBackAction::Retry,
            (step, _) if is_full && step != PushBackStep::OriginalStep => {
                return PushBackAction::Retry;
            }
            (PushBackStep::Push | PushBackStep::PlainPush, WaitStep::Replied { .. })
                if !is_error =>
            {
                self.calls.pop();
                return if self.calls.is_empty() {
                    PushBackAction::Done
                } else {
                    PushBackAction::SendStep
                };
            }
            (PushBackStep::Push | PushBackStep::PlainPush, _) | (_, WaitStep::UnknownOutcome) => {
                return PushBackAction::Failed;
            }
            (_, WaitStep::Replied { reply, is_recorded }) => {
                (popped.reply, popped.is_recorded) = (reply, is_recorded);
            }
            // The group's record of the reply has expired, so the gateway holds the only copy.
            (_, WaitStep::RecordMissing) => popped.is_recorded = false,
            (_, WaitStep::Cancelled | WaitStep::Waiting) => return PushBackAction::Done,
        }
        if self.begin() { PushBackAction::SendStep } else { PushBackAction::Done }
    }

    const fn switch_step(&mut self, step: PushBackStep) -> PushBackAction {
        self.step = step;
        PushBackAction::SendStep
    }
}
