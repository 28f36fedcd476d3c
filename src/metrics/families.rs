//! The table of all metrics. Names and labels are stable: dashboards and alerts depend on them.

use prometheus_client::metrics::MetricType;
use sunstar_base::Micros;
use sunstar_base::histogram::Histogram;
use sunstar_peering::ClockOffset;
use sunstar_reactor::{GroupStatus, MemberProgress};

use self::MetricSource::{Core, CoreSum, Health, Labelled, LeaderSum, Member, Node, Peer, Replica};
use crate::report::{CoreReport, PeerReport};
use crate::sample::Sample;
use crate::supervision::backup_age_s;

pub(crate) struct MetricFamily {
    /// The metric's name, without a counter's `_total` suffix.
    pub name: &'static str,
    pub help: &'static str,
    pub kind: MetricType,
    pub source: MetricSource,
}

/// A metric's scope (one series per node, core, peer, …) and the function that reads its value.
pub(crate) enum MetricSource {
    Node(fn(&Sample) -> MetricValue),
    /// A metric with a single time series per node, summed over all cores.
    CoreSum(fn(&CoreReport) -> u64),
    /// One series: the sum over the groups that this node leads, so that summing nodes gives the cluster total.
    LeaderSum(fn(&GroupStatus) -> u64),
    Core(fn(&CoreReport) -> MetricValue),
    Peer(fn(&PeerReport) -> MetricValue),
    Replica(fn(&GroupStatus) -> MetricValue),
    Member(fn(&MemberProgress) -> MetricValue),
    Labelled(&'static [&'static str], fn(&Sample) -> Vec<Series>),
    Health,
}

/// One time series: its label values and its metric value.
pub(crate) type Series = (Vec<String>, MetricValue);

pub(crate) enum MetricValue {
    Absent,
    Integer(u64),
    /// A duration in microseconds, which is exported in seconds.
    Micros(i64),
    Durations(Box<Histogram>),
}

/// All metrics, grouped by their section in the documentation.
pub(crate) const METRIC_SECTIONS: &[(&str, &[MetricFamily])] = &[
    ("Node", NODE_METRICS),
    ("Commands", COMMAND_METRICS),
    ("Data and movement", DATA_METRICS),
    ("Cores", CORE_METRICS),
    ("Peers", PEER_METRICS),
    ("Security", SECURITY_METRICS),
    ("Groups", GROUP_METRICS),
];

const NODE_METRICS: &[MetricFamily] = &[
    gauge(
        "sunstar_build_info",
        "Always 1; the labels identify the node and its program",
        Labelled(&["node", "cluster_id", "version"], build_info),
    ),
    gauge(
        "sunstar_ready",
        "1 if `/readyz` succeeds",
        Node(|it| it.report.unready_reasons().is_empty().into()),
    ),
    gauge("sunstar_health_problems", "Current problems under each health rule", Health),
    gauge("sunstar_map_epoch", "Epoch of the node's shard map", Node(|it| it.report.epoch.into())),
    gauge(
        "sunstar_cluster_version",
        "Lowest cluster version among the node's replicas",
        Node(|it| it.report.cluster_version().map(u64::from).into()),
    ),
    gauge(
        "sunstar_disk_size_bytes",
        "Size of the data directory's file system",
        Node(|it| it.host.disk_space.map(|volume| volume.size).into()),
    ),
    gauge(
        "sunstar_disk_available_bytes",
        "Free space on the data directory's file system",
        Node(|it| it.host.disk_space.map(|volume| volume.available).into()),
    ),
    gauge(
        "sunstar_backup_age_seconds",
        "Age of the newest cut of any backup that the cluster knows of",
        Node(|it| {
            it.report
                .outlook
                .as_ref()
                .and_then(|outlook| backup_age_s(&outlook.backups, it.host.wall_time))
                .into()
        }),
    ),
    counter("process_cpu_seconds", "User and system CPU time", Node(|it| it.host.cpu_time.into())),
    gauge(
        "process_resident_memory_bytes",
        "Resident memory",
        Node(|it| it.host.resident_bytes.into()),
    ),
    gauge("process_max_fds", "Limit on open files", Node(|it| it.host.descriptors_max.into())),
    gauge(
        "process_start_time_seconds",
        "Unix time at which the process started",
        Node(|it| Some(it.host.started_at.0 / 1_000_000).filter(|&at| at > 0).into()),
    ),
];

