//! Transactions across groups that need the same keys, or are pipelined by one client, share one commit.
//!
//! Separately they would wait for each other's locks. So one core has at most one transaction in flight for a key.
//! Those that come meanwhile wait, and then go together as one call, in the order in which they came. The more clients
//! compete, the more each round carries.
//!
//! Transactions that share no key may share a commit too (`pool`).
//!
//! ```text
//! waiting ── its keys are free ───▶ one commit of all that share keys ──┬─ committed ─▶ each gets its reply
//!                                                                       └─ refused ───▶ each tries again by itself
//! ```
//!
//! A transaction that waits for a group which seems down has no locks, and must not hold its other keys up here either.
//! If it has several members, each tries again by itself. A single one is *suspended*, and only its own connection
//! waits for it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use sunstar_base::collections::{Map, Set};
use sunstar_base::{ConnectionId, Slot, Time};
use sunstar_kv::{KeyLock, LockMode, collect_declared_locks};
use sunstar_txn::coordinator::Method;

use super::batch::{BatchMember, Resource, SharedBatch, TxnBatch};
use super::pool::CommitPool;
use crate::connection::Pending;
use crate::context::Context;
use crate::plan::Request;
use crate::planted::{PlantedBug, is_planted};
use crate::protocol::{CallResult, Failure, Refusal, UNANSWERED_WRITE};

/// The maximum number of transactions that the gateway runs on copies of their keys at once (trial runs). Each has a
/// stack, and may have a Lua interpreter.
const TRIAL_RUNS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct CommitMerger {
    /// The cross-group transactions that are not batched into a commit yet, oldest first.
    unbatched_txns: Vec<BatchMember>,
    /// The batched commit in flight that uses each key or client pipeline.
    batch_by_resource: Map<Resource, SharedBatch>,
    /// The keys and pipelines still locked by batched commits that are already decided, each with its count of batches.
    releasing_resources: Map<Resource, usize>,
    pool: CommitPool,
    /// The connections with batches that are suspended for an outage, each with the number of those batches.
    suspended_clients: Map<ConnectionId, usize>,
    /// The number of unsuspended batches in flight that the gateway may have to run on copies of their keys.
    trial_run_count: usize,
    /// Whether a transaction was added, or a batch became overdue, since `take_batches` last looked at `unbatched_txns`.
    has_changed: bool,
    pub(crate) events: Rc<CommitEvents>,
}

/// Progress reports from batched commits in flight, such as decisions and stalls, for the `CommitMerger` to handle.
#[derive(Debug, Default)]
pub(crate) struct CommitEvents {
    pub(crate) decided_batches: RefCell<Vec<(TxnBatch, CallResult)>>,
    /// The batched commits that hold just one transaction, and wait for a group that seems down.
    pub(crate) stalled_batches: RefCell<Vec<SharedBatch>>,
    /// The keys and client pipelines that are free again, because their batched commit has released its last lock.
    pub(crate) released_resources: RefCell<Vec<Resource>>,
    /// Whether a shared commit in flight accepts more transactions again, or no longer delays unrelated ones.
    pub(crate) has_open_batch: Cell<bool>,
}

impl CommitMerger {
    pub(crate) fn add(&mut self, cx: &Context, job_id: u64, request: Request, pending: Pending) {
        let Request { step, call, merge_info, .. } = request;
        let work = merge_info.expect("the caller has looked");
        let mut keys = Vec::with_capacity(work.slots.len());
        // Treat a script that runs at the gateway as using its whole slots, because scripts on one slot usually share
        // undeclared keys and would conflict. A script that runs in its group just waits for the locks.
        let has_declared_locks = call.with_bytes(|call| collect_declared_locks(call, &mut keys));
        if !has_declared_locks && work.method != Method::Delegated {
            keys.extend(work.slots.iter().map(|&slot| KeyLock::of_slot(slot, LockMode::Exclusive)));
        }
        let keys = keys.into_iter().map(|key| Resource::Key(key.exclusive()));
        let pipeline = work.is_pipelined.then_some(Resource::Pipeline(pending.connection));
        let resources = keys.chain(pipeline).collect();
        let may_pool = work.method == Method::Drafted
            && work.primary_slot.is_none()
            && !work.slots.iter().any(|&slot| cx.slot_seems_down(slot));
        let groups = (may_pool && cx.rules.prepares_groups()).then(|| {
            let mut groups: Vec<_> = work.slots.iter().map(|&it| cx.view.group_of(it)).collect();
            groups.sort_unstable();
            groups.dedup();
            groups
        });
        self.unbatched_txns.push(BatchMember {
            queued_at: cx.now,
            job_id,
            step,
            pending,
            call,
            batching_info: work,
            resources,
            groups,
            has_key_conflict: false,
            members_max: usize::MAX,
        });
        self.has_changed = true;
    }

