//! Tests a group with one lane per node, while each node in turn is killed under load.

use std::collections::BTreeMap;

use sunstar::base::{ClusterVersion, GroupId};
use sunstar_test_appends::assert_appends_survive;
use sunstar_testbed::{Cluster, Progress, wait_for, wait_until};

use crate::support::lanes::await_merging;
use crate::support::{THREE_SMP2, items, testbed};

const CLIENTS: usize = 6;
/// The group with three lanes: the first to join.
const GROUP: GroupId = GroupId(7);

#[test]
fn who_leads_a_lane_is_killed_and_the_others_go_on_and_give_it_back() {
    under_load(&[], |cluster, progress| {
        for victim in 0..3 {
            await_merging(cluster, GROUP, 3);
            kill_and_restart(cluster, victim, progress);
        }
    });
}

/// The election timeout is twenty times as long here as a client's own. `tests/reactor/merged.rs` bounds the wait in
/// simulated time.
#[test]
fn the_other_lanes_wait_for_an_election_and_not_for_its_timeout() {
    under_load(&["--election-timeout-ms=600000"], |cluster, progress| {
        let leader = cluster.await_leader_of_each()[&GROUP.with_lane(1).0];
        kill_and_restart(cluster, usize::try_from(leader - 1).expect("few nodes"), progress);
    });
}

/// Gives all slots to a group with three lanes, and asserts that `disturb` loses nothing of a load.
fn under_load(arguments: &[&str], disturb: impl FnOnce(&mut Cluster, &Progress)) {
    // Lanes are on cores of their own, if there are several.
    let mut cluster = testbed().start_with(THREE_SMP2, arguments);
    cluster.ctl().done(&["join", "--lanes", "3", "--wait"]);
    cluster.ctl().done(&["leave", "g1,g2,g3,g4,g5,g6", "--wait"]);
    // `ctl drain --wait` sends this query for every lane.
    cluster.ctl().done(&["group", "members", "g7.1"]);
    wait_until("every lane shows the version", || {
        let status = cluster.all()[0].json("/status");
        let mut replicas = items(&status["cores"]).flat_map(|core| items(&core["groups"]));
        replicas.all(|it| it["version"] == ClusterVersion::NEWEST.0)
    });
    assert_appends_survive(&mut cluster, CLIENTS, disturb);
}

/// Asserts that all lanes go on while the node is dead.
fn kill_and_restart(cluster: &mut Cluster, victim: usize, progress: &Progress) {
    progress.await_more("with all leaders", 20);
    let survivor = (victim + 1) % 3;
    let before = committed(cluster, survivor);
    cluster.node(victim).kill();
    // The first round may have been answered before the kill.
    progress.await_more("with one leader dead", 2);
    let after = committed(cluster, survivor);
    assert!(before.iter().all(|(lane, index)| after[lane] > *index), "{before:?} {after:?}");
    cluster.bring_back(victim);
}

/// Returns each lane's commit index, as one node reports it.
fn committed(cluster: &Cluster, node: usize) -> BTreeMap<u32, u64> {
    let status = wait_for("a status", || cluster.all()[node].status());
    let lanes = status.groups().into_iter().filter(|it| GroupId(it.group).base() == GROUP);
    lanes.map(|lane| (lane.group, lane.commit_index)).collect()
}
