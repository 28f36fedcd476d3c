//! Tests automatic supervision on real nodes: zones, repair, balancing and scheduled backups.

use serde_json::{Value, json};
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Shape, wait_for, wait_until};

use crate::support::resp::{start_connected, start_with};
use crate::support::zones::{
    await_ctl, await_even, await_spread, fill, in_zones, members, state_bytes,
};
use crate::support::{ONE, THREE, THREE_SMP2, items, restart_wiped, testbed, version_max};

#[test]
fn the_time_of_a_dead_node_begins_with_its_death_also_for_a_new_shard_master() {
    let (mut cluster, _) = start_with(Shape { nodes: 4, smp: 1 }, &["--replace-after=100s"]);
    let uptime_s = |cluster: &Cluster| {
        let node = cluster.all().iter().find(|node| node.is_started()).unwrap();
        node.json("/status")["uptime_s"].as_u64().unwrap()
    };
    wait_until("the nodes have run for a while", || uptime_s(&cluster) > 15);
    let leader = cluster.ctl().done(&["groups"])["meta"]["preferred_leader"].as_u64().unwrap();
    cluster.node(usize::try_from(leader - 1).unwrap()).kill();
    let left_s = |plan: &Value| {
        let (_, rest) = plan["waits"][0].as_str()?.split_once("is replaced in ")?;
        rest.strip_suffix(" s")?.parse::<u64>().ok()
    };
    let killed_s = uptime_s(&cluster);
    let plan = await_ctl(&cluster, "plan", "it is missed", |it| left_s(it).is_some());
    let waited_s = uptime_s(&cluster) - killed_s;
    assert!(left_s(&plan).unwrap() + waited_s >= 95, "after {waited_s} s: {plan}");
}

#[test]
fn a_node_that_joins_a_zone_gets_its_share_of_the_bytes() {
    let (mut cluster, mut redis) = in_zones("abc", &["--groups=1"]);
    fill(&mut redis, 6_000);
    let mut config = cluster.config_to_join(4);
    config.set("zone", "c");
    cluster.add(config).start();
    await_even(&cluster, &[2, 3]);
    await_spread(&cluster);
    assert_eq!(redis.ask("DBSIZE"), ":6000");
    let epochs = cluster.ctl().done(&["epochs"]).to_string();
    assert!(epochs.contains("add a group on n1,n2,n4"), "{epochs}");
}

#[test]
fn a_wiped_node_is_let_in_unless_it_is_away() {
    let (mut cluster, gateways) = start_with(THREE, &["--resp-forward", "--replace-after=2s"]);
    fill(&mut Connection::connect(gateways[0]), 500);
    cluster.ctl().done(&["away", "n3"]);
    restart_wiped(cluster.node(2));
    await_ctl(&cluster, "plan", "it is left out", |it| {
        it["waits"].to_string().contains("is not let in yet: it is marked as away")
    });
    cluster.ctl().done(&["back", "n3"]);
    cluster.ctl().await_health();
    cluster.assert_replicas_agree();
    assert!(state_bytes(&cluster, 2) > 250_000);
}

#[test]
fn the_number_of_replicas_and_the_leaders_zone_change_online_and_last() {
    let (mut cluster, mut redis) = in_zones("aabbc", &["--replicas=5"]);
    fill(&mut redis, 500);
    let has = |count| move |view: &Value| members(view).iter().all(|it| it.len() == count);
    await_ctl(&cluster, "groups", "the flag has effect", has(5));
    let (code, refusal) = cluster.ctl().json(&["policy", "--replicas=7"]);
    assert!(code == 1 && refusal["message"].to_string().contains("5 nodes"), "{refusal}");

    cluster.ctl().done(&["policy", "--replicas=1"]);
    let health = await_ctl(&cluster, "health", "one replica is left", |_| true);
    assert!(items(&health["zones"]).any(|it| it["slots"] != 0), "{health}");
    cluster.ctl().done(&["policy", "--replicas=3", "--leader-zone=c"]);
    await_spread(&cluster);
    wait_until("n5 leads", || cluster.leaders().is_some_and(|it| it.values().all(|&id| id == 5)));
    assert_eq!(redis.ask("DBSIZE"), ":500");

    cluster.kill_all();
    cluster.start_all();
    let plan = await_ctl(&cluster, "plan", "all have reported", |it| it["waits"] == json!([]));
    assert_eq!(plan["policy"]["replicas"], 3);
    assert_eq!(plan["policy"]["leader_zone"], "c");
}

#[test]
fn only_a_new_cluster_replaces_nodes_without_being_told() {
    for (version, seconds) in [(4, 0), (5, 300)] {
        let mut cluster = testbed().start_with(ONE, &[&version_max(version)]);
        cluster.ctl().await_health();
        cluster.kill_all();
        cluster.set("cluster-version-max", 5);
        cluster.start_all();
        let plan = await_ctl(&cluster, "plan", "it has a plan", |it| it["waits"] == json!([]));
        assert_eq!(plan["policy"]["replace_after_s"], seconds);
        assert_eq!(plan["epoch"], 1);
        assert_eq!(plan["policy"]["balances"], seconds > 0);
    }
}

#[test]
fn the_hottest_and_the_largest_key_show_to_those_who_may_read_keys() {
    let (cluster, mut redis) = start_connected(THREE_SMP2, true);
    fill(&mut redis, 2_000);
    assert_eq!(redis.ask("SETRANGE large 99999 x"), ":100000");
    let usage = wait_for("all are found", || {
        redis.ask_all(&["HINCRBY hot field 1"; 200]).expect("replies");
        redis.ask_all(&["EVAL return 1 scripted"; 80]).expect("replies");
        let usage = cluster.ctl().done(&["usage"]);
        let hottest = items(&usage["hottest"]).take(2).map(|it| &it["key"]);
        (hottest.eq(["hot", "scripted"]) && usage["largest"][0]["key"] == "large").then_some(usage)
    });
    let slots = items(&usage["groups"]).flat_map(|it| items(&it["slots"]));
    assert_eq!(slots.max_by_key(|it| it[1].as_u64()).unwrap()[0], usage["largest"][0]["slot"]);

    assert_eq!(redis.ask("ACL SETUSER default resetkeys ~app:*"), "+OK");
    assert_eq!(cluster.all()[1].get("/usage").0, 403);
    assert!(!cluster.all()[1].get("/overview").1.contains("large"));
}
