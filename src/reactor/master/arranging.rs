//! The steps that the shard master takes by itself: it gathers a new cluster's slots, and spreads them when that pays.
//!
//! Gathering needs a cluster version that is not in force when the shard master is founded. So the founder only notes
//! its wish in that first entry, where whoever leads later finds it. A cluster that an older program founded has no
//! such note, and stays as it is.

use sunstar_base::{ClusterVersion, NodeId, Time};
use sunstar_placement::{Command, FIRST_EPOCH, Forecast, Layout, META, NodeLoad, ShardMap};
use sunstar_wire::movement::Order;

use super::Placement;
use super::versions::known_by_all;
use crate::convert::map::encode_command;
use crate::core::Core;
use crate::host::Host;

impl Placement {
    /// See `Input::GatherAtFirstStart`.
    pub(crate) const fn gather_at_first_start(&mut self) {
        self.gathers = true;
    }

    /// The map with which this node founds the shard master.
    pub(super) fn founding_map(&self, core: &Core) -> ShardMap {
        let mut map = ShardMap::clone(&core.map);
        if self.would_gather(core) {
            map.layout = Layout::New;
        }
        map
    }

    fn would_gather(&self, core: &Core) -> bool {
        self.gathers
            && core.peers.versions.knows.has_layouts()
            && Layout::New.owners_after(&core.map).is_some()
    }

    /// Whether the first map is about to be replaced by one that gathers the slots.
    pub(crate) fn awaits_gathering(&self, host: &Host) -> bool {
        let core = &host.core;
        if core.map.epoch > FIRST_EPOCH || !known_by_all(core, &core.map).has_layouts() {
            return false;
        }
        let state = host.position(META).map(|i| &host.replicas[i].shard_master);
        match state.and_then(|state| Some((state, state.master.as_ref()?))) {
            Some((state, master)) => state.is_to_gather || master.latest().layout == Layout::New,
            None => core.cluster_version() == ClusterVersion::FIRST && self.would_gather(core),
        }
    }

    /// Takes a node's report on the leader of group 0, and spreads the slots if it is time.
    pub(super) fn load_reported(
        &mut self,
        host: &mut Host,
        now: Time,
        i: usize,
        (node, load): (NodeId, NodeLoad),
    ) -> Option<Forecast> {
        let master = host.replicas[i].shard_master.master.as_ref()?;
        let is_settled = self.leader.is_followed(master.latest());
        let planner = &mut self.leader.planner;
        planner.report(now, node, load);
        let step = planner.review(now, master, is_settled);
        let forecast = planner.forecast()?;
        if step.is_some_and(|layout| maybe_propose(host, now, i, &Command::Arrange(layout))) {
            tracing::info!(%forecast, "the slots are spread over more groups");
        }
        Some(forecast)
    }
}

/// Gathers the slots if the founder has asked for that, as soon as the cluster's version allows it.
pub(crate) fn gather_new_cluster(host: &mut Host, now: Time) {
    if let Some(i) = host.position(META)
        && host.replicas[i].shard_master.is_to_gather
        && maybe_propose(host, now, i, &Command::Arrange(Layout::New))
    {
        tracing::info!("the slots of the new cluster are gathered until spreading pays");
    }
}

/// Proposes nothing behind an entry that is not applied, which may be the same step.
pub(super) fn maybe_propose(host: &mut Host, now: Time, i: usize, command: &Command) -> bool {
    let replica = &host.replicas[i];
    let may = replica.governs()
        && replica.machine.version().has_layouts()
        && replica.applied_index() == replica.raft.last_index()
        && !replica.is_fenced(&host.core);
    if !may {
        return false;
    }
    let command = &encode_command(command);
    host.propose_order(now, i, &Order::Govern { command }).is_ok()
}
