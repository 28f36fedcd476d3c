//! Tracks the possible states of a key while it is unknown which of its unanswered writes have run.
//!
//! A *world* is one possible state: a value, and the unanswered writes used to reach it. Each answer, in log order,
//! keeps the worlds that match it, directly or after more such writes. A world is dropped if another has the same value
//! and used no more writes.

use sunstar_base::Time;

use super::growth::PrefixConstraint;
use super::open::{ExecutedCounts, UnknownWrites, dominates, is_blind_write};
use super::record::{Answer, Operation, Record, Status};
use super::specification::Execution;

/// One possible state of a key: its value, and the writes of unknown outcome used to reach it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct State {
    pub(super) value: Option<Vec<u8>>,
    counts: ExecutedCounts,
}

#[derive(Clone, Debug)]
pub(super) enum PossibleStates {
    /// The key is in one of these states.
    Known(Vec<State>),
    /// There were too many states to track. The key may have any value until an answer reveals it.
    TooMany,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AnswerCheck {
    /// At least one possible state matches the answer.
    Consistent,
    /// No possible state matches the answer.
    Contradicts,
    /// The possible states are not known.
    Undecided,
}

/// The maximum number of possible states tracked per key.
const STATES_MAX: usize = 128;

/// The maximum number of states explored for one answer.
const EXPLORED_STATES_MAX: usize = 4_000;

impl PossibleStates {
    /// Returns the initial state, in which the key is absent.
    pub(super) fn new(open: &UnknownWrites<'_>) -> Self {
        Self::Known(vec![State { value: None, counts: open.zero_counts() }])
    }

    /// Checks the next answer, and updates the states. Only writes of unknown outcome invoked by `until` can precede
    /// it. `None` means that no command fits between this one and the previous one.
    pub(super) fn step(
        &mut self,
        open: &UnknownWrites<'_>,
        growth: PrefixConstraint<'_>,
        until: Option<Time>,
        record: &Record,
        answer: &Answer,
    ) -> AnswerCheck {
        let Self::Known(worlds) = self else {
            if let Some(value) = implied_value(&record.operation, answer) {
                *self = Self::Known(vec![State { value, counts: open.zero_counts() }]);
            }
            return AnswerCheck::Undecided;
        };
        let next = match until.filter(|_| !open.is_empty()) {
            None => Some(matching_states(worlds, record, answer)),
            Some(until) => explore_states(worlds, open, growth, until, record, answer),
        };
        let Some(next) = next else {
            *self = Self::TooMany;
            return self.step(open, growth, until, record, answer);
        };
        if next.is_empty() {
            return AnswerCheck::Contradicts;
        }
        *worlds = next;
        AnswerCheck::Consistent
    }
}

/// Returns the states that match the answer, with its command applied.
fn matching_states(worlds: &mut Vec<State>, record: &Record, answer: &Answer) -> Vec<State> {
    let fits = |world: &mut State| world.try_apply(record, answer);
    if worlds.len() == 1 && !state_matches(&worlds[0], record, answer) {
        // If the only possible state does not match, leave it in `worlds` for the error report.
        return Vec::new();
    }
    let mut worlds = if worlds.len() == 1 { std::mem::take(worlds) } else { worlds.clone() };
    worlds.retain_mut(fits);
    remove_dominated(worlds)
}

fn state_matches(world: &State, record: &Record, answer: &Answer) -> bool {
    let held = world.value.as_deref();
    Execution::compute(&record.operation, held).matches(&record.operation, held, answer)
}

impl State {
    /// Applies the command if it yields `answer` in this state, and returns whether it does.
    fn try_apply(&mut self, record: &Record, answer: &Answer) -> bool {
        let execution = Execution::compute(&record.operation, self.value.as_deref());
        let agrees = execution.matches(&record.operation, self.value.as_deref(), answer);
        if agrees {
            execution.change.apply(&mut self.value);
        }
        agrees
    }

