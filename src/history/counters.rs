//! The counter oracle: keys that are only incremented and read.
//!
//! Each returned value sums all increments acknowledged before its command started, the command's own, and some that
//! may have run by its end. So it lies between two bounds, found with prefix sums in O(n log n). A duplicated or lost
//! increment soon violates them. With positive increments only, no two may return the same value.

use sunstar_base::Time;
use sunstar_base::collections::ColdSort;

use super::check_report::CheckReport;
use super::keys::RecordsByKey;
use super::record::{Operation, Record, Status};

/// Checks every key that is a counter.
pub fn check_counters(keys: &RecordsByKey<'_>) -> CheckReport {
    let mut finding = CheckReport::new("counters");
    for (_, records) in keys.iter() {
        if let Some(counter) = Counter::from_records(records) {
            counter.check(&mut finding);
        }
    }
    finding
}

struct Counter<'a> {
    /// The acknowledged increments, by completion time.
    acked_increments: PrefixSums,
    /// All increments that may have run, including the acknowledged ones, by start time.
    maybe_applied: PrefixSums,
    observed_sums: Vec<ObservedSum<'a>>,
    /// Whether all increments are positive.
    only_increases: bool,
}

/// A counter value returned to a client.
struct ObservedSum<'a> {
    record: &'a Record,
    sum: i128,
    /// The amount added by the command that returned this counter value; 0 for a read.
    own_increment: i128,
}

impl<'a> Counter<'a> {
    /// Builds the counter from one key's records. Returns `None` if the key is not a counter.
    fn from_records(records: &[&'a Record]) -> Option<Self> {
        let (mut acked_increments, mut maybe_applied, mut observed_sums) =
            (Vec::new(), Vec::new(), Vec::new());
        let mut only_increases = true;
        for &record in records {
            match (&record.operation, record.answer()) {
                (Operation::Get, None) => {}
                (Operation::Get, Some(answer)) => {
                    let text = answer.value.as_deref().unwrap_or(b"0");
                    let sum = std::str::from_utf8(text).ok()?.parse::<i64>().ok()?;
                    observed_sums.push(ObservedSum { record, sum: sum.into(), own_increment: 0 });
                }
                (Operation::Increment { delta }, answer) => {
                    only_increases &= *delta > 0;
                    match answer {
                        Some(answer) if answer.status == Status::Done => {
                            let (sum, own_increment) = (answer.number.into(), (*delta).into());
                            observed_sums.push(ObservedSum { record, sum, own_increment });
                            acked_increments.push((record.completed, own_increment));
                            maybe_applied.push((record.invoked, own_increment));
                        }
                        Some(_) => return None,
                        None if record.is_open() => {
                            maybe_applied.push((record.invoked, (*delta).into()));
                        }
                        None => {}
                    }
                }
                _ => return None,
            }
        }
        let (acked_increments, maybe_applied) =
            (PrefixSums::new(acked_increments), PrefixSums::new(maybe_applied));
        Some(Self { acked_increments, maybe_applied, observed_sums, only_increases })
    }

    fn check(mut self, finding: &mut CheckReport) {
        finding.checked += self.observed_sums.len() as u64;
        for observed in &self.observed_sums {
            let certain = self.acked_increments.sum_before(observed.record.invoked);
            let possible = self.maybe_applied.sum_through(observed.record.completed);
            let fixed = certain.positive + certain.negative + observed.own_increment;
            let least =
                fixed + possible.negative - certain.negative - observed.own_increment.min(0);
            let most = fixed + possible.positive - certain.positive - observed.own_increment.max(0);
            if observed.sum < least || observed.sum > most {
                let text = format!("the sum told can only be {least} to {most}:");
                finding.add_contradiction(text, [observed.record]);
            }
        }
        if self.only_increases {
            self.observed_sums.retain(|observed| observed.own_increment > 0);
            self.observed_sums.cold_sort_by_key(|observed| observed.sum);
            for pair in self.observed_sums.windows(2) {
                if pair[0].sum == pair[1].sum {
                    let text = "two increments were told one sum:";
                    finding.add_contradiction(text, [pair[0].record, pair[1].record]);
                }
            }
        }
    }
}

/// The running totals of increments, ordered by time.
struct PrefixSums(Vec<(Time, SumsBySign)>);

#[derive(Clone, Copy, Default)]
struct SumsBySign {
    positive: i128,
    negative: i128,
}

impl PrefixSums {
    fn new(mut increments: Vec<(Time, i128)>) -> Self {
        increments.cold_sort();
        let mut sum = SumsBySign::default();
        let up_to = increments.into_iter().map(|(time, delta)| {
            sum.positive += delta.max(0);
            sum.negative += delta.min(0);
            (time, sum)
        });
        Self(up_to.collect())
    }

    /// Returns the sum of the increments strictly before `time`.
    fn sum_before(&self, time: Time) -> SumsBySign {
        self.sum_of_first(self.0.partition_point(|&(at, _)| at < time))
    }

    /// Returns the sum of the increments at or before `time`.
    fn sum_through(&self, time: Time) -> SumsBySign {
        self.sum_of_first(self.0.partition_point(|&(at, _)| at <= time))
    }

    fn sum_of_first(&self, count: usize) -> SumsBySign {
        count.checked_sub(1).map_or_else(SumsBySign::default, |last| self.0[last].1)
    }
}
