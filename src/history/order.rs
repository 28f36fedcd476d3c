//! The order check: whether the log positions (places) in the answers form a valid order of all commands.
//!
//! Each group executes its commands one after another and says so: a write was the `position`th command
//! of entry `index`, a read saw every write up to `index`. A read that has a session went through the log, and counts as a
//! write here. Whatever the values were,
//!
//! - no two writes have one place, no two writes of a session one sequence;
//! - a command that completed before another of its group started precedes it, except for reads at the same index.
//!
//! A key may have places in several groups, since slots move; groups have no order between them, so each group is
//! checked separately. Answers without a place are skipped.
//!
//! Real-time order is checked for the whole group, not only within keys: O(n log n), one sweep over the commands as
//! they begin, with the latest place of those that were over by then.
//!
//! Source: Herlihy and Wing, "Linearizability: A Correctness Condition for Concurrent Objects", section 2,
//! of which this checks that the order of places extends the order of time.

use sunstar_base::collections::{ColdSort, Map};
use sunstar_base::{GroupId, Sequence, SessionId, Time};

use super::check_report::CheckReport;
use super::keys::RecordsByKey;
use super::record::{Place, Record};

/// A command's sort key within its group: the log index, then the position in the entry. Unlogged reads sort last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogOrderKey {
    index: u64,
    position_in_entry: u64,
}

/// The position given to a read that bypassed the log. It sorts after all commands of the log entry that it saw.
const UNLOGGED_READ_POSITION: u64 = u64::MAX;

impl LogOrderKey {
    pub(super) fn new(record: &Record, place: Place) -> Self {
        let is_beside_log = record.operation.is_read() && record.session.0 == 0;
        let position_in_entry =
            if is_beside_log { UNLOGGED_READ_POSITION } else { u64::from(place.position) };
        Self { index: place.index.0, position_in_entry }
    }

    /// Whether no other command can be ordered between `self` and `next`.
    pub(super) fn is_adjacent_to(self, next: Self) -> bool {
        self.index == next.index
            && next.position_in_entry.saturating_sub(self.position_in_entry) <= 1
    }
}

/// Checks that the log positions of all answers are unique and consistent with real time.
pub fn check_order(keys: &RecordsByKey<'_>) -> CheckReport {
    let mut finding = CheckReport::new("order");
    let mut groups: Vec<(GroupId, Vec<CommandWithSortKeys<'_>>)> = Vec::new();
    let mut position_of: Map<GroupId, usize> = Map::default();
    for (_, records) in keys.iter() {
        for &record in records {
            let Some(answer) = record.answer() else { continue };
            let group = answer.place.group;
            if !answer.place.is_known() {
                finding.undecided_answers += 1;
                continue;
            }
            finding.checked += 1;
            let position = *position_of.entry(group).or_insert_with(|| {
                groups.push((group, Vec::new()));
                groups.len() - 1
            });
            groups[position].1.push(CommandWithSortKeys::new(record, answer.place));
        }
    }
    groups.cold_sort_by_key(|&(group, _)| group);
    for (_, mut commands) in groups {
        check_unique_positions(&mut commands, &mut finding);
        check_unique_sequences(&commands, &mut finding);
        check_real_time_order(&mut commands, &mut finding);
    }
    finding
}

/// An answered command with copies of its sort keys, which avoid cache misses on the record.
#[derive(Clone, Copy)]
struct CommandWithSortKeys<'a> {
    order_key: LogOrderKey,
    invoked_at: Time,
    completed_at: Time,
    record: &'a Record,
}

impl<'a> CommandWithSortKeys<'a> {
    fn new(record: &'a Record, place: Place) -> Self {
        let order_key = LogOrderKey::new(record, place);
        Self { order_key, invoked_at: record.invoked, completed_at: record.completed, record }
    }
}

fn check_unique_positions(commands: &mut [CommandWithSortKeys<'_>], finding: &mut CheckReport) {
    commands.cold_sort_by_key(|command| (command.order_key, command.invoked_at));
    for pair in commands.windows(2) {
        if pair[0].order_key == pair[1].order_key
            && pair[0].order_key.position_in_entry != UNLOGGED_READ_POSITION
        {
            finding.add_contradiction("two writes in one place:", [pair[0].record, pair[1].record]);
        }
    }
}

fn check_unique_sequences(commands: &[CommandWithSortKeys<'_>], finding: &mut CheckReport) {
    let in_session = commands.iter().filter(|command| command.record.session.0 != 0);
    let mut identities: Vec<(SessionId, Sequence, Time, &Record)> = in_session
        .map(|&CommandWithSortKeys { invoked_at, record, .. }| {
            (record.session, record.sequence, invoked_at, record)
        })
        .collect();
    identities
        .cold_sort_by_key(|&(session, sequence, invoked_at, _)| (session, sequence, invoked_at));
    for pair in identities.windows(2) {
        if (pair[0].0, pair[0].1) == (pair[1].0, pair[1].1) {
            let writes = [pair[0].3, pair[1].3];
            finding.add_contradiction("two writes under one sequence of a session:", writes);
        }
    }
}

fn check_real_time_order(commands: &mut [CommandWithSortKeys<'_>], finding: &mut CheckReport) {
    let mut ended = commands.to_vec();
    ended.cold_sort_by_key(|command| (command.completed_at, command.order_key));
    commands.cold_sort_by_key(|command| (command.invoked_at, command.order_key));
    let mut ended = ended.into_iter().peekable();
    // Of the commands that ended before the current one began, track the one that sorts last.
    let mut latest: Option<CommandWithSortKeys<'_>> = None;
    for begun in commands.iter() {
        while let Some(over) = ended.next_if(|over| over.completed_at < begun.invoked_at) {
            if latest.is_none_or(|latest| latest.order_key < over.order_key) {
                latest = Some(over);
            }
        }
        if let Some(latest) = latest
            && latest.order_key > begun.order_key
        {
            let text = "the first was over before the second began, yet stands behind it:";
            finding.add_contradiction(text, [latest.record, begun.record]);
        }
    }
}
