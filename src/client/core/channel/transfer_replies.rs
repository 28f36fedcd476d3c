//! Detects answers that belong to a piecewise transfer: replies to its steps, and notices that a result does not fit in
//! the frame.

use sunstar_base::limits::READ_WINDOW_BYTES_MAX;
use sunstar_base::stage::{Handle, is_long_reply};
use sunstar_wire::client::{Answer, OperationKind, Status};

use super::classifier::AnswerVerdict;
use crate::api::{Applied, Effect, Evidence, Outcome, Rejection};
use crate::core::batch::{Batch, decode_commands};
use crate::core::completions::{Completions, IGNORED_TICKET, InternalOutcome, is_internal_ticket};
use crate::core::unrouted::{Caller, CommandRole, UnroutedCommand};

/// The most bytes that are fetched for one frame's speculative reads. A gateway drops what exceeds twice its window.
const SPECULATIVE_FETCH_BYTES_MAX: u64 = 2 * READ_WINDOW_BYTES_MAX as u64;

/// Returns whether an answer may mean that the reply is too large for a frame. Callers also check the command kind.
#[inline]
pub(super) fn may_need_download(row: Answer, value: &[u8]) -> bool {
    row.status == Status::ValueTooLarge || is_long_reply(value)
}

/// Turns the answers of one frame into steps of transfers.
#[derive(Default)]
pub(super) struct TransferSteps {
    /// The frame's commands, once one of them was needed.
    commands: Vec<UnroutedCommand>,
    /// The total length of the long replies to speculative reads.
    speculative_bytes: u64,
    /// Whether a read's result will not come from this answer, so that the frame's continuation may not follow.
    pub(super) has_unanswered_read: bool,
}

impl TransferSteps {
    /// Takes the answer to command number `at`, if it concerns a command or reply that is sent in pieces. `next` is the
    /// caller of the command that was sent behind it.
    #[cold]
    pub(super) fn try_take(
        &mut self,
        (batch, at, next): (&Batch, usize, Option<&Caller>),
        verdict: &AnswerVerdict,
        (row, value): (Answer, &[u8]),
        evidence: Evidence,
        out: &mut Completions,
    ) -> bool {
        let (caller, number, place) = (batch.callers[at], row.number, evidence.place);
        let applied = |effect| Outcome::Applied(Applied { effect, number, value: &[], place });
        let outcome = match *verdict {
            AnswerVerdict::Applied(effect) => applied(effect),
            AnswerVerdict::Blocked if is_internal_ticket(caller.ticket) => applied(Effect::Done),
            AnswerVerdict::Rejected(rejection) if !batch.atomic => Outcome::Rejected(rejection),
            _ => return false,
        };
        let mut step = InternalOutcome::new(caller.ticket, outcome, evidence);
        let handle = Handle::read(value);
        if !is_internal_ticket(caller.ticket) {
            if self.commands.is_empty() {
                decode_commands(&batch.frame, &batch.callers, &mut self.commands);
            }
            let Some(command) = self.commands.get(at).filter(|it| has_long_reply(it, row)) else {
                return false;
            };
            if caller.role == CommandRole::Speculative {
                self.speculative_bytes += handle.map_or(0, |it| it.length);
                if self.speculative_bytes > SPECULATIVE_FETCH_BYTES_MAX {
                    drop_long_reply(command, (row, value), out);
                    out.reject(caller.ticket, Rejection::Aborted);
                    self.has_unanswered_read = true;
                    return true;
                }
            }
            step.outcome = applied(Effect::Done);
            step.long_reply_command = Some(command.clone());
            step.has_followers = next
                .is_some_and(|it| it.follows_previous || it.order_stream == caller.order_stream);
        }
        self.has_unanswered_read |= handle.is_none();
        out.internal_outcomes.push(InternalOutcome { value: value.to_vec(), ..step });
        true
    }
}

/// Whether the value of `row`, if it looks like a handle, is one. A `Get` may return any bytes.
fn has_long_reply(command: &UnroutedCommand, row: Answer) -> bool {
    match command.kind() {
        OperationKind::Get => row.status == Status::ValueTooLarge,
        OperationKind::Call => row.status == Status::Ok,
        _ => false,
    }
}

/// Has the group free the long reply, if any, of a read whose answer is dropped. It would crowd out others until it expires.
pub(super) fn drop_long_reply(
    command: &UnroutedCommand,
    (row, value): (Answer, &[u8]),
    out: &mut Completions,
) {
    if has_long_reply(command, row) && Handle::read(value).is_some() {
        let aborted = Outcome::Rejected(Rejection::Aborted);
        out.internal_outcomes.push(InternalOutcome {
            value: value.to_vec(),
            long_reply_command: Some(command.clone()),
            ..InternalOutcome::new(IGNORED_TICKET, aborted, Evidence::default())
        });
    }
}
