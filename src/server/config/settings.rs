//! The table of settings. Each row fully defines one setting: its flag, environment variable, file key, help, parsing,
//! errors and line in `config print`.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::types::{
    ADDRESS_LIST, ADMIN_ADDRESS, ARGUMENT_SIZE, BOOLEAN, BYTE_SIZE, CLUSTER_VERSION,
    COMMAND_ID_LIST, COMMAND_SIZE, CPU_LIST, CROSS_GROUP_MODE, EnumSettingType, GROUP_BYTE_SIZE,
    INITIAL_STATE, IO_BACKEND, IntRange, LISTEN_ADDRESS, LISTEN_ADDRESS_OR_NONE, LISTEN_ADDRESSES,
    LOG_FILTER, MEMORY_SIZE, Millis, NODE_ID, NODE_LIST, Optional, OrDefault, PATH,
    PEER_AND_CLIENT_ADDRESSES, PLAIN_TEXT, PORT_KIND_LIST, PreferredBackend, REACTOR_BACKEND,
    REPLICA_COUNT, SECONDS, SEGMENT_SIZE, SettingType, TLS_MODE, TomlType, ZONE_NAME, ZONE_OR_ANY,
};
use crate::base::limits::CORES_MAX;
use crate::base::{GroupId, SLOT_COUNT};
use crate::io::{InitialState, LoggedCommandId, NodeConfig, RespConfig, Security, TlsMode};
use crate::placement::NodeInfo;

/// The values of all settings. Where possible, they are stored directly in the struct that their consumer takes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    /// The node's configuration, with its cluster, Redis listeners and security not yet filled in.
    pub(crate) node: NodeConfig,
    /// The Redis gateway's configuration, with its listeners not yet filled in.
    pub(crate) resp_config: RespConfig,
    /// Security settings without the certificate and password. Those files are read later, so that an expired
    /// certificate blocks neither `config print` nor `recover-quorum`.
    pub(super) security: Security,
    pub(crate) resp_addr: Vec<SocketAddr>,
    pub(crate) resp_plain_addr: Vec<SocketAddr>,
    pub(super) resp_advertised: Vec<String>,
    pub(super) resp_plain_advertised: Vec<String>,
    pub(super) initial_nodes: Vec<NodeInfo>,
    pub(super) initial_state: InitialState,
    pub(super) join_address: Option<String>,
    pub(super) advertised_addresses: Option<(String, String)>,
    pub(crate) cluster_name: String,
    pub(crate) group_count: Option<u32>,
    pub(crate) lane_count: Option<u16>,
    pub(super) preferred_backend: PreferredBackend,
    pub(crate) skip_commands: Vec<LoggedCommandId>,
    pub(crate) password_file: Option<PathBuf>,
    pub(super) tls_cert_file: Option<PathBuf>,
    pub(super) tls_key_file: Option<PathBuf>,
    pub(super) tls_peer_cert_file: Option<PathBuf>,
    pub(super) tls_peer_key_file: Option<PathBuf>,
    pub(crate) tls_lenient_peers: bool,
    pub(super) tls_ca_file: Option<PathBuf>,
    pub(super) tls_client_ca_file: Option<PathBuf>,
    pub(super) tls_mode: Option<TlsMode>,
    pub(crate) log_level: String,
    pub(crate) logs_json: bool,
}

/// One setting of a node.
#[non_exhaustive]
pub struct Setting {
    /// The name used in the configuration file and in messages, as `section.key`.
    pub name: &'static str,
    /// The command-line flag, without the leading dashes.
    pub flag: &'static str,
    /// The name shown for the value in `--help`.
    pub(super) help_value_name: &'static str,
    pub(super) field: &'static dyn ErasedSettingField,
    /// The default, as a user would write it. If empty, the help text describes the default.
    pub default: &'static str,
    /// Whether a reload applies a change to this setting. Changes to other settings are only reported.
    pub(crate) is_reloadable: bool,
    /// The help text, in one or two sentences.
    pub(super) help: &'static str,
}

