//! The requests that wait at a replica, and the replies that a core gives in a turn.

pub(crate) mod answers;
pub(crate) mod beat;
pub(crate) mod heat;
pub(crate) mod locality;
mod notices;
pub(crate) mod proposed;
pub(crate) mod queue;
pub(crate) mod read_copies;
pub(crate) mod reads;
mod replies;
pub(crate) mod suspension;
pub(crate) mod waits;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use sunstar_base::{ConnectionId, GroupId, Index};
use sunstar_raft as raft;
use sunstar_wire::client::Outcome;

use self::answers::entries::Applying;
use self::answers::{Answers, Context, Counters};
use self::proposed::Proposed;
use self::queue::Queue;
use self::reads::Reads;
use self::replies::Replies;
use self::suspension::Suspension;
use super::movement::orders::Hosted;
use crate::effects::{Effects, LocalReplies};
use crate::messages::requests::{Origin, Proposal, Waiting};

/// The writes and reads that wait at one replica.
#[derive(Default)]
pub(crate) struct Requests {
    /// What caching clients were last told: whether this replica reports every change. `None`
    /// before they were told.
    pub names_changes: Option<bool>,
    /// Commands not yet in the log.
    pub queue: Queue,
    /// Proposed entries whose outcome is awaited here.
    pub proposed: Proposed<Vec<Waiting>>,
    pub reads: Reads,
    pub suspension: Suspension,
}

impl Requests {
    /// Whether commands wait to be proposed.
    pub(crate) fn has_commands(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Takes the oldest proposal out of the queue, for another lane to propose.
    pub(crate) fn take_proposal(&mut self) -> Option<Proposal> {
        self.queue.pop()
    }

    /// Whether a read round is to begin, or waits for the state to reach its index.
    pub(crate) fn has_reads_due(&self) -> bool {
        self.reads.has_confirmed() || self.reads.wants_round().is_some()
    }

    /// Begins a read round that another lane is to confirm, if one is wanted. Returns its context.
    pub(crate) fn begin_round_at(&mut self, lane: GroupId) -> Option<u64> {
        let context = self.reads.wants_round()?;
        self.reads.begun(context, Some(lane));
        Some(context)
    }

    /// Another lane has confirmed a round at `index`, or has failed to.
    pub(crate) fn round_ended(&mut self, context: u64, index: Option<Index>) {
        if let Some(index) = index {
            self.reads.confirmed(context, index);
        } else if let Some(round) = self.reads.failed(context) {
            // No client has had a reply, so the next round can take these reads.
            self.reads.ask_again(round);
        }
    }

    pub(crate) fn command_bytes(&self) -> usize {
        self.queue.bytes()
    }

    pub(crate) fn read_bytes(&self) -> usize {
        self.reads.bytes()
    }

    /// The connections that await an answer.
    pub(crate) fn origins(&self) -> BTreeSet<Origin> {
        let proposed = self.proposed.all().flatten();
        (self.suspension.waiting().iter())
            .chain(proposed)
            .chain(self.queue.waiting())
            .chain(self.reads.waiting())
            .filter(|waiting| waiting.request != 0)
            .map(|waiting| waiting.origin)
            .collect()
    }
}

/// The core's replies of this turn.
#[derive(Default)]
pub(crate) struct Outbox {
    pub answers: Answers,
    pub replies: Replies,
}

impl Outbox {
    /// Applies a command entry that no client awaits, to its end however long that takes.
    pub(crate) fn apply_whole(
        &mut self,
        mut hosted: Hosted<'_>,
        entry: &raft::Entry,
        context: Context,
    ) {
        let (applying, replies) = (Applying { entry, waiting: &[], context }, &mut self.replies);
        let mut rest = self.answers.apply(hosted.reborrow(), applying, replies);
        while let Some(suspended) = rest {
            hosted.machine.begin_slice();
            rest = self.answers.resume_entry(hosted.reborrow(), applying, suspended, replies);
        }
    }

    /// Replies with a number and a value, or with a refusal and its reason.
    pub(crate) fn answer(
        &mut self,
        waiting: Waiting,
        result: Result<(i64, Vec<u8>), (Outcome, &str)>,
        context: Context,
    ) {
        let Self { answers, replies } = self;
        match result {
            Ok((number, value)) => answers.give(waiting, number, &value, context, replies),
            Err((outcome, why)) => answers.refuse(waiting, outcome, Some(why), context, replies),
        }
    }

    /// Whether the turn's replies hold as many bytes of values as one turn may send.
    pub(crate) fn is_full(&self) -> bool {
        self.replies.is_full()
    }

    /// Passes another core's reply on to a connection of this one.
    pub(crate) fn relay(&mut self, connection: ConnectionId, bytes: &[u8]) {
        self.replies.buffer(Origin { core: None, connection }).frames.extend_from_slice(bytes);
    }

    /// Passes another core's replies on to a connection of this core's gateway.
    pub(crate) fn relay_local(&mut self, LocalReplies { connection, replies }: LocalReplies) {
        self.replies.buffer(Origin { core: None, connection }).local.extend(replies);
    }

    /// Moves the turn's replies to `effects`.
    pub(crate) fn take(&mut self, undelivered: Option<RangeInclusive<u64>>, effects: &mut Effects) {
        self.replies.take(undelivered, effects);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.replies.is_empty()
    }

    pub(crate) fn counters(&self) -> Counters {
        self.answers.counters
    }

    /// Replies with `outcome` to every request in `waiting`: it was rejected here, or its outcome
    /// is unknown.
    pub(crate) fn refuse_all(&mut self, waiting: &[Waiting], outcome: Outcome, context: Context) {
        for &waiting in waiting {
            self.answers.refuse(waiting, outcome, None, context, &mut self.replies);
        }
    }
}
