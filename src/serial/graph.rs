//! The dependency graph between transactions.
//!
//! The first nodes are the transactions. The others are *junctions*: where each of m transactions precedes
//! each of n, a junction between them needs m + n edges instead of m × n.

use crate::accesses::Accesses;
use crate::history::to_u32;

/// The kind of ordering constraint that an edge between two transactions represents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DependencyKind {
    /// The second half of a dependency routed through an auxiliary node. The edge into that node has the actual kind.
    FromAuxiliaryNode,
    /// The source transaction wrote the key before the target did.
    WriteWrite,
    /// The target transaction read the source's write.
    WriteRead,
    /// The source transaction did not see the target's write (an anti-dependency).
    ReadWrite,
    /// The source transaction ended before the target began.
    RealTime,
}

/// How the checker knows which of two writes to a key came first, when no transaction saw both values.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WriteOrderEvidence {
    /// A transaction that wrote or read the earlier value ended before one that wrote or read the later value began.
    RealTime { earlier_txn: usize, later_txn: usize },
    /// Transaction `reader` saw write B, and also what A's transaction wrote to another key. So A came before B.
    ConsistentRead { reader: usize },
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Edge {
    from: u32,
    to: u32,
    /// The key that causes the dependency; unused for real-time edges.
    key: u32,
    /// An index into the graph's `evidence`, or `u32::MAX` if there is none.
    order_evidence_index: u32,
    pub(crate) dependency: DependencyKind,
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

pub(crate) struct GraphBuilder {
    txn_count: usize,
    node_count: usize,
    edges: Vec<Edge>,
    write_order_evidence: Vec<WriteOrderEvidence>,
}

impl GraphBuilder {
    pub(crate) const fn new(txn_count: usize) -> Self {
        let write_order_evidence = Vec::new();
        Self { txn_count, node_count: txn_count, edges: Vec::new(), write_order_evidence }
    }

    pub(crate) const fn add_auxiliary_node(&mut self) -> usize {
        self.node_count += 1;
        self.node_count - 1
    }

    pub(crate) fn add_edge(
        &mut self,
        from: usize,
        to: usize,
        dependency: DependencyKind,
        key: usize,
    ) {
        assert_ne!(from, to, "{dependency:?} on key {key}");
        let (from, to, key) = (to_u32(from), to_u32(to), to_u32(key));
        self.edges.push(Edge { from, to, key, order_evidence_index: u32::MAX, dependency });
    }

    pub(crate) fn attach_evidence(&mut self, evidence: WriteOrderEvidence) {
        self.edges.last_mut().expect("an edge was added").order_evidence_index =
            to_u32(self.write_order_evidence.len());
        self.write_order_evidence.push(evidence);
    }

    /// Orders each transaction after those that ended before it began, through a chain of auxiliary nodes that stand
    /// for points in time. Equal timestamps imply no order, because a clock may be coarse.
    pub(crate) fn add_real_time_edges(&mut self, accesses: &Accesses<'_>) {
        let records = &accesses.history.records;
        let (mut running, mut time_node) = (accesses.txns_by_end.as_slice(), None);
        for &transaction in &accesses.txns_by_start {
            let start = records[transaction].start;
            let count = running.iter().take_while(|&&it| records[it].end < start).count();
            if count > 0 {
                let next = self.add_auxiliary_node();
                if let Some(previous) = time_node.replace(next) {
                    self.add_edge(previous, next, DependencyKind::FromAuxiliaryNode, 0);
                }
                for &ended in &running[..count] {
                    self.add_edge(ended, next, DependencyKind::RealTime, 0);
                }
                running = &running[count..];
            }
            if let Some(time_node) = time_node {
                self.add_edge(time_node, transaction, DependencyKind::FromAuxiliaryNode, 0);
            }
        }
    }

    pub(crate) fn finish(mut self) -> Graph {
        // Sort the simpler dependency first, because a report shows the first edge between two transactions.
        self.edges.sort_unstable_by_key(|edge| (edge.from, edge.dependency, edge.to, edge.key));
        let out_edge_offsets =
            edge_offsets_by_node(self.node_count, self.edges.iter().map(Edge::from));
        let in_edge_offsets =
            edge_offsets_by_node(self.node_count, self.edges.iter().map(Edge::to));
        let (mut edge_sources, mut free) = (vec![0; self.edges.len()], in_edge_offsets.clone());
        for edge in &self.edges {
            edge_sources[free[edge.to()] as usize] = edge.from;
            free[edge.to()] += 1;
        }
        Graph {
            txn_count: self.txn_count,
            node_count: self.node_count,
            edges: self.edges,
            out_edge_offsets,
            edge_sources,
            in_edge_offsets,
            write_order_evidence: self.write_order_evidence,
        }
    }
}

pub(crate) struct Graph {
    txn_count: usize,
    pub(crate) node_count: usize,
    /// All edges, sorted by source. Those of node n begin at `out_edge_offsets[n]`.
    edges: Vec<Edge>,
    out_edge_offsets: Vec<u32>,
    /// The sources of all edges, sorted by target. Those of node n begin at `in_edge_offsets[n]`.
    edge_sources: Vec<u32>,
    in_edge_offsets: Vec<u32>,
    write_order_evidence: Vec<WriteOrderEvidence>,
}

impl Graph {
    pub(crate) const fn is_auxiliary_node(&self, node: usize) -> bool {
        node >= self.txn_count
    }

    pub(crate) fn edges_from(&self, node: usize) -> &[Edge] {
        &self.edges[self.out_edge_offsets[node] as usize..self.out_edge_offsets[node + 1] as usize]
    }

    pub(crate) fn predecessors(&self, node: usize) -> &[u32] {
        let offsets = &self.in_edge_offsets;
        &self.edge_sources[offsets[node] as usize..offsets[node + 1] as usize]
    }

    pub(crate) fn write_order_evidence(&self, edge: &Edge) -> Option<WriteOrderEvidence> {
        self.write_order_evidence.get(edge.order_evidence_index as usize).copied()
    }
}

/// Returns where each node's edges start in an array grouped by node, then the total. `ends`: each edge's node.
fn edge_offsets_by_node(nodes: usize, ends: impl Iterator<Item = usize>) -> Vec<u32> {
    let mut firsts = vec![0; nodes + 1];
    for node in ends {
        firsts[node + 1] += 1;
    }
    for node in 0..nodes {
        firsts[node + 1] += firsts[node];
    }
    firsts
}
