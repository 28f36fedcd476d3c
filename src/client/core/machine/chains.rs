//! Commands that keep their order between slots, at no cost while one group runs them all.
//!
//! A command may *follow* the one that was submitted before it. A group stops such a chain at the first command that it
//! cannot run now (`schema/across.md`); for reads, `channel/verdict` does.
//!
//! **Invariant:** a follower is sent only right behind its predecessor, in the same frame. Whenever that cannot be, it is
//! *parked*, and so are those behind it. Only the caller knows when the predecessor has ended, so the caller resumes them.

use sunstar_base::{Slot, Time};
use sunstar_wire::client::OperationKind;

use super::Core;
use crate::api::Rejection;
use crate::core::fields::Fields;
use crate::core::stray::{Caller, Parked, Stray};

#[doc(hidden)]
impl Core {
    /// Sets whether each further command of `submit_with_tail` and `resume` follows the one before it. Needs
    /// `Options::in_order`.
    #[inline]
    pub const fn chain(&mut self, follows: bool) {
        self.is_chaining = follows;
    }

    /// If the next command is a follower, it is parked.
    pub const fn break_chain(&mut self) {
        self.serial += 1;
    }

    /// Sets whether groups are told of chains. They take no such writes before cluster version 5.
    pub const fn mark_chains(&mut self, marks: bool) {
        self.shared.marks_chains = marks;
    }

    /// The next command that was parked. It has no outcome until it is resumed or rejected.
    #[inline]
    pub fn take_parked(&mut self) -> Option<Parked> {
        self.parked.pop_front()
    }

    /// Submits it again, with a new deadline.
    pub fn resume(&mut self, now: Time, Parked(stray): &Parked) {
        self.shared.advance(now);
        let caller = self.chained_caller(stray.caller.ticket, stray.kind());
        self.route(stray.slot(), &stray.fields(), caller);
    }

    /// Gives it this outcome.
    pub fn reject_parked(&mut self, Parked(stray): &Parked, reason: Rejection) {
        self.reject_all(std::slice::from_ref(stray), reason);
    }
}

impl Core {
    #[inline]
    pub(super) fn chained_caller(&mut self, ticket: u64, kind: OperationKind) -> Caller {
        let (follows, is_call) = (self.is_chaining, kind == OperationKind::Call);
        Caller { follows, is_call, ..self.caller(ticket) }
    }

    #[inline]
    pub(super) fn follow_or_park(&mut self, slot: Slot, command: &Fields<'_>, caller: Caller) {
        let channel = self.channel_of(slot).map(|position| &mut self.channels[position]);
        if !channel.is_some_and(|channel| channel.maybe_follow(command, caller, &self.shared)) {
            self.parked.push_back(Parked(Stray::new(&[*command], caller)));
        }
    }
}
