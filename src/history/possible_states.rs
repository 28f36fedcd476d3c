//! Tracks the possible states of a key while it is unknown which of its unanswered writes have run.
//!
//! A state is a value, and the unanswered writes used to reach it. Each answer, in log order, keeps the states that
//! match it, directly or after more such writes. A state is dropped if another has the same value and used no more
//! writes.

use sunstar_base::Time;

use super::prefix_constraint::PrefixConstraint;
use super::record::Operation::{self, Append, Compare, CompareAndSet, Delete, Get, Increment, Put};
use super::record::{Answer, Record, Status};
use super::specification::ExpectedResult;
use super::unknown_writes::{
    ExecutedWriteCounts, UnknownWrites, is_blind_write, uses_no_more_writes,
};

/// One possible state of a key: its value, and the writes of unknown outcome used to reach it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyState {
    pub(super) value: Option<Vec<u8>>,
    write_counts: ExecutedWriteCounts,
}

#[derive(Clone, Debug)]
pub(super) enum PossibleStates {
    /// The key is in one of these states.
    Known(Vec<KeyState>),
    /// There were too many states to track. The key may have any value until an answer reveals it.
    TooMany,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AnswerConsistency {
    /// The command's reply is consistent with at least one possible state of the key.
    Consistent,
    /// No possible state matches the answer.
    Contradicts,
    /// The reply cannot be checked, because the key has too many possible states to track.
    Undecided,
}

/// The maximum number of possible states tracked per key.
const STATES_MAX: usize = 128;

/// The maximum number of candidate key states explored to explain one reply.
const EXPLORED_STATES_MAX: usize = 4_000;

impl PossibleStates {
    /// Returns the initial state, in which the key is absent.
    pub(super) fn new(unknown: &UnknownWrites<'_>) -> Self {
        Self::Known(vec![KeyState { value: None, write_counts: unknown.zero_executed_counts() }])
    }

    /// Checks a command's reply against the key's possible states, and updates them. Unanswered writes sent by the time
    /// `until` may have run just before this command. With `None`, nothing can have run since the previous one.
    pub(super) fn step(
        &mut self,
        unknown: &UnknownWrites<'_>,
        prefix: PrefixConstraint<'_>,
        until: Option<Time>,
        record: &Record,
        answer: &Answer,
    ) -> AnswerConsistency {
        let Self::Known(states) = self else {
            if let Some(value) = implied_value(&record.operation, answer) {
                let write_counts = unknown.zero_executed_counts();
                *self = Self::Known(vec![KeyState { value, write_counts }]);
            }
            return AnswerConsistency::Undecided;
        };
        let next = match until.filter(|_| !unknown.is_empty()) {
            None => Some(successor_states(states, record, answer)),
            Some(until) => explore_states(states, unknown, prefix, until, record, answer),
        };
        let Some(next) = next else {
            *self = Self::TooMany;
            return self.step(unknown, prefix, until, record, answer);
        };
        if next.is_empty() {
            return AnswerConsistency::Contradicts;
        }
        *states = next;
        AnswerConsistency::Consistent
    }
}

/// Applies the command to each possible key state that could produce `answer`, and returns the results.
fn successor_states(states: &mut Vec<KeyState>, record: &Record, answer: &Answer) -> Vec<KeyState> {
    let fits = |state: &mut KeyState| state.try_apply(record, answer);
    if states.len() == 1 && !state_matches(&states[0], record, answer) {
        // If the only possible state does not match, leave it in `states` for the error report.
        return Vec::new();
    }
    let mut states = if states.len() == 1 { std::mem::take(states) } else { states.clone() };
    states.retain_mut(fits);
    remove_dominated(states)
}

fn state_matches(state: &KeyState, record: &Record, answer: &Answer) -> bool {
    let held = state.value.as_deref();
    ExpectedResult::compute(&record.operation, held).matches(&record.operation, held, answer)
}

impl KeyState {
    /// Applies the command if it yields `answer` in this state, and returns whether it does.
    fn try_apply(&mut self, record: &Record, answer: &Answer) -> bool {
        let execution = ExpectedResult::compute(&record.operation, self.value.as_deref());
        let agrees = execution.matches(&record.operation, self.value.as_deref(), answer);
        if agrees {
            execution.change.apply(&mut self.value);
        }
        agrees
    }

