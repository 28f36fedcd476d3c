//! The search for a serial order that obeys the graph: depth first, remembering dead ends.
//!
//! After a wrong choice, plain backtracking first tries all combinations of the unrelated choices that followed
//! it. So a first pass jumps back to a choice that changed a key on which it is stuck. That can miss an order,
//! and only the second pass, which skips nothing, can show that there is none. Either may need exponential
//! time, and stops when its steps are spent.

use sunstar_base::collections::Set;

use crate::accesses::Accesses;
use crate::choices::Choices;
use crate::graph::Graph;
use crate::schedule::Schedule;

pub(crate) enum Ending {
    /// All transactions that are ok, and those of unknown outcome that they need.
    Order(Vec<usize>),
    /// No order exists. None that was tried included this transaction and all that ended before it.
    Exhausted(usize),
    /// The steps are spent. No order so far included this transaction and all that ended before it.
    Stopped(usize),
}

/// `graph` has no cycle. `effort` multiplies the limits.
pub(crate) fn search(accesses: &Accesses<'_>, graph: &Graph, effort: u32) -> Ending {
    let first = match Pass::new(accesses, graph, Retreat::ToSuspect).run(effort) {
        Ending::Exhausted(furthest) | Ending::Stopped(furthest) => furthest,
        order @ Ending::Order(_) => return order,
    };
    let later =
        |second| std::cmp::max_by_key(first, second, |&it| accesses.history.records[it].end);
    match Pass::new(accesses, graph, Retreat::ToLast).run(effort) {
        Ending::Stopped(second) => Ending::Stopped(later(second)),
        ending => ending,
    }
}

/// Which choice is changed after a dead end.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Retreat {
    ToSuspect,
    ToLast,
}

struct Pass<'a> {
    retreat: Retreat,
    schedule: Schedule<'a>,
    choices: Choices,
    /// The choices that led to `schedule`.
    decisions: Vec<Decision>,
    /// The fingerprints of the schedules that were given up.
    dead_ends: Set<u128>,
    /// The highest position in `by_end` that a due transaction has had.
    furthest: usize,
    /// By key: `furthest` when a dead end last had an obstacle on it. While that is so, the key is a suspect.
    stuck_at: Vec<Option<usize>>,
}

/// A choice that can be taken back.
struct Decision {
    /// The length of the schedule before it.
    length: usize,
    /// The position of the due transaction in `by_end`.
    due: usize,
    /// The position of the next choice in the list, if there is one. The list is computed again.
    alternative: Option<usize>,
}

impl<'a> Pass<'a> {
    fn new(accesses: &'a Accesses<'a>, graph: &'a Graph, retreat: Retreat) -> Self {
        let schedule = Schedule::new(accesses, graph);
        Self {
            retreat,
            choices: Choices::new(&schedule),
            schedule,
            decisions: Vec::new(),
            dead_ends: Set::default(),
            furthest: 0,
            stuck_at: vec![None; accesses.history.keys.len()],
        }
    }

    fn run(mut self, effort: u32) -> Ending {
        let (accesses, graph) = (self.schedule.accesses, self.schedule.graph);
        let stalled_max = STALLED_STEPS_MAX.saturating_mul(effort.into());
        let earned = (STEPS_PER_ACCESS * accesses.all.len() as u64).saturating_mul(effort.into());
        let steps_max = stalled_max.saturating_add(earned);
        let (mut due, mut choice, mut steps_to_furthest) = (0, 0, 0);
        loop {
            let is_placed = &self.schedule.is_placed;
            due += accesses.by_end[due..].iter().take_while(|&&it| is_placed[it]).count();
            let Some(&transaction) = accesses.by_end.get(due) else {
                self.schedule.placed.retain(|&node| !graph.is_junction(node));
                return Ending::Order(self.schedule.placed);
            };
            let steps = self.steps();
            if due > self.furthest {
                (self.furthest, steps_to_furthest) = (due, steps);
            }
            if steps >= steps_max || steps - steps_to_furthest >= stalled_max {
                return Ending::Stopped(accesses.by_end[self.furthest]);
            }
            let list = self.choices.list(&self.schedule, transaction);
            let is_dead = self.dead_ends.contains(&self.schedule.fingerprint);
            if let Some(&chosen) = list.get(choice).filter(|_| !is_dead) {
                let alternative = Some(choice + 1).filter(|&next| next < list.len());
                self.decisions.push(Decision {
                    length: self.schedule.placed.len(),
                    due,
                    alternative,
                });
                self.schedule.place(chosen);
                choice = 0;
            } else if let Some(resumed) = self.back_up() {
                (due, choice) = resumed;
            } else {
                return Ending::Exhausted(accesses.by_end[self.furthest]);
            }
        }
    }

    /// Takes choices back until one has an alternative. Returns its `due`, and that alternative.
    fn back_up(&mut self) -> Option<(usize, usize)> {
        let now = Some(self.furthest);
        for &key in &self.choices.obstructed {
            self.stuck_at[key] = now;
        }
        loop {
            self.dead_ends.insert(self.schedule.fingerprint);
            let Decision { length, due, alternative } = self.decisions.pop()?;
            let chosen = self.schedule.accesses.of_transaction(self.schedule.placed[length]);
            self.schedule.truncate(length);
            let is_suspect = chosen.iter().any(|it| self.stuck_at[it.key] == now);
            if is_suspect {
                // Perhaps this choice was forced by an earlier one on its other keys.
                for access in chosen {
                    self.stuck_at[access.key] = now;
                }
            }
            if let Some(alternative) = alternative
                && (is_suspect || self.retreat == Retreat::ToLast)
            {
                return Some((due, alternative));
            }
        }
    }

    fn steps(&self) -> u64 {
        self.schedule.steps + self.choices.steps + STEPS_PER_DEAD_END * self.dead_ends.len() as u64
    }
}

/// Steps without getting further, at most: about a second.
const STALLED_STEPS_MAX: u64 = 50_000_000;

/// Keeps the whole search linear in the history.
const STEPS_PER_ACCESS: u64 = 1_000;

/// A dead end costs memory, which this bounds too.
const STEPS_PER_DEAD_END: u64 = 50;
