//! Tests `sunstar bench` against a real node.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Process, Signal, wait_until};

use crate::support::manual::read;
use crate::support::resp::start;
use crate::support::{ONE, THREE, testbed};

/// In `line`, a `~` is a space within an argument.
fn bench_command(line: &str) -> Command {
    let mut command = testbed().command();
    command.arg("bench").args(line.split(' ').map(|it| it.replace('~', " ")));
    command
}

fn bench(line: &str) -> Output {
    bench_command(line).output().expect("the program runs")
}

/// Starts a load, and waits for its first progress. The log then ends with the report.
fn start_bench(cluster: &Cluster, line: &str) -> (Process, PathBuf) {
    let log = cluster.directory().join("load.log");
    let mut command = bench_command(&format!("{line} --output json"));
    let process = Process::spawn_logged(&mut command, &log).unwrap();
    wait_until("the load runs", || read(&log).contains("ops/s"));
    (process, log)
}

fn interrupt(mut load: Process, log: &Path) -> Value {
    load.signal(Signal::INT);
    load.await_exit();
    serde_json::from_str(read(log).lines().last().unwrap()).unwrap()
}

fn reports(line: &str) -> Vec<Value> {
    let output = bench(&format!("{line} --output json"));
    assert!(output.status.success(), "{line}: {output:?}");
    let values = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    values.map(|it| it.expect("JSON")).collect()
}

#[test]
fn every_type_is_loaded_in_both_protocols_and_stays_bounded() {
    let (cluster, gateways) = start(ONE, true);
    let mut redis = Connection::connect(gateways[0]);
    for (protocol, target) in [("native", cluster.all()[0].config().client), ("resp", gateways[0])]
    {
        let server = format!("--protocol {protocol} --target {target}");
        for (workload, length) in [
            ("hash", "HLEN"),
            ("list", "LLEN"),
            ("set", "SCARD"),
            ("sorted-set", "ZCARD"),
            ("stream", "XLEN"),
            ("script", "STRLEN"),
        ] {
            assert_eq!(redis.ask("FLUSHALL"), "+OK");
            let report = &reports(&format!(
                "{server} --workload {workload} --read-percent 30 --keys 1 \
                 --elements 20 --value-size 20 --in-flight 4 --rate 2000 --duration 200ms"
            ))[0];
            // How many of the commands get one of the four places in time depends on the disk.
            let [ops, unsent, reads] =
                ["ops", "unsent", "reads"].map(|name| report[name].as_u64().unwrap());
            assert!(ops + unsent == 400 && reads >= ops / 8, "{report}");
            let key = redis.ask("KEYS load*");
            let length: u32 = redis.ask(&format!("{length} {key}"))[1..].parse().unwrap();
            assert!((3..=24).contains(&length), "{protocol}, {workload}: {length}");
        }
        reports(&format!("{server} --workload set --read-percent 100 --keys 2 --duration 1ms"));
        let key = redis.ask("KEYS loads*1");
        assert_eq!(redis.ask(&format!("SCARD {key}")), ":16", "reads find full keys");
        assert_eq!(redis.ask(&format!("SET loadh{}0 text", &key[5..15])), "+OK");
        let output = bench(&format!("{server} --workload hash --keys 1 --duration 50ms"));
        assert!(String::from_utf8_lossy(&output.stdout).contains("WRONGTYPE"), "{output:?}");
        assert_eq!(output.status.code(), Some(1));
    }
}

#[test]
fn an_interrupted_load_leaves_a_history_whose_check_can_fail() {
    let (cluster, _) = start(ONE, true);
    let [file, log] = ["history", "load.log"].map(|name| cluster.directory().join(name));
    let check = || testbed().command().args(["inspect", "history"]).arg(&file).output().unwrap();
    assert_eq!(check().status.code(), Some(2));

    let mut command = testbed().command();
    command.args("bench --workload append --keys 20 --rate 100 --duration 1h".split(' '));
    command.args(["--target", &cluster.targets()[0], "--history"]).arg(&file);
    let mut load = Process::spawn_logged(&mut command, &log).unwrap();
    wait_until("the load runs", || read(&log).contains("ops/s"));
    load.signal(Signal::INT);
    assert!(load.await_exit().success() && check().status.success(), "{:?}", check());

    // The reply to an append that ran twice.
    std::fs::write(&file, read(&file).replacen("\"number\":16", "\"number\":32", 1)).unwrap();
    assert_eq!(check().status.code(), Some(1), "{}", read(&file));
}

#[test]
fn a_load_without_a_node_says_so_before_it_waits() {
    let directory = testbed().new_directory();
    let (log, mut command) = (directory.path().join("load.log"), testbed().command());
    let target = sunstar_testbed::free_address().to_string();
    command.args(["bench", "--timeout", "1h", "--target", &target]);
    let _load = Process::spawn_logged(&mut command, &log).unwrap();
    wait_until("it says so", || read(&log).contains(&format!("no node listens at {target}")));
}

