//! Status reports of a node and its cores. The serialised fields make up `/status`.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sunstar_base::histogram::Histogram;
use sunstar_base::{GroupId, Incarnation, Micros, NodeId};
use sunstar_peering::ClockOffset;
use sunstar_placement::{LoadForecast, PlanStatus, ShardMap};
use sunstar_reactor::{
    CoreStatus, CoreUsage, GroupMembers, GroupStatus, RamLevel, RamUsage, SlotLocalityStats,
    readiness_replicas,
};
use sunstar_wire::map::SlotRun;
use sunstar_wire::retries::RetryCounts;

use crate::problem::join_truncated;
use crate::requests::NativeCommandStats;

/// The message for a node that is no longer in the shard map.
pub const REMOVED_MESSAGE: &str =
    "was removed from the cluster and can be stopped: other nodes hold its data";

/// The state of a node.
#[derive(Debug, Serialize)]
pub struct NodeReport {
    /// The node's ID.
    pub node: NodeId,
    /// The cluster's ID in hexadecimal.
    pub cluster: String,
    /// The ID of the node's data directory.
    pub incarnation: Incarnation,
    /// The version of the program.
    pub version: &'static str,
    /// The number of cores.
    pub smp: u16,
    /// Seconds since the process started.
    pub uptime_s: u64,
    /// The epoch of `map`.
    pub epoch: u64,
    /// Whether the node is no longer in the shard map.
    pub removed: bool,
    /// The total number of event-loop stalls on all cores.
    pub stalls: u64,
    /// The longest gap between timer ticks on any core, in milliseconds.
    pub stall_max_ms: u64,
    /// The other nodes, ascending by ID.
    pub peers: Vec<PeerReport>,
    /// The nodes that are rejected because their data directory has changed.
    pub refused: Vec<RejectedNode>,
    /// The shard map that the node follows.
    #[serde(skip)]
    pub map: Arc<ShardMap>,
    /// Which groups own slots, and the reason for that placement.
    pub keys: KeyPlacementReport,
    /// The shard master's latest response to this node's state report.
    #[serde(skip)]
    pub outlook: Option<Arc<PlanStatus>>,
    /// Whether the cluster is new and its next map will gather the slots in fewer groups.
    #[serde(skip)]
    pub awaits_gathering: bool,
    /// Whether the node redirects Redis clients to leaders, and so needs their Redis addresses.
    #[serde(skip)]
    pub redirects_redis: bool,
    /// The authentication and TLS status.
    pub security: SecurityReport,
    /// All cores, in order.
    pub cores: Vec<CoreReport>,
}

/// The state of a core.
#[derive(Debug, Default, Serialize)]
pub struct CoreReport {
    /// The status reported by the core's reactor.
    #[serde(flatten)]
    pub status: CoreStatus,
    /// `io_uring`, `glommio` or `epoll`.
    pub io_backend: &'static str,
    /// The total system calls made for waiting, I/O or waking another core.
    pub system_calls: u64,
    /// The number of open connections with clients and nodes.
    pub connections: usize,
    /// The bytes of everything that passes through the core: requests, entries, replies, messages and links.
    pub pool_bytes: usize,
    /// The size of the core's pool. Only long commands and replies take `pool_bytes` beyond it, by borrowing.
    pub pool_max: usize,
    /// The bytes of clients' short requests, from their arrival until their replies are sent.
    pub client_buffers_bytes: usize,
    /// The limit on `client_buffers_bytes`, above which clients that do not take their replies are closed.
    pub client_buffers_max: usize,
    /// Bytes in the buffers of links to and from other nodes.
    pub link_buffers_bytes: usize,
    /// The number of event-loop stalls: gaps of more than a second between two timer ticks.
    pub stalls: u64,
    /// The longest gap between two timer ticks, in milliseconds.
    pub stall_max_ms: u64,
    /// Additional counters, used only by metrics, health rules and the status page.
    #[serde(skip)]
    pub meters: CoreMetrics,
}

