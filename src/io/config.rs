//! A node's startup configuration.

use std::net::SocketAddr;
use std::path::PathBuf;

use sunstar_acl::{Acl, PeerSecrets};
use sunstar_admin::OpenStoresFn;
use sunstar_base::{ClusterId, ClusterVersion, CoreId, Micros, NodeId};
use sunstar_peering::RespAddresses;
use sunstar_peering::{FoundingConfig, PossibleLaneCounts};
use sunstar_placement::{NodeInfo, PolicyOverrides, ShardMap};

use super::rdb_export::Exporter;
use super::reloader::Reloader;
use super::security::Security;

/// A node's startup configuration. The `server` module builds it from flags and files.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct NodeConfig {
    /// This node's ID.
    pub node: NodeId,
    /// The cluster that the node belongs to; never zero.
    pub cluster: ClusterId,
    /// The bootstrap settings, if this is one of the cluster's initial nodes. With an empty data directory, the node
    /// determines `cluster`, `initial_groups` and `shard_map` during startup.
    pub bootstrap_settings: Option<FoundingConfig>,
    /// The numbers of lanes (parallel Raft logs per group) that bootstrap may have used. Used with `bootstrap_settings`.
    pub possible_lane_counts: PossibleLaneCounts,
    /// The directory of all durable data; formatted at the first start.
    pub data_dir: PathBuf,
    /// The listen address for native clients.
    pub client_addr: SocketAddr,
    /// The listen address for other nodes.
    pub peer_addr: SocketAddr,
    /// The addresses at which this node is reached, if its settings overrule the shard map.
    pub advertised: Option<NodeInfo>,
    /// The listen address of the administration port, if enabled.
    pub admin_addr: Option<SocketAddr>,
    /// The number of cores. Each is one thread with one reactor.
    pub smp: usize,
    /// The CPUs from which each core gets one. With `overprovisioned`, all threads share them.
    pub cpuset: Vec<usize>,
    /// How many CPUs the process may keep busy, if its control groups limit that.
    pub cpu_quota: Option<usize>,
    /// Whether the CPUs are shared with other processes, which disables pinning and busy polling.
    pub overprovisioned: bool,
    /// The memory limit in bytes for the node's state machines, divided evenly among its cores.
    pub memory_bytes: u64,
    /// The shard map from bootstrap or from joining. A newer map in the data directory overrides it.
    pub shard_map: ShardMap,
    /// The cluster's initial number of groups; 0 if the node joined later.
    pub initial_groups: u32,
    /// Whether this node lets the cluster move slots between groups automatically.
    pub auto_placement: bool,
    /// Whether a cluster bootstrapped by this node automatically rebalances itself by data size and load.
    pub auto_balance: bool,
    /// The size beyond which the cluster splits a group, if the operator has chosen one.
    pub group_bytes_max: Option<u64>,
    /// The node's zone: the nodes that may fail together with it. Empty if unknown.
    pub zone: String,
    /// The command-line flags that this node was given for the cluster's placement policy.
    pub policy_overrides: PolicyOverrides,
    /// The highest cluster version that may be activated.
    pub cluster_version_max: ClusterVersion,
    /// Whether the node joins a cluster whose peers prove no secret, because it is open or of an earlier version.
    pub joins_without_proofs: bool,
    /// How long a follower waits for its leader.
    pub election_timeout: Micros,
    /// The interval between a leader's heartbeats while it has work in flight.
    pub heartbeat_interval: Micros,
    /// The clock drift that lease reads tolerate, in percent; 0 disables leases, unless they have a length.
    pub lease_drift_percent: u64,
    /// The length of short leases; 0 for none.
    pub lease_length: Micros,
    /// The size of a log segment in bytes.
    pub segment_bytes: u64,
    /// Whether new segments are filled with zeros, and not only allocated.
    pub zeroes_segments: bool,
    /// The µs that an idle core busy-polls before it sleeps. With 0, or with `overprovisioned`, it does not poll.
    pub idle_poll_time_us: u64,
    /// The kernel interface used for I/O.
    pub io_backend: IoBackend,
    /// Which features of `io_uring` the cores use.
    pub reactor_backend: ReactorBackend,
    /// Event-loop turns longer than this many milliseconds are logged; 0 disables that.
    pub blocked_reactor_notify_ms: u64,
    /// The listeners and settings for Redis clients, if the node serves them.
    pub resp: Option<RespConfig>,
    /// The passwords and certificates that the node starts with.
    pub security: Security,
    /// Reloads the passwords and certificates while the node runs.
    pub reloader: Reloader,
    /// The function that creates the RDB file for `SYNC`.
    pub rdb_exporter: Option<Exporter>,
    /// Whether those files are made in the data directory, because the temporary one is in memory or missing.
    pub exports_in_data_dir: bool,
    /// Takes scheduled backups.
    pub open_backup_stores: Option<OpenStoresFn>,
    /// Bytes per second of a scheduled backup, or 0 for no limit. The default grows with the cluster.
    pub backup_rate: Option<u64>,
    /// The file with the keys of scheduled backups.
    pub backup_key_file: Option<PathBuf>,
}

