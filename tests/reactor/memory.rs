//! Tests that no entry exceeds a node's memory limit under any leader, and that groups share freed memory.

mod images;
mod ram;
mod relief;

use sunstar::base::call::call_of;
use sunstar::base::{ConnectionId, GroupId, NodeId, Sequence, Slot};
use sunstar::reactor::PlacementOperation;
use sunstar::wire::client::{
    FLAG_BY_SLOT, Operation, OperationKind, Outcome, RequestBuilder, Status,
};
use sunstar::wire::retries::{Repeat, RetryCounts, Timeout};
use tracing::Level;

use super::client::{Client, reply_of};
use super::cluster::{Cluster, G1, G2, N1, N3};
use super::logged::logged;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const ROUNDS: usize = 10_000;

/// The bytes by which sessions may exceed the memory limit in these tests.
const SESSIONS_BYTES: u64 = 16 * KIB;

/// Starts a cluster whose nodes each have `memory` bytes.
fn started(nodes: u64, groups: u32, memory: u64) -> Cluster {
    let mut cluster = Cluster::new(nodes, groups, 8 << 20, 1);
    cluster.memory_max = memory;
    cluster.restart_blank();
    cluster.run_until(ROUNDS, is_ready);
    cluster
}

fn is_ready(cluster: &mut Cluster) -> bool {
    let groups = cluster.groups();
    groups.iter().all(|(_, it)| it.leader.is_some() && it.version >= 4) && cluster.is_settled()
}

/// Whether each node leads one of the group's three lanes.
fn is_led_by_all(cluster: &Cluster, group: GroupId) -> bool {
    let leaders = [0, 1, 2].map(|lane| cluster.leader(group.with_lane(lane)));
    cluster.ids().iter().all(|&node| leaders.contains(&Some(node)))
}

fn restart_with(cluster: &mut Cluster, node: NodeId, memory: u64) {
    if cluster.is_up(node) {
        cluster.crash(node);
    }
    cluster.memory_max = memory;
    cluster.start(node);
}

fn state(cluster: &Cluster, node: NodeId) -> u64 {
    cluster.brief_status(node).state_bytes
}

/// A client that creates large values with short commands, and retries deferred commands.
struct Writer {
    client: Client,
    /// The node to write through, or `None` for the group's leader.
    node: Option<NodeId>,
    keys: Vec<String>,
    /// The number of keys created so far.
    made: usize,
    put_off: u32,
}

impl Writer {
    fn new(cluster: &mut Cluster, group: GroupId) -> Self {
        Self::numbered(cluster, group, group.0.into())
    }

    fn numbered(cluster: &mut Cluster, group: GroupId, number: u64) -> Self {
        let client = Client::open(cluster, number, group);
        let map = cluster.map_of(cluster.ids()[0]);
        let names = (0..).map(|key| format!("{number}-{key}"));
        let own = names.filter(|key| map.group_of(Slot::of_key(key.as_bytes())) == group);
        Self { client, node: None, keys: own.take(400).collect(), made: 0, put_off: 0 }
    }

    /// Sends a command that creates the next key with a value of `bytes` bytes.
    fn send(&mut self, cluster: &mut Cluster, bytes: u64) -> ConnectionId {
        let (key, offset) = (self.keys[self.made].as_bytes(), (bytes - 1).to_string());
        let call = call_of([b"SETRANGE", key, offset.as_bytes(), b"x"]);
        let slot = Slot::of_key(key).number().to_le_bytes();
        self.client.sequence += 1;
        let Client { group, session, sequence, .. } = self.client;
        let (sequence, kind) = (Sequence(sequence), OperationKind::Call);
        let leader = cluster.await_leader(ROUNDS, group);
        self.client.send(cluster, self.node.unwrap_or(leader), &|request, out| {
            let mut builder = RequestBuilder::new();
            let (key, value, expected) = (&slot[..], &call[..], &[][..]);
            builder.push(&Operation { sequence, kind, flags: FLAG_BY_SLOT, key, value, expected });
            builder.encode_write(request, group, session, sequence, out);
        })
    }

