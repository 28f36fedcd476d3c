//! `INFO`: reports on this node and all its cores in Redis' format. Fields that do not apply here are omitted, unless
//! clients or monitoring tools (`redis_exporter`, Datadog) look for them.

use std::collections::BTreeSet;
use std::fmt::{Display, Write as _};

use super::cluster::replica_addresses;
use super::cluster_queries::{request_cluster_key_counts, sum_key_counts};
use crate::connection::Connection;
use crate::context::{Context, CoreQuery, CoreReply, sum_reports};
use crate::gateway::Gateway;
use crate::node::{AcceptingListener, NodeStats, Parameter, REDIS_VERSION};
use crate::node_wide::master_address_if_replica;
use crate::protocol::{Args, Verdict};
use crate::stats::{CommandCounters, StatsReport};

#[derive(Clone, Copy)]
struct InfoInputs<'a> {
    cx: &'a Context,
    /// The sum of all cores' reports.
    report: &'a StatsReport,
    /// The key counts of the groups that this endpoint leads, or of all groups for a non-cluster client.
    key_counts: &'a NodeStats,
    /// The listener that the requesting client connected to.
    listener: AcceptingListener,
    /// Whether the client uses this node as a Sentinel.
    is_sentinel: bool,
}

type SectionWriter = fn(InfoInputs<'_>, &mut InfoSectionText);

/// The sections that `INFO` without arguments leaves out.
const NON_DEFAULT_SECTIONS: [&str; 2] = ["Commandstats", "Latencystats"];

/// Room for the default sections.
const USUAL_INFO_BYTES: usize = 8 << 10;

const SECTIONS: &[(&str, SectionWriter)] = &[
    ("Server", server_section),
    ("Clients", clients_section),
    ("Memory", memory_section),
    ("Persistence", persistence_section),
    ("Stats", stats_section),
    ("Replication", replication_section),
    ("CPU", cpu_section),
    ("Modules", |_, _| {}),
    ("Commandstats", command_stats),
    ("Errorstats", error_stats),
    ("Latencystats", latency_stats),
    ("Cluster", cluster_section),
    ("Keyspace", keyspace_section),
    ("Raft", raft_section),
];

pub(super) fn info(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let is_named = |name: &str| (1..args.len()).any(|at| args.is_word(at, name));
    let all = is_named("all") || is_named("everything");
    let default = args.len() == 1 || is_named("default");
    let is_shown =
        |name: &str| all || default && !NON_DEFAULT_SECTIONS.contains(&name) || is_named(name);
    let shown: Vec<_> = SECTIONS.iter().filter(|(name, _)| is_shown(name)).collect();
    let (script_and_function_counts, listener) = (gateway.scripts.counts(), state.client.listener);
    let is_sentinel =
        listener.redis_mode.proxies() && state.client.sentinel_usage.is_sentinel_client();
    let wants_all_keys = listener.redis_mode.proxies() && is_shown("Keyspace");
    let status = gateway.query_all_cores(state, CoreQuery::Stats, move |cx, parts, writer| {
        let all_keys = match parts.last() {
            Some(CoreReply::ClusterWide(answer)) => Some(sum_key_counts(answer)),
            _ => None,
        };
        // Clients add up the keys of the masters. This core's report is the first.
        let is_own = !listener.redis_mode.proxies() && cx.topology.has_core_ports();
        let own_keys = match parts.first() {
            Some(CoreReply::StatsReport(own)) if is_own => Some(own.node_stats),
            _ => None,
        };
        let report = StatsReport { script_and_function_counts, ..sum_reports(parts) };
        let key_counts = &all_keys.or(own_keys).unwrap_or(report.node_stats);
        let mut text = InfoSectionText(String::with_capacity(USUAL_INFO_BYTES));
        for (name, write) in shown {
            let gap = if text.0.is_empty() { "" } else { "\r\n" };
            text.0.extend([gap, "# ", name, "\r\n"]);
            write(InfoInputs { cx, report: &report, key_counts, listener, is_sentinel }, &mut text);
        }
        writer.verbatim(&text.0);
    });
    if wants_all_keys {
        request_cluster_key_counts(gateway, state.client.id);
    }
    status
}

struct InfoSectionText(String);

impl InfoSectionText {
    fn put(&mut self, name: impl AsRef<str>, value: impl Display) {
        self.0.push_str(name.as_ref());
        self.0.push(':');
        write!(self.0, "{value}").expect("a string takes everything");
        self.0.push_str("\r\n");
    }

    /// Writes 0 for each of these fields of Redis, which mean nothing here but which monitoring tools look for.
    fn put_zero_fields(&mut self, names: &str) {
        for name in names.split(' ') {
            self.0.push_str(name);
            self.0.push_str(":0\r\n");
        }
    }
}

fn server_section(inputs: InfoInputs<'_>, text: &mut InfoSectionText) {
    let InfoInputs { cx, listener, is_sentinel, .. } = inputs;
    // StackExchange.Redis accepts a Sentinel only if `redis_mode` is `sentinel`.
    let mode = if is_sentinel { "sentinel" } else { listener.redis_mode.name() };
    let settings = &cx.settings;
    let up = cx.now.since(settings.started_at).0 / 1_000_000;
    text.put("redis_version", REDIS_VERSION);
    text.put("server_name", "sunstar");
    text.put("sunstar_version", env!("CARGO_PKG_VERSION"));
    text.put("sunstar_admin_port", settings.admin_port);
    text.put("redis_mode", mode);
    text.put("os", "Linux");
    text.put("arch_bits", usize::BITS);
    text.put("multiplexing_api", "epoll");
    text.put("process_id", settings.process_id);
    text.put("run_id", &settings.run_id);
    text.put("tcp_port", listener.port);
    text.put("server_time_usec", cx.wall_time().0);
    text.put("uptime_in_seconds", up);
    text.put("uptime_in_days", up / 86_400);
    text.put("hz", 100);
    text.put("configured_hz", 100);
    text.put("io_threads_active", 0);
    text.put("cores", settings.core_count);
}

fn clients_section(InfoInputs { cx, report, .. }: InfoInputs<'_>, text: &mut InfoSectionText) {
    let ((query, replies), (watching, watched)) =
        (report.largest_client_buffers, report.watch_counts);
    text.put("connected_clients", report.clients);
    text.put("cluster_connections", 0);
    text.put("maxclients", cx.stats.node_parameters.get_u64(Parameter::ClientsMax));
    text.put("client_recent_max_input_buffer", query);
    text.put("client_recent_max_output_buffer", replies);
    text.put("blocked_clients", report.blocked_clients);
    text.put("tracking_clients", report.tracking.clients);
    text.put("pubsub_clients", report.pubsub.clients);
    text.put("watching_clients", watching);
    text.put("total_watched_keys", watched);
    text.put("total_blocking_keys", report.blocking_counts.awaited_key_hashes.len());
    text.put("total_blocking_keys_on_nokey", report.blocking_counts.xreadgroup_key_hashes.len());
    text.put_zero_fields("clients_in_timeout_table");
}

fn memory_section(InfoInputs { cx, report, .. }: InfoInputs<'_>, text: &mut InfoSectionText) {
    let (used, resident) =
        (report.node_stats.state_machine_bytes, cx.topology.stats.resident_bytes);
    let peak = report.peak_state_bytes.max(used);
    for (name, bytes) in [
        ("used_memory", used),
        ("used_memory_rss", resident),
        ("used_memory_peak", peak),
        ("maxmemory", cx.memory_max()),
    ] {
        text.put(name, bytes);
        text.put(format!("{name}_human"), human_bytes(bytes));
    }
    text.put("used_memory_peak_perc", format!("{}%", format_ratio(used * 100, peak)));
    let data = used.saturating_sub(report.node_stats.working_memory_bytes);
    text.put("used_memory_overhead", used - data);
    text.put("used_memory_dataset", data);
    text.put("used_memory_dataset_perc", format!("{}%", format_ratio(data * 100, used)));
    text.put("mem_not_counted_for_evict", used - data);
    text.put("mem_feed_histories", report.node_stats.history_bytes);
    let policy = cx.cluster_settings.get("maxmemory-policy").unwrap_or("noeviction");
    text.put("maxmemory_policy", policy);
    let active = used + report.statistics.defrag.free_block_bytes;
    text.put("allocator_allocated", used);
    text.put("allocator_active", active);
    text.put("allocator_resident", resident);
    for (name, bytes, base) in [
        ("allocator_frag", active, used),
        ("allocator_rss", resident, active),
        ("rss_overhead", resident, resident),
        ("mem_fragmentation", resident, used),
    ] {
        text.put(format!("{name}_ratio"), format_ratio(bytes, base));
        text.put(format!("{name}_bytes"), i128::from(bytes) - i128::from(base));
    }
    text.put("mem_clients_normal", report.client_bytes);
    let [pooled, size, waiting] = report.pool;
    text.put("mem_pool", format!("used={pooled},size={size},waiting_clients={waiting}"));
    let [scripts, libraries, functions] = report.script_and_function_counts;
    text.put("number_of_cached_scripts", scripts);
    text.put("number_of_functions", functions);
    text.put("number_of_libraries", libraries);
    text.put("mem_allocator", "mimalloc");
    text.put("active_defrag_running", report.statistics.defrag.effort_percent);
    text.put("lazyfree_pending_objects", report.node_stats.unfreed_key_count);
    text.put_zero_fields(
        "used_memory_startup used_memory_lua used_memory_vm_eval \
         used_memory_scripts_eval \
         used_memory_vm_functions used_memory_vm_total used_memory_functions used_memory_scripts \
         mem_replication_backlog mem_total_replication_buffers \
         mem_clients_slaves mem_cluster_links mem_aof_buffer",
    );
}

/// Formats `part` divided by `whole` with two decimals; 0.00 if `whole` is 0.
pub(super) fn format_ratio(part: u64, whole: u64) -> String {
    let hundredths = u128::from(part) * 100 / u128::from(whole).max(1);
    let hundredths = if whole == 0 { 0 } else { hundredths };
    format!("{}.{:02}", hundredths / 100, hundredths % 100)
}

#[expect(clippy::cast_precision_loss, reason = "two decimals for people")]
fn human_bytes(bytes: u64) -> String {
    let units = ["B", "K", "M", "G", "T"];
    let mut size = bytes as f64;
    let mut unit = 0;
    while size >= 1024.0 && unit + 1 < units.len() {
        size /= 1024.0;
        unit += 1;
    }
    if unit == 0 { format!("{bytes}B") } else { format!("{size:.2}{}", units[unit]) }
}

/// The section `Persistence`. It shows the AOF as on, since every acknowledged write is durable on most replicas.
fn persistence_section(InfoInputs { cx, report, .. }: InfoInputs<'_>, text: &mut InfoSectionText) {
    text.put("loading", u8::from(cx.availability.facts.loading.is_some()));
    if let Some(loading) = cx.availability.facts.loading {
        text.put("loading_loaded_perc", loading.percent);
    }
    text.put("async_loading", 0);
    text.put("rdb_changes_since_last_save", 0);
    text.put("rdb_bgsave_in_progress", 0);
    text.put("rdb_last_save_time", cx.wall_time().0 / 1_000_000);
    text.put("rdb_last_bgsave_status", "ok");
    text.put("rdb_last_bgsave_time_sec", -1);
    text.put("rdb_current_bgsave_time_sec", -1);
    text.put("aof_enabled", 1);
    text.put("aof_rewrite_in_progress", 0);
    text.put("aof_last_rewrite_time_sec", -1);
    text.put("aof_current_rewrite_time_sec", -1);
    text.put("aof_last_bgrewrite_status", "ok");
    // Redis reports a full disk in this field.
    let written = if report.node_stats.disk_full_cores == 0 { "ok" } else { "err" };
    text.put("aof_last_write_status", written);
    text.put("aof_current_size", report.node_stats.log_bytes);
    text.put_zero_fields(
        "rdb_saves rdb_last_cow_size rdb_last_load_keys_expired rdb_last_load_keys_loaded \
         aof_rewrite_scheduled aof_rewrites aof_rewrites_consecutive_failures aof_last_cow_size \
         aof_pending_rewrite aof_buffer_length aof_pending_bio_fsync aof_delayed_fsync \
         module_fork_in_progress module_fork_last_cow_size",
    );
}

fn stats_section(InfoInputs { report, .. }: InfoInputs<'_>, text: &mut InfoSectionText) {
    let (statistics, copies) = (&report.statistics, &report.tracking);
    let [commands, bytes_in, bytes_out] = statistics.rates_per_second;
    let [channels, patterns, shard_channels] =
        report.pubsub.channel_name_hashes.each_ref().map(BTreeSet::len);
    text.put("total_connections_received", statistics.accepted_connections);
    text.put("total_commands_processed", statistics.command_count);
    text.put("instantaneous_ops_per_sec", commands);
    text.put("total_net_input_bytes", statistics.bytes_in);
    text.put("total_net_output_bytes", statistics.bytes_out);
    text.put("rejected_connections", statistics.refused_connections);
    text.put("expired_keys", statistics.expired_keys);
    text.put("evicted_keys", statistics.evicted_keys);
    text.put("evicted_clients", 0);
    text.put("keyspace_hits", statistics.hits);
    text.put("keyspace_misses", statistics.misses);
    text.put("pubsub_channels", channels);
    text.put("pubsub_patterns", patterns);
    text.put("pubsubshard_channels", shard_channels);
    text.put("active_defrag_hits", statistics.defrag.hits);
    text.put("active_defrag_misses", statistics.defrag.misses);
    text.put("active_defrag_key_hits", statistics.defrag.key_hits);
    text.put("active_defrag_key_misses", statistics.defrag.key_misses);
    text.put("total_active_defrag_time", statistics.defrag.total_time.0 / 1_000);
    text.put("current_active_defrag_time", statistics.defrag.current_time.0 / 1_000);
    text.put("tracking_total_keys", copies.keys);
    text.put("tracking_total_items", copies.key_reader_pairs);
    text.put("tracking_total_prefixes", copies.prefixes);
    text.put("total_error_replies", statistics.errors.values().sum::<u64>());
    text.put("total_reads_processed", statistics.socket_reads);
    text.put("total_writes_processed", statistics.socket_writes);
    text.put("acl_access_denied_auth", statistics.errors.get("WRONGPASS").copied().unwrap_or(0));
    text.put("acl_access_denied_cmd", report.acl_denials[0]);
    text.put("acl_access_denied_key", report.acl_denials[1]);
    text.put("acl_access_denied_channel", report.acl_denials[2]);
    for (name, bytes) in [("input", bytes_in), ("output", bytes_out)] {
        text.put(format!("instantaneous_{name}_kbps"), format_ratio(bytes, 1_024));
    }
    text.put_zero_fields(
        "total_net_repl_input_bytes total_net_repl_output_bytes sync_full sync_partial_ok \
         sync_partial_err expired_stale_perc expired_time_cap_reached_count evicted_scripts \
         total_eviction_exceeded_time current_eviction_exceeded_time \
         latest_fork_usec total_forks migrate_cached_sockets slave_expires_tracked_keys \
         unexpected_error_replies \
         dump_payload_sanitizations io_threaded_reads_processed io_threaded_writes_processed",
    );
}

/// The section `Replication`. Groups replicate, not nodes, so the details are in the section `Raft`.
fn replication_section(inputs: InfoInputs<'_>, text: &mut InfoSectionText) {
    let InfoInputs { cx, listener, .. } = inputs;
    if cx.health_check_error(listener.redis_mode).is_some() {
        // The role is not `slave`, because libraries that see that role reject writes until their next refresh.
        text.put("role", "unavailable");
    } else if let Some((host, port)) = master_address_if_replica(cx, listener) {
        text.put("role", "slave");
        text.put("master_host", host);
        text.put("master_port", port);
        text.put("master_link_status", "up");
        text.put("slave_priority", 100);
        text.put_zero_fields(
            "master_last_io_seconds_ago master_sync_in_progress slave_repl_offset slave_read_only",
        );
    } else {
        text.put("role", "master");
    }
    let replicas = replica_addresses(cx, listener);
    text.put("connected_slaves", replicas.len());
    for (at, (host, port)) in replicas.into_iter().enumerate() {
        text.put(
            format!("slave{at}"),
            format!("ip={host},port={port},state=online,offset=0,lag=0"),
        );
    }
    text.put("master_failover_state", "no-failover");
    text.put("master_replid", &cx.settings.run_id);
    text.put("master_replid2", "0".repeat(40));
    text.put("master_repl_offset", 0);
    text.put("second_repl_offset", -1);
    text.put_zero_fields(
        "repl_backlog_active repl_backlog_size repl_backlog_first_byte_offset repl_backlog_histlen",
    );
}

fn cpu_section(InfoInputs { cx, .. }: InfoInputs<'_>, text: &mut InfoSectionText) {
    let stats = &cx.topology.stats;
    for (name, micros) in [("sys", stats.cpu_system.0), ("user", stats.cpu_user.0)] {
        let (seconds, rest) = (micros / 1_000_000, micros % 1_000_000);
        text.put(format!("used_cpu_{name}"), format!("{seconds}.{rest:06}"));
    }
    text.put_zero_fields("used_cpu_sys_children used_cpu_user_children");
}

fn command_stats(InfoInputs { report, .. }: InfoInputs<'_>, text: &mut InfoSectionText) {
    for (name, counters) in report.statistics.used_commands() {
        let CommandCounters { calls, total_time, rejected, failed, .. } = counters;
        let (took, mean) = (total_time.0, format_ratio(total_time.0, *calls));
        let times = format!("calls={calls},usec={took},usec_per_call={mean}");
        let failures = format!("rejected_calls={rejected},failed_calls={failed}");
        text.put(format!("cmdstat_{name}"), format!("{times},{failures}"));
    }
}

fn error_stats(InfoInputs { report, .. }: InfoInputs<'_>, text: &mut InfoSectionText) {
    for (code, count) in &report.statistics.errors {
        text.put(format!("errorstat_{code}"), format!("count={count}"));
    }
}

/// The section `Latencystats`. Each percentile is at most an eighth too high.
fn latency_stats(InfoInputs { report, .. }: InfoInputs<'_>, text: &mut InfoSectionText) {
    for (name, counters) in report.statistics.used_commands() {
        let Some(histogram) = &counters.histogram else { continue };
        let [half, most, nearly_all] = [500, 990, 999].map(|share| histogram.within(share));
        let percentiles = format!("p50={half}.000,p99={most}.000,p99.9={nearly_all}.000");
        text.put(format!("latency_percentiles_usec_{name}"), percentiles);
    }
}

fn cluster_section(InfoInputs { listener, .. }: InfoInputs<'_>, text: &mut InfoSectionText) {
    text.put("cluster_enabled", u8::from(!listener.redis_mode.proxies()));
}

fn keyspace_section(InfoInputs { key_counts, .. }: InfoInputs<'_>, text: &mut InfoSectionText) {
    let mean = key_counts.ttl_sum_ms / key_counts.expiring_keys.max(1);
    let mut sizes = key_counts.keys_by_database;
    sizes[0] = sizes.iter().fold((key_counts.key_count, key_counts.expiring_keys), |rest, size| {
        (rest.0.saturating_sub(size.0), rest.1.saturating_sub(size.1))
    });
    for (database, (keys, expiring)) in sizes.into_iter().enumerate().filter(|(_, size)| size.0 > 0)
    {
        let mean = if expiring == 0 { 0 } else { mean };
        text.put(format!("db{database}"), format!("keys={keys},expires={expiring},avg_ttl={mean}"));
    }
}

fn raft_section(InfoInputs { cx, .. }: InfoInputs<'_>, text: &mut InfoSectionText) {
    let view = &cx.topology;
    let led = view.leaders.values().filter(|&&leader| leader == view.node).count();
    text.put("raft_node", view.node);
    text.put("raft_epoch", view.map.epoch);
    text.put("raft_groups", view.map.groups.len());
    text.put("raft_groups_led", led);
    for group in &view.map.groups {
        let leader = view.leader(group.id).map_or_else(|| "none".to_owned(), |id| id.to_string());
        let members: Vec<String> = group.members.iter().map(ToString::to_string).collect();
        let name = format!("raft_{}", group.id);
        text.put(name, format!("leader={leader},members={}", members.join("/")));
    }
}
