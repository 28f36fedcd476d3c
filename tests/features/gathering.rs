//! Tests that slots stay in one group until spreading them is worthwhile.

use serde_json::json;
use sunstar_testbed::wait_until;

use crate::support::gathering::{count_until, status};
use crate::support::{ONE_SMP2, THREE, start_redis};

#[test]
fn an_operator_gathers_and_spreads_under_load() {
    let (cluster, mut redis) = start_redis(ONE_SMP2, &["--resp-forward", "--groups=2"]);
    assert_eq!(count_until(&cluster, &mut redis, "manual"), json!([1, 2]));
    cluster.ctl().done(&["gather"]);
    assert_eq!(count_until(&cluster, &mut redis, "pinned"), json!([1]));
    redis.ask("SETRANGE foo 500000 x");
    let epoch = cluster.ctl().done(&["query"])["epoch"].clone();
    wait_until("a dry run counts the large key", || {
        let preview = &cluster.ctl().done(&["join", "--dry-run"])["preview"];
        let found = ["slots", "to", "ends_gathering"].map(|field| &preview[field]);
        assert_eq!(json!(found), json!([10_922, [2, 3], true]));
        preview["bytes"].as_u64() > Some(400_000)
    });
    assert_eq!(cluster.ctl().done(&["query"])["epoch"], epoch);
    cluster.ctl().done(&["spread"]);
    assert_eq!(count_until(&cluster, &mut redis, "spread"), json!([1, 2]));

    // A group may return before its slots have left.
    cluster.ctl().done(&["leave", "g2"]);
    cluster.ctl().done(&["join", "g2", "--wait"]);
    assert_eq!(status(&cluster)["keys"]["groups"], json!([1, 2]));
    assert_eq!(redis.ask("STRLEN foo"), ":500001");
    let said = cluster.ctl().command(&["join"]).output().unwrap();
    assert!(said.stderr.starts_with(b"the join moves 5461 of 16384 slots (33%)"), "{said:?}");
}

#[test]
fn the_only_master_of_cluster_clients_starts_gathered() {
    let (cluster, mut redis) = start_redis(ONE_SMP2, &[]);
    assert_eq!(count_until(&cluster, &mut redis, "new"), json!([1]));
}

#[test]
fn a_cluster_that_was_founded_otherwise_stays_as_it_is() {
    for (shape, at_first) in [(THREE, "--resp-forward=false"), (ONE_SMP2, "--auto-placement=false")]
    {
        let (mut cluster, _) = start_redis(shape, &["--resp-forward", at_first]);
        cluster.kill_all();
        cluster.set("resp-forward", true);
        cluster.node(0).config_mut().unset("auto-placement");
        cluster.start_all();
        let version = || status(&cluster)["cores"][0]["groups"][0]["version"].as_u64();
        wait_until("the version allows it", || version() >= Some(9));
        assert_eq!(cluster.ctl().done(&["groups"])["epoch"], 1, "{at_first}");
    }
}
