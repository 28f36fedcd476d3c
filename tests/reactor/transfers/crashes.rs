//! Power losses while a follower takes a snapshot, of which its log has more.

use sunstar::base::{CoreId, Index, PeerCore, Term};
use sunstar::raft::MessageBody;
use sunstar::reactor::{GroupStatus, Input, Reactor};
use sunstar::wire::frame::scan_trusted;
use sunstar::wire::peer::{PeerBatchBuilder, PeerBody, StateHashMessage, parse_peer_batch};

use crate::cluster::{Cluster, G1, N1, N2, N3, for_each_frame};

const SEGMENT_BYTES: usize = 64 << 10;
const VALUE: &[u8] = &[7; 8 << 10];
/// So many values fill more batches than a log has in flight.
const LATER_WRITES: u64 = 12;

/// A group led by `N1`. All messages for `N3` are held back: a snapshot, and the entries up to it and after it.
struct Scene {
    cluster: Cluster,
    builder: PeerBatchBuilder,
    appends: Vec<u8>,
    snapshot: Vec<u8>,
}

impl Scene {
    fn new(lanes: u16) -> Self {
        let (mut cluster, mut client, key) =
            Cluster::with_lanes(lanes, SEGMENT_BYTES).once_led(1).with_client();
        client.put(&mut cluster, &key, VALUE);
        cluster.settle_when(5_000, |it| it.leader(G1) == Some(N1));
        cluster.run_rounds(300);
        let builder = PeerBatchBuilder::new();
        let mut scene = Self { cluster, builder, appends: Vec::new(), snapshot: Vec::new() };
        client.send_put(&mut scene.cluster, N1, &key, VALUE);
        scene.run_rounds(60);
        let known = scene.cluster.replica(N3, G1).expect("it has one").commit_index;
        assert!(scene.status_of_leader().commit_index > known);

        let (term, mut request) = (scene.status_of_leader().term, Vec::new());
        scene.builder.push(G1, term, &PeerBody::State(StateHashMessage::Wants));
        scene.builder.finish(&mut request);
        scene.deliver(PeerCore { node: N3, core: CoreId(0) }, &request);
        scene.run_rounds(5);
        assert_ne!(scene.snapshot, [] as [u8; 0]);

        for write in 1..=LATER_WRITES {
            // Only `N3` can help to commit the last one.
            scene.cluster.held.extend((write == LATER_WRITES).then_some(N2));
            client.send_put(&mut scene.cluster, N1, &key, VALUE);
            scene.run_rounds(5);
        }
        scene
    }

    fn status_of_leader(&self) -> GroupStatus {
        self.cluster.replica(N1, G1).expect("it has one")
    }

    /// Passes frames from `N1` to `N3`, or the other way.
    fn deliver(&mut self, from: PeerCore, frames: &[u8]) {
        let to = if from.node == N1 { N3 } else { N1 };
        for_each_frame(frames, |frame| self.cluster.step(to, Input::PeerFrame { from, frame }));
    }

    fn run_rounds(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.cluster.round();
            let frames = self.cluster.intercept(N3);
            for_each_frame(&frames, |frame| self.hold_back(frame));
        }
    }

    /// Keeps a frame's chunks and appends. The latter lose their commit index, which a new leader would not know either.
    fn hold_back(&mut self, frame: &[u8]) {
        let frame = scan_trusted(frame).expect("a whole frame");
        let batch = parse_peer_batch(&frame).expect("a node's own batch");
        self.builder.set_cluster_versions(batch.cluster_versions());
        for message in batch.messages().filter(|it| it.group == G1) {
            match message.body {
                body @ PeerBody::SnapshotChunk(_) => {
                    self.builder.push(G1, message.term, &body);
                    self.builder.finish(&mut self.snapshot);
                }
                PeerBody::Raft(mut body) => {
                    let MessageBody::Append { commit_index, .. } = &mut body else { continue };
                    *commit_index = Index::ZERO;
                    self.builder.push_raft(G1, message.term, &body);
                    self.builder.finish(&mut self.appends);
                }
                _ => {}
            }
        }
    }
}

#[test]
fn a_snapshot_drops_no_acknowledged_entry_whenever_the_power_fails() {
    for lanes in [1, 2] {
        // The entries arrive before the snapshot, with it, while it is written, and after it is installed.
        for (snapshot_round, appends_round) in [(8, 0), (0, 0), (0, 1), (0, 2), (0, 6)] {
            let mut scene = Scene::new(lanes);
            let (snapshot, appends) = (scene.snapshot.clone(), scene.appends.clone());
            let (leader, before) =
                (PeerCore { node: N1, core: CoreId(0) }, scene.status_of_leader());
            let (last, mut durable) = (before.last_index, Index::ZERO);
            assert!(last > before.commit_index);
            for round in 0..20 {
                if round == snapshot_round {
                    scene.deliver(leader, &snapshot);
                }
                if round == appends_round {
                    scene.deliver(leader, &appends);
                }
                scene.run_rounds(1);
                let found = scene.cluster.found(N3).expect("undamaged");
                let restarted = Reactor::new(scene.cluster.now, scene.cluster.config(N3), found);
                let kept = last_index(&restarted.expect("it recovers"));
                let case =
                    format!("{lanes} lanes, {snapshot_round} {appends_round}, round {round}");
                assert!(kept >= durable, "{case}: {kept} after {durable}");
                let committed = scene.status_of_leader().commit_index;
                assert!(committed == before.commit_index || kept >= committed, "{case}: {kept}");
                durable = kept;
            }
            assert_eq!(durable, last, "{lanes} lanes, {snapshot_round} {appends_round}");
            scene.cluster.held.clear();
            scene.cluster.restart(N3);
            scene.cluster.assert_all_converge(5_000);
        }
    }
}

/// A snapshot frees the segments that it covers at once, so their release can be durable before the reset is.
#[test]
fn a_log_that_a_snapshot_has_replaced_is_dropped_although_only_its_end_is_left() {
    let (mut cluster, mut client, key) =
        Cluster::new(3, 1, SEGMENT_BYTES, 1).once_led(1).with_client();
    client.put_times(&mut cluster, &key, 40, VALUE);
    client.put_times(&mut cluster, &key, 3, b"small");
    cluster.assert_all_converge(1_000);
    let covered = cluster.replica(N3, G1).expect("it has one").snapshot_index;
    let mut found = cluster.found(N3).expect("undamaged");
    let entries = &mut found.log.groups.get_mut(&G1).expect("it has a log").entries;
    entries.retain(|it| it.index > covered);
    assert!(covered > Index::ZERO && !entries.is_empty());
    for entry in entries {
        entry.term = Term(entry.term.0 - 1);
    }
    let restarted = Reactor::new(cluster.now, cluster.config(N3), found);
    assert_eq!(last_index(&restarted.expect("it recovers")), covered);
}

fn last_index(reactor: &Reactor) -> Index {
    let groups = reactor.status(false).groups;
    groups.iter().find(|it| it.group == G1).expect("it has one").last_index
}
