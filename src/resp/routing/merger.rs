//! Transactions across groups that need the same slots share one.
//!
//! Left to themselves they would hold each other's slots, give way and pause. So one core has at most one transaction in
//! flight for a slot. Those that come meanwhile wait, and then go together as one call, in the order in which they came.
//! The more clients compete, the more each round carries. Scripts mostly take several rounds, so a script may also join
//! others that wait for their first holds. Otherwise two clients would take turns, and each would wait for all rounds of both.
//!
//! ```text
//! waiting ── its slots are free ──▶ `crossing` of all that share slots ─┬─ committed ─▶ each gets its reply
//!                                                                       └─ refused ───▶ each tries again by itself
//! ```

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use sunstar_base::call::call_of;
use sunstar_base::sources::Name;
use sunstar_base::{Micros, Slot, Time};
use sunstar_txn::EACH;
use sunstar_wire::resp::elements_of;

use super::crossing::Told;
use crate::connection::Pending;
use crate::plan::{Merged, Request, Sources, Step, Work};
use crate::planted::{Mistake, makes};
use crate::protocol::{Rope, UNCERTAIN};

/// Bytes of a call that is merged, at most, and of all that go together.
const CALL_MAX: usize = 64 << 10;
const CALLS_MAX: usize = 512 << 10;

/// The weight of all that go together, at most. A script weighs more, because each further round runs all of them again.
const WEIGHT_MAX: usize = 1_024;
const SCRIPT_WEIGHT: usize = 32;

/// The outcome of work that has not been executed, perhaps through the fault of another's. No client is told this.
pub(super) const APART: &str = "APART";

#[derive(Debug, Default)]
pub(crate) struct Merger {
    /// Oldest first.
    waiting: Vec<Member>,
    /// The slots of those in flight.
    taken: BTreeMap<Slot, SharedBatch>,
    /// Some of those that wait may be able to go.
    has_changed: bool,
    pub(super) decided: Decided,
}

/// Where batches in flight leave their outcomes.
pub(super) type Decided = Rc<RefCell<Vec<(Batch, Told)>>>;

/// One client's work: the step of a multi-step command.
#[derive(Debug)]
pub(super) struct Member {
    since: Time,
    pub(super) number: u64,
    pub(super) step: Step,
    pub(super) pending: Pending,
    call: Rope,
    work: Box<Merged>,
}

#[derive(Debug, Default)]
pub(super) struct Batch {
    members: Vec<Member>,
    bytes: usize,
    weight: usize,
    /// The one that some of them are bound to.
    pub(super) home: Option<Slot>,
    pub(super) entry: Entry,
    /// Members have been added since its call was made.
    has_grown: bool,
}

/// The merger adds members, and the transaction in flight takes them up before it goes on.
pub(super) type SharedBatch = Rc<RefCell<Batch>>;

/// Who may be added to a batch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Entry {
    /// It has not begun.
    Anybody,
    Scripts,
    #[default]
    Nobody,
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

    /// Frees the slots of a batch that is decided, and returns its members with their outcomes. Its `RUN`s have been sent,
    /// and the next holds follow them on the same channels.
    pub(super) fn end(&mut self, batch: Batch, told: Told) -> Vec<(Member, Told)> {
        for slot in batch.slots() {
            self.taken.remove(&slot);
        }
        let mut outcomes = batch.outcomes(told);
        outcomes.rotate_left(usize::from(makes(Mistake::MergedRepliesSwapped)));
        batch.members.into_iter().zip(outcomes).collect()
    }

    /// Takes out those that have waited so long.
    pub(super) fn take_late(&mut self, now: Time, patience: Micros) -> Vec<Member> {
        self.waiting.extract_if(.., |member| now.since(member.since) >= patience).collect()
    }

    /// Takes out all that can go, and returns the new batches. One that stays keeps later ones off its slots, so it cannot
    /// starve.
    pub(super) fn take_batches(&mut self) -> Vec<SharedBatch> {
        self.has_changed = false;
        let (mut batches, mut wanted) = (Vec::new(), BTreeSet::new());
        for member in std::mem::take(&mut self.waiting) {
            let slots = &member.work.slots;
            let mut shared = slots.iter().filter_map(|slot| self.taken.get(slot));
            let found = shared.next().cloned();
            let fits = |batch: &SharedBatch| {
                batch.borrow().has_room(&member) && shared.all(|other| Rc::ptr_eq(other, batch))
            };
            if found.as_ref().is_none_or(fits) && !slots.iter().any(|slot| wanted.contains(slot)) {
                let batch = found.unwrap_or_else(|| {
                    let new =
                        Rc::new(RefCell::new(Batch { entry: Entry::Anybody, ..Batch::default() }));
                    batches.push(new.clone());
                    new
                });
                self.taken.extend(slots.iter().map(|&slot| (slot, batch.clone())));
                batch.borrow_mut().add(member);
            } else {
                wanted.extend(slots.iter().copied());
                self.waiting.push(member);
            }
        }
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
        matches!((self.entry, member.work.may_join), (Entry::Anybody, _) | (Entry::Scripts, true))
            && self.bytes + member.call.len() <= CALLS_MAX
            && self.weight + member.weight() <= WEIGHT_MAX
            && self.home.zip(member.work.home).is_none_or(|(own, other)| own == other)
    }

    fn add(&mut self, member: Member) {
        self.bytes += member.call.len();
        self.weight += member.weight();
        self.home = self.home.or(member.work.home);
        self.members.push(member);
        self.has_grown = true;
    }

    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.members.iter().flat_map(|member| member.work.slots.iter().copied())
    }

    /// For each member that may use keys which it does not name: its script, if that is all it is.
    pub(super) fn scripts(&self) -> impl Iterator<Item = Option<Name>> {
        self.members.iter().filter(|it| it.work.may_divert).map(|it| it.work.script)
    }

    /// Its call, if that has changed since this was last asked.
    pub(super) fn take_call(&mut self) -> Option<(Vec<u8>, Rope)> {
        std::mem::take(&mut self.has_grown).then(|| self.call())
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
