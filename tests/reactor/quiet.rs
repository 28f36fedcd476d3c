//! Tests that idle nodes sleep, and that known node failures are handled promptly.

use sunstar::base::GroupId;

use super::client::Client;
use super::cluster::Cluster;

const GROUPS: u32 = 12;
const SEGMENT_BYTES: usize = 1 << 20;
/// Rounds of an election timeout.
const TIMEOUT: usize = 100;

fn settled(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(3, GROUPS, SEGMENT_BYTES, seed);
    cluster.run_until(4_000, |cluster| cluster.sleeps());
    cluster
}

#[test]
fn a_cluster_without_work_sends_nothing_and_sleeps() {
    let mut cluster = settled(61);
    assert!(cluster.is_settled());
    cluster.sent.clear();
    cluster.run_rounds(100 * TIMEOUT);
    assert!(cluster.sent.is_empty(), "{:?}", cluster.sent);
    // The cluster wakes for a request, and sleeps again afterwards.
    let group = GroupId(3);
    let (mut client, key) = Client::with_key(&mut cluster, group);
    client.put(&mut cluster, &key, b"v");
    client.assert_reads(&mut cluster, &key, b"v");
    // After half a second the log is sealed, and timers that were set run out.
    cluster.run_until(10 * TIMEOUT, |cluster| cluster.sleeps());
    assert!(cluster.is_settled());
}

#[test]
fn a_dead_node_keeps_no_core_awake_and_gets_its_groups_back() {
    let (mut cluster, group) = (settled(63), GroupId(1));
    let lost = cluster.crash_leader(group);
    cluster.run_until(20 * TIMEOUT, |it| it.leader(group).is_some() && it.sleeps());
    cluster.start(lost);
    cluster.run_until(50 * TIMEOUT, |it| it.leader(group) == Some(lost));
}

#[test]
fn a_killed_leader_is_replaced_well_before_an_election_timeout() {
    let (mut cluster, group) = (settled(62), GroupId(1));
    let lost = cluster.crash_leader(group);
    let is_led = |it: &Cluster, group| it.leader(GroupId(group)).is_some_and(|node| node != lost);
    cluster.run_until(TIMEOUT / 2, |it| (1..=GROUPS).all(|group| is_led(it, group)));
    let (mut client, key) = Client::with_key(&mut cluster, group);
    client.put(&mut cluster, &key, b"v");
}
