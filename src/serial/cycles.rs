//! Finds short cycles in the dependency graph.
//!
//! A cycle with fewer kinds of dependency violates a weaker isolation level, and so is more informative. The search
//! therefore adds one kind at a time, and reports each strongly connected component once, at the first kind that closes
//! a cycle in it.

use std::collections::VecDeque;

use crate::graph::{DependencyKind, Edge, Graph};

/// Returns a few dependency cycles, at least one if any exists. Each starts at a transaction, not a helper node.
pub(crate) fn find_cycles(graph: &Graph) -> Vec<Vec<Edge>> {
    use DependencyKind::{ReadWrite, RealTime, WriteRead, WriteWrite};
    let mut cycles = Vec::new();
    if strong_components(graph, RealTime).is_empty() {
        return cycles;
    }
    let mut is_explained = vec![false; graph.node_count];
    let visit_states = vec![VisitState::OutsideComponent; graph.node_count];
    let mut walk = CycleSearch { graph, visit_states, edges_followed: 0 };
    for last in [WriteWrite, WriteRead, ReadWrite, RealTime] {
        let mut components = strong_components(graph, last);
        components.retain(|nodes| !nodes.iter().any(|&node| is_explained[node]));
        components.sort_unstable();
        for nodes in components.iter().take(REPORTED_SCCS_MAX) {
            cycles.push(walk.short_cycle(nodes, last));
        }
        for node in components.into_iter().flatten() {
            is_explained[node] = true;
        }
    }
    cycles.sort_by_key(|cycle| cycle_length(graph, cycle));
    cycles
}

/// Returns the non-trivial strongly connected components, each sorted, using only dependency kinds up to `last`.
///
/// Source: Tarjan (1972). The stack is explicit because a path can be as long as the history.
fn strong_components(graph: &Graph, last: DependencyKind) -> Vec<Vec<usize>> {
    const UNVISITED: usize = 0;
    const ASSIGNED_TO_COMPONENT: usize = usize::MAX;
    // Tarjan's lowlink: for each node in `open`, the lowest 1-based position in `open` that it is known to reach.
    let mut lowest = vec![UNVISITED; graph.node_count];
    let (mut open, mut path, mut found) = (Vec::new(), Vec::new(), Vec::new());
    for root in 0..graph.node_count {
        let mut entered = (lowest[root] == UNVISITED).then_some(root);
        loop {
            if let Some(node) = entered.take() {
                open.push(node);
                lowest[node] = open.len();
                path.push((node, open.len(), graph.edges_from(node)));
            }
            let Some((node, position, edges)) = path.last_mut() else { break };
            match edges.split_first().filter(|(edge, _)| edge.dependency <= last) {
                // Descend to the unvisited node but keep the edge, to update this node's lowlink when the search returns.
                Some((edge, _)) if lowest[edge.to()] == UNVISITED => entered = Some(edge.to()),
                Some((edge, rest)) => {
                    lowest[*node] = lowest[*node].min(lowest[edge.to()]);
                    *edges = rest;
                }
                None => {
                    if lowest[*node] == *position {
                        let members = &mut open[*position - 1..];
                        for &member in members.iter() {
                            lowest[member] = ASSIGNED_TO_COMPONENT;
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

/// A breadth-first search for short cycles, in one strongly connected component at a time.
struct CycleSearch<'a> {
    graph: &'a Graph,
    /// Each graph node's state in the cycle search; reset to `OutsideComponent` after each strongly connected component.
    visit_states: Vec<VisitState<'a>>,
    edges_followed: usize,
}

#[derive(Clone, Copy)]
enum VisitState<'a> {
    OutsideComponent,
    Unreached,
    ReachedViaEdge(&'a Edge),
}

impl<'a> CycleSearch<'a> {
    /// Finds a short cycle in a component. Only the first few start nodes are tried, to avoid quadratic time.
    fn short_cycle(&mut self, nodes: &[usize], last: DependencyKind) -> Vec<Edge> {
        let graph = self.graph;
        for &node in nodes {
            self.visit_states[node] = VisitState::Unreached;
        }
        self.edges_followed = 0;
        let (mut best, mut best_length) = (None, usize::MAX);
        for &start in nodes.iter().filter(|&&node| !graph.is_auxiliary_node(node)) {
            if let Some(cycle) = self.cycle_through(start, last, best_length) {
                best_length = cycle_length(graph, &cycle);
                best = Some(cycle);
            }
            if best_length == 2
                || self.edges_followed
                    > SEARCH_STEPS_BASE + SEARCH_STEPS_PER_GRAPH_NODE * nodes.len()
            {
                break;
            }
        }
        for &node in nodes {
            self.visit_states[node] = VisitState::OutsideComponent;
        }
        best.expect("every node of a component is on a cycle, and junctions alone form none")
    }

    /// The shortest cycle through `start`, if it has fewer than `limit` transactions.
    fn cycle_through(
        &mut self,
        start: usize,
        last: DependencyKind,
        limit: usize,
    ) -> Option<Vec<Edge>> {
        let graph: &'a Graph = self.graph;
        let (mut queue, mut reached) = (VecDeque::from([(start, 0)]), Vec::new());
        while let Some((node, distance)) = queue.pop_front()
            && matches!(self.visit_states[start], VisitState::Unreached)
        {
            let distance = distance + usize::from(!graph.is_auxiliary_node(node));
            if distance >= limit {
                break;
            }
            for edge in graph.edges_from(node).iter().take_while(|it| it.dependency <= last) {
                self.edges_followed += 1;
                if matches!(self.visit_states[edge.to()], VisitState::Unreached) {
                    self.visit_states[edge.to()] = VisitState::ReachedViaEdge(edge);
                    reached.push(edge.to());
                    // A junction is a helper node and not a transaction, so it does not count toward the cycle's length.
                    if graph.is_auxiliary_node(edge.to()) {
                        queue.push_front((edge.to(), distance));
                    } else {
                        queue.push_back((edge.to(), distance));
                    }
                }
            }
        }
        let (mut cycle, mut node) = (Vec::new(), start);
        while let VisitState::ReachedViaEdge(edge) =
            std::mem::replace(&mut self.visit_states[node], VisitState::Unreached)
        {
            cycle.push(*edge);
            node = edge.from();
        }
        for node in reached {
            self.visit_states[node] = VisitState::Unreached;
        }
        cycle.reverse();
        (!cycle.is_empty()).then_some(cycle)
    }
}

/// The number of transactions on a cycle.
fn cycle_length(graph: &Graph, cycle: &[Edge]) -> usize {
    cycle.iter().filter(|edge| !graph.is_auxiliary_node(edge.from())).count()
}

/// The maximum number of strongly connected components for which a cycle is reported, per kind of dependency.
const REPORTED_SCCS_MAX: usize = 100;

/// The work limit for finding a shorter cycle in a strongly connected component: a base, plus steps per node.
const SEARCH_STEPS_BASE: usize = 100_000;
const SEARCH_STEPS_PER_GRAPH_NODE: usize = 20;
