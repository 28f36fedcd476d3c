//! Tests of the server commands, such as `CONFIG`, `INFO` and `COMMAND`.

use sunstar_base::Micros;
use sunstar_commands::Command;
use tracing::level_filters::LevelFilter;

use super::{Harness, NodeStats, TopologyView};

#[test]
fn keepalive_and_log_level_default_to_the_nodes_settings() {
    let (mut env, client) = Harness::with_client();
    env.gateway.set_configured_log_level(LevelFilter::ERROR);
    env.check(client, "CONFIG GET loglevel", "*2 loglevel warning");
    assert_eq!((env.gateway.keepalive_seconds(), env.gateway.log_filter()), (300, None));
    env.check(client, "CONFIG SET loglevel NOTICE tcp-keepalive 60", "+OK");
    env.gateway.set_configured_log_level(LevelFilter::ERROR);
    env.check(client, "CONFIG GET loglevel tcp-keepalive", "*4 loglevel notice tcp-keepalive 60");
    assert_eq!((env.gateway.keepalive_seconds(), env.gateway.log_filter()), (60, Some("info")));
    env.check_contains(client, "CONFIG SET loglevel info\r\n", "one of the following: debug");
}

#[test]
fn min_replicas_to_write_is_limited_to_the_quorum() {
    let (mut env, client) = Harness::with_client();
    env.check_contains(client, "CONFIG SET min-replicas-to-write 2\r\n", "at most 1,");
    env.check(client, "CONFIG SET min-slaves-to-write 1 min-slaves-max-lag 5", "+OK");
    env.check(client, "CONFIG GET min-replicas-to-write", "*2 min-replicas-to-write 1");
    let mut view = env.gateway.topology().clone();
    std::rc::Rc::make_mut(&mut view.map).groups[1].members.truncate(1);
    env.gateway.update_topology(view);
    env.check(client, "CONFIG GET min-replicas-to-write", "*2 min-replicas-to-write 0");
}

#[test]
fn settings_are_changed_all_or_none() {
    let (mut env, client) = Harness::with_client();
    let failed = |name: &str, reason: &str| {
        format!("-ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")
    };
    let no_number = "argument couldn't be parsed into an integer";
    let limits = "client-output-buffer-limit";
    let wrong_count = "Wrong number of arguments in buffer limit configuration.";
    let cases: &[(&str, &str)] = &[
        ("maxclients x", &failed("maxclients", no_number)),
        ("timeout 5 maxclients x", &failed("maxclients", no_number)),
        ("timeout -1", &failed("timeout", "argument must be between 0 and 2147483647 inclusive")),
        ("timeout 1 timeout 2", &failed("timeout", "duplicate parameter")),
        ("latency-tracking x", &failed("latency-tracking", "argument must be 'yes' or 'no'")),
        ("cluster-enabled no", &failed("cluster-enabled", "can't set immutable config")),
        ("client-output-buffer-limit x", &failed(limits, wrong_count)),
        ("timeout 5 foo 1", "-ERR Unknown option or number of arguments for CONFIG SET - 'foo'"),
        ("appendonly yes", "+OK"),
    ];
    env.check_subcommands(client, "CONFIG SET", cases);
    let reply = env.send(client, "CONFIG GET timeout client-output*\r\n");
    assert!(reply.contains("pubsub 33554432 8388608 60\r\n"), "{reply}");
    assert!(reply.ends_with("$7\r\ntimeout\r\n$1\r\n0\r\n"), "{reply}");
}