    /// Returns this state after one more write of unknown outcome, or `None` if the write changes nothing.
    fn after_write(&self, class: usize, operation: &Operation) -> Option<Self> {
        let change = ExpectedResult::compute(operation, self.value.as_deref()).change;
        if !change.alters_value(self.value.as_deref()) {
            return None;
        }
        let mut state = self.clone();
        change.apply(&mut state.value);
        state.write_counts[class] += 1;
        Some(state)
    }
}

/// Returns the key's possible states that explain `answer`, if any writes of unknown outcome may have run first.
/// Returns `None` if there are too many states to track.
fn explore_states(
    states: &[KeyState],
    unknown: &UnknownWrites<'_>,
    prefix: PrefixConstraint<'_>,
    until: Time,
    record: &Record,
    answer: &Answer,
) -> Option<Vec<KeyState>> {
    let is_determined = implied_value(&record.operation, answer).is_some();
    let target = ValueConstraint::implied_by_answer(record, answer, unknown);
    let mut next = Vec::new();
    let mut budget = EXPLORED_STATES_MAX;
    // This stack holds the states to explore, each with whether it is one of the initial `states`.
    let mut waiting: Vec<(KeyState, bool)> =
        states.iter().map(|state| (state.clone(), true)).collect();
    while let Some((state, is_first)) = waiting.pop() {
        budget = budget.checked_sub(1)?;
        let mut taken = state.clone();
        let agrees = taken.try_apply(record, answer) && prefix.allows_value(taken.value.as_deref());
        if agrees {
            next.push(taken);
        }
        if agrees && is_determined {
            // The reply determines the key's value, so there is no need to try more writes of unknown outcome.
            continue;
        }
        for (class, operation) in unknown.distinct_candidate_writes(&state.write_counts, until) {
            if !is_first && is_blind_write(operation) {
                // A blind overwrite erases the writes tried before it, so it only needs to be tried as the first write.
                continue;
            }
            if let Some(further) = state.after_write(class, operation)
                && target.is_reachable_from(further.value.as_deref())
                && prefix.allows_value(further.value.as_deref())
            {
                waiting.push((further, false));
            }
        }
    }
    let next = remove_dominated(next);
    (next.len() <= STATES_MAX).then_some(next)
}

/// The value or length that a key must have had to produce a reply. Used to prune states from which appends cannot
/// reach it.
enum ValueConstraint<'a> {
    Value(&'a [u8]),
    Length(usize),
    Any,
}

impl<'a> ValueConstraint<'a> {
    fn implied_by_answer(
        record: &'a Record,
        answer: &'a Answer,
        unknown: &UnknownWrites<'_>,
    ) -> Self {
        if unknown.has_read_modify_write() || answer.status != Status::Done {
            return Self::Any;
        }
        match &record.operation {
            Get => answer.value.as_deref().map_or(Self::Any, Self::Value),
            CompareAndSet { expected: Some(expected), .. }
            | Compare { expected: Some(expected) } => Self::Value(expected),
            Append { value } => {
                let length = usize::try_from(answer.number).unwrap_or(0);
                Self::Length(length.saturating_sub(value.len()))
            }
            _ => Self::Any,
        }
    }

    /// Whether appends can turn the key's value `held` into one with the required contents or length.
    fn is_reachable_from(&self, held: Option<&[u8]>) -> bool {
        let held = held.unwrap_or_default();
        match self {
            Self::Any => true,
            Self::Length(length) => held.len() <= *length,
            Self::Value(value) => value.starts_with(held),
        }
    }
}

/// Returns the key's value after the command, if the operation and its reply are enough to determine it.
#[expect(clippy::option_option, reason = "an absent key is known too")]
fn implied_value(operation: &Operation, answer: &Answer) -> Option<Option<Vec<u8>>> {
    match (operation, answer.status) {
        (Get, Status::Done) => Some(answer.value.clone()),
        (Compare { expected }, Status::Done) => Some(expected.clone()),
        (Get | Delete, Status::NotFound) | (Delete, Status::Done) => Some(None),
        (Put { value } | CompareAndSet { value, .. }, Status::Done) => Some(Some(value.clone())),
        (Increment { .. }, Status::Done) => Some(Some(answer.number.to_string().into_bytes())),
        _ => None,
    }
}

/// Drops each redundant key state: another has the same value and used no more writes of unknown outcome.
fn remove_dominated(mut states: Vec<KeyState>) -> Vec<KeyState> {
    if states.len() < 2 {
        return states;
    }
    states.sort_unstable();
    states.dedup();
    let mut kept: Vec<KeyState> = Vec::new();
    for state in states {
        let mut rivals = kept.iter().rev().take_while(|other| other.value == state.value);
        if !rivals.any(|other| uses_no_more_writes(&other.write_counts, &state.write_counts)) {
            kept.push(state);
        }
    }
    kept
}