    /// Handles a reply. Returns whether the key was created, or `None` if the command must be retried.
    fn hear(&mut self, reply: &[u8]) -> Option<bool> {
        let reply = reply_of(reply);
        match (reply.outcome, reply.answers.first().map(|(answer, _)| answer.status)) {
            (Outcome::MemoryFull, _) | (_, Some(Status::MemoryFull)) => return Some(false),
            (_, Some(Status::Ok)) => {
                self.made += 1;
                return Some(true);
            }
            (_, Some(Status::WindowExceeded)) => self.put_off += 1,
            (Outcome::NotLeader | Outcome::Superseded, _) => {}
            other => panic!("{other:?}"),
        }
        None
    }

    /// Tries once to make a key. Returns whether there was memory, or `None` if a retry is needed.
    fn try_make(&mut self, cluster: &mut Cluster, bytes: u64) -> Option<bool> {
        let connection = self.send(cluster, bytes);
        cluster.run_until(ROUNDS, |cluster| cluster.replies.contains_key(&connection));
        self.hear(&cluster.replies.remove(&connection).expect("it came"))
    }

    /// Makes one key. Returns whether there was memory for it.
    fn make(&mut self, cluster: &mut Cluster, bytes: u64) -> bool {
        for _ in 0..10 {
            if let Some(is_made) = self.try_make(cluster, bytes) {
                return is_made;
            }
        }
        panic!("put off again and again");
    }

    /// Makes keys of 100 KiB, `count` at most. Returns how many.
    fn fill(&mut self, cluster: &mut Cluster, count: usize) -> usize {
        (0..count).take_while(|_| self.make(cluster, 100 * KIB)).count()
    }

    fn delete_all(&mut self, cluster: &mut Cluster) {
        for key in &self.keys[..std::mem::take(&mut self.made)] {
            let answer = self.client.write(cluster, OperationKind::Delete, key, b"");
            assert_eq!(answer.status, Status::Ok);
        }
    }
}

/// All writers make keys at the same time, each until it is refused. No node ever holds or promises more than `memory`.
fn race(cluster: &mut Cluster, writers: &mut [Writer], memory: u64) {
    const BYTES: u64 = 100 * KIB;
    let mut awaited: Vec<_> = writers.iter_mut().map(|it| Some(it.send(cluster, BYTES))).collect();
    for _ in 0..ROUNDS {
        cluster.round();
        for node in cluster.ids() {
            let status = cluster.brief_status(node);
            let held = status.state_bytes + status.reserved_bytes;
            assert!(held <= memory + SESSIONS_BYTES, "{node} holds {held} of {memory}");
        }
        for (writer, awaited) in writers.iter_mut().zip(&mut awaited) {
            if let Some(reply) = awaited.and_then(|it| cluster.replies.remove(&it)) {
                *awaited =
                    (writer.hear(&reply) != Some(false)).then(|| writer.send(cluster, BYTES));
            }
        }
        if awaited.iter().all(Option::is_none) {
            cluster.assert_converges(ROUNDS);
            let used = state(cluster, N1);
            return assert!(used > memory - 3 * BYTES / 2, "all are refused at {used} of {memory}");
        }
    }
    panic!("nobody is refused");
}

/// Starts a cluster, and returns it with a writer of the first group.
fn with_writer(nodes: u64, groups: u32, memory: u64) -> (Cluster, Writer) {
    let mut cluster = started(nodes, groups, memory);
    let writer = Writer::new(&mut cluster, G1);
    (cluster, writer)
}

#[test]
fn a_command_that_adds_a_few_bytes_to_full_memory_is_answered() {
    let (mut cluster, mut writer) = with_writer(1, 1, MIB);
    for bytes in [100 * KIB, 10 * KIB, KIB] {
        while writer.make(&mut cluster, bytes) {}
    }
    restart_with(&mut cluster, N1, MIB - 8 * KIB);
    cluster.run_until(ROUNDS, is_ready);
    let mut writer = Writer::numbered(&mut cluster, G1, 2);
    for _ in 0..5 {
        assert!(!writer.make(&mut cluster, 1));
    }
}

