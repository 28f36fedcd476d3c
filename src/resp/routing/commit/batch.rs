//! The transactions that share one commit, and the call that runs them in turn.

use std::cell::RefCell;
use std::rc::Rc;

use sunstar_base::call::call_of;
use sunstar_base::{ConnectionId, GroupId, Slot, Time};
use sunstar_kv::KeyLock;
use sunstar_txn::EACH;
use sunstar_txn::coordinator::Method;
use sunstar_wire::resp::elements_of;

use super::driver::Whose;
use crate::connection::Pending;
use crate::plan::{Merged, Sources, Step};
use crate::protocol::{Answered, Code, Refusal, Rope, UNANSWERED};

/// The most bytes that the calls of one batch may have together.
const CALLS_MAX: usize = 512 << 10;

/// The largest weight of a batch: one for each key. A script weighs more, because a conflict runs all scripts again.
const WEIGHT_MAX: usize = 1_024;
const SCRIPT_WEIGHT: usize = 4;

/// A key or a pipeline, which only one of a core's batches may use at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Need {
    Key(KeyLock),
    /// A client's pipeline, whose commands must commit in order.
    Pipeline(ConnectionId),
}

/// One client's work in a batch. It is a step of a multi-step command.
#[derive(Debug)]
pub(crate) struct Member {
    pub(super) since: Time,
    pub(crate) number: u64,
    pub(crate) step: Step,
    pub(crate) pending: Pending,
    pub(super) call: Rope,
    pub(super) work: Box<Merged>,
    pub(super) needs: Vec<Need>,
    /// The groups that the work needs, in ascending order, if it may go with strangers.
    pub(super) groups: Option<Vec<GroupId>>,
    /// Other work of this core has needed one of the member's keys at the same time.
    pub(super) is_contested: bool,
    /// The most members that this member's batch may have. Low after a failed batch, if later commands wait for this one.
    pub(super) members_max: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(super) members: Vec<Member>,
    bytes: usize,
    pub(super) weight: usize,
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
    /// Present if the batch's first member may go with strangers.
    pub(crate) party: Option<Party>,
}

/// What is known of a batch that takes strangers.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Party {
    pub(super) began: Time,
    /// The weight up to which batches took strangers when this one began.
    pub(super) weight_max: usize,
    /// The groups that all strangers need, in ascending order. There is at least one.
    pub(super) common: Vec<GroupId>,
    /// The groups that any of them needs, in ascending order.
    pub(super) groups: Vec<GroupId>,
    /// A stranger has joined the first member.
    pub(super) has_strangers: bool,
    /// Further strangers wait for this batch to end, once there are enough such batches.
    pub(crate) paces: bool,
    /// The commit has had to release its locks and begin again.
    pub(crate) has_yielded: bool,
    /// The commit takes much longer than others have.
    pub(super) is_late: bool,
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

impl Member {
    pub(super) fn weight(&self) -> usize {
        self.work.slots.len() + if self.work.method == Method::Drafted { 0 } else { SCRIPT_WEIGHT }
    }
}

impl Batch {
    /// An empty batch that has not begun.
    pub(super) fn open(party: Option<Party>) -> SharedBatch {
        Rc::new(RefCell::new(Self { entry: Entry::Anybody, party, ..Self::default() }))
    }

    pub(super) fn has_room(&self, member: &Member) -> bool {
        let method = self.method.max(member.work.method);
        let is_open = match self.entry {
            Entry::Anybody => true,
            Entry::Unbound => {
                (member.work.primary.is_none() || self.primary.is_some()) && method == self.method
            }
            Entry::Nobody => false,
        };
        is_open
            && !(member.is_contested
                && self.party.as_ref().is_some_and(|it| it.common != it.groups))
            && !(method.may_rehearse() && (self.has_records || member.work.has_records))
            && self.members.len() < member.members_max.min(self.members[0].members_max)
            && self.bytes + member.call.len() <= CALLS_MAX
            && self.weight + member.weight() <= WEIGHT_MAX
            && self.primary.zip(member.work.primary).is_none_or(|(own, other)| own == other)
    }

    pub(super) fn add(&mut self, member: Member) {
        self.bytes += member.call.len();
        self.weight += member.weight();
        self.primary = self.primary.or(member.work.primary);
        self.method = self.method.max(member.work.method);
        self.has_records |= member.work.has_records;
        self.members.push(member);
        self.has_grown = true;
    }

    pub(super) fn is_contested(&self) -> bool {
        self.members.iter().any(|member| member.is_contested)
    }

    pub(crate) const fn is_shared(&self) -> bool {
        self.members.len() > 1
    }

    pub(crate) fn whose(&self) -> Whose {
        match &self.party {
            Some(party) if party.has_strangers => Whose::Strangers(party.common.clone()),
            _ if self.is_shared() => Whose::Several,
            _ => Whose::One,
        }
    }

    /// Whether the batch is late, perhaps for a group or a lock that some of its strangers do not need.
    pub(crate) fn holds_up_strangers(&self, has_met_lock: bool) -> bool {
        self.party.as_ref().is_some_and(|party| party.is_late && party.has_strangers)
// Contested members would fight for their keys if each went by itself.
&& !self.is_contested()
            && (has_met_lock
                || self.members.iter().any(|member| member.groups != self.members[0].groups))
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
    pub(super) fn outcomes(&self, outcome: Answered) -> Vec<Answered> {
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
