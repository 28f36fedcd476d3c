//! The counter with its default settings, under every fault that the manual says it survives.
//!
//! Clients work on all running members throughout. Each step waits for successes, never for a time.

use sunstar_history::{Operation, Record, check};
use sunstar_testbed::Signal;

use crate::clients::Clients;
use crate::cluster::Cluster;

const OLD: [u64; 3] = [1, 2, 3];
const NEW: [u64; 3] = [3, 4, 5];

/// The commands that must succeed on each running member after each fault and each recovery.
const SUCCESSES: u64 = 40;

#[test]
fn the_history_is_linearizable_with_one_leader() {
    suffer(1);
}

#[test]
fn the_history_is_linearizable_with_three_lanes() {
    suffer(3);
}

fn suffer(lanes: u16) {
    let mut cluster = Cluster::new();
    let members = cluster.members(&OLD);
    for node in OLD {
        cluster.start(node, &[&members, &lanes.to_string()]);
    }
    let clients = &mut Clients::new(cluster, lanes.into());
    recover(clients, &OLD);

    let leader = await_leaders(clients, 1, lanes)[0];
    kill(clients, &OLD, leader);
    for node in others(&OLD, leader) {
        kill(clients, &OLD, node);
    }
    kill_all(clients, &OLD);
    let leader = await_leaders(clients, 1, lanes)[0];
    pause(clients, &OLD, leader);
    pause(clients, &OLD, others(&OLD, leader)[0]);
    // Node 1 founded the group, and must not do so again. It is restored from the log.
    wipe(clients, &OLD, 1);

    // From here on, an empty member is restored from a snapshot.
    for node in OLD {
        clients.ask_until(node, "snapshot", |reply| (reply == "ok").then_some(()));
    }
    change_members(clients);
    kill(clients, &NEW, 3);
    wipe(clients, &NEW, 5);
    kill_all(clients, &NEW);
    for node in NEW {
        clients.rest(node);
    }
    verify(&clients.history);
}

fn kill(clients: &mut Clients, members: &[u64], node: u64) {
    println!("killing {node}");
    clients.kill(&[node]);
    clients.work(&others(members, node), SUCCESSES);
    clients.cluster.restart(node);
    recover(clients, members);
}

fn kill_all(clients: &mut Clients, members: &[u64]) {
    println!("killing all");
    clients.kill(members);
    for &node in members {
        clients.cluster.restart(node);
    }
    recover(clients, members);
}

fn pause(clients: &mut Clients, members: &[u64], node: u64) {
    println!("pausing {node}");
    clients.rest(node);
    clients.cluster.process(node).pause();
    clients.work(&others(members, node), SUCCESSES);
    // The node finds this read when it wakes, perhaps still believing that it leads.
    clients.begin(node, Operation::Get);
    clients.cluster.process(node).signal(Signal::CONT);
    recover(clients, members);
}

fn wipe(clients: &mut Clients, members: &[u64], node: u64) {
    println!("wiping {node}");
    clients.kill(&[node]);
    clients.cluster.wipe(node);
    clients.cluster.restart(node);
    recover(clients, members);
    // The group now depends on the restored member.
    kill(clients, members, others(members, node)[0]);
}

fn change_members(clients: &mut Clients) {
    println!("changing the members");
    for (node, contact) in [(4, 1), (5, 3)] {
        let [own, contact] = [node, contact].map(|it| clients.cluster.address(it));
        clients.cluster.start(node, &[&own, "join", &contact]);
    }
    clients.work(&[1, 2, 3, 4, 5], SUCCESSES);
    // A removed member rejects commands as fast as they come, which would fill the history.
    clients.rest(1);
    let members = clients.cluster.members(&NEW);
    let change = format!("members {members}");
    clients.tell(3, &change);
    clients.kill(&[2]);
    clients.cluster.restart(2);
    let reply = clients.await_reply(3);
    if reply != "ok" {
        assert!(reply.contains("in time"), "{reply}");
        clients.ask_until(3, &change, |reply| (reply == "ok").then_some(()));
    }
    // A successful reply guarantees that the removed members can be shut down at once.
    clients.kill(&[1, 2]);
    recover(clients, &NEW);
    for node in NEW {
        clients.ask_until(node, "status", |status| status.ends_with(&members).then_some(()));
    }
}

/// Waits until all members answer commands and count in majorities, so that the group can bear the next fault.
fn recover(clients: &mut Clients, members: &[u64]) {
    clients.work(members, 1);
    for &node in members {
        clients.ask_until(node, "status", |status| status.starts_with("Serving").then_some(()));
    }
    clients.work(members, SUCCESSES);
}

/// Waits until `node` knows a leader for each lane, and no two lanes have the same.
fn await_leaders(clients: &mut Clients, node: u64, lanes: u16) -> Vec<u64> {
    clients.ask_until(node, "status", |status| {
        let list = status.split_once('[')?.1.split_once(']')?.0;
        let leaders: Vec<u64> = list.split(", ").filter_map(|it| it.parse().ok()).collect();
        let leading = OLD.iter().filter(|node| leaders.contains(node)).count();
        (leading == usize::from(lanes)).then_some(leaders)
    })
}

fn others(members: &[u64], node: u64) -> Vec<u64> {
    members.iter().copied().filter(|&member| member != node).collect()
}

fn verify(history: &[Record]) {
    let (answered, failed): (Vec<_>, Vec<_>) = history.iter().partition(|it| it.answer().is_some());
    let reads = answered.iter().filter(|record| record.operation.is_read()).count();
    let writes = answered.len() - reads;
    println!("{reads} reads and {writes} writes succeeded. These did not:");
    for record in failed.iter().take(100) {
        println!("  {record}");
    }
    assert!(reads >= 1000 && writes >= 1000 && failed.len() * 20 <= answered.len());
    for finding in check(history) {
        assert!(finding.is_clean(), "{finding}");
        // The other checks need places in the log, or appends.
        if matches!(finding.name, "search" | "counters") {
            assert_eq!(finding.checked, answered.len() as u64, "{finding}");
        }
    }
}
