//! Pushes popped elements back if their client has disconnected or their reply was never written.
//!
//! ```text
//! the step in flight ──it waits, or the group keeps the reply──▶ RETURN
//!         │ a reply that the group does not keep                   │ a reply
//!         └────────────────────────────────────────────────────────┴──▶ PUSH
//! ```
//!
//! One step is in flight at a time, and a step is repeated only if it certainly did nothing. So an element goes back at
//! most once; if an outcome is unknown it may be lost, which is logged.

use sunstar_base::Micros;
use sunstar_base::backoff::Backoff;
use sunstar_base::call::call_of;

use super::state::{PopPushBack, PoppedElementDelivery, PushBackAction, PushBackStep};
use crate::connection::{Pending, PopReply, WaitOutcome};
use crate::context::Context;
use crate::protocol::Rope;

/// The timeout for a blocking pop's request to its group, and for putting back elements whose client has left.
pub(crate) const PUSH_BACK_TIMEOUT: Micros = Micros::from_secs(600);

/// The backoff after a group rejects a request to push popped elements back.
const RETRY_BACKOFF: Backoff = Backoff::from_millis(500, 4_000);

impl PoppedElementDelivery {
    /// Undoes a blocking pop by returning its elements to their key. None of its requests may be in flight.
    pub(super) fn push_back_popped(
        &mut self,
        cx: &mut Context,
        popped: PopReply,
        pending: Pending,
    ) {
        let mut it = PopPushBack::new(popped, pending, cx.now);
        if it.choose_first_request() {
            self.send_push_back_request(cx, it);
        }
    }

    /// Handles the outcome of one step of pushing elements back, and sends the next step if there is one.
    pub(crate) fn advance_push_back(
        &mut self,
        cx: &mut Context,
        ticket: usize,
        mut it: PopPushBack,
        progress: WaitOutcome,
    ) {
        cx.calls.client.hurry(ticket as u64, false);
        match it.handle_outcome(progress) {
            PushBackAction::SendNextRequest => self.send_push_back_request(cx, it),
            PushBackAction::Retry if cx.now.since(it.started_at) < PUSH_BACK_TIMEOUT => {
                let due = cx.now + RETRY_BACKOFF.after_failing(cx.now.since(it.started_at));
                let position = self.push_back_retries.partition_point(|(at, _)| *at <= due);
                self.push_back_retries.insert(position, (due, it));
            }
            PushBackAction::Done => {}
            PushBackAction::Retry | PushBackAction::Failed => tracing::warn!(
                slot = %it.reply.wait.slot,
                "an element that was popped for a client that has left may be lost: its group did not take it back \
                 (docs/types.md)"
            ),
        }
    }

    /// Retries the rejected requests to put popped elements back, once their backoff has elapsed.
    pub(crate) fn retry_push_backs(&mut self, cx: &mut Context) {
        while let Some((_, it)) = self.push_back_retries.pop_front_if(|(at, _)| *at <= cx.now) {
            self.send_push_back_request(cx, it);
        }
    }

    fn send_push_back_request(&mut self, cx: &mut Context, it: PopPushBack) {
        let wait = &it.reply.wait;
        let (slot, call) = match (it.step, it.push_calls.last()) {
            (PushBackStep::UndoPop, Some((slot, push))) => {
                let mut call = Rope::from(call_of(["BLOCK", "PUSH", &wait.id]));
                call.append(push);
                (*slot, call)
            }
            _ => (wait.slot, Rope::from(wait.encode_block_subcommand("RETURN"))),
        };
        // Submitting fails only if the keys nearly fill a request. The group then rejected the blocking command too, so
        // there is nothing to push back.
        let Ok(ticket) = cx.submit_call(slot, call, false) else { return };
        cx.put_in_flight(ticket, it.blocking_command);
        self.push_backs_in_flight.insert(ticket, it);
    }
}
