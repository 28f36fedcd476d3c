//! Transactions across groups that need the same keys, or are pipelined by one client, share one commit.
//!
//! Left to themselves they would wait for each other's locks. So one core has at most one transaction in
//! flight for a key. Those that come meanwhile wait, and then go together as one call, in the order in which they came.
//! The more clients compete, the more each round carries.
//!
//! Transactions that share no key may share a commit too (`strangers`).
//!
//! ```text
//! waiting ── its keys are free ───▶ one commit of all that share keys ──┬─ committed ─▶ each gets its reply
//!                                                                       └─ refused ───▶ each tries again by itself
//! ```
//!
//! A transaction that waits for a group which seems down has no locks, and must not hold its other keys up here either. If it has
//! several members, each tries again by itself. A single one is *set aside*, and only its own connection waits for it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use sunstar_base::collections::{Map, Set};
use sunstar_base::{ConnectionId, Slot, Time};
use sunstar_kv::{KeyLock, LockMode, named_keys};
use sunstar_txn::coordinator::Method;

use super::batch::{Batch, Member, Need, SharedBatch};
use super::strangers::Strangers;
use crate::connection::Pending;
use crate::context::Context;
use crate::plan::Request;
use crate::planted::{PlantedBug, is_planted};
use crate::protocol::{Answered, Failure, Refusal, UNANSWERED};

/// The most batches that may be rehearsed at a time. Each has a stack, and may have an interpreter.
const REHEARSED_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Merger {
    /// The work that is in no batch yet, oldest first.
    waiting: Vec<Member>,
    /// The keys and pipelines that batches in flight use, each with its batch.
    taken: Map<Need, SharedBatch>,
    /// The keys and pipelines of decided batches that still have their locks, each with the number of such batches.
    releasing: Map<Need, usize>,
    strangers: Strangers,
    /// The connections whose work is set aside, each with the number of such batches.
    aside: Map<ConnectionId, usize>,
    /// How many batches in flight may be rehearsed, not counting those that are set aside.
    rehearsed: usize,
    /// Work has been added since `take_batches` last looked at `waiting`.
    has_changed: bool,
    pub(crate) events: Rc<BatchEvents>,
}

/// The events of batches in flight that the merger has not handled yet.
#[derive(Debug, Default)]
pub(crate) struct BatchEvents {
    pub(crate) decided: RefCell<Vec<(Batch, Answered)>>,
    /// The batches that have a single member, and wait for a group that seems down.
    pub(crate) stalled: RefCell<Vec<SharedBatch>>,
    /// The keys and pipelines of decided batches that have released their last lock.
    pub(crate) released: RefCell<Vec<Need>>,
    /// A batch in flight accepts new members again, or no longer keeps strangers waiting.
    pub(crate) has_opened: Cell<bool>,
}

impl Merger {
    pub(crate) fn add(&mut self, cx: &Context, number: u64, request: Request, pending: Pending) {
        let Request { step, call, merged, .. } = request;
        let work = merged.expect("the caller has looked");
        let mut keys = Vec::with_capacity(work.slots.len());
        // A rehearsed script counts as using its whole slots: scripts that name different keys of a slot mostly share
        // others, and would have to run again. A delegated one only waits for their locks.
        if !call.with_flat(|call| named_keys(call, &mut keys)) && work.method != Method::Delegated {
            keys.extend(work.slots.iter().map(|&slot| KeyLock::of_slot(slot, LockMode::Exclusive)));
        }
        let keys = keys.into_iter().map(|key| Need::Key(key.exclusive()));
        let needs =
            keys.chain(work.is_pipelined.then_some(Need::Pipeline(pending.connection))).collect();
        let is_sociable = work.method == Method::Drafted
            && work.primary.is_none()
            && !work.slots.iter().any(|&slot| cx.seems_down(slot));
        let groups = (is_sociable && cx.rules.prepares_groups()).then(|| {
            let mut groups: Vec<_> = work.slots.iter().map(|&it| cx.view.group_of(it)).collect();
            groups.sort_unstable();
            groups.dedup();
            groups
        });
        self.waiting.push(Member {
            since: cx.now,
            number,
            step,
            pending,
            call,
            work,
            needs,
            groups,
            is_contested: false,
            members_max: usize::MAX,
        });
        self.has_changed = true;
    }