#[test]
fn a_sweep_reports_each_rate_and_draws_them() {
    let (cluster, _) = start(ONE, true);
    let (target, chart) = (&cluster.targets()[0], cluster.directory().join("sweep.svg"));
    let line = format!("--target {target} --duration 1s --sweep 2,1 --svg {}", chart.display());
    let rates: Vec<_> = reports(&line).iter().map(|it| it["rate"].clone()).collect();
    assert_eq!(rates[0], 1);
    let svg = std::fs::read_to_string(&chart).unwrap();
    assert_eq!(svg.matches("<circle").count(), 3 * rates.len(), "{svg}");
    let number = |text: &str| text.split('"').next().unwrap().parse::<u32>().unwrap();
    let legend = number(svg.split_once("p50").unwrap().0.rsplit_once("<text x=\"").unwrap().1);
    assert!(svg.split("<circle cx=\"").skip(1).all(|point| number(point) + 30 < legend), "{svg}");

    let output = bench(&format!("{line}.new --keys 0"));
    assert!(!output.status.success() && !chart.with_extension("svg.new").exists());
    let output = bench(&format!("{line}/inside"));
    assert!(String::from_utf8_lossy(&output.stderr).contains("cannot write"), "{output:?}");
    assert_eq!((output.status.code(), output.stdout.len()), (Some(2), 0));
}

#[test]
fn own_commands_are_mixed_reported_by_kind_and_removed_in_both_protocols() {
    let (cluster, gateways) = start(ONE, true);
    let mut redis = Connection::connect(gateways[0]);
    redis.ask("SET load-00000000007 mine");
    let [script, log] = ["add.lua", "load.hlog"].map(|name| cluster.directory().join(name));
    std::fs::write(&script, "-- One more.\r\nreturn redis.call('INCR', KEYS[1])\r\n").unwrap();
    for (protocol, target) in [("native", cluster.all()[0].config().client), ("resp", gateways[0])]
    {
        let line = format!(
            "--protocol {protocol} --target {target} --keys 10 --threads 2 --value-size 1-9 \
             --command 6~HGETALL~user:__key__ --command 2~hset~user:__key__~__element__~__value__ \
             --command GET~__key__:absent --command EVAL~@{}~1~__key__:count",
            script.display()
        );
        // There is room for all 400 commands, so that each is sent however slow the disk is.
        let run = format!(
            "{line} --rate 2000 --duration 200ms --in-flight 800 --interval-log {}",
            log.display()
        );
        let report = &reports(&run)[0];
        let [hash, _, absent, _] = &report["commands"].as_array().unwrap()[..] else {
            panic!("{report}")
        };
        assert!(hash["ops"].as_u64() > Some(190) && hash["misses"] == 0, "{report}");
        assert!(absent["command"] == "GET" && absent["misses"] == absent["ops"], "{report}");
        assert!(
            read(&log).contains("\nTag=HSET,") && read(&log).contains(",HIST"),
            "{}",
            read(&log)
        );
        assert_eq!(redis.ask("DBSIZE"), ":21");
        assert!(bench(&format!("{line} --duration 0 --remove-keys")).status.success());
        assert_eq!(redis.ask("KEYS *"), "load-00000000007");
    }
}

#[test]
fn a_search_gives_a_verdict_and_is_drawn_beside_an_earlier_one() {
    let (cluster, _) = start(ONE, true);
    let [earlier, chart] = ["earlier.json", "chart.svg"].map(|name| cluster.directory().join(name));
    let line = format!("--target {} --duration 50ms --in-flight 8", cluster.targets()[0]);
    let output = bench(&format!("{line} --max-latency 1us --output json"));
    let verdict: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(verdict["rate"].is_null() && output.status.success(), "{output:?}");
    std::fs::write(&earlier, output.stdout).unwrap();
    reports(&format!(
        "{line} --sweep 100 --svg {} --beside {}",
        chart.display(),
        earlier.display()
    ));
    assert!(read(&chart).contains("earlier p99"));
}

#[test]
fn the_limit_comes_from_the_metrics_that_the_nodes_name() {
    let (cluster, gateways) = start(THREE, true);
    for (protocol, target) in [("native", cluster.all()[1].config().client), ("resp", gateways[1])]
    {
        let line = format!("--protocol {protocol} --target {target} --duration 2s --in-flight 1");
        let report = &reports(&line)[0];
        assert!(report["limit"]["kind"].is_string(), "{report}");
        let blind =
            &reports(&format!("{line} --admin-addr {}", sunstar_testbed::free_address()))[0];
        assert!(blind["limit"].is_null() || blind["limit"]["kind"] == "client", "{blind}");
    }
}

#[test]
fn a_load_that_is_interrupted_while_its_server_hangs_reports() {
    let (cluster, _) = start(ONE, true);
    let line = format!("--target {} --rate 100 --duration 1h --timeout 1h", cluster.targets()[0]);
    let (load, log) = start_bench(&cluster, &line);
    cluster.all()[0].pause();
    wait_until("it has no room", || read(&log).contains("in flight    256"));
    let report = interrupt(load, &log);
    assert!(report["stopped"] == true && report["unknown"] == 256, "{report}");
    cluster.all()[0].resume();
}

#[test]
fn a_cluster_load_leaves_its_only_address_when_that_master_dies_or_hangs() {
    for hangs in [false, true] {
        let (mut cluster, gateways) = testbed().start_resp(THREE, &["--groups=1"]);
        let master = usize::try_from(cluster.await_leader_of_each()[&1] - 1).unwrap();
        let line = format!(
            "--protocol resp-cluster --target {} --rate 200 --in-flight 4000 --keys 100000000 \
             --duration 1h --timeout 1h",
            gateways[master]
        );
        let (load, log) = start_bench(&cluster, &line);
        if hangs {
            cluster.node(master).pause();
        } else {
            cluster.node(master).kill();
        }
        let lines_before = read(&log).lines().count();
        wait_until("the load goes on", || {
            let is_answered = |line: &str| !line.contains(" 0 ops/s");
            read(&log).lines().skip(lines_before + 1).any(is_answered)
        });
        assert!(interrupt(load, &log)["connections_lost"].as_u64() > Some(0));
        cluster.kill_all();
    }
}
