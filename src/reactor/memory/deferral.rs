//! Defers writes on a full node, instead of rejecting them, while slots are moving off it or are about to.
//!
//! Slots that are concentrated in few groups are spread when a node is half full, but a fast writer fills the other
//! half sooner. Its commands are then deferred for as long as the slots move, where `--memory` or `maxmemory` would
//! refuse them otherwise. The entries renew the locks of pipelines meanwhile, because the wait may outlast their lease.
//!
//! A cluster with an eviction policy also waits before it begins to evict, unless it has evicted recently.
//!
//! A slot is in both groups while it moves, so the nodes that hold both lend it extra memory. Otherwise no slot could
//! ever leave a group whose nodes are full.

use sunstar_base::{Micros, NodeId, Time};
use sunstar_placement::{Layout, ShardMap};

use super::reserver::RETRY_RESERVATION_TTL;
use crate::core::Core;
use crate::replica::Replica;
use crate::state::memory::reserver::{MaxmemoryHit, MemoryReserver, SlotMoveWait};

/// How long commands wait for the next slot to move: enough for a load report and a placement step. A Redis client gets
/// an outage error after four seconds.
const SLOT_MOVE_TIMEOUT: Micros = Micros::from_millis(3_500);

/// After a wait for slot moves has timed out, commands are rejected at once until none has lacked memory for this long.
const MOVE_WAIT_COOLDOWN: Micros = Micros::from_secs(60);

/// The divisor N: a node grants 1/N of its memory as extra capacity to slots that move between two of its own groups.
const MEMORY_LOAN_DIVISOR: u64 = 16;

impl Replica {
    /// Decides whether commands that exceed `--memory` or `maxmemory` are deferred for slot moves rather than rejected.
    pub(super) fn update_command_deferral(&mut self, core: &Core, now: Time) {
        if !self.memory.reserver.as_deref().is_some_and(MemoryReserver::lacks_memory) {
            return;
        }
        let (size, has_spares) = (self.machine.bytes(), self.has_spare_nodes(core));
        let (stage, moves) = (self.move_progress(core), self.has_slot_moves(core));
        let renews_locks = self.machine.rules().renews_pipeline_locks();
        let reserver = self.reserver_mut();
        reserver.maxmemory_hit.take_if(|it| now.since(it.hit_at) >= RETRY_RESERVATION_TTL);
        // `oom_size` may be unset while a member's refusal to reserve memory is still valid, because it is cleared when
        // a member reclaims memory.
        let growth = reserver.oom_size.map_or(0, |(min_size, _)| min_size.saturating_sub(size));
        let lacks_room = reserver.memory_refusal.is_some()
            && reserver.offers.memory_limits().all(|(_, memory)| is_small_growth(growth, memory));
        // A moving slot counts twice against `--memory` but once against `maxmemory`, so only spare nodes help the latter.
        let lacks_data = has_spares && reserver.maxmemory_hit.is_some_and(|it| it.is_small_command);
        let waits = (lacks_room || lacks_data)
            && core.map.layout.is_automatic()
            && extend_wait(reserver, now, stage, moves || has_spares);
        if reserver.memory_refusal.is_some() {
            reserver.awaits_slot_moves = waits && lacks_room;
        }
        if let Some(shortage) = &mut reserver.maxmemory_hit {
            shortage.awaits_slot_moves = waits && lacks_data;
        }
        reserver.renews_locks = renews_locks;
        reserver.update_limit_frame();
    }

    /// Records that a command has exceeded what `maxmemory` leaves to the group by `excess` bytes.
    pub(super) fn record_maxmemory_hit(&mut self, core: &Core, now: Time, excess: u64) {
        let (limit, held) = match core.memory.pressure.maxmemory {
            _ if self.defers_eviction(core, now) => (core.data_limit(), core.node_data_bytes()),
            Some(maxmemory) => (maxmemory, core.unevictable_bytes()),
            None => return,
        };
        let Some(reserver) = self.memory.reserver.as_deref_mut() else { return };
        let is_small_command =
            is_small_growth(excess.saturating_add(limit.saturating_sub(held)), limit);
        let awaits_slot_moves = reserver.maxmemory_hit.is_some_and(|it| it.awaits_slot_moves);
        reserver.maxmemory_hit =
            Some(MaxmemoryHit { hit_at: now, is_small_command, awaits_slot_moves });
        reserver.update_fast_path_threshold();
    }

    /// Whether the next entry defers, rather than rejects, a command that exceeds `maxmemory`. A rejection is final, so
    /// the first such command is deferred whenever slots might move.
    pub(super) fn defers_at_maxmemory(&self, core: &Core, reserver: &MemoryReserver) -> bool {
        reserver.maxmemory_hit.map_or_else(|| self.has_spare_nodes(core), |it| it.awaits_slot_moves)
    }

