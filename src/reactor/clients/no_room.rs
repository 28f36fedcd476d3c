//! Refusals for want of memory or disk.
//!
//! A group without room takes no slots over, so the map may name it for slots that another group serves for as long as
//! the shortage lasts. *Wrong slot* is an answer of the log, which a refused frame never reaches. So the refusal itself
//! says which slots are elsewhere, and the client takes its commands there.

use sunstar_base::{GroupId, Micros, SlotSet, Time};
use sunstar_placement::ShardMap;
use sunstar_wire::client::{Outcome, Request, parse_request};
use sunstar_wire::frame::{Frame, FrameKind, trusted_frames};
use sunstar_wire::map::SlotRun;

use crate::core::Core;
use crate::messages::requests::Waiting;
use crate::planted::{PlantedBug, is_planted};
use crate::replica::Replica;
use crate::state::movement::state::{NOBODY, runs_of};

/// How long writes go on after most members' disks have filled. Followers take entries into their
/// reserves meanwhile, and their next snapshot may end the shortage.
const BRIDGED_FOR: Micros = Micros::from_secs(2);

impl Replica {
    /// Refuses the commands that wait to become entries: the disk has no room for them.
    pub(super) fn refuse_for_want_of_room(&mut self, core: &mut Core) {
        while let Some(proposal) = self.requests.queue.pop() {
            let frames =
                trusted_frames(&proposal.payload).filter(|it| it.kind != FrameKind::Allowance);
            for (&waiting, frame) in proposal.waiting.iter().zip(frames) {
                self.refuse_and_send_on(core, waiting, &frame, Outcome::DiskFull);
            }
        }
    }

    /// Whether a frame is to be refused on arrival for a full disk. If the leader's own disk is
    /// full, the frame first waits for a successor.
    pub(super) fn lacks_room_elsewhere(
        &self,
        core: &Core,
        frame: &Frame<'_>,
        lane: Option<GroupId>,
        now: Time,
    ) -> bool {
        if core.persistence.is_full() {
            // The lane would refuse the frame without knowing where its slots are.
            lane.is_some() && !self.elsewhere(frame, &core.map).is_empty()
        } else {
            self.has_full_majority(BRIDGED_FOR, now)
        }
    }

    /// Refuses a frame, and says which of its slots are elsewhere.
    pub(super) fn refuse_and_send_on(
        &self,
        core: &mut Core,
        waiting: Waiting,
        frame: &Frame<'_>,
        outcome: Outcome,
    ) {
        let (elsewhere, context) = (self.elsewhere(frame, &core.map), self.context(core));
        core.outbox.answers.refuse_and_send_on(
            waiting,
            outcome,
            &elsewhere,
            context,
            &mut core.outbox.replies,
        );
    }

    /// The slots of a frame that are not served here, and whom to ask for them.
    fn elsewhere(&self, frame: &Frame<'_>, map: &ShardMap) -> Vec<SlotRun> {
        // Lanes have no state.
        if self.lanes.is_stateless() || is_planted(PlantedBug::FullOwnerHidesSlots) {
            return Vec::new();
        }
        let wanted: SlotSet = match parse_request(frame) {
            Ok(Request::Write(batch)) => batch.operations().filter_map(|it| it.slot()).collect(),
            Ok(Request::OpenSession { .. }) => map.owned(self.group),
            _ => return Vec::new(),
        };
        let away = wanted.without(self.machine.served_slots());
        let named = away.map(|slot| (slot, self.slots.whom_to_ask(self.group, slot, map)));
        runs_of(named.filter(|&(_, group)| group != NOBODY))
    }
}