#[test]
fn a_lost_request_for_memory_is_repeated_at_a_link_reset_or_shortly_before_its_timeout() {
    for (is_reset, percent_of_timeout) in [(true, 0..10), (false, 60..100)] {
        let (mut cluster, mut writer) = with_writer(3, 1, 64 * MIB);
        assert!(writer.make(&mut cluster, KIB));
        let (leader, follower) = cluster.leader_and_follower(G1);
        cluster.cut(leader, follower);
        assert_eq!(writer.try_make(&mut cluster, 8 * MIB), None);
        let (connection, sent_at) = (writer.send(&mut cluster, 8 * MIB), cluster.now);
        cluster.run_rounds(2);
        RetryCounts::take();
        if is_reset {
            cluster.mend_cuts();
        } else {
            cluster.cuts.clear();
        }
        cluster.run_until(ROUNDS, |cluster| cluster.replies.contains_key(&connection));
        assert_eq!(writer.hear(&cluster.replies[&connection]), Some(true));
        let percent = 100 * cluster.now.since(sent_at).0 / cluster.election_timeout.0;
        assert!(percent_of_timeout.contains(&percent), "{percent} % with a reset: {is_reset}");
        let RetryCounts { timeouts, repeats, .. } = RetryCounts::take();
        assert_eq!((timeouts[Timeout::Memory as usize], repeats[Repeat::Memory as usize]), (0, 1));
    }
}

#[test]
fn groups_with_different_leaders_fill_a_node_and_no_more() {
    let mut cluster = started(3, 6, 4 * MIB);
    let mut writers: Vec<_> = (1..=6).map(|it| Writer::new(&mut cluster, GroupId(it))).collect();
    race(&mut cluster, &mut writers, 4 * MIB);
    assert!(cluster.ids().into_iter().any(|node| cluster.brief_status(node).memory_full));
}

#[test]
fn the_leaders_of_lanes_fill_a_node_and_no_more() {
    let mut cluster = started(3, 1, 4 * MIB);
    cluster.governed(N1, &PlacementOperation::Join { groups: 1, lanes: 3 });
    cluster.run_until(ROUNDS, |cluster| {
        let groups = cluster.groups();
        let whole = groups.iter().filter(|(_, it)| it.lanes.len() == 3 && it.slots == 8_192);
        whole.count() == 3 && is_led_by_all(cluster, G2)
    });
    let mut through =
        |node| Writer { node: Some(NodeId(node)), ..Writer::numbered(&mut cluster, G2, 10 + node) };
    let mut writers = vec![through(1), through(2), through(3)];
    writers.push(Writer::new(&mut cluster, G1));
    race(&mut cluster, &mut writers, 4 * MIB);
}

/// Each node sees its own group's request first, so each group reserves on one node the memory that the other awaits.
#[test]
fn groups_with_lanes_do_not_take_turns_at_the_last_room_for_ever() {
    const G3: GroupId = GroupId(3);
    let mut cluster = started(3, 1, 4 * MIB);
    cluster.governed(N1, &PlacementOperation::Join { groups: 2, lanes: 3 });
    cluster.run_until(ROUNDS, |cluster| {
        let groups = cluster.groups();
        let whole = groups.iter().filter(|(_, it)| it.lanes.len() == 3 && it.slots >= 5_461);
        whole.count() == 6 && is_led_by_all(cluster, G2) && is_led_by_all(cluster, G3)
    });
    let mut filler = Writer::new(&mut cluster, G1);
    let mut writers = [(G2, N1), (G3, N3)]
        .map(|(group, node)| Writer { node: Some(node), ..Writer::new(&mut cluster, group) });
    filler.fill(&mut cluster, 400);
    for key in &filler.keys[..5] {
        filler.client.write(&mut cluster, OperationKind::Delete, key, b"");
        cluster.run_rounds(200);
        race(&mut cluster, &mut writers, 4 * MIB);
    }
}

