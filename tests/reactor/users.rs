//! Changes of users under crashes, cuts, lost messages and full disks.

use sunstar::base::{Freshness, NodeId, UserTable};
use sunstar::reactor::{AdminAnswer, AdminOutcome, GroupError, Input, MasterRequest};

use super::cluster::{Cluster, Faults};

fn cluster(nodes: u64, seed: u64) -> Cluster {
    let mut cluster = Cluster::new(nodes, 3, 256 << 10, seed);
    cluster.run_until(5_000, |it| {
        it.ids().iter().all(|&id| it.reactor(id).cluster_version().is_some())
    });
    cluster
}

/// Has a node append `ticket` to the table that it knows.
pub(super) fn change(cluster: &mut Cluster, node: NodeId, ticket: u8) {
    let Some((known, _)) = cluster.users.get(&node) else { return };
    let table =
        UserTable { version: known.version + 1, bytes: [&known.bytes[..], &[ticket]].concat() };
    let request = Box::new(MasterRequest::SetUsers(table));
    cluster.step(node, Input::AskMaster { ticket: ticket.into(), request });
}

pub(super) fn answers(cluster: &mut Cluster) -> Vec<(u8, Result<(), GroupError>)> {
    let read = |AdminAnswer { ticket, answer }| match answer {
        AdminOutcome::ShardMaster(answer) => {
            (ticket.try_into().expect("ours"), answer.map(drop).map_err(|it| it.reason))
        }
        AdminOutcome::Group(_) => unreachable!("no group is asked"),
    };
    cluster.admin_answers.drain(..).map(read).collect()
}

fn all_agree(cluster: &mut Cluster) -> bool {
    let first = cluster.users.get(&NodeId(1)).map(|(table, _)| (table.clone(), Freshness::Current));
    first.is_some() && cluster.ids().iter().all(|id| cluster.users.get(id) == first.as_ref())
}

#[test]
fn no_node_trusts_a_table_without_an_answered_change() {
    let answered: usize = (0..12).map(storm).sum();
    assert!(answered > 100, "only {answered} changes were answered");
}

/// Returns how many changes were answered.
fn storm(seed: u64) -> usize {
    let (nodes, mut random) = (3 + seed % 3, fastrand::Rng::with_seed(seed));
    let mut cluster = cluster(nodes, seed);
    // Links lose messages but never repeat one: the copy of a request would be refused.
    cluster.faults = Faults { lost_percent: 3, doubled_percent: 0, delay_max: 4 };
    let (mut done, mut refused) = (Vec::new(), Vec::new());
    for ticket in 0..120 {
        let node = NodeId(random.u64(1..=nodes));
        match random.u32(..40) {
            _ if !cluster.is_up(node) => cluster.start(node),
            0 => cluster.restart_all(),
            1..5 => cluster.crash(node),
            5..9 => cluster.keep_no_map = [node].into(),
            _ => change(&mut cluster, node, ticket),
        }
        for _ in 0..random.u32(..80) {
            cluster.round();
            for (ticket, answer) in answers(&mut cluster) {
                if answer.is_ok() { &mut done } else { &mut refused }.push(ticket);
            }
            let current = cluster.users.iter().filter(|(_, it)| it.1 == Freshness::Current);
            for (id, (table, _)) in current {
                let has_all = done.iter().all(|it| table.bytes.contains(it));
                assert!(has_all, "seed {seed}: {id} lacks one of {done:?}");
            }
        }
    }
    cluster.restart_all();
    cluster.run_until(5_000, all_agree);
    let table = &cluster.users[&NodeId(1)].0.bytes;
    let none_applied = !refused.iter().any(|it| table.contains(it));
    assert!(none_applied, "seed {seed}: one of {refused:?} has happened");
    done.len()
}

#[test]
fn a_change_waits_for_the_disks_of_a_majority() {
    let mut cluster = cluster(3, 1);
    cluster.keep_no_map = [NodeId(2), NodeId(3)].into();
    change(&mut cluster, NodeId(2), 7);
    cluster.run_rounds(3_000);
    let is_enforced = all_agree(&mut cluster) && cluster.users[&NodeId(3)].0.bytes == [7];
    assert!(is_enforced, "enforced all the same");
    assert_eq!(answers(&mut cluster), []);
}

#[test]
fn a_node_that_the_shard_master_cannot_reach_learns_from_another() {
    let mut cluster = cluster(3, 1);
    cluster.cuts = [(NodeId(1), NodeId(3)), (NodeId(3), NodeId(1))].into();
    change(&mut cluster, NodeId(2), 7);
    cluster.run_until(3_000, |it| answers(it) == [(7, Ok(()))]);
    assert!(all_agree(&mut cluster));
}

#[test]
fn a_lone_node_that_has_lost_the_file_waits_for_its_log() {
    let (mut cluster, node) = (cluster(1, 1), NodeId(1));
    change(&mut cluster, node, 7);
    cluster.run_until(100, |it| answers(it) == [(7, Ok(()))]);
    cluster.crash(node);
    cluster.disk_mut(node).users = UserTable::default();
    cluster.start(node);
    cluster.run_until(1_000, all_agree);
    assert_eq!(cluster.users[&node].0.bytes, [7]);
}
