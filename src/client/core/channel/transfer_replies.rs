//! Detects answers that belong to a piecewise transfer: replies to its steps, and notices that a result does not fit in
//! the frame.

use sunstar_base::stage::{CROWDED, Handle};
use sunstar_wire::client::{Answer, OperationKind, Status};

use super::classifier::AnswerVerdict;
use crate::api::{Applied, Effect, Evidence, Outcome, Rejection};
use crate::core::batch::{Batch, decode_commands};
use crate::core::completions::{Completions, IGNORED_TICKET, InternalOutcome, is_internal_ticket};
use crate::core::unrouted::UnroutedCommand;

/// Returns whether an answer may mean that the reply is too large for a frame. Callers also check the command kind.
#[inline]
pub(super) fn may_need_download(row: Answer, value: &[u8]) -> bool {
    row.status == Status::ValueTooLarge || value == CROWDED || Handle::read(value).is_some()
}

/// Returns the outcome of command number `at` in `batch`, if its answer concerns a large command or reply that is sent
/// in pieces. `commands` caches the batch's decoded commands.
#[cold]
pub(super) fn transfer_step_outcome(
    batch: &Batch,
    commands: &mut Vec<UnroutedCommand>,
    at: usize,
    verdict: &AnswerVerdict,
    row: Answer,
    value: &[u8],
    evidence: Evidence,
) -> Option<InternalOutcome> {
    let ticket = batch.callers[at].ticket;
    let place = evidence.place;
    let number = row.number;
    let applied = |effect| Outcome::Applied(Applied { effect, number, value: &[], place });
    let outcome = match *verdict {
        AnswerVerdict::Applied(effect) => applied(effect),
        AnswerVerdict::Blocked if is_internal_ticket(ticket) => applied(Effect::Done),
        AnswerVerdict::Rejected(rejection) if !batch.atomic => Outcome::Rejected(rejection),
        _ => return None,
    };
    let mut step = InternalOutcome::new(ticket, outcome, evidence);
    step.value = value.to_vec();
    if is_internal_ticket(ticket) {
        return Some(step);
    }
    if commands.is_empty() {
        decode_commands(&batch.frame, &batch.callers, commands);
    }
    let command = commands.get(at)?;
    let is_long = match command.kind() {
        OperationKind::Get => row.status == Status::ValueTooLarge,
        OperationKind::Call => row.status == Status::Ok,
        _ => false,
    };
    is_long.then(|| InternalOutcome { long_reply_command: Some(command.clone()), ..step })
}

/// Has the group free the long reply, if any, of a read whose answer is dropped. It would crowd out others until it expires.
pub(super) fn drop_long_reply(command: &UnroutedCommand, value: &[u8], out: &mut Completions) {
    if command.kind() == OperationKind::Call && Handle::read(value).is_some() {
        let aborted = Outcome::Rejected(Rejection::Aborted);
        out.internal_outcomes.push(InternalOutcome {
            value: value.to_vec(),
            long_reply_command: Some(command.clone()),
            ..InternalOutcome::new(IGNORED_TICKET, aborted, Evidence::default())
        });
    }
}
