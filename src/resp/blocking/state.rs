//! The state of popped elements that are being delivered or pushed back.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::{Slot, Time};

use crate::connection::{Pending, PopReply, WaitOutcome};
use crate::protocol::Rope;

/// Popped elements that are on their way to a client, or back to their group.
#[derive(Debug, Default)]
pub(crate) struct PoppedElementDelivery {
    /// Replies whose first byte was sent to test a half-closed client, each with the time to send the rest; earliest first.
    pub(super) half_close_probes: VecDeque<(Time, PopReply, Pending)>,
    /// The popped elements being pushed back for disconnected clients, by the ticket of the request in flight.
    pub(crate) push_backs_in_flight: BTreeMap<usize, PopPushBack>,
    /// The refused attempts to return undelivered popped elements to their keys, with retry times, earliest first.
    pub(super) push_back_retries: VecDeque<(Time, PopPushBack)>,
}

impl PoppedElementDelivery {
    /// Returns the next timer: to finish the reply to a half-closed client, or to retry pushing popped elements back.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let repeat = self.push_back_retries.front().map(|rest| rest.0);
        self.half_close_probes.front().map(|probe| probe.0).into_iter().chain(repeat).min()
    }
}

/// Popped elements that are being pushed back, because their client has disconnected.
#[derive(Debug)]
pub(crate) struct PopPushBack {
    pub(super) reply: PopReply,
    /// The blocking command that the elements were popped for.
    pub(super) blocking_command: Pending,
    pub(super) step: PushBackStep,
    /// The commands that push the popped elements back into their keys, in reverse order.
    pub(super) push_calls: Vec<(Slot, Rope)>,
    pub(super) started_at: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PushBackStep {
    /// The blocking command's own request, sent before the client disconnected, is still in flight.
    PopInFlight,
    ReturnElements,
    UndoPop,
}

pub(crate) enum PushBackAction {
    SendNextRequest,
    Retry,
    Done,
    Failed,
}

impl PopPushBack {
    pub(super) const fn new(reply: PopReply, blocking_command: Pending, started_at: Time) -> Self {
        Self {
            reply,
            blocking_command,
            step: PushBackStep::PopInFlight,
            push_calls: Vec::new(),
            started_at,
        }
    }

    /// Chooses the first request for pushing the popped elements back, and returns whether any is needed.
    pub(super) fn choose_first_request(&mut self) -> bool {
        if self.reply.is_stored_in_group {
            self.step = PushBackStep::ReturnElements;
        } else {
            (self.step, self.push_calls) = (PushBackStep::UndoPop, self.reply.push_back_calls());
        }
        self.reply.is_stored_in_group || !self.push_calls.is_empty()
    }

    pub(super) fn handle_outcome(&mut self, progress: WaitOutcome) -> PushBackAction {
        use PushBackAction::{Done, Failed, Retry, SendNextRequest};
        use PushBackStep::{PopInFlight, UndoPop};
        let has_prefix = |text: &[u8]| matches!(&progress, WaitOutcome::Replied { reply, .. } if reply.starts_with(text));
        let (is_full, is_error) = (has_prefix(b"-OOM"), has_prefix(b"-"));
        let popped = &mut self.reply;
        match (self.step, progress) {
            (PopInFlight, WaitOutcome::Waiting(_) | WaitOutcome::UnknownOutcome) => {
                popped.is_stored_in_group = true;
            }
            (PopInFlight, WaitOutcome::Rejected(_)) => {}
            (_, WaitOutcome::Rejected(_)) => return Retry,
            (step, _) if is_full && step != PopInFlight => return Retry,
            (UndoPop, WaitOutcome::Replied { .. }) if !is_error => {
                self.push_calls.pop();
                return if self.push_calls.is_empty() { Done } else { SendNextRequest };
            }
            (UndoPop, _) | (_, WaitOutcome::UnknownOutcome) => return Failed,
            (_, WaitOutcome::Replied { reply, is_stored_in_group }) => {
                (popped.reply, popped.is_stored_in_group) = (reply, is_stored_in_group);
            }
            // The group's stored copy of the pop's reply has expired, so only the gateway still has the popped elements.
            (_, WaitOutcome::WaiterUnknownToGroup) => popped.is_stored_in_group = false,
            (_, WaitOutcome::Cancelled | WaitOutcome::Waiting(_)) => return Done,
        }
        if self.choose_first_request() { SendNextRequest } else { Done }
    }
}
