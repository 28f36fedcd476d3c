//! A full node that slots are leaving, or are about to.
//!
//! Gathered slots spread when a node is half full, but a fast writer fills the other half sooner. Its commands are then put
//! off for as long as the slots move, where `--memory` or `maxmemory` would refuse them otherwise. The entries renew the
//! locks of pipelines meanwhile, because the wait may outlast their lease.
//!
//! A cache waits in the same way before it begins to evict. One that evicts already waits for nothing.
//!
//! A slot is in both groups while it moves, so the nodes that hold both lend it room: else no slot could ever leave a
//! group whose nodes are full.

use sunstar_base::{Micros, NodeId, Time};
use sunstar_placement::{Layout, ShardMap};

use super::asking::NEED_STANDS;
use crate::core::Core;
use crate::replica::Replica;
use crate::state::memory::asking::{Asking, DataShortage, Relief};

/// How long commands wait for the next slot to move: a report and a step. A Redis client is told of
/// an outage after four seconds.
const RELIEF_TIMEOUT: Micros = Micros::from_millis(3_500);

/// After a wait in vain, commands are refused at once until none has lacked memory for this time.
const COOLDOWN: Micros = Micros::from_secs(60);

/// A node lends its memory divided by this to slots that move between two of its own groups.
const LOAN_PART: u64 = 16;

impl Replica {
    /// Decides whether the commands that lack memory, by either limit, are put off rather than refused.
    pub(super) fn review_relief(&mut self, core: &Core, now: Time) {
        if !self.room.asking.as_deref().is_some_and(Asking::lacks_memory) {
            return;
        }
        let (size, has_spares) = (self.machine.bytes(), self.has_spares(core));
        let (stage, moves) = (self.stage(core), self.has_moves(core));
        let renews_locks = self.machine.rules().renews_pipeline_locks();
        let asking = self.asking();
        asking.data_shortage.take_if(|it| now.since(it.at) >= NEED_STANDS);
        // The need is forgotten when a member takes room back, and the refusal still stands.
        let growth = asking.need.map_or(0, |(least, _)| least.saturating_sub(size));
        let lacks_room = asking.refusal.is_some()
            && asking.offers.sponsors().all(|(_, memory)| is_modest(growth, memory));
        // A moving slot counts twice against `--memory` but once against `maxmemory`, so only other nodes relieve that.
        let lacks_data = has_spares && asking.data_shortage.is_some_and(|it| it.is_modest);
        let waits = (lacks_room || lacks_data)
            && core.map.layout.is_automatic()
            && renew_wait(asking, now, stage, moves || has_spares);
        if asking.refusal.is_some() {
            asking.awaits_relief = waits && lacks_room;
        }
        if let Some(shortage) = &mut asking.data_shortage {
            shortage.awaits_relief = waits && lacks_data;
        }
        asking.renews_locks = renews_locks;
        asking.write_frame();
    }

    /// Notes that a command has exceeded what `maxmemory` leaves to the group by `excess` bytes.
    pub(super) fn note_data_shortage(&mut self, core: &Core, now: Time, excess: u64) {
        let (limit, held) = match core.memory.pressure.maxmemory {
            _ if self.defers_eviction(core, now) => (core.data_limit(), core.node_data()),
            Some(maxmemory) => (maxmemory, core.node_kept()),
            None => return,
        };
        let Some(asking) = self.room.asking.as_deref_mut() else { return };
        let is_modest = is_modest(excess.saturating_add(limit.saturating_sub(held)), limit);
        let awaits_relief = asking.data_shortage.is_some_and(|it| it.awaits_relief);
        asking.data_shortage = Some(DataShortage { at: now, is_modest, awaits_relief });
        asking.note_calm();
    }

    /// Whether the next entry puts off a command that exceeds `maxmemory`. A refusal cannot be taken
    /// back, so the first such command is put off wherever slots might move.
    pub(super) fn puts_off_data(&self, core: &Core, asking: &Asking) -> bool {
        asking.data_shortage.map_or_else(|| self.has_spares(core), |it| it.awaits_relief)
    }

