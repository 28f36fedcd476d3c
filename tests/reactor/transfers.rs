//! Snapshots sent over links that fail.

mod crashes;

use sunstar::base::{Micros, NodeId};
use sunstar::wire::backup::{BackupRequest, BackupStep};
use sunstar::wire::client::Outcome;

use super::client::Client;
use super::cluster::{Cluster, G1};

const SEGMENT_BYTES: usize = 8 << 20;
const KEYS: u64 = 24;
const VALUE_BYTES: usize = 200 << 10;
/// The approximate size of the state's snapshot.
const STATE_BYTES: u64 = KEYS * VALUE_BYTES as u64;
/// A number of rounds that is too short to trigger an election.
const SHORT: usize = 20;

/// A group whose follower needs entries that its leader has compacted.
struct Scene {
    cluster: Cluster,
    leader: NodeId,
    far: NodeId,
}

impl Scene {
    /// Builds the group and restarts the lagging follower `far`.
    fn new(seed: u64) -> Self {
        let mut cluster = Cluster::new(3, 1, SEGMENT_BYTES, seed).once_led(1);
        let mut client = Client::open(&mut cluster, 1, G1);
        let (leader, far) = cluster.leader_and_follower(G1);
        cluster.crash(far);
        for i in 0..KEYS * 12 {
            let value = vec![u8::try_from(i / KEYS).expect("small"); VALUE_BYTES];
            client.put(&mut cluster, &format!("k{}", i % KEYS), &value);
        }
        assert!(cluster.status(leader).snapshots > 0, "the log was trimmed");
        cluster.start(far);
        cluster.sent.clear();
        Self { cluster, leader, far }
    }

    /// Bytes that left for the far node since it was started.
    fn sent(&self) -> u64 {
        self.cluster.sent.get(&(self.leader, self.far)).copied().unwrap_or(0)
    }

    fn run_until_sent(&mut self, bytes: u64) {
        while self.sent() < bytes {
            self.cluster.round();
        }
        let snapshot = self.cluster.status(self.far).groups[0].snapshot_index.0;
        assert_eq!(snapshot, 0, "on its way, and not there yet");
    }

    fn finish(mut self) -> u64 {
        self.cluster.assert_all_converge(20_000);
        assert!(self.cluster.status(self.far).groups[0].snapshot_index.0 > 0, "by a snapshot");
        self.sent()
    }
}

#[test]
fn a_snapshot_is_sent_once() {
    let sent = Scene::new(31).finish();
    assert!(sent > STATE_BYTES && sent < STATE_BYTES * 3 / 2, "{sent} of {STATE_BYTES}");
}

#[test]
fn a_transfer_goes_on_where_its_link_was_reset() {
    let mut scene = Scene::new(32);
    for part in 1..=3 {
        scene.run_until_sent(STATE_BYTES * part / 4);
        scene.cluster.cuts.insert((scene.leader, scene.far));
        scene.cluster.run_rounds(SHORT);
        scene.cluster.cuts.clear();
        scene.cluster.reset_link(scene.leader, scene.far);
    }
    let sent = scene.finish();
    // Each of the three resets resends at most one window, in addition to the whole snapshot.
    assert!(sent < STATE_BYTES * 2, "{sent} of {STATE_BYTES}");
}

#[test]
fn lost_pieces_and_lost_answers_are_noticed_without_a_reset() {
    for (from_leader, seed) in [(true, 33), (false, 34)] {
        let mut scene = Scene::new(seed);
        scene.run_until_sent(STATE_BYTES / 2);
        let (leader, far) = (scene.leader, scene.far);
        let cut = if from_leader { (leader, far) } else { (far, leader) };
        scene.cluster.cuts.insert(cut);
        scene.cluster.run_rounds(SHORT);
        scene.cluster.cuts.clear();
        let sent = scene.finish();
        assert!(sent < STATE_BYTES * 2, "{sent} of {STATE_BYTES}");
    }
}

#[test]
fn a_receiver_that_starts_again_is_sent_the_whole_again() {
    let mut scene = Scene::new(35);
    scene.run_until_sent(STATE_BYTES / 2);
    scene.cluster.restart(scene.far);
    let sent = scene.finish();
    assert!(sent < STATE_BYTES * 5 / 2, "{sent} of {STATE_BYTES}");
}

#[test]
fn a_new_leader_sends_its_own() {
    let mut scene = Scene::new(36);
    scene.run_until_sent(STATE_BYTES / 2);
    scene.cluster.crash(scene.leader);
    // The far node votes, and gets what it lacks from whoever wins.
    scene.cluster.await_leader(5_000, G1);
    scene.cluster.start(scene.leader);
    scene.finish();
}

