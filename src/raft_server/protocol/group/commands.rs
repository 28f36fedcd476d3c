//! A server's own commands, from the call to the answer.
//!
//! ```text
//!   queued ──submit──▶ sent ──its entry is committed──▶ ──merged and applied──▶ answered
//!      ▲                 │
//!      └── refused, or ──┘
//!          outlived by its term
//! ```
//! A leader appends a proposal only in the term in which it was sent. So once an entry of a later term is committed,
//! and the proposal was not before it, it is in no log that counts and can be sent again. That is why callers seldom
//! notice a change of leader.
//!
//! A snapshot from another member may hold a proposal unseen, so what was sent before it is not sent again by that
//! rule. It is still answered if its entry follows the snapshot, as that of a member that has just started mostly does.

use std::collections::BTreeMap;

use sunstar_base::{Bytes, Index, Micros, Term, Time};

use super::gather::Gather;
use crate::api::error::{Error, Reason};
use crate::protocol::calls::Done;
use crate::protocol::context::Context;
use crate::protocol::deadline::NEVER;
use crate::protocol::output::OutputDone;
use crate::protocol::payload::{Draft, Ticket};

/// An entry of this many bytes takes no further command.
const BATCH_BYTES: usize = 256 << 10;
/// Bytes of entries that are sent and not applied, past which the rest stays queued.
const SENT_BYTES_MAX: usize = 16 << 20;
/// What a waiting call costs besides its command, about.
pub(super) const CALL_BYTES: usize = 128;

/// Who waits for a command.
pub(crate) enum Reply {
    Output(OutputDone),
    /// Waits only until the command's place is certain.
    Place(Done<()>),
    Change(Done<()>),
    Given,
}

pub(super) struct Commands {
    origin: u64,
    /// The batches made so far, and the attempts to log one.
    batches: u64,
    attempts: u64,
    /// By their numbers, so that a batch that is sent again goes before later ones.
    queued: BTreeMap<u64, Batch>,
    /// By attempt.
    sent: BTreeMap<u64, Sent>,
    /// The attempts that are committed and have a `Reply::Place`.
    unplaced: Vec<u64>,
    /// The last attempt before the last snapshot from another member.
    overtaken: u64,
    /// The cost of all batches, and the bytes of those in `sent`.
    bytes: usize,
    sent_bytes: usize,
    /// The bytes and the commands of the last batch sent. The next one is likely to need as much room.
    last_size: (usize, usize),
    /// After a refusal, nothing is sent before then.
    held_until: Time,
    /// No batch times out before then.
    expires_at: Time,
    gather: Gather,
}

/// The commands of one entry.
struct Batch {
    number: u64,
    draft: Draft,
    /// One for each command.
    replies: Vec<Reply>,
    has_places: bool,
    /// That of its first command.
    deadline: Time,
}

struct Sent {
    batch: Batch,
    lane: u16,
    term: Term,
    at: Time,
    /// Its entry, once that is committed.
    index: Option<Index>,
    /// Whether Raft has stopped following it: it is committed, or Raft cannot tell.
    is_left: bool,
}

