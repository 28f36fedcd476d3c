//! A leader that asks only a quorum to confirm its reads.

use sunstar_base::{Micros, NodeId};
use sunstar_raft::{
    Configuration, Doubt, Input, Lease, Message, MessageBody, RaftConfig, RoleKind,
};

use crate::group::Group;
use crate::world::World;

const PATIENCE_MS: u64 = 2;
const HEARTBEAT_MS: u64 = 100;

/// A group led by node 1, with a count of the reads started there.
struct Reader {
    group: Group,
    reads: u64,
}

impl Reader {
    fn of(voters: u64) -> Self {
        Self::with(&Configuration::new((1..=voters).map(NodeId)), |_| {})
    }

    fn with(members: &Configuration, settings: impl Fn(&mut RaftConfig)) -> Self {
        let mut world = World::new(members);
        world.start_all(|node| {
            settings(&mut node.config);
            node.read_patience = Some(Micros::from_millis(PATIENCE_MS));
        });
        let mut group = Group { world };
        // With leases nobody votes within an election timeout of its start.
        if group.world.nodes[0].config.lease.is_some() {
            group.world.now = group.world.now + Micros::from_secs(1);
        }
        group.lead(1);
        // With applying suspended, confirmed reads accumulate and can be counted.
        group.world.nodes[0].apply_held = true;
        assert!(group.propose(1, "unapplied"));
        group.settle();
        Self { group, reads: 0 }
    }

    /// Starts a read, and returns the followers that the leader asks to confirm it.
    fn begin(&mut self) -> Vec<u64> {
        self.reads += 1;
        assert_eq!(self.group.world.read(0, self.reads), Some(Ok(())));
        self.asked()
    }

    fn asked(&self) -> Vec<u64> {
        let in_flight = self.group.world.in_flight.iter();
        let heartbeats = in_flight.filter(|it| matches!(it.body, MessageBody::Heartbeat { .. }));
        heartbeats.map(|it| it.to.0).collect()
    }

    fn waiting(&self) -> u64 {
        self.reads - self.group.world.nodes[0].reads.len() as u64
    }

    /// Completes a read without advancing time, and returns the followers that the leader asked.
    fn read(&mut self) -> Vec<u64> {
        let asked = self.begin();
        self.group.settle();
        assert_eq!(self.waiting(), 0, "asked {asked:?}");
        asked
    }

    /// A read whose messages from `late` arrive after all others.
    fn read_with_late(&mut self, late: u64) -> Vec<u64> {
        let asked = self.begin();
        let world = &mut self.group.world;
        while let Some(at) = world.in_flight.iter().position(|it| it.from.0 != late) {
            world.deliver(at);
        }
        self.group.settle();
        asked
    }
}

#[test]
fn after_a_race_only_a_quorum_is_asked() {
    for (voters, quorum) in [(1, &[][..]), (2, &[2]), (3, &[2]), (4, &[2, 3]), (5, &[2, 3])] {
        let mut reader = Reader::of(voters);
        assert!(reader.read().into_iter().eq(2..=voters));
        assert_eq!(reader.read(), quorum);
        assert_eq!(reader.read(), quorum);
        assert_eq!(reader.group.raft(1).reads_late_at(), None);
    }
}

#[test]
fn everybody_is_asked_by_default_and_with_leases() {
    let mut group = Group::of(3).led_by(1);
    for context in 0..3 {
        group.world.read(0, context);
        assert_eq!(group.world.in_flight.len(), 2);
        group.settle();
    }
    let lease = Some(Lease { drift_percent: 10 });
    let mut reader = Reader::with(&Configuration::new((1..=3).map(NodeId)), |it| it.lease = lease);
    assert_eq!([reader.read(), reader.read()], [[2, 3], [2, 3]]);
}

#[test]
fn the_next_race_finds_who_has_become_faster() {
    let mut reader = Reader::of(3);
    assert_eq!(reader.read_with_late(2), [2, 3]);
    assert_eq!(reader.read(), [3]);
    reader.group.run(HEARTBEAT_MS - 1);
    assert_eq!(reader.read_with_late(3), [3]);
    reader.group.run(1);
    assert_eq!(reader.read_with_late(3), [2, 3]);
    assert_eq!(reader.read(), [2]);
}

