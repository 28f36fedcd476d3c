//! One lane's log on every node: what Raft promises of it, without messages.
//!
//! The leader's log is copied piece by piece; what a majority has of the leader's own term is committed, with all
//! before it. A new leader has at least as much as a majority, so nothing committed is lost; anything else may
//! be.

use sunstar_base::{GroupId, Index, Term, WallTime};

use crate::{Content, Entry};

/// One lane's log on every node.
#[derive(Debug)]
pub(super) struct Logs {
    pub(super) lane: GroupId,
    /// By node.
    copies: Vec<Vec<Entry>>,
    /// How much each node knows to be committed.
    known: Vec<usize>,
    /// The node that leads.
    pub(super) leader: usize,
    term: Term,
}

impl Logs {
    /// An empty log, to which its first leader has appended an entry without contents.
    pub(super) fn new(lane: GroupId, nodes: usize, leader: usize) -> Self {
        let (copies, known) = (vec![Vec::new(); nodes], vec![0; nodes]);
        let mut logs = Self { lane, copies, known, leader, term: Term(0) };
        logs.take_office(leader);
        logs
    }

    /// What a node knows to be committed.
    pub(super) fn committed(&self, node: usize) -> &[Entry] {
        &self.copies[node][..self.known[node]]
    }

    /// Whether a node knows the entry of this term to be committed at this index.
    pub(super) fn has_committed(&self, node: usize, (term, index): (Term, Index)) -> bool {
        self.committed(node).iter().any(|entry| (entry.term, entry.index) == (term, index))
    }

    /// The timestamp with which a node's log ends.
    pub(super) fn last_timestamp(&self, node: usize) -> WallTime {
        self.copies[node].last().map_or(WallTime(0), |entry| entry.timestamp)
    }

    /// The leader appends an entry.
    pub(super) fn append(&mut self, content: Content, timestamp: WallTime) -> (Term, Index) {
        let log = &mut self.copies[self.leader];
        let (term, index) = (self.term, Index(log.len() as u64 + 1));
        log.push(Entry { index, term, timestamp, content });
        (term, index)
    }

    /// Up to `count` entries that `to` lacks are copied from the leader. Returns their timestamps.
    pub(super) fn replicate(&mut self, to: usize, count: usize) -> Vec<WallTime> {
        let from = self.agreed(to);
        let new: Vec<Entry> =
            self.copies[self.leader].iter().skip(from).take(count).cloned().collect();
        if !new.is_empty() {
            self.copies[to].truncate(from);
        }
        let timestamps = new.iter().map(|entry| entry.timestamp).collect();
        self.copies[to].extend(new);
        timestamps
    }

    /// The leader looks what a majority has.
    pub(super) fn count(&mut self) {
        let mut agreed: Vec<usize> = (0..self.copies.len()).map(|node| self.agreed(node)).collect();
        agreed.sort_unstable();
        let reached = agreed[(agreed.len() - 1) / 2];
        let known = &mut self.known[self.leader];
        if reached > *known && self.copies[self.leader][reached - 1].term == self.term {
            *known = reached;
        }
    }

    /// The leader tells a node how much is committed.
    pub(super) fn announce(&mut self, to: usize) {
        self.known[to] = self.known[to].max(self.known[self.leader].min(self.agreed(to)));
    }

    /// Whether the leader has committed something in its term: before, it answers no reads.
    pub(super) fn may_read(&self) -> bool {
        self.committed(self.leader).last().is_some_and(|entry| entry.term == self.term)
    }

    /// A node stands for election. Returns whether a majority lets it; then it is the only leader.
    pub(super) fn elect(&mut self, node: usize) -> bool {
        let place = |log: &Vec<Entry>| (log.last().map(|entry| entry.term), log.len());
        let own = place(&self.copies[node]);
        let votes = self.copies.iter().filter(|log| place(log) <= own).count();
        let elected = votes * 2 > self.copies.len();
        if elected {
            self.take_office(node);
        }
        elected
    }

    /// As Raft does it, which sees no clock then.
    fn take_office(&mut self, node: usize) {
        (self.leader, self.term) = (node, self.term.next());
        let last = self.last_timestamp(node);
        self.append(Content::Nothing, WallTime(last.0 + 1));
    }

    /// How many entries a node has in common with the leader.
    fn agreed(&self, node: usize) -> usize {
        let pairs = self.copies[node].iter().zip(&self.copies[self.leader]);
        // A leader of one term writes one entry at an index.
        pairs.take_while(|(one, other)| one.term == other.term).count()
    }
}
