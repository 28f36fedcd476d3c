//! The gateway's part in a restore, which has closed the groups to clients (`schema/backup.md`).

use sunstar_base::Slot;
use sunstar_base::restore::LOADING_REPLY;
use sunstar_client::{Applied, Completion, Effect, Outcome, Place, Rejection};

use crate::connection::{Pending, ReplyShape};
use crate::gateway::Gateway;

impl Gateway {
    /// Opens the slots of a restore that has ended. `closed` has a slot of each closed group that this core leads, and the
    /// run that has closed it. Call this a few times a second.
    #[doc(hidden)]
    pub fn open_after_restore(&mut self, closed: &[(Slot, u64)]) {
        for &(slot, run) in closed {
            self.router.open_after_restore(&mut self.cx, slot, run);
        }
    }
}

/// Turns a closed group's refusal into the error reply `LOADING`. That refusal is the only `SlotMoving` that has a place.
#[inline]
pub(super) fn reply_loading_if_closed(pending: &mut Pending, completion: &mut Completion<'_>) {
    let place = completion.evidence.place;
    if matches!(completion.outcome, Outcome::Rejected(Rejection::SlotMoving))
        && place != Place::default()
    {
        let reply = Applied { effect: Effect::Done, number: 0, value: LOADING_REPLY, place };
        completion.outcome = Outcome::Applied(reply);
        if let ReplyShape::Ok | ReplyShape::Number | ReplyShape::ValueOrNull = pending.reply_shape {
            pending.reply_shape = ReplyShape::Raw;
        }
    }
}
