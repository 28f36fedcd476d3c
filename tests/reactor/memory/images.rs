//! Tests that backups, slot moves and snapshots finish within the memory limit while the whole state is overwritten.

use sunstar::base::{AlignedBuf, ConnectionId, GroupId, NodeId, Slot, WallTime};
use sunstar::reactor::RamUsage;
use sunstar::wire::client::{encode_map_request, parse_reply};
use sunstar::wire::frame::scan_trusted;
use sunstar::wire::map::{ClusterView, parse_map_reply};
use sunstar_backup::{
    Backup, BackupError, BackupIds, BackupIo, Progress, ReplicaId, Request, Response,
};

use super::{G1, MIB, N1, N3, ROUNDS, restart_with, started, state};
use crate::backup::world::encode;
use crate::client::Client;
use crate::cluster::Cluster;

static VALUE: [u8; 32_700] = [7; 32_700];

/// The tolerance for delayed memory accounting and for snapshot chunks in flight, in bytes.
const LAG: u64 = 3 * MIB / 2;

/// A cluster whose first group is written over all the time.
#[derive(Default)]
struct Scene {
    cluster: Cluster,
    /// The group's members, and (next field) the memory limit of each.
    members: Vec<NodeId>,
    memory: u64,
    client: Client,
    keys: Vec<String>,
    /// Writes that were answered, and the one that is awaited.
    written: usize,
    awaited: Option<ConnectionId>,
    /// The peak memory of point-in-time copies of the state on any node, in bytes.
    peak: u64,
    requests: u64,
}

impl Scene {
    /// Fills the first group with `bytes` bytes under keys that begin with `prefix`.
    fn new(mut cluster: Cluster, memory: u64, prefix: &str, bytes: u64) -> Self {
        let mut client = Client::open(&mut cluster, 1, G1);
        let keys: Vec<_> =
            (0..bytes / VALUE.len() as u64).map(|it| format!("{prefix}{it}")).collect();
        for key in &keys {
            client.put(&mut cluster, key, &VALUE);
        }
        let members = cluster.holders(G1);
        Self { cluster, members, memory, client, keys, ..Self::default() }
    }

    fn round(&mut self) {
        if self.awaited.take_if(|it| self.cluster.replies.remove(it).is_some()).is_some() {
            self.written += 1;
        }
        if let (None, Some(leader)) = (self.awaited, self.cluster.leader(G1)) {
            let key = &self.keys[self.written % self.keys.len()];
            self.awaited = Some(self.client.send_put(&mut self.cluster, leader, key, &VALUE));
        }
        self.cluster.round();
        for &node in &self.members {
            let Some(node) = self.cluster.nodes.get(&node) else { continue };
            let view = node.reactor.memory_usage();
            let held = view.state_bytes + view.cow_image_bytes + view.incoming_snapshot_bytes;
            assert!(held <= self.memory * 6 / 5 + LAG, "{view:?}");
            self.peak = self.peak.max(view.cow_image_bytes);
        }
    }

    /// Runs until `done`; the disks of the `slow` nodes do their work only now and then.
    fn run_until(&mut self, slow: &[NodeId], mut done: impl FnMut(&mut Cluster) -> bool) {
        for round in 0..4 * ROUNDS {
            if done(&mut self.cluster) {
                return;
            }
            self.cluster.held = slow.iter().copied().filter(|_| round % 30 > 0).collect();
            self.round();
        }
        panic!("it does not end");
    }

    fn ask(&mut self, node: NodeId, frame: Vec<u8>) -> AlignedBuf {
        self.requests += 1;
        let connection = ConnectionId(self.requests);
        self.cluster.send(node, connection, frame);
        for _ in 0..ROUNDS {
            self.round();
            if let Some(reply) = self.cluster.replies.remove(&connection) {
                return AlignedBuf::copy_of(&reply);
            }
        }
        panic!("no reply");
    }
}

impl BackupIo for Scene {
    fn now(&self) -> WallTime {
        WallTime(self.cluster.now.0)
    }

    fn map(&mut self) -> Result<ClusterView, BackupError> {
        let mut frame = Vec::new();
        encode_map_request(0, &mut frame);
        let reply = self.ask(N1, frame);
        Ok(parse_map_reply(&scan_trusted(&reply).expect("a frame")).expect("a map").1)
    }

