//! The table of settings: each has one row here, and from it come its flag, its environment
//! variable, its place in the configuration file, its help and `config print`.

/// One setting of a node.
#[derive(Debug)]
pub(crate) struct Setting {
    /// The table of the configuration file it stands in.
    pub(crate) section: &'static str,
    /// Its key there.
    pub(crate) key: &'static str,
    /// Its flag, without the dashes.
    pub(crate) flag: &'static str,
    /// What its value is called in the help.
    pub(crate) placeholder: &'static str,
    /// How its value is written in a file.
    pub(crate) kind: Kind,
    /// What holds when nobody says anything, as one would write it; empty: see the help.
    pub(crate) default: &'static str,
    /// One or two sentences.
    pub(crate) help: &'static str,
}

/// How a value is written in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// In quotes.
    Text,
    /// Several texts, each in quotes; on the command line with commas between.
    List,
    /// Digits.
    Integer,
    /// `true` or `false`; as a flag its presence alone means true.
    Switch,
}

impl Setting {
    /// `section.key`, its name in messages.
    pub(crate) fn name(&self) -> String {
        format!("{}.{}", self.section, self.key)
    }

    /// Its environment variable.
    pub(crate) fn variable(&self) -> String {
        format!("SUNSTAR_{}_{}", self.section, self.key).to_ascii_uppercase()
    }
}

/// Where in [`SETTINGS`] the setting called `name` (`section.key`) stands.
pub(crate) fn position(name: &str) -> Option<usize> {
    SETTINGS.iter().position(|setting| setting.name() == name)
}

