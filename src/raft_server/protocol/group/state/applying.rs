//! How far a replica has come with executing its entries.

use sunstar_base::{Bytes, WallTime};

use crate::api::error::{Error, Reason};
use crate::protocol::context::Context;
use crate::protocol::group::commands::Reply;

/// Bytes of entries that a group applies in one turn, about.
const TURN_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct Applying {
    /// The turn that the next two fields are about. A group may advance several times in it.
    pub turn: u64,
    /// Bytes that may still be applied. If none are left, entries may be ready that must wait for the next turn.
    pub budget: usize,
    /// Whether the turn before had none left.
    pub was_spent: bool,
    pub begun: Option<Begun>,
}

/// An entry of which some commands are not executed yet.
pub(crate) struct Begun {
    pub payload: Bytes,
    /// The bytes of those commands, which end the payload.
    pub rest: usize,
    pub time: WallTime,
    pub replies: std::vec::IntoIter<Reply>,
}

impl Applying {
    pub(crate) fn begin_turn(&mut self, context: &Context) {
        if self.turn != context.turn {
            (self.turn, self.was_spent, self.budget) = (context.turn, self.budget == 0, TURN_BYTES);
        }
    }

    /// Lets the callers of `enqueue` run before their commands are executed. Never twice in a row, or nothing might be.
    pub(crate) fn give_way(&mut self) {
        if !self.was_spent {
            self.budget = 0;
        }
    }

    pub(crate) fn has_backlog(&self) -> bool {
        self.budget == 0
    }

    /// Whether the state lacks part of the last entry that the merge has handed out.
    pub(crate) fn is_within_entry(&self) -> bool {
        self.begun.is_some()
    }

    /// The rest of the entry is not executed here: the server ends, or a snapshot has replaced the state.
    pub(crate) fn close(&mut self, reason: &Reason) {
        for mut reply in self.begun.take().into_iter().flat_map(|begun| begun.replies) {
            reply.answer_place();
            reply.fail(Error::Unknown(reason.clone()));
        }
    }
}