/// The part of a core's report that is not in `/status`.
#[derive(Debug, Default)]
pub struct CoreMetrics {
    /// The CPU time of the core's thread, excluding busy polling.
    pub busy_time: Micros,
    /// Time spent polling for work.
    pub busy_poll_time: Micros,
    /// The time that the core's thread spent waiting for a CPU.
    pub run_queue_time: Micros,
    /// How the core's commands are distributed over slots.
    pub slot_locality: SlotLocalityStats,
    /// The last reading of the node's RAM, if it could be read.
    pub ram_usage: Option<RamUsage>,
    /// How close the core finds the node to the limit of its RAM.
    pub ram_level: RamLevel,
    /// Messages sent to other cores.
    pub cross_core_messages: u64,
    /// How long log writes took.
    pub log_write_times: Histogram,
    /// The age of the oldest log write in flight, or zero.
    pub oldest_write_age: Micros,
    /// Clients that were closed because their buffers were too large.
    pub overflowed_clients: u64,
    /// Connections closed for malformed frames or a refused handshake.
    pub protocol_errors: u64,
    /// The timeouts that have fired on this core, and the messages that it has sent again.
    pub retries: RetryCounts,
    /// This core's counts of denied access, which are summed into the node's [`SecurityReport`].
    pub denials: SecurityReport,
    /// The result counts and latencies of native-protocol commands.
    pub native_commands: NativeCommandStats,
    /// The gateway's statistics on the commands of Redis clients.
    pub redis_commands: sunstar_resp::GatewayTotals,
    /// The gateway's counters for cross-group transactions and reads.
    pub txn_stats: sunstar_resp::CrossGroupTotals,
    /// Why the core's gateway fails `PING`, if it does.
    pub gateway_outage: Option<String>,
    /// Connected Redis clients.
    pub redis_clients: usize,
    /// The nodes that are up but do not answer this core's gateway at their client address.
    pub unresponsive_nodes: Vec<NodeId>,
    /// The groups that the core leads.
    pub led_groups: Vec<GroupMembers>,
    /// The slots still migrating into or out of the groups that the core leads.
    pub migrating_slots: Vec<SlotRun>,
    /// Data sizes and command counts by slot. Filled only when the metrics sampling thread requests the report.
    pub slot_usage: CoreUsage,
}

/// Another node, as this one sees it.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct PeerReport {
    /// The peer's ID.
    pub node: NodeId,
    /// Whether the peer is reachable.
    pub up: bool,
    /// Whether this node monitors the peer. An unmonitored peer is presumed to be up.
    pub watched: bool,
    /// The ID of the peer's data directory.
    pub incarnation: Incarnation,
    /// How far the peer's clock is ahead of this node's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock: Option<ClockOffset>,
    /// The round-trip time of the last ping.
    #[serde(skip)]
    pub round_trip: Option<Micros>,
    /// How many seconds the peer has been down. Meaningless while it is up.
    #[serde(skip)]
    pub down_s: u64,
    /// How many times the peer has become unreachable.
    #[serde(skip)]
    pub losses: u64,
    /// The newest cluster version that the peer supports, if it is up and has reported one.
    #[serde(skip)]
    pub knows: Option<u8>,
    /// Whether the peer had a Redis address when it was last reached.
    #[serde(skip)]
    pub serves_redis: bool,
}

/// A node that is rejected because it is known with a different data directory (incarnation).
#[derive(Debug, Serialize)]
pub struct RejectedNode {
    /// The node whose connections are rejected because its data directory has changed.
    pub node: NodeId,
    /// The incarnation (data directory ID) with which the rejected node tries to connect.
    pub incarnation: Incarnation,
    /// The command with which an operator can admit the node.
    pub remedy: String,
}

/// The state of a node's passwords and certificates.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct SecurityReport {
    /// The node listens beyond loopback and requires no password.
    pub open: bool,
    /// Other nodes must prove a secret to this one.
    pub peers_prove: bool,
    /// When the node's certificate expires, in Unix seconds.
    pub certificate_expires_at: Option<u64>,
    /// Attempts to authenticate with wrong credentials.
    pub failed_logins: u64,
    /// Commands refused for lack of permission.
    pub denied_commands: u64,
    /// TLS handshakes that failed, and plain connections that were refused.
    pub failed_handshakes: u64,
}