    /// Whether the group evicts nothing for now, because slots are about to leave for spares or are on their way.
    pub(super) fn defers_eviction(&self, core: &Core, now: Time) -> bool {
        let pressure = &core.memory.pressure;
        let Some(asking) = self.room.asking.as_deref() else { return false };
        let is_gathered = matches!(core.map.layout, Layout::New | Layout::Gathered);
        pressure.rule.is_some()
            && pressure.evicted.1.is_none_or(|at| now >= at + COOLDOWN)
            && self.machine.rules().separates_working_memory()
            && self.has_spares(core)
            && now < wait_ends(asking, now, self.stage(core), is_gathered || self.has_moves(core))
    }

    /// Whether a member's request to evict keys is put off. That begins a wait, which ends unless slots move.
    pub(super) fn maybe_defer_quota(&mut self, core: &Core, now: Time) -> bool {
        let stage = self.stage(core);
        self.defers_eviction(core, now) && renew_wait(self.asking(), now, stage, true)
    }

    /// See [`Relief::stage`].
    fn stage(&self, core: &Core) -> (u64, usize) {
        (core.map.epoch, self.slots.arriving().len() + self.slots.leaving().len())
    }

    fn has_moves(&self, core: &Core) -> bool {
        self.slots.is_pending() || self.slots.epoch() < core.map.epoch
    }

    /// Whether the cluster spreads slots by itself, and has nodes beside the group's members.
    fn has_spares(&self, core: &Core) -> bool {
        let members = core.map.group(self.group).map_or(0, |it| it.members.len());
        core.map.layout.is_automatic() && core.map.nodes.len() - core.map.draining.len() > members
    }

    /// Like [`Self::room_for_slots`], with the loans of the members that have the slots already.
    pub(crate) fn room_on_loan(&self, map: &ShardMap) -> u64 {
        let asking =
            self.room.asking.as_deref().filter(|it| it.is_short && it.term == self.raft.term());
        let Some(asking) = asking else { return self.room_for_slots() };
        self.room_beside(asking.offers.least_on_loan(asking.offered, &self.lenders(map), LOAN_PART))
    }

    /// The members that also hold every group from which slots are being fetched. Empty unless each
    /// of those moves relieves some node, or is the cluster's own, which later relief would wait for.
    fn lenders(&self, map: &ShardMap) -> Vec<NodeId> {
        let Some(own) = map.group(self.group) else { return Vec::new() };
        let mut lenders =
            self.moves.gaining.sources().next().map_or_else(Vec::new, |_| own.members.clone());
        for source in self.moves.gaining.sources() {
            let members = map.group(source).map_or(&[][..], |it| &it.members);
            let relieves = map.layout == Layout::Balanced
                || members.iter().any(|node| !own.members.contains(node));
            lenders.retain(|node| relieves && members.contains(node));
        }
        lenders
    }
}

/// Whether slots would move for a command of this `growth`. A larger one is refused by a node that
/// is not half full.
const fn is_modest(growth: u64, limit: u64) -> bool {
    growth < limit / 2
}

/// Whether commands go on waiting for slots to move. The wait is renewed at each new `stage` of a
/// move, if relief `may_come`.
fn renew_wait(asking: &mut Asking, now: Time, stage: (u64, usize), may_come: bool) -> bool {
    let until = wait_ends(asking, now, stage, may_come);
    asking.relief = Some(Relief { stage, until, lacked_at: now });
    now < until
}

fn wait_ends(asking: &Asking, now: Time, stage: (u64, usize), may_come: bool) -> Time {
    match asking.relief.filter(|it| now < it.lacked_at + COOLDOWN) {
        Some(last) if last.stage == stage => last.until,
        // The group's own slots have arrived or left, and those of others may still be leaving the member.
        Some(last) if last.stage.1 > 0 && now < last.until => now + RELIEF_TIMEOUT,
        _ if may_come => now + RELIEF_TIMEOUT,
        _ => now,
    }
}
