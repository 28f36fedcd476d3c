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
use sunstar_kv::{KeyLock, LockMode, add_locks_for_declared_keys};
use sunstar_txn::coordinator::Method;

use super::batch::{BatchMember, KeyOrPipeline, TxnBatch, TxnBatchHandle};
use super::pool::TxnBatchPool;
use crate::connection::Pending;
use crate::context::Context;
use crate::plan::StepRequest;
use crate::protocol::{CallResult, Failure, Refusal, UNANSWERED_WRITE_FAILURE};

/// The maximum number of transactions that the gateway runs on copies of their keys at once (rehearsals). Each has a
/// stack, and may have a Lua interpreter.
const REHEARSALS_MAX: usize = 256;

/// The bytes that the replies of one batch should have together.
const BATCH_REPLY_BYTES: usize = 8 << 20;

#[derive(Debug, Default)]
pub(crate) struct TxnCommitBatcher {
    /// The cross-group transactions that are not batched into a commit yet, oldest first.
    unbatched_txns: Vec<BatchMember>,
    /// Maps each key, and each client's pipeline, to the batch of transactions being committed that uses it.
    batch_by_key_or_pipeline: Map<KeyOrPipeline, TxnBatchHandle>,
    /// For each key or pipeline, the batches that have committed or aborted but not yet released their lock on it.
    locks_of_decided_commits: Map<KeyOrPipeline, DecidedBatches>,
    batch_pool: TxnBatchPool,
    /// For each connection, how many of its transaction batches are paused because a group is down.
    suspended_batches_by_client: Map<ConnectionId, usize>,
    /// How many transaction batches in flight may need a rehearsal, in which the gateway executes them on copies of
    /// their keys. Suspended batches do not count.
    rehearsal_count: usize,
    /// Whether `take_batches` must look at `unbatched_txns` again: one was added, or a running batch is taking too long.
    has_new_or_overdue_txns: bool,
    pub(crate) commit_events: Rc<CommitProgressEvents>,
}

#[derive(Debug, Default)]
struct DecidedBatches {
    count: usize,
    /// The client of the newest batch, if all its transactions are from one.
    only_client: Option<ConnectionId>,
}

/// Progress reports from batched commits in flight, such as decisions and stalls, for the `TxnCommitBatcher` to handle.
#[derive(Debug, Default)]
pub(crate) struct CommitProgressEvents {
    pub(crate) decided_batches: RefCell<Vec<(TxnBatch, CallResult)>>,
    /// The batched commits that hold just one transaction, and wait for a group that seems down.
    pub(crate) stalled_batches: RefCell<Vec<TxnBatchHandle>>,
    /// The keys and client pipelines whose next transactions may start, as their last commit has released its locks.
    pub(crate) unlocked_keys_and_pipelines: RefCell<Vec<KeyOrPipeline>>,
    /// Set when a batch being committed has reopened to new transactions, or has stopped delaying unrelated ones.
    pub(crate) has_reopened_batch: Cell<bool>,
}

impl TxnCommitBatcher {
    pub(crate) fn add(
        &mut self,
        cx: &Context,
        job_id: u64,
        request: StepRequest,
        pending_command: Pending,
    ) {
        let StepRequest { step_id, call, batching_info, .. } = request;
        let work = batching_info.expect("the caller has looked");
        let mut keys = Vec::with_capacity(work.slots.len());
        // Assume that a script run at the gateway uses every key of its slots: scripts on one slot often share
        // undeclared keys, and would conflict. A script run inside its group just waits for the locks.
        let has_declared_locks =
            call.with_bytes(|call| add_locks_for_declared_keys(call, &mut keys));
        if !has_declared_locks && work.commit_method != Method::Delegated {
            let whole_slot = |&slot| KeyLock::of_whole_slot(slot, LockMode::Exclusive);
            keys.extend(work.slots.iter().map(whole_slot));
        }
        let keys = keys.into_iter().map(|key| KeyOrPipeline::Key(key.to_exclusive()));
        let pipeline = work
            .shares_pipeline_commit
            .then_some(KeyOrPipeline::ClientPipeline(pending_command.connection));
        let used_keys_and_pipelines = keys.chain(pipeline).collect();
        let may_pool = work.commit_method == Method::Drafted
            && work.home_slot.is_none()
            && !work.slots.iter().any(|&slot| cx.slot_seems_down(slot));
        let groups = may_pool.then(|| {
            let mut groups: Vec<_> =
                work.slots.iter().map(|&it| cx.topology.group_of(it)).collect();
            groups.sort_unstable();
            groups.dedup();
            groups
        });
        self.unbatched_txns.push(BatchMember {
            queued_at: cx.now,
            job_id,
            step_id,
            pending_command,
            encoded_txn: call,
            batching_info: work,
            used_keys_and_pipelines,
            groups,
            has_key_conflict: false,
            batch_len_max: usize::MAX,
        });
        self.has_new_or_overdue_txns = true;
    }

