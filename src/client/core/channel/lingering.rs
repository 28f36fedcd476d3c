//! Calls of `BLOCK` that are in doubt at their deadline.
//!
//! Such a call may pop an element, and only its reply says which. Given up, it could still be executed when the group is
//! back, and the element would be lost. So it stays in flight under its sequence, for as long as its client would wait.

use sunstar_base::call::arguments_of;
use sunstar_base::{Micros, Sequence};
use sunstar_wire::client::{OperationKind, SealedRequest};

use super::Channel;
use crate::api::{Doubt, Outcome};
use crate::core::batch::{Batch, BatchState, Staged, strays_of};
use crate::core::fields::Fields;
use crate::core::shared::Shared;
use crate::core::stray::Caller;

impl Channel {
    /// Keeps such calls of the overdue frame at `at`, each in a frame of its own, and settles its other commands.
    /// Returns false, and does nothing, if it has none.
    pub(super) fn maybe_linger(&mut self, at: usize, shared: &mut Shared) -> bool {
        let batch = &self.in_flight[at];
        let is_in_doubt = batch.in_doubt || batch.state != BatchState::Waiting;
        let Some((session, first)) = batch.identity else { return false };
        if !is_in_doubt || batch.atomic || !self.listed {
            return false;
        }
        let mut commands = Vec::new();
        strays_of(&batch.frame, &batch.callers, &mut commands);
        let stay: Vec<bool> = (commands.iter().zip(&batch.callers))
            .map(|(command, caller)| lingers(&command.fields()[0], caller, shared))
            .collect();
        if !stay.contains(&true) {
            return false;
        }
        let deadline = shared.now + shared.options.operation_timeout;
        if stay.len() == 1 {
            self.in_flight[at].deadline = deadline;
            return true;
        }
        let lowest_awaited = self.lowest_awaited(session);
        let batch = self.in_flight.remove(at).expect("found by the caller");
        let mut next = at;
        for (offset, evidence) in batch.evidence().take(stay.len()).enumerate() {
            let caller = batch.callers[offset];
            if !stay[offset] {
                shared.completions.failed(
                    caller.ticket,
                    Outcome::Unknown(Doubt::TimedOut),
                    evidence,
                );
                continue;
            }
            let (sequence, request) = (Sequence(first.0 + offset as u64), shared.take_request());
            let (mut staged, spare) = (Staged::default(), SealedRequest::default());
            staged.push(sequence, &commands[offset].fields()[0], caller);
            let frame =
                staged.builder.seal(request, self.group, Some((session, lowest_awaited)), spare);
            let own = Batch {
                request,
                identity: Some((session, sequence)),
                frame,
                callers: staged.callers,
                deadline,
                state: BatchState::Waiting,
                in_doubt: true,
                ..batch
            };
            self.in_flight.insert(next, own);
            next += 1;
        }
        true
    }
}

/// Whether the command is a step of a wait whose outcome is still wanted.
fn lingers(command: &Fields<'_>, caller: &Caller, shared: &Shared) -> bool {
    let call = (command.kind == OperationKind::Call).then(|| arguments_of(command.value));
    let [b"BLOCK", .., timeout] = call.flatten().unwrap_or_default()[..] else { return false };
    let own = || {
        let seconds = str::from_utf8(timeout).ok()?.split('.').next()?.parse::<u32>().ok()?;
        Some(Micros::from_secs(seconds.into()))
    };
    shared.held.lingering.or_else(own).is_some_and(|span| shared.now < caller.deadline + span)
}
