use sunstar_base::{
    ClusterId, CoreId, GroupId, Incarnation, Index, Micros, PeerCore, Sequence, SlotSet, WallTime,
};
use sunstar_kv::{Command, Machine, Operation, Place};
use sunstar_placement::{NodeInfo, ShardMap};
use sunstar_raft::Configuration;
use sunstar_wal as wal;
use sunstar_wire::peer::PeerBatchBuilder;

use super::*;
use crate::state::snapshots::stream::SnapshotStream;
use crate::{Effects, Input, Reactor, ReactorConfig, Recovered};

const G1: GroupId = GroupId(1);
const G2: GroupId = GroupId(2);
const LEADER: NodeId = NodeId(2);
const TERM: Term = Term(3);
const TRANSFER: u64 = 7;
/// What one turn may restore: a piece ends with the record that makes it long enough.
const TURN_MAX: u64 = (TURN_BYTES + PIECE_BYTES + (1 << 10)) as u64;

fn map() -> ShardMap {
    let node = |id| {
        let address = |port: u64| format!("127.0.0.1:{}", port + id);
        let (client_address, peer_address) = (address(7000), address(8000));
        NodeInfo { id: NodeId(id), client_address, peer_address }
    };
    ShardMap::initial((1..=3).map(node).collect(), 2).expect("a valid map")
}

fn config() -> ReactorConfig {
    ReactorConfig {
        cluster: ClusterId(1),
        node: NodeId(1),
        incarnation: Incarnation(1),
        core: CoreId(0),
        smp: 1,
        shard_map: map(),
        seed: 1,
        wall_offset: 0,
        election_timeout: Micros::from_secs(1),
        heartbeat_interval: Micros::from_millis(100),
        lease: None,
        segment_bytes: 8 << 20,
        log_seed: 1,
        log_writes_in_flight_max: 2,
        live_segments_max: 4,
        entries_memory_max: 1 << 20,
        memory_max: 1 << 30,
        piece_bytes: 256 << 10,
    }
}

/// A follower in its first term, of two groups that another node leads.
struct Follower {
    reactor: Reactor,
    now: Time,
}

impl Follower {
    fn new() -> Self {
        let now = Time(1_000_000);
        let reactor = Reactor::new(now, config(), Recovered::default()).expect("an empty disk");
        let mut follower = Self { reactor, now };
        let (incarnation, first, smp) = (Incarnation(2), true, 1);
        follower.reactor.step(now, Input::NodeUp { node: LEADER, incarnation, first, smp });
        let heartbeat = || PeerBody::Heartbeat { commit_index: Index(0), round: 0 };
        follower.hears(&[(G1, heartbeat()), (G2, heartbeat())]);
        follower.turn();
        follower
    }

