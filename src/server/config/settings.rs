//! The table of settings. Each row fully defines one setting: its flag, environment variable, file key, help, parsing,
//! errors and line in `config print`.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::types::{
    ADDRESS_LIST, ADDRESS_PAIR, ADMIN_ADDRESS, ARGUMENT_SIZE, BOOLEAN, BYTE_SIZE, CLUSTER_VERSION,
    COMMAND_IDS, COMMAND_SIZE, CPUS, GROUP_BYTE_SIZE, IO_BACKEND, IntRange, KeywordSetting,
    LISTEN_ADDRESS, LISTEN_ADDRESS_OR_NONE, LISTEN_ADDRESSES, LOG_FILTER, MEMORY_SIZE, Millis,
    NODE_ID, NODE_LIST, Optional, OrDefault, PATH, PORT_KINDS, REACTOR_BACKEND, REPLICAS, SECONDS,
    SEGMENT_SIZE, SettingType, TEXT, TomlType, ZONE, ZONE_OR_ANY,
};
use crate::base::limits::CORES_MAX;
use crate::base::{GroupId, SLOT_COUNT};
use crate::io::TlsMode::{self, Allow, Prefer, Require};
use crate::io::{CommandId, CrossGroupMode, InitialState, NodeConfig, RespConfig, Security};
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
    pub(super) group_count: Option<u32>,
    pub(super) lane_count: Option<u16>,
    pub(crate) skip_commands: Vec<CommandId>,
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
    pub(super) placeholder: &'static str,
    pub(super) field: &'static dyn ErasedField,
    /// The default, as a user would write it. If empty, the help text describes the default.
    pub default: &'static str,
    /// Whether a reload applies a change to this setting. Changes to other settings are only reported.
    pub(crate) is_reloadable: bool,
    /// The help text, in one or two sentences.
    pub(super) help: &'static str,
}

