//! Rejects writes when memory or disk is full.
//!
//! A full group imports no slots, so the map may assign it slots that another group keeps serving during the shortage.
//! `WrongSlot` is only returned when an entry is applied, and a rejected frame never enters the log. So the rejection
//! itself lists the slots that are served elsewhere, and the client redirects its commands.

use sunstar_base::{GroupId, Micros, SlotSet, Time};
use sunstar_placement::ShardMap;
use sunstar_wire::client::{Outcome, Request, parse_request};
use sunstar_wire::frame::{Frame, FrameKind, trusted_frames};
use sunstar_wire::map::SlotRun;

use crate::core::Core;
use crate::messages::requests::Waiter;
use crate::planted::{PlantedBug, is_planted};
use crate::replica::Replica;
use crate::state::clients::Outbox;
use crate::state::movement::state::{NO_GROUP, runs_of};

/// How long writes are still accepted after a majority's disks have filled. Meanwhile followers append to their
/// reserved log space, and their next snapshot may free enough.
const FULL_DISK_GRACE: Micros = Micros::from_secs(2);

impl Replica {
    pub(super) fn reject_for_full_disk(&mut self, core: &mut Core) {
        while let Some(proposal) = self.requests.queue.pop() {
            let frames =
                trusted_frames(&proposal.payload).filter(|it| it.kind != FrameKind::Allowance);
            for (&waiting, frame) in proposal.waiters.iter().zip(frames) {
                self.reject_with_redirects(core, waiting, &frame, Outcome::DiskFull);
            }
        }
    }

    /// Whether a frame must be rejected on arrival because disks are full. If the leader's own disk is full, the frame
    /// first waits for a leadership transfer.
    pub(super) fn must_reject_disk_full(
        &self,
        core: &Core,
        frame: &Frame<'_>,
        lane: Option<GroupId>,
        now: Time,
    ) -> bool {
        if core.persistence.is_full() {
            // Reject before forwarding to a secondary lane, which has no state machine and so cannot compute slot
            // redirects.
            lane.is_some() && !self.slot_redirects(frame, &core.map).is_empty()
        } else {
            self.full_disks_block_quorum(FULL_DISK_GRACE, now)
        }
    }

    /// Rejects a frame, listing the slots in it that other groups serve.
    pub(super) fn reject_with_redirects(
        &self,
        core: &mut Core,
        waiting: Waiter,
        frame: &Frame<'_>,
        outcome: Outcome,
    ) {
        let (elsewhere, context) =
            (self.slot_redirects(frame, &core.map), self.reply_context(core));
        let Outbox { executor, replies } = &mut core.outbox;
        executor.reject_with_redirects(waiting, outcome, &elsewhere, context, replies);
    }

    /// Returns the frame's slots that this group does not serve, each with the group to try instead.
    fn slot_redirects(&self, frame: &Frame<'_>, map: &ShardMap) -> Vec<SlotRun> {
        // A secondary lane has no state machine, so it does not know which slots are served.
        if self.lanes.is_stateless() || is_planted(PlantedBug::FullOwnerHidesSlots) {
            return Vec::new();
        }
        let wanted: SlotSet = match parse_request(frame) {
            Ok(Request::Write(batch)) => batch.operations().filter_map(|it| it.slot()).collect(),
            Ok(Request::OpenSession { .. }) => map.owned_slots(self.group),
            _ => return Vec::new(),
        };
        let away = wanted.without(self.machine.served_slots());
        let redirects = away.map(|slot| (slot, self.slots.redirect_target(self.group, slot, map)));
        runs_of(redirects.filter(|&(_, group)| group != NO_GROUP))
    }
}
