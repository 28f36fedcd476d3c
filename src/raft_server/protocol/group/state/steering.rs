//! What a replica knows of changes of its members, and who waits for them.

use sunstar_base::Time;

use crate::api::error::{Error, Reason};
use crate::protocol::calls::Done;
use crate::protocol::context::Context;
use crate::protocol::frame::Description;
use crate::protocol::roster::Change;

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "they change independently")]
pub(crate) struct Steering {
    /// Whether every lane has the roster's members and no others. Nothing need be looked at until that changes.
    pub is_settled: bool,
    /// What another member said, as long as it is not older than the roster here.
    pub told: Option<Description>,
    /// Whether the roster here has ever listed this host. A joiner replays rosters from before its time.
    pub was_listed: bool,
    pub is_removed: bool,
    /// Whether a call has failed in a way that an unnoticed removal would explain.
    pub has_doubts: bool,
    /// Before then the others are not asked again.
    pub ask_at: Time,
    /// Before then no further stranger is told how the group stands.
    pub enlighten_at: Time,
    pub waiters: Vec<Waiter>,
}

/// A caller whose change is in the roster, and not complete.
pub(crate) struct Waiter {
    pub change: Change,
    /// The first roster that has it.
    pub generation: u64,
    /// Only a change of leader has one. New members may take hours to catch up.
    pub deadline: Time,
    pub done: Done<()>,
}

impl Steering {
    pub(crate) fn new(context: &Context) -> Self {
        Self { ask_at: context.after_timeouts(1), enlighten_at: context.now, ..Self::default() }
    }

    pub(crate) fn unsettle(&mut self) {
        self.is_settled = false;
    }

    pub(crate) fn doubt_membership(&mut self) {
        self.has_doubts = true;
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.is_removed
    }

    /// Whether another member has said that the change to the newest roster is complete.
    pub(crate) fn is_told_complete(&self) -> bool {
        self.told.as_ref().is_some_and(|told| told.is_complete)
    }

    pub(crate) fn close(self, reason: &Reason) {
        for waiter in self.waiters {
            (waiter.done)(Err(Error::Unknown(reason.clone())));
        }
    }
}
