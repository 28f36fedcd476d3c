//! The steps that the shard master takes by itself: it gathers a new cluster's slots, and spreads them when that pays.
//!
//! Gathering needs a cluster version that is not in force when the shard master is founded. So the founder only notes
//! its wish in that first entry, where whoever leads later finds it. A cluster that an older program founded has no
//! such note, and stays as it is.

use sunstar_base::{ClusterVersion, NodeId, Time};
use sunstar_placement::{Command, FIRST_EPOCH, Forecast, Layout, META, NodeLoad, ShardMap};
use sunstar_wire::movement::Order;

use super::Placement;
use super::leader::seat_of;
use super::versions::known_by_all;
use crate::convert::map::encode_command;
use crate::core::Core;
use crate::host::Host;

impl Placement {
    /// Asks for the slots to be gathered if this node founds the shard master
    /// (`Input::GatherAtFirstStart`).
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
        let knows = core.peers.versions.knows;
        // Even one group gets the layout, so that its slots stay together when nodes join.
        let changes = knows.rules().gathers_in_one_group() && core.map.is_untouched()
            || Layout::New.owners_after(&core.map).is_some();
        self.gathers && knows.rules().has_layouts() && changes
    }

    /// Whether the first map is about to be replaced by one that gathers the slots.
    pub(crate) fn awaits_gathering(&self, host: &Host) -> bool {
        let core = &host.core;
        if core.map.epoch > FIRST_EPOCH || !known_by_all(core, &core.map).rules().has_layouts() {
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
        node: NodeId,
        load: NodeLoad,
    ) -> Option<Forecast> {
        let master = host.replicas[i].shard_master.master.as_ref()?;
        let is_settled = self.leader.is_followed(master.latest());
        let planner = &mut self.leader.planner;
        planner.report(now, node, load);
        let step = planner.review(now, master, is_settled);
        let forecast = planner.forecast()?;
        if step.is_some_and(|layout| self.maybe_arrange(host, now, i, layout)) {
            tracing::info!(%forecast, "the slots are spread over more groups");
        }
        Some(forecast)
    }

    /// Gathers the slots if the founder has asked for that, as soon as the cluster's version allows it.
    pub(crate) fn gather_new_cluster(&self, host: &mut Host, now: Time) {
        if let Some(i) = host.position(META)
            && host.replicas[i].shard_master.is_to_gather
            && self.maybe_arrange(host, now, i, Layout::New)
        {
            tracing::info!("the slots of the new cluster are gathered until spreading pays");
        }
    }

    fn maybe_arrange(&self, host: &mut Host, now: Time, i: usize, layout: Layout) -> bool {
        let replica = &host.replicas[i];
        let master = replica.shard_master.master.as_deref();
        let Some(master) = master.filter(|_| may_propose(host, i)) else { return false };
        let settled = &self.leader.settled(master.latest());
        let seat = seat_of(host, i, master, settled);
        match self.leader.supervisor.arrange(now, seat, layout) {
            Ok(command) => maybe_propose(host, now, i, &command),
            Err(objection) => {
                tracing::warn!(%objection, "spreading the slots would pay, but they stay");
                false
            }
        }
    }
}

/// Whether the leader of group 0 may propose a step of its own. It may not while an entry is
/// unapplied: that may be the same step, or change what the step was checked on.
pub(super) fn may_propose(host: &Host, i: usize) -> bool {
    let replica = &host.replicas[i];
    replica.governs()
        && replica.machine.rules().has_layouts()
        && replica.applied_index() == replica.raft.last_index()
        && !replica.is_fenced(&host.core)
}

/// Proposes a step of the cluster's own. Returns whether it did.
pub(super) fn maybe_propose(host: &mut Host, now: Time, i: usize, command: &Command) -> bool {
    if !may_propose(host, i) {
        return false;
    }
    let command = &encode_command(command);
    host.propose_order(now, i, &Order::Govern { command }).is_ok()
}