/// All settings, in the order in which they are shown.
pub(crate) const SETTINGS: &[Setting] = &[
    Setting {
        section: "node",
        key: "id",
        flag: "node-id",
        placeholder: "ID",
        kind: Kind::Text,
        default: "n1",
        help: "This node's permanent identifier: n1, n2, …",
    },
    Setting {
        section: "node",
        key: "data_dir",
        flag: "data-dir",
        placeholder: "DIR",
        kind: Kind::Text,
        default: "sunstar-data",
        help: "Directory for the log and snapshots, created on first start. Its file system must \
               support O_DIRECT (ext4 and xfs do, tmpfs does not)",
    },
    Setting {
        section: "network",
        key: "client_addr",
        flag: "client-addr",
        placeholder: "IP:PORT",
        kind: Kind::Text,
        default: "127.0.0.1:7400",
        help: "Listen address for native clients",
    },
    Setting {
        section: "network",
        key: "peer_addr",
        flag: "peer-addr",
        placeholder: "IP:PORT",
        kind: Kind::Text,
        default: "127.0.0.1:7401",
        help: "Listen address for the other nodes",
    },
    Setting {
        section: "network",
        key: "admin_addr",
        flag: "admin-addr",
        placeholder: "IP:PORT",
        kind: Kind::Text,
        default: "127.0.0.1:7402",
        help: "Listen address for `sunstar ctl` and HTTP (/livez, /readyz, /health, /status); \
               `none` disables it",
    },
    Setting {
        section: "resp",
        key: "addr",
        flag: "resp-addr",
        placeholder: "IP:PORT,…",
        kind: Kind::Text,
        default: "none",
        help: "Listen addresses for Redis clients, such as 127.0.0.1:6379; `none` disables them. \
               Clients of a node's second address are redirected to the other nodes' second \
               addresses, and so on",
    },
    Setting {
        section: "resp",
        key: "advertised_addr",
        flag: "advertise-resp-addr",
        placeholder: "HOST:PORT,…",
        kind: Kind::Text,
        default: "",
        help: "Addresses that Redis clients are given for this node, one per --resp-addr. \
               Default: the listen address, with a wildcard IP replaced by the host of the node's \
               client address",
    },
    Setting {
        section: "resp",
        key: "forward",
        flag: "resp-forward",
        placeholder: "BOOL",
        kind: Kind::Switch,
        default: "false",
        help: "Forward Redis commands to the slot's leader instead of answering MOVED, for \
               clients without cluster support",
    },
    Setting {
        section: "resp",
        key: "cross_group",
        flag: "resp-cross-group",
        placeholder: "POLICY",
        kind: Kind::Text,
        default: "split",
        help: "For forwarded transactions and commands on keys of several groups: split runs them \
               slot by slot, refuse answers CROSSSLOT. Within one group they are atomic",
    },
    Setting {
        section: "cluster",
        key: "initial_nodes",
        flag: "initial-nodes",
        placeholder: "n1=PEER/CLIENT,…",
        kind: Kind::List,
        default: "",
        help: "The nodes of a new cluster, the same list on every node: \
               n1=host:7401/host:7400,n2=… (peer address, then client address, as others reach \
               them). Default: a single-node cluster",
    },
    Setting {
        section: "cluster",
        key: "join",
        flag: "join",
        placeholder: "HOST:PORT",
        kind: Kind::Text,
        default: "",
        help: "Join a running cluster through the admin address of one of its nodes. The flag may \
               stay set on restarts",
    },
    Setting {
        section: "cluster",
        key: "join_as",
        flag: "join-as",
        placeholder: "PEER/CLIENT",
        kind: Kind::Text,
        default: "",
        help: "Peer and client address that a joining node advertises, as host:7401/host:7400. \
               Default: its listen addresses",
    },
    Setting {
        section: "cluster",
        key: "name",
        flag: "cluster-name",
        placeholder: "NAME",
        kind: Kind::Text,
        default: "sunstar",
        help: "Part of the cluster's identity: nodes with different cluster names refuse each \
               other. Ignored with --join",
    },
    Setting {
        section: "cluster",
        key: "groups",
        flag: "groups",
        placeholder: "COUNT",
        kind: Kind::Integer,
        default: "",
        help: "Number of Raft groups that a new cluster divides the slots among; the same on \
               every node, and fixed on first start. Default: that of the running nodes, or \
               initial nodes × smp",
    },
    Setting {
        section: "cluster",
        key: "version_max",
        flag: "cluster-version-max",
        placeholder: "VERSION",
        kind: Kind::Integer,
        default: "",
        help: "Do not raise the cluster version above this, even if all nodes support a later \
               one. While any node holds the version back, you can return to the previous \
               release. Default: the latest version that this program supports",
    },
    Setting {
        section: "reactor",
        key: "smp",
        flag: "smp",
        placeholder: "CORES",
        kind: Kind::Integer,
        default: "",
        help: "Number of cores, each a thread with its own groups, log and keys. Restarting with \
               another number redistributes the groups. Default: all CPUs of the cpuset, limited \
               by the cgroup's CPU quota",
    },
    Setting {
        section: "reactor",
        key: "cpuset",
        flag: "cpuset",
        placeholder: "CPUS",
        kind: Kind::Text,
        default: "",
        help: "CPUs to use, such as 0-3,8. Default: all that this process may run on",
    },
    Setting {
        section: "reactor",
        key: "memory",
        flag: "memory",
        placeholder: "SIZE",
        kind: Kind::Text,
        default: "",
        help: "Memory limit for keys, values and sessions, such as 2GiB; above it writes are \
               refused. Default: half of the memory available to this process",
    },
    Setting {
        section: "reactor",
        key: "overprovisioned",
        flag: "overprovisioned",
        placeholder: "BOOL",
        kind: Kind::Switch,
        default: "false",
        help: "Share the CPUs with other processes: no pinning, no busy polling. Turned on \
               automatically if the cgroup's CPU quota is below the allowed CPUs and neither \
               --cpuset nor --idle-poll-time-us is set",
    },
    Setting {
        section: "reactor",
        key: "idle_poll_time_us",
        flag: "idle-poll-time-us",
        placeholder: "US",
        kind: Kind::Integer,
        default: "200",
        help: "How long a core polls for more work before it sleeps; 0 with --overprovisioned",
    },
    Setting {
        section: "reactor",
        key: "backend",
        flag: "reactor-backend",
        placeholder: "NAME",
        kind: Kind::Text,
        default: "io_uring",
        help: "io_uring, or io_uring-basic to use only the features of Linux 5.11",
    },
    Setting {
        section: "reactor",
        key: "task_quota_ms",
        flag: "task-quota-ms",
        placeholder: "MS",
        kind: Kind::Integer,
        default: "10",
        help: "Has no effect; accepted for compatibility",
    },
    Setting {
        section: "reactor",
        key: "blocked_reactor_notify_ms",
        flag: "blocked-reactor-notify-ms",
        placeholder: "MS",
        kind: Kind::Integer,
        default: "200",
        help: "Log when a core's event loop is blocked for longer than this",
    },
    Setting {
        section: "raft",
        key: "election_timeout_ms",
        flag: "election-timeout-ms",
        placeholder: "MS",
        kind: Kind::Integer,
        default: "1000",
        help: "A replica without a leader starts an election after a random time between this and \
               twice this",
    },
    Setting {
        section: "raft",
        key: "heartbeat_interval_ms",
        flag: "heartbeat-interval-ms",
        placeholder: "MS",
        kind: Kind::Integer,
        default: "100",
        help: "Interval between a leader's heartbeats; at most a third of the election timeout",
    },
    Setting {
        section: "raft",
        key: "lease_drift_percent",
        flag: "lease-drift-percent",
        placeholder: "PERCENT",
        kind: Kind::Integer,
        default: "0",
        help: "Serve reads under the leader's lease without contacting a majority, assuming that \
               the nodes' clock rates differ by at most this percentage; 0 disables leases. \
               Leases are suspended when a larger drift is detected, but a stale read is possible \
               before that",
    },
    Setting {
        section: "storage",
        key: "log_segment_bytes",
        flag: "log-segment-bytes",
        placeholder: "SIZE",
        kind: Kind::Text,
        default: "64MiB",
        help: "Size of each log segment file, which is zero-filled before use; a multiple of \
               4KiB, at least 32MiB. Restarting with another size rewrites the logs",
    },
    Setting {
        section: "security",
        key: "password_file",
        flag: "password-file",
        placeholder: "FILE",
        kind: Kind::Text,
        default: "",
        help: "File with the default user's first password; or set SUNSTAR_PASSWORD. It is stored \
               for the whole cluster unless the users were changed before. --join presents it too",
    },
    Setting {
        section: "security",
        key: "protected_mode",
        flag: "protected-mode",
        placeholder: "BOOL",
        kind: Kind::Switch,
        default: "false",
        help: "Until the default user has a password, serve clients and administrators only on \
               the loopback interface",
    },
    Setting {
        section: "security",
        key: "wrong_passwords_per_second",
        flag: "wrong-passwords-per-second",
        placeholder: "COUNT",
        kind: Kind::Integer,
        default: "10",
        help: "Wrong passwords that each core checks per second for one address and user",
    },
    Setting {
        section: "security",
        key: "handshakes_max",
        flag: "handshakes-max",
        placeholder: "COUNT",
        kind: Kind::Integer,
        default: "4096",
        help: "Unfinished handshakes per core; beyond that the oldest is closed",
    },
    Setting {
        section: "tls",
        key: "cert_file",
        flag: "tls-cert-file",
        placeholder: "FILE",
        kind: Kind::Text,
        default: "",
        help: "This node's certificate and any intermediate ones, as PEM; turns TLS on for all \
               ports",
    },
    Setting {
        section: "tls",
        key: "key_file",
        flag: "tls-key-file",
        placeholder: "FILE",
        kind: Kind::Text,
        default: "",
        help: "Its private key, unless that is in the same file",
    },
    Setting {
        section: "tls",
        key: "ca_file",
        flag: "tls-ca-file",
        placeholder: "FILE",
        kind: Kind::Text,
        default: "",
        help: "The authorities that sign the nodes' certificates",
    },
    Setting {
        section: "tls",
        key: "client_ca_file",
        flag: "tls-client-ca-file",
        placeholder: "FILE",
        kind: Kind::Text,
        default: "",
        help: "Require clients and administrators to show a certificate, signed by these \
               authorities or the nodes'",
    },
    Setting {
        section: "tls",
        key: "mode",
        flag: "tls-mode",
        placeholder: "MODE",
        kind: Kind::Text,
        default: "",
        help: "require (the default with a certificate): TLS only; prefer: also accept plain \
               connections; allow: also connect to other nodes without TLS",
    },
    Setting {
        section: "tls",
        key: "plain_ports",
        flag: "tls-plain-ports",
        placeholder: "PORT,…",
        kind: Kind::List,
        default: "",
        help: "Ports that accept plain connections in any mode: client, resp, admin",
    },
    Setting {
        section: "logging",
        key: "level",
        flag: "log-level",
        placeholder: "LEVEL",
        kind: Kind::Text,
        default: "info",
        help: "error, warn, info, debug or trace; or filters such as info,sunstar::io=debug",
    },
    Setting {
        section: "logging",
        key: "format",
        flag: "log-format",
        placeholder: "FORMAT",
        kind: Kind::Text,
        default: "text",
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
                assert_ne!(setting.name(), other.name());
                assert_ne!(setting.flag, other.flag);
            }
        }
    }
}