    /// Whether a script on one of these slots has just been committed across groups, and still has its locks.
    pub(crate) fn is_releasing_locks(&self, slots: &[Slot]) -> bool {
        let resource = |&slot| Resource::Key(KeyLock::of_slot(slot, LockMode::Exclusive));
        !self.releasing_resources.is_empty()
            && slots.iter().any(|slot| self.releasing_resources.contains_key(&resource(slot)))
    }

    #[inline]
    pub(crate) fn needs_batching(&self) -> bool {
        self.has_changed
            || !(self.batch_by_resource.is_empty() && self.suspended_clients.is_empty())
                && self.events.has_batch_events()
            || !self.releasing_resources.is_empty()
                && !self.events.released_resources.borrow().is_empty()
    }

    /// Frees the keys of a stalled single-transaction batch for other connections, unless the batch has ended.
    pub(crate) fn suspend(&mut self, batch: &mut TxnBatch) {
        let ([member], false) = (&mut batch.members[..], batch.is_suspended) else { return };
        for resource in member.resources.drain(..) {
            self.batch_by_resource.remove(&resource);
        }
        *self.suspended_clients.entry(member.pending.connection).or_default() += 1;
        self.trial_run_count -= usize::from(batch.commit_method.may_rehearse());
        batch.is_suspended = true;
    }

    /// Frees the keys of a decided batch, and returns its members with their outcomes. Its commit messages (`RUN`) are
    /// sent, and the next batch's prepares follow them on the same channels. Reads may overtake them, so a trial run at
    /// the gateway waits until the commits are answered.
    ///
    /// If the batch has timed out, the transactions queued behind it would too. They fail now if they have waited for
    /// half a timeout.
    pub(crate) fn finish_batch(
        &mut self,
        cx: &Context,
        batch: TxnBatch,
        outcome: CallResult,
    ) -> Vec<(BatchMember, CallResult)> {
        self.pool.record_decision(cx.now, &batch);
        let suspended = batch.is_suspended.then(|| batch.members[0].pending.connection);
        if let Some(connection) = suspended {
            let count = self.suspended_clients.remove(&connection).expect("it was set aside");
            self.suspended_clients.extend((count > 1).then_some((connection, count - 1)));
        } else {
            self.trial_run_count -= usize::from(batch.commit_method.may_rehearse());
        }
        for resource in batch.resources() {
            self.batch_by_resource.remove(&resource);
            *self.releasing_resources.entry(resource).or_default() += 1;
        }
        let mut timed_out = Vec::new();
        if outcome.as_ref().is_err_and(|it| it.is_outage() || *it == UNANSWERED_WRITE) {
            let stuck: Set<_> = batch.resources().collect();
            let has_timed_out = |it: &mut BatchMember| {
                let is_behind = suspended == Some(it.pending.connection)
                    || it.resources.iter().any(|resource| stuck.contains(resource));
                cx.now.since(it.queued_at).0 >= cx.settings.command_timeout.0 / 2 && is_behind
            };
            let expired = self.unbatched_txns.extract_if(.., has_timed_out);
            timed_out.extend(expired.map(|it| (it, Err(Refusal::QueueTimeout.into()))));
        }
        let mut outcomes = batch.split_outcome(outcome);
        outcomes.rotate_left(usize::from(is_planted(PlantedBug::MergedRepliesSwapped)));
        let mut members: Vec<_> = batch.members.into_iter().zip(outcomes).collect();
        if matches!(members[0].1, Err(Failure::Refused(Refusal::BatchFailed))) {
            self.requeue_pipelined(&mut members);
        }
        members.extend(timed_out);
        members
    }

