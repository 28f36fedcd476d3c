//! What a node is started with.

use std::net::SocketAddr;
use std::path::PathBuf;

use sunstar_admin::Archiver;
use sunstar_base::{ClusterId, ClusterVersion, Micros, NodeId};
use sunstar_peering::{FirstLanes, Founding};
use sunstar_placement::{Choices, NodeInfo, ShardMap};

use super::exporting::Exporter;
use super::reloading::Reloader;
use super::security::Security;

/// What a node is started with. Command line and files are the `server` module's concern.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct NodeConfig {
    /// This node.
    pub node: NodeId,
    /// The cluster that the node belongs to; never zero.
    pub cluster: ClusterId,
    /// Set for one of the cluster's first nodes. If its data directory is empty, it finds out `cluster`, `groups` and
    /// `shard_map` as it starts.
    pub founding: Option<Founding>,
    /// With `founding`: the lanes with which its cluster may have begun.
    pub first_lanes: FirstLanes,
    /// The directory of all durable data; formatted at the first start.
    pub data_dir: PathBuf,
    /// Where clients connect.
    pub client_addr: SocketAddr,
    /// Where other nodes connect.
    pub peer_addr: SocketAddr,
    /// Where administrators connect, if anywhere.
    pub admin_addr: Option<SocketAddr>,
    /// Cores: one thread with one reactor each.
    pub smp: usize,
    /// The CPUs to pin cores to, in order of cores; when `overprovisioned`, those that all threads share.
    pub cpuset: Vec<usize>,
    /// How many CPUs the process may keep busy, if its control groups limit that.
    pub cpu_quota: Option<usize>,
    /// Share the CPUs with others: no pinning, no busy polling.
    pub overprovisioned: bool,
    /// Bytes of state the node may hold, divided evenly among its cores.
    pub memory: u64,
    /// The shard map of the first start, or of the time when the node joined. A newer map in the
    /// data directory takes its place.
    pub shard_map: ShardMap,
    /// Groups of the cluster at its first start; 0 if the node joined later.
    pub groups: u32,
    /// Whether this node lets the cluster gather and spread its slots by itself.
    pub auto_placement: bool,
    /// Whether a cluster that this node founds evens out bytes and load.
    pub balances: bool,
    /// The size beyond which the cluster splits a group, if the operator has chosen one.
    pub group_bytes_max: Option<u64>,
    /// The node's zone: the nodes that may fail together with it. Empty if unknown.
    pub zone: String,
    /// The node's flags for the cluster's placement policy.
    pub policy: Choices,
    /// The highest version that the cluster is to go by.
    pub version_max: ClusterVersion,
    /// How long a follower waits for its leader.
    pub election_timeout: Micros,
    /// How often a leader with something in flight sends a heartbeat.
    pub heartbeat_interval: Micros,
    /// How far clocks are trusted for reads under leases; 0: no leases.
    pub lease_drift_percent: u64,
    /// Bytes of one log segment.
    pub segment_bytes: u64,
    /// Whether new segments are filled with zeros, and not only allocated.
    pub zeroes_segments: bool,
    /// How long a core polls after work before it sleeps, µs; 0 sleeps at once, as does `overprovisioned`.
    pub idle_poll_time_us: u64,
    /// Which of the kernel's interfaces the node does its I/O by.
    pub io_backend: IoBackend,
    /// Which features of `io_uring` the cores use.
    pub reactor_backend: ReactorBackend,
    /// Has no effect; the setting is still accepted.
    pub task_quota_ms: u64,
    /// The length in ms above which a turn is logged; 0 for never.
    pub blocked_reactor_notify_ms: u64,
    /// The listeners and settings for Redis clients, if the node serves them.
    pub resp: Option<RespConfig>,
    /// The passwords and certificates that the node starts with.
    pub security: Security,
    /// Supplies later versions of `security`.
    pub reloader: Reloader,
    /// Makes the RDB file for `SYNC`.
    pub exporter: Option<Exporter>,
    /// Takes scheduled backups.
    pub archiver: Option<Archiver>,
    /// Bytes per second of a scheduled backup, or 0 for no limit. The default grows with the cluster.
    pub backup_rate: Option<u64>,
}

/// Which of the kernel's interfaces a node does its I/O by. Files and durability are the same on both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IoBackend {
    /// `io_uring` where the machine allows it, and otherwise `epoll`.
    Auto,
    /// `io_uring`, or the node does not start.
    IoUring,
    /// `epoll`, and threads for the log. The node makes no call of `io_uring`.
    Epoll,
}

/// Which features of `io_uring` the cores use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReactorBackend {
    /// One ring per core, with every feature that the kernel offers.
    IoUring,
    /// One ring per core, with the features of Linux 5.11 only.
    IoUringBasic,
}

