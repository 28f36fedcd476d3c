//! The table of all metrics. Names and labels are stable: dashboards and alerts depend on them.

use prometheus_client::metrics::MetricType;
use sunstar_base::Micros;
use sunstar_base::histogram::Histogram;
use sunstar_peering::ClockOffset;
use sunstar_reactor::{GroupStatus, MemberProgress, RamUsage};
use sunstar_wire::retries::{Repeat, RetryCounts, Timeout};

use self::MetricSource::{
    CoreSum, Labelled, LeaderSum, Node, PerCore, PerHealthRule, PerMember, PerPeer, PerReplica,
};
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
    PerCore(fn(&CoreReport) -> MetricValue),
    PerPeer(fn(&PeerReport) -> MetricValue),
    PerReplica(fn(&GroupStatus) -> MetricValue),
    PerMember(fn(&MemberProgress) -> MetricValue),
    Labelled(&'static [&'static str], fn(&Sample) -> Vec<Series>),
    PerHealthRule,
}

/// One time series: its label values and its metric value.
pub(crate) type Series = (Vec<String>, MetricValue);

pub(crate) enum MetricValue {
    Absent,
    Integer(u64),
    /// A duration in microseconds, which is exported in seconds.
    Micros(i64),
    LatencyHistogram(Box<Histogram>),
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
    gauge("sunstar_build_info", Labelled(&["node", "cluster_id", "version"], build_info))
        .help("Always 1; the labels identify the node and its program"),
    gauge("sunstar_ready", Node(|it| it.report.unready_reasons().is_empty().into()))
        .help("1 if `/readyz` succeeds"),
    gauge("sunstar_health_problems", PerHealthRule).help("Current problems under each health rule"),
    gauge("sunstar_map_epoch", Node(|it| it.report.epoch.into()))
        .help("Epoch of the node's shard map"),
    gauge("sunstar_cluster_version", Node(|it| it.report.cluster_version().map(u64::from).into()))
        .help("Lowest cluster version among the node's replicas"),
    gauge("sunstar_disk_size_bytes", Node(|it| it.host.disk_space.map(|disk| disk.size).into()))
        .help("Size of the data directory's file system"),
    gauge(
        "sunstar_disk_available_bytes",
        Node(|it| it.host.disk_space.map(|disk| disk.available).into()),
    )
    .help("Free space on the data directory's file system"),
    gauge(
        "sunstar_ram_limit_bytes",
        Node(|it| it.report.ram_usage().map(|ram| ram.limit_bytes).into()),
    )
    .help("Memory of the node's cgroup or machine, whichever has the least free"),
    gauge(
        "sunstar_ram_charged_bytes",
        Node(|it| it.report.ram_usage().map(RamUsage::charged_bytes).into()),
    )
    .help("What all processes use of that memory, without reclaimable caches"),
    gauge("sunstar_backup_age_seconds", Node(backup_age))
        .help("Age of the newest cut of any backup that the cluster knows of"),
    counter("sunstar_log_lines_dropped", Node(|it| it.host.dropped_log_lines.into()))
        .help("Log lines dropped because standard error was closed, full or not read"),
    counter("process_cpu_seconds", Node(|it| it.host.cpu_time.into()))
        .help("User and system CPU time"),
    gauge("process_resident_memory_bytes", Node(|it| it.host.resident_bytes.into()))
        .help("Resident memory"),
    gauge("process_max_fds", Node(|it| it.host.descriptors_max.into())).help("Limit on open files"),
    gauge(
        "process_start_time_seconds",
        Node(|it| Some(it.host.started_at.0 / 1_000_000).filter(|&at| at > 0).into()),
    )
    .help("Unix time at which the process started"),
];

