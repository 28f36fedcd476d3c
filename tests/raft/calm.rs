//! Liveness checks after a storm (a run with random faults): the group must progress within ten election timeouts.
//!
//! First, the group must progress while one dispensable node is stopped or partitioned. Then all faults end: every
//! member must apply a new entry under a leader from the group, every request must be answered, and with a shared
//! failure detector the group must become quiescent.

use sunstar_base::{Index, Micros, NodeId, Term};
use sunstar_raft::{Configuration, Raft};

use crate::laws::is_quorum;
use crate::storm::Storm;

/// How long a group whose faults have ended may take, in election timeouts of the slowest clock.
const PATIENCE: u64 = 10;

/// The recovery limit without pre-vote, in election timeouts. Hopeless candidates keep raising the term, so if one
/// voter is down and only one has the longest log, its election is a matter of chance.
const PATIENCE_WITHOUT_PRE_VOTE: u64 = 40;

impl Storm {
    pub(crate) fn calm(&mut self) {
        let doubters = self.in_doubt();
        if !doubters.is_empty() {
            self.repair(None);
            // If no node has entered a term yet, all nodes must first contact each other.
            let begun = self.world.nodes.iter().any(|node| node.disk.term() > Term(0));
            if begun && !self.somebody_can_win(&doubters) {
                // The nodes wait for each other, which only an operator can resolve.
                return self.world.laws.tally.count("groups without enough that are certain");
            }
        }
        if let Some(away) = self.somebody_dispensable() {
            self.send_away(away);
            self.world.detect_all();
            self.world.note(format!("calm without {away}"));
            if self.somebody_can_win(&[away]) {
                self.world.laws.tally.count("calms with one away");
                self.progress(Some(away));
            }
        }
        self.world.cuts.clear();
        self.repair(None);
        self.world.detect_all();
        self.world.laws.tally.count("calms");
        self.world.note("calm".to_owned());
        self.progress(None);
        self.run_until(|storm| storm.world.members().all(|node| node.disk.doubt.is_none()));
        self.run_until(|storm| storm.world.laws.submissions.nobody_waits());
        if self.world.nodes[0].config.shared_detector {
            self.run_until(|storm| storm.world.is_quiet());
            self.world.laws.tally.count("groups that fell silent");
            self.lose_the_quiet_leader();
        }
    }

    /// Checks that a quiescent group notices when its leader is isolated or restarts.
    fn lose_the_quiet_leader(&mut self) {
        let Some(at) = self.world.leader() else { return };
        let leader = self.world.nodes[at].id;
        if self.random.bool() {
            self.world.crash(at, 0);
            self.world.start(at);
            self.world.detect_all();
            self.world.laws.tally.count("quiet leaders restarted");
            self.progress(None);
        } else if self.is_dispensable(leader) {
            self.world.isolate(at, true, true);
            self.world.detect_all();
            self.world.laws.tally.count("quiet leaders lost");
            self.progress(Some(leader));
        }
    }

    /// Crashes a node, or cuts its links in one or both directions.
    fn send_away(&mut self, away: NodeId) {
        self.world.cuts.clear();
        self.repair(Some(away));
        let at = self.world.position(away);
        match self.random.u8(0..4) {
            0 => self.world.crash(at, 0),
            1 => self.world.isolate(at, true, true),
            2 => self.world.isolate(at, false, true),
            _ => {
                // A node that only sends needs check-quorum to step down, and pre-vote not to disrupt the others.
                let config = &self.world.nodes[at].config;
                let silent = !(config.check_quorum && config.pre_vote);
                self.world.isolate(at, true, silent);
            }
        }
    }

    /// Runs until all members except `away` have applied a new entry.
    fn progress(&mut self, away: Option<NodeId>) {
        let begun = self.world.now;
        let mut target = Index::ZERO;
        self.run_until(|storm| {
            let Some(leader) = storm.world.agreed_leader(away) else { return false };
            if storm.world.is_changing(leader) && away.is_none() {
                return false;
            }
            let proposed = storm.world.propose(leader, "end").expect("a leader is up");
            // A leadership transfer in progress rejects the proposal, but soon times out.
            proposed.inspect(|&(_, index)| target = index).is_ok()
        });
        self.run_until(|storm| {
            let mut members = storm.world.members().filter(|node| Some(node.id) != away);
            members.all(|node| node.applied.index >= target)
                && !storm.world.laws.is_reading(|node| Some(node) != away)
        });
        let millis = self.world.now.since(begun).0 / 1_000;
        self.world.laws.tally.at_most("longest until progress, ms", millis);
    }

