//! Answers that are for a transfer, not for a caller: those to its steps, and those that say that the answer proper does
//! not fit the frame.

use sunstar_base::stage::{CROWDED, Handle};
use sunstar_wire::client::{Answer, OperationKind, Status};

use super::verdict::Verdict;
use crate::api::{Applied, Effect, Evidence, Outcome};
use crate::core::batch::{Batch, strays_of};
use crate::core::completions::{Step, is_step};
use crate::core::stray::Stray;

/// Whether an answer begins a transfer, if it is to the right kind of command.
#[inline]
pub(super) fn may_be_long(row: Answer, value: &[u8]) -> bool {
    row.status == Status::ValueTooLarge || value == CROWDED || Handle::read(value).is_some()
}

/// What the answer to the command at `at` is to a transfer, if anything. `commands` keeps those of `batch` once they
/// were read.
#[cold]
pub(super) fn step_of(
    batch: &Batch,
    commands: &mut Vec<Stray>,
    at: usize,
    verdict: &Verdict,
    row: Answer,
    value: &[u8],
    evidence: Evidence,
) -> Option<Step> {
    let ticket = batch.callers[at].ticket;
    let applied = |effect| {
        Outcome::Applied(Applied { effect, number: row.number, value: &[], place: evidence.place })
    };
    let outcome = match *verdict {
        Verdict::Applied(effect) => applied(effect),
        Verdict::Waiting if is_step(ticket) => applied(Effect::Done),
        Verdict::Rejected(rejection) if !batch.atomic => Outcome::Rejected(rejection),
        _ => return None,
    };
    let step = Step { ticket, outcome, evidence, value: value.to_vec(), command: None };
    if is_step(ticket) {
        return Some(step);
    }
    if commands.is_empty() {
        strays_of(&batch.frame, &batch.callers, commands);
    }
    let command = commands.get(at)?;
    let is_long = match command.kind() {
        OperationKind::Get => row.status == Status::ValueTooLarge,
        OperationKind::Call => row.status == Status::Ok,
        _ => false,
    };
    is_long.then(|| Step { command: Some(command.clone()), ..step })
}