/// The kernel interface used for I/O. File formats and durability do not depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IoBackend {
    /// `io_uring` where the machine allows it, and otherwise `epoll`.
    Auto,
    /// Requires `io_uring`; the node fails to start without it.
    IoUring,
    /// `epoll`, with threads for log I/O. The node makes no `io_uring` system calls.
    Epoll,
    /// Like `IoUring`, with only the features of Linux 5.11.
    IoUringBasic,
    /// A glommio executor on each core; the node fails to start without it.
    Glommio,
    /// glommio where the machine allows it, and otherwise like `Auto`.
    PreferGlommio,
}

impl IoBackend {
    pub(crate) const fn is_glommio(self) -> bool {
        matches!(self, Self::Glommio | Self::PreferGlommio)
    }

    pub(crate) const fn may_fall_back(self) -> bool {
        matches!(self, Self::Auto | Self::PreferGlommio)
    }
}

/// Which features of `io_uring` the cores use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReactorBackend {
    /// One ring per core, with every feature that the kernel offers.
    IoUring,
    /// One `io_uring` per core, restricted to the features of Linux 5.11.
    IoUringBasic,
}

/// A node's listeners and settings for Redis clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RespConfig {
    /// The listeners advertised to other nodes. May be empty only if `proxy_listeners` is not.
    pub listeners: Vec<RespAddress>,
    /// Whether `listeners` forward commands for other nodes' slots, instead of redirecting the client.
    pub forwards_commands: bool,
    /// Whether `listeners` are those of core 0, and each further core listens at the next ports.
    pub has_core_ports: bool,
    /// Extra listeners that always forward commands. They are advertised only in Sentinel replies.
    pub proxy_listeners: Vec<RespAddress>,
    /// How commands whose keys span several groups are handled.
    pub cross_group: CrossGroupMode,
    /// Whether pipelined commands keep their order only within a slot.
    pub unordered_pipelines: bool,
    /// The maximum size of an argument in bytes (`proto-max-bulk-len`).
    pub argument_bytes_max: u64,
    /// The maximum bytes of a command, transaction or queued pipeline (`client-query-buffer-limit`).
    pub command_bytes_max: u64,
}

/// How a forwarding node handles commands whose keys span several groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum CrossGroupMode {
    /// A command on keys of several groups runs atomically.
    #[default]
    Atomic,
    /// Cross-group commands run slot by slot, if that preserves their semantics.
    Split,
    /// Cross-group commands are rejected.
    Refuse,
}

/// An address at which a node listens for Redis clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RespAddress {
    /// The address to bind.
    pub addr: SocketAddr,
    /// The `host:port` used in redirects. Other nodes send it to the clients of their listener with the same index.
    pub advertised: String,
}

impl RespConfig {
    /// Returns every Redis listener, and whether it forwards commands instead of redirecting.
    pub(super) fn all_listeners(&self) -> impl Iterator<Item = (&RespAddress, bool)> {
        let plain = self.proxy_listeners.iter().map(|listener| (listener, true));
        self.listeners.iter().map(|listener| (listener, self.forwards_commands)).chain(plain)
    }

    /// Whether some listener answers `MOVED`.
    pub(super) fn redirects_clients(&self) -> bool {
        self.all_listeners().any(|(_, forwards)| !forwards)
    }

    /// Returns the addresses that other nodes give to cluster clients, and in Sentinel's replies.
    pub(super) fn advertised_addresses(&self) -> RespAddresses {
        let forwarding = self.all_listeners().filter(|(_, forwards)| *forwards);
        RespAddresses {
            cluster: comma_separated(self.listeners.iter()),
            plain: comma_separated(forwarding.map(|(listener, _)| listener)),
            has_core_ports: self.has_core_ports,
        }
    }

    /// Returns the core whose ports `core` listens at: its own, or those of core 0, which all then share.
    pub(super) const fn port_core(&self, core: CoreId) -> CoreId {
        if self.has_core_ports { core } else { CoreId(0) }
    }

