//! The replay check: compares the answers with the specification, in the order of their log positions (places).
//!
//! Commands on different keys are independent, so each key is replayed by itself: its answered commands by place, O(n
//! log n) for the sorting.
//!
//! If every write of a key was answered, the replay is exact: the answers are those of the specification in that order,
//! or the finding names the first that is not. Together with the order check it then is linearizability.
//!
//! A write of unknown outcome has no place. It ran at most once, after the commands that had completed when it started.
//! The replay keeps all [states](super::possible_states) that the answers leave possible, so that it never blames an
//! answer that some choice of open writes explains, and does blame what none explains: a write of unknown outcome seen
//! twice, or seen before it began.
//!
//! The check has limits. When a key has more possible states than are kept (many open writes, none of which shows), the
//! replay forgets what it knew of that key until an answer says what it holds; answers in between are counted as not
//! decided, and an open write used before may be used again. It also trusts the places, which the order check verifies.
//! It skips keys with unknown places, and keys that moved between groups, whose places have no common order. The
//! [search](super::search) uses neither places nor possible states.

use std::fmt::Write as _;

use sunstar_base::Time;
use sunstar_base::collections::ColdSort;

use super::check_report::{CheckReport, format_value};
use super::keys::RecordsByKey;
use super::order::LogOrderKey;
use super::possible_states::{AnswerConsistency, PossibleStates};
use super::prefix_constraint::PrefixConstraint;
use super::record::{Answer, Record};
use super::specification::ExpectedResult;
use super::unknown_writes::UnknownWrites;

/// Checks each key's answers by replaying its commands in log order.
pub fn check_replay(keys: &RecordsByKey<'_>) -> CheckReport {
    let mut finding = CheckReport::new("replay");
    for (_, records) in keys.iter() {
        replay_key(records, &mut finding);
    }
    finding
}

fn replay_key(records: &[&Record], finding: &mut CheckReport) {
    let answered = sorted_by_log_position(records);
    let mut places = answered.iter().map(|answered| answered.answer.place);
    if let Some(first) = places.next()
        && (!first.is_known() || places.any(|place| place.group != first.group))
    {
        finding.undecided_answers += answered.len() as u64;
        return;
    }
    let unknown = UnknownWrites::from_records(records);
    let prefix = PrefixConstraint::from_records(records);
    let earliest_end = earliest_end_times(&answered);
    let mut states = PossibleStates::new(&unknown);
    let mut last: Option<&AnsweredCommand<'_>> = None;
    for (this, until) in answered.iter().zip(earliest_end) {
        let is_next = last.is_some_and(|last| last.order_key.is_adjacent_to(this.order_key));
        match states.step(&unknown, prefix, (!is_next).then_some(until), this.record, this.answer) {
            AnswerConsistency::Consistent => finding.checked += 1,
            AnswerConsistency::Undecided => finding.undecided_answers += 1,
            AnswerConsistency::Contradicts => {
                let text = explain_contradiction(&states, unknown.count(), this);
                let last = last.map(|last| last.record);
                finding.add_contradiction(text, last.into_iter().chain([this.record]));
                return;
            }
        }
        last = Some(this);
    }
}

struct AnsweredCommand<'a> {
    order_key: LogOrderKey,
    record: &'a Record,
    answer: &'a Answer,
}

fn sorted_by_log_position<'a>(records: &[&'a Record]) -> Vec<AnsweredCommand<'a>> {
    let answered = |&record: &&'a Record| {
        let answer = record.answer()?;
        let order_key = LogOrderKey::new(record, answer.place);
        Some(AnsweredCommand { order_key, record, answer })
    };
    let mut answered: Vec<AnsweredCommand<'_>> = records.iter().filter_map(answered).collect();
    answered.cold_sort_by_key(|answered| answered.order_key);
    answered
}

/// Returns, for each command, the earliest completion time of it and all commands after it in the log. A write that
/// started after that time cannot precede the command.
fn earliest_end_times(answered: &[AnsweredCommand<'_>]) -> Vec<Time> {
    let mut ends: Vec<Time> = answered.iter().map(|it| it.record.completed).collect();
    for at in (1..ends.len()).rev() {
        ends[at - 1] = ends[at - 1].min(ends[at]);
    }
    ends
}

fn explain_contradiction(
    states: &PossibleStates,
    open_count: usize,
    this: &AnsweredCommand<'_>,
) -> String {
    let PossibleStates::Known(states) = states else {
        unreachable!("what is lost contradicts nothing")
    };
    let held = states[0].value.as_deref();
    let should = ExpectedResult::compute(&this.record.operation, held);
    let mut text = format!(
        "the last command finds {} behind the one before it and should have said {}",
        format_value(held),
        should.status.name()
    );
    if should.number != 0 {
        write!(text, " {}", should.number).expect("memory");
    }
    if open_count > 0 {
        let also = "; nor do the writes of unknown outcome explain it, of which there are";
        write!(text, "{also} {open_count}").expect("memory");
    }
    text + ":"
}
