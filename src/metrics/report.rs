//! What the cores say about their node. The serialised fields are `/status`.

use std::sync::Arc;

use serde::Serialize;
use sunstar_base::histogram::Histogram;
use sunstar_base::{ClusterVersion, GroupId, Incarnation, Micros, NodeId};
use sunstar_peering::ClockOffset;
use sunstar_placement::{Outlook, ShardMap};
use sunstar_reactor::{
    CoreStatus, CoreUsage, GroupMembers, GroupStatus, Locality, needed_replicas,
};
use sunstar_wire::map::SlotRun;

use crate::keys::KeysReport;
use crate::requests::NativeCounts;

/// What became of a node that the shard map names no longer.
pub const REMOVED: &str =
    "was removed from the cluster and can be stopped: other nodes hold its data";

/// The state of a node.
#[derive(Debug, Serialize)]
pub struct NodeReport {
    /// The node.
    pub node: NodeId,
    /// The ID of its cluster, in hex.
    pub cluster: String,
    /// The ID of its data directory.
    pub incarnation: Incarnation,
    /// The version of the program.
    pub version: &'static str,
    /// The number of cores.
    pub smp: u16,
    /// Seconds since the process started.
    pub uptime_s: u64,
    /// The epoch of `map`.
    pub epoch: u64,
    /// That map does not name the node any more.
    pub removed: bool,
    /// The stalls of all cores together.
    pub stalls: u64,
    /// The longest of any core.
    pub stall_max_ms: u64,
    /// The other nodes, ascending by ID.
    pub peers: Vec<PeerReport>,
    /// Nodes that are not let in.
    pub refused: Vec<RefusedReport>,
    /// The cluster version that groups are about to adopt.
    #[serde(skip)]
    pub version_at_hand: ClusterVersion,
    /// The shard map that the node follows.
    #[serde(skip)]
    pub map: Arc<ShardMap>,
    /// Where that map has the keys, and why.
    pub keys: KeysReport,
    /// The shard master's last answer to its state.
    #[serde(skip)]
    pub outlook: Option<Arc<Outlook>>,
    /// The cluster is new, and its next map will gather the slots.
    #[serde(skip)]
    pub awaits_gathering: bool,
    /// It sends Redis clients to the leaders, and so needs their addresses.
    #[serde(skip)]
    pub redirects_redis: bool,
    /// Passwords and certificates.
    pub security: SecurityReport,
    /// All cores, in order.
    pub cores: Vec<CoreReport>,
}

/// The state of a core.
#[derive(Debug, Default, Serialize)]
pub struct CoreReport {
    /// What its reactor says.
    #[serde(flatten)]
    pub status: CoreStatus,
    /// `io_uring` or `epoll`.
    pub io_backend: &'static str,
    /// Calls that waited, moved bytes or woke another core, since the start.
    pub system_calls: u64,
    /// Sockets of any kind.
    pub connections: usize,
    /// Bytes of clients' incomplete frames, and of replies that clients have not taken.
    pub client_buffers_bytes: usize,
    /// Their limit; past it the client that holds most is closed.
    pub client_buffers_max: usize,
    /// Bytes in the buffers of links to and from other nodes.
    pub link_buffers_bytes: usize,
    /// Gaps of more than a second between two ticks.
    pub stalls: u64,
    /// The longest gap.
    pub stall_max_ms: u64,
    /// What only metrics, health rules and the page use.
    #[serde(skip)]
    pub meters: CoreMeters,
}

/// The part of a core's report that is not in `/status`.
#[derive(Debug, Default)]
pub struct CoreMeters {
    /// CPU time of its thread, without polling for work.
    pub busy: Micros,
    /// Time spent polling for work.
    pub polled: Micros,
    /// Time in which its thread waited for a CPU.
    pub queued: Micros,
    /// How its commands are distributed over slots.
    pub locality: Locality,
    /// Messages sent to other cores.
    pub letters: u64,
    /// How long log writes took.
    pub log_writes: Histogram,
    /// The age of the oldest log write in flight, or zero.
    pub oldest_log_write: Micros,
    /// Clients that were closed because their buffers were too large.
    pub dropped_clients: u64,
    /// Connections closed for malformed frames or a refused handshake.
    pub protocol_errors: u64,
    /// Its share of the counters in the node's [`SecurityReport`].
    pub refusals: SecurityReport,
    /// Commands of native clients.
    pub native: NativeCounts,
    /// Commands of Redis clients.
    pub redis: sunstar_resp::Totals,
    /// Its gateway's work across groups.
    pub cross: sunstar_resp::CrossTotals,
    /// Connected Redis clients.
    pub redis_clients: usize,
    /// The nodes that are up, and do not answer its gateway at their client addresses.
    pub unanswering: Vec<NodeId>,
    /// The groups that it leads.
    pub led: Vec<GroupMembers>,
    /// The slots that these are still to receive or to give up.
    pub in_transit: Vec<SlotRun>,
    /// Their bytes and commands; only in the reports that the sampler asks for.
    pub usage: CoreUsage,
}