#[test]
fn a_silent_witness_costs_one_delay() {
    let mut reader = Reader::of(5);
    reader.read();
    reader.group.isolate(3);
    assert_eq!(reader.begin(), [2, 3]);
    reader.group.run(PATIENCE_MS - 1);
    assert_eq!(reader.begin(), [2, 3]);
    reader.group.settle();
    assert_eq!(reader.waiting(), 2, "two of five are no quorum");
    reader.group.run(1);
    assert_eq!(reader.waiting(), 0, "the second read waits no longer than the first");
    assert_eq!(reader.read(), [2, 4]);
    for _ in 0..50 {
        reader.group.run(HEARTBEAT_MS / 10);
        reader.read();
    }
}

#[test]
fn a_witness_that_is_known_to_be_down_costs_no_delay() {
    let mut reader = Reader::of(3);
    reader.read();
    reader.group.crash(2);
    reader.group.world.step(0, Input::PeerDown { peer: NodeId(2) });
    assert_eq!(reader.read(), [2, 3]);
    assert_eq!(reader.read(), [3]);
}

#[test]
fn a_learner_is_no_witness() {
    let members = Configuration::new([1, 3, 4].map(NodeId));
    let mut reader = Reader::with(&Configuration { learners: vec![NodeId(2)], ..members }, |_| {});
    assert_eq!(reader.read(), [2, 3, 4]);
    assert_eq!(reader.read(), [3]);
}

#[test]
fn a_voter_in_doubt_is_no_witness() {
    let mut reader = Reader::of(3);
    reader.read();
    reader.group.crash(2);
    let from = reader.group.raft(1).last_index();
    reader.group.world.nodes[1].forget(Doubt::Votes, from);
    reader.group.restart(2);
    // Node 2 cannot recover from its data loss, because its surveys are dropped.
    let is_lost = |it: &Message| matches!(it.body, MessageBody::Survey { .. });
    assert_eq!(reader.begin(), [2]);
    reader.group.settle_but(is_lost);
    assert_eq!(reader.waiting(), 1, "its answer counts nowhere");
    assert_eq!(reader.begin(), [2, 3]);
    reader.group.settle_but(is_lost);
    assert_eq!((reader.waiting(), reader.begin()), (0, vec![3]));
}

#[test]
fn a_joint_configuration_has_witnesses_in_both_halves() {
    let mut reader = Reader::of(5);
    reader.read();
    assert!(reader.group.reconfigure(1, [1, 4, 5]));
    // The change stays uncommitted, and so the group joint.
    let is_lost = |it: &Message| matches!(it.body, MessageBody::Append { .. });
    reader.group.settle_but(is_lost);
    assert!(reader.group.raft(1).configuration().is_joint());
    assert_eq!(reader.begin(), [2, 3, 4, 5], "2 and 3 are no quorum of the new half");
    reader.group.settle_but(is_lost);
    assert_eq!(reader.begin(), [2, 3, 4]);
    reader.group.settle_but(is_lost);
    assert_eq!(reader.waiting(), 0);
}

#[test]
fn reads_without_a_pause_starve_no_timer() {
    let mut reader = Reader::of(5);
    let term = reader.group.term(1);
    for _ in 0..1_000 {
        reader.read();
        reader.group.run(HEARTBEAT_MS / 20);
        assert!((2..=5).all(|id| reader.group.raft(id).leader() == Some(NodeId(1))));
    }
    assert_eq!((reader.group.role(1), reader.group.term(1)), (RoleKind::Leader, term));
}

#[test]
fn a_deposed_leader_confirms_nothing() {
    let mut reader = Reader::of(3);
    reader.read();
    reader.group.isolate(1);
    assert_eq!(reader.begin(), [2]);
    reader.group.run(30 * HEARTBEAT_MS);
    assert!([2, 3].iter().any(|&id| reader.group.role(id) == RoleKind::Leader));
    assert_eq!(reader.waiting(), 1);
}
