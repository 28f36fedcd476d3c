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

use super::reserver::OOM_RETRY_RESERVATION_TTL;
use crate::core::CoreState;
use crate::replica::Replica;
use crate::state::memory::reserver::{MaxmemoryHit, MemoryReserver, SlotMoveWait};

/// How long writes on a full node wait for the next slot to move away. It is long enough for the shard master to get a
/// load report and act, but below the four seconds after which a Redis client gets an outage error.
const SLOT_MOVE_WAIT_TIMEOUT: Micros = Micros::from_millis(3_500);

/// Out-of-memory commands may wait for slots to move off the node. Once such a wait times out, they are rejected
/// without waiting, until this long has passed with no command running out of memory.
const SLOT_MOVE_WAIT_COOLDOWN: Micros = Micros::from_secs(60);

impl Replica {
    /// Decides whether commands over `--memory` or `maxmemory` fail, or wait for slot migrations to free memory.
    pub(super) fn update_command_deferral(&mut self, core: &CoreState, now: Time) {
        if !self.memory.reserver.as_deref().is_some_and(MemoryReserver::lacks_memory) {
            return;
        }
        let (size, has_spares) = (self.machine.bytes(), self.can_spread_to_other_nodes(core));
        let (stage, moves) = (self.slot_move_progress(core), self.has_slot_moves(core));
        let reserver = self.memory_reserver_mut();
        reserver.maxmemory_hit.take_if(|it| now.since(it.hit_at) >= OOM_RETRY_RESERVATION_TTL);
        // Assume no growth if the size that the rejected command needs (`oom_size`) is unset. It is cleared when a
        // member reclaims memory, even if a member's out-of-memory refusal still applies.
        let growth = reserver.oom_size.map_or(0, |(min_size, _)| min_size.saturating_sub(size));
        let lacks_room = reserver.memory_refusal.is_some()
            && reserver.offers.memory_limits().all(|(_, memory)| is_small_growth(growth, memory));
        // A migrating slot counts twice against `--memory`, so finishing a move frees memory. It counts only once
        // against `maxmemory`, so at that limit waiting helps only if spare nodes can take slots.
        let lacks_data = has_spares && reserver.maxmemory_hit.is_some_and(|it| it.is_small_command);
        let waits = (lacks_room || lacks_data)
            && core.map.layout.is_automatic()
            && keep_waiting_for_slot_moves(reserver, now, stage, moves || has_spares);
        if reserver.memory_refusal.is_some() {
            reserver.awaits_slot_moves = waits && lacks_room;
        }
        if let Some(shortage) = &mut reserver.maxmemory_hit {
            shortage.awaits_slot_moves = waits && lacks_data;
        }
        reserver.reencode_allowance_frame();
    }

