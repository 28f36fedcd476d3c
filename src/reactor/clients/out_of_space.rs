//! Rejects writes when memory or disk is full.
//!
//! A full group cannot import slots, so a client may send it writes for a slot that the old owner still serves. The
//! usual `WrongSlot` redirect is produced when a log entry is applied, but a rejected write is never logged. So the
//! rejection itself lists the slots that are served elsewhere, and the client redirects its commands.

use sunstar_base::{GroupId, Micros, SlotSet, Time};
use sunstar_placement::ShardMap;
use sunstar_wire::client::{Outcome, Request, parse_request};
use sunstar_wire::frame::{Frame, FrameKind, trusted_frames};
use sunstar_wire::map::SlotRun;

use crate::core::CoreState;
use crate::messages::requests::Waiter;
use crate::replica::Replica;
use crate::state::movement::state::{NO_GROUP, to_slot_ranges};

/// How long writes are still accepted after a majority's disks have filled. Meanwhile followers append to their
/// reserved log space, and their next snapshot may free enough.
const FULL_DISK_GRACE: Micros = Micros::from_secs(2);

impl Replica {
    pub(super) fn reject_for_full_disk(&mut self, core: &mut CoreState) {
        while let Some(proposal) = self.requests.unproposed.pop() {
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
        core: &CoreState,
        frame: &Frame<'_>,
        lane: Option<GroupId>,
        now: Time,
    ) -> bool {
        if core.persistence.is_full() {
            // Reject here if some keys need a redirect. The group's extra Raft log (lane), which would otherwise get
            // the request, has no state machine and so cannot tell which slots have moved.
            lane.is_some() && !self.slot_redirects(frame, &core.map).is_empty()
        } else {
            self.full_disks_block_quorum(FULL_DISK_GRACE, now)
        }
    }

    /// Rejects a batch of commands, and tells the client which of their slots are now served by other groups.
    pub(super) fn reject_with_redirects(
        &self,
        core: &mut CoreState,
        waiting: Waiter,
        frame: &Frame<'_>,
        outcome: Outcome,
    ) {
        let (elsewhere, context) =
            (self.slot_redirects(frame, &core.map), self.reply_context(core));
        core.outbox.reject_with_redirects(waiting, outcome, &elsewhere, context);
    }

    /// Returns the frame's slots that this group does not serve, each with the group to try instead.
    fn slot_redirects(&self, frame: &Frame<'_>, map: &ShardMap) -> Vec<SlotRun> {
        // A replica of a multi-leader group's extra log has no state machine, so it cannot tell which slots moved.
        if self.lanes.has_no_state_machine() {
            return Vec::new();
        }
        let wanted: SlotSet = match parse_request(frame) {
            Ok(Request::Write(batch)) => batch.operations().filter_map(|it| it.slot()).collect(),
            Ok(Request::OpenSession { .. }) => map.owned_slots(self.group),
            _ => return Vec::new(),
        };
        let away = wanted.without(self.machine.served_slots());
        let redirects = away.map(|slot| (slot, self.slots.redirect_target(self.group, slot, map)));
        to_slot_ranges(redirects.filter(|&(_, group)| group != NO_GROUP))
    }
}