    /// Whether a script on one of these slots has just been committed across groups, and still has its locks.
    pub(crate) fn is_releasing(&self, slots: &[Slot]) -> bool {
        let need = |&slot| Need::Key(KeyLock::of_slot(slot, LockMode::Exclusive));
        !self.releasing.is_empty()
            && slots.iter().any(|slot| self.releasing.contains_key(&need(slot)))
    }

    #[inline]
    pub(crate) fn is_due(&self) -> bool {
        self.has_changed
            || !(self.taken.is_empty() && self.aside.is_empty()) && self.events.concerns_batches()
            || !self.releasing.is_empty() && !self.events.released.borrow().is_empty()
    }

    /// Lets other connections use the keys of a batch of one member, unless it has ended meanwhile.
    pub(crate) fn set_aside(&mut self, batch: &mut Batch) {
        let ([member], false) = (&mut batch.members[..], batch.is_aside) else { return };
        for need in member.needs.drain(..) {
            self.taken.remove(&need);
        }
        *self.aside.entry(member.pending.connection).or_default() += 1;
        self.rehearsed -= usize::from(batch.method.may_rehearse());
        batch.is_aside = true;
    }

    /// Frees the keys of a decided batch, and returns its members with their outcomes. Its `RUN`s have been sent, and the next
    /// batch's prepares follow them on the same channels. Reads do not, so a rehearsal waits until they are answered.
    ///
    /// If the batch has timed out, so would the work that waits behind it. That fails too, if it has waited for half a timeout.
    pub(crate) fn end(
        &mut self,
        cx: &Context,
        batch: Batch,
        outcome: Answered,
    ) -> Vec<(Member, Answered)> {
        self.strangers.note_end(cx.now, &batch);
        let aside = batch.is_aside.then(|| batch.members[0].pending.connection);
        if let Some(connection) = aside {
            let count = self.aside.remove(&connection).expect("it was set aside");
            self.aside.extend((count > 1).then_some((connection, count - 1)));
        } else {
            self.rehearsed -= usize::from(batch.method.may_rehearse());
        }
        for need in batch.needs() {
            self.taken.remove(&need);
            *self.releasing.entry(need).or_default() += 1;
        }
        let mut doomed = Vec::new();
        if outcome.as_ref().is_err_and(|it| it.is_outage() || *it == UNANSWERED) {
            let stuck: Set<_> = batch.needs().collect();
            let is_doomed = |it: &mut Member| {
                let is_behind = aside == Some(it.pending.connection)
                    || it.needs.iter().any(|need| stuck.contains(need));
                cx.now.since(it.since).0 >= cx.settings.timeout.0 / 2 && is_behind
            };
            doomed.extend(
                self.waiting.extract_if(.., is_doomed).map(|it| (it, Err(Refusal::Late.into()))),
            );
        }
        let mut outcomes = batch.outcomes(outcome);
        outcomes.rotate_left(usize::from(is_planted(PlantedBug::MergedRepliesSwapped)));
        let mut members: Vec<_> = batch.members.into_iter().zip(outcomes).collect();
        if matches!(members[0].1, Err(Failure::Refused(Refusal::Unshared))) {
            self.take_back_pipelines(&mut members);
        }
        members.extend(doomed);
        members
    }

