//! Tests the benchmark engine against fake servers on real sockets.

mod redis;

use sunstar_base::Micros;
use sunstar_client::Options;
use sunstar_fake_cluster::cluster::Faults;
use sunstar_fake_cluster::serve::Served;
use sunstar_history::{History, check};

use super::report::ratio;
use super::sweep::sweep_rates;
use super::verdict::{Goal, search};
use super::workload::Mix;
use super::{LoadError, LoadOptions, Protocol, Report, Workload, remove_keys, run};

fn options(targets: &[String]) -> LoadOptions {
    LoadOptions {
        targets: targets.to_vec(),
        connections: 3,
        in_flight: 50,
        duration: Micros::from_millis(100),
        key_count: 500,
        ..LoadOptions::default()
    }
}

fn run_without_errors(options: &LoadOptions) -> Report {
    let report = run(options, &mut |_| {}).expect("it serves");
    assert!(report.all_succeeded(), "{report}");
    report
}

fn check_history(path: &std::path::Path) -> History {
    let history = History::read(&std::fs::read(path).expect("written")[..]).expect("as written");
    for finding in check(&history.records) {
        assert!(finding.is_clean(), "{finding}");
    }
    history
}

#[test]
fn closed_loop_counts_its_commands() {
    let servers = Served::start(1, Faults::default());
    let options = LoadOptions { workload: Workload::Mixed, ..options(&servers.addresses) };
    let report = run_without_errors(&options);
    assert_eq!((report.r#loop, report.nodes), ("closed", 3));
    assert_eq!(report.ops, report.reads + report.writes);
    assert!(report.reads > 0 && report.writes > 0, "{report}");
    assert_eq!(report.latencies.len(), report.ops);
    let cluster = servers.stop();
    assert_eq!(cluster.store.len(), 500, "every key was written before the reads");
    assert_eq!(cluster.session_count(), 0, "the clients closed their sessions");
}

#[test]
fn open_loop_starts_commands_at_its_rate() {
    let servers = Served::start(2, Faults::default());
    let options = LoadOptions { rate: Some(2_000), ..options(&servers.addresses) };
    let report = run_without_errors(&options);
    assert_eq!((report.r#loop, report.ops), ("open", 200));
}

#[test]
fn appended_values_stay_bounded() {
    let servers = Served::start(3, Faults::default());
    let options = LoadOptions {
        workload: Workload::Append,
        value_size: 200,
        key_count: 3,
        in_flight: 6,
        ..options(&servers.addresses)
    };
    run_without_errors(&options);
    let longest = servers.stop().store.values().map(Vec::len).max().expect("written");
    assert!(longest <= 1_024 + 7 * 200, "{longest}");
}

#[test]
fn invalid_options_are_rejected_with_a_hint() {
    let no_targets = LoadOptions::default();
    assert!(matches!(run(&no_targets, &mut |_| {}), Err(LoadError::NoTarget)));
    let targets = vec!["127.0.0.1:1".to_owned()];
    let too_few = LoadOptions { targets, connections: 8, in_flight: 4, ..LoadOptions::default() };
    let error = run(&too_few, &mut |_| {}).expect_err("fewer commands than connections");
    assert_eq!(
        error.to_string(),
        "--in-flight 4 is out of range: each connection needs one command at least, and 10 million \
         are the most"
    );
}

#[test]
fn history_records_every_command_and_passes_the_check() {
    let servers = Served::start(2, Faults::default());
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("history");
    let options = LoadOptions {
        workload: Workload::Mixed,
        history_path: Some(path.clone()),
        key_count: 50,
        ..options(&servers.addresses)
    };
    let report = run(&options, &mut |_| {}).expect("it serves");
    let history = check_history(&path);
    // Preload writes are recorded in the history but not counted in the report.
    assert_eq!(history.records.len() as u64, report.ops + options.key_count);
    let bad_path = LoadOptions { history_path: Some(folder.path().join("no/file")), ..options };
    let error = run(&bad_path, &mut |_| {}).expect_err("no such folder");
    assert!(error.to_string().starts_with("cannot write the history "), "{error}");
}

#[test]
fn values_of_an_earlier_load_do_not_fail_the_check() {
    let servers = Served::start(1, Faults::default());
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (path, earlier) = (
        folder.path().join("history"),
        LoadOptions { key_count: 50, ..options(&servers.addresses) },
    );
    run_without_errors(&earlier);
    for workload in [Workload::Append, Workload::Get] {
        let history_path = Some(path.clone());
        run_without_errors(&LoadOptions { workload, history_path, ..earlier.clone() });
        check_history(&path);
    }
}

fn resp_options(servers: &redis::RunningServers, protocol: Protocol) -> LoadOptions {
    LoadOptions { protocol, ..options(&servers.addresses) }
}

#[test]
fn benchmarks_a_single_redis_server() {
    let servers = redis::RunningServers::start(1, redis::FakeRedis::default());
    let options =
        LoadOptions { workload: Workload::Mixed, ..resp_options(&servers, Protocol::Resp) };
    let report = run(&options, &mut |_| {}).expect("it serves");
    assert!(report.all_succeeded() && report.reads > 0 && report.writes > 0, "{report}");
    assert_eq!((report.protocol, report.nodes), ("resp", 1));
    let open = LoadOptions { rate: Some(2_000), workload: Workload::Append, ..options };
    let report = run(&open, &mut |_| {}).expect("it serves");
    assert_eq!((report.r#loop, report.ops), ("open", 200));
    assert_eq!(servers.stop().store.len(), 500, "every key was written before the reads");
}

#[test]
fn follows_redis_cluster_redirects() {
    let servers = redis::RunningServers::start(3, redis::FakeRedis::default());
    let options =
        LoadOptions { workload: Workload::Mixed, ..resp_options(&servers, Protocol::RespCluster) };
    let report = run_without_errors(&options);
    assert_eq!((report.protocol, report.nodes), ("resp-cluster", 3));
    let redis = servers.stop();
    assert_eq!(redis.store.len(), 500);
    let replies = redis.slot_map_replies;
    assert!(replies > 3, "each client asks again once a slot has moved: {replies}");
    // Only the commands in flight at the first `MOVED` are redirected. Later ones go straight to the right server.
    assert!((1..500).contains(&redis.moved_replies), "{}", redis.moved_replies);
}

#[test]
fn follows_keys_of_a_slot_that_redis_is_migrating() {
    let redis = redis::FakeRedis { is_migrating: true, ..redis::FakeRedis::default() };
    let servers = redis::RunningServers::start(3, redis);
    let options = resp_options(&servers, Protocol::RespCluster);
    let report = run_without_errors(&LoadOptions { connections: 1, in_flight: 1, ..options });
    assert!(report.ops > 0 && report.ops == servers.stop().asked_commands);
}

#[test]
fn only_commands_that_add_to_the_loads_keys_fill_them() {
    let fillers = |commands: &[&str]| {
        let commands = commands.iter().map(|&it| it.to_owned()).collect();
        Mix::new(&LoadOptions { commands, ..LoadOptions::default() }).expect("valid").fillers
    };
    let mix = ["GET __key__", "SET __key__ 1", "DEL __key__", "LPUSH jobs __key__"];
    assert_eq!(fillers(&mix), [1]);
    assert_eq!(fillers(&[&mix[..], &["0 SET __key__ 2"]].concat()), [4]);
    assert_eq!(fillers(&mix[1..]), [] as [usize; 0]);
}

#[test]
fn writes_on_a_lost_connection_are_unknown_and_not_retried() {
    let redis = redis::FakeRedis { disconnect_after_commands: 100, ..redis::FakeRedis::default() };
    let servers = redis::RunningServers::start(3, redis);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("history");
    let options = LoadOptions {
        workload: Workload::Mixed,
        history_path: Some(path.clone()),
        key_count: 50,
        in_flight: 12,
        // Fix the rate, so that even a slow machine sends 2,000 commands: more than the mock allows per connection.
        rate: Some(20_000),
        ..resp_options(&servers, Protocol::RespCluster)
    };
    let report = run(&options, &mut |_| {}).expect("it serves");
    assert!(report.unknown > 0 && report.errors == 0 && report.ops > 0, "{report}");
    check_history(&path);
}

#[test]
fn cluster_mode_against_a_standalone_server_fails_clearly() {
    let servers = redis::RunningServers::start(1, redis::FakeRedis::default());
    let client_options =
        Options { operation_timeout: Micros::from_millis(200), ..Options::default() };
    let options = LoadOptions { client_options, ..resp_options(&servers, Protocol::RespCluster) };
    let error = run(&options, &mut |_| {}).expect_err("it is none").to_string();
    let address = &servers.addresses[0];
    let words = format!("({address} said: ERR This instance has cluster support disabled)");
    assert!(error.contains(&words) && error.ends_with("--protocol resp"), "{error}");
}

#[test]
fn sweep_stops_once_the_cluster_falls_behind() {
    let servers = Served::start(1, Faults::default());
    let options = options(&servers.addresses);
    let model = run(&options, &mut |_| {}).expect("it serves");
    let rates_with = |highest_open: f64| {
        let mut run = |rate: Option<u64>| {
            let open = |rate| ratio(rate, 1).min(highest_open);
            Ok(Report { ops_per_s: rate.map_or(1_000.0, open), ..model.clone() })
        };
        let points = sweep_rates(&[], &mut run, &mut |_| Ok(())).expect("no run fails");
        points.iter().map(|point| point.rate).collect::<Vec<_>>()
    };
    assert_eq!(rates_with(1_000.0), [50, 100, 250, 400, 500, 650, 800, 900, 1_000]);
    assert_eq!(rates_with(420.0), [50, 100, 250, 400, 500]);
}

#[test]
fn the_verdict_lies_below_the_edge_and_has_held_three_times() {
    let servers = Served::start(1, Faults::default());
    let model = run(&options(&servers.addresses), &mut |_| {}).expect("it serves");
    // A run takes 9 ms above `edge`, and every other time above `shaky`. The one with the number `stop` is stopped.
    let search_with = |shaky: u64, edge: u64, stop: u32| {
        let mut count = 0;
        let mut run = |rate: Option<u64>| {
            count += 1;
            let rate = rate.unwrap_or(100_000);
            let mut report =
                Report { ops_per_s: ratio(rate, 1), stopped: count == stop, ..model.clone() };
            let is_slow = rate > edge || rate > shaky && count % 2 == 0;
            report.latencies.reset();
            report.latencies.saturating_record(if is_slow { 9_000 } else { 1_000 });
            Ok(report)
        };
        let goal = Goal { percentile: 99.0, max_latency_us: 5_000 };
        let verdict = search(goal, &mut run, &mut |_, _| {}).expect("no run fails");
        (verdict.rate.unwrap_or(0), verdict.to_string())
    };
    for (shaky, edge, expected) in [
        (60_000, 60_000, 50_000..55_000),
        (30_000, 60_000, 20_000..30_001),
        (200, 200, 160..190),
        (1 << 30, 1 << 30, 90_000..100_000),
    ] {
        let (rate, text) = search_with(shaky, edge, 0);
        assert!(expected.contains(&rate) && text.contains("in 3 runs in a row"), "{text}");
    }
    assert!(search_with(0, 0, 0).1.contains("No rate was found"));
    assert!(search_with(60_000, 60_000, 1).1.contains("stopped before"));
    assert!(search_with(60_000, 60_000, 4).1.contains("unsure"));
}

#[test]
fn threads_share_the_commands_of_an_open_loop_and_one_history() {
    let servers = Served::start(2, Faults::default());
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("history");
    let report = run_without_errors(&LoadOptions {
        workload: Workload::Mixed,
        threads: 3,
        connections: 4,
        rate: Some(2_000),
        history_path: Some(path.clone()),
        ..options(&servers.addresses)
    });
    assert_eq!((report.ops, report.misses, report.unsent), (200, 0, 0));
    assert_eq!(check_history(&path).records.len(), 200 + 500);
}

#[test]
fn an_open_loop_beyond_the_server_ends_and_counts_what_it_did_not_send() {
    let servers = Served::start(2, Faults::default());
    let report =
        run_without_errors(&LoadOptions { rate: Some(90_000_000), ..options(&servers.addresses) });
    assert!(report.ops > 0 && report.unsent > 0, "{report}");
    assert_eq!(report.ops + report.unsent, 9_000_000);
}

#[test]
fn misses_are_counted_and_only_the_loads_own_keys_are_removed() {
    let mut redis = redis::FakeRedis::default();
    redis.store.insert(b"load-00000000007".to_vec(), b"12 pallets".to_vec());
    let servers = redis::RunningServers::start(1, redis);
    let first = LoadOptions {
        workload: Workload::Get,
        key_count: 10,
        ..resp_options(&servers, Protocol::Resp)
    };
    let second = LoadOptions { key_set: "b".to_owned(), preload: false, ..first.clone() };
    let [filled, empty] = [&first, &second].map(run_without_errors);
    assert_eq!(
        [filled.hits, filled.misses, empty.hits, empty.misses],
        [filled.ops, 0, 0, empty.ops]
    );
    run_without_errors(&LoadOptions { preload: true, ..second });
    remove_keys(&first, &mut || true).expect("it serves");
    let store = servers.stop().store;
    assert_eq!((store.len(), &store[&b"load-00000000007"[..]][..]), (11, &b"12 pallets"[..]));
}
