//! Tests `sunstar bench` against a real node.

use std::process::Output;

use serde_json::Value;
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Process, Signal, wait_until};

use crate::support::manual::read;
use crate::support::resp::start;
use crate::support::{ONE, testbed};

fn bench(line: &str) -> Output {
    testbed().command().arg("bench").args(line.split(' ')).output().expect("the program runs")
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
            ("hash", "HLEN loadh"),
            ("list", "LLEN loadl"),
            ("set", "SCARD loads"),
            ("sorted-set", "ZCARD loadz"),
            ("stream", "XLEN loadx"),
            ("script", "STRLEN load-"),
        ] {
            assert_eq!(redis.ask("FLUSHALL"), "+OK");
            let report = &reports(&format!(
                "{server} --workload {workload} --read-percent 30 --keys 1 \
                 --elements 20 --value-size 20 --in-flight 4 --rate 2000 --duration 200ms"
            ))[0];
            assert!(report["ops"] == 400 && report["reads"].as_u64() > Some(50), "{report}");
            let length: u32 = redis.ask(&format!("{length}00000000000"))[1..].parse().unwrap();
            assert!((3..=24).contains(&length), "{protocol}, {workload}: {length}");
        }
        reports(&format!("{server} --workload set --read-percent 100 --keys 2 --duration 1ms"));
        assert_eq!(redis.ask("SCARD loads00000000001"), ":16", "reads find full keys");
        assert_eq!(redis.ask("SET loadh00000000000 text"), "+OK");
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
