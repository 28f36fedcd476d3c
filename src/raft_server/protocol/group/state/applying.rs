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
    pub exhausted_budget: bool,
    pub partial_entry: Option<PartialEntry>,
}

/// An entry of which some commands are not executed yet.
pub(crate) struct PartialEntry {
    pub payload: Bytes,
    /// The size of the unexecuted commands at the end of the payload.
    pub remaining_bytes: usize,
    pub log_time: WallTime,
    pub replies: std::vec::IntoIter<PendingReply>,
}

impl ApplyState {
    pub(crate) fn begin_turn(&mut self, context: &Context) {
        if self.budget_turn != context.turn_count {
            (self.budget_turn, self.exhausted_budget, self.budget_bytes) =
                (context.turn_count, self.budget_bytes == 0, APPLY_BYTES_PER_TURN);
        }
    }

    /// Pauses applying for this event-loop turn, so that callers answered early (`enqueue`) resume before their
    /// commands execute. Never twice in a row, to avoid starvation.
    pub(crate) fn yield_to_callers(&mut self) {
        if !self.exhausted_budget {
            self.budget_bytes = 0;
        }
    }

    pub(crate) fn has_backlog(&self) -> bool {
        self.budget_bytes == 0
    }

    /// Whether the last merged entry is only partly applied.
    pub(crate) fn is_mid_entry(&self) -> bool {
        self.partial_entry.is_some()
    }

    /// Abandons a partly applied entry and answers its callers, on shutdown or when a snapshot replaces the state.
    pub(crate) fn abandon_entry(&mut self, reason: &Reason) {
        for mut reply in self.partial_entry.take().into_iter().flat_map(|partial| partial.replies) {
            reply.answer_order_waiter();
            reply.fail(Error::Unknown(reason.clone()));
        }
    }
}