/// The names of a [`Setting`] that is being defined.
struct SettingNames {
    name: &'static str,
    flag: &'static str,
    help_value_name: &'static str,
}

/// Begins a row of [`SETTINGS`] with the setting's file key, its flag, and the name of its value in `--help`.
const fn setting(name: &'static str, flag: &'static str, value: &'static str) -> SettingNames {
    SettingNames { name, flag, help_value_name: value }
}

impl SettingNames {
    /// Defines the setting that `field` parses and stores. It has no default value yet and is not reloadable.
    const fn field(self, field: &'static dyn ErasedSettingField) -> Setting {
        let Self { name, flag, help_value_name } = self;
        Setting { name, flag, help_value_name, field, default: "", is_reloadable: false, help: "" }
    }
}

impl Setting {
    const fn with_default(self, default: &'static str) -> Self {
        Self { default, ..self }
    }

    const fn reloadable(self) -> Self {
        Self { is_reloadable: true, ..self }
    }

    const fn help(self, help: &'static str) -> Self {
        Self { help, ..self }
    }

    pub(crate) fn section(&self) -> &'static str {
        self.name.split_once('.').expect("section.key").0
    }

    pub(super) fn key(&self) -> &'static str {
        self.name.split_once('.').expect("section.key").1
    }

    pub(crate) fn env_variable(&self) -> String {
        format!("SUNSTAR_{}_{}", self.section(), self.key()).to_ascii_uppercase()
    }
}

pub(super) trait ErasedSettingField: Sync {
    fn kind(&self) -> TomlType;
    fn set(&self, settings: &mut Settings, text: &str) -> Result<(), String>;
    /// Formats the value, or returns "" if unset. Takes `&mut` only because each field has a single, mutable accessor.
    fn print(&self, settings: &mut Settings) -> String;
}

/// A setting's parser, and an accessor for the field that stores its value.
struct SettingField<P, T>(P, fn(&mut Settings) -> &mut T);

impl<P: SettingType<T> + Sync, T> ErasedSettingField for SettingField<P, T> {
    fn kind(&self) -> TomlType {
        self.0.kind()
    }

    fn set(&self, settings: &mut Settings, text: &str) -> Result<(), String> {
        self.0.parse(text).map(|value| *self.1(settings) = value)
    }

    fn print(&self, settings: &mut Settings) -> String {
        self.0.print(self.1(settings))
    }
}

pub(super) fn setting_index(name: &str) -> Option<usize> {
    SETTINGS.iter().position(|setting| setting.name == name)
}