fn overwrite(cluster: &mut Cluster, client: &mut Client, times: u64) {
    for i in 0..KEYS * times {
        client.put(cluster, &format!("k{}", i % KEYS), &vec![7; VALUE_BYTES]);
    }
}

/// Returns a scene whose follower restarts with an old value of every key, and with `free_bytes` on its disk.
fn with_full_follower(memory_max: u64, free_bytes: u64) -> (Scene, Client) {
    let mut cluster = Cluster::new(3, 1, SEGMENT_BYTES, 37);
    cluster.memory_max = memory_max;
    cluster.restart_blank();
    let mut cluster = cluster.once_led(1);
    let mut client = Client::open(&mut cluster, 1, G1);
    let (leader, far) = cluster.leader_and_follower(G1);
    overwrite(&mut cluster, &mut client, 12);
    cluster.crash(far);
    overwrite(&mut cluster, &mut client, 4);
    cluster.reactor_mut(leader).record_free_space(u64::MAX);
    cluster.start(far);
    cluster.reactor_mut(far).record_free_space(free_bytes);
    (Scene { cluster, leader, far }, client)
}

fn has_dropped_keys(cluster: &Cluster, node: NodeId) -> bool {
    cluster.reactor(node).replicas().any(|it| it.has_dropped_keys)
}

/// Runs until `far` has caught up, which it must do without a spool. Returns whether it dropped its keys for that.
fn catch_up_in_memory(cluster: &mut Cluster, leader: NodeId, far: NodeId) -> bool {
    let applied = |cluster: &Cluster, node| cluster.brief(node)[0].applied_index;
    let (wanted, mut has_dropped) = (applied(cluster, leader), false);
    cluster.run_until(20_000, |cluster| {
        assert!(cluster.disk(far).spools.chunks.is_empty());
        has_dropped |= has_dropped_keys(cluster, far);
        applied(cluster, far) >= wanted
    });
    has_dropped
}

#[test]
fn a_transfer_whose_spool_fails_is_repeated() {
    for fails_at_leader in [true, false] {
        let (Scene { mut cluster, leader, far }, mut client) =
            with_full_follower(16 << 20, u64::MAX);
        cluster.run_until(5_000, |cluster| !cluster.disk(far).spools.chunks.is_empty());
        cluster.held.insert(far);
        overwrite(&mut cluster, &mut client, 1);
        cluster.lose_spool(if fails_at_leader { leader } else { far });
        cluster.held.clear();
        cluster.assert_all_converge(20_000);
        assert!(!cluster.status(far).groups[0].quarantined);
        assert!([leader, far].iter().all(|&node| cluster.disk(node).spools.chunks.is_empty()));
    }
}

#[test]
fn a_follower_whose_spool_filled_the_disk_does_without_one() {
    let (Scene { mut cluster, leader, far }, _) = with_full_follower(16 << 20, u64::MAX);
    cluster.run_until(5_000, |cluster| !cluster.disk(far).spools.chunks.is_empty());
    cluster.full.insert(far);
    cluster.run_until(5_000, |cluster| cluster.disk(far).spools.chunks.is_empty());
    cluster.full.clear();
    assert!(!catch_up_in_memory(&mut cluster, leader, far));
}

#[test]
fn a_follower_short_of_disk_space_spools_nothing_and_keeps_its_keys_if_they_fit() {
    for (memory_max, must_drop) in [(16 << 20, false), (6 << 20, true)] {
        let (Scene { mut cluster, leader, far }, _) = with_full_follower(memory_max, STATE_BYTES);
        assert_eq!(catch_up_in_memory(&mut cluster, leader, far), must_drop);
        cluster.assert_all_converge(20_000);
    }
}

#[test]
fn a_replica_without_its_keys_refuses_backups_and_keeps_its_memory() {
    let (Scene { mut cluster, far, .. }, mut client) = with_full_follower(16 << 20, u64::MAX);
    cluster.run_until(5_000, |cluster| has_dropped_keys(cluster, far));
    let step = BackupStep::PinSnapshot { proposal_pause: Micros(0) };
    let pin = BackupRequest { request_id: 1, group: G1, backup_id: 1, step };
    let connection = client.send(&mut cluster, far, &|_, out| pin.encode(out));
    let reply = Client::answer(&mut cluster, connection, SHORT).expect("it answers at once");
    assert_eq!(reply.outcome, Outcome::Overloaded);
    assert!(has_dropped_keys(&cluster, far));
    cluster.run_until(5_000, |cluster| {
        assert!(cluster.brief_status(far).state_bytes >= STATE_BYTES);
        !has_dropped_keys(cluster, far)
    });
}
