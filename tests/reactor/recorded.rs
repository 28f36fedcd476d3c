//! Replays and upgrades the logs of cluster versions 1 to 8, which no program writes any more. `recorded/README.md`
//! describes them.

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

use super::cluster::{Cluster, G1, N1, N2, N3, for_each_frame};
use super::gateways::Gateways;

const SEGMENT_BYTES: usize = 2 << 20;

/// The node that was down when the others were stopped.
const DEAD: NodeId = NodeId(4);

/// The group whose members were changing to the first two nodes and the dead one.
const CHANGING: GroupId = G1;

/// A term after that of every recorded entry.
const LATER_TERM: Term = Term(1_000);

/// A time after the end of every recording.
const LATER: Time = Time(Micros::from_secs(600).0);

fn recorded_versions() -> impl Iterator<Item = ClusterVersion> {
    (1..=8).map(ClusterVersion)
}

fn path_of(version: ClusterVersion, extension: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("recorded/{version}.{extension}"))
}

/// Returns the stopped cluster that was recorded at `version`.
fn stopped_at(version: ClusterVersion) -> Cluster {
    let mut cluster = Cluster::new(4, 3, SEGMENT_BYTES, 1);
    cluster.before_the_first_start();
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
        assert_eq!(cluster.reactor(N3).cluster_version(), None, "version {version} is served");
    }
}

/// The client asks from the first moment on. Whatever an old version executed would be refused or wrong: version 4 has
/// no `HSETEX`, and the keys of the sum are in all groups.
#[test]
fn each_version_is_raised_without_its_dead_node_and_finishes_what_was_under_way() {
    for version in recorded_versions() {
        let mut cluster = stopped_at(version);
        cluster.start_each([N1, N2, N3]);
        let (mut gateways, client) =
            Gateways::before(cluster, true, ClusterVersion::NEWEST).committing().with_client();
        assert_eq!(gateways.say(client, "HSETEX new EX 9 FIELDS 1 f v"), ":1", "version {version}");
        gateways.update_view_after(5_000);
        let tag = if version.replay_rules().has_holds() { "" } else { "{bank}" };
        let sum = format!(
            "EVAL \"local sum = 0 for i = 0, 9 do sum = sum + (redis.call('get', '{tag}account' .. i) or 0) end \
             for i = 0, 199 do sum = sum + redis.call('get', 'kept' .. i) end return sum\" 0"
        );
        assert_eq!(gateways.say(client, &sum), ":19900", "version {version}");

        let cluster = &mut gateways.cluster;
        cluster.start(DEAD);
        let map = cluster.map_of(N1);
        cluster.assert_agree_once(20_000, |cluster| {
            let groups = cluster.groups();
            let is_done = groups.iter().all(|(_, it)| {
                it.version == ClusterVersion::NEWEST.0
                    && it.slots == map.owned_slots(it.group).len()
                    && it.arriving + it.leaving == 0
            });
            is_done && cluster.holders(CHANGING) == [N1, N2, DEAD] && cluster.is_settled()
        });
    }
}

/// The fourth node is up, but its only message says that it knows no later version than 8.
#[test]
fn a_node_of_an_older_release_holds_nothing_up() {
    let mut cluster = stopped_at(ClusterVersion::EIGHTH);
    cluster.start_each([N1, N2, N3, DEAD]);
    cluster.cut_off(DEAD, [N1, N2, N3]);
    for node in [N1, N2, N3] {
        send_heartbeat(
            &mut cluster,
            [DEAD, node],
            ClusterVersion::EIGHTH,
            (GroupId(3), LATER_TERM),
            Index::ZERO,
        );
    }
    cluster.run_until(5_000, |it| it.reactor(N1).cluster_version() == Some(ClusterVersion::NEWEST));
    let terms = cluster.groups().into_iter().map(|(_, it)| it.term);
    assert!(terms.max() < Some(LATER_TERM), "its heartbeat was taken");
}