    /// Records that a command needed `excess` bytes more than this group may use under the node's `maxmemory`.
    pub(super) fn record_maxmemory_hit(&mut self, core: &CoreState, now: Time, excess: u64) {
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

    /// Whether a command that exceeds `maxmemory` in the next log entry is retried later instead of rejected. Moving
    /// slots away may free memory, and a rejection is final, so the first such command is retried if slots might move.
    pub(super) fn defers_commands_at_maxmemory(
        &self,
        core: &CoreState,
        reserver: &MemoryReserver,
    ) -> bool {
        let hit = reserver.maxmemory_hit;
        hit.map_or_else(|| self.can_spread_to_other_nodes(core), |it| it.awaits_slot_moves)
    }

    /// Whether the group postpones eviction, because slots are moving to spare nodes or are about to.
    pub(super) fn defers_eviction(&self, core: &CoreState, now: Time) -> bool {
        let pressure = &core.memory.pressure;
        let Some(reserver) = self.memory.reserver.as_deref() else { return false };
        let is_gathered = matches!(core.map.layout, Layout::New | Layout::Gathered);
        let may_move = || is_gathered || self.has_slot_moves(core);
        pressure.eviction_config.is_some()
            && pressure.last_eviction_count.1.is_none_or(|at| now >= at + SLOT_MOVE_WAIT_COOLDOWN)
            && self.can_spread_to_other_nodes(core)
            && now < slot_move_deadline(reserver, now, self.slot_move_progress(core), may_move())
    }

    /// Returns whether to postpone the eviction that a member asks for, because slot migration may free the memory
    /// instead. The wait times out if the migration makes no progress.
    pub(super) fn maybe_defer_eviction(&mut self, core: &CoreState, now: Time) -> bool {
        let stage = self.slot_move_progress(core);
        self.defers_eviction(core, now)
            && keep_waiting_for_slot_moves(self.memory_reserver_mut(), now, stage, true)
    }

    /// Returns the map's epoch and the number of moving slots, which change whenever a migration progresses.
    fn slot_move_progress(&self, core: &CoreState) -> (u64, usize) {
        (core.map.epoch, self.slots.arriving_slots().len() + self.slots.leaving_slots().len())
    }

    fn has_slot_moves(&self, core: &CoreState) -> bool {
        self.slots.has_moving_slots() || self.slots.epoch() < core.map.epoch
    }

    /// Whether the cluster spreads slots by itself, and has nodes beside the group's members.
    fn can_spread_to_other_nodes(&self, core: &CoreState) -> bool {
        let members = core.map.group(self.group).map_or(0, |it| it.members.len());
        core.map.layout.is_automatic() && core.map.nodes.len() - core.map.draining.len() > members
    }

    /// Like [`Self::import_capacity`], plus extra memory on nodes that also host the groups that the slots come from.
    pub(crate) fn import_capacity_with_loans(&self, map: &ShardMap) -> u64 {
        let reserver = self.memory.reserver.as_deref();
        let active =
            reserver.filter(|it| it.got_less_than_requested && it.term == self.raft.term());
        let Some(active) = active else { return self.import_capacity() };
        let lenders = self.members_with_memory_to_lend(map);
        let offered = active.offers.smallest_offer_with_loans(active.reserved_size, &lenders);
        self.import_capacity_within(offered)
    }

    /// Returns the members that may grant extra memory for incoming slots, because they already hold those slots in the
    /// source groups. Empty unless each move frees memory on some node, or was made by the balancer: left waiting, such
    /// a move would block later ones.
    fn members_with_memory_to_lend(&self, map: &ShardMap) -> Vec<NodeId> {
        let Some(own) = map.group(self.group) else { return Vec::new() };
        let mut sources = self.slot_migration.source_groups().peekable();
        let mut lenders = if sources.peek().is_some() { own.members.clone() } else { Vec::new() };
        for source in sources {
            let members = map.group(source).map_or(&[][..], |it| &it.members);
            let relieves = map.layout == Layout::Balanced
                || members.iter().any(|node| !own.members.contains(node));
            lenders.retain(|node| relieves && members.contains(node));
        }
        lenders
    }
}

/// Whether a command needs less than half of the memory limit. Only then is it worth waiting for slots to move away: a
/// larger command can fail on a node that is under half full, from which no slots are moved.
const fn is_small_growth(growth: u64, limit: u64) -> bool {
    growth < limit / 2
}

/// Returns whether out-of-memory commands should keep waiting for slot migration to free memory. The deadline is
/// extended whenever the migration progresses, provided that more slots are expected to leave (`may_come`).
fn keep_waiting_for_slot_moves(
    reserver: &mut MemoryReserver,
    now: Time,
    last_epoch_and_slot_count: (u64, usize),
    may_come: bool,
) -> bool {
    let until = slot_move_deadline(reserver, now, last_epoch_and_slot_count, may_come);
    reserver.slot_move_wait =
        Some(SlotMoveWait { last_epoch_and_slot_count, until, last_out_of_memory_at: now });
    now < until
}

fn slot_move_deadline(
    reserver: &MemoryReserver,
    now: Time,
    stage: (u64, usize),
    may_come: bool,
) -> Time {
    let is_recent = |it: &SlotMoveWait| now < it.last_out_of_memory_at + SLOT_MOVE_WAIT_COOLDOWN;
    match reserver.slot_move_wait.filter(is_recent) {
        Some(last) if last.last_epoch_and_slot_count == stage => last.until,
        // Extend the wait for memory: this group's slot moves progressed, and other groups' moves may yet free more.
        Some(last) if last.last_epoch_and_slot_count.1 > 0 && now < last.until => {
            now + SLOT_MOVE_WAIT_TIMEOUT
        }
        _ if may_come => now + SLOT_MOVE_WAIT_TIMEOUT,
        _ => now,
    }
}
