//! Commands that keep their order between slots, at no cost while one group runs them all.
//!
//! A command may *follow* the one that was submitted before it. A group stops such a chain at the first command that it
//! cannot run now (`schema/across.md`); for reads, the client stops the chain itself.
//!
//! **Invariant:** a follower is sent only right behind its predecessor, in the same frame or its continuation.
//! Otherwise it is *parked*, with the rest of its chain. Only the caller knows when the predecessor has ended, so the
//! caller resumes them.

use sunstar_base::{Slot, Time};
use sunstar_wire::client::OperationKind;

use super::Core;
use crate::api::Rejection;
use crate::core::unrouted::{Caller, CommandRole, Parked, UnroutedCommand};
use crate::core::wire_fields::WireFields;

#[doc(hidden)]
impl Core {
    /// Sets whether a command passed to `submit_with_tail` or `resume` may run only directly after the one submitted
    /// before it, which keeps a pipeline in order. Needs `Options::in_order`.
    #[inline]
    pub const fn chain(&mut self, follows: bool) {
        self.chains_commands = follows;
    }

    /// Sets whether the reads passed to `submit_with_tail` are speculative. Such a read is [aborted](Rejection::Aborted)
    /// where another would be held back or submitted again, as when its reply does not fit the frame.
    #[inline]
    pub const fn speculate(&mut self, speculates: bool) {
        self.submitted_role =
            if speculates { CommandRole::Speculative } else { CommandRole::Ordinary };
    }

    /// Makes a speculative read begin another frame once the last has `reads_max` reads. The reads keep their order.
    pub fn split_speculative_frames(&mut self, reads_max: Option<usize>) {
        self.shared.speculative_frame_reads_max = reads_max.unwrap_or(usize::MAX);
    }

    /// Ends the current sequence of commands that keep their order by sharing a frame. A command that tries to continue
    /// the sequence is held back until the caller calls `resume`.
    pub const fn break_chain(&mut self) {
        self.last_submit_order += 1;
    }

    /// Takes the next command that was held back to preserve order. It has no outcome until it is resumed or rejected.
    #[inline]
    pub fn take_parked(&mut self) -> Option<Parked> {
        self.parked_commands.pop_front()
    }

    /// Resubmits, with a new deadline, a command that was held back to preserve order.
    pub fn resume(&mut self, now: Time, Parked(stray): &Parked) {
        self.shared.advance_clock(now);
        let caller = self.chained_caller(stray.caller.ticket, stray.kind());
        self.route(stray.slot(), &stray.fields(), caller);
    }

    /// Rejects, for `reason`, a command that was held back to preserve order.
    pub fn reject_parked(&mut self, Parked(stray): &Parked, reason: Rejection) {
        self.reject_commands(std::slice::from_ref(stray), reason);
    }
}

impl Core {
    #[inline]
    pub(super) fn chained_caller(&mut self, ticket: u64, kind: OperationKind) -> Caller {
        let (follows_previous, is_call) = (self.chains_commands, kind == OperationKind::Call);
        Caller { follows_previous, is_call, role: self.submitted_role, ..self.new_caller(ticket) }
    }

    #[inline]
    pub(super) fn chain_or_park(&mut self, slot: Slot, command: &WireFields<'_>, caller: Caller) {
        let channel = self.channel_for_slot(slot).map(|position| &mut self.channels[position]);
        if channel.is_some_and(|it| it.try_stage_chained(command, caller, &mut self.shared)) {
            return;
        }
        if caller.role == CommandRole::Speculative {
            self.shared.completions.reject(caller.ticket, Rejection::Aborted);
        } else {
            self.parked_commands.push_back(Parked(UnroutedCommand::new(&[*command], caller)));
        }
    }
}
