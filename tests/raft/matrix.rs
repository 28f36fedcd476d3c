//! Replication scenarios, each run in all 16 combinations of message loss, pre-vote, a shared failure detector, and
//! slow disks and state machines.
//!
//! `laws` checks the general invariants throughout, so a scenario asserts only its own outcome. The design follows
//! Scylla's replication tests.

use sunstar_base::{Micros, NodeId};
use sunstar_raft::{Configuration, Input, Raft, RoleKind, WaitFor};

use crate::group::Group;

/// A group under one of the 16 combinations of conditions.
struct Case {
    group: Group,
    /// Whether one message in ten is dropped.
    drops: bool,
    /// Whether disks and state machines finish their work after random delays.
    slow: bool,
    random: fastrand::Rng,
    proposals: u64,
}

fn every_cell(voters: u64, spares: u64, scenario: impl Fn(&mut Case)) {
    for bits in 0..16_u64 {
        let has = |bit: u64| bits >> bit & 1 == 1;
        let (drops, pre_vote, shared_detector, slow) = (has(0), has(1), has(2), has(3));
        // The test harness shows this line if the scenario fails.
        println!("drops {drops}, pre-vote {pre_vote}, detector {shared_detector}, slow {slow}");
        let group = Group::with(voters, spares, |config| {
            (config.pre_vote, config.shared_detector) = (pre_vote, shared_detector);
        });
        let random = fastrand::Rng::with_seed(bits);
        let mut case = Case { group, drops, slow, random, proposals: 0 };
        for node in &mut case.group.world.nodes {
            (node.disk_held, node.apply_held) = (slow, slow);
        }
        case.group.world.detect_all();
        scenario(&mut case);
    }
}

impl Case {
    /// Runs until `done` returns true, for at most 30 simulated seconds.
    fn until(&mut self, what: &str, done: impl Fn(&Group) -> bool) {
        for _ in 0..3_000 {
            if done(&self.group) {
                return;
            }
            self.moment();
        }
        panic!("not within half a minute: {what}: {:#?}", self.group.world.states());
    }

    /// Runs the group for ten milliseconds.
    fn moment(&mut self) {
        let world = &mut self.group.world;
        world.now = world.now + Micros::from_millis(10);
        for at in 0..world.nodes.len() {
            world.tick(at);
            if self.slow && self.random.bool() {
                world.complete_write(at);
                world.apply(at, 2);
            }
        }
        for _ in 0..100 {
            if world.in_flight.is_empty() {
                break;
            }
            if self.drops && self.random.u8(0..10) == 0 {
                world.in_flight.remove(0);
            } else {
                world.deliver(0);
            }
        }
        while let Some(&(from, to)) = world.snapshots_wanted.first() {
            let cut = world.cuts.contains(&(from, to));
            let (from, to) = (world.position(from), world.position(to));
            if cut || world.nodes[to].raft.is_none() {
                world.snapshots_wanted.pop_first();
                world.step(from, Input::SnapshotFailed { to: world.nodes[to].id });
            } else {
                world.transfer_snapshot(from, to);
            }
        }
    }

    /// Waits for a leader that has committed an entry in its term, and returns its ID.
    fn leader(&mut self) -> u64 {
        self.until("a leader", |group| leader_of(group).is_some());
        leader_of(&self.group).expect("just seen")
    }

    /// Requests leadership transfers until node `id` leads.
    fn led_by(&mut self, id: u64) {
        for _ in 0..100 {
            if self.leader() == id {
                return;
            }
            let leader = self.leader();
            _ = self.group.world.transfer(self.group.at(leader), NodeId(id));
            self.pass(30);
        }
        panic!("{id} does not lead: {:#?}", self.group.world.states());
    }

    fn propose(&mut self, id: u64, count: u64) {
        for _ in 0..count {
            self.proposals += 1;
            self.group.propose(id, &format!("c{}", self.proposals));
        }
    }

    /// Proposes a command and waits until all nodes in `ids` have applied it.
    fn all_agree(&mut self, ids: &[u64]) {
        let leader = self.leader();
        self.propose(leader, 1);
        let target = self.group.raft(leader).last_index().0;
        self.until("agreement", |group| ids.iter().all(|&id| group.applied(id) >= target));
    }

    fn cut_off(&mut self, ids: &[u64]) {
        for &id in ids {
            self.group.isolate(id);
        }
        self.group.world.detect_all();
    }

    fn heal_after(&mut self, moments: u64) {
        self.pass(moments);
        self.group.heal();
        self.group.world.detect_all();
    }

    fn crash(&mut self, id: u64) {
        self.group.crash(id);
        self.group.world.detect_all();
    }

    fn restart(&mut self, id: u64) {
        self.group.restart(id);
        self.group.world.detect_all();
    }

