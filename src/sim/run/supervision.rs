//! The part of a run in which the cluster repairs and balances itself under faults.
//!
//! Nodes report their real reachability and leaderships. Zones and slot sizes are made up, and the replacement delay is
//! short, so that a run has many steps. The reaction to the reports is production code.
//!
//! Unless members are changed manually, disks are also lost or unmounted, and only the cluster repairs that
//! (`volume_loss`).

use std::collections::BTreeSet;

use sunstar_base::{Micros, NodeId, Time};
use sunstar_placement::{NodeState, PolicyOverrides, ShardMap};
use sunstar_reactor::MasterRequest;

use super::{RECOVERY_ELECTION_TIMEOUTS_MAX, Run};
use crate::process::SimulatedProcess;
use crate::reports;
use crate::run_report::Failure;
use crate::volume_loss::rejected_incarnation;

const REPORT_INTERVAL: Micros = Micros::from_secs(1);

const ZONE_COUNT: u64 = 3;

impl Run<'_, '_> {
    pub(super) fn send_due_node_reports(&mut self) {
        let (now, map) = (self.world.now(), self.world.env.newest_map.clone());
        let is_needed = self.is_load_on || !self.world.disk_repairs.no_disk_is_lost();
        if !self.options.supervised || !is_needed || now < self.next_state_report_at {
            return;
        }
        self.next_state_report_at = now + REPORT_INTERVAL;
        let answers = self.world.send_reports(|process, now| MasterRequest::State {
            node: process.node,
            state: Box::new(node_report_with_zone(process, &map, now)),
        });
        for (by, view) in answers {
            for node in view.outlook.into_iter().flat_map(|it| it.chores.readmit) {
                if self.world.readmit(by, node) {
                    self.observations.count("node let in");
                }
            }
        }
        if let Some(event) = self.world.maybe_remount() {
            self.observations.count(event);
        }
        let zones = |members: &[NodeId]| {
            members.iter().copied().map(zone_of).collect::<BTreeSet<_>>().len()
        };
        if map.all_groups().all(|group| zones(&group.members) == group.members.len()) {
            self.observations.count("report while spread over zones");
        }
        let holds = |node| map.all_groups().any(|group| group.members.contains(&node));
        if map.nodes.iter().any(|node| !holds(node.id) && !map.draining.contains(&node.id)) {
            self.observations.count("report while a node holds nothing");
        }
    }

    /// Waits until every group has the voters that the map lists, each with its current disk.
    pub(super) fn await_expected_voters(&mut self) -> Result<(), Failure> {
        if !self.options.supervised {
            return Ok(());
        }
        let until = self.world.now() + self.n_election_timeouts(RECOVERY_ELECTION_TIMEOUTS_MAX);
        self.run_while(until, |run| run.world.group_with_wrong_voters().is_some())?;
        let Some(group) = self.world.group_with_wrong_voters() else { return Ok(()) };
        let detail = format!("{group}\n{}", self.world.describe_replicas());
        Err(self.failure("a group has other voters than the map names", detail))
    }
}

/// Returns a node's zone. Adjacent nodes share a zone, just as they share groups in the initial map.
fn zone_of(node: NodeId) -> String {
    format!("z{}", (node.0 - 1) / 2 % ZONE_COUNT)
}

fn node_report_with_zone(process: &SimulatedProcess, map: &ShardMap, now: Time) -> NodeState {
    let peers = process.peering().nodes().keys().copied();
    let flags =
        PolicyOverrides { replace_after_s: Some(1), ..PolicyOverrides::for_new_cluster(true) };
    NodeState {
        zone: zone_of(process.node),
        flags,
        refused: peers.filter(|&node| rejected_incarnation(process, now, node).is_some()).collect(),
        ..reports::node_report(process, map, now)
    }
}