#[test]
fn what_one_group_frees_another_gets() {
    let mut cluster = started(3, 2, 4 * MIB);
    let [mut one, mut other] = [G1, G2].map(|group| Writer::new(&mut cluster, group));
    let count = one.fill(&mut cluster, 400);
    assert!(state(&cluster, N1) > 3_800 * KIB);
    assert!(!other.make(&mut cluster, 300 * KIB));
    one.delete_all(&mut cluster);
    cluster.run_rounds(60);
    assert!(!cluster.brief_status(N1).memory_full);
    assert!(other.fill(&mut cluster, 400) >= count - 1);
}

#[test]
fn the_smallest_member_counts_while_it_is_up() {
    let mut cluster = started(3, 1, 16 * MIB);
    restart_with(&mut cluster, N3, 2 * MIB);
    cluster.run_until(ROUNDS, is_ready);
    let mut writer = Writer::new(&mut cluster, G1);
    assert_ne!(cluster.leader(G1), Some(N3));
    writer.fill(&mut cluster, 400);
    assert!((1_800 * KIB..2 * MIB + SESSIONS_BYTES).contains(&state(&cluster, N1)));
    cluster.crash(N3);
    assert_eq!(writer.fill(&mut cluster, 10), 10);
}

#[test]
fn a_silent_member_does_not_stop_writes() {
    let (mut cluster, mut writer) = with_writer(3, 1, 8 * MIB);
    cluster.cuts.extend([(N3, N1), (N3, NodeId(2))]);
    assert_eq!(writer.fill(&mut cluster, 50), 50);
}

#[test]
fn ordinary_writes_are_not_put_off() {
    let (mut cluster, mut writer) = with_writer(3, 2, 32 * MIB);
    assert_eq!(writer.fill(&mut cluster, 200), 200);
    assert_eq!(writer.put_off, 0);
}

#[test]
fn a_member_without_room_stalls_and_goes_on_with_a_smaller_state() {
    let (mut cluster, mut writer) = with_writer(3, 1, 64 * MIB);
    cluster.crash(N3);
    assert_eq!(writer.fill(&mut cluster, 200), 200);
    restart_with(&mut cluster, N3, 2 * MIB);
    let is_stalled = |cluster: &mut Cluster| cluster.brief(N3)[0].stalled;
    cluster.run_until(ROUNDS, is_stalled);
    assert!(state(&cluster, N3) < 11 * MIB);
    let read = Client::reader(9, G1).read(&mut cluster, N3, "key");
    assert_eq!(read.outcome, Outcome::NotLeader, "it sends clients on");
    writer.delete_all(&mut cluster);
    cluster.assert_agree_once(ROUNDS, |cluster| !is_stalled(cluster) && cluster.is_settled());
}

#[test]
fn a_core_that_waits_for_its_first_portion_reports_no_lack_of_memory() {
    let mut cluster = started(3, 2, 64 * MIB);
    let writers = [G1, G2].map(|group| Writer::new(&mut cluster, group));
    cluster.crash(N3);
    cluster.run_until(ROUNDS, |it| [G1, G2].iter().all(|&group| it.leader(group).is_some()));
    for mut writer in writers {
        assert_eq!(writer.fill(&mut cluster, 20), 20);
    }
    cluster.loading.insert(N3);
    cluster.start(N3);
    let errors = logged(Level::ERROR, || cluster.run_rounds(1_000));
    assert_eq!(errors, [""; 0]);
    let replica = cluster.brief(N3).remove(0);
    assert!(replica.stalled, "it takes no entries that it cannot apply");
    let read = Client::reader(9, replica.group).read(&mut cluster, N3, "key");
    assert_eq!(read.outcome, Outcome::NotLeader, "it sends clients on");
}