    /// Puts the members of a failed batch back into `waiting` if their pipelines have an order to keep. They go in
    /// batches of 1, 1, 2, 4 and so on, so one that must be alone does not cost each of the others a commit.
    fn take_back_pipelines(&mut self, members: &mut Vec<(Member, Answered)>) {
        let mut counts = Map::<_, usize>::default();
        for member in members.iter().map(|it| &it.0).chain(&self.waiting) {
            *counts.entry(member.pending.connection).or_default() += 1;
        }
        let ordered = members.extract_if(.., |(it, _)| counts[&it.pending.connection] > 1);
        let sizes = (0_usize..).map(|at| 1 << at.max(1).ilog2());
        let ordered = ordered.zip(sizes).map(|((it, _), members_max)| Member {
            members_max,
            groups: None,
            ..it
        });
        self.waiting.splice(..0, ordered);
    }

    /// Batches the waiting work that can go, and returns the new batches. Later work cannot overtake work that stays.
    pub(crate) fn take_batches(&mut self, now: Time) -> Vec<SharedBatch> {
        self.has_changed = false;
        self.events.has_opened.set(false);
        for need in self.events.released.take() {
            let count = self.releasing.remove(&need).expect("its batch has ended");
            self.releasing.extend((count > 1).then_some((need, count - 1)));
        }
        let (mut batches, mut wanted) = (Vec::new(), Set::default());
        self.strangers.begin_batching();
        for mut member in std::mem::take(&mut self.waiting) {
            if !self.aside.is_empty() && self.aside.contains_key(&member.pending.connection) {
                self.waiting.push(member);
                continue;
            }
            let needs = &member.needs;
            member.is_contested = member.is_contested || self.is_contested(needs, &wanted);
            let mut shared = needs.iter().filter_map(|need| self.taken.get(need));
            let found = shared.next().cloned();
            let fits = |batch: &SharedBatch| {
                batch.borrow().has_room(&member) && shared.all(|other| Rc::ptr_eq(other, batch))
            };
            let may_rehearse = member.work.method.may_rehearse();
            let is_early = may_rehearse && self.rehearsed >= REHEARSED_MAX
                || member.work.method == Method::Rehearsed
                    && needs.iter().any(|need| self.releasing.contains_key(need));
            if found.as_ref().is_none_or(fits)
                && !is_early
                && !needs.iter().any(|need| wanted.contains(need))
                && let Some(batch) = found.or_else(|| self.find_batch(now, &member))
            {
                batches.extend(batch.borrow().members.is_empty().then(|| batch.clone()));
                self.taken.extend(needs.iter().map(|&need| (need, batch.clone())));
                let mut batch = batch.borrow_mut();
                self.rehearsed += usize::from(may_rehearse && !batch.method.may_rehearse());
                batch.add(member);
            } else {
                wanted.extend(needs.iter().copied());
                self.waiting.push(member);
            }
        }
        batches
    }

    /// Whether a batch has one of these keys, or older work waits for one.
    fn is_contested(&self, needs: &[Need], wanted: &Set<Need>) -> bool {
        let mut keys = needs.iter().filter(|need| matches!(need, Need::Key(_)));
        keys.any(|key| self.taken.contains_key(key) || wanted.contains(key))
    }

    /// The batch for work that shares no key with any: one of strangers, or an empty one. `None` if the work is to wait.
    fn find_batch(&mut self, now: Time, member: &Member) -> Option<SharedBatch> {
        match &member.groups {
            Some(groups) => self.strangers.find_batch(now, member, groups),
            None => Some(Batch::open(None)),
        }
    }

    /// When [`Self::mark_late`] is due.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.strangers.deadline()
    }

    /// Marks the batches of strangers that have become late, and returns whether there are any.
    pub(crate) fn mark_late(&mut self, now: Time) -> bool {
        let has_late = self.strangers.mark_late(now);
        self.has_changed |= has_late;
        has_late
    }
}

impl BatchEvents {
    fn concerns_batches(&self) -> bool {
        self.has_opened.get()
            || !self.decided.borrow().is_empty()
            || !self.stalled.borrow().is_empty()
    }
}
