//! What an administrator asks of the shard master: nodes, groups, and who owns which slots.
//!
//! Owns the core's [`Placement`]; the shard master itself is in `state::master`. Offers to decide `requests` (`admitting` those that move data), to
//! store and spread each new `map`, to raise the cluster's version (`versions`), to gather and spread slots
//! (`arranging`), to repair and balance (`supervising`), and to reconcile groups after a recovery (`census`).
//!
//! ```text
//!  any node ────▶ leader of group 0: Order::Govern in its log ──applied──▶ Master: the next epoch, or a refusal
//!      ◀──────────── answer ──────────────────────────────────────────────────┘ └──▶ the map, to all nodes
//! ```
//!
//! Whatever is asked goes through group 0's log, questions too: so an answer is that of the newest
//! epoch there was when it was asked for. Group 0 begins without a shard master: its first leader
//! has the log say which map it was started with.

mod admitting;
mod arranging;
mod census;
mod checks;
mod leader;
pub(crate) mod map;
mod requests;
mod returns;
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
    /// Shard maps on their way.
    maps: Maps,
    /// Replicas that go by a newer version than is known here, or are to.
    raising: VecSet<usize>,
    /// What the shard master was asked, and what is told of it.
    leader: Leader,
    /// Requests that may move data, in the order in which they came, until they are proposed or refused.
    waiting: VecDeque<Waiting>,
    /// When the first of them is looked at.
    admit_at: Option<Time>,
    /// This node reports its state. Then others do too, so a new leader waits for their reports.
    reports: bool,
    /// If this node founds the shard master, the slots are to be gathered.
    gathers: bool,
    /// Likewise, the cluster is to get a policy; and whether that balances.
    pub(crate) balances: Option<bool>,
}

impl Placement {
    pub(crate) fn deadline(&self) -> Option<Time> {
        let Leader { tell_at, census_at, supervisor, .. } = &self.leader;
        let due =
            [*tell_at, *census_at, supervisor.due_at(), self.admit_at].into_iter().flatten().min();
        if self.raising.is_empty() { due } else { Some(Time(0)) }
    }

    /// Hands out the map that is to be written, and the one that was adopted.
    pub(crate) fn take(&mut self, effects: &mut Effects) {
        effects.map_write = self.maps.write.take().or(effects.map_write.take());
        effects.map_adopted = self.maps.adopted.take().or(effects.map_adopted.take());
    }

    /// The epoch of the map that is on its way to the disk.
    pub(crate) fn unkept_epoch(&self) -> Option<u64> {
        self.maps.writing.as_ref().map(|write| write.epoch)
    }

    /// The map of `epoch` is durable. Returns its bytes, unless a newer one has come meanwhile.
    pub(crate) fn map_kept(&mut self, epoch: u64) -> Option<Vec<u8>> {
        self.maps.writing.take_if(|write| write.epoch == epoch).map(|write| write.bytes)
    }

    /// The core goes by `map` from now on.
    pub(crate) fn adopt(&mut self, core: &mut Core, map: ShardMap) {
        tracing::info!(epoch = map.epoch, core = %core.config.core, "a new shard map");
        core.overdue_map.take_if(|overdue| overdue.epoch <= map.epoch);
        core.map = Rc::new(map);
        core.directory.follow(&core.map);
        core.peers.review_strangers_soon();
        self.maps.adopted = Some(core.map.clone());
    }
}

/// Maps on their way, on core 0, and what is to be handed out of them.
#[derive(Debug, Default)]
struct Maps {
    /// The newest one told, until it is durable.
    writing: Option<MapWrite>,
    /// Since when there has been such a one.
    writing_since: Time,
    /// To be handed out at the end of the turn.
    write: Option<MapWrite>,
    /// To be handed out at the end of the turn.
    adopted: Option<Rc<ShardMap>>,
}
