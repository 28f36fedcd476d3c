//! Tests automatic supervision on real nodes: zones, repair, balancing and scheduled backups.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use sunstar_test_appends::{append_during, assert_all_found};
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Shape, wait_until};

use crate::support::resp::{start, start_connected, start_with};
use crate::support::zones::{
    await_ctl, await_even, await_spread, fill, in_zones, members, state_bytes,
};
use crate::support::{ONE, THREE, items, restart_wiped, testbed};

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
fn a_new_cluster_replaces_nodes_without_being_told() {
    let cluster = testbed().start(ONE);
    let plan = await_ctl(&cluster, "plan", "it has a plan", |it| it["waits"] == json!([]));
    assert_eq!(plan["policy"]["replace_after_s"], 300);
    assert_eq!(plan["epoch"], 1);
    assert_eq!(plan["policy"]["balances"], true);
}

#[test]
fn a_dead_node_is_replaced_in_its_zone_and_filled_when_it_returns_with_an_empty_disk() {
    let (mut cluster, mut redis) = in_zones("aabbcc", &["--replace-after=3s", "--groups=6"]);
    await_spread(&cluster);
    fill(&mut redis, 6_000);
    let targets = cluster.targets();
    let ledgers = append_during(&targets, 2, |progress| {
        cluster.ctl().done(&["away", "n6"]);
        cluster.node(5).kill();
        await_ctl(&cluster, "plan", "zones a and b are indispensable", |it| {
            items(&it["zones"]).filter(|zone| zone["stops"] != json!([])).count() == 2
        });
        cluster.ctl().done(&["back", "n6"]);
        await_ctl(&cluster, "groups", "n6 holds nothing, and n5 all", |view| {
            members(view).iter().all(|it| it.len() == 3 && it.contains(&5))
        });
        await_spread(&cluster);
        progress.await_more("after the repair", 10);

        restart_wiped(cluster.node(5));
        await_even(&cluster, &[4, 5]);
        progress.await_more("after the return", 10);
    });
    assert_all_found(&targets, &ledgers);
    let epochs = cluster.ctl().done(&["epochs", "--last=99"]).to_string();
    assert!(epochs.contains("n6 stayed down: rebuild"), "{epochs}");
    assert!(epochs.contains("n6 has returned"), "{epochs}");
}

#[test]
fn a_schedule_keeps_compressed_backups_with_users_and_says_when_it_fails() {
    let (mut cluster, mut redis) = start_connected(THREE, true);
    fill(&mut redis, 2_000);
    let changes = ["ACL SETUSER app on >secret ~key:* +get", "CONFIG SET maxmemory-samples 9"];
    assert_eq!(redis.ask_all(&changes).unwrap(), ["+OK"; 2]);
    let place = cluster.directory().join("backups");
    fs::write(&place, "a file is in the way").unwrap();
    cluster.ctl().done(&["backups", "schedule", place.to_str().unwrap(), "--every=2s", "--keep=2"]);
    let alerts =
        |cluster: &Cluster| cluster.all()[2].get("/health").1.contains("schedule of backups fails");
    wait_until("every node warns", || alerts(&cluster));

    fs::remove_file(&place).unwrap();
    let newest = |list: &Value| {
        let complete = items(&list["backups"]).filter(|it| it["cut_ms"].is_u64());
        complete.last().and_then(|it| it["location"].as_str()).map(str::to_owned)
    };
    let list = await_ctl(&cluster, "backups", "one is complete", |it| newest(it).is_some());
    let first = newest(&list).unwrap();
    wait_until("the first is deleted", || !Path::new(&first).exists() && !alerts(&cluster));
    cluster.node(0).kill();
    let before = newest(&cluster.ctl().done(&["backups"]));
    await_ctl(&cluster, "backups", "another node goes on", |it| newest(it) > before);
    let latest = newest(&cluster.ctl().done(&["backups", "unschedule"])).unwrap();
    let files = fs::read_dir(&latest).into_iter().flatten().flat_map(|file| file?.metadata());
    assert!(files.map(|it| it.len()).sum::<u64>() < 2_000 * 500 / 4);
    assert!(cluster.all()[1].get("/metrics").1.contains("\nsunstar_backup_age_seconds "));

    let (target, gateways) = start(ONE, true);
    let restored = target.ctl().done(&["restore", &latest]);
    assert_eq!([&restored["keys"], &restored["users"], &restored["settings"]], [2_000, 1, 1]);
    let commands = ["CONFIG GET maxmemory-samples", "AUTH app secret", "GET key:none", "GET other"];
    let replies = Connection::connect(gateways[0]).ask_all(&commands).unwrap();
    assert_eq!(replies[..3], ["maxmemory-samples 9", "+OK", "nil"]);
    assert!(replies[3].starts_with("-NOPERM"), "{replies:?}");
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