    /// Whether a cross-group script that used one of `slots` has committed but not yet released its locks.
    pub(crate) fn is_releasing_locks(&self, slots: &[Slot]) -> bool {
        let resource =
            |&slot| KeyOrPipeline::Key(KeyLock::of_whole_slot(slot, LockMode::Exclusive));
        !self.locks_of_decided_commits.is_empty()
            && slots.iter().any(|slot| self.locks_of_decided_commits.contains_key(&resource(slot)))
    }

    /// Whether a commit of this client is decided, but has not yet released its locks.
    #[inline]
    pub(crate) fn is_releasing_for(&self, client: ConnectionId) -> bool {
        !self.locks_of_decided_commits.is_empty()
            && self.locks_of_decided_commits.contains_key(&KeyOrPipeline::ClientPipeline(client))
    }

    #[inline]
    pub(crate) fn has_work(&self) -> bool {
        self.has_new_or_overdue_txns
            || !(self.batch_by_key_or_pipeline.is_empty()
                && self.suspended_batches_by_client.is_empty())
                && self.commit_events.has_batch_events()
            || !self.locks_of_decided_commits.is_empty()
                && !self.commit_events.unlocked_keys_and_pipelines.borrow().is_empty()
    }

    /// Lets other connections use the keys of a stalled batch, if it has just one transaction and has not ended.
    pub(crate) fn suspend(&mut self, batch: &mut TxnBatch) {
        let ([member], false) = (&mut batch.members[..], batch.is_suspended) else { return };
        for resource in member.used_keys_and_pipelines.drain(..) {
            self.batch_by_key_or_pipeline.remove(&resource);
        }
        *self.suspended_batches_by_client.entry(member.pending_command.connection).or_default() +=
            1;
        self.rehearsal_count -= usize::from(batch.commit_method.may_rehearse());
        batch.is_suspended = true;
    }

    /// Frees the keys of a batch whose commit is decided, and returns its transactions with their outcomes. The next
    /// batch may prepare at once, since its requests follow this batch's commit messages (`RUN`) on the same channels.
    /// Reads may overtake those, so a transaction that runs at the gateway waits until they are answered, and the clients
    /// that compete for the keys gather meanwhile. A client that follows only itself begins at once, and only its reads of
    /// the locked slots wait.
    ///
    /// If the batch has timed out, the transactions queued behind it would too. They fail now if they have waited for
    /// half a timeout.
    pub(crate) fn finish_batch(
        &mut self,
        cx: &Context,
        batch: TxnBatch,
        mut outcome: CallResult,
    ) -> Vec<(BatchMember, CallResult)> {
        self.batch_pool.adapt_to_commit_duration(cx.now, &batch);
        let suspended = batch.is_suspended.then(|| batch.members[0].pending_command.connection);
        if let Some(connection) = suspended {
            let count =
                self.suspended_batches_by_client.remove(&connection).expect("it was set aside");
            self.suspended_batches_by_client.extend((count > 1).then_some((connection, count - 1)));
        } else {
            self.rehearsal_count -= usize::from(batch.commit_method.may_rehearse());
        }
        let mut clients = batch.members.iter().map(|it| it.pending_command.connection);
        let only_client = clients.next().filter(|&first| clients.all(|it| it == first));
        for resource in batch.used_keys_and_pipelines() {
            self.batch_by_key_or_pipeline.remove(&resource);
            let decided = self.locks_of_decided_commits.entry(resource).or_default();
            *decided = DecidedBatches { count: decided.count + 1, only_client };
        }
        let mut timed_out = Vec::new();
        if matches!(outcome, Err(Failure::Refused(Refusal::NoRoom | Refusal::BatchFailed))) {
            // This is no timeout: each transaction runs by itself now, and can then wait for room.
            outcome = Err(Refusal::BatchFailed.into());
        } else if outcome
            .as_ref()
            .is_err_and(|it| it.is_outage() || *it == UNANSWERED_WRITE_FAILURE)
        {
            let stuck: Set<_> = batch.used_keys_and_pipelines().collect();
            let has_timed_out = |it: &mut BatchMember| {
                let is_behind = suspended == Some(it.pending_command.connection)
                    || it.used_keys_and_pipelines.iter().any(|resource| stuck.contains(resource));
                cx.now.since(it.queued_at).0 >= cx.settings.command_timeout.0 / 2 && is_behind
            };
            let expired = self.unbatched_txns.extract_if(.., has_timed_out);
            timed_out.extend(expired.map(|it| (it, Err(Refusal::QueueTimeout.into()))));
        }
        if let Ok(replies) = &outcome {
            self.limit_next_batches(&batch, replies.len());
        }
        let outcomes = batch.split_outcome(outcome);
        let mut members: Vec<_> = batch.members.into_iter().zip(outcomes).collect();
        if matches!(members[0].1, Err(Failure::Refused(Refusal::BatchFailed))) {
            self.requeue_failed_pipeline_txns(&mut members);
        }
        members.extend(timed_out);
        members
    }