/// A node's listeners and settings for Redis clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RespConfig {
    /// The listeners that other nodes are told of. This or `plain_listeners` has at least one.
    pub listeners: Vec<RespAddress>,
    /// Whether `listeners` serve every slot, whichever node leads its group.
    pub forward: bool,
    /// Further listeners, which always serve every slot. Only Sentinel sends clients to them.
    pub plain_listeners: Vec<RespAddress>,
    /// What becomes of work on keys of several groups.
    pub cross_group: CrossGroup,
    /// Whether pipelined commands keep their order only within a slot.
    pub unordered_pipelines: bool,
    /// Bytes of an argument, at most (`proto-max-bulk-len`).
    pub argument_max: u64,
    /// Bytes of a command, a transaction or a waiting pipeline, at most (`client-query-buffer-limit`).
    pub command_max: u64,
}

/// What a node that forwards does with work on keys of several groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum CrossGroup {
    /// The work is atomic. Before cluster version 4 it is split.
    #[default]
    Atomic,
    /// The work is done slot by slot, if that leaves its commands their meaning.
    Split,
    /// The work is refused.
    Refuse,
}

/// An address at which a node listens for Redis clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RespAddress {
    /// Where the node listens.
    pub addr: SocketAddr,
    /// The `host:port` to which other nodes redirect the clients of their own listener with the
    /// same position in the list.
    pub advertised: String,
}

impl RespConfig {
    /// Every listener, and whether it forwards.
    pub(super) fn all_listeners(&self) -> impl Iterator<Item = (&RespAddress, bool)> {
        let plain = self.plain_listeners.iter().map(|listener| (listener, true));
        self.listeners.iter().map(|listener| (listener, self.forward)).chain(plain)
    }

    /// Whether some listener answers `MOVED`.
    pub(super) fn redirects(&self) -> bool {
        self.all_listeners().any(|(_, forwards)| !forwards)
    }

    /// The addresses to which other nodes redirect cluster clients, one for each listener,
    /// separated by commas.
    pub(super) fn advertised(&self) -> Option<String> {
        addresses_of(self.listeners.iter())
    }

    /// The addresses to which Sentinel sends clients: those of the listeners that forward,
    /// separated by commas.
    pub(super) fn advertised_plain(&self) -> Option<String> {
        addresses_of(
            self.all_listeners().filter(|(_, forwards)| *forwards).map(|(listener, _)| listener),
        )
    }
}

fn addresses_of<'a>(listeners: impl Iterator<Item = &'a RespAddress>) -> Option<String> {
    let addresses: Vec<&str> = listeners.map(|listener| listener.advertised.as_str()).collect();
    (!addresses.is_empty()).then(|| addresses.join(","))
}

/// A single node for tests. These are not the program's defaults: its table of settings overwrites them.
impl Default for NodeConfig {
    fn default() -> Self {
        let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
        let node = NodeInfo {
            id: NodeId(1),
            client_address: "127.0.0.1:1".to_owned(),
            peer_address: "127.0.0.1:2".to_owned(),
        };
        Self {
            node: node.id,
            cluster: ClusterId(7),
            founding: None,
            first_lanes: FirstLanes::default(),
            data_dir: PathBuf::new(),
            client_addr: any_port,
            peer_addr: any_port,
            admin_addr: None,
            smp: 2,
            cpuset: Vec::new(),
            cpu_quota: None,
            overprovisioned: true,
            memory: 1 << 30,
            shard_map: ShardMap::initial(vec![node], 2).expect("one node, two groups"),
            groups: 2,
            auto_placement: false,
            balances: false,
            group_bytes_max: None,
            zone: String::new(),
            policy: Choices::default(),
            version_max: ClusterVersion::NEWEST,
            election_timeout: Micros::from_secs(1),
            heartbeat_interval: Micros::from_millis(100),
            lease_drift_percent: 0,
            segment_bytes: 64 << 20,
            idle_poll_time_us: 0,
            zeroes_segments: true,
            io_backend: IoBackend::Auto,
            reactor_backend: ReactorBackend::IoUring,
            task_quota_ms: 10,
            blocked_reactor_notify_ms: 0,
            resp: None,
            security: Security::default(),
            reloader: Reloader::default(),
            exporter: None,
            archiver: None,
            backup_rate: None,
        }
    }
}

impl NodeConfig {
    /// Whether a cluster that this node founds gathers its slots: its Redis clients may use any keys together.
    pub(super) fn gathers(&self) -> bool {
        self.auto_placement
            && self
                .resp
                .as_ref()
                .is_some_and(|resp| resp.all_listeners().any(|(_, forwards)| forwards))
    }

    /// The number of cores, as the type of a core's ID.
    ///
    /// # Panics
    /// If there are more cores than preflight lets pass.
    pub(super) fn cores(&self) -> u16 {
        u16::try_from(self.smp).expect("preflight limits the number of cores")
    }

    /// The node's memory divided by its cores, which bounds each core's buffers.
    pub(super) fn core_memory(&self) -> u64 {
        self.memory / u64::from(self.cores())
    }
}
