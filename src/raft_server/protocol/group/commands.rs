//! Tracks the commands submitted on this server, from submission to response.
//!
//! ```text
//!   queued ──submit──▶ sent ──its entry is committed──▶ ──merged and applied──▶ answered
//!      ▲                 │
//!      └── refused, or ──┘
//!          outlived by its term
//! ```
//! `attempts` decides which proposals may be sent again.

use std::collections::BTreeMap;

use sunstar_base::{Bytes, Index, Micros, Term, Time};

use super::attempts::{Attempt, Attempts};
use super::batch_delay::BatchDelay;
use crate::api::error::{Error, Reason};
use crate::protocol::calls::Callback;
use crate::protocol::context::Context;
use crate::protocol::deadline::NEVER;
use crate::protocol::output::OutputSender;
use crate::protocol::payload::{PayloadBuf, ProposalId};

/// The entry size beyond which a batch accepts no more commands.
const BATCH_TARGET_BYTES: usize = 256 << 10;
/// The size limit of proposed but unapplied entries. Further batches stay queued.
const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;
/// The approximate memory of a pending request, excluding its command.
pub(super) const REQUEST_OVERHEAD_BYTES: usize = 128;

/// The pending response to one command.
pub(crate) enum PendingReply {
    AwaitsOutput(OutputSender),
    /// A response that is sent before the command is applied, once its order among all lanes' commands is final.
    WhenOrdered(Callback<()>),
    MembershipChange(Callback<()>),
    Answered,
}

pub(super) struct CommandQueue {
    proposer_id: u64,
    last_batch_number: u64,
    /// The unsent batches by number, so that a retried batch precedes later ones.
    unsent: BTreeMap<u64, CommandBatch>,
    attempts: Attempts<CommandBatch>,
    /// The committed batches (by attempt) whose replies wait until no other log's entry can be ordered before them.
    committed_unordered_batches: Vec<u64>,
    /// The memory cost of all queued and proposed batches.
    bytes: usize,
    in_flight_bytes: usize,
    /// The byte size and command count of the last batch sent, used to preallocate the next one.
    last_batch_size: (usize, usize),
    /// The end of the backoff after a rejected proposal.
    backoff_until: Time,
    /// When to next check for timeouts: no later than the earliest deadline of a command batch.
    next_expiry_at: Time,
    batch_delay: BatchDelay,
}

/// The commands of one entry.
struct CommandBatch {
    sequence_number: u64,
    payload: PayloadBuf,
    /// One pending response per command.
    pending_replies: Vec<PendingReply>,
    has_order_waiters: bool,
    /// The deadline of the batch's first command.
    deadline: Time,
    /// When the batch was last proposed.
    sent_at: Time,
}