/// The time that clients wait during an outage shows in the latency statistics.
#[test]
fn latencies_include_the_time_that_clients_waited() {
    let (mut env, client) = Harness::with_client();
    env.send(client, "SET k 1\r\nCONFIG SET latency-monitor-threshold 50\r\nCONFIG RESETSTAT\r\n");
    env.is_partitioned = true;
    env.send(client, "APPEND k \"a b\"\r\nSET k 2\r\n");
    env.now = env.now + Micros::from_millis(120);
    env.heal_partition();
    assert_eq!(env.take_replies(client), ":4\r\n+OK\r\n");
    let latest = env.send(client, "LATENCY LATEST\r\n");
    let event = |name: &str| format!("*4\r\n${}\r\n{name}\r\n:1\r\n:120\r\n:120\r\n", name.len());
    assert_eq!(latest, format!("*2\r\n{}{}", event("command"), event("fast-command")));
    assert_eq!(env.send(client, "LATENCY HISTORY command\r\n"), "*1\r\n*2\r\n:1\r\n:120\r\n");
    let graph = env.send(client, "LATENCY GRAPH command\r\n");
    let head = "command - high 120 ms, low 120 ms (all time high 120 ms)\n-----";
    assert!(graph.contains(head) && graph.ends_with("\n_\n \n0\ns\n\r\n"), "{graph}");
    let none = "-ERR No samples available for event 'nosuch'\r\n";
    assert_eq!(env.send(client, "LATENCY GRAPH nosuch\r\n"), none);
    let histogram = env.send(client, "LATENCY HISTOGRAM append nosuch\r\n");
    let expected = "*2\r\n$6\r\nappend\r\n*4\r\n$5\r\ncalls\r\n:1\r\n$14\r\nhistogram_usec\r\n*2\r\n\
                    :131072\r\n:1\r\n";
    assert_eq!(histogram, expected);
    let slow = env.send(client, "SLOWLOG GET 1\r\n");
    assert!(slow.contains(":120000\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\n2\r\n"), "{slow}");
    assert_eq!(env.send(client, "LATENCY RESET command\r\nLATENCY RESET\r\n"), ":1\r\n:1\r\n");
    env.check_contains(client, "LATENCY DOCTOR\r\n", "No command took 50 ms or more");
}

#[test]
fn commands_and_subcommands_are_described_alike() {
    let (mut env, client) = Harness::with_client();
    for (input, expected) in [
        (
            "INFO config|get",
            "*1\r\n*10\r\n$10\r\nconfig|get\r\n:-3\r\n*4\r\n+admin\r\n+noscript\r\n+loading\r\n+stale\r\n\
             :0\r\n:0\r\n:0\r\n*3\r\n+@admin\r\n+@dangerous\r\n+@slow\r\n*0\r\n*0\r\n*0\r\n",
        ),
        ("INFO nosuch", "*1\r\n*-1\r\n"),
        ("DOCS client|id", "*2\r\n$9\r\nclient|id\r\n*6\r\n$7\r\nsummary\r\n"),
        ("LIST FILTERBY PATTERN slowlog|l*", "*1\r\n$11\r\nslowlog|len\r\n"),
        ("LIST FILTERBY ACLCAT nosuch", "*0\r\n"),
        ("GETKEYS GET a b", "-ERR Invalid number of arguments specified for command\r\n"),
        ("GETKEYS PING a", "-ERR The command has no key arguments\r\n"),
        ("GETKEYS nosuch a", "-ERR Invalid command specified\r\n"),
        ("GETKEYSANDFLAGS GET a", "*1\r\n*2\r\n$1\r\na\r\n*2\r\n+RO\r\n+access\r\n"),
    ] {
        env.assert_reply_prefix(client, &format!("COMMAND {input}\r\n"), expected);
    }
}

/// The replies are those of Redis 7.2.11.
#[test]
fn the_keys_of_malformed_commands_are_those_that_redis_names() {
    const INVALID_ARGS: &str = "-ERR Invalid arguments specified for command";
    let (mut env, client) = Harness::with_client();
    for (command, keys) in [
        ("ZUNIONSTORE d 1 a", "*2 *2 d *2 +OW +update *2 a *2 +RO +access"),
        ("ZUNIONSTORE d 0 a", INVALID_ARGS),
        ("ZUNIONSTORE d 2 a", INVALID_ARGS),
        ("ZUNIONSTORE d x a", INVALID_ARGS),
        ("ZUNIONSTORE d +1 a", "*2 *2 a *0 *2 d *0"),
        ("ZUNION 01 a", "*1 *2 a *0"),
        ("ZUNION 1.5 a", "*1 *2 a *0"),
        ("ZUNION 4294967297 a", "*1 *2 a *0"),
        ("EVAL x 01 a", "*1 *2 a *0"),
        ("EVAL x 5 a", "*0"),
        ("XREAD STREAMS a b 0", "*1 *2 a *2 +RO +access"),
        ("XREAD COUNT 1 STREAMS a", INVALID_ARGS),
        ("SORT a LIMIT STORE b", "*1 *2 a *2 +RO +access"),
        ("SORT a STOREDIST STORE b", "*2 *2 a *2 +RO +access *2 b *2 +OW +update"),
        ("GEORADIUS a 1 1 1 m GET STORE b", "*2 *2 a *2 +RO +access *2 b *2 +OW +update"),
    ] {
        let reply = env.send(client, &format!("COMMAND GETKEYSANDFLAGS {command}\r\n"));
        let reply: Vec<_> = reply.lines().filter(|line| !line.starts_with('$')).collect();
        assert_eq!(reply.join(" "), keys, "{command}");
    }
}

