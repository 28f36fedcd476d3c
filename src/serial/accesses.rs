//! Each transaction as others can see it: for each key, the state that it found and its net effect.
//!
//! A key's *state* is one number: a list's length, a register's item, or a counter's value. The length is
//! enough because `lists` checks that all reads of a list are prefixes of one sequence.

use crate::anomaly::{Findings, Kind};
use crate::history::{Action, History, Step, Usage};
use crate::transaction::Outcome;

/// What one transaction did with one key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Access {
    pub(crate) transaction: usize,
    pub(crate) key: usize,
    /// The state before the transaction, if its results tell.
    pub(crate) found: Option<i64>,
    pub(crate) effect: Option<Effect>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Append {
        count: usize,
    },
    Write {
        item: usize,
    },
    /// Never by 0.
    Add {
        by: i64,
    },
}

/// Where a reader can have got an item from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Nobody,
    /// Only failed transactions wrote it, this one among them.
    Failed(usize),
    /// Every transaction that wrote it failed or overwrote it itself, as this one did.
    Overwritten(usize),
    /// The absence of a key that nobody deletes.
    Initial,
    /// One access. For an element, `ordinal` counts that access's earlier appends.
    Only {
        access: usize,
        ordinal: usize,
    },
    Several,
}

/// The accesses of all transactions that did not fail.
pub(crate) struct Accesses<'a> {
    pub(crate) history: &'a History,
    /// Sorted by transaction, then by key.
    pub(crate) all: Vec<Access>,
    /// By item.
    pub(crate) origins: Vec<Origin>,
    /// By transaction: it is ok, or `lists` or `registers` has found a read that proves its effect.
    pub(crate) is_committed: Vec<bool>,
    /// The transactions that did not fail, by their start.
    pub(crate) by_start: Vec<usize>,
    /// The transactions that are ok, by their end.
    pub(crate) by_end: Vec<usize>,
    /// By key: indexes into `all`, in the order of `by_start`.
    pub(crate) by_key: Vec<Vec<usize>>,
    /// By key: no increment is negative, so no value of this counter can return.
    only_grows: Vec<bool>,
    /// Where each transaction's accesses begin in `all`, and where the last ones end.
    firsts: Vec<usize>,
}

impl<'a> Accesses<'a> {
    /// Reports the transactions that contradict themselves.
    pub(crate) fn of(history: &'a History, findings: &mut Findings<'_>) -> Self {
        let records = &history.records;
        let sorted = |keep: fn(Outcome) -> bool, time: &dyn Fn(usize) -> u64| {
            let kept = (0..records.len()).filter(|&it| keep(records[it].outcome));
            let mut timed: Vec<(u64, usize)> = kept.map(|it| (time(it), it)).collect();
            timed.sort_unstable();
            timed.into_iter().map(|(_, transaction)| transaction).collect()
        };
        let mut accesses = Self {
            history,
            all: Vec::new(),
            origins: vec![Origin::Nobody; history.items.len()],
            is_committed: records.iter().map(|it| it.outcome == Outcome::Ok).collect(),
            by_start: sorted(|outcome| outcome != Outcome::Failed, &|it| records[it].start),
            by_end: sorted(|outcome| outcome == Outcome::Ok, &|it| records[it].end),
            by_key: vec![Vec::new(); history.keys.len()],
            only_grows: vec![true; history.keys.len()],
            firsts: vec![0],
        };
        for key in &history.keys {
            accesses.origins[key.absent] = Origin::Initial;
        }
        for transaction in 0..records.len() {
            accesses.add_transaction(transaction, findings);
            accesses.firsts.push(accesses.all.len());
        }
        for &transaction in &accesses.by_start {
            for index in accesses.indexes(transaction) {
                accesses.by_key[accesses.all[index].key].push(index);
            }
        }
        accesses
    }

    pub(crate) fn indexes(&self, transaction: usize) -> std::ops::Range<usize> {
        self.firsts[transaction]..self.firsts[transaction + 1]
    }

    pub(crate) fn of_transaction(&self, transaction: usize) -> &[Access] {
        &self.all[self.indexes(transaction)]
    }

    pub(crate) fn of_key(&self, key: usize) -> impl Iterator<Item = &Access> {
        self.by_key[key].iter().map(|&index| &self.all[index])
    }

    /// Whether `key` can be in `state` for only one stretch of any order.
    pub(crate) fn is_unique(&self, key: usize, state: i64) -> bool {
        match self.history.keys[key].usage {
            Usage::List => true,
            Usage::Counter => self.only_grows[key],
            _ => self.origins[item_of(state)] != Origin::Several,
        }
    }

    fn add_transaction(&mut self, transaction: usize, findings: &mut Findings<'_>) {
        let history = self.history;
        if history.records[transaction].outcome == Outcome::Failed {
            for step in history.steps_of(transaction) {
                if let Action::Append(item) | Action::Write(item) = step.action
                    && self.origins[item] == Origin::Nobody
                {
                    self.origins[item] = Origin::Failed(transaction);
                }
            }
            return;
        }
        let mut steps: Vec<&Step> = history.steps_of(transaction).iter().collect();
        steps.sort_by_key(|step| step.key);
        for steps in steps.chunk_by(|one, other| one.key == other.key) {
            let key = steps[0].key;
            let mut access = Access { transaction, key, found: None, effect: None };
            let is_consistent = match history.keys[key].usage {
                Usage::List => self.fold_list(&mut access, steps),
                Usage::Counter => self.fold_counter(&mut access, steps, findings),
                _ => self.fold_register(&mut access, steps),
            };
            if !is_consistent {
                findings.add(Kind::Internal, |names| {
                    let (name, key) = (names.transaction(transaction), names.key(key));
                    format!("{name} read {key}, and the result does not follow from its own earlier operations.")
                });
            }
            self.all.push(access);
        }
    }