const COMMAND_METRICS: &[MetricFamily] = &[
    counter(
        "sunstar_commands",
        "Commands answered to clients of this node",
        Labelled(&["protocol", "command", "outcome"], outcome_series),
    ),
    histogram(
        "sunstar_command_duration_seconds",
        "Time from the arrival of an accepted command to its reply",
        Labelled(&["protocol", "command"], duration_series),
    ),
    counter(
        "sunstar_command_errors",
        "Errors of both protocols, without redirects",
        Node(|it| it.command_stats.error_count().into()),
    ),
    counter(
        "sunstar_redis_errors",
        "Error replies to Redis clients, including redirects",
        Labelled(&["code"], redis_errors),
    ),
    gauge(
        "sunstar_redis_clients",
        "Connected Redis clients",
        CoreSum(|it| it.meters.redis_clients as u64),
    ),
    counter(
        "sunstar_redis_keyspace_hits",
        "Key lookups of Redis commands that found a key",
        CoreSum(|it| it.meters.redis_commands.hits),
    ),
    counter(
        "sunstar_redis_keyspace_misses",
        "Key lookups of Redis commands that found none",
        CoreSum(|it| it.meters.redis_commands.misses),
    ),
    counter(
        "sunstar_cross_group_transactions",
        "Transactions across groups that this node has led to their end",
        CoreSum(|it| it.meters.txn_stats.committed),
    ),
    counter(
        "sunstar_cross_group_reads",
        "Reads of several groups that needed no hold",
        CoreSum(|it| it.meters.txn_stats.reads),
    ),
    counter(
        "sunstar_cross_group_conflicts",
        "Times that such a transaction met a lock, or was taken for abandoned",
        CoreSum(|it| it.meters.txn_stats.conflicts),
    ),
    counter(
        "sunstar_cross_group_resolved",
        "Times that this node has finished one that was abandoned or in doubt",
        CoreSum(|it| it.meters.txn_stats.resolved_abandoned),
    ),
    gauge(
        "sunstar_cross_group_held_slots",
        "Slots that keep the record of a prepared transaction, in the groups that this node leads",
        CoreSum(|it| it.meters.txn_stats.prepared_slots),
    ),
    gauge(
        "sunstar_cross_group_oldest_hold_seconds",
        "How long the oldest of these holds has been seen, in steps of half a second",
        Node(oldest_prepared_txn_age),
    ),
    counter(
        "sunstar_deduplicated_commands",
        "Retries answered from a session instead of executed again; every replica counts them",
        CoreSum(|it| it.status.deduplicated),
    ),
    counter(
        "sunstar_dropped_clients",
        "Clients closed because their buffers were too large",
        CoreSum(|it| it.meters.dropped_clients),
    ),
    counter(
        "sunstar_protocol_errors",
        "Native and peer connections closed for malformed frames or a refused handshake",
        CoreSum(|it| it.meters.protocol_errors),
    ),
];

