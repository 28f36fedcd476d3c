//! A full node that slots are leaving, or are about to.
//!
//! Gathered slots spread when a node is half full, but a fast writer fills the other half sooner. Its commands are then put
//! off for as long as the slots move, where they would be refused otherwise. And a slot is in both groups while it moves, so
//! the nodes that hold both lend it room: else no slot could ever leave a group whose nodes are full.

use sunstar_base::{Micros, NodeId, Time};
use sunstar_placement::ShardMap;

use crate::core::Core;
use crate::replica::Replica;
use crate::state::memory::asking::{Asking, Relief};

/// How long commands wait for the next slot to move: a report and a step. A Redis client is told of
/// an outage after four seconds.
const RELIEF_TIMEOUT: Micros = Micros::from_millis(3_500);

/// After a wait in vain, commands are refused at once until none has lacked memory for this time.
const COOLDOWN: Micros = Micros::from_secs(60);

/// A node lends its memory divided by this to slots that move between two of its own groups.
const LOAN_PART: u64 = 16;

impl Replica {
    /// Decides whether the commands that a member has refused are put off instead.
    pub(super) fn review_relief(&mut self, core: &Core, now: Time) {
        let (size, in_transit) =
            (self.machine.bytes(), self.slots.arriving().len() + self.slots.leaving().len());
        let moves = in_transit > 0 || self.slots.epoch() < core.map.epoch;
        let members = core.map.group(self.group).map_or(0, |it| it.members.len());
        let has_others = core.map.nodes.len() - core.map.draining.len() > members;
        let asking = self.room.asking.as_deref_mut().filter(|it| it.refusal.is_some());
        let Some(asking) = asking else { return };
        // The need is forgotten when a member takes room back, and the refusal still stands.
        let least = asking.need.map_or(size, |(least, _)| least);
        // A larger command is refused by a node that is not half full, so no slot would move for it.
        let is_modest =
            asking.offers.sponsors().all(|(_, memory)| least.saturating_sub(size) < memory / 2);
        let awaits = is_modest
            && core.map.layout.is_automatic()
            && renew_wait(asking, now, (core.map.epoch, in_transit), moves || has_others);
        if std::mem::replace(&mut asking.awaits_relief, awaits) != awaits {
            asking.write_frame();
        }
    }

    /// Like [`Self::room_for_slots`], with the loans of the members that have the slots already.
    pub(crate) fn room_on_loan(&self, map: &ShardMap) -> u64 {
        let asking =
            self.room.asking.as_deref().filter(|it| it.is_short && it.term == self.raft.term());
        let Some(asking) = asking else { return self.room_for_slots() };
        self.room_beside(asking.offers.least_on_loan(asking.offered, &self.lenders(map), LOAN_PART))
    }

    /// The members that also hold every group from which slots are being fetched. Empty unless each
    /// of those moves relieves some node.
    fn lenders(&self, map: &ShardMap) -> Vec<NodeId> {
        let Some(own) = map.group(self.group) else { return Vec::new() };
        let mut lenders =
            self.moves.gaining.sources().next().map_or_else(Vec::new, |_| own.members.clone());
        for source in self.moves.gaining.sources() {
            let members = map.group(source).map_or(&[][..], |it| &it.members);
            let relieves = members.iter().any(|node| !own.members.contains(node));
            lenders.retain(|node| relieves && members.contains(node));
        }
        lenders
    }
}

/// Whether commands go on waiting for slots to move. The wait is renewed at each new `stage` of a
/// move, if relief `may_come`.
fn renew_wait(asking: &mut Asking, now: Time, stage: (u64, usize), may_come: bool) -> bool {
    let last = asking.relief.filter(|it| now < it.lacked_at + COOLDOWN);
    let until = match last {
        Some(last) if last.stage == stage => last.until,
        // The group's own slots have arrived or left, and those of others may still be leaving the member.
        Some(last) if last.stage.1 > 0 && now < last.until => now + RELIEF_TIMEOUT,
        _ if may_come => now + RELIEF_TIMEOUT,
        _ => now,
    };
    asking.relief = Some(Relief { stage, until, lacked_at: now });
    now < until
}
