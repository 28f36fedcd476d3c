//! What an answer means for its command: the caller's outcome, or that it had no effect and is to be submitted anew.
//!
//! A command that is submitted anew gets another sequence, under which no session knows it. So only a [`NoEffect`] leads
//! there, and only this file makes one.

use sunstar_base::GroupId;
use sunstar_txn::FOREIGN;
use sunstar_wire::client::{Answer, Status};

use crate::api::{Doubt, Effect, Rejection};
use crate::core::batch::Batch;
use crate::core::long::meaning_of;
use crate::core::planted::{PlantedBug, is_planted};
use crate::core::shared::{Misplaced, Shared};
use crate::core::stray::{Caller, Stray};

/// What a group says of one command.
pub(super) enum Verdict {
    Applied(Effect),
    /// It waits for an element.
    Waiting,
    Rejected(Rejection),
    Unknown(Doubt),
    Again(NoEffect),
}

/// Proof that a command changed nothing, and never will under its sequence. That holds for a write even if earlier
/// attempts were in doubt: its session remembers the answer, and gives it to any copy of the frame that is still on its way.
pub(super) struct NoEffect {
    /// The group to ask instead, if the slot is not served where it was sent.
    elsewhere: Option<GroupId>,
}

/// Judges the answers to one frame, in their order.
pub(super) struct Verdicts<'a> {
    batch: &'a Batch,
    /// The last one was a read that has no result yet. Its followers are read again, or they would be older than it.
    is_stopped: bool,
    /// The same for the later reads of its stream, if it has met a lock.
    locked_stream: Option<u64>,
}

impl<'a> Verdicts<'a> {
    pub(super) const fn of(batch: &'a Batch) -> Self {
        Self { batch, is_stopped: false, locked_stream: None }
    }

    #[inline]
    pub(super) fn judge(&mut self, row: Answer, value: &[u8], caller: &Caller) -> Verdict {
        let is_behind_lock =
            self.locked_stream == Some(caller.stream) && row.status != Status::WrongSlot;
        if self.is_stopped && caller.follows || is_behind_lock {
            return Verdict::Again(NoEffect { elsewhere: None });
        }
        self.is_stopped = (row.status == Status::WrongSlot || caller.is_call && value == FOREIGN)
            && self.batch.identity.is_none();
        if self.is_stopped && row.status == Status::WrongSlot && !value.is_empty() {
            self.locked_stream = Some(caller.stream);
        }
        Verdict::of(row, self.batch)
    }
}

impl Verdict {
    /// Of the answer `row` to one of the commands of `batch`.
    #[inline]
    pub(super) fn of(row: Answer, batch: &Batch) -> Self {
        let is_read = batch.identity.is_none();
        match row.status {
            Status::Waiting => Self::Waiting,
            Status::WrongSlot => {
                let named = GroupId(u32::try_from(row.number).unwrap_or_default());
                Self::Again(NoEffect { elsewhere: Some(named) })
            }
            // It was put off. No sequence is sent that lies beyond its session's window.
            Status::WindowExceeded => Self::Again(NoEffect { elsewhere: None }),
            Status::ReplyFull if is_read || is_planted(PlantedBug::ExecutedSentAgain) => {
                Self::Again(NoEffect { elsewhere: None })
            }
            Status::ReplyFull | Status::Forgotten => Self::Unknown(Doubt::Forgotten),
            status => meaning_of(status).map_or_else(Self::Rejected, Self::Applied),
        }
    }

    pub(super) const fn is_again(&self) -> bool {
        matches!(self, Self::Again(_))
    }
}

impl NoEffect {
    /// Has the command routed anew. `asked`: the position of the channel that sent it, and `value` that of the answer.
    pub(super) fn submit_anew(self, stray: Stray, asked: usize, value: &[u8], shared: &mut Shared) {
        match self.elsewhere {
            Some(named) => {
                shared.misplaced.push(Misplaced { stray, asked, named, wanted: value.to_vec() });
            }
            None => shared.strays.push(stray),
        }
    }
}