    /// Delivers messages in order and advances time until `done` returns true.
    fn run_until(&mut self, mut done: impl FnMut(&mut Self) -> bool) {
        let slowest = self.world.nodes.iter().map(|node| node.clock_rate).min();
        let config = &self.world.nodes[0].config;
        let timeout = config.election_timeout.0;
        let timeouts = if config.pre_vote { PATIENCE } else { PATIENCE_WITHOUT_PRE_VOTE };
        let patience = timeouts * timeout * 1_000 / slowest.expect("a node");
        let end = self.world.now + Micros(patience);
        let mut turns = 0;
        while !done(self) {
            turns += 1;
            assert!(turns < 100_000, "woken without end");
            self.settle();
            if done(self) {
                return;
            }
            // A quiescent group has no timers.
            let wake = self.world.next_wake().unwrap_or(end);
            self.world.now = self.world.now.max(wake);
            let states = self.world.states();
            assert!(self.world.now < end, "no progress in calm: {states:#?}");
            self.world.tick_all();
        }
    }

    fn settle(&mut self) {
        let mut delivered = 0;
        loop {
            if !self.world.in_flight.is_empty() {
                self.world.deliver(0);
            } else if !self.world.entries_wanted.is_empty() {
                self.read_entries();
            } else {
                break;
            }
            delivered += 1;
            assert!(delivered < 100_000, "messages without end");
        }
        while !self.world.snapshots_wanted.is_empty() {
            self.move_snapshot();
        }
        while !self.world.completions.is_empty() {
            self.complete();
        }
    }

    fn somebody_dispensable(&mut self) -> Option<NodeId> {
        let away = self.world.nodes[self.random.usize(0..self.world.nodes.len())].id;
        let certain = self.in_doubt().iter().all(|&node| node == away);
        (certain && self.is_dispensable(away)).then_some(away)
    }

    fn in_doubt(&self) -> Vec<NodeId> {
        let doubters = self.world.nodes.iter().filter(|node| node.disk.doubt.is_some());
        doubters.map(|node| node.id).collect()
    }

    /// Whether every configuration that may be in force has its majorities without this node.
    pub(crate) fn is_dispensable(&self, away: NodeId) -> bool {
        let replicas = self.world.nodes.iter().filter_map(|node| node.raft.as_ref());
        let latest = replicas.map(Raft::configuration);
        let committed = self.world.laws.configurations.values();
        let stored = self.world.nodes.iter().flat_map(|node| node.disk.configurations());
        let all = stored.collect::<Vec<_>>();
        let mut all = latest.chain(committed).chain(&all);
        all.all(|members| can_do_without(members, away))
    }

    /// Returns whether a voter could be elected without the nodes in `away`. This can fail if an abandoned joint
    /// configuration promotes a learner that has a longer log from a later, absent leader, but may not campaign
    /// itself.
    fn somebody_can_win(&self, away: &[NodeId]) -> bool {
        let here = || self.world.nodes.iter().filter(|node| !away.contains(&node.id));
        let replicas = || here().filter_map(|node| Some((node.id, node.raft.as_ref()?)));
        let end = |raft: &Raft| (raft.term_at(raft.last_index()), raft.last_index());
        replicas().any(|(id, raft)| {
            let granting = replicas().filter(|(_, other)| end(other) <= end(raft));
            let granting: Vec<_> = granting.map(|(id, _)| id).collect();
            raft.configuration().is_voter(id) && is_quorum(raft.configuration(), &granting)
        })
    }
}

fn can_do_without(members: &Configuration, away: NodeId) -> bool {
    let groups = [&members.voters, &members.outgoing, &members.voters_next];
    groups.iter().all(|voters| voters.len() > 2 || !voters.contains(&away))
}
