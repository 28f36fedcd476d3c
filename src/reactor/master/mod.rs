//! Handles admin requests to the shard master, about nodes, groups and slot ownership.
//!
//! Owns the core's [`ShardMasterService`]; the shard master itself is in `state::master`. The submodules serve to decide
//! `requests` (`admission` those that move data), to store and spread each new `map`, to raise the cluster's version
//! (`versions`), to gather and spread slots (`arranging`), to repair and balance (`supervising`), to replace idle
//! groups that are `stranded`, and to reconcile groups after a recovery (`reconciling`).
//!
//! ```text
//!  any node ────▶ leader of group 0: Order::Govern in its log ──applied──▶ Master: the next epoch, or a refusal
//!      ◀──────────── answer ──────────────────────────────────────────────────┘ └──▶ the map, to all nodes
//! ```
//!
//! Every request goes through group 0's log, queries too, so an answer reflects the newest epoch at
//! the time of asking. Group 0 begins without a shard master: its first leader logs the map that it
//! was started with.

mod admission;
mod arranging;
mod checks;
mod failed_join;
mod leader;
pub(crate) mod map;
pub(crate) mod own_address;
mod reconciler;
mod reconciling;
mod requests;
mod stranded;
pub(crate) mod supervising;
mod torn_transactions;
pub(crate) mod versions;
mod views;

use std::collections::VecDeque;
use std::rc::Rc;

use sunstar_base::Time;
use sunstar_base::collections::VecSet;
use sunstar_placement::ShardMap;

use self::leader::{MasterLeader, QueuedRequest};
use crate::core::CoreState;
use crate::effects::{Effects, ShardMapWrite};
use crate::state::ReplicaIndex;

/// The core's state for shard master requests, shard map updates and version upgrades.
#[derive(Default)]
pub(crate) struct ShardMasterService {
    pending_shard_maps: PendingShardMaps,
    /// The indices of the replicas whose cluster version needs an upgrade, or is newer than this core knows of.
    pending_upgrades: VecSet<ReplicaIndex>,
    /// The volatile state that this core needs while it leads group 0.
    leader: MasterLeader,
    /// The requests that may move data, in arrival order, until they are proposed or rejected.
    admission_queue: VecDeque<QueuedRequest>,
    /// When to check again whether the oldest queued request to move data can be proposed.
    admission_check_at: Option<Time>,
    /// Whether this node sends status reports to the shard master. If so, it assumes that all nodes do, and waits for
    /// their reports when it becomes the shard master's leader.
    sends_reports: bool,
    /// Whether a cluster that this node bootstraps starts with its slots concentrated in few groups.
    gathers_initial_slots: bool,
    /// Whether a cluster that this node bootstraps rebalances automatically; `None` if it gets no placement policy.
    pub(crate) auto_balance_at_bootstrap: Option<bool>,
}

impl ShardMasterService {
    pub(crate) fn deadline(&self) -> Option<Time> {
        let deadlines = [
            self.leader.resend_map_at,
            self.leader.reconcile_at,
            self.leader.idle_group_check_at,
            self.leader.supervisor.replan_due_at(),
            self.admission_check_at,
        ];
        let due = deadlines.into_iter().flatten().min();
        if self.pending_upgrades.is_empty() { due } else { Some(Time(0)) }
    }

    /// Reports through `effects` any shard map that must be written to disk, and any that this core has begun to use.
    pub(crate) fn drain_into_effects(&mut self, effects: &mut Effects) {
        let maps = &mut self.pending_shard_maps;
        effects.shard_map_write =
            maps.next_shard_map_write.take().or(effects.shard_map_write.take());
        effects.map_adopted = maps.newly_adopted.take().or(effects.map_adopted.take());
    }

    pub(crate) fn map_epoch_being_persisted(&self) -> Option<u64> {
        self.pending_shard_maps.unpersisted_map.as_ref().map(|write| write.epoch)
    }

    /// Records that the map of `epoch` is durable. Returns its bytes, unless a newer map has arrived meanwhile.
    pub(crate) fn finish_map_write(&mut self, epoch: u64) -> Option<Vec<u8>> {
        Some(self.pending_shard_maps.unpersisted_map.take_if(|write| write.epoch == epoch)?.bytes)
    }

    pub(crate) fn adopt_shard_map(&mut self, core: &mut CoreState, map: ShardMap) {
        tracing::info!(epoch = map.epoch, core = %core.config.core, "a new shard map");
        core.overdue_shard_map.take_if(|overdue| overdue.epoch <= map.epoch);
        core.map = Rc::new(map);
        core.group_directory.update_from_shard_map(&core.map);
        core.peers.mark_monitored_set_stale();
        self.pending_shard_maps.newly_adopted = Some(core.map.clone());
    }
}

/// The shard maps that are waiting to be persisted (on core 0) or reported to the driver.
#[derive(Debug, Default)]
struct PendingShardMaps {
    /// The newest map received, until it is durable.
    unpersisted_map: Option<ShardMapWrite>,
    /// The time since which a received shard map has been waiting to be written to disk.
    writing_since: Time,
    /// The map to put into `Effects::shard_map_write` at the end of the event-loop turn.
    next_shard_map_write: Option<ShardMapWrite>,
    /// The map to put into `Effects::map_adopted` at the end of the event-loop turn.
    newly_adopted: Option<Rc<ShardMap>>,
}
