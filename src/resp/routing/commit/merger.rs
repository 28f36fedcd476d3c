//! Transactions across groups that need the same keys, or are pipelined by one client, share one commit.
//!
//! Left to themselves they would wait for each other's locks. So one core has at most one transaction in
//! flight for a key. Those that come meanwhile wait, and then go together as one call, in the order in which they came.
//! The more clients compete, the more each round carries.
//!
//! Drafted transactions that need the same groups share a commit too, as *strangers*. They would send the same steps to the
//! same groups anyway. Those of one turn go together. While a few such commits are under way the next ones wait, so batches
//! grow by themselves under load.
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

use sunstar_base::call::call_of;
use sunstar_base::collections::{Map, Set, VecMap};
use sunstar_base::{ConnectionId, GroupId, Slot, Time};
use sunstar_kv::{KeyLock, LockMode, named_keys};
use sunstar_txn::EACH;
use sunstar_txn::coordinator::Method;
use sunstar_wire::resp::elements_of;

use super::driver::Whose;
use crate::connection::Pending;
use crate::context::Context;
use crate::plan::{Merged, Request, Sources, Step};
use crate::planted::{PlantedBug, is_planted};
use crate::protocol::{Answered, Code, Failure, Refusal, Rope, UNANSWERED};

/// The most bytes that the calls of one batch may have together.
const CALLS_MAX: usize = 512 << 10;

/// The largest weight of a batch: one for each key. A script weighs more, because a conflict runs all scripts again.
const WEIGHT_MAX: usize = 1_024;
const SCRIPT_WEIGHT: usize = 4;

/// The weight up to which a batch takes members that need none of its keys. A heavier batch saves little more, and is
/// ever more likely to meet another gateway's locks.
const STRANGERS_WEIGHT_MAX: usize = 256;

/// The most batches of strangers that are under way to the same groups. Batches that are full or delayed do not count.
const STRANGER_BATCHES_MAX: usize = 4;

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
    /// The batches that strangers have begun, by their groups, oldest first.
    strangers: VecMap<Vec<GroupId>, Vec<SharedBatch>>,
    /// The connections whose work is set aside, each with the number of such batches.
    aside: Map<ConnectionId, usize>,
    /// How many batches in flight may be rehearsed, not counting those that are set aside.
    rehearsed: usize,
    /// Work has been added since `take_batches` last looked at `waiting`.
    has_changed: bool,
    pub(crate) events: Rc<BatchEvents>,
}

/// A key or a pipeline, which only one of a core's batches may use at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Need {
    Key(KeyLock),
    /// A client's pipeline, whose commands must commit in order.
    Pipeline(ConnectionId),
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

/// One client's work in a batch. It is a step of a multi-step command.
#[derive(Debug)]
pub(crate) struct Member {
    since: Time,
    pub(crate) number: u64,
    pub(crate) step: Step,
    pub(crate) pending: Pending,
    call: Rope,
    work: Box<Merged>,
    needs: Vec<Need>,
    /// The groups that the work needs, in ascending order, if it may go with strangers.
    groups: Option<Vec<GroupId>>,
    /// The most members that this member's batch may have. Low after a failed batch, if later commands wait for this one.
    members_max: usize,
}

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Batch {
    members: Vec<Member>,
    bytes: usize,
    weight: usize,
    /// The method of committing that suits all members.
    pub(crate) method: Method,
    has_records: bool,
    /// The primary slot that some members require, if any does.
    pub(crate) primary: Option<Slot>,
    pub(crate) entry: Entry,
    /// Members have been added since the batch's call was last built.
    has_grown: bool,
    /// The batch is set aside while its group seems down, and no longer keeps other work off its keys.
    pub(crate) is_aside: bool,
    /// Further strangers wait for this batch to end, once there are enough such batches.
    pub(crate) paces: bool,
}

/// A batch to which the merger adds members. Its commit in flight takes them up before its next step.
pub(crate) type SharedBatch = Rc<RefCell<Batch>>;

