//! Tests that killing and restarting nodes under load loses no acknowledged write and repeats none.

use std::time::Duration;

use sunstar::base::GroupId;
use sunstar::client::Options;
use sunstar::client::blocking::Client;
use sunstar::wire::client::Outcome;
use sunstar_test_appends::assert_appends_survive;
use sunstar_testbed::{Cluster, wait_for};

use crate::support::{RawConnection, THREE, connect, key_of, testbed};

const CLIENTS: usize = 12;

/// The failure detector notices a dead process, so failover does not wait for the election timeout, which is
/// twenty times the client's timeout here.
#[test]
fn a_killed_leader_is_replaced_without_an_election_timeout() {
    let mut cluster = testbed().start_with(THREE, &["--election-timeout-ms=600000"]);
    let (victim, group) = a_leader(&cluster);
    let survivor = cluster.node((victim + 1) % 3).config().client;
    let key = key_of(&RawConnection::greet(survivor, group).0.map(), group);
    let mut client = connect(&cluster);
    client.put(&key, b"before").expect("a write");
    cluster.node(victim).kill();
    client.put(&key, b"after").expect("a write without the leader");
}

#[test]
fn all_nodes_are_killed_at_once_and_come_back() {
    let mut cluster = testbed().start(THREE);
    assert_appends_survive(&mut cluster, CLIENTS, |cluster, progress| {
        for _ in 0..2 {
            progress.await_more("before the lights go out", 20);
            cluster.kill_all();
            cluster.start_all();
        }
        progress.await_more("after that", 20);
    });
}

#[test]
fn a_paused_leader_serves_nothing_stale_when_it_wakes() {
    pause_a_leader(&[]);
}

#[test]
fn a_paused_leader_wakes_without_its_lease() {
    pause_a_leader(&["--lease-drift-percent=10"]);
}

fn pause_a_leader(arguments: &[&str]) {
    let mut cluster = testbed().start_with(THREE, arguments);
    assert_appends_survive(&mut cluster, CLIENTS, |cluster, progress| {
        progress.await_more("at first", 10);
        let (sleeper, group) = a_leader(cluster);
        let (mut old, _) = RawConnection::greet(cluster.node(sleeper).config().client, group);
        let key = key_of(&old.map(), group);
        let impatient = Options::default().with_request_timeout(Duration::from_millis(500));
        let mut client = Client::connect(&cluster.targets(), impatient).expect("it serves");
        client.put(&key, b"old").expect("a write");
        cluster.node(sleeper).pause();
        client.put(&key, b"new").expect("a write without the old leader");
        // The paused node finds this read first when it resumes, while it still considers itself the leader.
        old.send_read(1, group, &key);
        cluster.node(sleeper).resume();
        let reply = old.receive_reply();
        assert!(reply.outcome != Outcome::Ok || reply.value == b"new", "stale: {reply:?}");
        progress.await_more("after it woke", 20);
    });
}

/// The node that leads most, by position, and one of its groups.
fn a_leader(cluster: &Cluster) -> (usize, GroupId) {
    wait_for("a node leads", || {
        let position = cluster.busiest_leader();
        Some((position, GroupId(*cluster.all()[position].status()?.led().first()?)))
    })
}