const DATA_METRICS: &[MetricFamily] = &[
    gauge("sunstar_keys", "Keys in the groups that this node leads", LeaderSum(|it| it.keys)),
    gauge(
        "sunstar_expiring_keys",
        "Keys with an expiry in the groups that this node leads",
        LeaderSum(|it| it.expiring_keys),
    ),
    counter(
        "sunstar_expired_keys",
        "Keys that expired while this node led their group",
        CoreSum(|it| it.status.expired_keys),
    ),
    counter(
        "sunstar_evicted_keys",
        "Keys that were evicted while this node led their group",
        CoreSum(|it| it.status.evicted_keys),
    ),
    gauge(
        "sunstar_sessions",
        "Native sessions in the groups that this node leads",
        LeaderSum(|it| it.sessions),
    ),
    gauge(
        "sunstar_slots",
        "Slots served by the groups that this node leads",
        LeaderSum(|it| it.slots.into()),
    ),
    gauge(
        "sunstar_slots_arriving",
        "Slots that the groups led here are still to receive",
        LeaderSum(|it| it.arriving as u64),
    ),
    gauge(
        "sunstar_slots_leaving",
        "Slots that the groups led here are still to give up",
        LeaderSum(|it| it.leaving as u64),
    ),
    gauge(
        "sunstar_replication_lag_entries",
        "Most entries that a member of a group led here lacks",
        Node(|it| {
            it.report
                .led_groups()
                .flat_map(|(led, _)| &led.replicas)
                .map(|it| it.lag)
                .fold(0, u64::max)
                .into()
        }),
    ),
    counter(
        "sunstar_divergences",
        "State mismatches found between replicas",
        CoreSum(|it| it.status.divergences),
    ),
    gauge(
        "sunstar_slot_owners",
        "Groups that own slots",
        Node(|it| (it.report.keys.groups.len() as u64).into()),
    ),
    gauge(
        "sunstar_spreading_forecast_percent",
        "Inputs and result of the forecast by which gathered slots are spread",
        Labelled(&["figure"], load_forecast_series),
    ),
];

const CORE_METRICS: &[MetricFamily] = &[
    counter(
        "sunstar_core_busy_seconds",
        "CPU time without idle polling; its rate is the busy share",
        Core(|it| it.meters.busy_time.into()),
    ),
    counter(
        "sunstar_core_queued_seconds",
        "Time in which the core had work and waited for a CPU",
        Core(|it| it.meters.run_queue_time.into()),
    ),
    counter(
        "sunstar_core_turns",
        "Iterations of the event loop that had work",
        Core(|it| it.status.turns.into()),
    ),
    counter(
        "sunstar_core_stalls",
        "Gaps of over a second between two timer ticks",
        Core(|it| it.stalls.into()),
    ),
    counter(
        "sunstar_core_system_calls",
        "System calls that waited, accepted, moved bytes or woke a core",
        Core(|it| it.system_calls.into()),
    ),
    counter(
        "sunstar_core_messages",
        "Messages sent to other cores of the node",
        Core(|it| it.meters.messages_sent.into()),
    ),
    counter(
        "sunstar_core_applied_commands",
        "Commands applied, as leader or follower",
        Core(|it| it.status.commands.into()),
    ),
    counter(
        "sunstar_core_reads",
        "Reads answered without the log",
        Core(|it| it.status.reads.into()),
    ),
    gauge("sunstar_core_replicas", "Replicas hosted", Core(|it| it.status.groups.len().into())),
    gauge(
        "sunstar_core_leaders",
        "Replicas that lead their group",
        Core(|it| it.meters.led_groups.len().into()),
    ),
    gauge(
        "sunstar_core_connections",
        "Open connections with clients and nodes",
        Core(|it| it.connections.into()),
    ),
    gauge(
        "sunstar_core_queue_bytes",
        "Waiting requests and unapplied entries",
        Core(|it| it.status.under_way_bytes.into()),
    ),
    gauge(
        "sunstar_core_queue_limit_bytes",
        "Queue size at which requests are refused",
        Core(|it| it.status.under_way_max.into()),
    ),
    gauge(
        "sunstar_core_state_bytes",
        "Memory for keys, values and sessions",
        Core(|it| it.status.state_bytes.into()),
    ),
    gauge(
        "sunstar_core_state_limit_bytes",
        "The core's share of `--memory`, which follows its state",
        Core(|it| it.status.memory_max.into()),
    ),
    gauge(
        "sunstar_core_client_buffer_bytes",
        "Partial requests and unsent replies",
        Core(|it| it.client_buffers_bytes.into()),
    ),
    gauge(
        "sunstar_core_link_buffer_bytes",
        "Buffers to and from other nodes",
        Core(|it| it.link_buffers_bytes.into()),
    ),
    gauge(
        "sunstar_core_log_cache_bytes",
        "Log entries held in memory",
        Core(|it| it.status.entries_in_memory_bytes.into()),
    ),
    gauge(
        "sunstar_core_log_size_bytes",
        "Log segments in use",
        Core(|it| it.status.log_size_bytes.into()),
    ),
    counter(
        "sunstar_core_log_written_bytes",
        "Bytes made durable in the log",
        Core(|it| it.status.log_bytes.into()),
    ),
    histogram(
        "sunstar_core_log_write_duration_seconds",
        "Time until a log write is durable",
        Core(|it| it.meters.log_write_times.into()),
    ),
    counter(
        "sunstar_core_log_segment_wait_seconds",
        "Time that the log waited for a new segment",
        Core(|it| Micros::from_millis(it.status.log_segment_wait_ms).into()),
    ),
    counter("sunstar_core_snapshots", "Snapshots written", Core(|it| it.status.snapshots.into())),
];