    /// Returns this state after one more write of unknown outcome, or `None` if the write changes nothing.
    fn after_write(&self, class: usize, operation: &Operation) -> Option<Self> {
        let change = Execution::compute(operation, self.value.as_deref()).change;
        if !change.alters_value(self.value.as_deref()) {
            return None;
        }
        let mut world = self.clone();
        change.apply(&mut world.value);
        world.counts[class] += 1;
        Some(world)
    }
}

/// Returns the states that match the answer, directly or after writes of unknown outcome. `None` if too many.
fn explore_states(
    worlds: &[State],
    open: &UnknownWrites<'_>,
    growth: PrefixConstraint<'_>,
    until: Time,
    record: &Record,
    answer: &Answer,
) -> Option<Vec<State>> {
    let is_determined = implied_value(&record.operation, answer).is_some();
    let target = ValueConstraint::for_answer(record, answer, open);
    let mut next = Vec::new();
    let mut budget = EXPLORED_STATES_MAX;
    // This stack holds the states to explore, each with whether it comes directly from `worlds`.
    let mut waiting: Vec<(State, bool)> =
        worlds.iter().map(|world| (world.clone(), true)).collect();
    while let Some((world, is_first)) = waiting.pop() {
        budget = budget.checked_sub(1)?;
        let mut taken = world.clone();
        let agrees = taken.try_apply(record, answer) && growth.allows_value(taken.value.as_deref());
        if agrees {
            next.push(taken);
        }
        if agrees && is_determined {
            // The answer fixes the key's value, so applying more writes of unknown outcome cannot yield a better state.
            continue;
        }
        for (class, operation) in open.available_classes(&world.counts, until) {
            if !is_first && is_blind_write(operation) {
                // A blind write would hide the preceding unknown write, which makes that one pointless.
                continue;
            }
            if let Some(further) = world.after_write(class, operation)
                && target.is_reachable_from(further.value.as_deref())
                && growth.allows_value(further.value.as_deref())
            {
                waiting.push((further, false));
            }
        }
    }
    let next = remove_dominated(next);
    (next.len() <= STATES_MAX).then_some(next)
}

/// The value or length that an answer requires. It prunes states from which appends cannot reach it.
enum ValueConstraint<'a> {
    Value(&'a [u8]),
    Length(usize),
    Any,
}

impl<'a> ValueConstraint<'a> {
    fn for_answer(record: &'a Record, answer: &'a Answer, open: &UnknownWrites<'_>) -> Self {
        if open.has_read_modify_write() || answer.status != Status::Done {
            return Self::Any;
        }
        match &record.operation {
            Operation::Get => answer.value.as_deref().map_or(Self::Any, Self::Value),
            Operation::CompareAndSet { expected: Some(expected), .. }
            | Operation::Compare { expected: Some(expected) } => Self::Value(expected),
            Operation::Append { value } => {
                let length = usize::try_from(answer.number).unwrap_or(0);
                Self::Length(length.saturating_sub(value.len()))
            }
            _ => Self::Any,
        }
    }

    /// Whether appending to `held` can satisfy the constraint.
    fn is_reachable_from(&self, held: Option<&[u8]>) -> bool {
        let held = held.unwrap_or_default();
        match self {
            Self::Any => true,
            Self::Length(length) => held.len() <= *length,
            Self::Value(value) => value.starts_with(held),
        }
    }
}

/// Returns the key's value after the command, if the answer alone determines it.
#[expect(clippy::option_option, reason = "an absent key is known too")]
fn implied_value(operation: &Operation, answer: &Answer) -> Option<Option<Vec<u8>>> {
    match (operation, answer.status) {
        (Operation::Get, Status::Done) => Some(answer.value.clone()),
        (Operation::Compare { expected }, Status::Done) => Some(expected.clone()),
        (Operation::Get | Operation::Delete, Status::NotFound)
        | (Operation::Delete, Status::Done) => Some(None),
        (Operation::Put { value } | Operation::CompareAndSet { value, .. }, Status::Done) => {
            Some(Some(value.clone()))
        }
        (Operation::Increment { .. }, Status::Done) => {
            Some(Some(answer.number.to_string().into_bytes()))
        }
        _ => None,
    }
}

/// Removes each state for which another has the same value and used no more writes.
fn remove_dominated(mut worlds: Vec<State>) -> Vec<State> {
    if worlds.len() < 2 {
        return worlds;
    }
    worlds.sort_unstable();
    worlds.dedup();
    let mut kept: Vec<State> = Vec::new();
    for world in worlds {
        let rivals = kept.iter().rev().take_while(|rival| rival.value == world.value);
        if !rivals.into_iter().any(|rival| dominates(&rival.counts, &world.counts)) {
            kept.push(world);
        }
    }
    kept
}