/// Another node, as this one sees it.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct PeerReport {
    /// The other node.
    pub node: NodeId,
    /// Whether it is reachable.
    pub up: bool,
    /// If not, it is only presumed to be up.
    pub watched: bool,
    /// The ID of its data directory.
    pub incarnation: Incarnation,
    /// How far its clock is ahead of this node's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock: Option<ClockOffset>,
    /// How long its last answer to a ping took.
    #[serde(skip)]
    pub round_trip: Option<Micros>,
    /// If it is down: for how many seconds.
    #[serde(skip)]
    pub down_s: u64,
    /// How often it went down.
    #[serde(skip)]
    pub losses: u64,
    /// The newest cluster version that it supports, if it is up and has said so.
    #[serde(skip)]
    pub knows: Option<u8>,
    /// Whether it had an address for Redis clients when it was last reached.
    #[serde(skip)]
    pub serves_redis: bool,
}

/// A node that is not let in, since another incarnation of it is known.
#[derive(Debug, Serialize)]
pub struct RefusedReport {
    /// The refused node.
    pub node: NodeId,
    /// The incarnation that tries to connect.
    pub incarnation: Incarnation,
    /// The command that admits it.
    pub remedy: String,
}

/// The state of a node's passwords and certificates.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct SecurityReport {
    /// The node listens beyond loopback and requires no password.
    pub open: bool,
    /// When its certificate expires, in Unix seconds.
    pub certificate_expires_at: Option<u64>,
    /// Attempts to authenticate with wrong credentials.
    pub failed_logins: u64,
    /// Commands refused for lack of permission.
    pub denied_commands: u64,
    /// TLS handshakes that failed, and plain connections that were refused.
    pub failed_handshakes: u64,
}

impl NodeReport {
    pub(crate) fn replicas(&self) -> impl Iterator<Item = &GroupStatus> {
        self.cores.iter().flat_map(|core| &core.status.groups)
    }

    /// The replicas here, but for the leaderless ones of groups that hold no slots.
    pub(crate) fn needed_replicas(&self) -> impl Iterator<Item = &GroupStatus> {
        let is_up = |node| node == self.node || self.peer(node).is_some_and(|it| it.up);
        needed_replicas(&self.map, self.replicas().collect(), &is_up).into_iter()
    }

    /// The groups that this node leads, each with its replica here.
    pub(crate) fn led(&self) -> impl Iterator<Item = (&GroupMembers, &GroupStatus)> {
        let led = self.cores.iter().flat_map(|core| &core.meters.led);
        led.filter_map(|members| Some((members, self.replica(members.group)?)))
    }

    pub(crate) fn replica(&self, group: GroupId) -> Option<&GroupStatus> {
        let home = ShardMap::home_core(group, self.smp);
        let groups = &self.cores.get(usize::from(home.0))?.status.groups;
        groups.binary_search_by_key(&group, |it| it.group).ok().map(|at| &groups[at])
    }

    pub(crate) fn peer(&self, node: NodeId) -> Option<&PeerReport> {
        self.peers.binary_search_by_key(&node, |it| it.node).ok().map(|at| &self.peers[at])
    }

    pub(crate) fn sum(&self, figure: impl Fn(&CoreReport) -> u64) -> u64 {
        self.cores.iter().map(figure).sum()
    }

    /// The lowest cluster version among the replicas here. Additional lanes have no state, and so no version.
    pub(crate) fn cluster_version(&self) -> Option<u8> {
        self.needed_replicas().filter(|it| it.group.lane() == 0).map(|it| it.version).min()
    }
}
