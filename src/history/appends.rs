//! The append oracle: lists to which each client appends tokens of its own.
//!
//! A key is such a list if nothing but appends and reads concerns it, every token differs from every
//! other, and all end with one byte that is nowhere else in them (`c3-17;`). The longest value read then
//! is the order in which the appends happened, and no specification is needed to see whether
//!
//! - each acknowledged one happened exactly once, where its answer says; each unknown one at most once;
//!   no rejected one, and nothing that nobody appended;
//! - an append that completed before another started precedes it, which preserves each client's order;
//! - each read saw a prefix of the list: everything acknowledged before it began, nothing that began later.
//!
//! O(n log n). It uses neither log positions nor sessions, and so checks exactly-once execution independently.

use sunstar_base::collections::{ColdSort, Map, Set};

use super::check_report::{CheckReport, quote};
use super::keys::RecordsByKey;
use super::record::{Operation, Outcome, Record, Status};

/// Checks every key that is an append list.
pub fn check_appends(keys: &RecordsByKey<'_>) -> CheckReport {
    let mut finding = CheckReport::new("appends");
    for (_, records) in keys.iter() {
        if let Some(list) = AppendList::from_records(records) {
            list.check(&mut finding);
        }
    }
    finding
}

struct AppendList<'a> {
    /// The append operations, keyed by the unique token that each one appends.
    appends_by_token: Map<&'a [u8], &'a Record>,
    /// The appends in the order of the history.
    append_records: Vec<&'a Record>,
    /// Each read that was answered, with the bytes it saw.
    reads: Vec<Read<'a>>,
    delimiter: u8,
}

#[derive(Clone, Copy)]
struct Read<'a> {
    record: &'a Record,
    value: &'a [u8],
}

/// An append operation, with the offset in the key's value at which its appended bytes end.
#[derive(Clone, Copy)]
struct PositionedAppend<'a> {
    record: &'a Record,
    end: usize,
}

impl<'a> AppendList<'a> {
    /// Builds the list from one key's records. Returns `None` if the key is not an append list.
    fn from_records(records: &[&'a Record]) -> Option<Self> {
        let mut list = Self {
            appends_by_token: Map::default(),
            append_records: Vec::new(),
            reads: Vec::new(),
            delimiter: 0,
        };
        for &record in records {
            match &record.operation {
                Operation::Get => list.add_read(record),
                Operation::Append { value } => list.add_append(record, value)?,
                _ => return None,
            }
        }
        (!list.append_records.is_empty()).then_some(list)
    }

    fn add_read(&mut self, record: &'a Record) {
        if let Some(answer) = record.answer() {
            self.reads.push(Read { record, value: answer.value.as_deref().unwrap_or_default() });
        }
    }

    fn add_append(&mut self, record: &'a Record, token: &'a [u8]) -> Option<()> {
        let (&terminator, body) = token.split_last()?;
        let is_token = (self.append_records.is_empty() || self.delimiter == terminator)
            && !body.contains(&terminator);
        let is_known = record.answer().is_none_or(|answer| answer.status == Status::Done);
        if !is_token || !is_known || self.appends_by_token.insert(token, record).is_some() {
            return None;
        }
        self.delimiter = terminator;
        self.append_records.push(record);
        Some(())
    }

    fn check(mut self, finding: &mut CheckReport) {
        let found = finding.contradictions.len();
        self.reads.cold_sort_by_key(|read| read.value.len());
        self.check_prefixes(finding);
        let longest = self.reads.last().map_or(&[][..], |read| read.value);
        let mut placed = self.split_into_appends(longest, finding);
        if finding.contradictions.len() == found {
            self.add_unread_appends(longest.len(), &mut placed, finding);
            check_real_time_order(&placed, finding);
            self.check_reads(placed, finding);
        }
        finding.checked += (self.reads.len() + self.append_records.len()) as u64;
    }

    /// Checks that each value read is a prefix of all longer ones.
    fn check_prefixes(&self, finding: &mut CheckReport) {
        for pair in self.reads.windows(2) {
            if !pair[1].value.starts_with(pair[0].value) {
                let text = "two reads of an append list, none the beginning of the other:";
                finding.add_contradiction(text, [pair[0].record, pair[1].record]);
                return;
            }
        }
    }

    /// Splits the longest value read into its appended strings, and returns their append operations in that order.
    fn split_into_appends(
        &self,
        longest: &[u8],
        finding: &mut CheckReport,
    ) -> Vec<PositionedAppend<'a>> {
        let mut placed = Vec::new();
        let mut ends: Map<&[u8], usize> = Map::default();
        let mut end = 0;
        for token in longest.split_inclusive(|&byte| byte == self.delimiter) {
            end += token.len();
            let Some(&record) = self.appends_by_token.get(token) else {
                let text = format!("nobody appended {} to the list read:", quote(token));
                finding.add_contradiction(text, self.reads.last().map(|read| read.record));
                return placed;
            };
            if let Some(first) = ends.insert(token, end) {
                let text = format!("one append happened twice, ending at {first} and at {end}:");
                finding.add_contradiction(text, [record]);
            }
            match &record.outcome {
                Outcome::Rejected { .. } => {
                    finding.add_contradiction("rejected, and happened all the same:", [record]);
                }
                Outcome::Applied(answer) if usize::try_from(answer.number) != Ok(end) => {
                    let text = format!("it stands so that the list ends with it at {end}:");
                    finding.add_contradiction(text, [record]);
                }
                Outcome::Applied(_) | Outcome::Unknown { .. } => {}
            }
            placed.push(PositionedAppend { record, end });
        }
        placed
    }