    /// Keeps the batches that follow on the same keys short if this one's replies were large, since all are held at once.
    fn limit_next_batches(&mut self, batch: &TxnBatch, reply_bytes: usize) {
        let len_max = BATCH_REPLY_BYTES * batch.members.len() / reply_bytes.max(1);
        if len_max < self.unbatched_txns.len() {
            let keys: Set<_> = batch.used_keys_and_pipelines().collect();
            for next in &mut self.unbatched_txns {
                if next.used_keys_and_pipelines.iter().any(|it| keys.contains(it)) {
                    next.batch_len_max = next.batch_len_max.min(len_max.max(2));
                }
            }
        }
    }

    /// After a shared commit fails, requeues the transactions that must stay in pipeline order. They retry in batches
    /// of 1, 1, 2, 4 and so on, which isolates one that must run alone while the rest still share commits.
    fn requeue_failed_pipeline_txns(&mut self, members: &mut Vec<(BatchMember, CallResult)>) {
        let mut counts = Map::<_, usize>::default();
        for member in members.iter().map(|it| &it.0).chain(&self.unbatched_txns) {
            *counts.entry(member.pending_command.connection).or_default() += 1;
        }
        let ordered = members.extract_if(.., |(it, _)| counts[&it.pending_command.connection] > 1);
        let sizes = (0_usize..).map(|at| 1 << at.max(1).ilog2());
        let limit = |((it, _), batch_len_max)| BatchMember { batch_len_max, groups: None, ..it };
        self.unbatched_txns.splice(..0, ordered.zip(sizes).map(limit));
    }

    /// Groups the queued transactions that can start into new batches. None overtakes a transaction that must still wait.
    pub(crate) fn take_batches(&mut self, now: Time) -> Vec<TxnBatchHandle> {
        self.has_new_or_overdue_txns = false;
        self.commit_events.has_reopened_batch.set(false);
        for resource in self.commit_events.unlocked_keys_and_pipelines.take() {
            let mut decided =
                self.locks_of_decided_commits.remove(&resource).expect("its batch has ended");
            decided.count -= 1;
            self.locks_of_decided_commits
                .extend((decided.count > 0).then_some((resource, decided)));
        }
        let (mut batches, mut wanted) = (Vec::new(), Set::default());
        self.batch_pool.recount_in_flight();
        for mut member in std::mem::take(&mut self.unbatched_txns) {
            let suspended = &self.suspended_batches_by_client;
            if !suspended.is_empty() && suspended.contains_key(&member.pending_command.connection) {
                self.unbatched_txns.push(member);
                continue;
            }
            let needs = &member.used_keys_and_pipelines;
            member.has_key_conflict =
                member.has_key_conflict || self.has_key_conflict(needs, &wanted);
            let mut shared = needs.iter().filter_map(|it| self.batch_by_key_or_pipeline.get(it));
            let found = shared.next().cloned();
            let fits = |batch: &TxnBatchHandle| {
                batch.borrow().accepts_member(&member)
                    && shared.all(|other| Rc::ptr_eq(other, batch))
            };
            let may_rehearse = member.batching_info.commit_method.may_rehearse();
            let mut decided = needs.iter().filter_map(|it| self.locks_of_decided_commits.get(it));
            let is_early = may_rehearse && self.rehearsal_count >= REHEARSALS_MAX
                || member.batching_info.commit_method == Method::Rehearsed
                    && decided.any(|it| it.only_client != Some(member.pending_command.connection));
            if found.as_ref().is_none_or(fits)
                && !is_early
                && !needs.iter().any(|resource| wanted.contains(resource))
                && let Some(batch) = found.or_else(|| self.find_or_open_batch(now, &member))
            {
                batches.extend(batch.borrow().members.is_empty().then(|| batch.clone()));
                self.batch_by_key_or_pipeline.extend(needs.iter().map(|&it| (it, batch.clone())));
                let mut batch = batch.borrow_mut();
                self.rehearsal_count +=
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
    fn has_key_conflict(&self, needs: &[KeyOrPipeline], wanted: &Set<KeyOrPipeline>) -> bool {
        let mut keys = needs.iter().filter(|resource| matches!(resource, KeyOrPipeline::Key(_)));
        keys.any(|key| self.batch_by_key_or_pipeline.contains_key(key) || wanted.contains(key))
    }

    /// Returns an existing or new batch for a transaction that shares no key with any batch; `None` if it must wait.
    fn find_or_open_batch(&mut self, now: Time, member: &BatchMember) -> Option<TxnBatchHandle> {
        match &member.groups {
            Some(groups) => self.batch_pool.find_or_open_batch(now, member, groups),
            None => Some(TxnBatch::new_open(None)),
        }
    }

    /// Returns when to call [`Self::mark_overdue_batches`] next, to flag commits that take unusually long.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.batch_pool.deadline()
    }

    /// Marks the batches (of transactions without common keys) whose commit takes too long. Returns whether it found any.
    pub(crate) fn mark_overdue_batches(&mut self, now: Time) -> bool {
        let has_late = self.batch_pool.mark_overdue_batches(now);
        self.has_new_or_overdue_txns |= has_late;
        has_late
    }
}

impl CommitProgressEvents {
    fn has_batch_events(&self) -> bool {
        self.has_reopened_batch.get()
            || !self.decided_batches.borrow().is_empty()
            || !self.stalled_batches.borrow().is_empty()
    }
}
