use sunstar_base::{
    ClusterId, CoreId, GroupId, Incarnation, Index, Micros, PeerCore, Sequence, SlotSet, WallTime,
};
use sunstar_kv::{Command, LogPosition, Machine, Operation};
use sunstar_raft::{Configuration, MessageBody};
use sunstar_wal as wal;
use sunstar_wire::peer::PeerBatchBuilder;

use super::*;
use crate::state::fixtures::initial_map;
use crate::state::snapshots::stream::SnapshotStream;
use crate::{Effects, Input, Reactor, ReactorConfig, Recovered};

const GROUP_1: GroupId = GroupId(1);
const GROUP_2: GroupId = GroupId(2);
const LEADER: NodeId = NodeId(2);
const TERM: Term = Term(3);
const TRANSFER_ID: u64 = 7;
/// The most bytes restored in one event-loop turn. A chunk may exceed its nominal size by one record.
const TURN_BYTES_MAX: u64 = (RESTORE_BYTES_PER_TURN + CHUNK_BYTES + (1 << 10)) as u64;

fn config() -> ReactorConfig {
    ReactorConfig {
        cluster: ClusterId(1),
        node: NodeId(1),
        incarnation: Incarnation(1),
        core: CoreId(0),
        core_count: 1,
        shard_map: initial_map(3, 2),
        seed: 1,
        wall_clock_offset_us: 0,
        election_timeout: Micros::from_secs(1),
        heartbeat_interval: Micros::from_millis(100),
        lease: None,
        lease_length: None,
        segment_bytes: 8 << 20,
        segment_salt_seed: 1,
        log_writes_in_flight_max: 2,
        live_segments_max: 4,
        entry_cache_bytes_max: 1 << 20,
        memory_max: 1 << 30,
        slot_piece_bytes: 256 << 10,
    }
}

/// A test node that is a follower in two groups. Another node leads both.
struct Follower {
    reactor: Reactor,
    now: Time,
}

impl Follower {
    fn new() -> Self {
        let now = Time(1_000_000);
        let reactor = Reactor::new(now, config(), Recovered::default()).expect("an empty disk");
        let mut follower = Self { reactor, now };
        let (incarnation, is_first_incarnation, core_count) = (Incarnation(2), true, 1);
        let node_up = Input::NodeUp { node: LEADER, incarnation, is_first_incarnation, core_count };
        follower.reactor.step(now, node_up);
        let heartbeat =
            || PeerBody::Raft(MessageBody::Heartbeat { commit_index: Index(0), round: 0 });
        follower.receive_batch(LEADER, TERM, &[(GROUP_1, heartbeat()), (GROUP_2, heartbeat())]);
        follower.run_turn();
        follower
    }

