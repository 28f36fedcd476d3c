//! Tests that clients which write to every group are not interrupted while a node is drained.

use sunstar::base::{ConnectionId, GroupId, NodeId};
use sunstar::reactor::{Input, PlacementOperation};
use sunstar::wire::client::{OperationKind, Outcome};
use sunstar_testbed::extent;

use super::client::{Client, key_of, reply_of};
use super::cluster::{Cluster, G1, N1};
use super::governance::{add_node, view};

const GROUPS: u32 = 4;
const SEGMENT_BYTES: usize = 4 << 20;
/// Rounds after which leaders have led for so long that they may hand over.
const STEADY: usize = 1_000;
/// The election timeout, in rounds.
const ELECTION_TIMEOUT: usize = 100;

/// A client that sends one write after another to the last known leader of a group.
pub(super) struct Writer {
    pub(super) client: Client,
    key: String,
    target: NodeId,
    pub(super) redirects: usize,
    sent: Option<ConnectionId>,
    /// The rounds that the write in flight has waited, and (next field) the longest wait so far.
    waits: usize,
    longest: usize,
}

impl Writer {
    pub(super) fn new(cluster: &mut Cluster, group: GroupId) -> Self {
        let client = Client::open(cluster, u64::from(group.0), group);
        let key = key_of(cluster, group, "k");
        let target = cluster.leader(group).expect("started");
        Self { client, key, target, redirects: 0, sent: None, waits: 0, longest: 0 }
    }

    /// Runs one round of a cluster that has no other writer.
    pub(super) fn round(&mut self, cluster: &mut Cluster) {
        let (target, redirects) = (self.target, self.redirects);
        self.before_round(cluster);
        cluster.round();
        self.after_round(cluster);
        assert!(self.redirects == redirects || self.target != target, "sent to where it came from");
    }

    fn send(&mut self, cluster: &mut Cluster) {
        let frame = self.client.frame(OperationKind::Append, &self.key, b".");
        self.sent = Some(self.client.send(cluster, self.target, &frame));
    }

    fn before_round(&mut self, cluster: &mut Cluster) {
        if self.sent.is_none() {
            (self.client.sequence, self.waits) = (self.client.sequence + 1, 0);
            self.send(cluster);
        }
    }

    fn after_round(&mut self, cluster: &mut Cluster) {
        self.waits += 1;
        self.longest = self.longest.max(self.waits);
        let reply = self.sent.and_then(|connection| cluster.replies.remove(&connection));
        let Some(reply) = reply.map(|bytes| reply_of(&bytes)) else { return };
        self.sent = None;
        match reply.outcome {
            Outcome::Ok => {}
            Outcome::NotLeader => {
                assert_ne!(reply.leader, NodeId(0), "sent away without saying where");
                self.target = reply.leader;
                self.redirects += 1;
                self.send(cluster);
            }
            outcome => panic!("{outcome:?}"),
        }
    }
}

/// A drain moves leaders and members at once: a leader may be about to hand over when it leaves its group.
#[test]
fn nobody_waits_for_an_election_while_a_node_is_drained() {
    for (seed, delay_max) in (900..extent(904, 916)).flat_map(|seed| [(seed, 1), (seed, 6)]) {
        let mut cluster = Cluster::new(4, GROUPS, SEGMENT_BYTES, seed);
        let groups = (1..=GROUPS).map(GroupId);
        cluster.await_led(2_000, GROUPS);
        let mut writers: Vec<Writer> =
            groups.map(|group| Writer::new(&mut cluster, group)).collect();
        cluster.run_rounds(STEADY);
        cluster.faults.delay_max = delay_max;
        let mut round = |cluster: &mut Cluster| {
            for writer in &mut writers {
                writer.before_round(cluster);
            }
            cluster.round();
            for writer in &mut writers {
                writer.after_round(cluster);
            }
        };
        (0..200).for_each(|_| round(&mut cluster));
        let operation = PlacementOperation::Drain { node: NodeId(1) };
        cluster.step(NodeId(1), Input::Placement { ticket: 1, operation });
        let mut rounds = 0;
        while !cluster.replicas(NodeId(1)).is_empty() {
            round(&mut cluster);
            rounds += 1;
            assert!(rounds < 20_000, "seed {seed}: not drained");
        }
        let longest: Vec<usize> = writers.iter().map(|writer| writer.longest).collect();
        let most = longest.iter().max().copied();
        assert!(most < Some(ELECTION_TIMEOUT), "seed {seed}, {delay_max}: {longest:?} rounds");
    }
}

#[test]
fn a_node_that_nobody_can_replace_is_drained_only_if_it_has_no_vote() {
    let mut cluster = Cluster::new(1, 2, SEGMENT_BYTES, 1).once_led(2);
    cluster.run_rounds(STEADY);
    let node = NodeId(2);
    cluster.governed(N1, &add_node(node.0));
    cluster.run_rounds(STEADY);
    cluster.step(N1, Input::SuperviseAtBootstrap { auto_balance: false });
    cluster.governed(N1, &PlacementOperation::Drain { node });
    cluster.governed(N1, &PlacementOperation::RemoveNode { node });
    cluster.run_until(STEADY, |it| view(it, 1).has_converged());
    assert_eq!(cluster.map_of(N1).nodes.len(), 1);

    let mut cluster = Cluster::new(3, 1, SEGMENT_BYTES, 1).once_led(1);
    cluster.run_rounds(STEADY);
    cluster.crash(node);
    cluster.run_rounds(STEADY);
    let leader = cluster.await_leader(STEADY, GroupId(0));
    cluster.step(leader, Input::SuperviseAtBootstrap { auto_balance: false });
    assert!(matches!(cluster.govern(leader, &PlacementOperation::Drain { node }), Some(Err(_))));
    assert_eq!(cluster.mapped_members(N1, G1).len(), 3);
}
