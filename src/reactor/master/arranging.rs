//! Automatic layout changes: the shard master gathers a new cluster's slots in few groups, and spreads them under load.
//!
//! Gathering needs a cluster version that is not yet in force at bootstrap. So the first leader only records the intent
//! in the first entry, where any later leader finds it. A cluster that an older program bootstrapped has no such
//! record, and keeps its layout.

use sunstar_base::{NodeId, Time};
use sunstar_placement::{Command, FIRST_EPOCH, Layout, LoadForecast, META, NodeLoad, ShardMap};
use sunstar_wire::movement::Order;

use super::ShardMasterService;
use super::leader::build_supervisor_view;
use super::versions::common_version;
use crate::convert::map::encode_command;
use crate::core::CoreState;
use crate::host::Host;
use crate::state::ReplicaIndex;

impl ShardMasterService {
    /// Requests that the slots start out in few groups if this node bootstraps the shard master
    /// (`Input::GatherSlotsAtBootstrap`).
    pub(crate) const fn enable_initial_gathering(&mut self) {
        self.gathers_initial_slots = true;
    }

    /// Returns the map with which this node bootstraps the shard master.
    pub(super) fn bootstrap_map(&self, core: &CoreState) -> ShardMap {
        let mut map = ShardMap::clone(&core.map);
        if self.would_gather_slots(core) {
            map.layout = Layout::New;
        }
        map
    }

    fn would_gather_slots(&self, core: &CoreState) -> bool {
        // A single-group cluster has no slots to move, but marking them as concentrated keeps them together as nodes join.
        let changes = core.map.slots_have_initial_owners()
            || Layout::New.resulting_slot_owners(&core.map).is_some();
        self.gathers_initial_slots && changes
    }

    /// Whether the cluster is new, and its initial shard map is about to change to put all slots in a few groups.
    pub(crate) fn awaits_initial_slot_layout(&self, host: &Host) -> bool {
        let core = &host.core;
        if core.map.epoch > FIRST_EPOCH || !common_version(core, &core.map).is_served() {
            return false;
        }
        let state = host.index_of(META).map(|i| &host.replicas[i].shard_master);
        match state.and_then(|state| Some((state, state.master.as_ref()?))) {
            Some((state, master)) => {
                state.should_gather_slots || master.map().layout == Layout::New
            }
            None => !core.cluster_version().is_served() && self.would_gather_slots(core),
        }
    }

    /// On group 0's leader: records a node's load report, and spreads the slots if the planner advises it.
    pub(super) fn handle_load_report(
        &mut self,
        host: &mut Host,
        now: Time,
        i: ReplicaIndex,
        node: NodeId,
        load: NodeLoad,
    ) -> Option<LoadForecast> {
        let master = host.replicas[i].shard_master.master.as_ref()?;
        let is_settled = self.leader.all_groups_match_map(master.map());
        let planner = &mut self.leader.planner;
        planner.record_load(now, node, load);
        let step = planner.next_layout(now, master, is_settled);
        let forecast = planner.load_forecast()?;
        if step.is_some_and(|layout| self.maybe_change_layout(host, now, i, layout)) {
            tracing::info!(?forecast, "the slots are spread over more groups");
        }
        Some(forecast)
    }

    /// Concentrates the slots in few groups if that was requested at bootstrap, once the cluster version allows it.
    pub(crate) fn gather_initial_slots(&self, host: &mut Host, now: Time) {
        if let Some(i) = host.index_of(META)
            && host.replicas[i].shard_master.should_gather_slots
            && self.maybe_change_layout(host, now, i, Layout::New)
        {
            tracing::info!("the slots of the new cluster are gathered until spreading pays");
        }
    }

    fn maybe_change_layout(
        &self,
        host: &mut Host,
        now: Time,
        i: ReplicaIndex,
        layout: Layout,
    ) -> bool {
        let replica = &host.replicas[i];
        let master = replica.shard_master.master.as_deref();
        let Some(master) = master.filter(|_| may_auto_propose(host, i)) else { return false };
        let settled = &self.leader.groups_matching_map(master.map());
        let view = build_supervisor_view(host, master, settled);
        match self.leader.supervisor.checked_layout_command(now, view, layout) {
            Ok(command) => try_propose_command(host, now, i, &command),
            Err(objection) => {
                tracing::warn!(%objection, "spreading the slots would pay, but they stay");
                false
            }
        }
    }
}

/// Whether group 0's leader may propose an automatic change. It may not while an entry is unapplied, because that entry
/// may be the same change, or may invalidate its checks.
pub(super) fn may_auto_propose(host: &Host, i: ReplicaIndex) -> bool {
    let replica = &host.replicas[i];
    replica.is_trusted_leader()
        && !replica.awaits_upgrade()
        && replica.applied_index() == replica.raft.last_index()
        && !replica.awaits_slots_after_recovery(&host.core)
}

/// Proposes an automatic shard master command, if that is allowed now. Returns whether it was proposed.
pub(super) fn try_propose_command(
    host: &mut Host,
    now: Time,
    i: ReplicaIndex,
    command: &Command,
) -> bool {
    if !may_auto_propose(host, i) {
        return false;
    }
    let command = &encode_command(command);
    host.propose_control(now, i, &Order::Govern { command }).is_ok()
}
