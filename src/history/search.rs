//! The linearizability search: whether any order of a key's commands explains their answers.
//!
//! Log positions are ignored. For each key, it runs Wing and Gong's search, as Lowe improved it: linearize one command
//! after another of those that may come next (no other was over before they began), undo when none of them fits, and
//! never look twice at the same commands done with the same value. Further pruning:
//!
//! - a read or a refusal that fits is taken at once: whatever order there is, it may as well come first
//!   (not so a put of what is there already: it may be what brings that back later);
//! - a state from which no [later read](super::prefix_constraint) can follow is abandoned;
//! - writes of unknown outcome are put only where an answer [needs](super::dependent_writes) them;
//! - what leads to a value that is read next is tried first, writes of unknown outcome otherwise last, and two
//!   states that differ only in them are compared: one that used up no more can do all that the other can.
//!
//! The set of commands done is remembered by a 128-bit XOR of random numbers, so collisions are negligible. The search
//! is bounded: a key at which it gives up is *unfinished*, which counts as failure.
//!
//! Sources: Wing and Gong, "Testing and Verifying Concurrent Objects", 1993; Lowe, "Testing for
//! Linearizability", 2017; Horn and Kroening, "Faster Linearizability Checking via P-compositionality",
//! 2015.

use std::rc::Rc;

use sunstar_base::Time;
use sunstar_base::collections::{ColdSort, Map};

use super::check_report::{CheckReport, format_value};
use super::dependent_writes::{UnknownReadModifyWrites, answer_matches, masks_earlier_writes};
use super::keys::RecordsByKey;
use super::prefix_constraint::PrefixConstraint;
use super::record::{Answer, Operation, Record, Status};
use super::specification::{ExpectedResult, KeyEffect};
use super::unknown_writes::{
    ExecutedWriteCounts, UnknownWrites, is_blind_write, uses_no_more_writes,
};

/// Steps of the search for one key before it gives up.
pub const SEARCH_STEPS_MAX: u64 = 5_000_000;

/// Searches for a linearization of every key, with at most `steps_max` steps per key.
pub fn search_for_linearization(keys: &RecordsByKey<'_>, steps_max: u64) -> CheckReport {
    let mut finding = CheckReport::new("search");
    for (key, records) in keys.iter() {
        let mut search = LinearizationSearch::new(records, steps_max);
        match search.run() {
            SearchResult::Linearizable => finding.checked += search.answered_commands.len() as u64,
            SearchResult::StepLimitReached => {
                finding.undecided_answers += search.answered_commands.len() as u64;
                finding.unfinished_keys.push(key.to_vec());
            }
            SearchResult::NotLinearizable => {
                let (text, records) = search.deepest_dead_end.explain(&search);
                finding.add_contradiction(text, records);
            }
        }
    }
    finding
}

enum SearchResult {
    Linearizable,
    NotLinearizable,
    /// The linearizability search reached its step limit without a result.
    StepLimitReached,
}

/// A candidate for the next command in the linearization.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CandidateCommand {
    /// An answered command, by its index in `LinearizationSearch::answered_commands`.
    Answered(usize),
    /// A write of unknown outcome, by the index of its set of identical writes.
    UnknownWrite(usize),
}

/// A linearized command on the backtracking stack.
struct SearchFrame {
    chosen_command: CandidateCommand,
    previous_value_id: ValueId,
    /// The candidates to try on backtracking, last first.
    alternatives: Vec<CandidateCommand>,
}

type ValueId = usize;

struct LinearizationSearch<'a> {
    /// The answered commands, by the time they began.
    answered_commands: Vec<&'a Record>,
    unknown_writes: UnknownWrites<'a>,
    prefix_constraint: PrefixConstraint<'a>,
    /// The answered commands that are not linearized yet.
    unlinearized: UnlinearizedList,
    /// A hash of the set of commands linearized so far: the XOR of their `command_hashes`.
    linearized_hash: u128,
    /// A random hash for each command that got a reply, from which `linearized_hash` is computed.
    command_hashes: Vec<u128>,
    /// For each set of identical writes with unknown outcome: how many the order being tried assumes to have run.
    used_write_counts: ExecutedWriteCounts,
    key_value_id: ValueId,
    value_interner: ValueInterner,
    stack: Vec<SearchFrame>,
    /// The search states already explored, keyed by the hash of the linearized commands and the key's value. Each lists
    /// the writes of unknown outcome used to reach it.
    visited: Map<(u128, ValueId), Vec<ExecutedWriteCounts>>,
    /// The longest partial linearization so far that could not be extended, kept for the error report.
    deepest_dead_end: DeepestDeadEnd,
    steps_left: u64,
}

