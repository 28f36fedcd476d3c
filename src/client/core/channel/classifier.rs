//! Classifies a command's answer as a final outcome or as a reason to resubmit.
//!
//! A resubmitted command gets a new sequence number and is not deduplicated. Resubmitting therefore requires a
//! [`NotExecutedProof`], which only this file can create.

use sunstar_base::GroupId;
use sunstar_base::stage::{CROWDED, Handle};
use sunstar_txn::FOREIGN_KEY_ANSWER;
use sunstar_wire::client::{Answer, Status};

use crate::api::{Doubt, Effect, Rejection};
use crate::core::batch::Batch;
use crate::core::long_call::status_to_result;
use crate::core::shared::{MisroutedCommand, SharedState};
use crate::core::unrouted::{Caller, UnroutedCommand};

pub(super) enum AnswerVerdict {
    Applied(Effect),
    /// The command is blocked, waiting for an element.
    Blocked,
    Rejected(Rejection),
    Unknown(Doubt),
    Resubmit(NotExecutedProof),
}

/// Proof that a command had no effect, and never will under its sequence number. For a write this holds even after lost
/// replies, because the session returns the same answer to any delayed duplicate.
pub(super) struct NotExecutedProof {
    /// The group to ask instead, if the slot is not served where it was sent.
    redirect_to: Option<GroupId>,
}

pub(super) struct AnswerClassifier<'a> {
    batch: &'a Batch,
    /// Whether the batch's previous read has no result yet. Reads that must follow it are then resent too, because
    /// their results could otherwise be older than the one it finally gets.
    pub(super) previous_read_pending: bool,
    /// If a read found its key locked: the ID of the sequence of commands that it must stay in order with. The later
    /// reads of that sequence are resent, so that they do not overtake it.
    locked_order_stream: Option<u64>,
    /// The group, if commands wait for it while a restore has closed it. Those of a gateway are rejected at once.
    awaited_group: Option<GroupId>,
}

impl<'a> AnswerClassifier<'a> {
    pub(super) fn new(batch: &'a Batch, group: GroupId, shared: &SharedState) -> Self {
        let awaited_group = shared.session_owner.is_none().then_some(group);
        Self { batch, previous_read_pending: false, locked_order_stream: None, awaited_group }
    }

    #[inline]
    pub(super) fn classify(&mut self, row: Answer, value: &[u8], caller: &Caller) -> AnswerVerdict {
        let is_behind_lock = self.locked_order_stream == Some(caller.order_stream)
            && row.status != Status::WrongSlot;
        if self.previous_read_pending && caller.follows_previous || is_behind_lock {
            return AnswerVerdict::Resubmit(NotExecutedProof { redirect_to: None });
        }
        let is_repeated = match row.status {
            Status::WrongSlot => true,
            Status::Restoring if self.awaited_group.is_some() => {
                self.previous_read_pending = self.batch.session_sequence.is_none();
                return AnswerVerdict::Resubmit(NotExecutedProof {
                    redirect_to: self.awaited_group,
                });
            }
            Status::ValueTooLarge => !caller.is_call && Handle::read(value).is_none(),
            _ => caller.is_call && (value == FOREIGN_KEY_ANSWER || value == CROWDED),
        };
        self.previous_read_pending = is_repeated && self.batch.session_sequence.is_none();
        if self.previous_read_pending && row.status == Status::WrongSlot && !value.is_empty() {
            self.locked_order_stream = Some(caller.order_stream);
        }
        AnswerVerdict::from_answer(row, self.batch)
    }
}

impl AnswerVerdict {
    #[inline]
    pub(super) fn from_answer(row: Answer, batch: &Batch) -> Self {
        let is_read = batch.session_sequence.is_none();
        match row.status {
            Status::Waiting => Self::Blocked,
            Status::WrongSlot => {
                let target = GroupId(u32::try_from(row.number).unwrap_or_default());
                Self::Resubmit(NotExecutedProof { redirect_to: Some(target) })
            }
            // This client never has too many commands in flight, so `WindowExceeded` can only mean "deferred, retry".
            Status::WindowExceeded => Self::Resubmit(NotExecutedProof { redirect_to: None }),
            Status::ReplyFull if is_read => Self::Resubmit(NotExecutedProof { redirect_to: None }),
            Status::ReplyFull | Status::Forgotten => Self::Unknown(Doubt::Forgotten),
            status => status_to_result(status).map_or_else(Self::Rejected, Self::Applied),
        }
    }

    pub(super) const fn needs_resubmit(&self) -> bool {
        matches!(self, Self::Resubmit(_))
    }
}

impl NotExecutedProof {
    /// Queues `command` to be sent again. `source` indexes the group channel that it used, and `value` is the reply.
    pub(super) fn reroute_command(
        self,
        command: UnroutedCommand,
        source_channel: usize,
        value: &[u8],
        shared: &mut SharedState,
    ) {
        match self.redirect_to {
            Some(target) => {
                let blocking_lock = value.to_vec();
                let misrouted = MisroutedCommand { command, source_channel, target, blocking_lock };
                shared.redirected_commands.push(misrouted);
            }
            None => shared.unrouted_commands.push(command),
        }
    }
}