    /// Whether the group postpones eviction, because slots are moving to spare nodes or are about to.
    pub(super) fn defers_eviction(&self, core: &Core, now: Time) -> bool {
        let pressure = &core.memory.pressure;
        let Some(reserver) = self.memory.reserver.as_deref() else { return false };
        let is_gathered = matches!(core.map.layout, Layout::New | Layout::Gathered);
        let may_move = || is_gathered || self.has_slot_moves(core);
        pressure.eviction_config.is_some()
            && pressure.evicted_keys.1.is_none_or(|at| now >= at + MOVE_WAIT_COOLDOWN)
            && self.machine.rules().separates_working_memory()
            && self.has_spare_nodes(core)
            && now < slot_move_deadline(reserver, now, self.move_progress(core), may_move())
    }

    /// Returns whether to defer a member's eviction request. Deferring starts a wait that times out unless slots move.
    pub(super) fn maybe_defer_quota(&mut self, core: &Core, now: Time) -> bool {
        let stage = self.move_progress(core);
        self.defers_eviction(core, now) && extend_wait(self.reserver_mut(), now, stage, true)
    }

    /// Returns the map's epoch and the number of moving slots, which change whenever a migration progresses.
    fn move_progress(&self, core: &Core) -> (u64, usize) {
        (core.map.epoch, self.slots.arriving_slots().len() + self.slots.leaving_slots().len())
    }

    fn has_slot_moves(&self, core: &Core) -> bool {
        self.slots.has_moving_slots() || self.slots.epoch() < core.map.epoch
    }

    /// Whether the cluster spreads slots by itself, and has nodes beside the group's members.
    fn has_spare_nodes(&self, core: &Core) -> bool {
        let members = core.map.group(self.group).map_or(0, |it| it.members.len());
        core.map.layout.is_automatic() && core.map.nodes.len() - core.map.draining.len() > members
    }

    /// Like [`Self::slot_capacity`], plus the extra memory lent by members that also host the source groups.
    pub(crate) fn slot_capacity_with_loans(&self, map: &ShardMap) -> u64 {
        let reserver = self.memory.reserver.as_deref();
        let active = reserver.filter(|it| it.is_partly_granted && it.term == self.raft.term());
        let Some(active) = active else { return self.slot_capacity() };
        let (offers, lenders) = (&active.offers, self.lending_members(map));
        let offered =
            offers.smallest_with_loans(active.reserved_size, &lenders, MEMORY_LOAN_DIVISOR);
        self.slot_capacity_within(offered)
    }

    /// Returns the members that may lend extra memory for incoming slots, because they also host every source group.
    /// Empty unless each move frees memory on some node, or is an automatic balancing move, which would block later
    /// moves.
    fn lending_members(&self, map: &ShardMap) -> Vec<NodeId> {
        let Some(own) = map.group(self.group) else { return Vec::new() };
        let mut lenders =
            self.moves.importer.sources().next().map_or_else(Vec::new, |_| own.members.clone());
        for source in self.moves.importer.sources() {
            let members = map.group(source).map_or(&[][..], |it| &it.members);
            let relieves = map.layout == Layout::Balanced
                || members.iter().any(|node| !own.members.contains(node));
            lenders.retain(|node| relieves && members.contains(node));
        }
        lenders
    }
}

/// Whether a command's `growth` is under half the limit. A larger command can fail on a node that is less than half
/// full, which triggers no slot move.
const fn is_small_growth(growth: u64, limit: u64) -> bool {
    growth < limit / 2
}

/// Returns whether commands that lack memory keep waiting for slots to migrate away. A change in `progress` extends the
/// deadline, if further moves are expected (`may_come`).
fn extend_wait(
    reserver: &mut MemoryReserver,
    now: Time,
    progress: (u64, usize),
    may_come: bool,
) -> bool {
    let until = slot_move_deadline(reserver, now, progress, may_come);
    reserver.slot_move_wait = Some(SlotMoveWait { progress, until, last_shortage_at: now });
    now < until
}

fn slot_move_deadline(
    reserver: &MemoryReserver,
    now: Time,
    stage: (u64, usize),
    may_come: bool,
) -> Time {
    match reserver.slot_move_wait.filter(|it| now < it.last_shortage_at + MOVE_WAIT_COOLDOWN) {
        Some(last) if last.progress == stage => last.until,
        // Keep waiting: this group's moves have progressed, and other groups' slots may still be leaving the full node.
        Some(last) if last.progress.1 > 0 && now < last.until => now + SLOT_MOVE_TIMEOUT,
        _ if may_come => now + SLOT_MOVE_TIMEOUT,
        _ => now,
    }
}
