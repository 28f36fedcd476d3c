//! Tests multi-core nodes: the distribution of connections, and moving groups when the core count changes.

use sunstar::client::Command;
use sunstar_test_appends::assert_appends_survive;
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Node, Shape, wait_until};

use crate::support::resp::start_with;
use crate::support::{ONE_SMP2, THREE, THREE_SMP2, connect, start_native, testbed};

#[test]
fn cores_are_changed_node_by_node_under_load() {
    let mut cluster = testbed().start(THREE);
    assert_appends_survive(&mut cluster, 8, |cluster, progress| {
        for smp in [2, 3, 1] {
            for position in 0..3 {
                progress.await_more("before a node is stopped", 5);
                let node = cluster.node(position);
                assert!(node.terminate().success());
                node.config_mut().set("smp", smp);
                node.start();
                cluster.await_leaders();
                let status = cluster.node(position).status().expect("it runs");
                assert_eq!(status.cores.len(), smp);
                cluster.node(position).await_log("the groups are at home");
            }
        }
        progress.await_more("with the cores of the beginning", 10);
    });
}

/// Entries that a snapshot covers are no longer in the log, so the snapshot must move too.
#[test]
fn snapshots_move_with_their_groups() {
    const KEYS: u32 = 100;
    let (mut cluster, mut client) = start_native(ONE_SMP2, &[]);
    let value = |number: u32| vec![u8::try_from(number % 251).expect("small"); 60_000];
    let key = |number: u32| format!("key-{number}").into_bytes();
    let all_have_snapshots =
        |node: &Node| node.status().unwrap().groups().iter().all(|it| it.snapshot_index > 0);
    let mut written = 0;
    wait_until("both groups have snapshots", || {
        let submit = |number| {
            let (key, value) = (key(number % KEYS), value(number));
            client.submit(Command::Put { key: &key, value: &value }).expect("a small command")
        };
        for ticket in (written..written + KEYS).map(submit).collect::<Vec<_>>() {
            client.wait(ticket).expect("applied");
        }
        written += KEYS;
        all_have_snapshots(cluster.node(0))
    });
    for smp in [3, 1] {
        assert!(cluster.node(0).terminate().success());
        cluster.node(0).config_mut().set("smp", smp);
        cluster.bring_back(0);
        assert!(all_have_snapshots(cluster.node(0)));
        let mut client = connect(&cluster);
        for number in written - KEYS..written {
            let found = client.get(&key(number % KEYS)).expect("a read").value;
            assert!(found == Some(value(number)), "key {number} with {smp} cores");
        }
    }
}

#[test]
fn a_quorum_is_recovered_with_another_number_of_cores() {
    let mut cluster = testbed().start(THREE_SMP2);
    cluster.kill_all();
    cluster.node(0).config_mut().set("smp", 1);
    let consent = ["--group=all", "--voters=n1", "--i-understand-that-data-may-be-lost"];
    let (status, said) = cluster.node(0).config().run("recover-quorum", &consent);
    assert!(status.success(), "{said}");
    // Six groups own slots, and the seventh is the meta group.
    assert_eq!(said.lines().filter(|line| line.starts_with("now ")).count(), 7, "{said}");
    cluster.node(0).start();
    wait_until("the survivor serves alone", || cluster.node(0).is_ready());
}

#[test]
fn redis_connections_go_to_all_cores_but_the_one_that_executes() {
    let (cluster, gateways) =
        start_with(Shape { nodes: 1, smp: 4 }, &["--resp-forward", "--groups=1"]);
    wait_until("the node is ready", || cluster.all()[0].is_ready());
    let mut clients: Vec<_> = (0..60).map(|_| Connection::connect(gateways[0])).collect();
    assert!(clients.iter_mut().all(|client| client.ask("SET a 1") == "+OK"));
    let (_, metrics) = cluster.all()[0].get("/metrics");
    let lines = metrics.lines().filter(|line| line.starts_with("sunstar_core_connections{"));
    let counts: Vec<f64> =
        lines.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect();
    let is_even = [0, 2, 3].iter().all(|&core| (16.0..=24.0).contains(&counts[core]));
    assert!(is_even && counts[1] == 0.0, "{counts:?}");
}