const COMMAND_METRICS: &[MetricFamily] = &[
    counter("sunstar_commands", Labelled(&["protocol", "command", "outcome"], outcome_series))
        .help("Commands answered to clients of this node"),
    histogram(
        "sunstar_command_duration_seconds",
        Labelled(&["protocol", "command"], duration_series),
    )
    .help("Time from the arrival of an accepted command to its reply"),
    counter("sunstar_command_errors", Node(|it| it.command_stats.error_count().into()))
        .help("Errors of both protocols, without redirects"),
    counter("sunstar_redis_errors", Labelled(&["code"], redis_error_series))
        .help("Error replies to Redis clients, including redirects"),
    gauge("sunstar_redis_clients", CoreSum(|it| it.meters.redis_clients as u64))
        .help("Connected Redis clients"),
    counter("sunstar_redis_keyspace_hits", CoreSum(|it| it.meters.redis_commands.hits))
        .help("Key lookups of Redis commands that found a key"),
    counter("sunstar_redis_keyspace_misses", CoreSum(|it| it.meters.redis_commands.misses))
        .help("Key lookups of Redis commands that found none"),
    counter("sunstar_cross_group_transactions", CoreSum(|it| it.meters.txn_stats.committed))
        .help("Transactions across groups that this node has led to their end"),
    counter("sunstar_cross_group_reads", CoreSum(|it| it.meters.txn_stats.lock_free_reads))
        .help("Reads of several groups that needed no hold"),
    counter("sunstar_cross_group_conflicts", CoreSum(|it| it.meters.txn_stats.conflicts))
        .help("Times that such a transaction met a lock, or was taken for abandoned"),
    counter(
        "sunstar_cross_group_resolved",
        CoreSum(|it| it.meters.txn_stats.abandoned_txns_resolved),
    )
    .help("Times that this node has finished one that was abandoned or in doubt"),
    gauge(
        "sunstar_cross_group_held_slots",
        CoreSum(|it| it.meters.txn_stats.slots_with_prepared_txns),
    )
    .help(
        "Slots that keep the record of a prepared transaction, in the groups that this node leads",
    ),
    gauge("sunstar_cross_group_oldest_hold_seconds", Node(oldest_prepared_txn_age))
        .help("How long the oldest of these holds has been seen, in steps of half a second"),
    counter("sunstar_deduplicated_commands", CoreSum(|it| it.status.deduplicated)).help(
        "Retries answered from a session instead of executed again; every replica counts them",
    ),
    counter("sunstar_dropped_clients", CoreSum(|it| it.meters.overflowed_clients))
        .help("Clients closed because their buffers were too large"),
    counter("sunstar_protocol_errors", CoreSum(|it| it.meters.protocol_errors))
        .help("Native and peer connections closed for malformed frames or a refused handshake"),
    counter(
        "sunstar_timeouts",
        Labelled(&["kind"], |it| retry_series(it, &Timeout::LABELS, |it| &it.timeouts)),
    )
    .help("Timeouts that have fired because an answer was missing"),
    counter(
        "sunstar_repeats",
        Labelled(&["kind"], |it| retry_series(it, &Repeat::LABELS, |it| &it.repeats)),
    )
    .help("Messages sent again because they were not answered or were refused"),
];

const DATA_METRICS: &[MetricFamily] = &[
    gauge("sunstar_keys", LeaderSum(|it| it.keys)).help("Keys in the groups that this node leads"),
    gauge("sunstar_expiring_keys", LeaderSum(|it| it.expiring_keys))
        .help("Keys with an expiry in the groups that this node leads"),
    counter("sunstar_expired_keys", CoreSum(|it| it.status.expired_keys))
        .help("Keys that expired while this node led their group"),
    counter("sunstar_evicted_keys", CoreSum(|it| it.status.evicted_keys))
        .help("Keys that were evicted while this node led their group"),
    gauge("sunstar_sessions", LeaderSum(|it| it.sessions))
        .help("Native sessions in the groups that this node leads"),
    gauge("sunstar_slots", LeaderSum(|it| it.slots.into()))
        .help("Slots served by the groups that this node leads"),
    gauge("sunstar_slots_arriving", LeaderSum(|it| it.arriving as u64))
        .help("Slots that the groups led here are still to receive"),
    gauge("sunstar_slots_leaving", LeaderSum(|it| it.leaving as u64))
        .help("Slots that the groups led here are still to give up"),
    gauge("sunstar_replication_lag_entries", Node(replication_lag))
        .help("Most entries that a member of a group led here lacks"),
    counter("sunstar_divergences", CoreSum(|it| it.status.divergences))
        .help("State mismatches found between replicas"),
    gauge("sunstar_slot_owners", Node(|it| it.report.keys.groups.len().into()))
        .help("Groups that own slots"),
    gauge("sunstar_spreading_forecast_percent", Labelled(&["figure"], load_forecast_series))
        .help("Inputs and result of the forecast by which gathered slots are spread"),
];

