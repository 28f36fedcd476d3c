//! Tests hosts that use the defaults of `RaftConfig::new`, and restart with the same seed and clock value.
//!
//! In the worst case, the network replays to a restarted node exactly the messages that it received before. `laws`
//! detects a false outcome, a stale read or a reused request number.

use sunstar_base::{GroupId, Incarnation, Index, NodeId, Term, Time};
use sunstar_raft::{
    Configuration, Doubt, Message, MessageBody, Raft, RaftConfig, RoleKind, Stored, WaitFor,
};

use crate::group::Group;

/// Starts `voters` voters and `spares` spare nodes with blank disks, and elects node 1.
fn group(voters: u64, spares: u64) -> Group {
    let mut group = Group::with_nodes(voters, spares, |node| {
        (node.plain, node.disk.doubt) = (true, Some(Doubt::Blank));
    });
    group.run(0);
    group.lead(1);
    group.run(200);
    group
}

/// The hosts of these tests submit and read at node 2.
const AT: usize = 1;

fn submit(group: &mut Group, context: u64) {
    group.world.submit(AT, &format!("command {context}"), WaitFor::Applied, context);
}

fn done(group: &Group) -> u64 {
    group.world.laws.tally.get("submissions done")
}

/// Delivers everything, and returns copies of what node 2 got.
fn settle_and_record(group: &mut Group) -> Vec<Message> {
    let mut copies = Vec::new();
    while let Some(message) = group.world.in_flight.first() {
        copies.extend((message.to == NodeId(2)).then(|| message.clone()));
        group.world.deliver(0);
    }
    copies
}

fn replay(group: &mut Group, messages: &[Message]) {
    for message in messages {
        group.world.hand_over(message.clone());
    }
}

/// Restarts node 2 and sends it a heartbeat that is identical after every restart.
fn restart(group: &mut Group) {
    group.reboot(2);
    group.send(1, 2, 1, MessageBody::Heartbeat { commit_index: Index(0), round: 0 });
}

#[test]
fn a_restarted_follower_takes_writes() {
    let mut group = group(3, 0);
    for life in 1..=5 {
        submit(&mut group, life);
        group.settle();
        assert_eq!(done(&group), life);
        restart(&mut group);
    }
}

#[test]
fn answers_to_earlier_lives_fit_no_request() {
    let mut group = group(3, 0);
    let mut answers = Vec::new();
    for life in 1..=5 {
        restart(&mut group);
        submit(&mut group, life);
        group.world.read(AT, life).expect("is up").expect("knows its leader");
        replay(&mut group, &answers);
        // The log of node 2 stays the same too.
        group.world.cuts.insert((NodeId(1), NodeId(2)));
        let is_answer = |message: &Message| {
            use MessageBody::{ProposeResponse, ReadIndexResponse};
            matches!(message.body, ProposeResponse { .. } | ReadIndexResponse { .. })
        };
        answers.extend(settle_and_record(&mut group).into_iter().filter(is_answer));
        group.heal();
        assert_eq!((group.commit(1), answers.len() as u64), (1 + life, 2 * life));
        assert_eq!(group.world.laws.tally.get("reads confirmed"), 0);
    }
}

#[test]
fn a_life_that_is_not_on_the_disk_has_sent_nothing() {
    let mut group = group(3, 0);
    restart(&mut group);
    group.world.nodes[AT].disk_held = true;
    submit(&mut group, 1);
    assert_eq!(group.take_in_flight(), []);
    restart(&mut group);
    // These are more requests than a leader remembers, so none may overtake the others.
    (2..300).for_each(|context| submit(&mut group, context));
    assert!(group.world.complete_write(AT));
    group.world.nodes[AT].disk_held = false;
    submit(&mut group, 300);
    group.settle();
    let commands = group.world.laws.committed.values().skip(1).map(|entry| entry.payload.to_vec());
    assert!(commands.eq((2..=300).map(|context| format!("command {context}").into_bytes())));
    assert_eq!(done(&group), 299);
}

#[test]
fn a_mark_is_a_vote_for_nobody() {
    let mut group = group(3, 0);
    restart(&mut group);
    submit(&mut group, 1);
    let mark = group.raft(2).hard_state().vote.expect("marked");
    assert!(mark > NodeId(3));
    group.reboot(2);
    for candidate in [1, 3, mark.0] {
        let answers = group.send(candidate, 2, 1, crate::group::vote((1, 9)));
        assert_eq!(crate::group::granted(&answers), Some(false), "{candidate}");
    }
}