    fn fold_list(&mut self, access: &mut Access, steps: &[&Step]) -> bool {
        let (mut appended, mut is_consistent) = (Vec::new(), true);
        for step in steps {
            let list = match &step.action {
                Action::Append(item) => {
                    let ordinal = appended.len();
                    self.origins[*item] = Origin::Only { access: self.all.len(), ordinal };
                    appended.push(crate::history::narrow(*item));
                    access.effect = Some(Effect::Append { count: appended.len() });
                    continue;
                }
                Action::ReadList(elements) => self.history.list(elements),
                _ => &[],
            };
            let before = list.strip_suffix(appended.as_slice());
            is_consistent &= before.is_some_and(|before| access.finds(state_of(before.len())));
        }
        is_consistent
    }

    fn fold_register(&mut self, access: &mut Access, steps: &[&Step]) -> bool {
        let (mut written, mut is_consistent) = (None, true);
        for step in steps {
            match (&step.action, written) {
                (&Action::Write(item), _) => {
                    if let Some(earlier) = written.replace(item)
                        && matches!(self.origins[earlier], Origin::Nobody | Origin::Failed(_))
                    {
                        self.origins[earlier] = Origin::Overwritten(access.transaction);
                    }
                }
                (&Action::Read(item), Some(own)) => is_consistent &= item == own,
                (&Action::Read(item), None) => is_consistent &= access.finds(state_of(item)),
                (action, _) => unreachable!("{action:?} on a register"),
            }
        }
        if let Some(item) = written {
            access.effect = Some(Effect::Write { item });
            self.origins[item] = match self.origins[item] {
                Origin::Initial | Origin::Only { .. } | Origin::Several => Origin::Several,
                _ => Origin::Only { access: self.all.len(), ordinal: 0 },
            };
        }
        is_consistent
    }

    fn fold_counter(
        &mut self,
        access: &mut Access,
        steps: &[&Step],
        findings: &mut Findings<'_>,
    ) -> bool {
        let (mut sum, mut is_consistent) = (0, true);
        for step in steps {
            let seen = match step.action {
                Action::Increment { by, result } => {
                    sum += by;
                    result
                }
                Action::Read(item) => self.history.number(item).or_else(|| {
                    self.report_origin(access.transaction, access.key, item, findings);
                    None
                }),
                ref action => unreachable!("{action:?} on a counter"),
            };
            // A value that saturates is far beyond all increments, and is reported as a wrong count.
            is_consistent &= seen.is_none_or(|seen| access.finds(seen.saturating_sub(sum)));
        }
        access.effect = (sum != 0).then_some(Effect::Add { by: sum });
        self.only_grows[access.key] &= sum >= 0;
        is_consistent
    }

    /// Reports that `reader` saw `item`, if no transaction can have left it. Returns whether it did.
    pub(crate) fn report_origin(
        &self,
        reader: usize,
        key: usize,
        item: usize,
        findings: &mut Findings<'_>,
    ) -> bool {
        let (kind, writer, flaw) = match self.origins[item] {
            Origin::Nobody => (Kind::UnwrittenValue, None, ""),
            Origin::Failed(writer) => (Kind::AbortedRead, Some(writer), "failed"),
            Origin::Overwritten(writer) => {
                (Kind::IntermediateRead, Some(writer), "overwrote it before it committed")
            }
            _ => return false,
        };
        findings.add(kind, |names| {
            let (reader, key, item) = (names.transaction(reader), names.key(key), names.item(item));
            let read = format!("{reader} read {item} in {key}");
            match writer.map(|writer| names.transaction(writer)) {
                Some(writer) => format!("{read}. {writer} wrote that, but {flaw}."),
                None => format!(
                    "{read}, which no transaction wrote.\n\
                     Was the key absent at first, and is every transaction in the history?"
                ),
            }
        });
        true
    }
}

impl Access {
    /// Notes the state before the transaction. Returns whether earlier results agree.
    fn finds(&mut self, state: i64) -> bool {
        *self.found.get_or_insert(state) == state
    }

    /// Reports that its transaction saw a write which it made only later.
    pub(crate) fn report_own_future(&self, findings: &mut Findings<'_>) {
        findings.add(Kind::Internal, |names| {
            let (name, key) = (names.transaction(self.transaction), names.key(self.key));
            format!("{name} read a value in {key} before it wrote that value itself.")
        });
    }
}

/// The state of a list of this length, or of a register with this item.
pub(crate) fn state_of(index: usize) -> i64 {
    i64::try_from(index).expect("an index into memory")
}

/// The item of a register, or the length of a list.
pub(crate) fn item_of(state: i64) -> usize {
    usize::try_from(state).expect("only a counter's state is negative")
}
