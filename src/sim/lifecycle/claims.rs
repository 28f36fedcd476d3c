//! The scenarios that take a node at its word: an operator who trusts `/readyz`, and a load balancer that trusts `PING`.

use std::sync::Arc;

use sunstar_base::Micros;
use sunstar_metrics::{
    CoreMetrics, CoreReport, KeyPlacementReport, NodeReport, PeerReport, SecurityReport,
};
use sunstar_placement::{DEFAULT_REPLICAS, ShardMap};

use super::{LifecycleRun, NodeInstance};
use crate::event::{Event, FaultEnd};
use crate::process::SimulatedCore;
use crate::run_report::Failure;

/// How often the operator probes readiness. A simulated replica catches up within a few round trips.
const PROBE_INTERVAL: Micros = Micros::from_millis(2);

impl LifecycleRun<'_, '_> {
    /// Restarts the members one after another, each as soon as all are ready.
    pub(super) fn roll_out(&mut self, cluster: usize) -> Result<(), Failure> {
        self.record_event(cluster, "roll-out");
        self.members(cluster).into_iter().try_for_each(|node| self.stop_once_all_are_ready(node))
    }

    /// Follows half of all procedures with the restart of a member, as soon as all are ready.
    pub(super) fn maybe_stop_a_member(&mut self, cluster: usize) -> Result<(), Failure> {
        if self.members(cluster).len() < DEFAULT_REPLICAS || self.random.bool() {
            return Ok(());
        }
        let node = self.any_member(cluster);
        self.stop_once_all_are_ready(node)
    }

    /// Stops `node` at the first moment that all members are ready. The others must serve without it, and then it
    /// starts again.
    fn stop_once_all_are_ready(&mut self, node: NodeInstance) -> Result<(), Failure> {
        let members = self.members(node.cluster);
        self.poll_until_ok(PROBE_INTERVAL, "a node does not become ready", |run| {
            members.iter().try_for_each(|&it| run.check_ready(it))
        })?;
        self.record_event(node.cluster, "stop");
        self.kill(node);
        self.await_writes_through(&self.members_except(node))?;
        self.restart(node);
        Ok(())
    }

    /// Cuts the link between a leader and a member that has all keys. That member must serve, or fail its health checks.
    pub(super) fn cut_link_to_leader(&mut self, cluster: usize) -> Result<(), Failure> {
        let owners = self.newest_map(cluster).expect("all run").owning_groups();
        let mut groups =
            self.retry_until_ok("a group has no leader", |run| run.group_memberships(cluster))?;
        groups.retain(|(_, it)| owners.contains(&it.group));
        let leader = self.random.choice(&groups).expect("a group has the slots").0;
        let follows = |node: &NodeInstance| {
            *node != leader && groups.iter().all(|(_, it)| it.voters.contains(&node.node_id))
        };
        let Some(node) = self.members(cluster).into_iter().find(follows) else { return Ok(()) };
        self.record_event(cluster, "cut-link");
        let routes = vec![(node.host, leader.host), (leader.host, node.host)];
        for &route in &routes {
            self.world.env.network.cut_route(route);
        }
        let since = self.world.now();
        self.clients.health_check = Some((node, false));
        self.retry_until_ok("a node passes its health checks, and does not serve", |run| {
            run.clients.send_pipeline_to(node, &mut run.world);
            let says_so =
                run.clients.health_check == Some((node, true)) && run.check_ready(node).is_err();
            if says_so { Ok(()) } else { run.clients.check_acked_since(node, since) }
        })?;
        self.clients.health_check = None;
        self.world.env.schedule_in(Micros(0), Event::EndFault(FaultEnd::RestoreLinks(routes)));
        Ok(())
    }

    /// Applies the rules of `/readyz` to a node.
    pub(super) fn check_ready(&self, node: NodeInstance) -> Result<(), String> {
        let report = self.status(node).ok_or_else(|| format!("{node:?} does not run"))?;
        let reasons = report.unready_reasons();
        reasons.is_empty().then_some(()).ok_or_else(|| format!("{node:?}: {reasons:?}"))
    }

    /// Returns as much of a running node's `/status` as the simulation has.
    fn status(&self, node: NodeInstance) -> Option<NodeReport> {
        let process = self.process(node)?;
        let (peering, first_core) = (process.peering(), &process.cores().next()?.reactor);
        let peers = peering.nodes().iter();
        let peers =
            peers.map(|(&node, it)| PeerReport { node, up: it.up, ..PeerReport::default() });
        Some(NodeReport {
            node: node.node_id,
            cluster: String::new(),
            incarnation: process.incarnation,
            version: "",
            smp: self.world.nodes[&node.host].core_count(),
            uptime_s: 0,
            epoch: peering.map().epoch,
            removed: peering.map().node(node.node_id).is_none(),
            stalls: 0,
            stall_max_ms: 0,
            peers: peers.collect(),
            refused: Vec::new(),
            map: Arc::new(ShardMap::clone(peering.map())),
            keys: KeyPlacementReport::default(),
            outlook: None,
            awaits_gathering: first_core.awaits_initial_slot_layout(),
            redirects_redis: false,
            security: SecurityReport::default(),
            cores: process.cores().map(core_report).collect(),
        })
    }
}

fn core_report(core: &SimulatedCore) -> CoreReport {
    let gateway_outage = core.transport.as_ref().and_then(|it| it.gateway.outage());
    let meters = CoreMetrics { gateway_outage, ..CoreMetrics::default() };
    CoreReport { status: core.reactor.status(false), meters, ..CoreReport::default() }
}
