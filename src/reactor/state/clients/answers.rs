//! Answers: results of applied entries (`entries`), values read (`rounds`), refusals.

pub(crate) mod entries;
pub(crate) mod rounds;

use sunstar_base::{GroupId, Index, NodeId, SessionId, Slot};
use sunstar_kv::Limits;
use sunstar_placement::ShardMap;
use sunstar_wire::client::{Answer, Outcome, ReplyBuilder, ReplyHead, Status};
use sunstar_wire::map::SlotRun;

use super::heat::Heat;
use super::locality::Locality;
use super::replies::Replies;
use super::waits::Waits;
use crate::messages::requests::Waiting;
use crate::state::movement::state::GroupState;
use crate::state::skipping::Skips;

/// Counts for the status page.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counters {
    pub commands: u64,
    pub reads: u64,
    pub deduplicated: u64,
    /// Keys that expired in groups led here at the time.
    pub expired: u64,
    /// Keys that were evicted in groups led here at the time.
    pub evicted: u64,
}

/// Builds answers, which share their reply's buffers, so that an answer costs no allocation.
#[derive(Default)]
pub(crate) struct Answers {
    builder: ReplyBuilder,
    /// How many of the builder's answers refuse a write for want of memory, for the first time.
    newly_refused: usize,
    pub limits: Limits,
    pub skips: Skips,
    pub counters: Counters,
    pub locality: Locality,
    pub write_heat: Heat,
    pub read_heat: Heat,
    pub waits: Waits,
}

/// What all answers of one group have in common.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Context {
    pub group: GroupId,
    pub epoch: u64,
    pub leader: Option<NodeId>,
}

impl Context {
    fn head(self, request: u64, outcome: Outcome) -> ReplyHead {
        ReplyHead {
            request,
            session: SessionId(0),
            leader: self.leader.unwrap_or_default(),
            epoch: self.epoch,
            group: self.group,
            outcome,
        }
    }
}

impl Answers {
    /// Answers a request with one value that was not read from a key.
    pub(super) fn give(
        &mut self,
        waiting: Waiting,
        number: i64,
        value: &[u8],
        context: Context,
        replies: &mut Replies,
    ) {
        let answer = Answer { status: Status::Ok, number, index: Index::ZERO, position: 0 };
        self.builder.push(answer, Some(value));
        let head = context.head(waiting.request, Outcome::Ok);
        replies.send_values(waiting.origin, &head, &mut self.builder);
    }

    /// Replies to a request with an `outcome` that has no answers, such as a refusal.
    pub(crate) fn refuse(
        &mut self,
        waiting: Waiting,
        outcome: Outcome,
        detail: Option<&str>,
        context: Context,
        replies: &mut Replies,
    ) {
        let head = context.head(waiting.request, outcome);
        replies.send_refusal(waiting.origin, &head, detail, &mut self.builder);
    }

    /// Refuses a frame, and names the groups to ask for those of its slots that are `elsewhere`.
    pub(crate) fn refuse_and_send_on(
        &mut self,
        waiting: Waiting,
        outcome: Outcome,
        elsewhere: &[SlotRun],
        context: Context,
        replies: &mut Replies,
    ) {
        let head = context.head(waiting.request, outcome);
        self.builder.name_elsewhere(elsewhere);
        replies.send(waiting.origin, &head, &mut self.builder);
    }
}

/// A group's slots and the shard map, which together tell whom to ask for a slot that the group
/// does not serve.
type SlotLocator<'a> = (&'a GroupState, &'a ShardMap);

/// The number in a `WrongSlot` answer: the group to ask instead, or 0 if that is not known.
fn whom_to_ask((slots, map): SlotLocator<'_>, group: GroupId, slot: Option<Slot>) -> i64 {
    slot.map_or(0, |slot| slots.whom_to_ask(group, slot, map).0.into())
}
