//! Tests gathered slots while a cluster grows and shrinks.

use std::sync::mpsc::TryRecvError;

use serde_json::json;
use sunstar_testbed::{Cluster, Node, Shape, wait_until};

use crate::support::gathering::{count_until, status};
use crate::support::resp::fill;
use crate::support::{ONE, STEADY, start_redis};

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
fn a_new_cluster_is_gathered_when_it_is_ready_and_spreads_when_a_node_is_half_full() {
    let (cluster, mut redis) =
        start_redis(Shape { nodes: 4, smp: 1 }, &["--resp-forward", "--memory=64MiB", STEADY]);
    assert_eq!(status(&cluster)["cores"][0]["groups"][1]["slots"], 16_384);
    wait_until("all nodes report their load", || status(&cluster)["keys"]["forecast"].is_object());
    fill(&mut redis, "key:", 0..100);
    wait_until("the status says when the keys will spread", || {
        let said = cluster.ctl().command(&["status"]).output().expect("the program runs").stdout;
        let said = String::from_utf8_lossy(&said);
        assert!(said.contains("Keys are in g1: gathered at the first start"), "{said}");
        said.contains("They spread to n4 once a node uses over half of its memory")
    });

    fill(&mut redis, "key:", 100..370);
    assert_ne!(count_until(&cluster, &mut redis, "balanced"), json!([1]));
    wait_until("no node is half full", || {
        let mut statuses = cluster.all().iter().map(Node::status);
        statuses.all(|status| status.is_some_and(|it| it.cores[0].state_bytes < 32 << 20))
    });
    assert_eq!(redis.ask("DBSIZE"), ":420");
}