/// All settings, in the order in which they are shown.
pub static SETTINGS: &[Setting] = &[
    setting("node.id", "node-id", "ID")
        .field(&SettingField(NODE_ID, |it| &mut it.node.node))
        .with_default("n1")
        .help("This node's permanent identifier: n1, n2, …"),
    setting("node.zone", "zone", "NAME")
        .field(&SettingField(OrDefault(ZONE_NAME), |it| &mut it.node.zone))
        .help(
            "The rack or availability zone that may fail together with this node. The replicas of \
             each group are spread over zones once all nodes have one",
        ),
    setting("node.data_dir", "data-dir", "DIR")
        .field(&SettingField(PATH, |it| &mut it.node.data_dir))
        .with_default("sunstar-data")
        .help(
            "Directory for the log and snapshots, created on first start. It must lie on a disk, \
             best with ext4 or xfs",
        ),
    setting("network.client_addr", "client-addr", "IP:PORT")
        .field(&SettingField(LISTEN_ADDRESS, |it| &mut it.node.client_addr))
        .with_default("127.0.0.1:7400")
        .help("Listen address for native clients"),
    setting("network.peer_addr", "peer-addr", "IP:PORT")
        .field(&SettingField(LISTEN_ADDRESS, |it| &mut it.node.peer_addr))
        .with_default("127.0.0.1:7401")
        .help("Listen address for the other nodes"),
    setting("network.admin_addr", "admin-addr", "IP:PORT")
        .field(&SettingField(LISTEN_ADDRESS_OR_NONE, |it| &mut it.node.admin_addr))
        .with_default("127.0.0.1:7402")
        .help(
            "Listen address for `sunstar ctl` and HTTP (/livez, /readyz, /health, /status); \
             `none` disables it",
        ),
    setting("resp.plain_addr", "resp-plain-addr", "IP:PORT,…")
        .field(&SettingField(LISTEN_ADDRESSES, |it| &mut it.resp_plain_addr))
        .with_default("none")
        .help(
            "Listen addresses for Redis clients that expect a single server, such as \
             127.0.0.1:6379. The node serves every key there, and never answers MOVED",
        ),
    setting("resp.advertised_plain_addr", "advertise-resp-plain-addr", "HOST:PORT,…")
        .field(&SettingField(OrDefault(ADDRESS_LIST), |it| &mut it.resp_plain_advertised))
        .help(
            "Addresses that clients of Sentinel are given for this node, one per \
             --resp-plain-addr. Default: as for --advertise-resp-addr",
        ),
    setting("resp.addr", "resp-addr", "IP:PORT,…")
        .field(&SettingField(LISTEN_ADDRESSES, |it| &mut it.resp_addr))
        .with_default("none")
        .help(
            "Listen addresses for Redis clients in cluster mode; `none` disables them. Clients of \
             a node's second address are redirected to the other nodes' second addresses, and so \
             on",
        ),
    setting("resp.advertised_addr", "advertise-resp-addr", "HOST:PORT,…")
        .field(&SettingField(OrDefault(ADDRESS_LIST), |it| &mut it.resp_advertised))
        .help(
            "Addresses that Redis clients are given for this node, one per --resp-addr. Default: \
             the listen address, with a wildcard IP replaced by the host of the node's client \
             address",
        ),
    setting("resp.core_ports", "resp-core-ports", "BOOL")
        .field(&SettingField(BOOLEAN, |it| &mut it.resp_config.has_core_ports))
        .with_default("false")
        .help(
            "Give each core a port of its own, counting up from that of --resp-addr, and list it \
             as a node of Redis Cluster. Cluster clients then reach each key's core themselves",
        ),
    setting("resp.forward", "resp-forward", "BOOL")
        .field(&SettingField(BOOLEAN, |it| &mut it.resp_config.forwards_commands))
        .with_default("false")
        .help(
            "Make --resp-addr behave like --resp-plain-addr: forward commands to the slot's \
             leader instead of answering MOVED",
        ),
    setting("resp.cross_group", "resp-cross-group", "POLICY")
        .field(&SettingField(CROSS_GROUP_MODE, |it| &mut it.resp_config.cross_group))
        .with_default("atomic")
        .help(
            "For forwarded transactions and commands on keys of several groups: atomic runs them \
             as Redis does, split slot by slot, refuse answers \
             CROSSSLOT. Within one group they are atomic",
        ),
    setting("resp.unordered_pipelines", "resp-unordered-pipelines", "BOOL")
        .field(&SettingField(BOOLEAN, |it| &mut it.resp_config.unordered_pipelines))
        .with_default("false")
        .help(
            "Keep the order of pipelined Redis commands only within a slot, as Redis Cluster \
             does. That saves pipelines over several groups a round",
        ),
    setting("resp.proto_max_bulk_len", "proto-max-bulk-len", "SIZE")
        .field(&SettingField(ARGUMENT_SIZE, |it| &mut it.resp_config.argument_bytes_max))
        .with_default("512MiB")
        .help("Longest argument of a Redis command, from 1MiB to 512MiB"),
    setting("resp.client_query_buffer_limit", "client-query-buffer-limit", "SIZE")
        .field(&SettingField(COMMAND_SIZE, |it| &mut it.resp_config.command_bytes_max))
        .with_default("1GiB")
        .help(
            "Longest Redis command or transaction, and most of a pipeline that is kept for a \
             client that does not read yet, from 1MiB to 1GiB",
        ),
    setting("cluster.initial_nodes", "initial-nodes", "n1=PEER/CLIENT,…")
        .field(&SettingField(OrDefault(NODE_LIST), |it| &mut it.initial_nodes))
        .help(
            "The nodes of a new cluster, the same list on every node: n1=host:7401/host:7400,n2=… \
             (peer address, then client address, as others reach them). Default: a single-node \
             cluster",
        ),
    setting("cluster.initial_state", "initial-cluster-state", "STATE")
        .field(&SettingField(INITIAL_STATE, |it| &mut it.initial_state))
        .with_default("auto")
        .help(
            "What a node with an empty data directory assumes. auto: it listens for former peers, \
             and then founds a cluster. new: it does not listen. existing: it never founds one; \
             set this once the cluster runs",
        ),
    setting("cluster.join", "join", "HOST:PORT")
        .field(&SettingField(Optional(ADMIN_ADDRESS), |it| &mut it.join_address))
        .help(
            "Join a running cluster through the admin address of one of its nodes. The flag may \
             stay set on restarts",
        ),
    setting("cluster.join_as", "join-as", "PEER/CLIENT")
        .field(&SettingField(Optional(PEER_AND_CLIENT_ADDRESSES), |it| {
            &mut it.advertised_addresses
        }))
        .help(
            "Peer and client address that this node advertises, as host:7401/host:7400. \
             Default: its entry in --initial-nodes, or its listen addresses",
        ),
    setting("cluster.name", "cluster-name", "NAME")
        .field(&SettingField(PLAIN_TEXT, |it| &mut it.cluster_name))
        .with_default("sunstar")
        .help(
            "Part of the cluster's identity: nodes with different cluster names refuse each \
             other, and an empty name is a name too. Ignored with --join",
        ),
    setting("cluster.groups", "groups", "COUNT")
        .field(&SettingField(Optional(IntRange(1, SLOT_COUNT as u64)), |it| &mut it.group_count))
        .help(
            "Number of Raft groups that a new cluster divides the slots among; the same on every \
             node, and fixed on first start. Default: that of the running nodes, or initial nodes \
             × smp",
        ),
    setting("cluster.lanes", "lanes", "COUNT")
        .field(&SettingField(Optional(IntRange(1, GroupId::LANES_MAX as u64)), |it| {
            &mut it.lane_count
        }))
        .help(
            "Leaders of each group of a new cluster, from 1 to 3, each on another node; clients \
             can write to any of them. Fixed on first start. Default: that of the running nodes, \
             or 1",
        ),
    setting("cluster.auto_placement", "auto-placement", "BOOL")
        .field(&SettingField(BOOLEAN, |it| &mut it.node.auto_placement))
        .with_default("true")
        .help(
            "Keep the keys of a new cluster that Redis clients see as one server in as few groups as \
             possible, and spread them when that pays. Add groups for new cores. With --groups the \
             default is false",
        ),
    setting("cluster.replicas", "replicas", "COUNT")
        .field(&SettingField(Optional(REPLICA_COUNT), |it| &mut it.node.policy_overrides.replicas))
        .help(
            "Replicas of each group: 1, 3, 5 or 7. It takes effect once all nodes have it. \
             Default: what `sunstar ctl policy` has set, at first 3",
        ),
    setting("cluster.replace_after", "replace-after", "DURATION")
        .field(&SettingField(Optional(SECONDS), |it| &mut it.node.policy_overrides.replace_after_s))
        .help(
            "Rebuild the replicas of a node that is down for so long, or never. It takes effect \
             once all nodes have it. Default: what `sunstar ctl policy` has set, at first 5m in a \
             new cluster",
        ),
    setting("cluster.max_group_size", "max-group-size", "SIZE")
        .field(&SettingField(Optional(GROUP_BYTE_SIZE), |it| &mut it.node.group_bytes_max))
        .help(
            "Split a group that holds more than this, so that more cores share snapshots, repairs \
             and restarts. The lowest of all nodes counts. Default: 8GiB once the keys are in \
             several groups",
        ),
    setting("cluster.leader_zone", "leader-zone", "NAME")
        .field(&SettingField(Optional(ZONE_OR_ANY), |it| &mut it.node.policy_overrides.leader_zone))
        .help(
            "The zone that is to have the leaders, or any. It takes effect once all nodes have it. \
             Default: what `sunstar ctl policy` has set, at first any",
        ),
    setting("cluster.version_max", "cluster-version-max", "VERSION")
        .field(&SettingField(CLUSTER_VERSION, |it| &mut it.node.cluster_version_max))
        .help(
            "Do not raise the cluster version above this, even if all nodes support a later one. \
             While any node holds the version back, you can return to the previous release. \
             Default: the latest version that this program supports",
        ),
    setting("cluster.skip_commands", "skip-commands", "ID,…")
        .field(&SettingField(OrDefault(COMMAND_ID_LIST), |it| &mut it.skip_commands))
        .help(
            "Refuse these logged commands instead of executing them; the same on every node. Only \
             for a command in which every replica aborts, and whose ID they log: read \
             docs/recovery.md first",
        ),
    setting("reactor.smp", "smp", "CORES")
        .field(&SettingField(OrDefault(IntRange(1, CORES_MAX as u64)), |it| &mut it.node.smp))
        .help(
            "Number of cores, each a thread with its own groups, log and keys. It may change at a \
             restart. Default: all CPUs of the cpuset, limited by the cgroup's CPU quota",
        ),
    setting("reactor.cpuset", "cpuset", "CPUS")
        .field(&SettingField(OrDefault(CPU_LIST), |it| &mut it.node.cpuset))
        .help(
            "CPUs to use, such as 0-3,8: the best free one for each core, or with \
             --overprovisioned all for all threads. No thread runs elsewhere. Default: all that this \
             process may run on",
        ),
    setting("reactor.memory", "memory", "SIZE")
        .field(&SettingField(OrDefault(MEMORY_SIZE), |it| &mut it.node.memory_bytes))
        .help(
            "Memory limit for keys, values and sessions, such as 2GiB; above it writes are \
             refused. Default: half of the RAM, or of the cgroup's limit",
        ),
    setting("reactor.overprovisioned", "overprovisioned", "BOOL")
        .field(&SettingField(BOOLEAN, |it| &mut it.node.overprovisioned))
        .with_default("false")
        .help(
            "Share the CPUs with other processes: no pinning, no busy polling. Turned on \
             automatically if the cgroup's CPU quota is below the allowed CPUs and neither \
             --cpuset nor --idle-poll-time-us is set",
        ),
    setting("reactor.idle_poll_time_us", "idle-poll-time-us", "US")
        .field(&SettingField(IntRange(0, 1_000_000), |it| &mut it.node.idle_poll_time_us))
        .with_default("200")
        .help("How long a core polls for more work before it sleeps; 0 with --overprovisioned"),
    setting("reactor.io_backend", "io-backend", "NAME")
        .field(&SettingField(IO_BACKEND, |it| &mut it.node.io_backend))
        .with_default("auto")
        .help(
            "io_uring, io_uring-basic (only the features of Linux 5.11), glommio or epoll; auto is \
             io_uring, or else epoll",
        ),
    setting("reactor.backend", "reactor-backend", "NAME")
        .field(&SettingField(REACTOR_BACKEND, |it| &mut it.preferred_backend))
        .with_default("io_uring")
        .help(
            "What --io-backend auto tries first: io_uring, io_uring-basic or glommio. A node that \
             cannot have it logs the cause and falls back",
        ),
    setting("reactor.blocked_reactor_notify_ms", "blocked-reactor-notify-ms", "MS")
        .field(&SettingField(IntRange(20, 60_000), |it| &mut it.node.blocked_reactor_notify_ms))
        .with_default("200")
        .help("Log when a core's event loop is blocked for longer than this"),
    setting("raft.election_timeout_ms", "election-timeout-ms", "MS")
        .field(&SettingField(Millis(50, 600_000), |it| &mut it.node.election_timeout))
        .with_default("1000")
        .help(
            "A replica without a leader starts an election after a random time between this and \
             twice this",
        ),
    setting("raft.heartbeat_interval_ms", "heartbeat-interval-ms", "MS")
        .field(&SettingField(Millis(5, 60_000), |it| &mut it.node.heartbeat_interval))
        .with_default("100")
        .help("Interval between a leader's heartbeats; at most a third of the election timeout"),
    setting("raft.lease_drift_percent", "lease-drift-percent", "PERCENT")
        .field(&SettingField(IntRange(0, 50), |it| &mut it.node.lease_drift_percent))
        .with_default("0")
        .help(
            "Serve reads under the leader's lease without contacting a majority, assuming that \
             the nodes' clock rates differ by at most this percentage; 0 disables leases. Leases \
             are suspended when a larger drift is detected, but a stale read is possible before \
             that",
        ),
    setting("raft.lease_ms", "lease-ms", "MS")
        .field(&SettingField(Millis(0, 600_000), |it| &mut it.node.lease_length))
        .with_default("0")
        .help(
            "Serve reads under short leases of this length, such as 50, which is also how long \
             they delay a failover. The leader uses half of each, whatever the drift \
             percentage. At most the election timeout; 0 for no short leases",
        ),
    setting("storage.log_segment_bytes", "log-segment-bytes", "SIZE")
        .field(&SettingField(SEGMENT_SIZE, |it| &mut it.node.segment_bytes))
        .with_default("64MiB")
        .help(
            "Size of each log segment file; a multiple of 4KiB, at least 32MiB. Restarting with \
             another size rewrites the logs",
        ),
    setting("storage.zero_log_segments", "zero-log-segments", "BOOL")
        .field(&SettingField(BOOLEAN, |it| &mut it.node.zeroes_segments))
        .with_default("true")
        .help(
            "Fill new log segments with zeros, which makes their first writes faster. That gains \
             nothing on short-lived nodes, or on a file system that never overwrites, such as \
             ZFS. Durability is the same",
        ),
    setting("storage.backup_rate", "backup-rate", "SIZE")
        .field(&SettingField(Optional(BYTE_SIZE), |it| &mut it.node.backup_rate))
        .help(
            "Bytes per second at which this node copies the cluster for a scheduled backup, or 0 \
             for no limit. Default: a fifth of each node's time, and at least 32MiB from each",
        ),
    setting("storage.backup_key_file", "backup-key-file", "FILE")
        .field(&SettingField(Optional(PATH), |it| &mut it.node.backup_key_file))
        .help(
            "File with the keys for a backup schedule that has --encrypt, one on each line: the \
             first encrypts, and all decrypt. It is read anew for each backup",
        ),
    setting("security.password_file", "password-file", "FILE")
        .field(&SettingField(Optional(PATH), |it| &mut it.password_file))
        .reloadable()
        .help(
            "File with the cluster's password; or set SUNSTAR_PASSWORD. The default user gets it if it \
             has none. A node with an empty data directory proves it to the others",
        ),
    setting("security.protected_mode", "protected-mode", "BOOL")
        .field(&SettingField(BOOLEAN, |it| &mut it.security.auth_policy.protected_mode))
        .with_default("true")
        .reloadable()
        .help(
            "Until the default user has a password, serve only loopback. Other nodes then need TLS",
        ),
    setting("security.wrong_passwords_per_second", "wrong-passwords-per-second", "COUNT")
        .field(&SettingField(IntRange(1, 1_000_000), |it| {
            &mut it.security.auth_policy.wrong_passwords_per_second
        }))
        .with_default("10")
        .reloadable()
        .help("Wrong passwords that each core checks per second for one address and user"),
    setting("security.handshakes_max", "handshakes-max", "COUNT")
        .field(&SettingField(IntRange(1, 65_536), |it| &mut it.security.handshakes_max))
        .with_default("4096")
        .reloadable()
        .help("Unfinished handshakes per core; beyond that the oldest is closed"),
    setting("tls.cert_file", "tls-cert-file", "FILE")
        .field(&SettingField(Optional(PATH), |it| &mut it.tls_cert_file))
        .reloadable()
        .help(
            "This node's certificate and any intermediate ones, as PEM; turns TLS on for all \
             ports",
        ),
    setting("tls.key_file", "tls-key-file", "FILE")
        .field(&SettingField(Optional(PATH), |it| &mut it.tls_key_file))
        .reloadable()
        .help("Its private key, unless that is in the same file"),
    setting("tls.peer_cert_file", "tls-peer-cert-file", "FILE")
        .field(&SettingField(Optional(PATH), |it| &mut it.tls_peer_cert_file))
        .reloadable()
        .help("The certificate that other nodes are shown, if it is not the one for clients"),
    setting("tls.peer_key_file", "tls-peer-key-file", "FILE")
        .field(&SettingField(Optional(PATH), |it| &mut it.tls_peer_key_file))
        .reloadable()
        .help("Its private key, unless that is in the same file"),
    setting("tls.lenient_peers", "tls-lenient-peers", "BOOL")
        .field(&SettingField(BOOLEAN, |it| &mut it.tls_lenient_peers))
        .with_default("false")
        .reloadable()
        .help(
            "Accept nodes whose certificate is for servers only or has no subjectAltName, even if \
             this node's is not of such a form",
        ),
    setting("tls.ca_file", "tls-ca-file", "FILE")
        .field(&SettingField(Optional(PATH), |it| &mut it.tls_ca_file))
        .reloadable()
        .help("The authorities that sign the nodes' certificates"),
    setting("tls.client_ca_file", "tls-client-ca-file", "FILE")
        .field(&SettingField(Optional(PATH), |it| &mut it.tls_client_ca_file))
        .reloadable()
        .help(
            "Require clients and administrators to show a certificate, signed by these \
             authorities or the nodes'",
        ),
    setting("tls.mode", "tls-mode", "MODE")
        .field(&SettingField(Optional(TLS_MODE), |it| &mut it.tls_mode))
        .reloadable()
        .help(
            "require (the default with a certificate): TLS only; prefer: also accept plain \
             connections; allow: also connect to other nodes without TLS",
        ),
    setting("tls.plain_ports", "tls-plain-ports", "PORT,…")
        .field(&SettingField(PORT_KIND_LIST, |it| &mut it.security.plaintext_ports))
        .reloadable()
        .help("Ports that accept plain connections in any mode: client, resp, admin"),
    setting("logging.level", "log-level", "LEVEL")
        .field(&SettingField(LOG_FILTER, |it| &mut it.log_level))
        .with_default("info")
        .reloadable()
        .help("error, warn, info, debug or trace; or filters such as info,sunstar::io=debug"),
    setting("logging.format", "log-format", "FORMAT")
        .field(&SettingField(EnumSettingType(&[("text", false), ("json", true)]), |it| {
            &mut it.logs_json
        }))
        .with_default("text")
        .help("Format of the log on standard error: text or json"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_and_names_are_unique() {
        for (position, setting) in SETTINGS.iter().enumerate() {
            assert!(!setting.help.is_empty(), "{} has no help", setting.name);
            for other in &SETTINGS[position + 1..] {
                assert_ne!(setting.name, other.name);
                assert_ne!(setting.flag, other.flag);
            }
        }
    }
}
