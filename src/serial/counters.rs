//! Checks counter reads against bounds from real time: a value must include all increments that ended before the read
//! began, and none that began after the read ended.
//!
//! The total of a set of counters with transfers between them is checked in the same way. A transfer adds 0 to the
//! total, so its bounds stay tight however many transfers are running.

use std::collections::BTreeMap;

use crate::accesses::{Access, Accesses, KeyEffect};
use crate::anomaly::{Findings, Kind};
use crate::history::{History, KeyType};

/// One transaction's access to a counter (or a sum of counters): the value it read and the amount it added.
#[derive(Clone, Copy)]
struct CounterAccess {
    transaction: usize,
    observed_value: Option<i128>,
    delta: i128,
}

/// Reports values of the counter `key` that are out of bounds.
pub(crate) fn check_bounds(accesses: &Accesses<'_>, key: usize, findings: &mut Findings<'_>) {
    let entries: Vec<CounterAccess> = accesses.of_key(key).map(to_counter_access).collect();
    for (reader, found, bounds) in out_of_bounds_reads(accesses.history, &entries) {
        findings.add(Kind::WrongCount, |names| {
            let (reader, key) = (names.txn_label(reader), names.key_label(key));
            format!("{reader} found {key} at {found}, but the increments until then give {bounds}.")
        });
    }
}

/// Reports transactions that read a whole set of counters connected by transfers, and saw an impossible sum.
pub(crate) fn check_transfer_totals(accesses: &Accesses<'_>, findings: &mut Findings<'_>) {
    let set_of = group_by_transfers(accesses);
    let mut sizes = vec![0_usize; set_of.len()];
    for &set in &set_of {
        sizes[set] += 1;
    }
    let mut updates_by_set: BTreeMap<usize, Vec<CounterAccess>> = BTreeMap::new();
    for &transaction in &accesses.txns_by_start {
        let txn_accesses = accesses.of_transaction(transaction).iter();
        let mut txn_accesses: Vec<&Access> =
            txn_accesses.filter(|access| sizes[set_of[access.key]] > 1).collect();
        txn_accesses.sort_by_key(|access| set_of[access.key]);
        for counters in txn_accesses.chunk_by(|one, other| set_of[one.key] == set_of[other.key]) {
            let (set, entries) =
                (set_of[counters[0].key], counters.iter().map(|it| to_counter_access(it)));
            let found: Option<i128> = entries.clone().map(|it| it.observed_value).sum();
            let observed_value = found.filter(|_| counters.len() == sizes[set]);
            let delta = entries.map(|it| it.delta).sum();
            let total = CounterAccess { transaction, observed_value, delta };
            updates_by_set.entry(set).or_default().push(total);
        }
    }
    for (set, entries) in updates_by_set {
        for (reader, found, bounds) in out_of_bounds_reads(accesses.history, &entries) {
            findings.add(Kind::WrongTotal, |names| {
                let (reader, size) = (names.txn_label(reader), sizes[set]);
                let key = &accesses.history.keys[set].name;
                format!(
                    "Transfers connect {size} counters, {key} among them. \
                     {reader} found a total of {found} in them, but it must be {bounds}."
                )
            });
        }
    }
}

fn to_counter_access(access: &Access) -> CounterAccess {
    let delta = if let Some(KeyEffect::Increment { delta }) = access.effect { delta } else { 0 };
    let observed_value = access.observed_state.map(i128::from);
    CounterAccess { transaction: access.transaction, observed_value, delta: delta.into() }
}

/// Groups the counters that are connected by transfers (increments that sum to 0). Maps each to its group's first key.
fn group_by_transfers(accesses: &Accesses<'_>) -> Vec<usize> {
    fn union_find_root(parents: &mut [usize], mut key: usize) -> usize {
        while parents[key] != key {
            parents[key] = parents[parents[key]];
            key = parents[key];
        }
        key
    }
    let keys = &accesses.history.keys;
    let mut parents: Vec<usize> = (0..keys.len()).collect();
    for &transaction in &accesses.txns_by_start {
        let txn_accesses = accesses.of_transaction(transaction).iter();
        let changed =
            txn_accesses.filter(|it| keys[it.key].kind == KeyType::Counter && it.effect.is_some());
        if changed.clone().map(|it| to_counter_access(it).delta).sum::<i128>() == 0 {
            for (one, other) in changed.clone().zip(changed.skip(1)) {
                let [one, other] = [one.key, other.key].map(|it| union_find_root(&mut parents, it));
                parents[one.max(other)] = one.min(other);
            }
        }
    }
    (0..keys.len()).map(|key| union_find_root(&mut parents, key)).collect()
}

/// Returns each reader that saw an impossible value, with that value and the possible range.
fn out_of_bounds_reads(
    history: &History,
    entries: &[CounterAccess],
) -> Vec<(usize, i128, CounterBounds)> {
    let record = |entry: &CounterAccess| &history.records[entry.transaction];
    let started = PrefixSums::new(entries, |entry| record(entry).start);
    let ended = PrefixSums::new(entries, |entry| record(entry).deadline());
    let impossible = entries.iter().filter_map(|entry| {
        let found = entry.observed_value?;
        let possible = started.sum_of_earlier_increments(|start| start <= record(entry).end);
        let certain = ended.sum_of_earlier_increments(|end| end < record(entry).start);
        // Subtract the reader's own increment from `possible`, because the reader observed the value before
        // incrementing it.
        let low = certain.positive + possible.negative - entry.delta.min(0);
        let high = certain.negative + possible.positive - entry.delta.max(0);
        let bounds = CounterBounds { low, high };
        (found < low || high < found).then_some((entry.transaction, found, bounds))
    });
    impossible.collect()
}

struct CounterBounds {
    low: i128,
    high: i128,
}

impl std::fmt::Display for CounterBounds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { low, high } = self;
        if low == high { write!(f, "{low}") } else { write!(f, "between {low} and {high}") }
    }
}

/// The separate sums of the positive and the negative increments.
#[derive(Clone, Copy, Default)]
struct IncrementSums {
    positive: i128,
    negative: i128,
}

/// Timestamps in ascending order, each with the sum of the increments up to that time.
struct PrefixSums(Vec<(u64, IncrementSums)>);

impl PrefixSums {
    fn new(entries: &[CounterAccess], time: impl Fn(&CounterAccess) -> u64) -> Self {
        let mut timed: Vec<(u64, i128)> =
            entries.iter().filter(|it| it.delta != 0).map(|it| (time(it), it.delta)).collect();
        timed.sort_unstable();
        let sums = timed.into_iter().scan(IncrementSums::default(), |sum, (time, delta)| {
            sum.positive += delta.max(0);
            sum.negative += delta.min(0);
            Some((time, *sum))
        });
        Self(sums.collect())
    }

    fn sum_of_earlier_increments(&self, is_early: impl Fn(u64) -> bool) -> IncrementSums {
        let count = self.0.partition_point(|&(time, _)| is_early(time));
        self.0[..count].last().map_or_else(IncrementSums::default, |&(_, sum)| sum)
    }
}
