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
    Exhausted(usize),
    /// The step limit was reached. Holds the transaction that the search could not get past.
    Stopped(usize),
}

/// Searches for a valid serial order. `graph` must be acyclic, and `effort` multiplies the step limits.
pub(crate) fn search(accesses: &Accesses<'_>, graph: &Graph, effort: u32) -> SearchResult {
    let first = match SearchPass::new(accesses, graph, Backtracking::Backjump).run(effort) {
        SearchResult::Exhausted(furthest) | SearchResult::Stopped(furthest) => furthest,
        order @ SearchResult::OrderFound(_) => return order,
    };
    let later =
        |second| std::cmp::max_by_key(first, second, |&it| accesses.history.records[it].end);
    match SearchPass::new(accesses, graph, Backtracking::Chronological).run(effort) {
        SearchResult::Stopped(second) => SearchResult::Stopped(later(second)),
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
    schedule: SerialOrder<'a>,
    candidate_finder: CandidateFinder,
    /// The choices that led to `schedule`.
    decisions: Vec<Decision>,
    /// The fingerprints of the partial orders from which the search has backtracked.
    dead_ends: Set<u128>,
    /// The search's best progress: the longest prefix of `txns_by_end` that it has managed to order.
    best_progress: usize,
    /// For each key, the value of `best_progress` when the key last blocked the search. Backjumping targets the keys
    /// whose entry equals the current `best_progress`.
    stuck_at: Vec<Option<usize>>,
}

/// A choice of the search that can be undone.
struct Decision {
    schedule_len: usize,
    /// The position in `txns_by_end` of the first transaction that is not yet in the order.
    first_unplaced: usize,
    /// The index of the next candidate transaction to try, if any. The candidates are recomputed when backtracking.
    next_candidate: Option<usize>,
}

impl<'a> SearchPass<'a> {
    fn new(accesses: &'a Accesses<'a>, graph: &'a Graph, backtracking: Backtracking) -> Self {
        let schedule = SerialOrder::new(accesses, graph);
        Self {
            backtracking,
            candidate_finder: CandidateFinder::new(&schedule),
            schedule,
            decisions: Vec::new(),
            dead_ends: Set::default(),
            best_progress: 0,
            stuck_at: vec![None; accesses.history.keys.len()],
        }
    }

    fn run(mut self, effort: u32) -> SearchResult {
        let (accesses, graph) = (self.schedule.accesses, self.schedule.graph);
        let stalled_max = STALLED_STEPS_MAX.saturating_mul(effort.into());
        let access_budget =
            (STEPS_PER_ACCESS * accesses.all.len() as u64).saturating_mul(effort.into());
        let steps_max = stalled_max.saturating_add(access_budget);
        let (mut due, mut choice, mut steps_to_furthest) = (0, 0, 0);
        loop {
            let is_placed = &self.schedule.is_placed;
            due += accesses.txns_by_end[due..].iter().take_while(|&&it| is_placed[it]).count();
            let Some(&transaction) = accesses.txns_by_end.get(due) else {
                self.schedule.placed_nodes.retain(|&node| !graph.is_junction(node));
                return SearchResult::OrderFound(self.schedule.placed_nodes);
            };
            let steps = self.work_steps();
            if due > self.best_progress {
                (self.best_progress, steps_to_furthest) = (due, steps);
            }
            if steps >= steps_max || steps - steps_to_furthest >= stalled_max {
                return SearchResult::Stopped(accesses.txns_by_end[self.best_progress]);
            }
            let list = self.candidate_finder.find_candidates(&self.schedule, transaction);
            let is_dead = self.dead_ends.contains(&self.schedule.fingerprint);
            if let Some(&chosen) = list.get(choice).filter(|_| !is_dead) {
                let next_candidate = Some(choice + 1).filter(|&next| next < list.len());
                self.decisions.push(Decision {
                    schedule_len: self.schedule.placed_nodes.len(),
                    first_unplaced: due,
                    next_candidate,
                });
                self.schedule.place_transaction(chosen);
                choice = 0;
            } else if let Some(resumed) = self.backtrack() {
                (due, choice) = resumed;
            } else {
                return SearchResult::Exhausted(accesses.txns_by_end[self.best_progress]);
            }
        }
    }

    /// Undoes choices until one has an alternative. Returns that choice's `first_unplaced`, and the alternative.
    fn backtrack(&mut self) -> Option<(usize, usize)> {
        let now = Some(self.best_progress);
        for &key in &self.candidate_finder.blocking_keys {
            self.stuck_at[key] = now;
        }
        loop {
            self.dead_ends.insert(self.schedule.fingerprint);
            let Decision { schedule_len, first_unplaced, next_candidate } = self.decisions.pop()?;
            let chosen =
                self.schedule.accesses.of_transaction(self.schedule.placed_nodes[schedule_len]);
            self.schedule.truncate(schedule_len);
            let is_suspect = chosen.iter().any(|it| self.stuck_at[it.key] == now);
            if is_suspect {
                // Mark all of this transaction's keys as blocking, as an earlier choice on any of them may have forced
                // this one.
                for access in chosen {
                    self.stuck_at[access.key] = now;
                }
            }
            if let Some(next_candidate) = next_candidate
                && (is_suspect || self.backtracking == Backtracking::Chronological)
            {
                return Some((first_unplaced, next_candidate));
            }
        }
    }

    fn work_steps(&self) -> u64 {
        self.schedule.work_steps
            + self.candidate_finder.work_steps
            + STEPS_PER_DEAD_END * self.dead_ends.len() as u64
    }
}

/// The maximum number of steps without progress, which take about a second.
const STALLED_STEPS_MAX: u64 = 50_000_000;

/// The step budget per access, which keeps the search linear in the history's size.
const STEPS_PER_ACCESS: u64 = 1_000;

/// The steps charged for each remembered dead end, so that the step limit also bounds memory.
const STEPS_PER_DEAD_END: u64 = 50;
