//! Models one lane's Raft log on every node, without messages.
//!
//! The leader's log is copied piece by piece. An entry of the leader's term is committed, with all earlier ones, once a
//! majority has it. Elections preserve committed entries, but may lose any others.

use sunstar_base::{GroupId, Index, Term, WallTime};

use crate::{Content, Entry};

/// A model of one of a multi-leader group's Raft logs (a lane), with every node's copy of it.
#[derive(Debug)]
pub(super) struct ReplicatedLog {
    pub(super) lane_id: GroupId,
    node_logs: Vec<Vec<Entry>>,
    commit_indices: Vec<usize>,
    pub(super) leader: usize,
    term: Term,
}

impl ReplicatedLog {
    /// Creates a log that contains only its first leader's empty entry.
    pub(super) fn new(lane_id: GroupId, nodes: usize, leader: usize) -> Self {
        let (node_logs, commit_indices) = (vec![Vec::new(); nodes], vec![0; nodes]);
        let mut logs = Self { lane_id, node_logs, commit_indices, leader, term: Term(0) };
        logs.become_leader(leader);
        logs
    }

    /// Returns the entries that `node` knows to be committed.
    pub(super) fn committed(&self, node: usize) -> &[Entry] {
        &self.node_logs[node][..self.commit_indices[node]]
    }

    /// Whether a node knows the entry of this term to be committed at this index.
    pub(super) fn is_entry_committed(&self, node: usize, (term, index): (Term, Index)) -> bool {
        self.committed(node).iter().any(|entry| (entry.term, entry.index) == (term, index))
    }

    pub(super) fn last_timestamp(&self, node: usize) -> WallTime {
        self.node_logs[node].last().map_or(WallTime(0), |entry| entry.timestamp)
    }

    pub(super) fn append(&mut self, content: Content, timestamp: WallTime) -> (Term, Index) {
        let log = &mut self.node_logs[self.leader];
        let (term, index) = (self.term, Index(log.len() as u64 + 1));
        log.push(Entry { index, term, timestamp, content });
        (term, index)
    }

    /// Up to `count` entries that `to` lacks are copied from the leader. Returns their timestamps.
    pub(super) fn replicate(&mut self, to: usize, count: usize) -> Vec<WallTime> {
        let from = self.match_index(to);
        let new: Vec<Entry> =
            self.node_logs[self.leader].iter().skip(from).take(count).cloned().collect();
        if !new.is_empty() {
            self.node_logs[to].truncate(from);
        }
        let timestamps = new.iter().map(|entry| entry.timestamp).collect();
        self.node_logs[to].extend(new);
        timestamps
    }

    /// Advances the leader's commit index to the last entry that a majority has.
    pub(super) fn advance_commit(&mut self) {
        let mut agreed: Vec<usize> =
            (0..self.node_logs.len()).map(|node| self.match_index(node)).collect();
        agreed.sort_unstable();
        let reached = agreed[(agreed.len() - 1) / 2];
        let known = &mut self.commit_indices[self.leader];
        if reached > *known && self.node_logs[self.leader][reached - 1].term == self.term {
            *known = reached;
        }
    }

    pub(super) fn announce_commit(&mut self, to: usize) {
        self.commit_indices[to] =
            self.commit_indices[to].max(self.commit_indices[self.leader].min(self.match_index(to)));
    }

    /// Whether the leader may serve reads, which requires a committed entry of its own term.
    pub(super) fn may_read(&self) -> bool {
        self.committed(self.leader).last().is_some_and(|entry| entry.term == self.term)
    }

    /// Runs an election for `node`. Returns whether it won and became the only leader.
    pub(super) fn elect(&mut self, node: usize) -> bool {
        let recency = |log: &Vec<Entry>| (log.last().map(|entry| entry.term), log.len());
        let own = recency(&self.node_logs[node]);
        let votes = self.node_logs.iter().filter(|log| recency(log) <= own).count();
        let elected = votes * 2 > self.node_logs.len();
        if elected {
            self.become_leader(node);
        }
        elected
    }

    /// Starts a new term with an empty entry. As in the Raft implementation, its timestamp ignores the clock.
    fn become_leader(&mut self, node: usize) {
        (self.leader, self.term) = (node, self.term.next());
        let last = self.last_timestamp(node);
        self.append(Content::Nothing, WallTime(last.0 + 1));
    }

    fn match_index(&self, node: usize) -> usize {
        let pairs = self.node_logs[node].iter().zip(&self.node_logs[self.leader]);
        // Comparing terms suffices, because a leader writes at most one entry per index.
        pairs.take_while(|(one, other)| one.term == other.term).count()
    }
}