const PEER_METRICS: &[MetricFamily] = &[
    gauge("sunstar_peer_up", "1 if the other node is reachable", Peer(|it| it.up.into())),
    counter(
        "sunstar_peer_losses",
        "Times that the other node became unreachable",
        Peer(|it| it.losses.into()),
    ),
    gauge(
        "sunstar_peer_round_trip_seconds",
        "Duration of the last ping",
        Peer(|it| it.round_trip.into()),
    ),
    gauge(
        "sunstar_peer_clock_offset_seconds",
        "How far the other node's clock is ahead",
        Peer(|it| it.clock.filter(|_| it.up).into()),
    ),
];

const SECURITY_METRICS: &[MetricFamily] = &[
    gauge(
        "sunstar_security_open",
        "1 if the node listens beyond loopback without a password",
        Node(|it| it.report.security.open.into()),
    ),
    gauge(
        "sunstar_certificate_expiry_timestamp_seconds",
        "Unix time at which the certificate expires; absent without TLS",
        Node(|it| it.report.security.certificate_expires_at.into()),
    ),
    counter(
        "sunstar_failed_logins",
        "Logins with wrong credentials",
        Node(|it| it.report.security.failed_logins.into()),
    ),
    counter(
        "sunstar_denied_commands",
        "Commands refused for lack of permission",
        Node(|it| it.report.security.denied_commands.into()),
    ),
    counter(
        "sunstar_failed_handshakes",
        "Failed TLS handshakes",
        Node(|it| it.report.security.failed_handshakes.into()),
    ),
];

const GROUP_METRICS: &[MetricFamily] = &[
    gauge(
        "sunstar_group_is_leader",
        "1 if this replica leads",
        Replica(|it| (it.role == "leader").into()),
    ),
    gauge(
        "sunstar_group_has_leader",
        "1 if this replica knows a leader",
        Replica(|it| it.leader.is_some().into()),
    ),
    gauge("sunstar_group_term", "Raft term", Replica(|it| it.term.0.into())),
    gauge(
        "sunstar_group_last_index",
        "Last entry appended; on the leader it grows by one per proposal",
        Replica(|it| it.last_index.0.into()),
    ),
    gauge(
        "sunstar_group_commit_index",
        "Last entry known to be committed",
        Replica(|it| it.commit_index.0.into()),
    ),
    gauge(
        "sunstar_group_applied_index",
        "Last entry applied",
        Replica(|it| it.applied_index.0.into()),
    ),
    gauge(
        "sunstar_group_snapshot_index",
        "Last entry covered by a snapshot",
        Replica(|it| it.snapshot_index.0.into()),
    ),
    gauge("sunstar_group_keys", "Keys held", Replica(|it| it.keys.into())),
    gauge("sunstar_group_sessions", "Native sessions open", Replica(|it| it.sessions.into())),
    gauge("sunstar_group_slots", "Slots served", Replica(|it| u64::from(it.slots).into())),
    gauge(
        "sunstar_group_slots_arriving",
        "Slots still to receive",
        Replica(|it| it.arriving.into()),
    ),
    gauge("sunstar_group_slots_leaving", "Slots still to give up", Replica(|it| it.leaving.into())),
    gauge(
        "sunstar_group_member_lag_entries",
        "Entries that a member lacks; only on the leader",
        Member(|it| it.lag.into()),
    ),
];

