//! Tests changing the number of cores.

use serde_json::json;
use sunstar_test_appends::{append_during, assert_all_found};
use sunstar_testbed::wait_until;

use crate::support::gathering::status;
use crate::support::{ONE, THREE_SMP2, set_each, start_redis, testbed};

#[test]
fn cores_are_changed_of_all_nodes_at_once_after_a_kill() {
    let mut cluster = testbed().start(THREE_SMP2);
    let targets = cluster.targets();
    let ledgers = append_during(&targets, 8, |progress| progress.await_more("at first", 20));
    cluster.kill_all();
    set_each(&mut cluster, "smp", [1, 3, 4]);
    cluster.start_all();
    assert_all_found(&targets, &ledgers);
    cluster.assert_replicas_agree();
}

#[test]
fn an_added_core_gets_a_group_and_the_status_says_how_it_gets_keys() {
    let (mut cluster, _) = start_redis(ONE, &["--resp-forward"]);
    cluster.node(0).config_mut().set("smp", 2);
    cluster.node(0).restart();
    let await_status = |parts: [&str; 2]| {
        wait_until(parts[0], || {
            let said = cluster.ctl().command(&["status"]).output().expect("it runs").stdout;
            parts.iter().all(|part| String::from_utf8_lossy(&said).contains(part))
        });
    };
    await_status(["n1 executes commands on 1 of 2 cores", "`sunstar ctl spread` does that"]);
    cluster.ctl().done(&["spread", "--wait"]);
    assert_eq!(status(&cluster)["keys"]["groups"], json!([1, 2]));
    await_status(["n1 executes commands on every core", "--smp"]);
}