const CORE_METRICS: &[MetricFamily] = &[
    counter("sunstar_core_busy_seconds", PerCore(|it| it.meters.busy_time.into()))
        .help("CPU time without idle polling; its rate is the busy share"),
    counter("sunstar_core_queued_seconds", PerCore(|it| it.meters.run_queue_time.into()))
        .help("Time in which the core had work and waited for a CPU"),
    counter("sunstar_core_turns", PerCore(|it| it.status.turns.into()))
        .help("Iterations of the event loop that had work"),
    counter("sunstar_core_stalls", PerCore(|it| it.stalls.into()))
        .help("Gaps of over a second between two timer ticks"),
    counter("sunstar_core_system_calls", PerCore(|it| it.system_calls.into()))
        .help("System calls that waited, accepted, moved bytes or woke a core"),
    counter("sunstar_core_messages", PerCore(|it| it.meters.cross_core_messages.into()))
        .help("Messages sent to other cores of the node"),
    counter("sunstar_core_applied_commands", PerCore(|it| it.status.commands.into()))
        .help("Commands applied, as leader or follower"),
    counter("sunstar_core_reads", PerCore(|it| it.status.reads.into()))
        .help("Reads answered without the log"),
    gauge("sunstar_core_replicas", PerCore(|it| it.status.groups.len().into()))
        .help("Replicas hosted"),
    gauge("sunstar_core_leaders", PerCore(|it| it.meters.led_groups.len().into()))
        .help("Replicas that lead their group"),
    gauge("sunstar_core_connections", PerCore(|it| it.connections.into()))
        .help("Open connections with clients and nodes"),
    gauge("sunstar_core_queue_bytes", PerCore(|it| it.status.under_way_bytes.into()))
        .help("Waiting requests and unapplied entries"),
    gauge("sunstar_core_queue_limit_bytes", PerCore(|it| it.status.under_way_max.into()))
        .help("Queue size at which requests are refused"),
    gauge("sunstar_core_state_bytes", PerCore(|it| it.status.state_bytes.into()))
        .help("Memory for keys, values and sessions"),
    gauge("sunstar_core_feed_history_bytes", PerCore(|it| it.status.history_bytes.into()))
        .help("The part of that memory in the histories of feeds"),
    gauge("sunstar_core_state_limit_bytes", PerCore(|it| it.status.memory_max.into()))
        .help("The core's share of `--memory`, which follows its state"),
    gauge("sunstar_core_pool_bytes", PerCore(|it| it.pool_bytes.into()))
        .help("Requests, entries, replies and messages that are passing through"),
    gauge("sunstar_core_pool_limit_bytes", PerCore(|it| it.pool_max.into()))
        .help("The size of the core's pool"),
    gauge("sunstar_core_client_buffer_bytes", PerCore(|it| it.client_buffers_bytes.into()))
        .help("Short requests, from their arrival until their replies are sent"),
    gauge("sunstar_core_link_buffer_bytes", PerCore(|it| it.link_buffers_bytes.into()))
        .help("Buffers to and from other nodes"),
    gauge("sunstar_core_log_cache_bytes", PerCore(|it| it.status.entries_in_memory_bytes.into()))
        .help("Log entries held in memory"),
    gauge("sunstar_core_log_size_bytes", PerCore(|it| it.status.log_size_bytes.into()))
        .help("Log segments in use"),
    counter("sunstar_core_log_written_bytes", PerCore(|it| it.status.log_bytes.into()))
        .help("Bytes made durable in the log"),
    histogram(
        "sunstar_core_log_write_duration_seconds",
        PerCore(|it| it.meters.log_write_times.into()),
    )
    .help("Time until a log write is durable"),
    counter(
        "sunstar_core_log_segment_wait_seconds",
        PerCore(|it| Micros::from_millis(it.status.log_segment_wait_ms).into()),
    )
    .help("Time that the log waited for a new segment"),
    counter("sunstar_core_snapshots", PerCore(|it| it.status.snapshots.into()))
        .help("Snapshots written"),
];

const PEER_METRICS: &[MetricFamily] = &[
    gauge("sunstar_peer_up", PerPeer(|it| it.up.into())).help("1 if the other node is reachable"),
    counter("sunstar_peer_losses", PerPeer(|it| it.losses.into()))
        .help("Times that the other node became unreachable"),
    gauge("sunstar_peer_round_trip_seconds", PerPeer(|it| it.round_trip.into()))
        .help("Duration of the last ping"),
    gauge("sunstar_peer_clock_offset_seconds", PerPeer(|it| it.clock.filter(|_| it.up).into()))
        .help("How far the other node's clock is ahead"),
];

const SECURITY_METRICS: &[MetricFamily] = &[
    gauge("sunstar_security_open", Node(|it| it.report.security.open.into()))
        .help("1 if the node listens beyond loopback without a password"),
    gauge(
        "sunstar_certificate_expiry_timestamp_seconds",
        Node(|it| it.report.security.certificate_expires_at.into()),
    )
    .help("Unix time at which the certificate expires; absent without TLS"),
    counter("sunstar_failed_logins", Node(|it| it.report.security.failed_logins.into()))
        .help("Logins with wrong credentials"),
    counter("sunstar_denied_commands", Node(|it| it.report.security.denied_commands.into()))
        .help("Commands refused for lack of permission"),
    counter("sunstar_failed_handshakes", Node(|it| it.report.security.failed_handshakes.into()))
        .help("Failed TLS handshakes"),
];