const fn counter(name: &'static str, help: &'static str, source: MetricSource) -> MetricFamily {
    MetricFamily { name, help, kind: MetricType::Counter, source }
}

const fn gauge(name: &'static str, help: &'static str, source: MetricSource) -> MetricFamily {
    MetricFamily { name, help, kind: MetricType::Gauge, source }
}

const fn histogram(name: &'static str, help: &'static str, source: MetricSource) -> MetricFamily {
    MetricFamily { name, help, kind: MetricType::Histogram, source }
}

fn load_forecast_series(sample: &Sample) -> Vec<Series> {
    let percentages = sample.report.keys.forecast.into_iter().flat_map(|it| it.named_percentages());
    percentages.map(|(name, percent)| (vec![name.to_owned()], u64::from(percent).into())).collect()
}

fn build_info(Sample { report, .. }: &Sample) -> Vec<Series> {
    let labels = vec![report.node.to_string(), report.cluster.clone(), report.version.to_owned()];
    vec![(labels, MetricValue::Integer(1))]
}

fn outcome_series(sample: &Sample) -> Vec<Series> {
    let series =
        sample.command_stats.outcomes.iter().map(|((protocol, command, outcome), &count)| {
            (vec![(*protocol).to_owned(), command.clone(), outcome.clone()], count.into())
        });
    series.collect()
}

fn duration_series(sample: &Sample) -> Vec<Series> {
    let series = sample.command_stats.durations.iter().map(|((protocol, command), &durations)| {
        (vec![(*protocol).to_owned(), command.clone()], durations.into())
    });
    series.collect()
}

fn oldest_prepared_txn_age(sample: &Sample) -> MetricValue {
    let oldest_ms =
        sample.report.cores.iter().map(|core| core.meters.txn_stats.oldest_prepare_ms).max();
    MetricValue::Micros((oldest_ms.unwrap_or(0) * 1_000).cast_signed())
}

fn redis_errors(sample: &Sample) -> Vec<Series> {
    let errors = sample.command_stats.redis_errors.iter();
    errors.map(|(code, &count)| (vec![code.clone()], count.into())).collect()
}

impl MetricSource {
    pub(crate) const fn labels(&self) -> &'static [&'static str] {
        match self {
            Node(_) | CoreSum(_) | LeaderSum(_) => &[],
            Core(_) => &["core"],
            Peer(_) => &["peer"],
            Replica(_) => &["group"],
            Member(_) => &["group", "member"],
            Labelled(labels, _) => labels,
            Health => &["rule", "severity"],
        }
    }
}

impl From<u64> for MetricValue {
    fn from(value: u64) -> Self {
        Self::Integer(value)
    }
}

impl From<usize> for MetricValue {
    fn from(value: usize) -> Self {
        Self::Integer(value as u64)
    }
}

impl From<bool> for MetricValue {
    fn from(value: bool) -> Self {
        Self::Integer(value.into())
    }
}

impl From<Micros> for MetricValue {
    fn from(value: Micros) -> Self {
        Self::Micros(value.0.cast_signed())
    }
}

impl From<ClockOffset> for MetricValue {
    fn from(value: ClockOffset) -> Self {
        Self::Micros(value.ahead_us)
    }
}

impl From<Histogram> for MetricValue {
    fn from(value: Histogram) -> Self {
        Self::Durations(Box::new(value))
    }
}

impl<T: Into<Self>> From<Option<T>> for MetricValue {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Absent, Into::into)
    }
}