    fn pass(&mut self, moments: u64) {
        (0..moments).for_each(|_| self.moment());
    }

    fn change(&mut self, target: &Configuration) {
        for _ in 0..200 {
            let leader = self.leader();
            if let Some(Ok(_)) = self.group.world.reconfigure(self.group.at(leader), target) {
                return;
            }
            self.pass(10);
        }
        panic!("no change to {target:?}");
    }

    fn change_fully(&mut self, target: &Configuration) {
        self.change(target);
        self.members(target);
    }

    fn members(&mut self, target: &Configuration) {
        self.until("the new members", |group| {
            leader_of(group).is_some_and(|id| {
                let raft = group.raft(id);
                raft.configuration() == target && raft.configuration().is_voter(NodeId(id))
            })
        });
    }
}

/// Returns the leader of the highest term, if it has committed an entry in that term.
fn leader_of(group: &Group) -> Option<u64> {
    let at = group.world.leader()?;
    let (id, raft) = (group.world.nodes[at].id, group.world.nodes[at].raft.as_ref()?);
    let latest = group.world.nodes.iter().filter_map(|node| node.raft.as_ref());
    let latest = latest.map(Raft::term).max()?;
    let ready = raft.term_at(raft.commit_index()) == Some(raft.term()) && raft.term() == latest;
    ready.then_some(id.0)
}

fn voters(ids: impl IntoIterator<Item = u64>) -> Configuration {
    Configuration::new(ids.into_iter().map(NodeId))
}

#[test]
fn entries_reach_everybody() {
    every_cell(3, 0, |case| {
        let leader = case.leader();
        case.propose(leader, 20);
        case.all_agree(&[1, 2, 3]);
    });
}

#[test]
fn a_group_of_one() {
    every_cell(1, 0, |case| case.all_agree(&[1]));
}

#[test]
fn a_group_of_two_and_one_of_five() {
    every_cell(2, 0, |case| case.all_agree(&[1, 2]));
    every_cell(5, 0, |case| case.all_agree(&[1, 2, 3, 4, 5]));
}

#[test]
fn a_follower_behind_catches_up() {
    every_cell(3, 0, |case| {
        case.led_by(1);
        case.cut_off(&[3]);
        case.propose(1, 30);
        case.heal_after(300);
        case.all_agree(&[1, 2, 3]);
    });
}

#[test]
fn a_follower_behind_gets_a_snapshot() {
    every_cell(3, 0, |case| {
        case.led_by(1);
        case.crash(3);
        case.propose(1, 30);
        case.until("a commit", |group| group.applied(1) > 20);
        case.group.compact(1);
        case.restart(3);
        case.all_agree(&[1, 2, 3]);
    });
}

#[test]
fn a_leader_with_uncommitted_entries_is_replaced() {
    every_cell(3, 0, |case| {
        case.led_by(1);
        case.cut_off(&[1]);
        case.propose(1, 5);
        case.until("another leader", |group| leader_of(group).is_some_and(|id| id != 1));
        case.all_agree(&[2, 3]);
        case.heal_after(0);
        case.all_agree(&[1, 2, 3]);
    });
}

#[test]
fn logs_that_diverged_over_several_terms_come_to_agree() {
    every_cell(5, 0, |case| {
        for id in [1, 2, 3] {
            case.led_by(id);
            case.cut_off(&[id]);
            case.propose(id, id);
            case.until("another leader", |group| leader_of(group).is_some_and(|it| it != id));
            case.heal_after(0);
        }
        case.all_agree(&[1, 2, 3, 4, 5]);
    });
}

#[test]
fn a_minority_decides_nothing() {
    every_cell(5, 0, |case| {
        case.led_by(1);
        case.cut_off(&[3, 4, 5]);
        case.pass(10);
        let before = case.group.commit(1);
        case.propose(1, 3);
        case.pass(300);
        assert!(case.group.commit(1) <= before + 1, "a minority committed");
        case.heal_after(0);
        case.all_agree(&[1, 2, 3, 4, 5]);
    });
}

#[test]
fn partitions_that_come_and_go() {
    every_cell(5, 0, |case| {
        for away in [[1, 2], [3, 4], [5, 1], [2, 3]] {
            case.cut_off(&away);
            let leader = case.leader();
            case.propose(leader, 3);
            case.heal_after(150);
        }
        case.all_agree(&[1, 2, 3, 4, 5]);
    });
}

#[test]
fn everybody_loses_power() {
    every_cell(3, 0, |case| {
        let leader = case.leader();
        case.propose(leader, 10);
        case.all_agree(&[1, 2, 3]);
        let committed = case.group.world.laws.last_committed();
        (1..=3).for_each(|id| case.crash(id));
        (1..=3).for_each(|id| case.restart(id));
        case.all_agree(&[1, 2, 3]);
        assert!(case.group.world.laws.last_committed() > committed);
    });
}