/// Which work may still join a batch.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Entry {
    /// Any work may join, because the batch has not begun.
    Anybody,
    /// Only work that needs no other primary slot or method may join, because the batch has chosen both.
    Unbound,
    #[default]
    Nobody,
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
        let is_sociable = work.method == Method::Drafted && work.primary.is_none();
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
    /// If the batch has timed out, so would the work that waits behind it. That fails too, unless it came after `late`.
    pub(crate) fn end(
        &mut self,
        batch: Batch,
        outcome: Answered,
        late: Time,
    ) -> Vec<(Member, Answered)> {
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
                    || it.needs.iter().any(|need| stuck.contains(need))
                    || it.groups.is_some() && it.groups == batch.members[0].groups;
                it.since <= late && is_behind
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
    pub(crate) fn take_batches(&mut self) -> Vec<SharedBatch> {
        self.has_changed = false;
        self.events.has_opened.set(false);
        for need in self.events.released.take() {
            let count = self.releasing.remove(&need).expect("its batch has ended");
            self.releasing.extend((count > 1).then_some((need, count - 1)));
        }
        let (mut batches, mut wanted) = (Vec::new(), Set::default());
        self.strangers.retain(|_, batches| {
            batches.retain(|batch| batch.borrow().paces);
            !batches.is_empty()
        });
        for member in std::mem::take(&mut self.waiting) {
            if !self.aside.is_empty() && self.aside.contains_key(&member.pending.connection) {
                self.waiting.push(member);
                continue;
            }
            let needs = &member.needs;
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
                && let Some(batch) = found.or_else(|| self.find_batch(&member, &mut batches))
            {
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

    /// The batch for work that shares no key with any: one of strangers, or a `new` one. `None` if the work is to wait.
    fn find_batch(&mut self, member: &Member, new: &mut Vec<SharedBatch>) -> Option<SharedBatch> {
        let mut begin = |paces| {
            let batch = Batch { entry: Entry::Anybody, paces, ..Batch::default() };
            new.push(Rc::new(RefCell::new(batch)));
            new.last().cloned()
        };
        let Some(groups) = &member.groups else { return begin(false) };
        let batches = self.strangers.entry(groups.clone()).or_default();
        if let Some(last) = batches.last().filter(|it| matches!(it.borrow().entry, Entry::Anybody))
        {
            if last.borrow().takes_stranger(member) {
                return Some(last.clone());
            }
            batches.pop();
        }
        if batches.len() >= STRANGER_BATCHES_MAX {
            return None;
        }
        batches.extend(begin(true));
        batches.last().cloned()
    }
}

impl BatchEvents {
    fn concerns_batches(&self) -> bool {
        self.has_opened.get()
            || !self.decided.borrow().is_empty()
            || !self.stalled.borrow().is_empty()
    }
}

impl Member {
    fn weight(&self) -> usize {
        self.work.slots.len() + if self.work.method == Method::Drafted { 0 } else { SCRIPT_WEIGHT }
    }
}

impl Batch {
    /// Whether a member may join that needs none of the batch's keys.
    fn takes_stranger(&self, member: &Member) -> bool {
        self.method == Method::Drafted
            && self.weight + member.weight() <= STRANGERS_WEIGHT_MAX
            && self.has_room(member)
    }

    fn has_room(&self, member: &Member) -> bool {
        let method = self.method.max(member.work.method);
        let is_open = match self.entry {
            Entry::Anybody => true,
            Entry::Unbound => {
                (member.work.primary.is_none() || self.primary.is_some()) && method == self.method
            }
            Entry::Nobody => false,
        };
        is_open
            && !(method.may_rehearse() && (self.has_records || member.work.has_records))
            && self.members.len() < member.members_max.min(self.members[0].members_max)
            && self.bytes + member.call.len() <= CALLS_MAX
            && self.weight + member.weight() <= WEIGHT_MAX
            && self.primary.zip(member.work.primary).is_none_or(|(own, other)| own == other)
    }

    fn add(&mut self, member: Member) {
        self.bytes += member.call.len();
        self.weight += member.weight();
        self.primary = self.primary.or(member.work.primary);
        self.method = self.method.max(member.work.method);
        self.has_records |= member.work.has_records;
        self.members.push(member);
        self.has_grown = true;
    }

    pub(crate) const fn whose(&self) -> Whose {
        if self.members.len() == 1 { Whose::One } else { Whose::Several }
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.members.iter().flat_map(|member| member.work.slots.iter().copied())
    }

    pub(crate) fn needs(&self) -> impl Iterator<Item = Need> {
        self.members.iter().flat_map(|member| member.needs.iter().copied())
    }

    /// The batch's call, if members have joined since it was last taken.
    pub(crate) fn take_call(&mut self) -> Option<(Vec<u8>, Rope)> {
        std::mem::take(&mut self.has_grown).then(|| self.call())
    }

    /// The head with the batch's sources, and the batch's call.
    fn call(&self) -> (Vec<u8>, Rope) {
        if let [member] = &self.members[..] {
            return (member.work.sources.head(), member.call.clone());
        }
        let (mut sources, mut call) = (Sources::default(), Rope::from(call_of([EACH])));
        for member in &self.members {
            sources.extend(&member.work.sources);
            call.push_length(member.call.len());
            call.append(&member.call);
        }
        (sources.head(), call)
    }

    /// Divides the outcome of the batch's commit into one for each member.
    fn outcomes(&self, outcome: Answered) -> Vec<Answered> {
        let count = self.members.len();
        let error = match outcome {
            outcome if count == 1 => return vec![outcome],
            Ok(bytes) => match elements_of(&bytes).filter(|replies| replies.len() == count) {
                Some(replies) => return replies.iter().map(|it| Ok(bytes.share(it))).collect(),
                None => UNANSWERED,
            },
            Err(error) if error.code() == Code::Uncertain => UNANSWERED,
            Err(_) => Refusal::Unshared.into(),
        };
        vec![Err(error); count]
    }
}
