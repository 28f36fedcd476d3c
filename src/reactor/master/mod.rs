//! What an administrator asks of the shard master: nodes, groups, and who owns which slots.
//!
//! Owns the core's [`Placement`]; the shard master itself is in `state::master`. Offers to decide
//! `requests` (`admitting` those that move data), to store and spread each new `map`, to raise the
//! cluster's version (`versions`), to gather and spread slots (`arranging`), to repair and balance
//! (`supervising`), to replace idle groups that are `stranded`, and to reconcile groups
//! after a recovery (`reconciling`).
//!
//! ```text
//!  any node ────▶ leader of group 0: Order::Govern in its log ──applied──▶ Master: the next epoch, or a refusal
//!      ◀──────────── answer ──────────────────────────────────────────────────┘ └──▶ the map, to all nodes
//! ```
//!
//! Every request goes through group 0's log, queries too, so an answer reflects the newest epoch at
//! the time of asking. Group 0 begins without a shard master: its first leader logs the map that it
//! was started with.

mod admitting;
mod arranging;
mod checks;
mod inventories;
mod leader;
pub(crate) mod map;
mod reconciling;
mod requests;
mod stranded;
pub(crate) mod supervising;
mod torn;
pub(crate) mod versions;
mod views;

use std::collections::VecDeque;
use std::rc::Rc;

use sunstar_base::Time;
use sunstar_base::collections::VecSet;
use sunstar_placement::ShardMap;

use self::leader::{Leader, Waiting};
use crate::core::Core;
use crate::effects::{Effects, MapWrite};

/// The core's dealings with the shard master: requests, maps and versions.
#[derive(Default)]
pub(crate) struct Placement {
    /// Shard maps on their way to the disk or to the driver.
    maps: Maps,
    /// The positions of replicas that go by a newer version than this core knows, or that are to be
    /// raised to one.
    raising: VecSet<usize>,
    /// What this core keeps in memory for leading group 0.
    leader: Leader,
    /// Requests that may move data, in the order in which they came, until they are proposed or refused.
    waiting: VecDeque<Waiting>,
    /// When the first request in `waiting` is next reviewed.
    admit_at: Option<Time>,
    /// This node reports its state to the shard master. Then others do too, so a new leader waits
    /// for their reports.
    reports: bool,
    /// If this node founds the shard master, the slots are to be gathered.
    gathers: bool,
    /// Set if a cluster that this node founds is to get a policy: whether that policy balances.
    pub(crate) balances: Option<bool>,
}

impl Placement {
    pub(crate) fn deadline(&self) -> Option<Time> {
        let Leader { tell_at, reconcile_at, idle_review_at, supervisor, .. } = &self.leader;
        let due = [*tell_at, *reconcile_at, *idle_review_at, supervisor.due_at(), self.admit_at]
            .into_iter()
            .flatten()
            .min();
        if self.raising.is_empty() { due } else { Some(Time(0)) }
    }

    /// Moves to `effects` the map that is to be written, and the one that was adopted.
    pub(crate) fn take(&mut self, effects: &mut Effects) {
        effects.map_write = self.maps.write.take().or(effects.map_write.take());
        effects.map_adopted = self.maps.adopted.take().or(effects.map_adopted.take());
    }

    /// The epoch of the map that is on its way to the disk.
    pub(crate) fn unkept_epoch(&self) -> Option<u64> {
        self.maps.writing.as_ref().map(|write| write.epoch)
    }

    /// Notes that the map of `epoch` is durable. Returns its bytes, unless a newer one has come
    /// meanwhile.
    pub(crate) fn map_kept(&mut self, epoch: u64) -> Option<Vec<u8>> {
        self.maps.writing.take_if(|write| write.epoch == epoch).map(|write| write.bytes)
    }

    /// Has the core go by `map` from now on.
    pub(crate) fn adopt(&mut self, core: &mut Core, map: ShardMap) {
        tracing::info!(epoch = map.epoch, core = %core.config.core, "a new shard map");
        core.overdue_map.take_if(|overdue| overdue.epoch <= map.epoch);
        core.map = Rc::new(map);
        core.directory.follow(&core.map);
        core.peers.review_strangers_soon();
        self.maps.adopted = Some(core.map.clone());
    }
}

/// Shard maps on their way to the disk, on core 0, and to the driver.
#[derive(Debug, Default)]
struct Maps {
    /// The newest map received, until it is durable.
    writing: Option<MapWrite>,
    /// Since when some map has been waiting to become durable.
    writing_since: Time,
    /// The map to put into `Effects::map_write` at the end of the turn.
    write: Option<MapWrite>,
    /// The map to put into `Effects::map_adopted` at the end of the turn.
    adopted: Option<Rc<ShardMap>>,
}
