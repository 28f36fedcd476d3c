//! A wrapper around `World` with shorthand for test steps. Node IDs are plain numbers here.

use sunstar_base::{Bytes, Index, Micros, NodeId, Term, WallTime};
use sunstar_raft::{
    Configuration, Entry, EntryKind, Input, Message, MessageBody, Raft, RaftConfig, RoleKind,
};

use crate::node::Node;
use crate::world::World;

const DELIVERIES_MAX: usize = 10_000;

/// A group of started nodes 1, 2, 3…
pub(crate) struct Group {
    pub(crate) world: World,
}

impl Group {
    /// Starts a group without pre-vote and check-quorum, as in the Raft paper.
    pub(crate) fn of(voters: u64) -> Self {
        Self::with(voters, 0, |config| (config.pre_vote, config.check_quorum) = (false, false))
    }

    /// Starts a group and `spares` nodes outside it, with `settings` applied to every node.
    pub(crate) fn with(voters: u64, spares: u64, settings: impl Fn(&mut RaftConfig)) -> Self {
        Self::with_nodes(voters, spares, |node| settings(&mut node.config))
    }

    /// Starts a group like `with`, where `prepare` may also change each node's host and disk.
    pub(crate) fn with_nodes(voters: u64, spares: u64, prepare: impl Fn(&mut Node)) -> Self {
        let mut world = World::new(&Configuration::new((1..=voters).map(NodeId)));
        (voters + 1..=voters + spares).for_each(|id| world.add_spare(NodeId(id)));
        world.start_all(prepare);
        Self { world }
    }

    /// Returns the group after node `id` has won an election.
    pub(crate) fn led_by(mut self, id: u64) -> Self {
        self.lead(id);
        self
    }

    pub(crate) fn at(&self, id: u64) -> usize {
        self.world.position(NodeId(id))
    }

    pub(crate) fn raft(&self, id: u64) -> &Raft {
        self.world.nodes[self.at(id)].raft.as_ref().expect("is up")
    }

    pub(crate) fn role(&self, id: u64) -> RoleKind {
        self.raft(id).role()
    }

    pub(crate) fn term(&self, id: u64) -> u64 {
        self.raft(id).term().0
    }

    pub(crate) fn commit(&self, id: u64) -> u64 {
        self.raft(id).commit_index().0
    }

    pub(crate) fn applied(&self, id: u64) -> u64 {
        self.world.nodes[self.at(id)].applied.index.0
    }

    /// The terms of a node's log on disk, entry by entry.
    pub(crate) fn log(&self, id: u64) -> Vec<u64> {
        self.world.nodes[self.at(id)].disk.log.iter().map(|entry| entry.term.0).collect()
    }

    pub(crate) fn campaign(&mut self, id: u64) {
        self.world.step(self.at(id), Input::Campaign);
    }

    /// Elects node `id` and delivers all resulting messages.
    pub(crate) fn lead(&mut self, id: u64) {
        self.campaign(id);
        self.settle();
        assert_eq!(self.role(id), RoleKind::Leader, "{id} was to lead: {:?}", self.world.states());
    }

    /// Proposes a command at node `id`, and returns whether the node accepted it.
    pub(crate) fn propose(&mut self, id: u64, text: &str) -> bool {
        self.world.propose(self.at(id), text).is_some_and(|result| result.is_ok())
    }

    /// Delivers messages until none is in flight.
    pub(crate) fn settle(&mut self) {
        self.settle_but(|_| false);
    }

    /// Delivers messages until none is in flight, dropping those that match `lost`.
    pub(crate) fn settle_but(&mut self, lost: impl Fn(&Message) -> bool) {
        self.world.settle(DELIVERIES_MAX, lost);
    }

    /// Advances time, firing timers when they are due and delivering messages instantly.
    pub(crate) fn run(&mut self, millis: u64) {
        self.world.run(Micros::from_millis(millis), DELIVERIES_MAX);
    }

    /// Injects a forged message, and returns the responses without delivering them.
    pub(crate) fn send(
        &mut self,
        from: u64,
        to: u64,
        term: u64,
        body: MessageBody,
    ) -> Vec<Message> {
        self.world.in_flight.clear();
        let (from, to, term) = (NodeId(from), NodeId(to), Term(term));
        self.world.hand_over(Message { from, to, term, body });
        std::mem::take(&mut self.world.in_flight)
    }

    /// Removes and returns all messages in flight.
    pub(crate) fn take_in_flight(&mut self) -> Vec<Message> {
        std::mem::take(&mut self.world.in_flight)
    }

    pub(crate) fn isolate(&mut self, id: u64) {
        self.world.isolate(self.at(id), true, true);
    }

    pub(crate) fn heal(&mut self) {
        self.world.cuts.clear();
    }

    pub(crate) fn crash(&mut self, id: u64) {
        self.world.crash(self.at(id), 0);
    }

    pub(crate) fn reboot(&mut self, id: u64) {
        self.crash(id);
        self.restart(id);
    }

    pub(crate) fn restart(&mut self, id: u64) {
        self.world.start(self.at(id));
    }

    /// Asks leader `id` to change the voters, and returns whether it accepted.
    pub(crate) fn reconfigure(&mut self, id: u64, voters: impl IntoIterator<Item = u64>) -> bool {
        let (at, target) = (self.at(id), Configuration::new(voters.into_iter().map(NodeId)));
        self.world.reconfigure(at, &target).is_some_and(|result| result.is_ok())
    }

    /// Takes a snapshot and forgets everything it covers.
    pub(crate) fn compact(&mut self, id: u64) {
        self.world.compact(self.at(id), 0);
    }

    /// Moves every snapshot that was asked for, until nothing more happens.
    pub(crate) fn settle_with_snapshots(&mut self) {
        self.settle();
        while let Some(&(from, to)) = self.world.snapshots_wanted.first() {
            let (from, to) = (self.world.position(from), self.world.position(to));
            self.world.transfer_snapshot(from, to);
            self.settle();
        }
    }
}

/// An append of entries of these terms after the entry at (term, index).
pub(crate) fn append(after: (u64, u64), terms: &[u64], commit: u64) -> MessageBody {
    let entry = |(index, &term): (u64, &u64)| Entry {
        term: Term(term),
        index: Index(index),
        timestamp: WallTime(index),
        kind: EntryKind::Command,
        payload: Bytes::copy_of(format!("{term}/{index}").as_bytes()),
    };
    MessageBody::Append {
        previous_index: Index(after.1),
        previous_term: Term(after.0),
        commit_index: Index(commit),
        entries: (after.1 + 1..).zip(terms).map(entry).collect(),
    }
}

/// A request for a vote, with the candidate's last entry (term, index).
pub(crate) fn vote(last: (u64, u64)) -> MessageBody {
    let (last_term, last_index) = (Term(last.0), Index(last.1));
    MessageBody::Vote { last_index, last_term, transfer: false }
}

pub(crate) fn is_vote_request(message: &Message) -> bool {
    matches!(message.body, MessageBody::Vote { .. })
}

/// Returns whether the vote was granted, if `answers` is a single vote response.
pub(crate) fn granted(answers: &[Message]) -> Option<bool> {
    match answers {
        [Message { body: MessageBody::VoteResponse { granted }, .. }] => Some(*granted),
        _ => None,
    }
}

/// Returns the match index, if `answers` is a single append response.
pub(crate) fn acknowledged(answers: &[Message]) -> Option<u64> {
    match answers {
        [Message { body: MessageBody::AppendResponse { match_index, .. }, .. }] => {
            Some(match_index.0)
        }
        _ => None,
    }
}