impl<'a> LinearizationSearch<'a> {
    fn new(records: &[&'a Record], steps_max: u64) -> Self {
        let mut answered_commands: Vec<&Record> =
            records.iter().copied().filter(|record| record.answer().is_some()).collect();
        answered_commands.cold_sort_by_key(|record| record.invoked);
        let unknown_writes = UnknownWrites::from_records(records);
        let mut random = fastrand::Rng::with_seed(answered_commands.len() as u64);
        Self {
            unlinearized: UnlinearizedList::new(answered_commands.len()),
            linearized_hash: 0,
            command_hashes: answered_commands.iter().map(|_| random.u128(..)).collect(),
            used_write_counts: unknown_writes.zero_executed_counts(),
            key_value_id: ValueInterner::ABSENT,
            value_interner: ValueInterner::new(),
            stack: Vec::new(),
            visited: Map::default(),
            deepest_dead_end: DeepestDeadEnd::default(),
            steps_left: steps_max,
            prefix_constraint: PrefixConstraint::from_records(records),
            answered_commands,
            unknown_writes,
        }
    }

    fn run(&mut self) -> SearchResult {
        while self.unlinearized.count > 0 {
            let Some(left) = self.steps_left.checked_sub(1) else {
                return SearchResult::StepLimitReached;
            };
            self.steps_left = left;
            let mut picks = self.candidates();
            match picks.pop() {
                Some(pick) => self.push_command(pick, picks),
                None => {
                    if !self.backtrack() {
                        return SearchResult::NotLinearizable;
                    }
                }
            }
        }
        SearchResult::Linearizable
    }

    /// Returns the commands that may be linearized next, the most promising last; none if the state was seen before.
    fn candidates(&mut self) -> Vec<CandidateCommand> {
        let held = self.value_interner.get(self.key_value_id);
        let mut picks = Vec::new();
        // Collect the commands that could be next, but may need writes of unknown outcome before them.
        let mut unexplained: Vec<&Record> = Vec::new();
        if !self.prefix_constraint.allows_value(held) {
            return picks;
        }
        let before_open = self.value_before_unknown_writes();
        let mut earliest_end = Time(u64::MAX);
        let mut next = self.unlinearized.first();
        while let Some(at) = next {
            let record = self.answered_commands[at];
            if record.invoked > earliest_end {
                break;
            }
            earliest_end = earliest_end.min(record.completed);
            next = self.unlinearized.next_after(at);
            let answer = answer_of(record);
            let fits_now = answer_matches(record, answer, held);
            if fits_now && (record.operation.is_read() || answer.status != Status::Done) {
                return vec![CandidateCommand::Answered(at)];
            }
            let hides = masks_earlier_writes(&record.operation);
            let fitted = before_open.is_some_and(|before| answer_matches(record, answer, before));
            if fits_now && !(hides && fitted) {
                picks.push(CandidateCommand::Answered(at));
            }
            if !(hides && (fitted || fits_now)) {
                unexplained.push(record);
            }
        }
        picks.reverse();
        self.add_unknown_writes(&mut picks, &unexplained, earliest_end);
        let wanted: Vec<&[u8]> =
            unexplained.iter().filter_map(|record| answer_of(record).value.as_deref()).collect();
        if picks.len() > 1 && !wanted.is_empty() {
            let leads_there = |pick: &CandidateCommand| {
                let change = ExpectedResult::compute(self.operation(*pick), held).change;
                wanted.iter().any(|wanted| write_yields_value_prefix(&change, held, wanted))
            };
            picks.sort_by_cached_key(leads_there);
        }
        if picks.is_empty() {
            let linearized = self.answered_commands.len() - self.unlinearized.count;
            self.deepest_dead_end.record_if_deeper(linearized, self.key_value_id, &self.stack);
        } else if (picks.len() > 1 || !self.unknown_writes.is_empty()) && self.visit_is_repeat() {
            picks.clear();
        }
        picks
    }

    /// Adds the writes with an unknown outcome that, if they took effect, could explain a reply in `unexplained`. They
    /// go to the front of `picks`, so that the search tries them last.
    fn add_unknown_writes(
        &self,
        picks: &mut Vec<CandidateCommand>,
        unexplained: &[&Record],
        until: Time,
    ) {
        if self.unknown_writes.is_empty() || unexplained.is_empty() {
            return;
        }
        let held = self.value_interner.get(self.key_value_id);
        let after_open = self.value_before_unknown_writes().is_some();
        let candidates =
            || self.unknown_writes.distinct_candidate_writes(&self.used_write_counts, until);
        let dependent = UnknownReadModifyWrites::new(candidates().map(|(_, it)| it));
        for (class, operation) in candidates() {
            let change = ExpectedResult::compute(operation, held).change;
            if after_open && is_blind_write(operation) || !change.alters_value(held) {
                continue;
            }
            let mut after = held.map(<[u8]>::to_vec);
            change.apply(&mut after);
            let leads_to = |record: &&Record| {
                dependent.may_explain_answer(record, answer_of(record), after.as_deref())
            };
            if unexplained.iter().any(leads_to) {
                picks.insert(0, CandidateCommand::UnknownWrite(class));
            }
        }
    }

    /// If the last linearized commands are writes of unknown outcome, returns the value that the key had before them.
    #[expect(clippy::option_option, reason = "an absent key is a state too")]
    fn value_before_unknown_writes(&self) -> Option<Option<&[u8]>> {
        let newest = self.stack.iter().rev();
        let unknown =
            newest.take_while(|it| matches!(it.chosen_command, CandidateCommand::UnknownWrite(_)));
        unknown.last().map(|first| self.value_interner.get(first.previous_value_id))
    }

    /// Whether the search was in this state before, with no more unknown-outcome writes used up. If not, records it.
    fn visit_is_repeat(&mut self) -> bool {
        let seen = self.visited.entry((self.linearized_hash, self.key_value_id)).or_default();
        if seen.iter().any(|used| uses_no_more_writes(used, &self.used_write_counts)) {
            return true;
        }
        seen.push(self.used_write_counts.clone());
        false
    }

    fn operation(&self, pick: CandidateCommand) -> &'a Operation {
        match pick {
            CandidateCommand::Answered(at) => &self.answered_commands[at].operation,
            CandidateCommand::UnknownWrite(class) => self.unknown_writes.operation(class),
        }
    }