    /// Returns the addresses of `listeners` on `core`.
    pub(super) fn addresses_on_core(&self, core: CoreId) -> impl Iterator<Item = SocketAddr> {
        self.listeners.iter().map(move |&RespAddress { mut addr, .. }| {
            addr.set_port(addr.port() + self.port_core(core).0);
            addr
        })
    }
}

pub(super) fn node_info(id: u64, client: &str, peer: &str) -> NodeInfo {
    NodeInfo { id: NodeId(id), client_address: client.into(), peer_address: peer.into() }
}

fn comma_separated<'a>(listeners: impl Iterator<Item = &'a RespAddress>) -> Option<String> {
    let addresses: Vec<&str> = listeners.map(|listener| listener.advertised.as_str()).collect();
    (!addresses.is_empty()).then(|| addresses.join(","))
}

/// A single-node configuration for tests. The program's defaults are in its settings table.
impl Default for NodeConfig {
    fn default() -> Self {
        let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
        let node = node_info(1, "127.0.0.1:1", "127.0.0.1:2");
        Self {
            node: node.id,
            cluster: ClusterId(7),
            bootstrap_settings: None,
            possible_lane_counts: PossibleLaneCounts::default(),
            data_dir: PathBuf::new(),
            client_addr: any_port,
            peer_addr: any_port,
            advertised: None,
            admin_addr: None,
            smp: 2,
            cpuset: Vec::new(),
            cpu_quota: None,
            overprovisioned: true,
            memory_bytes: 1 << 30,
            shard_map: ShardMap::initial(vec![node], 2).expect("one node, two groups"),
            initial_groups: 2,
            auto_placement: false,
            auto_balance: false,
            group_bytes_max: None,
            zone: String::new(),
            policy_overrides: PolicyOverrides::default(),
            cluster_version_max: ClusterVersion::NEWEST,
            joins_without_proofs: false,
            election_timeout: Micros::from_secs(1),
            heartbeat_interval: Micros::from_millis(100),
            lease_drift_percent: 0,
            lease_length: Micros(0),
            segment_bytes: 64 << 20,
            idle_poll_time_us: 0,
            zeroes_segments: true,
            io_backend: IoBackend::Auto,
            reactor_backend: ReactorBackend::IoUring,
            blocked_reactor_notify_ms: 0,
            resp: None,
            security: Security::default(),
            reloader: Reloader::default(),
            rdb_exporter: None,
            exports_in_data_dir: false,
            open_backup_stores: None,
            backup_rate: None,
            backup_key_file: None,
        }
    }
}

impl NodeConfig {
    /// Whether a data directory that is made now requires its peers' proofs from the start.
    pub(crate) fn is_born_closed(&self) -> bool {
        self.security.auth_policy.initial_password_hash.is_some()
            && self.cluster_version_max.rules().proves_peers()
            && !self.joins_without_proofs
    }

    /// What the node proves and requires on its peer port, with these settings and users.
    pub(crate) fn peer_secrets(
        &self,
        security: &Security,
        acl: &Acl,
        is_born_closed: bool,
    ) -> PeerSecrets {
        let may_require = is_born_closed && self.cluster_version_max.rules().proves_peers();
        acl.peer_secrets(may_require, security.exposes_peer_port(self.peer_addr))
    }

    /// Returns the addresses at which this node is reached.
    pub(super) fn own_info(&self) -> Option<&NodeInfo> {
        self.advertised.as_ref().or_else(|| self.shard_map.node(self.node))
    }

    /// Whether a cluster founded by this node keeps its slots in few groups. It does if a listener acts as one Redis for several
    /// groups' keys, since its clients may then combine any of them: a plain listener, or the only node's, unless each core has one.
    pub(super) fn keeps_slots_in_few_groups(&self) -> bool {
        let is_only_master = self.shard_map.nodes.len() == 1 && self.smp > 1;
        let acts_as_one = |resp: &RespConfig| {
            resp.all_listeners()
                .any(|(_, forwards)| forwards || is_only_master && !resp.has_core_ports)
        };
        self.auto_placement && self.resp.as_ref().is_some_and(acts_as_one)
    }

    /// Returns the number of cores as a `u16`, like a core ID.
    ///
    /// # Panics
    /// If there are more cores than preflight allows.
    pub(super) fn core_count(&self) -> u16 {
        u16::try_from(self.smp).expect("preflight limits the number of cores")
    }

    /// Returns 0 if the node has no admin port, or the kernel chooses it.
    pub(super) fn admin_port(&self) -> u16 {
        self.admin_addr.map_or(0, |it| it.port())
    }

    /// The node's memory divided by its cores, which bounds each core's buffers.
    pub(super) fn core_memory(&self) -> u64 {
        self.memory_bytes / u64::from(self.core_count())
    }
}
