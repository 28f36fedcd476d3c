//! Tests of the crate as a whole, on made-up reports. `tools/monitoring` tests it with real nodes.

mod documents;
mod layout;
mod overview;
mod requests;
mod rules;

use std::sync::Arc;

use sunstar_base::{ClusterVersion, GroupId, Incarnation, NodeId, Time, WallTime};
use sunstar_placement::{NodeInfo, ShardMap};
use sunstar_reactor::{GroupMembers, GroupStatus, MemberProgress};

use crate::{
    CoreReport, HealthDigest, HealthMonitor, HostStats, NodeReport, PeerReport, SAMPLE_INTERVAL,
    Sample, SecurityReport,
};

const START_UNIX_SECS: u64 = 1_800_000_000;

pub(crate) fn test_map(nodes: u64, groups: u32) -> Arc<ShardMap> {
    let info = |id| NodeInfo {
        id: NodeId(id),
        client_address: format!("n{id}:1"),
        peer_address: format!("n{id}:2"),
    };
    Arc::new(ShardMap::initial((1..=nodes).map(info).collect(), groups).unwrap())
}

fn peer(node: u64) -> PeerReport {
    PeerReport { node: NodeId(node), up: true, watched: true, ..PeerReport::default() }
}

/// Returns the report of a healthy node n1 in a three-node cluster, whose only core leads g1.
fn healthy_report() -> NodeReport {
    let (node, group, voters) = (NodeId(1), GroupId(1), [1, 2, 3].map(NodeId).to_vec());
    let mut core = CoreReport::default();
    core.status.memory_max = 1_000;
    let version = ClusterVersion::NEWEST.0;
    let status = GroupStatus { group, leader: Some(node), version, ..GroupStatus::default() };
    core.status.groups.push(status);
    let progress = |&node| MemberProgress { node, up: true, ..MemberProgress::default() };
    let replicas = voters.iter().map(progress).collect();
    let members = GroupMembers { group, leader: node, voters, replicas, ..GroupMembers::default() };
    core.meters.led_groups.push(members);
    NodeReport {
        node,
        cluster: "7".to_owned(),
        incarnation: Incarnation(1),
        version: "1.0",
        smp: 1,
        uptime_s: 0,
        epoch: 1,
        removed: false,
        outlook: Some(Arc::default()),
        stalls: 0,
        stall_max_ms: 0,
        peers: vec![peer(2), peer(3)],
        refused: Vec::new(),
        map: test_map(3, 1),
        keys: crate::KeyPlacementReport::default(),
        awaits_gathering: false,
        redirects_redis: false,
        security: SecurityReport::default(),
        cores: vec![core],
    }
}

/// Feeds `count` healthy samples to a monitor and returns its results. `change` modifies each sample, given its number.
fn run_monitor(count: u64, change: impl Fn(&mut Sample, u64)) -> Vec<HealthDigest> {
    let mut monitor = HealthMonitor::new(NodeId(1));
    let digest = |number| {
        let mut sample = Sample::new(healthy_report(), HostStats::default());
        change(&mut sample, number);
        let now = number * SAMPLE_INTERVAL.0;
        monitor.observe(Time(now), WallTime(START_UNIX_SECS * 1_000_000 + now), Some(sample))
    };
    (0..count).map(digest).collect()
}
