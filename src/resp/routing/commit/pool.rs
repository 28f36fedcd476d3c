//! Pools simple transactions, such as `MSET`, that share no key (*strangers*) into one commit. A commit pays for each
//! of its groups, so ten transactions on twelve groups then cost little more than two.
//!
//! Strangers must not suffer from each other's groups:
//! - A prepared key stays locked while the home slot's group is down. So that group is one that all of them need.
//! - A batch that is late is split, unless its commit was sent. It may be waiting for a group that is down, or for a dead gateway's lock.
//! - Work on a contested key goes only with work on the same groups. A batch with many such keys would conflict with all others.
//!
//! The strangers of one event-loop turn go together. While a few batches are in flight the next ones wait, so batches
//! grow with the load. A large batch meets other gateways' locks more often, and repeats more work. So the largest
//! weight is halved when one has had to begin again, and grows by a member otherwise.

use std::collections::VecDeque;

use sunstar_base::backoff::Backoff;
use sunstar_base::collections::Map;
use sunstar_base::{GroupId, Micros, RoundTrip, Time};
use sunstar_txn::coordinator::Method;

use super::batch::{BatchMember, PooledBatchState, TxnBatch, TxnBatchHandle};

/// The most keys, roughly, in a batch of unrelated transactions that commit together. Larger ones gain little.
const POOLED_BATCH_WEIGHT_MAX: usize = 256;

/// A new transaction waits while its groups average more than this many batched commits in flight. Batches that are
/// full or delayed do not count.
const BATCHES_PER_GROUP_MAX: usize = 1;

/// The bounds of the time after which a batch is overdue.
const BATCH_TIMEOUT: Backoff = Backoff::from_millis(200, 2_200);

/// The cap on one batch's duration in the moving average, so that an outage cannot inflate the average.
const BATCH_DURATION_SAMPLE_MAX: Micros = Micros::from_millis(500);

#[derive(Debug)]
pub(super) struct TxnBatchPool {
    /// The batches being committed, oldest first, except those that take unusually long. A decided batch loses its
    /// `pool_state`, and stays here until the next `recount_in_flight`.
    batches: VecDeque<TxnBatchHandle>,
    /// For each group, a batch that has not begun to commit and in which every transaction uses that group.
    unstarted_by_group: Map<GroupId, TxnBatchHandle>,
    /// For each group, the number of its batches that count against `BATCHES_PER_GROUP_MAX`.
    in_flight_by_group: Map<GroupId, usize>,
    batch_weight_max: usize,
    /// The times from a batch's start to its decision.
    durations: RoundTrip,
}

impl Default for TxnBatchPool {
    fn default() -> Self {
        let (batches, unstarted_by_group, in_flight_by_group, durations) = Default::default();
        let batch_weight_max = POOLED_BATCH_WEIGHT_MAX;
        Self { batches, unstarted_by_group, in_flight_by_group, batch_weight_max, durations }
    }
}

impl TxnBatchPool {
    /// Counts the batches in flight. Call it before a series of [`Self::find_or_open_batch`].
    pub(super) fn recount_in_flight(&mut self) {
        self.unstarted_by_group.clear();
        self.in_flight_by_group.clear();
        self.batches.retain(|batch| {
            let Some(pool) = &batch.borrow().pool_state else { return false };
            for &group in pool.groups.iter().filter(|_| pool.counts_as_in_flight) {
                *self.in_flight_by_group.entry(group).or_default() += 1;
            }
            true
        });
    }

    /// Returns the batch, perhaps a new one, for a transaction that needs these groups; `None` if it must wait.
    pub(super) fn find_or_open_batch(
        &mut self,
        now: Time,
        member: &BatchMember,
        groups: &[GroupId],
    ) -> Option<TxnBatchHandle> {
        for group in groups {
            let Some(shared) = self.unstarted_by_group.get(group).cloned() else { continue };
            let mut batch = shared.borrow_mut();
            let pool = batch.pool_state.as_ref();
            let is_alike =
                pool.is_some_and(|it| it.groups_needed_by_all == groups && it.groups == groups);
            if !is_alike && (member.has_key_conflict || batch.has_key_conflict()) {
                continue;
            }
            let fits = batch.commit_method == Method::Drafted
                && batch.weight + member.weight() <= self.batch_weight_max
                && batch.accepts_member(member);
            let pool = batch.pool_state.as_mut().expect("strangers have begun the batch");
            if fits {
                let is_unused = |group: &mut GroupId| groups.binary_search(group).is_err();
                for lost in pool.groups_needed_by_all.extract_if(.., is_unused) {
                    self.unstarted_by_group.remove(&lost);
                }
                pool.has_unrelated_txns = true;
                self.add_groups(pool, groups);
                return Some(shared.clone());
            }
            for closed in &pool.groups_needed_by_all {
                self.unstarted_by_group.remove(closed);
            }
            pool.counts_as_in_flight = false;
            for &used in &pool.groups {
                self.in_flight_by_group.entry(used).and_modify(|count| *count -= 1);
            }
        }
        let ahead: usize =
            groups.iter().filter_map(|group| self.in_flight_by_group.get(group)).sum();
        // Wait while the groups have too many commits in flight, but only for one mean commit duration. Otherwise
        // transactions on less busy groups, which keep starting, could starve this one.
        let is_busy = ahead > BATCHES_PER_GROUP_MAX * groups.len();
        if !member.has_key_conflict && is_busy && now.since(member.queued_at) <= self.durations.mean
        {
            return None;
        }
        let mut pool = PooledBatchState {
            started_at: now,
            groups_needed_by_all: groups.to_vec(),
            weight_max: self.batch_weight_max,
            counts_as_in_flight: true,
            ..PooledBatchState::default()
        };
        self.add_groups(&mut pool, groups);
        let batch = TxnBatch::new_open(Some(pool));
        self.unstarted_by_group.extend(groups.iter().map(|&group| (group, batch.clone())));
        self.batches.push_back(batch.clone());
        Some(batch)
    }

    fn add_groups(&mut self, pool: &mut PooledBatchState, groups: &[GroupId]) {
        for &group in groups {
            if let Err(at) = pool.groups.binary_search(&group) {
                pool.groups.insert(at, group);
                *self.in_flight_by_group.entry(group).or_default() += 1;
            }
        }
    }

    /// Updates the mean commit duration and the adaptive batch size limit, once a batch's commit is decided.
    pub(super) fn adapt_to_commit_duration(&mut self, now: Time, batch: &TxnBatch) {
        let Some(pool) = &batch.pool_state else { return };
        self.durations.record(now.since(pool.started_at).min(BATCH_DURATION_SAMPLE_MAX));
        if pool.has_commit_restarted && pool.has_unrelated_txns {
            // Halve the limit that this batch started with, not the current one, so concurrent failures halve it only once.
            self.batch_weight_max = self.batch_weight_max.min(pool.weight_max / 2);
        } else if !pool.has_commit_restarted {
            self.batch_weight_max = (self.batch_weight_max + batch.weight / batch.members.len())
                .min(POOLED_BATCH_WEIGHT_MAX);
        }
    }

    /// Returns when the oldest batch of transactions counts as overdue, based on the mean time that a commit takes.
    pub(super) fn deadline(&self) -> Option<Time> {
        let started_at =
            |batch: &TxnBatchHandle| Some(batch.borrow().pool_state.as_ref()?.started_at);
        Some(self.batches.iter().find_map(started_at)? + self.durations.timeout(BATCH_TIMEOUT))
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
