//! A replica's progress in applying entries.

use sunstar_base::{Bytes, WallTime};

use crate::api::error::{Error, Reason};
use crate::protocol::context::Context;
use crate::protocol::group::commands::PendingReply;

/// The approximate bytes of entries that a group applies per event-loop turn.
const APPLY_BYTES_PER_TURN: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct ApplyState {
    /// The event-loop turn that `budget_bytes` belongs to. A group may advance several times in one turn.
    pub budget_turn: u64,
    /// The bytes that may still be applied in this event-loop turn. At 0, ready entries wait for the next turn.
    pub budget_bytes: usize,
    /// Whether the previous event-loop turn used up its budget for applying entries.
    pub last_turn_spent_budget: bool,
    pub partly_applied_entry: Option<PartlyAppliedEntry>,
}

/// An entry of which some commands are not executed yet.
pub(crate) struct PartlyAppliedEntry {
    pub payload: Bytes,
    /// The size of the unexecuted commands at the end of the payload.
    pub remaining_bytes: usize,
    pub log_time: WallTime,
    pub replies: std::vec::IntoIter<PendingReply>,
}

impl ApplyState {
    pub(crate) fn refill_budget(&mut self, context: &Context) {
        if self.budget_turn != context.turn_count {
            (self.budget_turn, self.last_turn_spent_budget, self.budget_bytes) =
                (context.turn_count, self.budget_bytes == 0, APPLY_BYTES_PER_TURN);
        }
    }

    /// Applies nothing more in this event-loop iteration, so that callers of `enqueue` get to run before their commands
    /// execute. It never pauses twice in a row, so applying cannot starve.
    pub(crate) fn yield_to_callers(&mut self) {
        if !self.last_turn_spent_budget {
            self.budget_bytes = 0;
        }
    }

    pub(crate) fn is_out_of_budget(&self) -> bool {
        self.budget_bytes == 0
    }

    /// Whether applying has paused in the middle of a log entry, with some of its commands still to run.
    pub(crate) fn is_mid_entry(&self) -> bool {
        self.partly_applied_entry.is_some()
    }

    /// Abandons a partly applied entry and answers its callers, on shutdown or when a snapshot replaces the state.
    pub(crate) fn abandon_entry(&mut self, reason: &Reason) {
        let Some(entry) = self.partly_applied_entry.take() else { return };
        for mut reply in entry.replies {
            reply.answer_order_waiter();
            reply.fail(Error::Unknown(reason.clone()));
        }
    }
}
