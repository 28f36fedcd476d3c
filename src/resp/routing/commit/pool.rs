//! Pools simple transactions, such as `MSET`, that share no key (*strangers*) into one commit. A commit pays for each
//! of its groups, so ten transactions on twelve groups then cost little more than two.
//!
//! Strangers must not suffer from each other's groups:
//! - A prepared key stays locked while the primary slot's group is down. So that group is one that all of them need.
//! - A batch that is late is split, unless its commit was sent. It may be waiting for a group that is down, or for a dead gateway's lock.
//! - Work on a contested key goes only with work on the same groups. A batch with many such keys would conflict with all others.
//!
//! The strangers of one event-loop turn go together. While a few batches are in flight the next ones wait, so batches
//! grow with the load. A large batch meets other gateways' locks more often, and repeats more work. So the largest
//! weight is halved when one has had to begin again, and grows by a member otherwise.

use std::collections::VecDeque;

use sunstar_base::collections::Map;
use sunstar_base::{GroupId, Micros, Time};
use sunstar_txn::coordinator::Method;

use super::batch::{BatchMember, PooledBatchState, SharedBatch, TxnBatch};

/// The maximum weight (about its number of keys) of a batch of unrelated transactions. Heavier batches save little more.
const POOLED_WEIGHT_MAX: usize = 256;

/// The mean number of batched commits in flight per group above which a new transaction on those groups waits. Full or
/// delayed batches do not count.
const BATCHES_PER_GROUP_MAX: usize = 1;

/// A batch is overdue after this time, plus `OVERDUE_FACTOR` times the mean batch duration.
const OVERDUE_BASE_TIME: Micros = Micros::from_millis(200);
const OVERDUE_FACTOR: u64 = 4;

/// The cap on one batch's duration in the moving average, so that an outage cannot inflate the average.
const DURATION_SAMPLE_MAX: Micros = Micros::from_millis(500);

#[derive(Debug)]
pub(super) struct CommitPool {
    /// The batched commits that are not overdue, oldest first. Any decided since `begin_batching` has no `pool_state`.
    batches: VecDeque<SharedBatch>,
    /// For each group, the unstarted batch whose transactions all need that group.
    unstarted: Map<GroupId, SharedBatch>,
    /// For each group, the number of its batches that count against `BATCHES_PER_GROUP_MAX`.
    in_flight: Map<GroupId, usize>,
    batch_weight_max: usize,
    /// A moving average of the time from a batch's start to its decision.
    mean_duration: Micros,
}

impl Default for CommitPool {
    fn default() -> Self {
        let (batches, unstarted, in_flight, mean_duration) = Default::default();
        Self { batches, unstarted, in_flight, batch_weight_max: POOLED_WEIGHT_MAX, mean_duration }
    }
}

impl CommitPool {
    /// Counts the batches in flight. Call it before a series of [`Self::find_batch`].
    pub(super) fn begin_batching(&mut self) {
        self.unstarted.clear();
        self.in_flight.clear();
        self.batches.retain(|batch| {
            let Some(pool) = &batch.borrow().pool_state else { return false };
            for &group in pool.groups.iter().filter(|_| pool.counts_as_in_flight) {
                *self.in_flight.entry(group).or_default() += 1;
            }
            true
        });
    }

    /// Returns the batch, perhaps a new one, for a transaction that needs these groups; `None` if it must wait.
    pub(super) fn find_batch(
        &mut self,
        now: Time,
        member: &BatchMember,
        groups: &[GroupId],
    ) -> Option<SharedBatch> {
        for group in groups {
            let Some(shared) = self.unstarted.get(group).cloned() else { continue };
            let mut batch = shared.borrow_mut();
            let pool = batch.pool_state.as_ref();
            let is_alike = pool.is_some_and(|it| it.common_groups == groups && it.groups == groups);
            if !is_alike && (member.has_key_conflict || batch.has_key_conflict()) {
                continue;
            }
            let fits = batch.commit_method == Method::Drafted
                && batch.weight + member.weight() <= self.batch_weight_max
                && batch.accepts_member(member);
            let pool = batch.pool_state.as_mut().expect("strangers have begun the batch");
            if fits {
                let is_unused = |group: &mut GroupId| groups.binary_search(group).is_err();
                for lost in pool.common_groups.extract_if(.., is_unused) {
                    self.unstarted.remove(&lost);
                }
                pool.has_unrelated_txns = true;
                self.add_groups(pool, groups);
                return Some(shared.clone());
            }
            for closed in &pool.common_groups {
                self.unstarted.remove(closed);
            }
            pool.counts_as_in_flight = false;
            for &used in &pool.groups {
                self.in_flight.entry(used).and_modify(|count| *count -= 1);
            }
        }
        let ahead: usize = groups.iter().filter_map(|group| self.in_flight.get(group)).sum();
        // Limit the wait, because transactions on mostly idle groups keep starting, and could starve this one.
        let is_busy = ahead > BATCHES_PER_GROUP_MAX * groups.len();
        if !member.has_key_conflict && is_busy && now.since(member.queued_at) <= self.mean_duration
        {
            return None;
        }
        let mut pool = PooledBatchState {
            started_at: now,
            common_groups: groups.to_vec(),
            weight_max: self.batch_weight_max,
            counts_as_in_flight: true,
            ..PooledBatchState::default()
        };
        self.add_groups(&mut pool, groups);
        let batch = TxnBatch::open(Some(pool));
        self.unstarted.extend(groups.iter().map(|&group| (group, batch.clone())));
        self.batches.push_back(batch.clone());
        Some(batch)
    }

    fn add_groups(&mut self, pool: &mut PooledBatchState, groups: &[GroupId]) {
        for &group in groups {
            if let Err(at) = pool.groups.binary_search(&group) {
                pool.groups.insert(at, group);
                *self.in_flight.entry(group).or_default() += 1;
            }
        }
    }

    /// Updates the mean commit duration and the adaptive batch size limit, once a batch's commit is decided.
    pub(super) fn record_decision(&mut self, now: Time, batch: &TxnBatch) {
        let Some(pool) = &batch.pool_state else { return };
        let took = now.since(pool.started_at).min(DURATION_SAMPLE_MAX);
        self.mean_duration = Micros((7 * self.mean_duration.0 + took.0) / 8);
        if pool.has_restarted && pool.has_unrelated_txns {
            // Halve the batch size limit as of this batch's start, so that concurrent batches halve it only once.
            self.batch_weight_max = self.batch_weight_max.min(pool.weight_max / 2);
        } else if !pool.has_restarted {
            self.batch_weight_max =
                (self.batch_weight_max + batch.weight / batch.members.len()).min(POOLED_WEIGHT_MAX);
        }
    }

    /// When the oldest batch becomes late.
    pub(super) fn deadline(&self) -> Option<Time> {
        let started_at = |batch: &SharedBatch| Some(batch.borrow().pool_state.as_ref()?.started_at);
        let start = self.batches.iter().find_map(started_at)?;
        Some(start + Micros(OVERDUE_BASE_TIME.0 + OVERDUE_FACTOR * self.mean_duration.0))
    }

    /// Marks the batched commits that take much longer than average as overdue. Returns whether it marked any.
    pub(super) fn mark_overdue_batches(&mut self, now: Time) -> bool {
        let count = self.batches.len();
        while self.deadline().is_some_and(|at| at <= now)
            && let Some(batch) = self.batches.pop_front()
        {
            batch.borrow_mut().pool_state.iter_mut().for_each(|pool| pool.is_overdue = true);
        }
        self.batches.len() < count
    }
}
