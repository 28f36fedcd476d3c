//! Counters. A value does not say which increments it holds, but real time bounds it: it holds all that
//! had ended before the read began, and none that began after the read ended.
//!
//! The sum of the counters between which transactions transfer is a counter too. Transfers add 0 to it, so
//! its bounds are tight however many are running.

use std::collections::BTreeMap;

use crate::accesses::{Access, Accesses, Effect};
use crate::anomaly::{Findings, Kind};
use crate::history::{History, Usage};

/// What one transaction found in a counter, or in a sum of counters, and what it added.
#[derive(Clone, Copy)]
struct Entry {
    transaction: usize,
    found: Option<i128>,
    by: i128,
}

/// Reports values of the counter `key` that are out of bounds.
pub(crate) fn check(accesses: &Accesses<'_>, key: usize, findings: &mut Findings<'_>) {
    let entries: Vec<Entry> = accesses.of_key(key).map(entry).collect();
    for (reader, found, bounds) in out_of_bounds(accesses.history, &entries) {
        findings.add(Kind::WrongCount, |names| {
            let (reader, key) = (names.transaction(reader), names.key(key));
            format!("{reader} found {key} at {found}, but the increments until then give {bounds}.")
        });
    }
}

/// Reports transactions that saw all counters of a bank, and a sum that is out of bounds. A *bank* is a set
/// of counters that transfers connect.
pub(crate) fn check_totals(accesses: &Accesses<'_>, findings: &mut Findings<'_>) {
    let banks = banks(accesses);
    let mut sizes = vec![0_usize; banks.len()];
    for &bank in &banks {
        sizes[bank] += 1;
    }
    let mut ledgers: BTreeMap<usize, Vec<Entry>> = BTreeMap::new();
    for &transaction in &accesses.by_start {
        let own = accesses.of_transaction(transaction).iter();
        let mut own: Vec<&Access> = own.filter(|access| sizes[banks[access.key]] > 1).collect();
        own.sort_by_key(|access| banks[access.key]);
        for accounts in own.chunk_by(|one, other| banks[one.key] == banks[other.key]) {
            let (bank, entries) = (banks[accounts[0].key], accounts.iter().map(|it| entry(it)));
            let found: Option<i128> = entries.clone().map(|it| it.found).sum();
            let found = found.filter(|_| accounts.len() == sizes[bank]);
            let by = entries.map(|it| it.by).sum();
            ledgers.entry(bank).or_default().push(Entry { transaction, found, by });
        }
    }
    for (bank, entries) in ledgers {
        for (reader, found, bounds) in out_of_bounds(accesses.history, &entries) {
            findings.add(Kind::WrongTotal, |names| {
                let (reader, size) = (names.transaction(reader), sizes[bank]);
                let key = &accesses.history.keys[bank].name;
                format!(
                    "Transfers connect {size} counters, {key} among them. \
                     {reader} found a total of {found} in them, but it must be {bounds}."
                )
            });
        }
    }
}

fn entry(access: &Access) -> Entry {
    let by = if let Some(Effect::Add { by }) = access.effect { by } else { 0 };
    Entry { transaction: access.transaction, found: access.found.map(i128::from), by: by.into() }
}

/// For each key, the first key of its bank. A transfer is a transaction whose increments add up to 0.
fn banks(accesses: &Accesses<'_>) -> Vec<usize> {
    fn root(parents: &mut [usize], mut key: usize) -> usize {
        while parents[key] != key {
            parents[key] = parents[parents[key]];
            key = parents[key];
        }
        key
    }
    let keys = &accesses.history.keys;
    let mut parents: Vec<usize> = (0..keys.len()).collect();
    for &transaction in &accesses.by_start {
        let own = accesses.of_transaction(transaction).iter();
        let changed = own.filter(|it| keys[it.key].usage == Usage::Counter && it.effect.is_some());
        if changed.clone().map(|it| entry(it).by).sum::<i128>() == 0 {
            for (one, other) in changed.clone().zip(changed.skip(1)) {
                let (one, other) = (root(&mut parents, one.key), root(&mut parents, other.key));
                parents[one.max(other)] = one.min(other);
            }
        }
    }
    (0..keys.len()).map(|key| root(&mut parents, key)).collect()
}

/// Each reader whose value is impossible, that value, and the possible ones.
fn out_of_bounds(history: &History, entries: &[Entry]) -> Vec<(usize, i128, Bounds)> {
    let record = |entry: &Entry| &history.records[entry.transaction];
    let begun = Sums::new(entries, |entry| record(entry).start);
    let ended = Sums::new(entries, |entry| record(entry).deadline());
    let impossible = entries.iter().filter_map(|entry| {
        let found = entry.found?;
        let may = begun.sum_while(|start| start <= record(entry).end);
        let must = ended.sum_while(|end| end < record(entry).start);
        // `may` includes the reader's own increment, which comes after what it found.
        let low = must.up + may.down - entry.by.min(0);
        let high = must.down + may.up - entry.by.max(0);
        (found < low || high < found).then_some((entry.transaction, found, Bounds { low, high }))
    });
    impossible.collect()
}

struct Bounds {
    low: i128,
    high: i128,
}

impl std::fmt::Display for Bounds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { low, high } = self;
        if low == high { write!(f, "{low}") } else { write!(f, "between {low} and {high}") }
    }
}

/// The positive and the negative increments, added apart.
#[derive(Clone, Copy, Default)]
struct Sum {
    up: i128,
    down: i128,
}

/// Times in order, each with the sum of the increments up to it.
struct Sums(Vec<(u64, Sum)>);

impl Sums {
    fn new(entries: &[Entry], time: impl Fn(&Entry) -> u64) -> Self {
        let mut timed: Vec<(u64, i128)> =
            entries.iter().filter(|it| it.by != 0).map(|it| (time(it), it.by)).collect();
        timed.sort_unstable();
        let sums = timed.into_iter().scan(Sum::default(), |sum, (time, by)| {
            *sum = Sum { up: sum.up + by.max(0), down: sum.down + by.min(0) };
            Some((time, *sum))
        });
        Self(sums.collect())
    }

    fn sum_while(&self, is_early: impl Fn(u64) -> bool) -> Sum {
        let count = self.0.partition_point(|&(time, _)| is_early(time));
        self.0[..count].last().map_or_else(Sum::default, |&(_, sum)| sum)
    }
}
