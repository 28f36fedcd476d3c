//! The search for a serial order that obeys the graph: depth first, remembering dead ends.
//!
//! After a wrong choice, plain backtracking first tries all combinations of the unrelated choices that followed
//! it. So a first pass jumps back to a choice that changed a key on which it is stuck. That can miss an order,
//! and only the second pass, which skips nothing, can show that there is none. Either may need exponential
//! time, and stops when its steps are spent.

use sunstar_base::collections::Set;

use crate::accesses::Accesses;
use crate::candidates::CandidateFinder;
use crate::graph::Graph;
use crate::schedule::SerialOrder;

pub(crate) enum SearchResult {
    /// A valid order of all successful transactions, and of those with unknown outcome that it needs.
    OrderFound(Vec<usize>),
    /// No valid order exists. Holds the transaction that the search could not get past.
    NoValidOrder(usize),
    /// The step limit was reached. Holds the transaction that the search could not get past.
    StepLimitReached(usize),
}

/// Searches for a valid serial order. `graph` must be acyclic, and `effort` multiplies the step limits.
pub(crate) fn search(accesses: &Accesses<'_>, graph: &Graph, effort: u32) -> SearchResult {
    let first = match SearchPass::new(accesses, graph, Backtracking::Backjump).run(effort) {
        SearchResult::NoValidOrder(furthest) | SearchResult::StepLimitReached(furthest) => furthest,
        order @ SearchResult::OrderFound(_) => return order,
    };
    let later =
        |second| std::cmp::max_by_key(first, second, |&it| accesses.history.records[it].end);
    match SearchPass::new(accesses, graph, Backtracking::Chronological).run(effort) {
        SearchResult::StepLimitReached(second) => SearchResult::StepLimitReached(later(second)),
        result => result,
    }
}

/// The strategy for selecting which earlier decision the search changes after a dead end.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Backtracking {
    Backjump,
    Chronological,
}

struct SearchPass<'a> {
    backtracking: Backtracking,
    serial_order: SerialOrder<'a>,
    candidate_finder: CandidateFinder,
    /// The stack of backtracking points that led to the partial serial order in `serial_order`.
    backtrack_stack: Vec<BacktrackPoint>,
    /// The fingerprints of the partial orders from which the search has backtracked.
    dead_ends: Set<u128>,
    /// The search's best progress: the longest prefix of `txns_by_end` that it has managed to order.
    longest_prefix_len: usize,
    /// For each key, the search's best depth (`longest_prefix_len`) when the key last kept a transaction from being placed.
    /// When stuck, the search jumps back to choices about the keys that blocked it at its current best depth.
    blocked_depth_by_key: Vec<Option<usize>>,
}

/// A backtracking point, at which the search chose the next transaction of the serial order.
struct BacktrackPoint {
    placed_node_count: usize,
    /// The position in `txns_by_end` of the first transaction that is not yet in the order.
    first_unplaced_position: usize,
    /// The index of the next candidate transaction to try, if any. The candidates are recomputed when backtracking.
    next_candidate: Option<usize>,
}

impl<'a> SearchPass<'a> {
    fn new(accesses: &'a Accesses<'a>, graph: &'a Graph, backtracking: Backtracking) -> Self {
        let serial_order = SerialOrder::new(accesses, graph);
        Self {
            backtracking,
            candidate_finder: CandidateFinder::new(&serial_order),
            serial_order,
            backtrack_stack: Vec::new(),
            dead_ends: Set::default(),
            longest_prefix_len: 0,
            blocked_depth_by_key: vec![None; accesses.history.keys.len()],
        }
    }

    fn run(mut self, effort: u32) -> SearchResult {
        let (accesses, graph) = (self.serial_order.accesses, self.serial_order.graph);
        let stalled_max = STALLED_STEPS_MAX.saturating_mul(effort.into());
        let access_budget =
            (SEARCH_STEPS_PER_ACCESS * accesses.all.len() as u64).saturating_mul(effort.into());
        let steps_max = stalled_max.saturating_add(access_budget);
        let (mut due, mut choice, mut steps_to_furthest) = (0, 0, 0);
        loop {
            let is_placed = &self.serial_order.is_placed;
            due += accesses.txns_by_end[due..].iter().take_while(|&&it| is_placed[it]).count();
            let Some(&transaction) = accesses.txns_by_end.get(due) else {
                self.serial_order.placed_nodes.retain(|&node| !graph.is_auxiliary_node(node));
                return SearchResult::OrderFound(self.serial_order.placed_nodes);
            };
            let steps = self.search_steps_used();
            if due > self.longest_prefix_len {
                (self.longest_prefix_len, steps_to_furthest) = (due, steps);
            }
            if steps >= steps_max || steps - steps_to_furthest >= stalled_max {
                return SearchResult::StepLimitReached(
                    accesses.txns_by_end[self.longest_prefix_len],
                );
            }
            let list = self.candidate_finder.find_candidates(&self.serial_order, transaction);
            let is_dead = self.dead_ends.contains(&self.serial_order.search_state_hash);
            if let Some(&chosen) = list.get(choice).filter(|_| !is_dead) {
                let next_candidate = Some(choice + 1).filter(|&next| next < list.len());
                let placed_node_count = self.serial_order.placed_nodes.len();
                let point = BacktrackPoint {
                    placed_node_count,
                    first_unplaced_position: due,
                    next_candidate,
                };
                self.backtrack_stack.push(point);
                self.serial_order.place_transaction(chosen);
                choice = 0;
            } else if let Some(resumed) = self.backtrack() {
                (due, choice) = resumed;
            } else {
                return SearchResult::NoValidOrder(accesses.txns_by_end[self.longest_prefix_len]);
            }
        }
    }

    /// Backtracks to a decision with an untried candidate. Returns its `first_unplaced_position` and the candidate's index.
    fn backtrack(&mut self) -> Option<(usize, usize)> {
        let now = Some(self.longest_prefix_len);
        for &key in &self.candidate_finder.blocking_keys {
            self.blocked_depth_by_key[key] = now;
        }
        loop {
            self.dead_ends.insert(self.serial_order.search_state_hash);
            let BacktrackPoint { placed_node_count, first_unplaced_position, next_candidate } =
                self.backtrack_stack.pop()?;
            let placed = self.serial_order.placed_nodes[placed_node_count];
            let chosen = self.serial_order.accesses.of_transaction(placed);
            self.serial_order.truncate(placed_node_count);
            let is_suspect = chosen.iter().any(|it| self.blocked_depth_by_key[it.key] == now);
            if is_suspect {
                // This transaction may have caused the dead end. An earlier choice on any of its keys may in turn have
                // forced it, so make all its keys targets for backtracking.
                for access in chosen {
                    self.blocked_depth_by_key[access.key] = now;
                }
            }
            if let Some(next_candidate) = next_candidate
                && (is_suspect || self.backtracking == Backtracking::Chronological)
            {
                return Some((first_unplaced_position, next_candidate));
            }
        }
    }

    fn search_steps_used(&self) -> u64 {
        self.serial_order.search_steps_used
            + self.candidate_finder.search_steps_used
            + SEARCH_STEPS_PER_DEAD_END * self.dead_ends.len() as u64
    }
}

/// The number of steps without progress (about a second) after which the search for a serial order gives up.
const STALLED_STEPS_MAX: u64 = 50_000_000;

/// The search steps allowed per key access in the history, which keeps the search time linear.
const SEARCH_STEPS_PER_ACCESS: u64 = 1_000;

/// How many search steps it costs to remember one dead end. This makes the step limit bound memory use too.
const SEARCH_STEPS_PER_DEAD_END: u64 = 50;