    fn push_command(
        &mut self,
        chosen_command: CandidateCommand,
        alternatives: Vec<CandidateCommand>,
    ) {
        let previous_value_id = self.key_value_id;
        match chosen_command {
            CandidateCommand::Answered(at) => {
                self.unlinearized.remove(at);
                self.linearized_hash ^= self.command_hashes[at];
            }
            CandidateCommand::UnknownWrite(class) => self.used_write_counts[class] += 1,
        }
        let operation = self.operation(chosen_command);
        self.key_value_id = self.value_interner.value_after_operation(previous_value_id, operation);
        self.stack.push(SearchFrame { chosen_command, previous_value_id, alternatives });
    }

    /// Backtracks to the latest untried alternative and takes it. Returns `false` if there is none.
    fn backtrack(&mut self) -> bool {
        while let Some(SearchFrame { chosen_command, previous_value_id, mut alternatives }) =
            self.stack.pop()
        {
            match chosen_command {
                CandidateCommand::Answered(at) => {
                    self.unlinearized.restore(at);
                    self.linearized_hash ^= self.command_hashes[at];
                }
                CandidateCommand::UnknownWrite(class) => self.used_write_counts[class] -= 1,
            }
            self.key_value_id = previous_value_id;
            if let Some(other) = alternatives.pop() {
                self.push_command(other, alternatives);
                return true;
            }
        }
        false
    }
}

fn answer_of(record: &Record) -> &Answer {
    record.answer().expect("only answered ones are known")
}

/// Whether applying `change` to a key with the value `held` yields a prefix of the value `wanted`.
fn write_yields_value_prefix(change: &KeyEffect<'_>, held: Option<&[u8]>, wanted: &[u8]) -> bool {
    match change {
        KeyEffect::Keep | KeyEffect::Remove => false,
        KeyEffect::Set(value) => wanted.starts_with(value),
        KeyEffect::Append(tail) => {
            let rest = wanted.strip_prefix(held.unwrap_or_default());
            rest.is_some_and(|rest| rest.starts_with(tail))
        }
    }
}

/// The indexes of the commands not yet linearized, as a linked list whose removals can be undone in reverse order
/// (Knuth's dancing links).
struct UnlinearizedList {
    /// The list's links, stored at index + 1. Element 0 is the sentinel.
    next: Vec<usize>,
    previous: Vec<usize>,
    count: usize,
}

