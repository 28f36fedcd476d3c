//! Which transaction must precede which.
//!
//! The first nodes are the transactions. The others are *junctions*: where each of m transactions precedes
//! each of n, a junction between them needs m + n edges instead of m × n.

use crate::accesses::Accesses;
use crate::history::narrow;

/// Why an edge exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Dependency {
    /// The edge leaves a junction. The one that entered it says why.
    Onward,
    /// Both wrote the key, in this order.
    WriteWrite,
    /// The second saw the first one's write.
    WriteRead,
    /// The first did not see the second one's write.
    ReadWrite,
    /// The first ended before the second began.
    RealTime,
}

/// How it is known that one write to a register came before another, where no transaction saw both.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Evidence {
    /// `ended` wrote or read the earlier value, and ended before `began`, which wrote or read the later one.
    Time { ended: usize, began: usize },
    /// `reader` read the later value, and read another key from the earlier value's writer.
    Snapshot { reader: usize },
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Edge {
    from: u32,
    to: u32,
    /// Means nothing for real time.
    key: u32,
    /// An index into the graph's evidence, or beyond it.
    evidence: u32,
    pub(crate) dependency: Dependency,
}

impl Edge {
    pub(crate) const fn from(&self) -> usize {
        self.from as usize
    }

    pub(crate) const fn to(&self) -> usize {
        self.to as usize
    }

    pub(crate) const fn key(&self) -> usize {
        self.key as usize
    }
}

/// A graph that still takes edges.
pub(crate) struct Builder {
    transactions: usize,
    nodes: usize,
    edges: Vec<Edge>,
    evidence: Vec<Evidence>,
}

impl Builder {
    pub(crate) const fn new(transactions: usize) -> Self {
        Self { transactions, nodes: transactions, edges: Vec::new(), evidence: Vec::new() }
    }

    pub(crate) const fn junction(&mut self) -> usize {
        self.nodes += 1;
        self.nodes - 1
    }

    pub(crate) fn add(&mut self, from: usize, to: usize, dependency: Dependency, key: usize) {
        assert_ne!(from, to, "{dependency:?} on key {key}");
        let (from, to, key) = (narrow(from), narrow(to), narrow(key));
        self.edges.push(Edge { from, to, key, evidence: u32::MAX, dependency });
    }

    /// Attaches `evidence` to the edge that was added last.
    pub(crate) fn justify(&mut self, evidence: Evidence) {
        self.edges.last_mut().expect("an edge was added").evidence = narrow(self.evidence.len());
        self.evidence.push(evidence);
    }

    /// Adds real time as a chain of junctions: a transaction follows the junction before its start, and
    /// precedes the one after its end. Equal times order nothing, because a clock may be coarse.
    pub(crate) fn add_real_time(&mut self, accesses: &Accesses<'_>) {
        let records = &accesses.history.records;
        let (mut running, mut moment) = (accesses.by_end.as_slice(), None);
        for &transaction in &accesses.by_start {
            let start = records[transaction].start;
            let count = running.iter().take_while(|&&it| records[it].end < start).count();
            if count > 0 {
                let next = self.junction();
                if let Some(previous) = moment.replace(next) {
                    self.add(previous, next, Dependency::Onward, 0);
                }
                for &ended in &running[..count] {
                    self.add(ended, next, Dependency::RealTime, 0);
                }
                running = &running[count..];
            }
            if let Some(moment) = moment {
                self.add(moment, transaction, Dependency::Onward, 0);
            }
        }
    }

    pub(crate) fn finish(mut self) -> Graph {
        // Of two edges between the same transactions, a report shows the first: the plainer dependency.
        self.edges.sort_unstable_by_key(|edge| (edge.from, edge.dependency, edge.to, edge.key));
        let out_firsts = firsts(self.nodes, self.edges.iter().map(Edge::from));
        let in_firsts = firsts(self.nodes, self.edges.iter().map(Edge::to));
        let (mut sources, mut free) = (vec![0; self.edges.len()], in_firsts.clone());
        for edge in &self.edges {
            sources[free[edge.to()] as usize] = edge.from;
            free[edge.to()] += 1;
        }
        let Self { transactions, nodes, edges, evidence } = self;
        Graph { transactions, nodes, edges, out_firsts, sources, in_firsts, evidence }
    }
}

/// A finished graph.
pub(crate) struct Graph {
    transactions: usize,
    pub(crate) nodes: usize,
    /// Sorted by source. Those of node n begin at `out_firsts[n]`.
    edges: Vec<Edge>,
    out_firsts: Vec<u32>,
    /// The sources of all edges, sorted by target. Those of node n begin at `in_firsts[n]`.
    sources: Vec<u32>,
    in_firsts: Vec<u32>,
    evidence: Vec<Evidence>,
}

impl Graph {
    pub(crate) const fn is_junction(&self, node: usize) -> bool {
        node >= self.transactions
    }

    pub(crate) fn edges_from(&self, node: usize) -> &[Edge] {
        &self.edges[self.out_firsts[node] as usize..self.out_firsts[node + 1] as usize]
    }

    pub(crate) fn predecessors(&self, node: usize) -> &[u32] {
        &self.sources[self.in_firsts[node] as usize..self.in_firsts[node + 1] as usize]
    }

    pub(crate) fn evidence(&self, edge: &Edge) -> Option<Evidence> {
        self.evidence.get(edge.evidence as usize).copied()
    }
}

/// For each node and one more, how many of `ends` are smaller.
fn firsts(nodes: usize, ends: impl Iterator<Item = usize>) -> Vec<u32> {
    let mut firsts = vec![0; nodes + 1];
    for node in ends {
        firsts[node + 1] += 1;
    }
    for node in 0..nodes {
        firsts[node + 1] += firsts[node];
    }
    firsts
}