#[test]
fn the_list_of_commands_is_an_array_in_resp3_too() {
    let (mut env, client) = Harness::with_client();
    env.send(client, "HELLO 3\r\n");
    assert_eq!(env.send(client, "COMMAND LIST FILTERBY PATTERN ge?\r\n"), "*1\r\n$3\r\nget\r\n");
}

#[test]
fn info_shows_the_requested_sections() {
    let (mut env, client) = Harness::with_client();
    let sections = |text: &str| -> Vec<String> {
        let titles = text.lines().filter_map(|line| line.strip_prefix("# "));
        titles.map(str::to_owned).collect()
    };
    let all = "Server Clients Memory Persistence Stats Replication CPU Modules Commandstats Errorstats \
               Latencystats Cluster Keyspace Raft";
    let reply = env.send(client, "INFO everything\r\n");
    assert_eq!(sections(&reply).join(" "), all);
    let reply = sections(&env.send(client, "INFO\r\n")).join(" ");
    assert_eq!(reply, all.replace("Commandstats ", "").replace("Latencystats ", ""));
    assert_eq!(sections(&env.send(client, "INFO cpu nosuch RAFT\r\n")), ["CPU", "Raft"]);
    assert_eq!(env.send(client, "INFO nosuch\r\n"), "$0\r\n\r\n");
}

/// The `INFO` fields that `redis_exporter` and the Datadog agent read, except those of other servers, replicas and
/// allocators.
const MONITORED_FIELDS: &str = "uptime_in_seconds process_id io_threads_active redis_mode os maxmemory_policy tcp_port run_id
    master_replid configured_hz hz connected_clients blocked_clients maxclients tracking_clients clients_in_timeout_table
    pubsub_clients watching_clients total_watched_keys total_blocking_keys total_blocking_keys_on_nokey
    client_recent_max_output_buffer client_recent_max_input_buffer used_memory used_memory_rss used_memory_peak
    used_memory_lua used_memory_vm_eval used_memory_scripts_eval used_memory_overhead used_memory_startup
    used_memory_dataset number_of_cached_scripts number_of_functions number_of_libraries used_memory_vm_functions
    used_memory_scripts used_memory_functions used_memory_vm_total maxmemory mem_fragmentation_ratio
    mem_fragmentation_bytes mem_clients_slaves mem_clients_normal mem_cluster_links mem_aof_buffer
    mem_replication_backlog expired_stale_perc mem_not_counted_for_evict mem_total_replication_buffers
    lazyfree_pending_objects active_defrag_running migrate_cached_sockets active_defrag_hits active_defrag_misses
    active_defrag_key_hits active_defrag_key_misses loading async_loading rdb_changes_since_last_save
    rdb_bgsave_in_progress rdb_last_save_time rdb_last_bgsave_status rdb_last_bgsave_time_sec
    rdb_current_bgsave_time_sec rdb_saves rdb_last_cow_size rdb_last_load_keys_expired rdb_last_load_keys_loaded
    aof_enabled aof_rewrite_in_progress aof_rewrite_scheduled aof_last_rewrite_time_sec aof_current_rewrite_time_sec
    aof_last_cow_size aof_current_size aof_pending_rewrite aof_buffer_length aof_pending_bio_fsync aof_delayed_fsync
    aof_last_bgrewrite_status aof_last_write_status module_fork_in_progress module_fork_last_cow_size
    current_eviction_exceeded_time pubsub_channels pubsub_patterns pubsubshard_channels latest_fork_usec
    tracking_total_keys tracking_total_items tracking_total_prefixes connected_slaves repl_backlog_size
    repl_backlog_active repl_backlog_first_byte_offset repl_backlog_histlen master_repl_offset second_repl_offset
    slave_expires_tracked_keys sync_full sync_partial_ok sync_partial_err total_connections_received
    total_commands_processed rejected_connections total_net_input_bytes total_net_output_bytes
    total_net_repl_input_bytes total_net_repl_output_bytes expired_keys expired_time_cap_reached_count evicted_keys
    evicted_clients evicted_scripts total_eviction_exceeded_time keyspace_hits keyspace_misses used_cpu_sys
    used_cpu_user used_cpu_sys_children used_cpu_user_children unexpected_error_replies total_error_replies
    dump_payload_sanitizations total_reads_processed total_writes_processed io_threaded_reads_processed
    io_threaded_writes_processed acl_access_denied_auth acl_access_denied_cmd acl_access_denied_key
    acl_access_denied_channel instantaneous_ops_per_sec role redis_version cluster_enabled";

