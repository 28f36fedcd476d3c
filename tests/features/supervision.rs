//! Tests what a cluster does by itself: placement and repair within zones, finding hot keys, and scheduled backups.

use sunstar_testbed::{wait_for, wait_until};

use crate::support::resp::start_connected;
use crate::support::zones::{await_ctl, await_spread, fill, in_zones, members};
use crate::support::{ONE, THREE_SMP2, items, path_in, testbed};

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

#[test]
fn a_dead_node_is_replaced_in_its_zone_and_leaders_go_to_theirs() {
    let (mut cluster, mut redis) = in_zones("abcc", &["--replace-after=1s", "--groups=2"]);
    await_spread(&cluster);
    fill(&mut redis, 500);
    cluster.ctl().done(&["policy", "--leader-zone=a"]);
    wait_until("n1 leads", || cluster.leaders().is_some_and(|it| it.values().all(|&id| id == 1)));
    let has_n3 = members(&cluster.ctl().done(&["groups"]))[0].contains(&3);
    let (victim, heir) = if has_n3 { (2, 4) } else { (3, 3) };
    cluster.node(victim).kill();
    await_ctl(&cluster, "groups", "the zone's other node has all groups", |view| {
        members(view).iter().all(|it| *it == [1, 2, heir])
    });
    assert_eq!(redis.ask("DBSIZE"), ":500");
}

#[test]
fn a_scheduled_backup_is_restored() {
    let (cluster, mut redis) = start_connected(ONE, true);
    fill(&mut redis, 500);
    cluster.ctl().done(&["backups", "schedule", &path_in(&cluster, "backups"), "--every=1h"]);
    let list =
        await_ctl(&cluster, "backups", "one is complete", |it| it["backups"][0]["cut_ms"].is_u64());
    let location = list["backups"][0]["location"].as_str().unwrap();
    assert_eq!(testbed().start(ONE).ctl().done(&["restore", location])["keys"], 500);
}
