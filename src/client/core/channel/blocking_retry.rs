//! Keeps retrying blocking commands, such as `BLPOP`, whose outcome is unknown at their deadline.
//!
//! The call may pop an element that only its reply identifies. If abandoned, it could still execute when the group
//! recovers, and the element would be lost. So it keeps its sequence number and stays in flight for as long as its
//! client would wait.

use sunstar_base::call::arguments_of;
use sunstar_base::{Micros, Sequence};
use sunstar_wire::client::{OperationKind, SealedRequest};

use super::Channel;
use crate::api::{Doubt, Outcome};
use crate::core::batch::{Batch, BatchState, StagedBatch, decode_commands};
use crate::core::shared::SharedState;
use crate::core::unrouted::Caller;
use crate::core::wire_fields::WireFields;

impl Channel {
    /// Moves each blocking command of the timed-out frame at index `at` into its own frame for retrying, and fails the
    /// other commands. Returns false, and does nothing, if there is no command to retry.
    pub(super) fn split_off_blocking_calls(&mut self, at: usize, shared: &mut SharedState) -> bool {
        let batch = &self.in_flight[at];
        let is_in_doubt = batch.may_have_executed || batch.state != BatchState::WaitingToSend;
        let Some((session, first)) = batch.session_sequence else { return false };
        if !is_in_doubt || batch.atomic || !self.is_group_in_map {
            return false;
        }
        let mut commands = Vec::new();
        decode_commands(&batch.frame, &batch.callers, &mut commands);
        let retained: Vec<bool> = (commands.iter().zip(&batch.callers))
            .map(|(command, caller)| is_in_grace_period(&command.fields()[0], caller, shared))
            .collect();
        if !retained.contains(&true) {
            return false;
        }
        let deadline = shared.now + shared.options.operation_timeout;
        if retained.len() == 1 {
            self.in_flight[at].deadline = deadline;
            return true;
        }
        let min_pending = self.min_pending_sequence(session);
        let batch = self.in_flight.remove(at).expect("found by the caller");
        let mut next = at;
        for (offset, evidence) in batch.command_identities().take(retained.len()).enumerate() {
            let caller = batch.callers[offset];
            if !retained[offset] {
                shared.completions.fail(caller.ticket, Outcome::Unknown(Doubt::TimedOut), evidence);
                continue;
            }
            let (sequence, request_id) =
                (Sequence(first.0 + offset as u64), shared.next_request_id());
            let (mut staged, spare) = (StagedBatch::default(), SealedRequest::default());
            staged.push(sequence, &commands[offset].fields()[0], caller);
            let frame =
                staged.builder.seal(request_id, self.group, Some((session, min_pending)), spare);
            let retry_batch = Batch {
                request_id,
                session_sequence: Some((session, sequence)),
                frame,
                callers: staged.callers,
                deadline,
                state: BatchState::WaitingToSend,
                may_have_executed: true,
                ..batch
            };
            self.in_flight.insert(next, retry_batch);
            next += 1;
        }
        true
    }
}

/// Returns whether this is a blocking command that may still be retried after its deadline.
fn is_in_grace_period(command: &WireFields<'_>, caller: &Caller, shared: &SharedState) -> bool {
    let call = (command.kind == OperationKind::Call).then(|| arguments_of(command.value));
    let [b"BLOCK", .., timeout] = call.flatten().unwrap_or_default()[..] else { return false };
    let own_timeout = || {
        let seconds = str::from_utf8(timeout).ok()?.split('.').next()?.parse::<u32>().ok()?;
        Some(Micros::from_secs(seconds.into()))
    };
    let grace_period = shared.blocked_calls.grace_period.or_else(own_timeout);
    grace_period.is_some_and(|span| shared.now < caller.deadline + span)
}