/// One of a node's addresses for Redis clients.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RedisListener {
    /// The listener's advertised address.
    pub address: String,
    /// Whether the listener serves every key instead of answering `MOVED`.
    pub forward: bool,
}

impl RedisListener {
    /// Creates a listener description.
    pub const fn new(address: String, forward: bool) -> Self {
        Self { address, forward }
    }
}

/// A report of which groups own slots, and the reason for that placement.
#[derive(Debug, Default, Serialize)]
pub struct KeyPlacementReport {
    /// The groups that own slots.
    pub(crate) groups: Vec<GroupId>,
    layout: &'static str,
    pub(crate) forecast: Option<LoadForecast>,
    /// A human-readable summary of which groups own slots, why, and the load forecast for spreading them.
    text: String,
}

impl KeyPlacementReport {
    /// Builds the report from `map` and the shard master's latest responses to this node's reports.
    pub fn new(
        map: &ShardMap,
        forecast: Option<LoadForecast>,
        outlook: Option<&PlanStatus>,
    ) -> Self {
        let (groups, layout) = (map.owning_groups(), map.layout);
        let forecast = forecast.filter(|_| layout.is_automatic());
        let memory = outlook.and_then(|it| it.spreading.as_ref()).filter(|_| layout.is_automatic());
        let memory = memory.map_or_default(|text| format!(" {text}"));
        let load = match forecast {
            Some(forecast) => match forecast.reason_not_to_spread() {
                Some(reason) => format!(" Load does not spread them now, because {reason}."),
                None => " They spread if this load lasts.".to_owned(),
            },
            None if layout.is_automatic() => {
                " Load does not spread them until all nodes have reported it, nor while slots move, or a node is down or has --auto-placement=false."
                    .to_owned()
            }
            None => String::new(),
        };
        let text = format!("Keys are in {}: {layout}.{memory}{load}", join_truncated(&groups));
        Self { groups, layout: layout.name(), forecast, text }
    }
}

impl NodeReport {
    pub(crate) fn replicas(&self) -> impl Iterator<Item = &GroupStatus> {
        self.cores.iter().flat_map(|core| &core.status.groups)
    }

    /// Returns this node's replicas, except those that await deletion, and leaderless ones of groups without slots.
    pub(crate) fn replicas_for_readiness(&self) -> impl Iterator<Item = &GroupStatus> {
        let is_up = |node| node == self.node || self.peer(node).is_some_and(|it| it.up);
        readiness_replicas(&self.map, self.node, self.replicas().collect(), &is_up).into_iter()
    }

    /// The groups that this node leads, each with its replica here.
    pub(crate) fn led_groups(&self) -> impl Iterator<Item = (&GroupMembers, &GroupStatus)> {
        let led = self.cores.iter().flat_map(|core| &core.meters.led_groups);
        led.filter_map(|members| Some((members, self.replica(members.group)?)))
    }

    pub(crate) fn replica(&self, group: GroupId) -> Option<&GroupStatus> {
        let home = ShardMap::core_of_group(group, self.smp);
        let groups = &self.cores.get(usize::from(home.0))?.status.groups;
        groups.binary_search_by_key(&group, |it| it.group).ok().map(|at| &groups[at])
    }

    pub(crate) fn peer(&self, node: NodeId) -> Option<&PeerReport> {
        self.peers.binary_search_by_key(&node, |it| it.node).ok().map(|at| &self.peers[at])
    }

    pub(crate) fn ram_usage(&self) -> Option<RamUsage> {
        self.cores.first()?.meters.ram_usage
    }

    pub(crate) fn sum(&self, metric: impl Fn(&CoreReport) -> u64) -> u64 {
        self.cores.iter().map(metric).sum()
    }

    /// Returns the lowest cluster version among this node's replicas. Only a group's first Raft log has a version.
    pub(crate) fn cluster_version(&self) -> Option<u8> {
        self.replicas_for_readiness().filter(|it| it.group.lane() == 0).map(|it| it.version).min()
    }
}