#[test]
fn a_leader_that_restarts_follows() {
    every_cell(3, 0, |case| {
        let leader = case.leader();
        case.propose(leader, 3);
        case.crash(leader);
        case.until("another leader", move |group| leader_of(group).is_some());
        case.restart(leader);
        case.all_agree(&[1, 2, 3]);
    });
}

#[test]
fn one_node_is_replaced() {
    every_cell(3, 1, |case| {
        case.change_fully(&voters([2, 3, 4]));
        case.all_agree(&[2, 3, 4]);
    });
}

#[test]
fn all_nodes_are_replaced() {
    every_cell(3, 3, |case| {
        let leader = case.leader();
        case.propose(leader, 10);
        case.change_fully(&voters([4, 5, 6]));
        case.all_agree(&[4, 5, 6]);
    });
}

#[test]
fn a_change_whose_leader_dies_is_finished_or_undone() {
    every_cell(3, 2, |case| {
        case.led_by(1);
        case.change(&voters([2, 3, 4, 5]));
        case.pass(2);
        case.crash(1);
        case.until("another leader", |group| {
            leader_of(group).is_some_and(|id| !group.raft(id).configuration().is_joint())
        });
        case.restart(1);
        case.all_agree(&[2, 3]);
    });
}

#[test]
fn a_group_grows_and_shrinks() {
    every_cell(1, 4, |case| {
        for size in [3, 5, 2, 4, 1] {
            case.change_fully(&voters(1..=size));
        }
        case.all_agree(&[1]);
    });
}

#[test]
fn new_voters_wait_until_they_have_caught_up() {
    every_cell(3, 3, |case| {
        case.led_by(1);
        case.propose(1, 200);
        let target = voters([1, 4, 5]);
        let at = case.group.at(1);
        case.until("quiet", |group| group.commit(1) == group.raft(1).last_index().0);
        assert!(case.group.world.change_members(at, &target).is_some_and(|result| result.is_ok()));
        assert!(case.group.raft(1).configuration().is_staged());
        case.members(&target);
        case.all_agree(&[1, 4, 5]);
    });
}

#[test]
fn learners_follow_and_do_not_count() {
    every_cell(3, 1, |case| {
        let mut target = voters([1, 2, 3]);
        target.learners = vec![NodeId(4)];
        case.change_fully(&target);
        case.all_agree(&[1, 2, 3, 4]);
        case.cut_off(&[4]);
        case.all_agree(&[1, 2, 3]);
        assert_ne!(case.group.role(4), RoleKind::Leader);
    });
}

#[test]
fn leadership_goes_round() {
    every_cell(3, 0, |case| {
        for id in [1, 2, 3, 1] {
            case.led_by(id);
            case.propose(id, 3);
        }
        case.all_agree(&[1, 2, 3]);
    });
}

#[test]
fn leadership_goes_to_one_that_lags() {
    every_cell(3, 0, |case| {
        case.led_by(1);
        case.cut_off(&[3]);
        case.propose(1, 10);
        case.heal_after(50);
        case.led_by(3);
        case.all_agree(&[1, 2, 3]);
    });
}

#[test]
fn reads_while_leaders_change() {
    every_cell(3, 0, |case| {
        for round in 0..10 {
            let leader = case.leader();
            case.propose(leader, 1);
            for at in 0..3 {
                _ = case.group.world.read(at, round * 10 + at as u64);
            }
            if round % 3 == 2 {
                case.cut_off(&[leader]);
                case.heal_after(300);
            }
            case.pass(5);
        }
        case.until("answers", |group| !group.world.laws.is_reading(|_| true));
        assert!(case.group.world.laws.tally.get("reads confirmed") > 0);
    });
}

#[test]
fn what_is_submitted_anywhere_gets_its_outcome() {
    every_cell(3, 0, |case| {
        case.leader();
        for context in 0..30_u64 {
            let wait_for = if context % 2 == 0 { WaitFor::Committed } else { WaitFor::Applied };
            let at = usize::try_from(context % 3).expect("small");
            case.group.world.submit(at, &format!("s{context}"), wait_for, context);
            case.pass(if context == 15 { 200 } else { 3 });
        }
        case.until("outcomes", |group| group.world.laws.submissions.nobody_waits());
        assert!(case.group.world.laws.tally.get("submissions done") > 10);
    });
}

#[test]
fn a_flapping_node_stops_nobody() {
    every_cell(3, 0, |case| {
        for _ in 0..6 {
            case.cut_off(&[3]);
            case.heal_after(80);
            let leader = case.leader();
            case.propose(leader, 2);
            case.pass(20);
        }
        case.all_agree(&[1, 2, 3]);
    });
}
