//! Tests that a node which shuts down gracefully answers every command that it executed. The clients never retry.

use std::net::SocketAddr;

use sunstar::base::{GroupId, Sequence};
use sunstar::wire::client::Outcome;
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Progress, wait_for, work_during};

use crate::support::resp::{ask_any, start_with};
use crate::support::{RawConnection, THREE_SMP2, key_of, testbed};

/// The number of concurrent clients.
const CLIENTS: usize = 12;

/// The counters of a client that has one command in flight at a time.
#[derive(Debug, Default)]
struct Count {
    /// Commands that were answered as carried out.
    answered: u64,
    /// Connections that were closed instead of an answer.
    cut: u64,
}

/// Has each node stop and start again, one after another, while clients count.
fn restart_all(cluster: &mut Cluster, progress: &Progress) {
    for leaving in 0..3 {
        progress.await_more("before a stop", 50);
        assert!(cluster.node(leaving).terminate().success());
        progress.await_more("with one node less", 50);
        cluster.bring_back(leaving);
    }
}

/// Increments a key of its own, at whatever node it is sent to.
fn increment(gateways: &[SocketAddr], client: usize, progress: &Progress) -> Count {
    let mut count = Count::default();
    let command = [format!("INCR own-{client}")];
    let mut gateway = gateways[client % gateways.len()];
    let mut connection = Connection::try_connect(gateway);
    while !progress.is_stopped() {
        match connection.as_mut().map(|it| it.ask_all(&command).map(|mut all| all.remove(0))) {
            Ok(Ok(reply)) if reply.starts_with(':') => {
                count.answered += 1;
                assert_eq!(reply, format!(":{}", count.answered), "answered in order");
                progress.round_done(client);
                continue;
            }
            Ok(Ok(reply)) => {
                let named = reply.strip_prefix("-MOVED ").and_then(|it| it.split(' ').nth(1));
                // These errors also mean that the command was not executed.
                let is_outage = ["-CLUSTERDOWN", "-LOADING"].iter().any(|it| reply.starts_with(it));
                assert!(named.is_some() || is_outage, "{reply}");
                let named = named.map(|address| address.parse().expect("an address"));
                gateway = named.unwrap_or_else(|| next(gateways, gateway));
            }
            failed => {
                count.cut += u64::from(failed.is_ok());
                gateway = next(gateways, gateway);
            }
        }
        connection = Connection::try_connect(gateway);
    }
    count
}

fn next(gateways: &[SocketAddr], gateway: SocketAddr) -> SocketAddr {
    let at = gateways.iter().position(|other| *other == gateway).map_or(0, |at| at + 1);
    gateways[at % gateways.len()]
}

fn assert_all_answered(forward: bool) {
    let (mut cluster, gateways) = start_with(THREE_SMP2, &[&format!("--resp-forward={forward}")]);
    let count = |client: usize, progress: &Progress| increment(&gateways, client, progress);
    let counts = work_during(CLIENTS, count, |progress| restart_all(&mut cluster, progress));
    for (client, count) in counts.iter().enumerate() {
        let found = ask_any(&gateways, &format!("GET own-{client}"));
        assert_eq!(found, count.answered.to_string(), "carried out, answered: {counts:?}");
    }
}

#[test]
fn clients_of_redis_are_answered_before_a_node_ends() {
    assert_all_answered(false);
}

#[test]
fn clients_that_know_no_cluster_are_answered_before_a_node_ends() {
    assert_all_answered(true);
}

/// Native clients append single bytes, so each reply's length counts the executed commands.
#[test]
fn native_clients_are_answered_before_a_node_ends() {
    let mut cluster = testbed().start(THREE_SMP2);
    let addresses: Vec<_> = cluster.configs().map(|config| config.client).collect();
    let map = RawConnection::greet(addresses[0], GroupId(1)).0.map();
    let own_key = |client: usize| {
        let group = map.groups[client % map.groups.len()].group;
        (group, [b"{".to_vec(), key_of(&map, group), format!("}}{client}").into_bytes()].concat())
    };
    let keys: Vec<_> = (0..CLIENTS).map(own_key).collect();
    let append = |client: usize, progress: &Progress| {
        let (group, key) = &keys[client];
        append_bytes(&addresses, *group, key, client, progress)
    };
    let counts = work_during(CLIENTS, append, |progress| restart_all(&mut cluster, progress));
    for ((group, key), count) in keys.iter().zip(&counts) {
        let found = wait_for("a read that no handover refuses", || {
            let reply = RawConnection::greet(addresses[0], *group).0.read(1, *group, key);
            (reply.outcome == Outcome::Ok).then_some(reply.value)
        });
        assert_eq!(found.len() as u64, count.answered, "carried out, answered: {counts:?}");
    }
}

fn append_bytes(
    addresses: &[SocketAddr],
    group: GroupId,
    key: &[u8],
    client: usize,
    progress: &Progress,
) -> Count {
    let mut count = Count::default();
    let mut at = 0;
    let session = wait_for("a session", || {
        at = (at + 1) % addresses.len();
        let reply = RawConnection::greet(addresses[at], group).0.open_session(1, group);
        (reply.outcome == Outcome::Ok).then_some(reply.session)
    });
    let mut connection = RawConnection::try_greet(addresses[at], group);
    for number in (1..u64::MAX).take_while(|_| !progress.is_stopped()) {
        let place = (group, session, Sequence(number));
        match connection.as_mut().map(|(it, _)| it.append(number, place, key, b"x")) {
            Ok(Ok(reply)) if reply.outcome == Outcome::Ok => {
                count.answered += 1;
                assert_eq!(reply.number.unsigned_abs(), count.answered, "answered in order");
                progress.round_done(client);
                continue;
            }
            Ok(Ok(reply)) => {
                assert_eq!(reply.outcome, Outcome::NotLeader, "{reply:?}");
                let leader = usize::try_from(reply.leader).expect("few nodes");
                at = leader.checked_sub(1).unwrap_or(at + 1) % addresses.len();
            }
            failed => {
                count.cut += u64::from(failed.is_ok());
                at = (at + 1) % addresses.len();
            }
        }
        connection = RawConnection::try_greet(addresses[at], group);
    }
    count
}
