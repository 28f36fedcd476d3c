//! Tests groups in which several replicas may have lost data, or a disk reverts to an older state.

use sunstar_base::{GroupId, Incarnation, Index, NodeId, Term, Time};
use sunstar_raft::{
    Configuration, Doubt, Input, Message, MessageBody, Output, Raft, RaftConfig, Stored,
};

use crate::group::{Group, append};

/// Five blank founders, of which 1 to 3 have elected node 1. Nodes 4 and 5 got no answer to their surveys.
fn two_of_five_in_doubt(plain: bool) -> Group {
    let mut group = Group::with_nodes(5, 0, |node| {
        (node.plain, node.disk.doubt) = (plain, Some(Doubt::Blank));
    });
    group.world.tick_all();
    for _ in 0..2 {
        group.campaign(1);
        group.settle_but(|it| it.to.0 > 3 && matches!(it.body, MessageBody::SurveyResponse { .. }));
    }
    assert_eq!((in_doubt(&group), group.commit(1)), (vec![4, 5], 1));
    group
}

fn in_doubt(group: &Group) -> Vec<u64> {
    (1..=5).filter(|&id| group.raft(id).doubt().is_some()).collect()
}

#[test]
fn two_founders_that_missed_the_first_start_do_not_wait_for_each_other() {
    for (plain, restarts) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut group = two_of_five_in_doubt(plain);
        for id in (1..=5).filter(|_| restarts) {
            group.reboot(id);
        }
        group.run(10_000);
        assert_eq!(in_doubt(&group), [0; 0]);
    }
}

#[test]
fn a_silent_voter_is_not_excused() {
    let mut group = two_of_five_in_doubt(false);
    group.isolate(5);
    group.run(10_000);
    assert_eq!(in_doubt(&group), [4, 5]);
}

/// The disk holds three uncommitted entries of term 1. The leader of term 2 has seen them replaced.
#[test]
fn a_disk_that_has_gone_back_commits_nothing_of_its_own_and_reports_its_loss_once() {
    for acknowledged in [2, 3, 9] {
        let uncommitted = append((0, 0), &[1, 1, 1], 0);
        let MessageBody::Append { entries, .. } = uncommitted else { unreachable!() };
        let blank = Stored::blank(Configuration::new((1..=3).map(NodeId)));
        let stored = Stored { entries, doubt: None, ..blank };
        let mut config = RaftConfig::new(GroupId(1), NodeId(1));
        config.incarnation = Some(Incarnation(7));
        let (mut raft, mut output) = (Raft::new(Time(0), config, stored), Output::default());
        let heartbeat = MessageBody::Heartbeat { commit_index: Index(acknowledged), round: 0 };
        for body in [heartbeat, append((2, acknowledged), &[], acknowledged)] {
            let message = Message { from: NodeId(2), to: NodeId(1), term: Term(2), body };
            raft.step(Time(1), Input::Message(message), &mut output);
        }
        assert_eq!(raft.commit_index(), Index::ZERO);
        let reports = [raft.take_noticed_loss(), raft.take_noticed_loss()];
        assert_eq!(reports, [Some(Doubt::Votes), None]);
    }
}
