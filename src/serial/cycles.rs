//! Short cycles in the graph.
//!
//! A cycle of fewer kinds of dependency breaks a weaker isolation level, and so says more. The kinds are
//! therefore admitted one by one, and each strongly connected component is explained once, at the first
//! kind that closes a cycle in it.

use std::collections::VecDeque;

use crate::graph::{Dependency, Edge, Graph};

/// Returns a few cycles, and none only if the graph has none. Each begins at a transaction.
pub(crate) fn find(graph: &Graph) -> Vec<Vec<Edge>> {
    use Dependency::{ReadWrite, RealTime, WriteRead, WriteWrite};
    let mut cycles = Vec::new();
    if components(graph, RealTime).is_empty() {
        return cycles;
    }
    let mut is_explained = vec![false; graph.nodes];
    let mut walk = CycleSearch { graph, marks: vec![Mark::Outside; graph.nodes], steps: 0 };
    for last in [WriteWrite, WriteRead, ReadWrite, RealTime] {
        let mut components = components(graph, last);
        components.retain(|nodes| !nodes.iter().any(|&node| is_explained[node]));
        components.sort_unstable();
        for nodes in components.iter().take(COMPONENTS_MAX) {
            cycles.push(walk.short_cycle(nodes, last));
        }
        for node in components.into_iter().flatten() {
            is_explained[node] = true;
        }
    }
    cycles.sort_by_key(|cycle| length(graph, cycle));
    cycles
}

/// The strongly connected components of several nodes, each sorted, by the dependencies up to `last`.
///
/// Source: Tarjan (1972). The stack is explicit because a path can be as long as the history.
fn components(graph: &Graph, last: Dependency) -> Vec<Vec<usize>> {
    const NEW: usize = 0;
    const DONE: usize = usize::MAX;
    // Tarjan's lowlink: for each node in `open`, the lowest 1-based position in `open` that it is known to reach.
    let mut lowest = vec![NEW; graph.nodes];
    let (mut open, mut path, mut found) = (Vec::new(), Vec::new(), Vec::new());
    for root in 0..graph.nodes {
        let mut entered = (lowest[root] == NEW).then_some(root);
        loop {
            if let Some(node) = entered.take() {
                open.push(node);
                lowest[node] = open.len();
                path.push((node, open.len(), graph.edges_from(node)));
            }
            let Some((node, position, edges)) = path.last_mut() else { break };
            match edges.split_first().filter(|(edge, _)| edge.dependency <= last) {
                // Do not consume the edge, because it is examined again after the child returns.
                Some((edge, _)) if lowest[edge.to()] == NEW => entered = Some(edge.to()),
                Some((edge, rest)) => {
                    lowest[*node] = lowest[*node].min(lowest[edge.to()]);
                    *edges = rest;
                }
                None => {
                    if lowest[*node] == *position {
                        let members = &mut open[*position - 1..];
                        for &member in members.iter() {
                            lowest[member] = DONE;
                        }
                        if members.len() > 1 {
                            members.sort_unstable();
                            found.push(members.to_vec());
                        }
                        open.truncate(*position - 1);
                    }
                    path.pop();
                }
            }
        }
    }
    found
}

/// Breadth-first searches within one component at a time.
struct CycleSearch<'a> {
    graph: &'a Graph,
    /// The search state of each node. All are `Outside` between two components.
    marks: Vec<Mark<'a>>,
    /// Edges followed in this component.
    steps: usize,
}

#[derive(Clone, Copy)]
enum Mark<'a> {
    Outside,
    Unreached,
    ReachedBy(&'a Edge),
}

impl<'a> CycleSearch<'a> {
    /// The shortest cycle through any of the first transactions of a component. Trying all could be quadratic.
    fn short_cycle(&mut self, nodes: &[usize], last: Dependency) -> Vec<Edge> {
        let graph = self.graph;
        for &node in nodes {
            self.marks[node] = Mark::Unreached;
        }
        self.steps = 0;
        let (mut best, mut best_length) = (None, usize::MAX);
        for &start in nodes.iter().filter(|&&node| !graph.is_junction(node)) {
            if let Some(cycle) = self.cycle_through(start, last, best_length) {
                best_length = length(graph, &cycle);
                best = Some(cycle);
            }
            if best_length == 2 || self.steps > STEPS_MIN + STEPS_PER_NODE * nodes.len() {
                break;
            }
        }
        for &node in nodes {
            self.marks[node] = Mark::Outside;
        }
        best.expect("every node of a component is on a cycle, and junctions alone form none")
    }

    /// The shortest cycle through `start`, if it has fewer than `limit` transactions.
    fn cycle_through(&mut self, start: usize, last: Dependency, limit: usize) -> Option<Vec<Edge>> {
        let graph: &'a Graph = self.graph;
        let (mut queue, mut reached) = (VecDeque::from([(start, 0)]), Vec::new());
        while let Some((node, distance)) = queue.pop_front()
            && matches!(self.marks[start], Mark::Unreached)
        {
            let distance = distance + usize::from(!graph.is_junction(node));
            if distance >= limit {
                break;
            }
            for edge in graph.edges_from(node).iter().take_while(|it| it.dependency <= last) {
                self.steps += 1;
                if matches!(self.marks[edge.to()], Mark::Unreached) {
                    self.marks[edge.to()] = Mark::ReachedBy(edge);
                    reached.push(edge.to());
                    // An auxiliary junction node does not count towards the cycle's length.
                    if graph.is_junction(edge.to()) {
                        queue.push_front((edge.to(), distance));
                    } else {
                        queue.push_back((edge.to(), distance));
                    }
                }
            }
        }
        let (mut cycle, mut node) = (Vec::new(), start);
        while let Mark::ReachedBy(edge) = std::mem::replace(&mut self.marks[node], Mark::Unreached)
        {
            cycle.push(*edge);
            node = edge.from();
        }
        for node in reached {
            self.marks[node] = Mark::Unreached;
        }
        cycle.reverse();
        (!cycle.is_empty()).then_some(cycle)
    }
}

/// The number of transactions on a cycle.
fn length(graph: &Graph, cycle: &[Edge]) -> usize {
    cycle.iter().filter(|edge| !graph.is_junction(edge.from())).count()
}

/// The maximum number of components that are explained for each kind of dependency.
const COMPONENTS_MAX: usize = 100;

/// The step budget for finding a shorter cycle in one component: a base amount, plus an amount per node.
const STEPS_MIN: usize = 100_000;
const STEPS_PER_NODE: usize = 20;
