//! A replica's progress in applying entries.

use sunstar_base::{Bytes, WallTime};

use crate::api::error::{Error, Reason};
use crate::protocol::context::Context;
use crate::protocol::group::commands::Reply;

/// The approximate bytes of entries that a group applies per event-loop turn.
const APPLY_BYTES_PER_TURN: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct ApplyState {
    /// The event-loop turn that `budget` belongs to. A group may advance several times in one turn.
    pub turn: u64,
    /// The bytes that may still be applied in this event-loop turn. At 0, ready entries wait for the next turn.
    pub budget: usize,
    /// Whether the previous event-loop turn used up its budget for applying entries.
    pub was_spent: bool,
    pub begun: Option<PartialEntry>,
}

/// An entry of which some commands are not executed yet.
pub(crate) struct PartialEntry {
    pub payload: Bytes,
    /// The size of the unexecuted commands at the end of the payload.
    pub rest: usize,
    pub time: WallTime,
    pub replies: std::vec::IntoIter<Reply>,
}

impl ApplyState {
    pub(crate) fn begin_turn(&mut self, context: &Context) {
        if self.turn != context.turn {
            (self.turn, self.was_spent, self.budget) =
                (context.turn, self.budget == 0, APPLY_BYTES_PER_TURN);
        }
    }

    /// Yields so that `enqueue` callers run before their commands execute. Never twice in a row, to avoid starvation.
    pub(crate) fn yield_to_callers(&mut self) {
        if !self.was_spent {
            self.budget = 0;
        }
    }

    pub(crate) fn has_backlog(&self) -> bool {
        self.budget == 0
    }

    /// Whether the last merged entry is only partly applied.
    pub(crate) fn is_mid_entry(&self) -> bool {
        self.begun.is_some()
    }

    /// Abandons a partly applied entry and answers its callers, on shutdown or when a snapshot replaces the state.
    pub(crate) fn close(&mut self, reason: &Reason) {
        for mut reply in self.begun.take().into_iter().flat_map(|begun| begun.replies) {
            reply.answer_ordered();
            reply.fail(Error::Unknown(reason.clone()));
        }
    }
}