    /// Checks the acknowledged appends that no read has shown. One that ends beyond the `longest` value read is added
    /// to `placed`. Any other should have been in that value, and is reported as lost.
    fn add_unread_appends(
        &self,
        longest: usize,
        placed: &mut Vec<PositionedAppend<'a>>,
        finding: &mut CheckReport,
    ) {
        let shown: Set<&Operation> = placed.iter().map(|placed| &placed.record.operation).collect();
        let mut unseen = Vec::new();
        for &record in &self.append_records {
            let Some(answer) = record.answer() else { continue };
            let end = usize::try_from(answer.number).unwrap_or(0);
            if end > longest {
                unseen.push(PositionedAppend { record, end });
            } else if !shown.contains(&record.operation) {
                let read = self.reads.last().map(|read| read.record);
                finding
                    .add_contradiction("acknowledged, and lost:", [record].into_iter().chain(read));
            }
        }
        unseen.cold_sort_by_key(|unseen| unseen.end);
        for pair in unseen.windows(2) {
            if pair[0].end == pair[1].end {
                let text = "two appends answered with one length:";
                finding.add_contradiction(text, [pair[0].record, pair[1].record]);
            }
        }
        placed.extend(unseen);
    }

    /// Checks that each read saw all appends acknowledged before it started, and none that started after it ended.
    fn check_reads(&mut self, mut placed: Vec<PositionedAppend<'a>>, finding: &mut CheckReport) {
        placed.cold_sort_by_key(|placed| placed.record.completed);
        self.reads.cold_sort_by_key(|read| read.record.invoked);
        let mut over = placed.iter().filter(|placed| placed.record.answer().is_some()).peekable();
        let mut furthest: Option<&PositionedAppend<'_>> = None;
        for read in &self.reads {
            while let Some(next) = over.next_if(|next| next.record.precedes(read.record)) {
                furthest = furthest.filter(|furthest| furthest.end > next.end).or(Some(next));
            }
            if let Some(furthest) = furthest.filter(|furthest| furthest.end > read.value.len()) {
                let text = "the append was over before the read began, which does not show it:";
                finding.add_contradiction(text, [furthest.record, read.record]);
            }
        }
        placed.cold_sort_by_key(|placed| placed.record.invoked);
        self.reads.cold_sort_by_key(|read| read.record.completed);
        let mut over = self.reads.iter().peekable();
        let mut furthest: Option<&Read<'_>> = None;
        for append in &placed {
            while let Some(next) = over.next_if(|next| next.record.precedes(append.record)) {
                furthest = furthest.filter(|it| it.value.len() > next.value.len()).or(Some(next));
            }
            if let Some(furthest) = furthest.filter(|furthest| furthest.value.len() >= append.end) {
                let text = "the read shows an append that began after it was over:";
                finding.add_contradiction(text, [furthest.record, append.record]);
            }
        }
    }
}

/// Checks that an append which completed before another started precedes it in the list.
fn check_real_time_order(placed: &[PositionedAppend<'_>], finding: &mut CheckReport) {
    let mut latest: Option<&Record> = None;
    for placed in placed {
        if let Some(latest) = latest
            && placed.record.precedes(latest)
        {
            let text = "the first was over before the second began, yet stands behind it:";
            finding.add_contradiction(text, [placed.record, latest]);
        }
        latest =
            latest.filter(|latest| latest.invoked >= placed.record.invoked).or(Some(placed.record));
    }
}