impl Commands {
    pub(super) fn new(origin: u64) -> Self {
        Self {
            origin,
            batches: 0,
            attempts: 0,
            queued: BTreeMap::new(),
            sent: BTreeMap::new(),
            unplaced: Vec::new(),
            overtaken: 0,
            bytes: 0,
            sent_bytes: 0,
            last_size: (0, 0),
            held_until: Time(0),
            expires_at: NEVER,
            gather: Gather::default(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    /// No queued batch is sent before then.
    pub(super) fn held_until(&self) -> Time {
        let oldest = self.sent.first_key_value().map(|(_, sent)| sent.at);
        let open = self
            .queued
            .first_key_value()
            .filter(|(_, batch)| self.queued.len() == 1 && batch.draft.holds_commands());
        open.map_or(Time(0), |(_, batch)| self.gather.due(batch.draft.len(), oldest))
            .max(self.held_until)
    }

    pub(super) fn expires_at(&self) -> Time {
        self.expires_at
    }

    pub(super) fn push(&mut self, context: &Context, command: &[u8], reply: Reply) {
        self.gather.submitted(context.now);
        // A command shares its batch's deadline, which must be nearly its own.
        let earliest = context.request_deadline() - Micros(context.request_timeout.0 / 128);
        let takes = |batch: &Batch| {
            batch.draft.holds_commands()
                && batch.draft.len() + command.len() <= BATCH_BYTES
                && batch.deadline >= earliest
        };
        let batch = if let Some(last) = self.queued.last_entry().filter(|last| takes(last.get())) {
            last.into_mut()
        } else {
            let mut batch = self.begin_batch(context, Draft::of_commands());
            let (bytes, count) = std::mem::take(&mut self.last_size);
            batch.draft.reserve(bytes);
            batch.replies.reserve(count);
            self.queued.entry(batch.number).or_insert(batch)
        };
        self.bytes -= batch.cost();
        batch.draft.push(command);
        batch.has_places |= matches!(reply, Reply::Place(_));
        batch.replies.push(reply);
        self.bytes += batch.cost();
    }

    pub(super) fn push_change(&mut self, context: &Context, change: Draft, done: Done<()>) {
        let mut batch = self.begin_batch(context, change);
        batch.replies.push(Reply::Change(done));
        self.bytes += CALL_BYTES;
        self.queued.insert(batch.number, batch);
    }

    fn begin_batch(&mut self, context: &Context, draft: Draft) -> Batch {
        let deadline = context.request_deadline();
        self.batches += 1;
        self.bytes += draft.len();
        self.expires_at = self.expires_at.min(deadline);
        Batch { number: self.batches, draft, replies: Vec::new(), has_places: false, deadline }
    }

    /// The entry of the batch that may be sent next.
    pub(super) fn next_draft(&self, now: Time) -> Option<&[u8]> {
        let may_send = now >= self.held_until() && self.sent_bytes < SENT_BYTES_MAX;
        self.queued.first_key_value().filter(|_| may_send).map(|(_, batch)| batch.draft.bytes())
    }

    /// Takes the next batch for a lane in this term. Returns the attempt's number, and the entry's bytes.
    pub(super) fn send(&mut self, now: Time, lane: u16, term: Term) -> (u64, Bytes) {
        let (_, mut batch) = self.queued.pop_first().expect("`next_draft` has found one");
        self.attempts += 1;
        self.last_size = (batch.draft.len().min(BATCH_BYTES), batch.replies.len());
        let ticket = Ticket { origin: self.origin, attempt: self.attempts };
        let payload = Bytes::copy_of(batch.draft.stamped(ticket));
        self.sent_bytes += payload.len();
        self.sent.insert(
            ticket.attempt,
            Sent { batch, lane, term, at: now, index: None, is_left: false },
        );
        (ticket.attempt, payload)
    }

    /// Rejects the batch of [`Self::next_draft`].
    pub(super) fn reject_next(&mut self, reason: &Reason) {
        let next = self.queued.first_key_value().map(|(&number, _)| number);
        self.fail_queued(|batch| Some(batch.number) == next, reason);
    }

    /// The leader has not appended an attempt, and would append no repeat.
    pub(super) fn denied(&mut self, ticket: Ticket, reason: &Reason) {
        let batch =
            (ticket.origin == self.origin).then(|| self.take_sent(ticket.attempt)).flatten();
        for reply in batch.into_iter().flat_map(|batch| self.release(batch)) {
            reply.fail(Error::Rejected(reason.clone()));
        }
    }

    /// Raft says that an attempt is in no log.
    pub(super) fn refused(&mut self, attempt: u64, held_until: Time) {
        if let Some(batch) = self.take_sent(attempt) {
            self.queued.insert(batch.number, batch);
            self.held_until = held_until;
        }
    }

    /// A lane has committed its first entry of this term, and all before it were passed to [`Self::committed`].
    pub(super) fn term_began(&mut self, lane: u16, term: Term) {
        let is_lost = |sent: &Sent| sent.lane == lane && sent.term < term && sent.index.is_none();
        for attempt in self.attempts_where(is_lost) {
            if attempt > self.overtaken {
                self.refused(attempt, Time(0));
            }
        }
        self.held_until = Time(0);
    }

    /// Raft has no more to say of an attempt, and has not refused it.
    pub(super) fn left_by_raft(&mut self, attempt: u64) {
        self.sent.entry(attempt).and_modify(|sent| sent.is_left = true);
    }

    pub(super) fn snapshot_installed(&mut self) {
        self.overtaken = self.attempts;
    }

    /// Fails the attempts that a snapshot holds, or may hold. `merged_index` says how far a lane is applied, and all
    /// that Raft knows to be committed must have been passed to [`Self::committed`].
    pub(super) fn give_up_overtaken(&mut self, merged_index: impl Fn(u16) -> Index) {
        let is_gone =
            |sent: &Sent| sent.index.map_or(sent.is_left, |index| index <= merged_index(sent.lane));
        let gone = self.sent.range(..=self.overtaken).filter(|(_, sent)| is_gone(sent));
        for attempt in gone.map(|(&attempt, _)| attempt).collect::<Vec<_>>() {
            self.give_up(attempt, &Reason::SnapshotInstalled);
        }
    }

    /// An entry is committed, of whichever member.
    pub(super) fn committed(&mut self, index: Index, payload: &[u8]) {
        let Some(attempt) = self.own_attempt(payload) else { return };
        if let Some(sent) = self.sent.get_mut(&attempt) {
            sent.index = Some(index);
            self.unplaced.extend(sent.batch.has_places.then_some(attempt));
        }
    }

    /// Answers those who wait for a place, as far as `fixed_index` says that a lane's places are certain. Returns
    /// whether there were any.
    pub(super) fn answer_placed(&mut self, fixed_index: impl Fn(u16) -> Index) -> bool {
        let mut has_answered = false;
        self.unplaced.retain(|attempt| {
            let Some(sent) = self.sent.get_mut(attempt) else { return false };
            let is_fixed = sent.index.is_some_and(|index| index <= fixed_index(sent.lane));
            if is_fixed {
                sent.batch.replies.iter_mut().for_each(Reply::answer_place);
                has_answered = true;
            }
            !is_fixed
        });
        has_answered
    }

    /// Who waits for the commands of an entry that is being applied; nobody if it is another member's.
    pub(super) fn take_replies(&mut self, now: Time, payload: &[u8]) -> Vec<Reply> {
        let Some(attempt) = self.own_attempt(payload) else { return Vec::new() };
        if let Some(sent) = self.sent.get(&attempt) {
            self.gather.answered(now, sent.at, sent.batch.replies.len());
        }
        let batch = self.take_sent(attempt);
        batch.map_or_else(Vec::new, |batch| self.release(batch))
    }

    /// The machine is at work. So the batches that are committed do not time out before `until`: their turn will come.
    pub(super) fn await_machine(&mut self, now: Time, until: Time) {
        if now >= self.expires_at {
            for sent in self.sent.values_mut().filter(|sent| sent.index.is_some()) {
                sent.batch.deadline = sent.batch.deadline.max(until);
            }
        }
    }

    /// Fails the batches whose time is over. Returns whether there were any.
    pub(super) fn expire(&mut self, now: Time, reason: &Reason) -> bool {
        if now < self.expires_at {
            return false;
        }
        let before = self.bytes;
        self.fail_queued(|batch| batch.deadline <= now, reason);
        self.fail_sent(|sent| sent.batch.deadline <= now, reason);
        let batches = self.queued.values().chain(self.sent.values().map(|sent| &sent.batch));
        self.expires_at = batches.map(|batch| batch.deadline).min().unwrap_or(NEVER);
        self.bytes < before
    }

    pub(super) fn fail_all(&mut self, reason: &Reason) {
        self.reject_queued(reason);
        self.fail_sent(|_| true, reason);
    }

    pub(super) fn reject_queued(&mut self, reason: &Reason) {
        self.fail_queued(|_| true, reason);
    }

    /// Leaves the changes of members queued.
    pub(super) fn reject_queued_commands(&mut self, reason: &Reason) {
        self.fail_queued(|batch| batch.draft.holds_commands(), reason);
    }

    fn fail_queued(&mut self, is_meant: impl Fn(&Batch) -> bool, reason: &Reason) {
        for (_, batch) in self.queued.extract_if(.., |_, it| is_meant(it)).collect::<Vec<_>>() {
            for reply in self.release(batch) {
                reply.fail(Error::Rejected(reason.clone()));
            }
        }
    }

    fn fail_sent(&mut self, is_meant: impl Fn(&Sent) -> bool, reason: &Reason) {
        for attempt in self.attempts_where(is_meant) {
            self.give_up(attempt, reason);
        }
    }

    fn give_up(&mut self, attempt: u64, reason: &Reason) {
        let batch = self.take_sent(attempt).expect("the attempt is under way");
        for reply in self.release(batch) {
            reply.fail(Error::Unknown(reason.clone()));
        }
    }

    fn attempts_where(&self, is_meant: impl Fn(&Sent) -> bool) -> Vec<u64> {
        self.sent.iter().filter(|(_, sent)| is_meant(sent)).map(|(&attempt, _)| attempt).collect()
    }

    fn own_attempt(&self, payload: &[u8]) -> Option<u64> {
        Ticket::of(payload).filter(|it| it.origin == self.origin).map(|it| it.attempt)
    }

    fn take_sent(&mut self, attempt: u64) -> Option<Batch> {
        let Sent { batch, .. } = self.sent.remove(&attempt)?;
        self.sent_bytes -= batch.draft.len();
        Some(batch)
    }

    fn release(&mut self, batch: Batch) -> Vec<Reply> {
        self.bytes -= batch.cost();
        batch.replies
    }
}

impl Batch {
    fn cost(&self) -> usize {
        self.draft.len() + self.replies.len() * CALL_BYTES
    }
}

impl Reply {
    /// Answers if only a place was waited for.
    pub(super) fn answer_place(&mut self) {
        match std::mem::replace(self, Self::Given) {
            Self::Place(done) => done(Ok(())),
            other => *self = other,
        }
    }

    pub(super) fn fail(self, error: Error) {
        match self {
            Self::Output(done) => done.give(Err(error)),
            Self::Place(done) | Self::Change(done) => done(Err(error)),
            Self::Given => {}
        }
    }
}