    fn exchange(&mut self, questions: &[(ReplicaId, Request)]) -> Vec<Result<Response, String>> {
        let ask = |(node, request)| {
            let reply = self.ask(node, request);
            let frame = scan_trusted(&reply).expect("a frame");
            Response::from_reply(&parse_reply(&frame).expect("a reply"))
        };
        questions.iter().map(encode).map(ask).collect()
    }

    fn store(&mut self, _: u64, _: Vec<u8>) -> Result<(), BackupError> {
        Ok(())
    }

    /// The store is far slower than the writes.
    fn progress(&mut self, _: Progress) -> Result<(), BackupError> {
        (0..250).for_each(|_| self.round());
        Ok(())
    }
}

#[test]
fn a_backup_follows_a_full_node_that_is_written_over() {
    let mut scene = Scene::new(started(1, 1, 8 * MIB), 8 * MIB, "key", 7 * MIB);
    let mut backup = Backup::create(&mut scene, BackupIds::default()).expect("storing cannot fail");
    let failures: Vec<_> = (0..3).map(|_| backup.add_restore_point(&mut scene).is_err()).collect();
    assert_eq!(failures, [true, false, false], "the first cut is dropped, and no other");
    assert!(scene.written > scene.keys.len() && scene.peak > 2 * MIB, "it was tried");
}

#[test]
fn a_backup_keeps_no_more_than_the_free_ram_allows() {
    let mut scene = Scene::new(started(1, 1, 16 * MIB), 8 * MIB, "key", 7 * MIB);
    let (now, usage) = (scene.cluster.now, RamUsage::new(5 * MIB, 12 * MIB));
    scene.cluster.reactor_mut(N1).record_ram_usage(now, Some(usage));
    let mut backup = Backup::create(&mut scene, BackupIds::default()).expect("storing cannot fail");
    let failures = [(); 2].map(|()| backup.add_restore_point(&mut scene).is_err());
    assert_eq!(failures, [true, false], "the first cut is dropped, and no other");
}

#[test]
fn a_slot_moves_off_a_full_node_while_it_is_written_over() {
    const TAKER: GroupId = GroupId(4);
    let mut cluster = started(6, 4, 8 * MIB);
    let takers = cluster.holders(TAKER);
    assert!(cluster.holders(G1).iter().all(|node| !takers.contains(node)));
    for &node in &takers {
        restart_with(&mut cluster, node, 64 * MIB);
    }
    let mut tags = (0..).map(|it| format!("{{{it}}}"));
    let tag = tags.find(|tag| cluster.group_of(tag) == G1).expect("the group has slots");
    let mut scene = Scene::new(cluster, 8 * MIB, &tag, 7 * MIB);
    scene.cluster.move_slot(Slot::of_key(tag.as_bytes()), TAKER);
    scene.run_until(&takers, |cluster| cluster.brief(N1)[0].keys == 0);
    let arrived: u64 = scene.cluster.brief(takers[0]).iter().map(|it| it.keys).sum();
    assert_eq!(arrived, scene.keys.len() as u64);
    assert!(scene.peak > 2 * MIB, "it was tried");
}

#[test]
fn a_full_member_is_sent_a_state_that_is_written_over() {
    let mut scene = Scene::new(started(3, 1, 8 * MIB), 8 * MIB, "key", 7 * MIB);
    // Node 3 will restart with a complete but outdated state.
    scene.run_until(&[], |cluster| cluster.brief_status(N3).snapshots > 0);
    scene.cluster.crash(N3);
    let behind = scene.cluster.brief_status(N1).snapshots + 4;
    scene.run_until(&[], |cluster| cluster.brief_status(N1).snapshots >= behind);
    let wanted = scene.cluster.brief(N1)[0].applied_index;
    scene.cluster.start(N3);
    assert!(state(&scene.cluster, N3) > 6 * MIB);
    scene.run_until(&[], |cluster| cluster.brief(N3)[0].applied_index >= wanted);
    scene.cluster.run_until(ROUNDS, |cluster| cluster.is_settled());
    assert!(!scene.cluster.brief(N3)[0].quarantined);
    scene.cluster.assert_replicas_agree();
}

#[test]
fn a_slow_disk_gets_its_snapshot() {
    let mut scene = Scene::new(started(3, 1, 8 * MIB), 8 * MIB, "key", 7 * MIB);
    let before = scene.cluster.brief_status(N3).snapshots;
    scene.run_until(&[N3], |cluster| cluster.brief_status(N3).snapshots > before);
    assert!(scene.peak > MIB, "it was tried");
}