#[test]
fn info_has_every_monitored_field_once() {
    let (mut env, client) = Harness::with_client();
    let info = env.send(client, "INFO everything\r\n");
    let names: Vec<&str> = info.lines().filter_map(|line| Some(line.split_once(':')?.0)).collect();
    for wanted in MONITORED_FIELDS.split_whitespace() {
        assert_eq!(names.iter().filter(|name| **name == wanted).count(), 1, "{wanted}");
    }
}

#[test]
fn memory_and_key_statistics_are_current() {
    let (mut env, client) = Harness::with_client();
    let set_stats = |env: &mut Harness, stats| {
        env.gateway.update_topology(TopologyView { stats, ..env.gateway.topology().clone() });
    };
    let node_stats = NodeStats {
        key_count: 4,
        expiring_keys: 2,
        ttl_sum_ms: 3_000,
        state_machine_bytes: 2_000,
        resident_bytes: 3_210,
        ..NodeStats::default()
    };
    set_stats(&mut env, NodeStats { state_machine_bytes: 8_000, ..node_stats });
    set_stats(&mut env, node_stats);
    let info = env.send(client, "INFO\r\n");
    for line in [
        "used_memory:2000",
        "used_memory_peak:8000",
        "used_memory_peak_perc:25.00%",
        "mem_fragmentation_ratio:1.60",
        "mem_fragmentation_bytes:1210",
        "db0:keys=4,expires=2,avg_ttl=1500",
    ] {
        assert!(info.lines().any(|own| own == line), "{line}: {info}");
    }
    set_stats(&mut env, NodeStats { working_memory_bytes: 500, ..node_stats });
    let stats = env.send(client, "HELLO 3\r\nMEMORY STATS\r\n").replace("\r\n", " ");
    for field in [
        "overhead.total :500",
        "dataset.percentage ,75.00",
        "peak.percentage ,25.00",
        "fragmentation ,1.60",
        "fragmentation.bytes :1210",
    ] {
        assert!(stats.contains(&format!(" {field} ")), "{field}: {stats}");
    }
}

#[test]
fn unsupported_commands_are_unknown() {
    let (mut env, client) = Harness::with_client();
    for name in ["SHUTDOWN", "REPLICAOF", "DEBUG", "MIGRATE", "PSYNC"] {
        let expected =
            format!("-ERR unknown command '{name}', with args beginning with: 'a' 'b' \r\n");
        assert_eq!(env.send(client, &format!("{name} a b\r\n")), expected);
    }
    let replies =
        env.send(client, "MODULE LIST\r\nFUNCTION LIST\r\nFUNCTION FLUSH\r\nMODULE LOAD x\r\n");
    assert_eq!(replies, "*0\r\n*0\r\n+OK\r\n-ERR unknown subcommand 'LOAD'. Try MODULE HELP.\r\n");
}

#[test]
fn every_subcommand_of_every_container_is_explained() {
    let (mut env, client) = Harness::with_client();
    for command in Command::all().filter(|command| command.is_container()) {
        let help = env.send(client, &format!("{} HELP\r\n", command.name)).to_lowercase();
        let names: Vec<_> =
            help.lines().filter_map(|line| line.strip_prefix('+')?.split(' ').next()).collect();
        assert_eq!(names[0], command.name);
        for own in command.subcommands().map(Command::short_name) {
            // `SLAVES` is the old name of `REPLICAS`, and is not listed in the help.
            assert!(names[1..].contains(&own) || own == "slaves", "{command:?} {own}");
        }
    }
}
