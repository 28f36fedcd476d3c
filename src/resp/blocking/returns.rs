//! Waits whose clients have left, and replies that were never written: what was popped goes back.
//!
//! ```text
//! the step in flight ──it waits, or the group keeps the reply──▶ RETURN ──an older group──▶ CANCEL
//!         │ a reply that the group does not keep                   │ a reply                  │
//!         └────────────────────────────────────────────────────────┴──▶ PUSH ──an older group──▶ LPUSH, RPUSH, ZADD
//! ```
//!
//! One step is in flight at a time, and a step is repeated only if it certainly did nothing. So an element goes back at
//! most once; in doubt it is lost, and the log says so.

use sunstar_base::Micros;
use sunstar_base::backoff::Backoff;
use sunstar_base::call::call_of;

use super::state::{Blocking, Next, Return, ReturnStep};
use crate::connection::{Pending, Popped, Progress};
use crate::context::Context;
use crate::protocol::Rope;

/// How long the gateway waits for the outcome of a wait's step, and tries to push popped elements back.
pub(crate) const RETURN_TIMEOUT: Micros = Micros::from_secs(600);

/// The pauses after a step that was rejected.
const RESTS: Backoff = Backoff::from_millis(500, 4_000);

impl Blocking {
    /// Ends a wait that has no step in flight, and puts back what was popped for it.
    pub(super) fn give_back(&mut self, cx: &mut Context, popped: Popped, pending: Pending) {
        let mut it = Return::new(popped, pending, cx.now);
        if it.begin() {
            self.submit_return(cx, it);
        }
    }

    /// Takes the outcome of a return's step, and sends the next step if there is one.
    pub(crate) fn advance_return(
        &mut self,
        cx: &mut Context,
        ticket: usize,
        mut it: Return,
        progress: Progress,
    ) {
        cx.calls.core.hurry(ticket as u64, false);
        match it.advance(progress) {
            Next::Step => self.submit_return(cx, it),
            Next::Rest if cx.now.since(it.since) < RETURN_TIMEOUT => {
                let due = cx.now + RESTS.after_failing(cx.now.since(it.since));
                self.resting.insert(self.resting.partition_point(|(at, _)| *at <= due), (due, it));
            }
            Next::Done => {}
            Next::Rest | Next::Failed => tracing::warn!(
                slot = %it.popped.wait.slot,
                "an element that was popped for a client that has left may be lost: its group did not take it back \
                 (docs/types.md)"
            ),
        }
    }

    /// Repeats the rejected steps whose pause is over.
    pub(crate) fn resume_returns(&mut self, cx: &mut Context) {
        while let Some((_, it)) = self.resting.pop_front_if(|(at, _)| *at <= cx.now) {
            self.submit_return(cx, it);
        }
    }

    fn submit_return(&mut self, cx: &mut Context, it: Return) {
        let wait = &it.popped.wait;
        let (slot, call) = match (it.step, it.pushes.last()) {
            (ReturnStep::Push, Some((slot, push))) => {
                let mut call = Rope::from(call_of(["BLOCK", "PUSH", &wait.id]));
                call.append(push);
                (*slot, call)
            }
            (ReturnStep::PlainPush, Some(push)) => push.clone(),
            (ReturnStep::Return, _) => (wait.slot, wait.call("RETURN").into()),
            _ => (wait.slot, wait.call("CANCEL").into()),
        };
        // Only a wait whose keys all but fill a call can be refused here, and the group has refused that too.
        let Ok(ticket) = cx.submit_call(slot, call, false) else { return };
        cx.put_in_flight(ticket, it.pending);
        self.returns.insert(ticket, it);
    }
}