#[test]
fn an_earlier_survey_does_not_end_the_doubt_of_entries() {
    let mut group = group(3, 0);
    let mut answers = Vec::new();
    for _ in 0..3 {
        assert!(group.propose(1, "acknowledged and lost"));
        group.settle();
        group.crash(2);
        group.world.nodes[AT].forget(Doubt::Entries, Index(2));
        restart(&mut group);
        replay(&mut group, &answers);
        // This is all that the first survey's answer asked for.
        let entries = group.world.nodes[0].disk.log[1..2].to_vec();
        let (previous_index, previous_term, commit_index) = (Index(1), Term(1), Index(1));
        let append = MessageBody::Append { previous_index, previous_term, commit_index, entries };
        group.send(1, 2, 1, append);
        assert_eq!(group.raft(2).doubt(), Some(Doubt::Entries));
        group.world.tick(AT);
        answers.extend(settle_and_record(&mut group));
        group.run(1_500);
        assert_eq!((group.raft(2).doubt(), group.log(2)), (None, group.log(1)));
    }
}

#[test]
fn a_wiped_life_that_repeats_the_last_is_not_told_done_for_another_command() {
    let mut group = group(3, 0);
    let mut answers = Vec::new();
    for life in 1..=2 {
        group.crash(2);
        group.world.wipe(AT, Incarnation(1));
        restart(&mut group);
        submit(&mut group, life);
        replay(&mut group, &answers);
        answers = settle_and_record(&mut group);
        group.run(1_500);
    }
    assert_eq!((done(&group), group.world.laws.tally.get("submissions unknown")), (1, 1));
}

#[test]
fn a_write_through_a_follower_waits_for_no_heartbeat() {
    let mut group = group(5, 0);
    for round in 1..=10 {
        (0..3).for_each(|n| submit(&mut group, 3 * round + n));
        group.settle();
        assert_eq!(done(&group), 3 * round);
    }
}

#[test]
fn a_read_on_a_follower_waits_for_no_heartbeat() {
    let mut group = group(3, 0);
    // Node 2 acknowledges late, so the heartbeat of the read round does not advance its commit index.
    group.world.nodes[AT].disk_held = true;
    assert!(group.propose(1, "x"));
    group.settle();
    group.world.read(AT, 1).expect("is up").expect("knows its leader");
    group.settle();
    assert_eq!((group.world.nodes[AT].reads[0].index, group.applied(2)), (Index(2), 2));
}

#[test]
fn a_follower_wiped_without_doubt_causes_no_storm_and_is_repaired() {
    for is_busy in [false, true] {
        let mut group = group(3, 0);
        assert!(group.propose(1, "before"));
        group.settle();
        group.crash(2);
        group.world.nodes[AT].forget(Doubt::Blank, Index(0));
        group.world.nodes[AT].disk.doubt = None;
        group.restart(2);
        for _ in 0..50 {
            assert!(!is_busy || group.propose(1, "after"));
            group.run(10);
        }
        assert_eq!((group.log(2), group.raft(2).doubt()), (group.log(1), None), "{is_busy}");
    }
}

#[test]
fn a_blank_replica_that_was_once_the_only_voter_stays_in_doubt() {
    let mut group = group(1, 5);
    for (leader, voters) in [(1, &[4][..]), (4, &[4, 5, 6])] {
        let target = Configuration::new(voters.iter().copied().map(NodeId));
        let at = group.at(leader);
        group.world.change_members(at, &target).expect("is up").expect("leads");
        group.run(3_000);
        assert_eq!(group.raft(4).configuration(), &target);
    }
    let (four, five) = (group.at(4), group.at(5));
    group.world.transfer(four, NodeId(5)).expect("is up").expect("leads");
    group.run(100);
    group.crash(4);
    group.world.nodes[four].forget(Doubt::Blank, Index(0));
    group.restart(4);
    // Node 4 receives the log only up to the entry that made it the only voter.
    let alone = Configuration::new([NodeId(4)]).encode();
    let log = &group.world.nodes[five].disk.log;
    let end = log.iter().position(|entry| entry.payload == alone).expect("it was alone");
    let (previous_index, previous_term) = Default::default();
    let (entries, commit_index) = (log[..=end].to_vec(), log[end].index);
    let append = MessageBody::Append { previous_index, previous_term, commit_index, entries };
    group.send(5, 4, group.term(5), append);
    group.campaign(4);
    assert_eq!((group.raft(4).doubt(), group.role(4)), (Some(Doubt::Blank), RoleKind::Follower));
    group.run(3_000);
    assert_eq!((group.raft(4).doubt(), group.log(4)), (None, group.log(5)));
}

#[test]
#[should_panic(expected = "0 is not a valid node ID")]
fn node_zero_is_refused() {
    Raft::new(Time(0), RaftConfig::new(GroupId(1), NodeId(0)), Stored::default());
}

#[test]
#[should_panic(expected = "0 is not a valid node ID")]
fn node_zero_is_refused_as_a_member() {
    let stored = Stored::blank(Configuration::new([0, 1, 2].map(NodeId)));
    Raft::with_life(Time(0), RaftConfig::new(GroupId(1), NodeId(1)), stored, 7);
}