const GROUP_METRICS: &[MetricFamily] = &[
    gauge("sunstar_group_is_leader", PerReplica(|it| (it.role == "leader").into()))
        .help("1 if this replica leads"),
    gauge("sunstar_group_has_leader", PerReplica(|it| it.leader.is_some().into()))
        .help("1 if this replica knows a leader"),
    gauge("sunstar_group_term", PerReplica(|it| it.term.0.into())).help("Raft term"),
    gauge("sunstar_group_last_index", PerReplica(|it| it.last_index.0.into()))
        .help("Last entry appended; on the leader it grows by one per proposal"),
    gauge("sunstar_group_commit_index", PerReplica(|it| it.commit_index.0.into()))
        .help("Last entry known to be committed"),
    gauge("sunstar_group_applied_index", PerReplica(|it| it.applied_index.0.into()))
        .help("Last entry applied"),
    gauge("sunstar_group_snapshot_index", PerReplica(|it| it.snapshot_index.0.into()))
        .help("Last entry covered by a snapshot"),
    gauge("sunstar_group_keys", PerReplica(|it| it.keys.into())).help("Keys held"),
    gauge("sunstar_group_sessions", PerReplica(|it| it.sessions.into()))
        .help("Native sessions open"),
    gauge("sunstar_group_slots", PerReplica(|it| u64::from(it.slots).into())).help("Slots served"),
    gauge("sunstar_group_slots_arriving", PerReplica(|it| it.arriving.into()))
        .help("Slots still to receive"),
    gauge("sunstar_group_slots_leaving", PerReplica(|it| it.leaving.into()))
        .help("Slots still to give up"),
    gauge("sunstar_group_member_lag_entries", PerMember(|it| it.lag.into()))
        .help("Entries that a member lacks; only on the leader"),
];

/// A metric that still needs its help text.
struct MetricBuilder {
    name: &'static str,
    kind: MetricType,
    source: MetricSource,
}

impl MetricBuilder {
    const fn help(self, help: &'static str) -> MetricFamily {
        MetricFamily { name: self.name, help, kind: self.kind, source: self.source }
    }
}

const fn counter(name: &'static str, source: MetricSource) -> MetricBuilder {
    MetricBuilder { name, kind: MetricType::Counter, source }
}

const fn gauge(name: &'static str, source: MetricSource) -> MetricBuilder {
    MetricBuilder { name, kind: MetricType::Gauge, source }
}

const fn histogram(name: &'static str, source: MetricSource) -> MetricBuilder {
    MetricBuilder { name, kind: MetricType::Histogram, source }
}

fn backup_age(Sample { report, host, .. }: &Sample) -> MetricValue {
    report.outlook.as_ref().and_then(|it| backup_age_s(&it.backups, host.wall_time)).into()
}

fn replication_lag(sample: &Sample) -> MetricValue {
    let replicas = sample.report.led_groups().flat_map(|(led, _)| &led.replicas);
    replicas.map(|it| it.lag).fold(0, u64::max).into()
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
        sample.report.cores.iter().map(|core| core.meters.txn_stats.oldest_prepare_age_ms).max();
    MetricValue::Micros((oldest_ms.unwrap_or(0) * 1_000).cast_signed())
}

fn redis_error_series(sample: &Sample) -> Vec<Series> {
    let errors = sample.command_stats.redis_errors.iter();
    errors.map(|(code, &count)| (vec![code.clone()], count.into())).collect()
}

fn retry_series(
    sample: &Sample,
    labels: &[&str],
    counts: fn(&RetryCounts) -> &[u64],
) -> Vec<Series> {
    let total = |at: usize| {
        sample.report.cores.iter().map(|it| counts(&it.meters.retries)[at]).sum::<u64>()
    };
    labels.iter().enumerate().map(|(at, &it)| (vec![it.to_owned()], total(at).into())).collect()
}

impl MetricSource {
    pub(crate) const fn labels(&self) -> &'static [&'static str] {
        match self {
            Node(_) | CoreSum(_) | LeaderSum(_) => &[],
            PerCore(_) => &["core"],
            PerPeer(_) => &["peer"],
            PerReplica(_) => &["group"],
            PerMember(_) => &["group", "member"],
            Labelled(labels, _) => labels,
            PerHealthRule => &["rule", "severity"],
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
        Self::LatencyHistogram(Box::new(value))
    }
}

impl<T: Into<Self>> From<Option<T>> for MetricValue {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Absent, Into::into)
    }
}