    /// Takes in a batch of the leader's.
    fn hears(&mut self, bodies: &[(GroupId, PeerBody<'_>)]) {
        let mut builder = PeerBatchBuilder::default();
        for (group, body) in bodies {
            builder.push(*group, TERM, body);
        }
        let mut frame = Vec::new();
        builder.finish(&mut frame);
        let from = PeerCore { node: LEADER, core: CoreId(0) };
        self.reactor.step(self.now, Input::PeerFrame { from, frame: &frame });
    }

    fn hears_pieces(&mut self, group: GroupId, pieces: &[(u64, Vec<u8>, bool)]) {
        for (offset, data, last) in pieces {
            let (transfer, index, term) = (TRANSFER, Index(9), Term(2));
            let (offset, last) = (*offset, *last);
            let body = PeerBody::SnapshotChunk { transfer, index, term, offset, last, data };
            self.hears(&[(group, body)]);
        }
    }

    fn turn(&mut self) -> Effects {
        self.now = self.now + Micros(100);
        let mut effects = Effects::default();
        self.reactor.finish_turn(self.now, &mut effects);
        self.reactor.check_invariants();
        effects
    }

    fn receiving(&self, group: GroupId) -> &Receiving {
        let i = self.reactor.host.position(group).expect("it is here");
        self.reactor.host.replicas[i]
            .reception
            .receiving
            .as_ref()
            .expect("a snapshot is on its way")
    }

    fn restored(&self, group: GroupId) -> u64 {
        self.receiving(group).restored
    }

    fn waits_to_be_installed(&self, group: GroupId) -> bool {
        self.receiving(group).state_bytes > 0
    }
}

/// A snapshot of some MiB in small keys: offset, bytes, and whether it is the last, of each piece.
fn pieces_of(group: GroupId) -> Vec<(u64, Vec<u8>, bool)> {
    let mut machine = Machine::new(group, &SlotSet::full());
    machine.begin_entry(Index(9), Term(2), WallTime(77));
    let session = machine.open_session(0).expect("there is room");
    for number in 1..=20_000_u64 {
        let key = format!("key {number}");
        let operation = Operation::Put { key: key.as_bytes(), value: &[1; 60] };
        let command = Command { sequence: Sequence(number), operation };
        let mut batch = machine.begin_batch(session, Sequence(number)).expect("open");
        batch.apply(Place { index: Index(9), position: 0 }, Some(command));
    }
    let (cluster, core) = (ClusterId(1), CoreId(0));
    let identity = wal::Identity { cluster, node: LEADER, incarnation: Incarnation(2), core };
    let members = Configuration::new([1, 2, 3].map(NodeId));
    let mut stream = SnapshotStream::new(identity, group, &machine, &members);
    let (mut pieces, mut offset) = (Vec::new(), 0);
    loop {
        let (bytes, last) = stream.next_piece();
        let next = offset + bytes.len() as u64;
        pieces.push((offset, bytes, last));
        offset = next;
        if last {
            return pieces;
        }
    }
}

#[test]
fn however_much_arrives_a_turn_restores_a_piece_and_the_next_follows_at_once() {
    let (mut follower, pieces) = (Follower::new(), pieces_of(G1));
    let bytes: u64 = pieces.iter().map(|piece| piece.1.len() as u64).sum();
    assert!(pieces.len() > 6 && bytes > 6 * TURN_BYTES as u64, "{} pieces", pieces.len());
    follower.hears_pieces(G1, &pieces);
    let mut turns = 0;
    while !follower.waits_to_be_installed(G1) {
        let before = follower.restored(G1);
        follower.turn();
        turns += 1;
        let restored = follower.restored(G1) - before;
        assert!(restored > 0 && restored <= TURN_MAX, "{restored} bytes in turn {turns}");
        if !follower.waits_to_be_installed(G1) {
            assert_eq!(follower.reactor.deadline(), Time(0), "there is more to do");
            let i = follower.reactor.host.position(G1).expect("it is here");
            let replica = &follower.reactor.host.replicas[i];
            assert_eq!((replica.applied_index(), replica.machine.keys()), (Index(0), 0));
        }
    }
    assert!(turns > 5, "{turns} turns");
    assert_eq!(follower.restored(G1), bytes);
    assert_eq!(follower.receiving(G1).held(), follower.receiving(G1).state_bytes);
}

#[test]
fn groups_that_receive_take_turns() {
    let mut follower = Follower::new();
    for group in [G1, G2] {
        follower.hears_pieces(group, &pieces_of(group));
    }
    while !follower.waits_to_be_installed(G1) || !follower.waits_to_be_installed(G2) {
        let before = follower.restored(G1) + follower.restored(G2);
        follower.turn();
        let (one, other) = (follower.restored(G1), follower.restored(G2));
        assert!(one + other - before <= TURN_MAX, "together");
        assert!(one.abs_diff(other) <= TURN_MAX, "{one} and {other}");
    }
}

#[test]
fn what_was_restored_of_a_snapshot_given_up_is_freed_little_by_little() {
    let (mut follower, pieces) = (Follower::new(), pieces_of(G1));
    follower.hears_pieces(G1, &pieces[..pieces.len() - 1]);
    while follower.restored(G1) < pieces[pieces.len() - 1].0 {
        follower.turn();
    }
    // Another term's leader sends its own.
    let mut builder = PeerBatchBuilder::default();
    builder.push(
        G1,
        Term(4),
        &PeerBody::Vote { last_index: Index(9), last_term: Term(3), transfer: true },
    );
    let mut frame = Vec::new();
    builder.finish(&mut frame);
    let from = PeerCore { node: NodeId(3), core: CoreId(0) };
    follower.reactor.step(follower.now, Input::PeerFrame { from, frame: &frame });
    let mut steps = Vec::new();
    loop {
        follower.turn();
        let left = follower.reactor.status(false).unreclaimed_keys;
        steps.push(left);
        if left == 0 {
            break;
        }
    }
    let falls = steps.windows(2).map(|pair| pair[0] - pair[1]);
    assert!(steps[0] > 10_000 && falls.max() <= Some(4_096 + 8), "{steps:?}");
    let i = follower.reactor.host.position(G1).expect("it is here");
    assert!(follower.reactor.host.replicas[i].reception.receiving.is_none());
}
