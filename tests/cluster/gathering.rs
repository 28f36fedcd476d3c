//! Tests gathered slots while a cluster grows and shrinks, and clusters that must not gather.

use std::sync::mpsc::TryRecvError;

use serde_json::{Value, json};
use sunstar_testbed::{Cluster, wait_until};

use crate::support::resp::fill;
use crate::support::{ONE, ONE_SMP2, STEADY, start_redis};

fn status(cluster: &Cluster) -> Value {
    cluster.all()[0].json("/status")
}

#[test]
fn one_node_grows_to_five_with_a_small_one_and_shrinks_to_three_under_scripts() {
    let (mut cluster, mut redis) = start_redis(ONE, &["--resp-forward", "--memory=128MiB", STEADY]);
    fill(&mut redis, "key:", 0..400);
    std::thread::scope(|scope| {
        let (_stop, stopped) = std::sync::mpsc::channel::<()>();
        scope.spawn(move || {
            let is_running = || stopped.try_recv() == Err(TryRecvError::Empty);
            for count in (1..u64::MAX).take_while(|_| is_running()) {
                let reply = redis.ask("EVAL return(redis.call('INCR',KEYS[1])) 1 count");
                assert_eq!(reply, format!(":{count}"), "no write is refused, lost or repeated");
            }
        });
        grow_and_shrink(&mut cluster);
    });
}

/// Grows a single node that uses 40 MB of its 128 MiB to five nodes, and shrinks the cluster to three.
fn grow_and_shrink(cluster: &mut Cluster) {
    for (id, memory) in [(2, "128MiB"), (3, "128MiB"), (4, "32MiB"), (5, "128MiB")] {
        let node = cluster.add(cluster.config_to_join(id));
        node.config_mut().set("memory", memory);
        node.start();
        node.await_ready();
        cluster.ctl().await_health();
    }
    let members = || cluster.ctl().done(&["groups"])["groups"][0]["members"].take();
    assert_eq!((members(), &status(cluster)["keys"]["groups"]), (json!([1, 2, 3]), &json!([1])));
    cluster.ctl().done(&["drain", "n2", "--wait"]);
    assert_eq!(members(), json!([1, 3, 5]));
    for words in [&["decommission", "n3"][..], &["group", "add", "g1", "n4"]] {
        let (code, refusal) = cluster.ctl().json(words);
        let [message, remedy] = ["message", "remedy"].map(|field| refusal[field].to_string());
        assert!(code == 1 && message.contains("of its 32.0 MiB"), "{refusal}");
        assert!(remedy.contains("--force"), "{refusal}");
    }
    cluster.ctl().done(&["decommission", "n4"]);
    cluster.ctl().done(&["decommission", "n2", "--force"]);
}

#[test]
fn a_cluster_that_was_founded_otherwise_stays_as_it_is() {
    for at_first in ["--resp-forward=false", "--auto-placement=false", "--cluster-version-max=4"] {
        let (mut cluster, _) = start_redis(ONE_SMP2, &["--resp-forward", at_first]);
        cluster.kill_all();
        cluster.set("resp-forward", true);
        cluster.node(0).config_mut().unset("auto-placement").unset("cluster-version-max");
        cluster.start_all();
        let version = || status(&cluster)["cores"][0]["groups"][0]["version"].as_u64();
        wait_until("the version allows it", || version() >= Some(5));
        assert_eq!(cluster.ctl().done(&["groups"])["epoch"], 1, "{at_first}");
    }
}
