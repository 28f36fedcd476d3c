//! Pushes popped elements back if their client has disconnected or their reply was never written.
//!
//! ```text
//! the step in flight ──it waits, or the group keeps the reply──▶ RETURN ──an older group──▶ CANCEL
//!         │ a reply that the group does not keep                   │ a reply                  │
//!         └────────────────────────────────────────────────────────┴──▶ PUSH ──an older group──▶ LPUSH, RPUSH, ZADD
//! ```
//!
//! One step is in flight at a time, and a step is repeated only if it certainly did nothing. So an element goes back at
//! most once; if an outcome is unknown it may be lost, which is logged.

use sunstar_base::Micros;
use sunstar_base::backoff::Backoff;
use sunstar_base::call::call_of;

use super::state::{PopDelivery, PushBack, PushBackAction, PushBackStep};
use crate::connection::{Pending, PopReply, WaitOutcome};
use crate::context::Context;
use crate::protocol::Rope;

/// How long the gateway waits for a blocking command's request to be answered, and tries to push elements back.
pub(crate) const PUSH_BACK_TIMEOUT: Micros = Micros::from_secs(600);

/// The backoff after a group rejects a request to push popped elements back.
const RETRY_BACKOFF: Backoff = Backoff::from_millis(500, 4_000);

impl PopDelivery {
    /// Ends a wait that has no step in flight, and pushes back the elements that were popped for it.
    pub(super) fn push_back(&mut self, cx: &mut Context, popped: PopReply, pending: Pending) {
        let mut it = PushBack::new(popped, pending, cx.now);
        if it.begin() {
            self.submit_push_back(cx, it);
        }
    }

    /// Handles the outcome of one step of pushing elements back, and sends the next step if there is one.
    pub(crate) fn advance_push_back(
        &mut self,
        cx: &mut Context,
        ticket: usize,
        mut it: PushBack,
        progress: WaitOutcome,
    ) {
        cx.calls.client.hurry(ticket as u64, false);
        match it.advance(progress) {
            PushBackAction::SendStep => self.submit_push_back(cx, it),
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

    /// Retries the rejected steps whose backoff has elapsed.
    pub(crate) fn retry_push_backs(&mut self, cx: &mut Context) {
        while let Some((_, it)) = self.push_back_retries.pop_front_if(|(at, _)| *at <= cx.now) {
            self.submit_push_back(cx, it);
        }
    }

    fn submit_push_back(&mut self, cx: &mut Context, it: PushBack) {
        let wait = &it.reply.wait;
        let (slot, call) = match (it.step, it.calls.last()) {
            (PushBackStep::Push, Some((slot, push))) => {
                let mut call = Rope::from(call_of(["BLOCK", "PUSH", &wait.id]));
                call.append(push);
                (*slot, call)
            }
            (PushBackStep::PlainPush, Some(push)) => push.clone(),
            (PushBackStep::Return, _) => (wait.slot, wait.encode_block_step("RETURN").into()),
            _ => (wait.slot, wait.encode_block_step("CANCEL").into()),
        };
        // This fails only if the blocking command's keys nearly fill a request, so that the group has rejected it too.
        let Ok(ticket) = cx.submit_call(slot, call, false) else { return };
        cx.put_in_flight(ticket, it.pending);
        self.push_backs.insert(ticket, it);
    }
}