impl Setting {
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

pub(super) trait ErasedField: Sync {
    fn kind(&self) -> TomlType;
    fn set(&self, settings: &mut Settings, text: &str) -> Result<(), String>;
    /// Formats the value, or returns "" if unset. Takes `&mut` only because each field has a single, mutable accessor.
    fn print(&self, settings: &mut Settings) -> String;
}

/// A setting's parser, and an accessor for the field that stores its value.
struct SettingField<P, T>(P, fn(&mut Settings) -> &mut T);

impl<P: SettingType<T> + Sync, T> ErasedField for SettingField<P, T> {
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
    Setting {
        name: "node.id",
        flag: "node-id",
        placeholder: "ID",
        field: &SettingField(NODE_ID, |it| &mut it.node.node),
        default: "n1",
        is_reloadable: false,
        help: "This node's permanent identifier: n1, n2, …",
    },
    Setting {
        name: "node.zone",
        flag: "zone",
        placeholder: "NAME",
        field: &SettingField(OrDefault(ZONE), |it| &mut it.node.zone),
        default: "",
        is_reloadable: false,
        help: "The rack or availability zone that may fail together with this node. The replicas of \
               each group are spread over zones once all nodes have one",
    },
    Setting {
        name: "node.data_dir",
        flag: "data-dir",
        placeholder: "DIR",
        field: &SettingField(PATH, |it| &mut it.node.data_dir),
        default: "sunstar-data",
        is_reloadable: false,
        help: "Directory for the log and snapshots, created on first start. It must lie on a disk, \
               best with ext4 or xfs",
    },
    Setting {
        name: "network.client_addr",
        flag: "client-addr",
        placeholder: "IP:PORT",
        field: &SettingField(LISTEN_ADDRESS, |it| &mut it.node.client_addr),
        default: "127.0.0.1:7400",
        is_reloadable: false,
        help: "Listen address for native clients",
    },
    Setting {
        name: "network.peer_addr",
        flag: "peer-addr",
        placeholder: "IP:PORT",
        field: &SettingField(LISTEN_ADDRESS, |it| &mut it.node.peer_addr),
        default: "127.0.0.1:7401",
        is_reloadable: false,
        help: "Listen address for the other nodes",
    },
    Setting {
        name: "network.admin_addr",
        flag: "admin-addr",
        placeholder: "IP:PORT",
        field: &SettingField(LISTEN_ADDRESS_OR_NONE, |it| &mut it.node.admin_addr),
        default: "127.0.0.1:7402",
        is_reloadable: false,
        help: "Listen address for `sunstar ctl` and HTTP (/livez, /readyz, /health, /status); \
               `none` disables it",
    },
    Setting {
        name: "resp.plain_addr",
        flag: "resp-plain-addr",
        placeholder: "IP:PORT,…",
        field: &SettingField(LISTEN_ADDRESSES, |it| &mut it.resp_plain_addr),
        default: "none",
        is_reloadable: false,
        help: "Listen addresses for Redis clients that expect a single server, such as \
               127.0.0.1:6379. The node serves every key there, and never answers MOVED",
    },
    Setting {
        name: "resp.advertised_plain_addr",
        flag: "advertise-resp-plain-addr",
        placeholder: "HOST:PORT,…",
        field: &SettingField(OrDefault(ADDRESS_LIST), |it| &mut it.resp_plain_advertised),
        default: "",
        is_reloadable: false,
        help: "Addresses that clients of Sentinel are given for this node, one per \
               --resp-plain-addr. Default: as for --advertise-resp-addr",
    },
    Setting {
        name: "resp.addr",
        flag: "resp-addr",
        placeholder: "IP:PORT,…",
        field: &SettingField(LISTEN_ADDRESSES, |it| &mut it.resp_addr),
        default: "none",
        is_reloadable: false,
        help: "Listen addresses for Redis clients in cluster mode; `none` disables them. \
               Clients of a node's second address are redirected to the other nodes' second \
               addresses, and so on",
    },
    Setting {
        name: "resp.advertised_addr",
        flag: "advertise-resp-addr",
        placeholder: "HOST:PORT,…",
        field: &SettingField(OrDefault(ADDRESS_LIST), |it| &mut it.resp_advertised),
        default: "",
        is_reloadable: false,
        help: "Addresses that Redis clients are given for this node, one per --resp-addr. \
               Default: the listen address, with a wildcard IP replaced by the host of the node's \
               client address",
    },
    Setting {
        name: "resp.forward",
        flag: "resp-forward",
        placeholder: "BOOL",
        field: &SettingField(BOOLEAN, |it| &mut it.resp_config.forwards_commands),
        default: "false",
        is_reloadable: false,
        help: "Make --resp-addr behave like --resp-plain-addr: forward commands to the slot's \
               leader instead of answering MOVED",
    },
    Setting {
        name: "resp.cross_group",
        flag: "resp-cross-group",
        placeholder: "POLICY",
        field: &SettingField(
            KeywordSetting(&[
                ("atomic", CrossGroupMode::Atomic),
                ("split", CrossGroupMode::Split),
                ("refuse", CrossGroupMode::Refuse),
            ]),
            |it| &mut it.resp_config.cross_group,
        ),
        default: "atomic",
        is_reloadable: false,
        help: "For forwarded transactions and commands on keys of several groups: atomic runs them \
               as Redis does (from cluster version 4 on), split slot by slot, refuse answers CROSSSLOT. Within one group they are atomic",
    },
    Setting {
        name: "resp.unordered_pipelines",
        flag: "resp-unordered-pipelines",
        placeholder: "BOOL",
        field: &SettingField(BOOLEAN, |it| &mut it.resp_config.unordered_pipelines),
        default: "false",
        is_reloadable: false,
        help: "Keep the order of pipelined Redis commands only within a slot, as Redis Cluster does. \
               That saves pipelines over several groups a round",
    },
    Setting {
        name: "resp.proto_max_bulk_len",
        flag: "proto-max-bulk-len",
        placeholder: "SIZE",
        field: &SettingField(ARGUMENT_SIZE, |it| &mut it.resp_config.argument_bytes_max),
        default: "512MiB",
        is_reloadable: false,
        help: "Longest argument of a Redis command, from 1MiB to 512MiB",
    },
    Setting {
        name: "resp.client_query_buffer_limit",
        flag: "client-query-buffer-limit",
        placeholder: "SIZE",
        field: &SettingField(COMMAND_SIZE, |it| &mut it.resp_config.command_bytes_max),
        default: "1GiB",
        is_reloadable: false,
        help: "Longest Redis command or transaction, and most of a pipeline that is kept for a \
               client that does not read yet, from 1MiB to 1GiB",
    },
    Setting {
        name: "cluster.initial_nodes",
        flag: "initial-nodes",
        placeholder: "n1=PEER/CLIENT,…",
        field: &SettingField(OrDefault(NODE_LIST), |it| &mut it.initial_nodes),
        default: "",
        is_reloadable: false,
        help: "The nodes of a new cluster, the same list on every node: \
               n1=host:7401/host:7400,n2=… (peer address, then client address, as others reach \
               them). Default: a single-node cluster",
    },
    Setting {
        name: "cluster.initial_state",
        flag: "initial-cluster-state",
        placeholder: "STATE",
        field: &SettingField(
            KeywordSetting(&[
                ("auto", InitialState::Auto),
                ("new", InitialState::New),
                ("existing", InitialState::Existing),
            ]),
            |it| &mut it.initial_state,
        ),
        default: "auto",
        is_reloadable: false,
        help: "What a node with an empty data directory assumes. auto: it listens for former peers, and then \
               founds a cluster. new: it does not listen. existing: it never founds one; set this once the \
               cluster runs",
    },
    Setting {
        name: "cluster.join",
        flag: "join",
        placeholder: "HOST:PORT",
        field: &SettingField(Optional(ADMIN_ADDRESS), |it| &mut it.join_address),
        default: "",
        is_reloadable: false,
        help: "Join a running cluster through the admin address of one of its nodes. The flag may \
               stay set on restarts",
    },
    Setting {
        name: "cluster.join_as",
        flag: "join-as",
        placeholder: "PEER/CLIENT",
        field: &SettingField(Optional(ADDRESS_PAIR), |it| &mut it.advertised_addresses),
        default: "",
        is_reloadable: false,
        help: "Peer and client address that a joining node advertises, as host:7401/host:7400. \
               Default: its listen addresses",
    },
    Setting {
        name: "cluster.name",
        flag: "cluster-name",
        placeholder: "NAME",
        field: &SettingField(TEXT, |it| &mut it.cluster_name),
        default: "sunstar",
        is_reloadable: false,
        help: "Part of the cluster's identity: nodes with different cluster names refuse each \
               other. Ignored with --join",
    },
    Setting {
        name: "cluster.groups",
        flag: "groups",
        placeholder: "COUNT",
        field: &SettingField(Optional(IntRange(1, SLOT_COUNT as u64)), |it| &mut it.group_count),
        default: "",
        is_reloadable: false,
        help: "Number of Raft groups that a new cluster divides the slots among; the same on \
               every node, and fixed on first start. Default: that of the running nodes, or \
               initial nodes × smp",
    },
    Setting {
        name: "cluster.lanes",
        flag: "lanes",
        placeholder: "COUNT",
        field: &SettingField(Optional(IntRange(1, GroupId::LANES_MAX as u64)), |it| {
            &mut it.lane_count
        }),
        default: "",
        is_reloadable: false,
        help: "Leaders of each group of a new cluster, from 1 to 3, each on another node; clients can \
               write to any of them. Fixed on first start. Default: that of the running nodes, or 1",
    },
    Setting {
        name: "cluster.auto_placement",
        flag: "auto-placement",
        placeholder: "BOOL",
        field: &SettingField(BOOLEAN, |it| &mut it.node.auto_placement),
        default: "true",
        is_reloadable: false,
        help: "Keep the keys of a new cluster that forwards Redis commands in as few groups as \
               possible, and spread them when that pays. With --groups the default is false",
    },
    Setting {
        name: "cluster.replicas",
        flag: "replicas",
        placeholder: "COUNT",
        field: &SettingField(Optional(REPLICAS), |it| &mut it.node.placement_policy.replicas),
        default: "",
        is_reloadable: false,
        help: "Replicas of each group: 1, 3, 5 or 7. It takes effect once all nodes have it. Default: \
               what `sunstar ctl policy` has set, at first 3",
    },
    Setting {
        name: "cluster.replace_after",
        flag: "replace-after",
        placeholder: "DURATION",
        field: &SettingField(Optional(SECONDS), |it| &mut it.node.placement_policy.replace_after_s),
        default: "",
        is_reloadable: false,
        help: "Rebuild the replicas of a node that is down for so long, or never. It takes effect once \
               all nodes have it. Default: what `sunstar ctl policy` has set, at first 5m in a new cluster",
    },
    Setting {
        name: "cluster.max_group_size",
        flag: "max-group-size",
        placeholder: "SIZE",
        field: &SettingField(Optional(GROUP_BYTE_SIZE), |it| &mut it.node.group_bytes_max),
        default: "",
        is_reloadable: false,
        help: "Split a group that holds more than this, so that more cores share snapshots, repairs and \
               restarts. The lowest of all nodes counts. Default: 8GiB once the keys are in several groups",
    },
    Setting {
        name: "cluster.leader_zone",
        flag: "leader-zone",
        placeholder: "NAME",
        field: &SettingField(Optional(ZONE_OR_ANY), |it| &mut it.node.placement_policy.leader_zone),
        default: "",
        is_reloadable: false,
        help: "The zone that is to have the leaders, or any. It takes effect once all nodes have it",
    },
    Setting {
        name: "cluster.version_max",
        flag: "cluster-version-max",
        placeholder: "VERSION",
        field: &SettingField(CLUSTER_VERSION, |it| &mut it.node.cluster_version_max),
        default: "",
        is_reloadable: false,
        help: "Do not raise the cluster version above this, even if all nodes support a later \
               one. While any node holds the version back, you can return to the previous \
               release. Default: the latest version that this program supports",
    },
    Setting {
        name: "cluster.skip_commands",
        flag: "skip-commands",
        placeholder: "ID,…",
        field: &SettingField(OrDefault(COMMAND_IDS), |it| &mut it.skip_commands),
        default: "",
        is_reloadable: false,
        help: "Refuse these logged commands instead of executing them; the same on every node. \
               Only for a command in which every replica aborts, and whose ID they log: read \
               docs/recovery.md first",
    },
    Setting {
        name: "reactor.smp",
        flag: "smp",
        placeholder: "CORES",
        field: &SettingField(OrDefault(IntRange(1, CORES_MAX as u64)), |it| &mut it.node.smp),
        default: "",
        is_reloadable: false,
        help: "Number of cores, each a thread with its own groups, log and keys. Restarting with \
               another number redistributes the groups. Default: all CPUs of the cpuset, limited \
               by the cgroup's CPU quota",
    },
    Setting {
        name: "reactor.cpuset",
        flag: "cpuset",
        placeholder: "CPUS",
        field: &SettingField(OrDefault(CPUS), |it| &mut it.node.cpuset),
        default: "",
        is_reloadable: false,
        help: "CPUs to use, such as 0-3,8: one for each core, or with --overprovisioned all of them \
               for all threads. Default: all that this process may run on",
    },
    Setting {
        name: "reactor.memory",
        flag: "memory",
        placeholder: "SIZE",
        field: &SettingField(OrDefault(MEMORY_SIZE), |it| &mut it.node.memory_bytes),
        default: "",
        is_reloadable: false,
        help: "Memory limit for keys, values and sessions, such as 2GiB; above it writes are \
               refused. Default: half of the memory available to this process",
    },
    Setting {
        name: "reactor.overprovisioned",
        flag: "overprovisioned",
        placeholder: "BOOL",
        field: &SettingField(BOOLEAN, |it| &mut it.node.overprovisioned),
        default: "false",
        is_reloadable: false,
        help: "Share the CPUs with other processes: no pinning, no busy polling. Turned on \
               automatically if the cgroup's CPU quota is below the allowed CPUs and neither \
               --cpuset nor --idle-poll-time-us is set",
    },
    Setting {
        name: "reactor.idle_poll_time_us",
        flag: "idle-poll-time-us",
        placeholder: "US",
        field: &SettingField(IntRange(0, 1_000_000), |it| &mut it.node.idle_poll_time_us),
        default: "200",
        is_reloadable: false,
        help: "How long a core polls for more work before it sleeps; 0 with --overprovisioned",
    },
    Setting {
        name: "reactor.io_backend",
        flag: "io-backend",
        placeholder: "NAME",
        field: &SettingField(IO_BACKEND, |it| &mut it.node.io_backend),
        default: "auto",
        is_reloadable: false,
        help: "io_uring or epoll to demand either; auto uses epoll only where io_uring is refused",
    },
    Setting {
        name: "reactor.backend",
        flag: "reactor-backend",
        placeholder: "NAME",
        field: &SettingField(REACTOR_BACKEND, |it| &mut it.node.reactor_backend),
        default: "io_uring",
        is_reloadable: false,
        help: "io_uring, or io_uring-basic to use only the features of Linux 5.11",
    },
    Setting {
        name: "reactor.task_quota_ms",
        flag: "task-quota-ms",
        placeholder: "MS",
        field: &SettingField(IntRange(10, 1_000), |it| &mut it.node.task_quota_ms),
        default: "10",
        is_reloadable: false,
        help: "Has no effect; accepted for compatibility",
    },
    Setting {
        name: "reactor.blocked_reactor_notify_ms",
        flag: "blocked-reactor-notify-ms",
        placeholder: "MS",
        field: &SettingField(IntRange(20, 60_000), |it| &mut it.node.blocked_reactor_notify_ms),
        default: "200",
        is_reloadable: false,
        help: "Log when a core's event loop is blocked for longer than this",
    },
    Setting {
        name: "raft.election_timeout_ms",
        flag: "election-timeout-ms",
        placeholder: "MS",
        field: &SettingField(Millis(50, 600_000), |it| &mut it.node.election_timeout),
        default: "1000",
        is_reloadable: false,
        help: "A replica without a leader starts an election after a random time between this and \
               twice this",
    },
    Setting {
        name: "raft.heartbeat_interval_ms",
        flag: "heartbeat-interval-ms",
        placeholder: "MS",
        field: &SettingField(Millis(5, 60_000), |it| &mut it.node.heartbeat_interval),
        default: "100",
        is_reloadable: false,
        help: "Interval between a leader's heartbeats; at most a third of the election timeout",
    },
    Setting {
        name: "raft.lease_drift_percent",
        flag: "lease-drift-percent",
        placeholder: "PERCENT",
        field: &SettingField(IntRange(0, 50), |it| &mut it.node.lease_drift_percent),
        default: "0",
        is_reloadable: false,
        help: "Serve reads under the leader's lease without contacting a majority, assuming that \
               the nodes' clock rates differ by at most this percentage; 0 disables leases. \
               Leases are suspended when a larger drift is detected, but a stale read is possible \
               before that",
    },
    Setting {
        name: "storage.log_segment_bytes",
        flag: "log-segment-bytes",
        placeholder: "SIZE",
        field: &SettingField(SEGMENT_SIZE, |it| &mut it.node.segment_bytes),
        default: "64MiB",
        is_reloadable: false,
        help: "Size of each log segment file; a multiple of \
               4KiB, at least 32MiB. Restarting with another size rewrites the logs",
    },
    Setting {
        name: "storage.zero_log_segments",
        flag: "zero-log-segments",
        placeholder: "BOOL",
        field: &SettingField(BOOLEAN, |it| &mut it.node.zeroes_segments),
        default: "true",
        is_reloadable: false,
        help: "Fill new log segments with zeros, which makes their first writes faster. That gains \
               nothing on a file system that never overwrites, such as ZFS",
    },
    Setting {
        name: "storage.backup_rate",
        flag: "backup-rate",
        placeholder: "SIZE",
        field: &SettingField(Optional(BYTE_SIZE), |it| &mut it.node.backup_rate),
        default: "",
        is_reloadable: false,
        help: "Bytes per second at which this node copies the cluster for a scheduled backup, or 0 \
               for no limit. Default: 32MiB from each node that sends keys",
    },
    Setting {
        name: "security.password_file",
        flag: "password-file",
        placeholder: "FILE",
        field: &SettingField(Optional(PATH), |it| &mut it.password_file),
        default: "",
        is_reloadable: true,
        help: "File with the default user's first password; or set SUNSTAR_PASSWORD. It is stored \
               for the whole cluster unless the users were changed before. --join presents it too",
    },
    Setting {
        name: "security.protected_mode",
        flag: "protected-mode",
        placeholder: "BOOL",
        field: &SettingField(BOOLEAN, |it| &mut it.security.auth_policy.protected_mode),
        default: "false",
        is_reloadable: true,
        help: "Until the default user has a password, serve clients and administrators only on \
               the loopback interface",
    },
    Setting {
        name: "security.wrong_passwords_per_second",
        flag: "wrong-passwords-per-second",
        placeholder: "COUNT",
        field: &SettingField(IntRange(1, 1_000_000), |it| {
            &mut it.security.auth_policy.wrong_passwords_per_second
        }),
        default: "10",
        is_reloadable: true,
        help: "Wrong passwords that each core checks per second for one address and user",
    },
    Setting {
        name: "security.handshakes_max",
        flag: "handshakes-max",
        placeholder: "COUNT",
        field: &SettingField(IntRange(1, 65_536), |it| &mut it.security.handshakes_max),
        default: "4096",
        is_reloadable: true,
        help: "Unfinished handshakes per core; beyond that the oldest is closed",
    },
    Setting {
        name: "tls.cert_file",
        flag: "tls-cert-file",
        placeholder: "FILE",
        field: &SettingField(Optional(PATH), |it| &mut it.tls_cert_file),
        default: "",
        is_reloadable: true,
        help: "This node's certificate and any intermediate ones, as PEM; turns TLS on for all \
               ports",
    },
    Setting {
        name: "tls.key_file",
        flag: "tls-key-file",
        placeholder: "FILE",
        field: &SettingField(Optional(PATH), |it| &mut it.tls_key_file),
        default: "",
        is_reloadable: true,
        help: "Its private key, unless that is in the same file",
    },
    Setting {
        name: "tls.peer_cert_file",
        flag: "tls-peer-cert-file",
        placeholder: "FILE",
        field: &SettingField(Optional(PATH), |it| &mut it.tls_peer_cert_file),
        default: "",
        is_reloadable: true,
        help: "The certificate that other nodes are shown, if it is not the one for clients",
    },
    Setting {
        name: "tls.peer_key_file",
        flag: "tls-peer-key-file",
        placeholder: "FILE",
        field: &SettingField(Optional(PATH), |it| &mut it.tls_peer_key_file),
        default: "",
        is_reloadable: true,
        help: "Its private key, unless that is in the same file",
    },
    Setting {
        name: "tls.lenient_peers",
        flag: "tls-lenient-peers",
        placeholder: "BOOL",
        field: &SettingField(BOOLEAN, |it| &mut it.tls_lenient_peers),
        default: "false",
        is_reloadable: true,
        help: "Accept nodes whose certificate is for servers only or has no subjectAltName, even \
               if this node's is not of such a form",
    },
    Setting {
        name: "tls.ca_file",
        flag: "tls-ca-file",
        placeholder: "FILE",
        field: &SettingField(Optional(PATH), |it| &mut it.tls_ca_file),
        default: "",
        is_reloadable: true,
        help: "The authorities that sign the nodes' certificates",
    },
    Setting {
        name: "tls.client_ca_file",
        flag: "tls-client-ca-file",
        placeholder: "FILE",
        field: &SettingField(Optional(PATH), |it| &mut it.tls_client_ca_file),
        default: "",
        is_reloadable: true,
        help: "Require clients and administrators to show a certificate, signed by these \
               authorities or the nodes'",
    },
    Setting {
        name: "tls.mode",
        flag: "tls-mode",
        placeholder: "MODE",
        field: &SettingField(
            Optional(KeywordSetting(&[("allow", Allow), ("prefer", Prefer), ("require", Require)])),
            |it| &mut it.tls_mode,
        ),
        default: "",
        is_reloadable: true,
        help: "require (the default with a certificate): TLS only; prefer: also accept plain \
               connections; allow: also connect to other nodes without TLS",
    },
    Setting {
        name: "tls.plain_ports",
        flag: "tls-plain-ports",
        placeholder: "PORT,…",
        field: &SettingField(PORT_KINDS, |it| &mut it.security.plaintext_ports),
        default: "",
        is_reloadable: true,
        help: "Ports that accept plain connections in any mode: client, resp, admin",
    },
    Setting {
        name: "logging.level",
        flag: "log-level",
        placeholder: "LEVEL",
        field: &SettingField(LOG_FILTER, |it| &mut it.log_level),
        default: "info",
        is_reloadable: true,
        help: "error, warn, info, debug or trace; or filters such as info,sunstar::io=debug",
    },
    Setting {
        name: "logging.format",
        flag: "log-format",
        placeholder: "FORMAT",
        field: &SettingField(KeywordSetting(&[("text", false), ("json", true)]), |it| {
            &mut it.logs_json
        }),
        default: "text",
        is_reloadable: false,
        help: "Format of the log on standard error: text or json",
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_and_names_are_unique() {
        for (position, setting) in SETTINGS.iter().enumerate() {
            for other in &SETTINGS[position + 1..] {
                assert_ne!(setting.name, other.name);
                assert_ne!(setting.flag, other.flag);
            }
        }
    }
}