#[test]
fn a_node_replays_what_it_has_promised_and_no_more() {
    let mut cluster = started(1, 2, 24 * MIB);
    let [mut one, mut other] = [G1, G2].map(|group| Writer::new(&mut cluster, group));
    one.fill(&mut cluster, 400);
    one.delete_all(&mut cluster);
    other.fill(&mut cluster, 400);
    let full = state(&cluster, N1);
    assert!(full > 23 * MIB);
    restart_with(&mut cluster, N1, 2 * MIB);
    cluster.run_until(ROUNDS, |cluster| cluster.brief(N1)[1].stalled);
    assert!(state(&cluster, N1) < 11 * MIB);
    for memory in [24 * MIB, 20 * MIB] {
        restart_with(&mut cluster, N1, memory);
        cluster.run_until(ROUNDS, |cluster| {
            assert!(state(cluster, N1) <= full + MIB, "the groups had the memory in turn");
            is_ready(cluster)
        });
    }
    assert!(!one.make(&mut cluster, KIB), "it holds more than it may now");
    other.delete_all(&mut cluster);
    cluster.run_rounds(60);
    assert!(one.make(&mut cluster, KIB));
}

#[test]
fn slots_arrive_only_as_far_as_every_member_has_room() {
    let (mut cluster, mut writer) = with_writer(3, 2, 16 * MIB);
    assert!(writer.make(&mut cluster, 1_000 * KIB));
    let slot = Slot::of_key(writer.keys[0].as_bytes());
    // Node 3 lacks the memory to hold the slot in both groups at once.
    restart_with(&mut cluster, N3, 1_500 * KIB);
    cluster.run_until(ROUNDS, is_ready);
    assert_ne!(cluster.leader(G2), Some(N3));
    cluster.move_slot(slot, G2);
    cluster.run_rounds(1_000);
    assert_eq!(cluster.brief(N1)[1].keys, 0);
    // Later copy rounds replace the data that has arrived, so node 3 needs no memory for a third copy.
    restart_with(&mut cluster, N3, 2_600 * KIB);
    cluster.run_until(ROUNDS, |cluster| cluster.brief(N1)[0].keys == 0);
}

#[test]
fn a_slot_moves_while_it_grows_with_every_turn() {
    let (mut cluster, mut writer) = with_writer(3, 2, 64 * MIB);
    let key = writer.keys[0].clone();
    writer.keys = (0..1_000).map(|number| format!("{{{key}}}{number}")).collect();
    assert_eq!(writer.fill(&mut cluster, 10), 10);
    let slot = Slot::of_key(key.as_bytes());
    cluster.move_slot(slot, G2);
    cluster.run_until(900, |cluster| {
        writer.send(cluster, KIB);
        writer.made += 1;
        cluster.brief(N1)[0].keys == 0
    });
}

#[test]
fn a_slot_without_room_for_a_long_last_round_is_served_until_a_short_one_moves_it() {
    let (mut cluster, mut writer) = with_writer(3, 2, 16 * MIB);
    let key = writer.keys[0].clone();
    let slot = Slot::of_key(key.as_bytes());
    let mut overwrite = |cluster: &mut Cluster, letter: u8| {
        // Each value fills about one piece, so the slot is written faster than it is copied.
        (0..4).all(|part| {
            let (key, value) = (format!("{{{key}}}{part}"), vec![letter; 250 << 10]);
            let mut put = || writer.client.put(cluster, &key, &value).status;
            (0..10).any(|_| put() == Status::Ok)
        })
    };
    assert!(overwrite(&mut cluster, 0));
    let memory = state(&cluster, N1) * 14 / 5;
    restart_with(&mut cluster, N3, memory);
    cluster.run_until(ROUNDS, is_ready);
    cluster.move_slot(slot, G2);
    assert!(
        (1..100).any(|letter| !overwrite(&mut cluster, letter)),
        "the writer prevents the move"
    );
    let keys: Vec<_> = cluster.brief(N1).iter().map(|it| it.keys).collect();
    assert_eq!(keys, [0, 4], "writes are refused, but the slot has not moved");
}
