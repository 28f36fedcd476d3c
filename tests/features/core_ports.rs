//! Tests that cluster clients reach each core at a port of its own.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Shape, free_address, wait_until};

use crate::support::{ONE_SMP2, THREE_SMP2, set_each, testbed, version_max};

const KEYS: usize = 60;

/// Returns the first of three consecutive free addresses.
fn free_run() -> SocketAddr {
    let runs = std::iter::repeat_with(|| [(); 3].map(|()| free_address()));
    runs.into_iter().find(|[first, _, last]| first.port() + 2 == last.port()).unwrap()[0]
}

fn prepare(shape: Shape) -> (Cluster, Vec<SocketAddr>) {
    let mut cluster = testbed().prepare(shape);
    let addresses: Vec<_> = (0..shape.nodes).map(|_| free_run()).collect();
    set_each(&mut cluster, "resp-addr", &addresses);
    cluster.pass(&["--resp-core-ports", "--groups=6"]);
    (cluster, addresses)
}

/// Waits until `CLUSTER NODES` at `seed` has `count` masters, which are all up, and returns them.
fn await_masters(seed: SocketAddr, count: usize) -> Vec<SocketAddr> {
    let mut masters = Vec::new();
    wait_until("the masters are listed", || {
        let reply = Connection::connect(seed).ask("CLUSTER NODES");
        let lines = reply.lines().filter(|it| it.contains("master"));
        let address = |line: &str| line.split([' ', '@']).nth(1)?.parse().ok();
        masters = lines.filter_map(address).collect();
        masters.len() == count && !reply.contains("master,fail")
    });
    masters
}

/// Sends a command as a cluster client does, and returns the reply and who gave it.
fn follow(seed: SocketAddr, command: &str) -> (String, SocketAddr) {
    let (mut reply, mut address) = (String::new(), seed);
    wait_until(command, || {
        reply = Connection::try_connect(address).map_or_default(|mut it| it.ask(command));
        if !reply.is_empty() && !reply.starts_with('-') {
            return true;
        }
        address = reply.rsplit(' ').next().and_then(|it| it.parse().ok()).unwrap_or(seed);
        false
    });
    (reply, address)
}

fn write_keys(seed: SocketAddr) -> BTreeSet<SocketAddr> {
    (0..KEYS).map(|key| follow(seed, &format!("SET k{key} 1")).1).collect()
}

fn assert_keys_exist(seed: SocketAddr) -> BTreeSet<SocketAddr> {
    let answers = (0..KEYS).map(|key| follow(seed, &format!("EXISTS k{key}")));
    answers.inspect(|it| assert_eq!(it.0, ":1")).map(|it| it.1).collect()
}

#[test]
fn each_core_is_a_master_and_what_clients_add_up_counts_once() {
    let (mut cluster, seeds) = prepare(ONE_SMP2);
    cluster.start_all();
    let masters = await_masters(seeds[0], 2);
    assert!(write_keys(seeds[0]).iter().eq(&masters));
    let ask_all = |command| masters.iter().map(move |&it| Connection::connect(it).ask(command));
    let sum = |command, before: &str| -> usize {
        let number = |reply: String| -> usize {
            let digits = reply.rsplit_once(before).unwrap().1;
            digits.split(|it: char| !it.is_ascii_digit()).next().unwrap().parse().unwrap()
        };
        ask_all(command).map(number).sum()
    };
    let mut subscriber = Connection::connect(masters[1]);
    subscriber.ask("SUBSCRIBE news");
    assert_eq!([sum("DBSIZE", ":"), sum("INFO keyspace", "db0:keys=")], [KEYS; 2]);
    assert_eq!(sum("PUBSUB NUMSUB news", ":"), 1);
    assert_eq!(ask_all("CLUSTER MYID").collect::<BTreeSet<_>>().len(), 2);

    cluster.node(0).config_mut().set("smp", 3);
    cluster.node(0).restart();
    assert!(assert_keys_exist(seeds[0]).iter().eq(&await_masters(seeds[0], 3)));
}

#[test]
fn clients_are_sent_to_the_cores_of_other_nodes_also_after_a_failover() {
    let (mut cluster, seeds) = prepare(THREE_SMP2);
    cluster.start_all();
    let masters = await_masters(seeds[0], 6);
    assert!(write_keys(seeds[0]).iter().eq(masters.iter().collect::<BTreeSet<_>>()));
    cluster.node(2).kill();
    assert_eq!(assert_keys_exist(seeds[0]).len(), 4);
}

/// A node of 0.1.7 would name core 0 as the master of all slots, which that core must then count.
#[test]
fn cores_are_not_listed_while_older_nodes_may_be_members() {
    let (mut cluster, seeds) = prepare(ONE_SMP2);
    cluster.pass(&[&version_max(9)]);
    cluster.start_all();
    assert!(write_keys(seeds[0]).iter().eq(&await_masters(seeds[0], 1)));
    assert_eq!(Connection::connect(seeds[0]).ask("DBSIZE"), format!(":{KEYS}"));
}

#[test]
fn ports_that_collide_or_do_not_exist_are_refused() {
    let (mut cluster, seeds) = prepare(ONE_SMP2);
    let config = cluster.node(0).config();
    let taken = format!("--resp-plain-addr=127.0.0.1:{}", seeds[0].port() + 1);
    for (flag, cause) in [
        (&taken[..], "already (resp.core_ports)"),
        ("--resp-addr=127.0.0.1:65535", "2 cores cannot count their ports from 65535"),
        ("--resp-addr=none", "set resp.addr"),
    ] {
        let (status, said) = config.run("start", &[flag]);
        assert!(status.code() == Some(2) && said.contains(cause), "{flag}: {said}");
    }
}
