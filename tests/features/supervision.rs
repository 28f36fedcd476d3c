//! Tests what a cluster does by itself: repair within zones, and scheduled backups.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use sunstar_test_appends::{append_during, assert_all_found};
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, wait_until};

use crate::support::resp::{start, start_connected};
use crate::support::zones::{await_ctl, await_even, await_spread, fill, in_zones, members};
use crate::support::{ONE, THREE, items, restart_wiped};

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