impl UnlinearizedList {
    fn new(count: usize) -> Self {
        let next = (1..=count).chain([0]).collect();
        let previous = [count].into_iter().chain(0..count).collect();
        Self { next, previous, count }
    }

    fn first(&self) -> Option<usize> {
        self.next[0].checked_sub(1)
    }

    fn next_after(&self, at: usize) -> Option<usize> {
        self.next[at + 1].checked_sub(1)
    }

    fn remove(&mut self, at: usize) {
        let (previous, next) = (self.previous[at + 1], self.next[at + 1]);
        self.next[previous] = next;
        self.previous[next] = previous;
        self.count -= 1;
    }

    fn restore(&mut self, at: usize) {
        let (previous, next) = (self.previous[at + 1], self.next[at + 1]);
        self.next[previous] = at + 1;
        self.previous[next] = at + 1;
        self.count += 1;
    }
}

struct ValueInterner {
    ids: Map<Rc<[u8]>, ValueId>,
    /// The values by ID. ID 0 is the absent value.
    by_id: Vec<Option<Rc<[u8]>>>,
    /// A buffer for computing the next value.
    scratch: Option<Vec<u8>>,
}

impl ValueInterner {
    const ABSENT: ValueId = 0;

    fn new() -> Self {
        Self { ids: Map::default(), by_id: vec![None], scratch: None }
    }

    fn get(&self, value: ValueId) -> Option<&[u8]> {
        self.by_id[value].as_deref()
    }

    /// Returns the value that results from applying `operation` to `before`.
    fn value_after_operation(&mut self, before: ValueId, operation: &Operation) -> ValueId {
        let held = self.by_id[before].clone();
        let change = ExpectedResult::compute(operation, held.as_deref()).change;
        if !change.alters_value(held.as_deref()) {
            return before;
        }
        self.scratch = held.map(|held| held.to_vec());
        change.apply(&mut self.scratch);
        let Some(value) = &self.scratch else { return Self::ABSENT };
        if let Some(&number) = self.ids.get(value.as_slice()) {
            return number;
        }
        let value: Rc<[u8]> = value.as_slice().into();
        self.by_id.push(Some(Rc::clone(&value)));
        let number = self.by_id.len() - 1;
        self.ids.insert(value, number);
        number
    }
}

/// The deepest state in which the search found no next command.
#[derive(Default)]
struct DeepestDeadEnd {
    /// How many commands with a reply had been linearized when the search got stuck.
    linearized_count: Option<usize>,
    value_id: ValueId,
    /// The linearized commands, in order.
    linearized: Vec<CandidateCommand>,
}

impl DeepestDeadEnd {
    fn record_if_deeper(&mut self, depth: usize, value_id: ValueId, stack: &[SearchFrame]) {
        if self.linearized_count.is_none_or(|deepest| depth > deepest) {
            let linearized = stack.iter().map(|choice| choice.chosen_command).collect();
            *self = Self { linearized_count: Some(depth), value_id, linearized };
        }
    }

    /// Describes where the search got stuck. Also returns the last linearized command and those that cannot follow it.
    fn explain<'a>(&self, search: &LinearizationSearch<'a>) -> (String, Vec<&'a Record>) {
        let mut undone = UnlinearizedList::new(search.answered_commands.len());
        let mut last = None;
        for pick in &self.linearized {
            if let CandidateCommand::Answered(at) = *pick {
                undone.remove(at);
                last = Some(search.answered_commands[at]);
            }
        }
        let mut records: Vec<&Record> = last.into_iter().collect();
        let mut earliest_end = Time(u64::MAX);
        let mut next = undone.first();
        while let Some(at) = next {
            let record = search.answered_commands[at];
            if record.invoked > earliest_end || records.len() > SHOWN_RECORDS_MAX {
                break;
            }
            earliest_end = earliest_end.min(record.completed);
            records.push(record);
            next = undone.next_after(at);
        }
        let text = format!(
            "there is no order: at best {} of {} answers fit, then the key holds {} and none of the commands \
             after the first below can come next:",
            self.linearized_count.unwrap_or_default(),
            search.answered_commands.len(),
            format_value(search.value_interner.get(self.value_id)),
        );
        (text, records)
    }
}

/// The most operations listed when the linearizability search fails, besides the last linearized one.
const SHOWN_RECORDS_MAX: usize = 6;
