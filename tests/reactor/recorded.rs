//! Replays the logs of cluster versions 1 to 8, which no program writes any more. `recorded/README.md` describes them.

mod recorder;

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use ruzstd::decoding::StreamingDecoder;
use sunstar::base::{
    ClusterVersion, CoreId, GroupId, Index, Micros, NodeId, PeerCore, Term, Time, UserTable,
};
use sunstar::raft::MessageBody;
use sunstar::reactor::{GroupStatus, Input};
use sunstar::wal::SegmentId;
use sunstar::wire::peer::{PeerBatchBuilder, PeerBody, PeerVersions};

use super::cluster::{Cluster, N1, N2, N3, for_each_frame};

const SEGMENT_BYTES: usize = 2 << 20;

/// The node that was down when the others were stopped.
pub(crate) const DEAD: NodeId = NodeId(4);

/// A time after the end of every recording.
const LATER: Time = Time(Micros::from_secs(600).0);

pub(crate) fn recorded_versions() -> impl Iterator<Item = ClusterVersion> {
    (1..=8).map(ClusterVersion)
}

fn path_of(version: ClusterVersion, extension: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("recorded/{version}.{extension}"))
}

/// Returns four nodes that have never run. They take no snapshots, so that their logs stay whole.
fn blank_cluster() -> Cluster {
    let mut cluster = Cluster::new(4, 3, SEGMENT_BYTES, 1);
    cluster.live_segments_max = 1_000;
    cluster.before_the_first_start();
    cluster
}

/// Returns the stopped cluster that was recorded at `version`.
pub(crate) fn stopped_at(version: ClusterVersion) -> Cluster {
    let mut cluster = blank_cluster();
    cluster.now = LATER;
    let file = File::open(path_of(version, "tar.zst")).expect("it was recorded");
    let mut archive = tar::Archive::new(StreamingDecoder::new(file).expect("Zstandard"));
    for entry in archive.entries().expect("an archive") {
        let (mut entry, mut bytes) = (entry.expect("an entry"), Vec::new());
        entry.read_to_end(&mut bytes).expect("undamaged");
        let name = String::from_utf8(entry.path_bytes().into()).expect("text");
        let words: Vec<_> = name.split(['/', '-']).collect();
        let number = |at: usize| words[at].parse::<u32>().expect("a number");
        let disk = cluster.disk_mut(NodeId(number(0).into()));
        match words[1] {
            "segment" => {
                bytes.resize(SEGMENT_BYTES, 0);
                disk.log.files.insert(SegmentId(number(2)), bytes);
            }
            "snapshot" => _ = disk.snapshots.insert(GroupId(number(2)), (number(3).into(), bytes)),
            "users" => disk.users = UserTable { version: number(2).into(), bytes },
            "map" => disk.map = Some(bytes),
            _ => panic!("no node keeps {name}"),
        }
    }
    cluster
}

/// Gives a running node a heartbeat from a leader that supports versions up to `newest`.
fn send_heartbeat(
    cluster: &mut Cluster,
    [from, to]: [NodeId; 2],
    newest: ClusterVersion,
    (group, term): (GroupId, Term),
    commit_index: Index,
) {
    let (mut batch, mut bytes) = (PeerBatchBuilder::default(), Vec::new());
    batch.push(group, term, &PeerBody::Raft(MessageBody::Heartbeat { commit_index, round: 0 }));
    let in_force = ClusterVersion::FIRST;
    batch.set_cluster_versions(PeerVersions { newest_supported: newest, in_force });
    batch.finish(&mut bytes);
    let from = PeerCore { node: from, core: CoreId(0) };
    for_each_frame(&bytes, |frame| cluster.step(to, Input::PeerFrame { from, frame }));
}

/// Returns a line for each group's state on the third node, which has them all.
fn states(cluster: &Cluster) -> Vec<String> {
    let line = |it: GroupStatus| {
        let hash = it.state_hash.expect("asked for");
        format!(
            "group {} index {} version {} hash {hash}",
            it.group.0, it.applied_index.0, it.version
        )
    };
    cluster.reactor(N3).status(true).groups.into_iter().map(line).collect()
}

/// The third node runs alone, and is told step by step how far its logs are committed.
#[test]
fn the_log_of_each_version_replays_to_the_state_that_it_had() {
    for version in recorded_versions() {
        let recorded = fs::read_to_string(path_of(version, "hashes")).expect("it was recorded");
        let mut cluster = stopped_at(version);
        cluster.start(N3);
        for node in [N1, N2] {
            let incarnation = cluster.incarnation(node);
            cluster.step(
                N3,
                Input::NodeUp { node, incarnation, is_first_incarnation: true, core_count: 1 },
            );
        }
        for line in recorded.lines() {
            let number = |at| line.split(' ').nth(at).and_then(|it| it.parse::<u32>().ok());
            let (group, index) = number(1).zip(number(3)).expect("a group and an index");
            let (group, index) = (GroupId(group), Index(index.into()));
            let leader = cluster.map().group(group).expect("a group of the first map").members[0];
            let leader = if leader == N3 { N1 } else { leader };
            let replica = cluster.reactor(N3).replicas().find(|it| it.group == group);
            let term = replica.expect("the node has all groups").term;
            send_heartbeat(
                &mut cluster,
                [leader, N3],
                ClusterVersion::NEWEST,
                (group, term),
                index,
            );
            cluster.run_until(5_000, |it| {
                it.reactor(N3).replicas().any(|it| it.group == group && it.applied_index >= index)
            });
            let states = states(&cluster);
            assert!(states.iter().any(|it| it == line), "{line} is not among {states:#?}");
        }
    }
}