    fn receive_batch(&mut self, node: NodeId, term: Term, bodies: &[(GroupId, PeerBody<'_>)]) {
        let mut builder = PeerBatchBuilder::default();
        for (group, body) in bodies {
            builder.push(*group, term, body);
        }
        let mut frame = Vec::new();
        builder.finish(&mut frame);
        let from = PeerCore { node, core: CoreId(0) };
        self.reactor.step(self.now, Input::PeerFrame { from, frame: &frame });
    }

    fn receive_chunks(&mut self, group: GroupId, chunks: &[(u64, Vec<u8>, bool)]) {
        for (offset, data, last) in chunks {
            let (transfer, index, term) = (TRANSFER_ID, Index(9), Term(2));
            let (offset, last) = (*offset, *last);
            let body = PeerBody::SnapshotChunk(SnapshotChunk {
                transfer_id: transfer,
                index,
                term,
                offset,
                is_last: last,
                data,
            });
            self.receive_batch(LEADER, TERM, &[(group, body)]);
        }
    }

    fn run_turn(&mut self) -> Effects {
        self.now = self.now + Micros(100);
        let mut effects = Effects::default();
        self.reactor.finish_turn(self.now, &mut effects);
        self.reactor.check_invariants();
        effects
    }

    fn replica(&self, group: GroupId) -> &Replica {
        &self.reactor.host.replicas[self.reactor.host.index_of(group).expect("it is here")]
    }

    fn snapshot_receiver(&self, group: GroupId) -> &SnapshotReceiver {
        self.replica(group).incoming_snapshot.receiver.as_ref().expect("a snapshot is on its way")
    }

    fn restored_bytes(&self, group: GroupId) -> u64 {
        self.snapshot_receiver(group).restored_bytes
    }

    fn waits_to_be_installed(&self, group: GroupId) -> bool {
        self.snapshot_receiver(group).finished_state_bytes > 0
    }
}

/// Builds a snapshot of a few MiB of small keys. Returns each chunk's offset, its data, and whether it is the last.
fn snapshot_chunks(group: GroupId) -> Vec<(u64, Vec<u8>, bool)> {
    let mut machine = Machine::new(group, &SlotSet::full());
    machine.begin_entry(Index(9), Term(2), WallTime(77));
    let session = machine.open_session(0).expect("there is room");
    for number in 1..=20_000_u64 {
        let key = format!("key {number}");
        let operation = Operation::Put { key: key.as_bytes(), value: &[1; 60] };
        let command = Command { sequence: Sequence(number), operation };
        let mut batch = machine.begin_batch(session, Sequence(number)).expect("open");
        batch.apply(LogPosition { index: Index(9), within_entry: 0 }, Some(command));
    }
    let (cluster, core) = (ClusterId(1), CoreId(0));
    let identity = wal::LogOwner { cluster, node: LEADER, incarnation: Incarnation(2), core };
    let members = Configuration::new([1, 2, 3].map(NodeId));
    let mut stream = SnapshotStream::new(identity, group, &machine, &members);
    let (mut chunks, mut offset) = (Vec::new(), 0);
    loop {
        let (bytes, last) = stream.next_chunk();
        let next = offset + bytes.len() as u64;
        chunks.push((offset, bytes, last));
        offset = next;
        if last {
            return chunks;
        }
    }
}

#[test]
fn each_turn_restores_one_chunk_and_schedules_the_next() {
    let (mut follower, chunks) = (Follower::new(), snapshot_chunks(GROUP_1));
    let bytes: u64 = chunks.iter().map(|chunk| chunk.1.len() as u64).sum();
    assert!(
        chunks.len() > 6 && bytes > 6 * RESTORE_BYTES_PER_TURN as u64,
        "{} chunks",
        chunks.len()
    );
    follower.receive_chunks(GROUP_1, &chunks);
    let mut turns = 0;
    while !follower.waits_to_be_installed(GROUP_1) {
        let before = follower.restored_bytes(GROUP_1);
        follower.run_turn();
        turns += 1;
        let restored = follower.restored_bytes(GROUP_1) - before;
        assert!(restored > 0 && restored <= TURN_BYTES_MAX, "{restored} bytes in turn {turns}");
        if !follower.waits_to_be_installed(GROUP_1) {
            assert_eq!(follower.reactor.deadline(), Time(0), "there is more to do");
            let replica = follower.replica(GROUP_1);
            assert_eq!((replica.applied_index(), replica.machine.key_count()), (Index(0), 0));
        }
    }
    assert!(turns > 5, "{turns} turns");
    assert_eq!(follower.restored_bytes(GROUP_1), bytes);
    let receiver = follower.snapshot_receiver(GROUP_1);
    assert_eq!(receiver.memory_bytes(), receiver.finished_state_bytes);
}

#[test]
fn incoming_snapshots_are_restored_round_robin() {
    let mut follower = Follower::new();
    for group in [GROUP_1, GROUP_2] {
        follower.receive_chunks(group, &snapshot_chunks(group));
    }
    while !follower.waits_to_be_installed(GROUP_1) || !follower.waits_to_be_installed(GROUP_2) {
        let before = follower.restored_bytes(GROUP_1) + follower.restored_bytes(GROUP_2);
        follower.run_turn();
        let (one, other) = (follower.restored_bytes(GROUP_1), follower.restored_bytes(GROUP_2));
        assert!(one + other - before <= TURN_BYTES_MAX, "together");
        assert!(one.abs_diff(other) <= TURN_BYTES_MAX, "{one} and {other}");
    }
}

#[test]
fn an_aborted_snapshot_is_freed_incrementally() {
    let (mut follower, chunks) = (Follower::new(), snapshot_chunks(GROUP_1));
    follower.receive_chunks(GROUP_1, &chunks[..chunks.len() - 1]);
    while follower.restored_bytes(GROUP_1) < chunks[chunks.len() - 1].0 {
        follower.run_turn();
    }
    // A vote request of a later term ends the old leader's snapshot transfer.
    let vote = PeerBody::Raft(MessageBody::Vote {
        last_index: Index(9),
        last_term: Term(3),
        transfer: true,
    });
    follower.receive_batch(NodeId(3), Term(4), &[(GROUP_1, vote)]);
    let mut steps = Vec::new();
    loop {
        follower.run_turn();
        let left = follower.reactor.status(false).unreclaimed_keys;
        steps.push(left);
        if left == 0 {
            break;
        }
    }
    let decreases = steps.windows(2).map(|pair| pair[0] - pair[1]);
    assert!(steps[0] > 10_000 && decreases.max() <= Some(4_096 + 8), "{steps:?}");
    assert!(follower.replica(GROUP_1).incoming_snapshot.receiver.is_none());
}

#[test]
fn a_snapshot_that_the_log_overtakes_is_dropped() {
    let mut follower = Follower::new();
    follower.receive_chunks(GROUP_1, &snapshot_chunks(GROUP_1)[..2]);
    follower.run_turn();
    assert!(follower.replica(GROUP_1).incoming_snapshot.is_active());

    let no_op = |index| raft::Entry {
        term: Term(2),
        index: Index(index),
        timestamp: WallTime(index),
        kind: raft::EntryKind::Noop,
        payload: sunstar_base::Bytes::default(),
    };
    let append = MessageBody::Append {
        previous_index: Index(0),
        previous_term: Term(0),
        commit_index: Index(9),
        entries: (1..=9).map(no_op).collect(),
    };
    follower.receive_batch(LEADER, TERM, &[(GROUP_1, PeerBody::Raft(append))]);
    follower.run_turn();
    assert_eq!(follower.replica(GROUP_1).raft.commit_index(), Index(9));
    assert!(!follower.replica(GROUP_1).incoming_snapshot.is_active());
}
