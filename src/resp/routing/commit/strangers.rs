//! Lets drafted transactions that share no key, *strangers*, share a commit. A commit pays for each of its groups, so ten
//! transactions on twelve groups then cost little more than two.
//!
//! Strangers must not suffer from each other's groups:
//! - A prepared key stays locked while the primary slot's group is down. So that group is one that all of them need.
//! - A batch that is late is split, unless its commit was sent. It may be waiting for a group that is down, or for a dead gateway's lock.
//! - Work on a contested key goes only with work on the same groups. A batch with many such keys would conflict with all others.
//!
//! The strangers of one turn go together. While a few batches are under way the next ones wait, so batches grow with the load.
//! A large batch meets other gateways' locks more often, and repeats more work. So the largest weight is halved when one has
//! had to begin again, and grows by a member otherwise.

use std::collections::VecDeque;

use sunstar_base::collections::Map;
use sunstar_base::{GroupId, Micros, Time};
use sunstar_txn::coordinator::Method;

use super::batch::{Batch, Member, Party, SharedBatch};

/// The weight up to which a batch takes strangers if it meets no conflicts. A heavier batch saves little more.
const WEIGHT_MAX: usize = 256;

/// Work waits while its groups have more batches than this under way, on average. Those that are full or delayed do not count.
const BATCHES_AHEAD_MAX: usize = 1;

/// A batch is late after this time, plus `LATE_FACTOR` times what batches usually take.
const LATE_MIN: Micros = Micros::from_millis(200);
const LATE_FACTOR: u64 = 4;

/// The most that one batch adds to the usual time. It keeps an outage from raising that without a bound.
const SAMPLE_MAX: Micros = Micros::from_millis(500);

#[derive(Debug)]
pub(super) struct Strangers {
    /// The batches that are not late, oldest first. Those that were decided since `begin_batching` have no party.
    batches: VecDeque<SharedBatch>,
    /// For each group, the batch that has not begun and whose strangers all need that group.
    open: Map<GroupId, SharedBatch>,
    /// For each group, how many of the batches that use it keep strangers waiting.
    pacing: Map<GroupId, usize>,
    weight_max: usize,
    /// A moving average of the time from a batch's start to its decision.
    usual: Micros,
}

impl Default for Strangers {
    fn default() -> Self {
        let (batches, open, pacing) = Default::default();
        Self { batches, open, pacing, weight_max: WEIGHT_MAX, usual: Micros(0) }
    }
}

impl Strangers {
    /// Counts the batches under way. Call it before a series of [`Self::find_batch`].
    pub(super) fn begin_batching(&mut self) {
        self.open.clear();
        self.pacing.clear();
        self.batches.retain(|batch| {
            let Some(party) = &batch.borrow().party else { return false };
            for &group in party.groups.iter().filter(|_| party.paces) {
                *self.pacing.entry(group).or_default() += 1;
            }
            true
        });
    }

    /// The batch that a member which needs these groups is to join. A new one is empty. `None` if the member is to wait.
    pub(super) fn find_batch(
        &mut self,
        now: Time,
        member: &Member,
        groups: &[GroupId],
    ) -> Option<SharedBatch> {
        for group in groups {
            let Some(shared) = self.open.get(group).cloned() else { continue };
            let mut batch = shared.borrow_mut();
            let is_alike =
                batch.party.as_ref().is_some_and(|it| it.common == groups && it.groups == groups);
            if !is_alike && (member.is_contested || batch.is_contested()) {
                continue;
            }
            let fits = batch.method == Method::Drafted
                && batch.weight + member.weight() <= self.weight_max
                && batch.has_room(member);
            let party = batch.party.as_mut().expect("strangers have begun the batch");
            if fits {
                for lost in party.common.extract_if(.., |it| groups.binary_search(it).is_err()) {
                    self.open.remove(&lost);
                }
                party.has_strangers = true;
                self.add_groups(party, groups);
                return Some(shared.clone());
            }
            for closed in &party.common {
                self.open.remove(closed);
            }
            party.paces = false;
            for &used in &party.groups {
                self.pacing.entry(used).and_modify(|count| *count -= 1);
            }
        }
        let ahead: usize = groups.iter().filter_map(|group| self.pacing.get(group)).sum();
        // Work whose other groups are idle goes on, and could keep this member waiting for ever.
        if !member.is_contested
            && ahead > BATCHES_AHEAD_MAX * groups.len()
            && now.since(member.since) <= self.usual
        {
            return None;
        }
        let mut party = Party {
            began: now,
            common: groups.to_vec(),
            weight_max: self.weight_max,
            paces: true,
            ..Party::default()
        };
        self.add_groups(&mut party, groups);
        let batch = Batch::open(Some(party));
        self.open.extend(groups.iter().map(|&group| (group, batch.clone())));
        self.batches.push_back(batch.clone());
        Some(batch)
    }

    fn add_groups(&mut self, party: &mut Party, groups: &[GroupId]) {
        for &group in groups {
            if let Err(at) = party.groups.binary_search(&group) {
                party.groups.insert(at, group);
                *self.pacing.entry(group).or_default() += 1;
            }
        }
    }

    /// Learns from a batch that is decided.
    pub(super) fn note_end(&mut self, now: Time, batch: &Batch) {
        let Some(party) = &batch.party else { return };
        let took = now.since(party.began).min(SAMPLE_MAX);
        self.usual = Micros((7 * self.usual.0 + took.0) / 8);
        if party.has_yielded && party.has_strangers {
            // Batches that were in flight together must not each halve the limit.
            self.weight_max = self.weight_max.min(party.weight_max / 2);
        } else if !party.has_yielded {
            self.weight_max =
                (self.weight_max + batch.weight / batch.members.len()).min(WEIGHT_MAX);
        }
    }

    /// When the oldest batch becomes late.
    pub(super) fn deadline(&self) -> Option<Time> {
        let began =
            self.batches.iter().find_map(|batch| Some(batch.borrow().party.as_ref()?.began))?;
        Some(began + Micros(LATE_MIN.0 + LATE_FACTOR * self.usual.0))
    }

    /// Marks the batches that have become late, and returns whether there are any.
    pub(super) fn mark_late(&mut self, now: Time) -> bool {
        let count = self.batches.len();
        while self.deadline().is_some_and(|at| at <= now)
            && let Some(batch) = self.batches.pop_front()
        {
            batch.borrow_mut().party.iter_mut().for_each(|party| party.is_late = true);
        }
        self.batches.len() < count
    }
}
