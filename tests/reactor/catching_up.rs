//! What a restarted replica says of its progress.

use sunstar::base::GroupId;
use sunstar::wire::client::OperationKind;

use super::client::{Client, key_of};
use super::cluster::Cluster;

#[test]
fn a_restarted_replica_is_behind_until_it_has_its_log_and_what_it_missed() {
    let (mut cluster, group) = (Cluster::new(3, 1, 32 << 20, 7), GroupId(1));
    cluster.run_until(4_000, |cluster| cluster.leader(group).is_some());
    let leader = cluster.leader(group).expect("elected");
    let node = cluster.ids().into_iter().find(|&node| node != leader).expect("a follower");
    let mut client = Client::open(&mut cluster, 1, group);
    let key = key_of(&cluster, group, "k");
    for number in 0..24 {
        if number == 8 {
            cluster.crash(node);
        }
        client.write(&mut cluster, OperationKind::Put, &key, &vec![number; 256 << 10]);
    }
    let replica = |cluster: &Cluster, node| {
        cluster.replicas(node).into_iter().find(|it| it.group == group).expect("it has one")
    };
    let goal = replica(&cluster, leader).commit_index;
    cluster.start(node);
    let replay = cluster.reactor(node).replay();
    assert!(replay.left >= 8 && replay.left == replay.entries && !replay.holds_commands);
    cluster.run_until(4_000, |cluster| replica(cluster, node).catching_up == 0);
    assert!(replica(&cluster, node).applied_index >= goal);
    assert_eq!(cluster.reactor(node).replay().left, 0);
}
