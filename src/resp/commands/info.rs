//! `INFO`: this node, with all its cores, in the words of Redis. What Redis would say of things that are not
//! here is left out, unless its clients look for it, or programs that watch servers do (`redis_exporter`, Datadog).

use std::collections::BTreeSet;
use std::fmt::{Display, Write as _};

use super::queries::{count_all_keys, sum_of_keys};
use crate::connection::Connection;
use crate::context::{Context, Part, Question, sum_of};
use crate::gateway::Gateway;
use crate::node::{Listener, NodeFigures, Parameter, REDIS_VERSION};
use crate::node_wide::followed_address;
use crate::protocol::{Args, Verdict};
use crate::stats::{Figures, Report};

/// The facts from which the sections of `INFO` are written.
#[derive(Clone, Copy)]
struct Facts<'a> {
    cx: &'a Context,
    /// The sum of all cores' reports.
    report: &'a Report,
    /// The keys that the client would find: those of the groups led here, or for a plain client those of all groups.
    keys: &'a NodeFigures,
    /// The listener of the client that asks.
    listener: Listener,
    /// The client takes the node for a Sentinel.
    is_sentinel: bool,
}

/// Writes the fields of one section.
type Write = fn(Facts<'_>, &mut Text);

/// The sections that `INFO` without arguments leaves out.
const ON_REQUEST: [&str; 2] = ["Commandstats", "Latencystats"];

const SECTIONS: &[(&str, Write)] = &[
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", replication),
    ("CPU", cpu),
    ("Modules", |_, _| {}),
    ("Commandstats", command_stats),
    ("Errorstats", error_stats),
    ("Latencystats", latency_stats),
    ("Cluster", cluster),
    ("Keyspace", keyspace),
    ("Raft", raft),
];

pub(super) fn info(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let is_named = |name: &str| (1..args.len()).any(|at| args.is(at, name));
    let all = is_named("all") || is_named("everything");
    let default = args.len() == 1 || is_named("default");
    let is_shown = |name: &str| all || default && !ON_REQUEST.contains(&name) || is_named(name);
    let shown: Vec<_> = SECTIONS.iter().filter(|(name, _)| is_shown(name)).collect();
    let (scripts, listener) = (gateway.scripts.counts(), state.client.listener);
    let is_sentinel = listener.mode.forwards() && state.client.usage.is_for_sentinel();
    let wants_all_keys = listener.mode.forwards() && is_shown("Keyspace");
    let verdict = gateway.ask(state, Question::Report, move |cx, parts, writer| {
        let all_keys = match parts.last() {
            Some(Part::Cluster(answer)) => Some(sum_of_keys(answer)),
            _ => None,
        };
        let report = Report { scripts, ..sum_of(parts) };
        let keys = all_keys.as_ref().unwrap_or(&report.figures);
        let sections = shown.into_iter().map(|(name, write)| {
            let mut text = Text(format!("# {name}\r\n"));
            write(Facts { cx, report: &report, keys, listener, is_sentinel }, &mut text);
            text.0
        });
        writer.verbatim(&sections.collect::<Vec<_>>().join("\r\n"));
    });
    if wants_all_keys {
        count_all_keys(gateway, state.client.id);
    }
    verdict
}

/// The text of a section.
struct Text(String);

impl Text {
    fn put(&mut self, name: impl Display, value: impl Display) {
        write!(self.0, "{name}:{value}\r\n").expect("a string takes everything");
    }

    /// Writes 0 for each of these fields of Redis, which mean nothing here but which monitoring tools look for.
    fn zeros(&mut self, names: &str) {
        names.split_whitespace().for_each(|name| self.put(name, 0));
    }
}

fn server(Facts { cx, listener, is_sentinel, .. }: Facts<'_>, text: &mut Text) {
    // StackExchange.Redis follows a Sentinel only if it says so here.
    let mode = if is_sentinel { "sentinel" } else { listener.mode.name() };
    let settings = &cx.settings;
    let up = cx.now.since(settings.started).0 / 1_000_000;
    text.put("redis_version", REDIS_VERSION);
    text.put("server_name", "sunstar");
    text.put("sunstar_version", env!("CARGO_PKG_VERSION"));
    text.put("redis_mode", mode);
    text.put("os", "Linux");
    text.put("arch_bits", usize::BITS);
    text.put("multiplexing_api", "epoll");
    text.put("process_id", settings.process);
    text.put("run_id", &settings.run);
    text.put("tcp_port", listener.port);
    text.put("server_time_usec", cx.wall_time().0);
    text.put("uptime_in_seconds", up);
    text.put("uptime_in_days", up / 86_400);
    text.put("hz", 100);
    text.put("configured_hz", 100);
    text.put("io_threads_active", 0);
    text.put("cores", settings.smp);
}

fn clients(Facts { cx, report, .. }: Facts<'_>, text: &mut Text) {
    let ((query, replies), (watching, watched)) = (report.longest, report.watched);
    text.put("connected_clients", report.clients);
    text.put("cluster_connections", 0);
    text.put("maxclients", cx.stats.parameters.amount(Parameter::ClientsMax));
    text.put("client_recent_max_input_buffer", query);
    text.put("client_recent_max_output_buffer", replies);
    text.put("blocked_clients", report.postponed);
    text.put("tracking_clients", report.copies.clients);
    text.put("pubsub_clients", report.pubsub.clients);
    text.put("watching_clients", watching);
    text.put("total_watched_keys", watched);
    text.put("total_blocking_keys", report.blocking.keys.len());
    text.put("total_blocking_keys_on_nokey", report.blocking.streams.len());
    text.zeros("clients_in_timeout_table");
}

fn memory(Facts { cx, report, .. }: Facts<'_>, text: &mut Text) {
    let (used, resident) = (report.figures.state_bytes, cx.view.figures.resident_bytes);
    let peak = report.peak_bytes.max(used);
    for (name, bytes) in [
        ("used_memory", used),
        ("used_memory_rss", resident),
        ("used_memory_peak", peak),
        ("maxmemory", cx.memory_max()),
    ] {
        text.put(name, bytes);
        text.put(format!("{name}_human"), human(bytes));
    }
    text.put("used_memory_peak_perc", format!("{}%", hundredths(used * 100, peak)));
    let data = used.saturating_sub(report.figures.working_bytes);
    text.put("used_memory_overhead", used - data);
    text.put("used_memory_dataset", data);
    text.put("used_memory_dataset_perc", format!("{}%", hundredths(data * 100, used)));
    text.put("mem_not_counted_for_evict", used - data);
    let policy = cx.stored.get("maxmemory-policy").unwrap_or("noeviction");
    text.put("maxmemory_policy", policy);
    text.put("mem_fragmentation_ratio", hundredths(resident, used));
    let beside = i128::from(resident) - i128::from(used);
    text.put("mem_fragmentation_bytes", beside);
    text.put("mem_clients_normal", report.client_bytes);
    let [scripts, libraries, functions] = report.scripts;
    text.put("number_of_cached_scripts", scripts);
    text.put("number_of_functions", functions);
    text.put("number_of_libraries", libraries);
    text.put("mem_allocator", "mimalloc");
    text.put("lazyfree_pending_objects", report.figures.unreclaimed_keys);
    text.zeros(
        "used_memory_startup used_memory_lua used_memory_vm_eval \
         used_memory_scripts_eval \
         used_memory_vm_functions used_memory_vm_total used_memory_functions used_memory_scripts \
         mem_replication_backlog mem_total_replication_buffers \
         mem_clients_slaves mem_cluster_links mem_aof_buffer active_defrag_running",
    );
}

/// Formats `part` divided by `whole` with two decimals; 0.00 if `whole` is 0.
pub(super) fn hundredths(part: u64, whole: u64) -> String {
    let hundredths = u128::from(part) * 100 / u128::from(whole).max(1);
    let hundredths = if whole == 0 { 0 } else { hundredths };
    format!("{}.{:02}", hundredths / 100, hundredths % 100)
}

#[expect(clippy::cast_precision_loss, reason = "two decimals for people")]
fn human(bytes: u64) -> String {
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
fn persistence(Facts { cx, report, .. }: Facts<'_>, text: &mut Text) {
    text.put("loading", u8::from(cx.service.loading.is_some()));
    if let Some(loading) = cx.service.loading {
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
    let written = if report.figures.full_cores == 0 { "ok" } else { "err" };
    text.put("aof_last_write_status", written);
    text.put("aof_current_size", report.figures.log_bytes);
    text.zeros(
        "rdb_saves rdb_last_cow_size rdb_last_load_keys_expired rdb_last_load_keys_loaded \
         aof_rewrite_scheduled aof_rewrites aof_rewrites_consecutive_failures aof_last_cow_size \
         aof_pending_rewrite aof_buffer_length aof_pending_bio_fsync aof_delayed_fsync \
         module_fork_in_progress module_fork_last_cow_size",
    );
}

fn stats(Facts { report, .. }: Facts<'_>, text: &mut Text) {
    let (statistics, copies) = (&report.statistics, &report.copies);
    let [commands, bytes_in, bytes_out] = statistics.per_second;
    let [channels, patterns, shard_channels] = report.pubsub.names.each_ref().map(BTreeSet::len);
    text.put("total_connections_received", statistics.accepted);
    text.put("total_commands_processed", statistics.commands);
    text.put("instantaneous_ops_per_sec", commands);
    text.put("total_net_input_bytes", statistics.bytes_in);
    text.put("total_net_output_bytes", statistics.bytes_out);
    text.put("rejected_connections", statistics.refused);
    text.put("expired_keys", statistics.expired);
    text.put("evicted_keys", statistics.evicted);
    text.put("evicted_clients", 0);
    text.put("keyspace_hits", statistics.hits);
    text.put("keyspace_misses", statistics.misses);
    text.put("pubsub_channels", channels);
    text.put("pubsub_patterns", patterns);
    text.put("pubsubshard_channels", shard_channels);
    text.put("tracking_total_keys", copies.keys);
    text.put("tracking_total_items", copies.readers);
    text.put("tracking_total_prefixes", copies.prefixes);
    text.put("total_error_replies", statistics.errors.values().sum::<u64>());
    text.put("total_reads_processed", statistics.receipts);
    text.put("total_writes_processed", statistics.sendings);
    text.put("acl_access_denied_auth", statistics.errors.get("WRONGPASS").copied().unwrap_or(0));
    text.put("acl_access_denied_cmd", report.denied[0]);
    text.put("acl_access_denied_key", report.denied[1]);
    text.put("acl_access_denied_channel", report.denied[2]);
    for (name, bytes) in [("input", bytes_in), ("output", bytes_out)] {
        text.put(format!("instantaneous_{name}_kbps"), hundredths(bytes, 1_024));
    }
    text.zeros(
        "total_net_repl_input_bytes total_net_repl_output_bytes sync_full sync_partial_ok \
         sync_partial_err expired_stale_perc expired_time_cap_reached_count evicted_scripts \
         total_eviction_exceeded_time current_eviction_exceeded_time \
         latest_fork_usec total_forks migrate_cached_sockets slave_expires_tracked_keys \
         active_defrag_hits active_defrag_misses active_defrag_key_hits active_defrag_key_misses \
         total_active_defrag_time current_active_defrag_time unexpected_error_replies \
         dump_payload_sanitizations io_threaded_reads_processed io_threaded_writes_processed",
    );
}

/// The section `Replication`. Groups replicate, not nodes, so the details are in the section `Raft`.
fn replication(Facts { cx, listener, .. }: Facts<'_>, text: &mut Text) {
    if cx.outage(listener.mode).is_some() || cx.service.loading.is_some() {
        // Not `slave`: libraries that have seen that refuse writes until they look again.
        text.put("role", "unavailable");
    } else if let Some((host, port)) = followed_address(cx, listener) {
        text.put("role", "slave");
        text.put("master_host", host);
        text.put("master_port", port);
        text.put("master_link_status", "up");
        text.put("slave_priority", 100);
        text.zeros(
            "master_last_io_seconds_ago master_sync_in_progress slave_repl_offset slave_read_only",
        );
    } else {
        text.put("role", "master");
    }
    text.put("connected_slaves", 0);
    text.put("master_failover_state", "no-failover");
    text.put("master_replid", &cx.settings.run);
    text.put("master_replid2", "0".repeat(40));
    text.put("master_repl_offset", 0);
    text.put("second_repl_offset", -1);
    text.zeros(
        "repl_backlog_active repl_backlog_size repl_backlog_first_byte_offset repl_backlog_histlen",
    );
}

fn cpu(Facts { cx, .. }: Facts<'_>, text: &mut Text) {
    let figures = &cx.view.figures;
    for (name, micros) in [("sys", figures.cpu_system.0), ("user", figures.cpu_user.0)] {
        let (seconds, rest) = (micros / 1_000_000, micros % 1_000_000);
        text.put(format!("used_cpu_{name}"), format!("{seconds}.{rest:06}"));
    }
    text.zeros("used_cpu_sys_children used_cpu_user_children");
}

fn command_stats(Facts { report, .. }: Facts<'_>, text: &mut Text) {
    for (name, Figures { calls, took, rejected, failed, .. }) in report.statistics.of_commands() {
        let (took, mean) = (took.0, hundredths(took.0, *calls));
        let times = format!("calls={calls},usec={took},usec_per_call={mean}");
        let failures = format!("rejected_calls={rejected},failed_calls={failed}");
        text.put(format!("cmdstat_{name}"), format!("{times},{failures}"));
    }
}

fn error_stats(Facts { report, .. }: Facts<'_>, text: &mut Text) {
    for (code, count) in &report.statistics.errors {
        text.put(format!("errorstat_{code}"), format!("count={count}"));
    }
}

/// The section `Latencystats`. Each percentile is at most an eighth too high.
fn latency_stats(Facts { report, .. }: Facts<'_>, text: &mut Text) {
    for (name, figures) in report.statistics.of_commands() {
        let Some(histogram) = &figures.histogram else { continue };
        let [half, most, nearly_all] = [500, 990, 999].map(|share| histogram.within(share));
        let percentiles = format!("p50={half}.000,p99={most}.000,p99.9={nearly_all}.000");
        text.put(format!("latency_percentiles_usec_{name}"), percentiles);
    }
}

fn cluster(Facts { listener, .. }: Facts<'_>, text: &mut Text) {
    text.put("cluster_enabled", u8::from(!listener.mode.forwards()));
}

fn keyspace(Facts { keys: figures, .. }: Facts<'_>, text: &mut Text) {
    let (mean, mut sizes) =
        (figures.expiring_in_ms / figures.expiring_keys.max(1), figures.databases);
    sizes[0] = sizes.iter().fold((figures.keys, figures.expiring_keys), |rest, size| {
        (rest.0.saturating_sub(size.0), rest.1.saturating_sub(size.1))
    });
    for (database, (keys, expiring)) in sizes.into_iter().enumerate().filter(|(_, size)| size.0 > 0)
    {
        let mean = if expiring == 0 { 0 } else { mean };
        text.put(format!("db{database}"), format!("keys={keys},expires={expiring},avg_ttl={mean}"));
    }
}

fn raft(Facts { cx, .. }: Facts<'_>, text: &mut Text) {
    let view = &cx.view;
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
