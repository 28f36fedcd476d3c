//! `INFO`: this node, with all its cores, in the words of Redis. What Redis would say of things that are not
//! here is left out, unless its clients look for it, or programs that watch servers do (`redis_exporter`, Datadog).

use std::fmt::Write as _;

use super::queries::{count_all_keys, sum_of_keys};
use crate::connection::Connection;
use crate::context::{Context, Part, Question, sum_of};
use crate::gateway::Gateway;
use crate::node::{Listener, NodeFigures, Parameter, REDIS_VERSION};
use crate::node_wide::followed_address;
use crate::protocol::{Args, Verdict};
use crate::stats::{Figures, Report, Sample};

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

type Write = fn(Facts<'_>, &mut String);

struct Section {
    name: &'static str,
    write: Write,
    /// Whether `INFO` without arguments includes the section.
    by_default: bool,
}

const fn section(name: &'static str, by_default: bool, write: Write) -> Section {
    Section { name, write, by_default }
}

const SECTIONS: &[Section] = &[
    section("Server", true, server),
    section("Clients", true, clients),
    section("Memory", true, memory),
    section("Persistence", true, persistence),
    section("Stats", true, stats),
    section("Replication", true, replication),
    section("CPU", true, cpu),
    section("Modules", true, |_, _| {}),
    section("Commandstats", false, command_stats),
    section("Errorstats", true, error_stats),
    section("Latencystats", false, latency_stats),
    section("Cluster", true, cluster),
    section("Keyspace", true, keyspace),
    section("Raft", true, raft),
];

pub(super) fn info(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let is_named = |name: &str| args.from(1).any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let all = is_named("all") || is_named("everything");
    let default = args.len() == 1 || is_named("default");
    let is_shown = |section: &&Section| {
        all || default && section.by_default || is_named(&section.name.to_ascii_lowercase())
    };
    let shown: Vec<&'static Section> = SECTIONS.iter().filter(is_shown).collect();
    let (scripts, listener) = (gateway.scripts.counts(), state.client.listener);
    let is_sentinel = listener.mode.forwards() && state.client.usage.is_for_sentinel();
    let wants_all_keys = listener.mode.forwards() && shown.iter().any(|it| it.name == "Keyspace");
    let verdict = gateway.ask(state, Question::Report, move |cx, parts, writer| {
        let all_keys = match parts.last() {
            Some(Part::Cluster(answer)) => Some(sum_of_keys(answer)),
            _ => None,
        };
        let report = Report { scripts, ..sum_of(parts) };
        let keys = all_keys.as_ref().unwrap_or(&report.figures);
        let mut text = String::new();
        for section in shown {
            if !text.is_empty() {
                text.push_str("\r\n");
            }
            line(&mut text, format_args!("# {}", section.name));
            (section.write)(Facts { cx, report: &report, keys, listener, is_sentinel }, &mut text);
        }
        writer.verbatim(&text);
    });
    if wants_all_keys {
        count_all_keys(gateway, state.client.id);
    }
    verdict
}

fn line(text: &mut String, line: std::fmt::Arguments<'_>) {
    write!(text, "{line}\r\n").expect("a string takes everything");
}

/// Writes a line `name:number` for each number.
fn numbers(text: &mut String, numbers: &[(&str, u64)]) {
    for (name, number) in numbers {
        line(text, format_args!("{name}:{number}"));
    }
}

/// Writes 0 for each of these fields of Redis, which mean nothing here but which monitoring tools look for.
fn none_of(text: &mut String, names: &str) {
    for name in names.split_whitespace() {
        line(text, format_args!("{name}:0"));
    }
}

fn server(Facts { cx, listener, is_sentinel, .. }: Facts<'_>, text: &mut String) {
    // StackExchange.Redis follows a Sentinel only if it says so here.
    let mode = if is_sentinel { "sentinel" } else { listener.mode.name() };
    let settings = &cx.settings;
    let up = cx.now.since(settings.started).0 / 1_000_000;
    line(text, format_args!("redis_version:{REDIS_VERSION}"));
    line(text, format_args!("server_name:sunstar"));
    line(text, format_args!("sunstar_version:{}", env!("CARGO_PKG_VERSION")));
    line(text, format_args!("redis_mode:{mode}"));
    line(text, format_args!("os:Linux"));
    line(text, format_args!("arch_bits:{}", usize::BITS));
    line(text, format_args!("multiplexing_api:epoll"));
    line(text, format_args!("process_id:{}", settings.process));
    line(text, format_args!("run_id:{}", settings.run));
    line(text, format_args!("tcp_port:{}", listener.port));
    line(text, format_args!("server_time_usec:{}", cx.wall_time().0));
    line(text, format_args!("uptime_in_seconds:{up}"));
    line(text, format_args!("uptime_in_days:{}", up / 86_400));
    line(text, format_args!("hz:100"));
    line(text, format_args!("configured_hz:100"));
    line(text, format_args!("io_threads_active:0"));
    line(text, format_args!("cores:{}", settings.smp));
}

fn clients(Facts { cx, report, .. }: Facts<'_>, text: &mut String) {
    let ((query, replies), (watching, watched)) = (report.longest, report.watched);
    numbers(
        text,
        &[
            ("connected_clients", report.clients as u64),
            ("cluster_connections", 0),
            ("maxclients", cx.stats.parameters.amount(Parameter::ClientsMax)),
            ("client_recent_max_input_buffer", query as u64),
            ("client_recent_max_output_buffer", replies as u64),
            ("blocked_clients", report.postponed as u64),
            ("tracking_clients", report.copies.clients as u64),
            ("pubsub_clients", report.pubsub.clients),
            ("watching_clients", watching as u64),
            ("total_watched_keys", watched as u64),
            ("total_blocking_keys", report.blocking.keys.len() as u64),
            ("total_blocking_keys_on_nokey", report.blocking.streams.len() as u64),
        ],
    );
    none_of(text, "clients_in_timeout_table");
}

fn memory(Facts { cx, report, .. }: Facts<'_>, text: &mut String) {
    let (used, resident) = (report.figures.state_bytes, cx.view.figures.resident_bytes);
    let peak = report.peak_bytes.max(used);
    for (name, bytes) in [
        ("used_memory", used),
        ("used_memory_rss", resident),
        ("used_memory_peak", peak),
        ("maxmemory", cx.memory_max()),
    ] {
        line(text, format_args!("{name}:{bytes}"));
        line(text, format_args!("{name}_human:{}", human(bytes)));
    }
    line(text, format_args!("used_memory_peak_perc:{}%", hundredths(used * 100, peak)));
    let data = used.saturating_sub(report.figures.working_bytes);
    line(text, format_args!("used_memory_overhead:{}", used - data));
    line(text, format_args!("used_memory_dataset:{data}"));
    line(text, format_args!("used_memory_dataset_perc:{}%", hundredths(data * 100, used)));
    line(text, format_args!("mem_not_counted_for_evict:{}", used - data));
    let policy = cx.stored.get("maxmemory-policy").unwrap_or("noeviction");
    line(text, format_args!("maxmemory_policy:{policy}"));
    line(text, format_args!("mem_fragmentation_ratio:{}", hundredths(resident, used)));
    let beside = i128::from(resident) - i128::from(used);
    line(text, format_args!("mem_fragmentation_bytes:{beside}"));
    line(text, format_args!("mem_clients_normal:{}", report.client_bytes));
    let [scripts, libraries, functions] = report.scripts;
    line(text, format_args!("number_of_cached_scripts:{scripts}"));
    line(text, format_args!("number_of_functions:{functions}"));
    line(text, format_args!("number_of_libraries:{libraries}"));
    line(text, format_args!("mem_allocator:mimalloc"));
    line(text, format_args!("lazyfree_pending_objects:{}", report.figures.unreclaimed_keys));
    none_of(
        text,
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
fn persistence(Facts { cx, report, .. }: Facts<'_>, text: &mut String) {
    line(text, format_args!("loading:{}", u8::from(cx.service.loading.is_some())));
    if let Some(loading) = cx.service.loading {
        line(text, format_args!("loading_loaded_perc:{}", loading.percent));
    }
    line(text, format_args!("async_loading:0"));
    line(text, format_args!("rdb_changes_since_last_save:0"));
    line(text, format_args!("rdb_bgsave_in_progress:0"));
    line(text, format_args!("rdb_last_save_time:{}", cx.wall_time().0 / 1_000_000));
    line(text, format_args!("rdb_last_bgsave_status:ok"));
    line(text, format_args!("rdb_last_bgsave_time_sec:-1"));
    line(text, format_args!("rdb_current_bgsave_time_sec:-1"));
    line(text, format_args!("aof_enabled:1"));
    line(text, format_args!("aof_rewrite_in_progress:0"));
    line(text, format_args!("aof_last_rewrite_time_sec:-1"));
    line(text, format_args!("aof_current_rewrite_time_sec:-1"));
    line(text, format_args!("aof_last_bgrewrite_status:ok"));
    // Redis reports a full disk in this field.
    let written = if report.figures.full_cores == 0 { "ok" } else { "err" };
    line(text, format_args!("aof_last_write_status:{written}"));
    line(text, format_args!("aof_current_size:{}", report.figures.log_bytes));
    none_of(
        text,
        "rdb_saves rdb_last_cow_size rdb_last_load_keys_expired rdb_last_load_keys_loaded \
         aof_rewrite_scheduled aof_rewrites aof_rewrites_consecutive_failures aof_last_cow_size \
         aof_pending_rewrite aof_buffer_length aof_pending_bio_fsync aof_delayed_fsync \
         module_fork_in_progress module_fork_last_cow_size",
    );
}

fn stats(Facts { report, .. }: Facts<'_>, text: &mut String) {
    let (statistics, copies) = (&report.statistics, &report.copies);
    let [channels, patterns, shard_channels] =
        report.pubsub.names.each_ref().map(|names| names.len() as u64);
    numbers(
        text,
        &[
            ("total_connections_received", statistics.accepted),
            ("total_commands_processed", statistics.commands),
            ("instantaneous_ops_per_sec", statistics.per_second.commands),
            ("total_net_input_bytes", statistics.bytes_in),
            ("total_net_output_bytes", statistics.bytes_out),
            ("rejected_connections", statistics.refused),
            ("expired_keys", statistics.expired),
            ("evicted_keys", statistics.evicted),
            ("evicted_clients", 0),
            ("keyspace_hits", statistics.hits),
            ("keyspace_misses", statistics.misses),
            ("pubsub_channels", channels),
            ("pubsub_patterns", patterns),
            ("pubsubshard_channels", shard_channels),
            ("tracking_total_keys", copies.keys as u64),
            ("tracking_total_items", copies.readers as u64),
            ("tracking_total_prefixes", copies.prefixes as u64),
            ("total_error_replies", statistics.errors.values().sum()),
            ("total_reads_processed", statistics.receipts),
            ("total_writes_processed", statistics.sendings),
            ("acl_access_denied_auth", statistics.errors.get("WRONGPASS").copied().unwrap_or(0)),
            ("acl_access_denied_cmd", report.denied[0]),
            ("acl_access_denied_key", report.denied[1]),
            ("acl_access_denied_channel", report.denied[2]),
        ],
    );
    let Sample { bytes_in, bytes_out, .. } = statistics.per_second;
    for (name, bytes) in [("input", bytes_in), ("output", bytes_out)] {
        line(text, format_args!("instantaneous_{name}_kbps:{}", hundredths(bytes, 1_024)));
    }
    none_of(
        text,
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
fn replication(Facts { cx, listener, .. }: Facts<'_>, text: &mut String) {
    if cx.outage(listener.mode).is_some() || cx.service.loading.is_some() {
        // Not `slave`: libraries that have seen that refuse writes until they look again.
        line(text, format_args!("role:unavailable"));
    } else if let Some((host, port)) = followed_address(cx, listener) {
        line(text, format_args!("role:slave"));
        line(text, format_args!("master_host:{host}"));
        line(text, format_args!("master_port:{port}"));
        line(text, format_args!("master_link_status:up"));
        line(text, format_args!("slave_priority:100"));
        none_of(
            text,
            "master_last_io_seconds_ago master_sync_in_progress slave_repl_offset slave_read_only",
        );
    } else {
        line(text, format_args!("role:master"));
    }
    line(text, format_args!("connected_slaves:0"));
    line(text, format_args!("master_failover_state:no-failover"));
    line(text, format_args!("master_replid:{}", cx.settings.run));
    line(text, format_args!("master_replid2:{}", "0".repeat(40)));
    line(text, format_args!("master_repl_offset:0"));
    line(text, format_args!("second_repl_offset:-1"));
    none_of(
        text,
        "repl_backlog_active repl_backlog_size repl_backlog_first_byte_offset repl_backlog_histlen",
    );
}

fn cpu(Facts { cx, .. }: Facts<'_>, text: &mut String) {
    let figures = &cx.view.figures;
    for (name, micros) in [("sys", figures.cpu_system.0), ("user", figures.cpu_user.0)] {
        let (seconds, rest) = (micros / 1_000_000, micros % 1_000_000);
        line(text, format_args!("used_cpu_{name}:{seconds}.{rest:06}"));
    }
    none_of(text, "used_cpu_sys_children used_cpu_user_children");
}

fn command_stats(Facts { report, .. }: Facts<'_>, text: &mut String) {
    for (name, Figures { calls, took, rejected, failed, .. }) in report.statistics.of_commands() {
        let (took, mean) = (took.0, hundredths(took.0, *calls));
        line(
            text,
            format_args!(
                "cmdstat_{name}:calls={calls},usec={took},usec_per_call={mean},\
                 rejected_calls={rejected},failed_calls={failed}"
            ),
        );
    }
}

fn error_stats(Facts { report, .. }: Facts<'_>, text: &mut String) {
    for (code, count) in &report.statistics.errors {
        line(text, format_args!("errorstat_{code}:count={count}"));
    }
}

/// The section `Latencystats`. Each percentile is at most an eighth too high.
fn latency_stats(Facts { report, .. }: Facts<'_>, text: &mut String) {
    for (name, figures) in report.statistics.of_commands() {
        let Some(histogram) = &figures.histogram else { continue };
        let [half, most, nearly_all] = [500, 990, 999].map(|share| histogram.within(share));
        line(
            text,
            format_args!(
                "latency_percentiles_usec_{name}:p50={half}.000,p99={most}.000,\
                 p99.9={nearly_all}.000"
            ),
        );
    }
}

fn cluster(Facts { listener, .. }: Facts<'_>, text: &mut String) {
    line(text, format_args!("cluster_enabled:{}", u8::from(!listener.mode.forwards())));
}

fn keyspace(Facts { keys: figures, .. }: Facts<'_>, text: &mut String) {
    let (mean, mut sizes) =
        (figures.expiring_in_ms / figures.expiring_keys.max(1), figures.databases);
    sizes[0] = sizes.iter().fold((figures.keys, figures.expiring_keys), |rest, size| {
        (rest.0.saturating_sub(size.0), rest.1.saturating_sub(size.1))
    });
    for (database, (keys, expiring)) in sizes.into_iter().enumerate().filter(|(_, size)| size.0 > 0)
    {
        let mean = if expiring == 0 { 0 } else { mean };
        line(text, format_args!("db{database}:keys={keys},expires={expiring},avg_ttl={mean}"));
    }
}

fn raft(Facts { cx, .. }: Facts<'_>, text: &mut String) {
    let view = &cx.view;
    let led = view.leaders.values().filter(|&&leader| leader == view.node).count();
    line(text, format_args!("raft_node:{}", view.node));
    line(text, format_args!("raft_epoch:{}", view.map.epoch));
    line(text, format_args!("raft_groups:{}", view.map.groups.len()));
    line(text, format_args!("raft_groups_led:{led}"));
    for group in &view.map.groups {
        let leader = view.leader(group.id).map_or_else(|| "none".to_owned(), |id| id.to_string());
        let members: Vec<String> = group.members.iter().map(ToString::to_string).collect();
        line(text, format_args!("raft_{}:leader={leader},members={}", group.id, members.join("/")));
    }
}
