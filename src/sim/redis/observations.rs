//! The combined observations of all Redis clients of a run.

use std::collections::BTreeMap;

use sunstar_base::{ConnectionId, Micros, Time};
use sunstar_history::{Operation, Record};

use super::order::{CommandPosition, PipelineOrderChecker};
use super::request::is_refusal;
use crate::workload::LIST_PREFIX;

#[derive(Debug, Default)]
pub(crate) struct Observations {
    pub(crate) pipeline_order_checker: PipelineOrderChecker,
    /// Counts of notable events, which show that the checks were exercised.
    pub(crate) coverage_counts: BTreeMap<&'static str, u64>,
    /// The first error reply that a later attempt might not get, other than a redirect.
    pub(crate) first_transient_error: Option<String>,
    /// The longest time that a command has taken without being meant to block, and that command.
    pub(crate) slowest_command: (Micros, String),
    /// The greatest observed length of each list.
    list_lengths: BTreeMap<Vec<u8>, usize>,
    /// When the latest acknowledged overwrite of each key began.
    last_overwrite_began_at: BTreeMap<Vec<u8>, Time>,
}

impl Observations {
    pub(crate) fn count(&mut self, event: &'static str) {
        *self.coverage_counts.entry(event).or_default() += 1;
    }

    pub(crate) fn counts_by_name(&self) -> BTreeMap<String, u64> {
        self.coverage_counts.iter().map(|(&event, &count)| (event.to_owned(), count)).collect()
    }

    pub(super) fn record_error(&mut self, error: &str) {
        // `EXECABORT` follows another error, which is judged by itself.
        let is_expected = error.starts_with("MOVED") || error.starts_with("EXECABORT");
        if is_refusal(error) && !is_expected || error.starts_with("UNCERTAIN") {
            self.first_transient_error.get_or_insert_with(|| error.to_owned());
        }
    }

    pub(super) fn record_duration(&mut self, command: &str, took: Micros) {
        if took > self.slowest_command.0 {
            self.slowest_command = (took, command.to_owned());
        }
    }

    /// Records a completed command, with the connection on which it ran if that is known.
    pub(super) fn record(&mut self, record: &Record, connection: Option<ConnectionId>) {
        let (Some(answer), key) = (record.answer(), &record.key) else { return };
        if let Operation::Put { .. } | Operation::CompareAndSet { .. } = record.operation {
            let latest = self.last_overwrite_began_at.entry(key.clone()).or_default();
            *latest = record.invoked.max(*latest);
        }
        if key.starts_with(LIST_PREFIX.as_bytes()) {
            let appended = usize::try_from(answer.number).expect("a length");
            let list_length = answer.value.as_ref().map_or(appended, Vec::len);
            let greatest = self.list_lengths.entry(key.clone()).or_default();
            *greatest = list_length.max(*greatest);
            if let Some(connection) = connection {
                let rank = CommandPosition { list_length, is_read: record.operation.is_read() };
                self.pipeline_order_checker.push(connection, key, rank);
            }
        }
    }

    /// Whether a value of this length, received at this time, has certainly changed since it was read.
    pub(super) fn is_value_stale(&self, key: &[u8], length: usize, received: Time) -> bool {
        self.list_lengths.get(key) > Some(&length)
            || self.last_overwrite_began_at.get(key) > Some(&received)
    }
}
