//! Records and checks the client history of a real cluster while a leader is killed.

use std::fs::File;
use std::io::BufReader;

use sunstar::base::Micros;
use sunstar::client::Options;
use sunstar::history::{CheckReport, History, check};
use sunstar::load::{self, LoadOptions, Phase, Protocol, Report, Workload};
use sunstar_testbed::Cluster;

use crate::support::resp;
use crate::support::{THREE, testbed};

#[test]
fn a_load_across_a_killed_leader_is_linearizable() {
    let mut cluster = testbed().start(THREE);
    let options = LoadOptions { targets: cluster.targets(), ..LoadOptions::default() };
    let (report, findings) = load_and_check(&mut cluster, options);
    assert!(findings[0].checked >= report.ops, "{}", findings[0]);
}

#[test]
fn what_clients_of_redis_see_of_it_is_linearizable_too() {
    let (mut cluster, gateways) = resp::start_with(THREE, &[]);
    let targets = gateways.iter().map(ToString::to_string).collect();
    let options = LoadOptions { targets, protocol: Protocol::RespCluster, ..Default::default() };
    let (report, findings) = load_and_check(&mut cluster, options);
    assert_eq!(report.errors, 0, "{report}");
    let search = findings.iter().find(|finding| finding.name == "search").expect("a check");
    assert!(search.checked >= report.ops, "{search}");
}

/// Runs a load, kills and restarts a leader meanwhile, and checks the history.
fn load_and_check(cluster: &mut Cluster, options: LoadOptions) -> (Report, Vec<CheckReport>) {
    let path = cluster.directory().join("history");
    let options = LoadOptions {
        workload: Workload::Mixed,
        connections: 6,
        in_flight: 24,
        key_count: 40,
        duration: Micros::from_secs(600),
        history_path: Some(path.clone()),
        client_options: Options { operation_timeout: Micros::from_secs(60), ..Options::default() },
        ..options
    };
    let victim = cluster.busiest_leader();
    let mut seconds = 0;
    let report = load::run_while(&options, &mut |progress| {
        if progress.phase == Phase::Filling {
            return true;
        }
        seconds += 1;
        match seconds {
            1 => cluster.node(victim).kill(),
            2 => cluster.node(victim).start(),
            _ => {}
        }
        // A stopped load waits only briefly for replies, so it must not be stopped amid a stall.
        seconds < 4 || progress.ops_per_s == 0.0
    })
    .expect("a load");
    let file = File::open(path).expect("a history");
    let history = History::read(BufReader::new(file)).expect("as it was written");
    assert!(history.records.len() as u64 >= report.ops, "{report}");
    let findings = check(&history.records);
    for finding in &findings {
        assert!(finding.is_clean(), "{finding}");
    }
    (report, findings)
}
