//! The state of popped elements that are being delivered or pushed back.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::{Slot, Time};
use sunstar_client::Rejection;

use crate::connection::{Pending, PopReply, WaitOutcome};
use crate::planted::{PlantedBug, is_planted};
use crate::protocol::Rope;

/// Popped elements that are on their way to a client, or back to their group.
#[derive(Debug, Default)]
pub(crate) struct PopDelivery {
    /// Replies whose first byte was sent to test a half-closed client, each with the time to send the rest; earliest first.
    pub(super) half_close_probes: VecDeque<(Time, PopReply, Pending)>,
    /// The popped elements being pushed back for disconnected clients, by the ticket of the request in flight.
    pub(crate) push_backs: BTreeMap<usize, PushBack>,
    /// The popped elements that a group refused to take back, each with its retry time, earliest first.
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
    /// The blocking command's own request, sent before the client disconnected, is still in flight.
    PopInFlight,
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
        Self { reply, pending, step: PushBackStep::PopInFlight, calls: Vec::new(), started_at }
    }

    /// Chooses the first request for pushing the popped elements back, and returns whether any is needed.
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

    pub(super) fn advance(&mut self, progress: WaitOutcome) -> PushBackAction {
        let has_prefix = |text: &[u8]| matches!(&progress, WaitOutcome::Replied { reply, .. } if reply.starts_with(text));
        let (is_older, is_full, is_error) =
            (has_prefix(b"-ERR syntax"), has_prefix(b"-OOM"), has_prefix(b"-"));
        let popped = &mut self.reply;
        match (self.step, progress) {
            (PushBackStep::PopInFlight, WaitOutcome::Waiting | WaitOutcome::UnknownOutcome) => {
                popped.is_recorded = true;
            }
            (PushBackStep::PopInFlight, WaitOutcome::Rejected(_)) => {}
            // A leader of an older release does not know the push-back request `RETURN`, and rejects it if memory is full.
            (PushBackStep::Return, WaitOutcome::Rejected(Rejection::MemoryFull)) => {
                return self.switch_step(PushBackStep::Cancel);
            }
            (PushBackStep::Return, _) if is_older => return self.switch_step(PushBackStep::Cancel),
            (PushBackStep::Push, _) if is_older => {
                return self.switch_step(PushBackStep::PlainPush);
            }
            (_, WaitOutcome::Rejected(_)) => return PushBackAction::Retry,
            (step, _) if is_full && step != PushBackStep::PopInFlight => {
                return PushBackAction::Retry;
            }
            (PushBackStep::Push | PushBackStep::PlainPush, WaitOutcome::Replied { .. })
                if !is_error =>
            {
                self.calls.pop();
                let is_last = self.calls.is_empty();
                return if is_last { PushBackAction::Done } else { PushBackAction::SendStep };
            }
            (PushBackStep::Push | PushBackStep::PlainPush, _)
            | (_, WaitOutcome::UnknownOutcome) => {
                return PushBackAction::Failed;
            }
            (_, WaitOutcome::Replied { reply, is_stored_in_group }) => {
                (popped.reply, popped.is_recorded) = (reply, is_stored_in_group);
            }
            // The group's stored copy of the pop's reply has expired, so only the gateway still has the popped elements.
            (_, WaitOutcome::RecordMissing) => popped.is_recorded = false,
            (_, WaitOutcome::Cancelled | WaitOutcome::Waiting) => return PushBackAction::Done,
        }
        if self.begin() { PushBackAction::SendStep } else { PushBackAction::Done }
    }

    const fn switch_step(&mut self, step: PushBackStep) -> PushBackAction {
        self.step = step;
        PushBackAction::SendStep
    }
}