impl CommandQueue {
    pub(super) fn new(proposer_id: u64) -> Self {
        Self {
            proposer_id,
            last_batch_number: 0,
            unsent: BTreeMap::new(),
            attempts: Attempts::new(),
            committed_unordered_batches: Vec::new(),
            bytes: 0,
            in_flight_bytes: 0,
            last_batch_size: (0, 0),
            backoff_until: Time(0),
            next_expiry_at: NEVER,
            batch_delay: BatchDelay::default(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn has_queued(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub(super) fn next_send_at(&self) -> Time {
        let oldest = self.attempts.sent.first_key_value().map(|(_, sent)| sent.batch.sent_at);
        let only_batch = self.unsent.first_key_value().filter(|_| self.unsent.len() == 1);
        let open = only_batch.filter(|(_, batch)| batch.payload.holds_commands());
        open.map_or(Time(0), |(_, batch)| self.batch_delay.send_at(batch.payload.len(), oldest))
            .max(self.backoff_until)
    }

    pub(super) fn next_expiry_at(&self) -> Time {
        self.next_expiry_at
    }

    pub(super) fn push(&mut self, context: &Context, command: &[u8], reply: PendingReply) {
        self.batch_delay.record_submit(context.now);
        // Join an existing batch only if its deadline is close to this command's, because the command inherits it.
        let earliest = context.request_deadline() - Micros(context.request_timeout.0 / 128);
        let takes = |batch: &CommandBatch| {
            batch.payload.holds_commands()
                && batch.payload.len() + command.len() <= BATCH_TARGET_BYTES
                && batch.deadline >= earliest
        };
        let batch = if let Some(last) = self.unsent.last_entry().filter(|last| takes(last.get())) {
            last.into_mut()
        } else {
            let mut batch = self.begin_batch(context, PayloadBuf::for_commands());
            let (bytes, count) = std::mem::take(&mut self.last_batch_size);
            batch.payload.reserve(bytes);
            batch.pending_replies.reserve(count);
            self.unsent.entry(batch.sequence_number).or_insert(batch)
        };
        self.bytes -= batch.memory_cost();
        batch.payload.push(command);
        batch.has_order_waiters |= matches!(reply, PendingReply::WhenOrdered(_));
        batch.pending_replies.push(reply);
        self.bytes += batch.memory_cost();
    }

    pub(super) fn push_membership_change(
        &mut self,
        context: &Context,
        change: PayloadBuf,
        done: Callback<()>,
    ) {
        let mut batch = self.begin_batch(context, change);
        batch.pending_replies.push(PendingReply::MembershipChange(done));
        self.bytes += REQUEST_OVERHEAD_BYTES;
        self.unsent.insert(batch.sequence_number, batch);
    }

    fn begin_batch(&mut self, context: &Context, payload: PayloadBuf) -> CommandBatch {
        let deadline = context.request_deadline();
        self.last_batch_number += 1;
        self.bytes += payload.len();
        self.next_expiry_at = self.next_expiry_at.min(deadline);
        CommandBatch {
            sequence_number: self.last_batch_number,
            payload,
            pending_replies: Vec::new(),
            has_order_waiters: false,
            deadline,
            sent_at: NEVER,
        }
    }

    /// Returns the payload of the next batch, if it may be sent now.
    pub(super) fn next_payload(&self, now: Time) -> Option<&[u8]> {
        let may_send = now >= self.next_send_at() && self.in_flight_bytes < IN_FLIGHT_BYTES_MAX;
        self.unsent.first_key_value().filter(|_| may_send).map(|(_, batch)| batch.payload.bytes())
    }

    /// Dequeues the next batch, to propose it in `lane` and `term`. Returns the attempt number and the entry's payload.
    pub(super) fn take_next_proposal(&mut self, now: Time, lane: u16, term: Term) -> (u64, Bytes) {
        let (_, mut batch) = self.unsent.pop_first().expect("`next_payload` has found one");
        batch.sent_at = now;
        self.last_batch_size =
            (batch.payload.len().min(BATCH_TARGET_BYTES), batch.pending_replies.len());
        let ticket =
            ProposalId { proposer_id: self.proposer_id, attempt: self.attempts.next_number() };
        let payload = Bytes::copy_of(batch.payload.set_proposal_id(ticket));
        self.in_flight_bytes += payload.len();
        self.attempts.begin(batch, lane, term);
        (ticket.attempt, payload)
    }

    /// Rejects the batch that [`Self::next_payload`] returned.
    pub(super) fn reject_next_unsent_batch(&mut self, reason: &Reason) {
        let next = self.unsent.first_key_value().map(|(&number, _)| number);
        self.fail_queued(|batch| Some(batch.sequence_number) == next, reason);
    }

    /// Fails a proposal that the leader denied and would deny again.
    pub(super) fn fail_denied(&mut self, ticket: ProposalId, reason: &Reason) {
        let is_own = ticket.proposer_id == self.proposer_id;
        let batch = if is_own { self.take_sent(ticket.attempt) } else { None };
        for reply in batch.into_iter().flat_map(|batch| self.free_batch(batch)) {
            reply.fail(Error::Rejected(reason.clone()));
        }
    }

    /// Requeues a proposed batch that is known not to have been appended to any log.
    pub(super) fn requeue(&mut self, attempt: u64, held_until: Time) {
        if let Some(batch) = self.take_sent(attempt) {
            self.unsent.insert(batch.sequence_number, batch);
            self.backoff_until = held_until;
        }
    }

    /// Requeues the lane's uncommitted proposals from before `term`, whose first entry has just committed. All earlier
    /// entries must have been passed to [`Self::mark_committed`].
    pub(super) fn requeue_older_terms(&mut self, lane: u16, term: Term) {
        for attempt in self.attempts.outlived_by(lane, term) {
            self.requeue(attempt, Time(0));
        }
        self.backoff_until = Time(0);
    }

    /// Records that Raft no longer tracks the proposal `attempt` and did not reject it, so its commands may execute.
    pub(super) fn mark_untracked_by_raft(&mut self, attempt: u64) {
        self.attempts.mark_untracked_by_raft(attempt);
    }

    pub(super) fn on_snapshot_installed(&mut self) {
        self.attempts.on_snapshot_installed();
    }

    /// Fails, with an unknown outcome, the proposals that a snapshot from another member may have applied.
    /// `merged_index` gives each Raft log's applied index. Pass all committed entries to [`Self::mark_committed`]
    /// first.
    pub(super) fn fail_proposals_in_snapshot(&mut self, merged_index: impl Fn(u16) -> Index) {
        for attempt in self.attempts.maybe_in_snapshot(merged_index) {
            self.fail_as_unknown(attempt, &Reason::SnapshotInstalled);
        }
    }

    /// Records the index of a committed entry, if this server proposed it.
    pub(super) fn mark_committed(&mut self, index: Index, payload: &[u8]) {
        let Some(attempt) = self.attempt_if_own_proposal(payload) else { return };
        if let Some(sent) = self.attempts.sent.get_mut(&attempt) {
            sent.index = Some(index);
            self.committed_unordered_batches
                .extend(sent.batch.has_order_waiters.then_some(attempt));
        }
    }

    /// Answers the callers that wait only until their command's place in the execution order is final. In each Raft
    /// log, that holds for the entries up to `fixed_index`. Returns whether any were answered.
    pub(super) fn answer_order_waiters(&mut self, fixed_index: impl Fn(u16) -> Index) -> bool {
        let mut has_answered = false;
        self.committed_unordered_batches.retain(|attempt| {
            let Some(sent) = self.attempts.sent.get_mut(attempt) else { return false };
            let is_fixed = sent.index.is_some_and(|index| index <= fixed_index(sent.lane));
            if is_fixed {
                let replies = sent.batch.pending_replies.iter_mut();
                replies.for_each(PendingReply::answer_order_waiter);
                has_answered = true;
            }
            !is_fixed
        });
        has_answered
    }

    /// Takes the pending responses for an entry that is being applied. Empty for another member's entry.
    pub(super) fn take_replies(&mut self, now: Time, payload: &[u8]) -> Vec<PendingReply> {
        let Some(attempt) = self.attempt_if_own_proposal(payload) else { return Vec::new() };
        if let Some(sent) = self.attempts.sent.get(&attempt) {
            self.batch_delay.record_answers(
                now,
                sent.batch.sent_at,
                sent.batch.pending_replies.len(),
            );
        }
        let batch = self.take_sent(attempt);
        batch.map_or_else(Vec::new, |batch| self.free_batch(batch))
    }

    /// Extends the deadlines of committed batches to `until`, because they only wait for a busy state machine.
    pub(super) fn extend_committed_deadlines(&mut self, now: Time, until: Time) {
        if now >= self.next_expiry_at {
            for sent in self.attempts.sent.values_mut().filter(|sent| sent.index.is_some()) {
                sent.batch.deadline = sent.batch.deadline.max(until);
            }
        }
    }

    /// Fails the batches whose deadline has passed. Returns whether there were any.
    pub(super) fn expire(&mut self, now: Time, reason: &Reason) -> bool {
        if now < self.next_expiry_at {
            return false;
        }
        let before = self.bytes;
        self.fail_queued(|batch| batch.deadline <= now, reason);
        self.fail_sent(|sent| sent.batch.deadline <= now, reason);
        let batches =
            self.unsent.values().chain(self.attempts.sent.values().map(|sent| &sent.batch));
        self.next_expiry_at = batches.map(|batch| batch.deadline).min().unwrap_or(NEVER);
        self.bytes < before
    }

    pub(super) fn fail_all(&mut self, reason: &Reason) {
        self.reject_queued(reason);
        self.fail_sent(|_| true, reason);
    }

    pub(super) fn reject_queued(&mut self, reason: &Reason) {
        self.fail_queued(|_| true, reason);
    }

    /// Rejects the queued commands, but keeps membership and leader changes.
    pub(super) fn reject_queued_commands(&mut self, reason: &Reason) {
        self.fail_queued(|batch| batch.payload.holds_commands(), reason);
    }

    fn fail_queued(&mut self, predicate: impl Fn(&CommandBatch) -> bool, reason: &Reason) {
        for (_, batch) in self.unsent.extract_if(.., |_, it| predicate(it)).collect::<Vec<_>>() {
            for reply in self.free_batch(batch) {
                reply.fail(Error::Rejected(reason.clone()));
            }
        }
    }

    fn fail_sent(&mut self, predicate: impl Fn(&Attempt<CommandBatch>) -> bool, reason: &Reason) {
        let failed = self.attempts.sent.iter().filter(|(_, sent)| predicate(sent));
        for attempt in failed.map(|(&attempt, _)| attempt).collect::<Vec<_>>() {
            self.fail_as_unknown(attempt, reason);
        }
    }

    fn fail_as_unknown(&mut self, attempt: u64, reason: &Reason) {
        let batch = self.take_sent(attempt).expect("the attempt is under way");
        for reply in self.free_batch(batch) {
            reply.fail(Error::Unknown(reason.clone()));
        }
    }

    fn attempt_if_own_proposal(&self, payload: &[u8]) -> Option<u64> {
        let ProposalId { proposer_id, attempt } = ProposalId::from_payload(payload)?;
        (proposer_id == self.proposer_id).then_some(attempt)
    }

    fn take_sent(&mut self, attempt: u64) -> Option<CommandBatch> {
        let Attempt { batch, .. } = self.attempts.sent.remove(&attempt)?;
        self.in_flight_bytes -= batch.payload.len();
        Some(batch)
    }

    fn free_batch(&mut self, batch: CommandBatch) -> Vec<PendingReply> {
        self.bytes -= batch.memory_cost();
        batch.pending_replies
    }
}

impl CommandBatch {
    fn memory_cost(&self) -> usize {
        self.payload.len() + self.pending_replies.len() * REQUEST_OVERHEAD_BYTES
    }
}

impl PendingReply {
    /// Answers the caller if it waits only until the command's position is final, not for its output.
    pub(super) fn answer_order_waiter(&mut self) {
        match std::mem::replace(self, Self::Answered) {
            Self::WhenOrdered(done) => done(Ok(())),
            other => *self = other,
        }
    }

    pub(super) fn fail(self, error: Error) {
        match self {
            Self::AwaitsOutput(done) => done.send(Err(error)),
            Self::WhenOrdered(done) | Self::MembershipChange(done) => done(Err(error)),
            Self::Answered => {}
        }
    }
}
