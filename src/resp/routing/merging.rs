//! Transactions across groups that need the same slots share one.
//!
//! Left to themselves they would hold each other's slots, give way and pause. So one core has at most one transaction in
//! flight for a slot. Those that come meanwhile wait, and then go together as one call, in the order in which they came.
//! The more clients compete, the more each round carries.
//!
//! ```text
//! waiting ── its slots are free ──▶ `crossing` of all that share slots ─┬─ committed ─▶ each gets its reply
//!                                                                       └─ refused ───▶ each tries again by itself
//! ```

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use sunstar_base::call::call_of;
use sunstar_base::cross::EACH;
use sunstar_base::{Slot, Time};
use sunstar_wire::resp::elements_of;

use super::crossing::{Crossing, Told};
use super::state::{EncodedMultiStep, Router};
use crate::connection::{Connection, Pending};
use crate::context::Context;
use crate::plan::{Request, Sources, Step, Steps, Work};
use crate::protocol::{Rope, UNCERTAIN};

/// Bytes of a call that is merged, at most, and of all that go together.
const CALL_MAX: usize = 64 << 10;
const CALLS_MAX: usize = 512 << 10;

/// The weight of all that go together, at most. A script weighs more, because each further round runs all of them again.
const WEIGHT_MAX: usize = 1_024;
const SCRIPT_WEIGHT: usize = 32;

/// The outcome of work that has not been executed, perhaps through the fault of another's. No client is told this.
pub(super) const APART: &str = "APART";

const LATE: &str = "TRYAGAIN earlier transactions on its keys take too long. Nothing was executed";

#[derive(Debug, Default)]
pub(crate) struct Merger {
    /// Oldest first.
    waiting: Vec<Member>,
    /// The slots of those in flight.
    taken: BTreeSet<Slot>,
    /// Some of those that wait may be able to go.
    has_changed: bool,
    decided: Decided,
}

type Decided = Rc<RefCell<Vec<(Batch, Told)>>>;

/// One client's work: the step of a multi-step command.
#[derive(Debug)]
struct Member {
    since: Time,
    number: u64,
    step: Step,
    pending: Pending,
    call: Rope,
    work: Box<Work>,
}

#[derive(Debug, Default)]
struct Batch {
    members: Vec<Member>,
    bytes: usize,
    weight: usize,
    /// The one that some of them are bound to.
    home: Option<Slot>,
}

/// A batch in flight. It goes on after its decision, to release its slots.
#[derive(Debug)]
struct Flight {
    crossing: Crossing,
    batch: Batch,
    decided: Decided,
}

/// Whether work may share a transaction.
pub(super) fn may_merge(work: &Work) -> bool {
    !work.is_wide && work.size() <= CALL_MAX
}

impl Merger {
    pub(super) fn add(&mut self, since: Time, number: u64, request: Request, pending: Pending) {
        let Request { step, call, merged, .. } = request;
        let work = merged.expect("the caller has looked");
        self.waiting.push(Member { since, number, step, pending, call, work });
        self.has_changed = true;
    }

    #[inline]
    pub(crate) fn is_due(&self) -> bool {
        self.has_changed || !self.taken.is_empty() && !self.decided.borrow().is_empty()
    }

    /// Takes out all that can go. One that stays keeps later ones off its slots, so it cannot starve.
    fn take_batches(&mut self) -> Vec<Batch> {
        let (mut batches, mut batch_of) = (Vec::<Batch>::new(), BTreeMap::new());
        let mut wanted = BTreeSet::new();
        for member in std::mem::take(&mut self.waiting) {
            let slots = &member.work.slots;
            let mut shared = slots.iter().filter_map(|slot| batch_of.get(slot).copied());
            let at = shared.next().unwrap_or(batches.len());
            let may_go = shared.all(|other| other == at)
                && batches.get(at).is_none_or(|batch| batch.has_room(&member))
                && !slots.iter().any(|slot| self.taken.contains(slot) || wanted.contains(slot));
            if may_go {
                batch_of.extend(slots.iter().map(|&slot| (slot, at)));
                batches.resize_with(batches.len().max(at + 1), Batch::default);
                batches[at].add(member);
            } else {
                wanted.extend(slots.iter().copied());
                self.waiting.push(member);
            }
        }
        self.taken.extend(batch_of.into_keys());
        batches
    }
}

impl Member {
    fn weight(&self) -> usize {
        self.work.slots.len() + if self.work.may_divert { SCRIPT_WEIGHT } else { 0 }
    }
}

impl Batch {
    fn has_room(&self, member: &Member) -> bool {
        self.bytes + member.call.len() <= CALLS_MAX
            && self.weight + member.weight() <= WEIGHT_MAX
            && self.home.zip(member.work.home).is_none_or(|(own, other)| own == other)
    }

    fn add(&mut self, member: Member) {
        self.bytes += member.call.len();
        self.weight += member.weight();
        self.home = self.home.or(member.work.home);
        self.members.push(member);
    }

    fn slots(&self) -> impl Iterator<Item = Slot> {
        self.members.iter().flat_map(|member| member.work.slots.iter().copied())
    }

    /// What precedes its call, and the call.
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

    /// The outcome of each member.
    fn outcomes(&self, told: Told) -> Vec<Told> {
        let count = self.members.len();
        let error = match told {
            told if count == 1 => return vec![told],
            Ok(bytes) => match elements_of(&bytes).filter(|replies| replies.len() == count) {
                Some(replies) => return replies.iter().map(|it| Ok(bytes.share(it))).collect(),
                None => UNCERTAIN,
            },
            Err(error) if error.starts_with("UNCERTAIN") => UNCERTAIN,
            Err(_) => APART,
        };
        vec![Err(error.to_owned()); count]
    }
}

impl Router {
    /// Answers those that are decided, and sends those that can go.
    pub(crate) fn send_merged(&mut self, cx: &mut Context) {
        for (batch, told) in self.merger.decided.take() {
            // Their `RUN`s have been sent, and the next holds follow on the same channels.
            for slot in batch.slots() {
                self.merger.taken.remove(&slot);
            }
            if told.is_ok() {
                self.coordination.count(|it| it.committed += batch.members.len() as u64 - 1);
            }
            let outcomes = batch.outcomes(told);
            for (member, outcome) in batch.members.into_iter().zip(outcomes) {
                self.advance(cx, (member.number, member.step), outcome, member.pending);
            }
        }
        let is_late = |it: &mut Member| cx.now.since(it.since) >= cx.settings.patience;
        for member in self.merger.waiting.extract_if(.., is_late).collect::<Vec<_>>() {
            self.advance(cx, (member.number, member.step), Err(LATE.to_owned()), member.pending);
        }
        self.merger.has_changed = false;
        for batch in self.merger.take_batches() {
            let (mut steps, slots) = (cx.steps(0), batch.slots().collect::<Vec<_>>());
            let crossing = Crossing::begin(
                self.coordination.clone(),
                batch.call(),
                (&slots, batch.home),
                &mut steps,
            );
            let (requests, decided) = (steps.into_requests(), self.merger.decided.clone());
            self.send_unawaited(cx, Flight { crossing, batch, decided }, requests);
        }
    }
}

impl EncodedMultiStep for Flight {
    fn take(&mut self, step: Step, outcome: Told, steps: &mut Steps<'_>) {
        if let Some(told) = self.crossing.take(step.slot, outcome, steps) {
            self.decided.borrow_mut().push((std::mem::take(&mut self.batch), told));
        }
    }

    fn finish(&mut self, _: &mut Connection) {}
}
