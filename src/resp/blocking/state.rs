//! The state of popped elements that are being delivered or pushed back.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::{Slot, Time};
use sunstar_client::Rejection;

use crate::connection::{Pending, PopReply, Progress};
use crate::planted::{PlantedBug, is_planted};
use crate::protocol::Rope;

/// Popped elements that are on their way to a client, or back to their group.
#[derive(Debug, Default)]
pub(crate) struct PopDelivery {
    /// Replies whose first byte was sent to test a half-closed client, each with the time to send the rest; earliest first.
    pub(super) probes: VecDeque<(Time, PopReply, Pending)>,
    /// The push-backs of popped elements that have a step in flight, by the step's ticket.
    pub(crate) push_backs: BTreeMap<usize, PushBack>,
    /// The push-backs whose step was rejected, each with its retry time, earliest first.
    pub(super) retries: VecDeque<(Time, PushBack)>,
}

impl PopDelivery {
    /// Returns the next time at which a half-closed client's reply is completed, or restoring popped elements is retried.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let repeat = self.retries.front().map(|rest| rest.0);
        self.probes.front().map(|probe| probe.0).into_iter().chain(repeat).min()
    }
}

/// Popped elements that are being pushed back, because their client has disconnected.
#[derive(Debug)]
pub(crate) struct PushBack {
    pub(super) popped: PopReply,
    /// The blocking command that the elements were popped for.
    pub(super) pending: Pending,
    pub(super) step: ReturnStep,
    /// The calls that push the elements, last first.
    pub(super) pushes: Vec<(Slot, Rope)>,
    pub(super) started_at: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReturnStep {
    /// The blocking command's own step, sent before the client disconnected.
    OriginalStep,
    Return,
    Cancel,
    Push,
    PlainPush,
}

pub(crate) enum NextAction {
    Step,
    Retry,
    Done,
    Failed,
}

impl PushBack {
    pub(super) const fn new(popped: PopReply, pending: Pending, started_at: Time) -> Self {
        Self { popped, pending, step: ReturnStep::OriginalStep, pushes: Vec::new(), started_at }
    }

    /// Chooses the first step, and returns whether there is one.
    pub(super) fn begin(&mut self) -> bool {
        if is_planted(PlantedBug::PoppedForNobody) {
            self.step = ReturnStep::Cancel;
        } else if self.popped.is_recorded {
            self.step = ReturnStep::Return;
        } else {
            (self.step, self.pushes) = (ReturnStep::Push, self.popped.undo_calls());
        }
        self.popped.is_recorded || !self.pushes.is_empty()
    }

    pub(super) fn advance(&mut self, progress: Progress) -> NextAction {
        let says = |text: &[u8]| matches!(&progress, Progress::Replied { reply, .. } if reply.starts_with(text));
        let (is_older, is_full, is_error) = (says(b"-ERR syntax"), says(b"-OOM"), says(b"-"));
        let popped = &mut self.popped;
        match (self.step, progress) {
            (ReturnStep::OriginalStep, Progress::Waiting | Progress::Unknown) => {
                popped.is_recorded = true
            }
            (ReturnStep::OriginalStep, Progress::Rejected(_)) => {}
            // An older leader that is out of memory rejects `RETURN`, because it does not know that step.
            (ReturnStep::Return, Progress::Rejected(Rejection::MemoryFull)) => {
                return self.switch_step(ReturnStep::Cancel);
            }
            (ReturnStep::Return, _) if is_older => return self.switch_step(ReturnStep::Cancel),
            (ReturnStep::Push, _) if is_older => return self.switch_step(ReturnStep::PlainPush),
            (_, Progress::Rejected(_)) => return NextAction::Retry,
            (step, _) if is_full && step != ReturnStep::OriginalStep => return NextAction::Retry,
            (ReturnStep::Push | ReturnStep::PlainPush, Progress::Replied { .. }) if !is_error => {
                self.pushes.pop();
                return if self.pushes.is_empty() { NextAction::Done } else { NextAction::Step };
            }
            (ReturnStep::Push | ReturnStep::PlainPush, _) | (_, Progress::Unknown) => {
                return NextAction::Failed;
            }
            (_, Progress::Replied { reply, is_saved }) => {
                (popped.reply, popped.is_recorded) = (reply, is_saved);
            }
            // The group's record of the reply has expired, so the gateway holds the only copy.
            (_, Progress::RecordMissing) => popped.is_recorded = false,
            (_, Progress::Cancelled | Progress::Waiting) => return NextAction::Done,
        }
        if self.begin() { NextAction::Step } else { NextAction::Done }
    }

    const fn switch_step(&mut self, step: ReturnStep) -> NextAction {
        self.step = step;
        NextAction::Step
    }
}