    /// Requeues the transactions of a failed batch whose pipelines must stay ordered. They are retried in batches of 1,
    /// 1, 2, 4 and so on, so that one which must run alone does not force a separate commit on all others.
    fn requeue_pipelined(&mut self, members: &mut Vec<(BatchMember, CallResult)>) {
        let mut counts = Map::<_, usize>::default();
        for member in members.iter().map(|it| &it.0).chain(&self.unbatched_txns) {
            *counts.entry(member.pending.connection).or_default() += 1;
        }
        let ordered = members.extract_if(.., |(it, _)| counts[&it.pending.connection] > 1);
        let sizes = (0_usize..).map(|at| 1 << at.max(1).ilog2());
        let limit = |((it, _), members_max)| BatchMember { members_max, groups: None, ..it };
        self.unbatched_txns.splice(..0, ordered.zip(sizes).map(limit));
    }

    /// Batches the queued transactions that can start, and returns the new batches. None overtakes one that still waits.
    pub(crate) fn take_batches(&mut self, now: Time) -> Vec<SharedBatch> {
        self.has_changed = false;
        self.events.has_open_batch.set(false);
        for resource in self.events.released_resources.take() {
            let count = self.releasing_resources.remove(&resource).expect("its batch has ended");
            self.releasing_resources.extend((count > 1).then_some((resource, count - 1)));
        }
        let (mut batches, mut wanted) = (Vec::new(), Set::default());
        self.pool.begin_batching();
        for mut member in std::mem::take(&mut self.unbatched_txns) {
            let suspended = &self.suspended_clients;
            if !suspended.is_empty() && suspended.contains_key(&member.pending.connection) {
                self.unbatched_txns.push(member);
                continue;
            }
            let needs = &member.resources;
            member.has_key_conflict =
                member.has_key_conflict || self.has_key_conflict(needs, &wanted);
            let mut shared =
                needs.iter().filter_map(|resource| self.batch_by_resource.get(resource));
            let found = shared.next().cloned();
            let fits = |batch: &SharedBatch| {
                batch.borrow().accepts_member(&member)
                    && shared.all(|other| Rc::ptr_eq(other, batch))
            };
            let may_rehearse = member.batching_info.method.may_rehearse();
            let is_early = may_rehearse && self.trial_run_count >= TRIAL_RUNS_MAX
                || member.batching_info.method == Method::Rehearsed
                    && needs.iter().any(|resource| self.releasing_resources.contains_key(resource));
            if found.as_ref().is_none_or(fits)
                && !is_early
                && !needs.iter().any(|resource| wanted.contains(resource))
                && let Some(batch) = found.or_else(|| self.find_batch(now, &member))
            {
                batches.extend(batch.borrow().members.is_empty().then(|| batch.clone()));
                self.batch_by_resource
                    .extend(needs.iter().map(|&resource| (resource, batch.clone())));
                let mut batch = batch.borrow_mut();
                self.trial_run_count +=
                    usize::from(may_rehearse && !batch.commit_method.may_rehearse());
                batch.add(member);
            } else {
                wanted.extend(needs.iter().copied());
                self.unbatched_txns.push(member);
            }
        }
        batches
    }

    /// Whether a batched commit uses one of the keys in `needs`, or an older transaction waits for one.
    fn has_key_conflict(&self, needs: &[Resource], wanted: &Set<Resource>) -> bool {
        let mut keys = needs.iter().filter(|resource| matches!(resource, Resource::Key(_)));
        keys.any(|key| self.batch_by_resource.contains_key(key) || wanted.contains(key))
    }

    /// Returns an existing or new batch for a transaction that shares no key with any batch; `None` if it must wait.
    fn find_batch(&mut self, now: Time, member: &BatchMember) -> Option<SharedBatch> {
        match &member.groups {
            Some(groups) => self.pool.find_batch(now, member, groups),
            None => Some(TxnBatch::open(None)),
        }
    }

    /// When [`Self::mark_overdue_batches`] is due.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.pool.deadline()
    }

    /// Marks the batches of unrelated transactions that are overdue, and returns whether there are any.
    pub(crate) fn mark_overdue_batches(&mut self, now: Time) -> bool {
        let has_late = self.pool.mark_overdue_batches(now);
        self.has_changed |= has_late;
        has_late
    }
}

impl CommitEvents {
    fn has_batch_events(&self) -> bool {
        self.has_open_batch.get()
            || !self.decided_batches.borrow().is_empty()
            || !self.stalled_batches.borrow().is_empty()
    }
}
