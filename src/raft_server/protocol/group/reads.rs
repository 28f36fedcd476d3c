//! Read barriers. All barriers of one event-loop turn share one round of Raft's read index.
//!
//! ```text
//!   queued ──round──▶ asked ──index──▶ confirmed ──applied up to it──▶ answered
//!      ▲────failed──────┘
//! ```

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::{Index, Time};

use super::commands::REQUEST_OVERHEAD_BYTES;
use crate::api::error::{Error, Reason};
use crate::protocol::calls::Callback;
use crate::protocol::deadline::NEVER;

/// The callers of one read index round, each with its deadline.
type ReadWaiters = Vec<(Time, Callback<()>)>;

pub(super) struct PendingReads {
    queued: ReadWaiters,
    /// The readers that wait for a read index, keyed by round.
    awaiting_index: BTreeMap<u64, ReadWaiters>,
    /// The reads that wait for their read index to be applied, each set with its lane and read index.
    awaiting_apply: VecDeque<(u16, Index, ReadWaiters)>,
    /// The number of read index rounds started. Round 0 has no readers.
    round_count: u64,
    pending_count: usize,
    /// The end of the backoff after a failed read index round.
    backoff_until: Time,
    /// When to next check for timeouts: no later than the earliest deadline of a pending read.
    next_expiry_at: Time,
}

impl Default for PendingReads {
    fn default() -> Self {
        Self {
            queued: Vec::new(),
            awaiting_index: BTreeMap::new(),
            awaiting_apply: VecDeque::new(),
            round_count: 0,
            pending_count: 0,
            backoff_until: Time(0),
            next_expiry_at: NEVER,
        }
    }
}

impl PendingReads {
    pub(super) fn bytes(&self) -> usize {
        self.pending_count * REQUEST_OVERHEAD_BYTES
    }

    pub(super) fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    pub(super) fn backoff_until(&self) -> Time {
        self.backoff_until
    }

    pub(super) fn next_expiry_at(&self) -> Time {
        self.next_expiry_at
    }

    pub(super) fn push(&mut self, deadline: Time, done: Callback<()>) {
        self.pending_count += 1;
        self.next_expiry_at = self.next_expiry_at.min(deadline);
        self.queued.push((deadline, done));
    }

    /// Requests one read index for all queued reads. `ask` sends the request, and returns whether it could.
    pub(super) fn begin_round(&mut self, now: Time, ask: impl FnOnce(u64) -> bool) {
        if self.has_queued() && now >= self.backoff_until && ask(self.round_count + 1) {
            self.round_count += 1;
            self.awaiting_index.insert(self.round_count, std::mem::take(&mut self.queued));
        }
    }

    pub(super) fn record_read_index(&mut self, round: u64, lane: u16, index: Index) {
        self.awaiting_apply
            .extend(self.awaiting_index.remove(&round).map(|readers| (lane, index, readers)));
    }

    pub(super) fn requeue(&mut self, round: u64, held_until: Time) {
        if let Some(readers) = self.awaiting_index.remove(&round) {
            self.queued.extend(readers);
            self.backoff_until = held_until;
        }
    }

    pub(super) fn has_ready_read(&self, is_applied: impl Fn(u16, Index) -> bool) -> bool {
        self.awaiting_apply.front().is_some_and(|it| is_applied(it.0, it.1))
    }

    /// Answers the pending reads whose read index has been applied, according to `is_applied`.
    pub(super) fn answer_ready_reads(&mut self, is_applied: impl Fn(u16, Index) -> bool) {
        while let Some((.., readers)) =
            self.awaiting_apply.pop_front_if(|it| is_applied(it.0, it.1))
        {
            self.pending_count -= readers.len();
            for (_, done) in readers {
                done(Ok(()));
            }
        }
    }

    /// Fails the readers whose deadline has passed. Returns whether there were any.
    pub(super) fn expire(&mut self, now: Time, reason: &Reason) -> bool {
        let before = self.pending_count;
        if now >= self.next_expiry_at {
            self.fail_timed_out_reads(now, reason);
        }
        self.pending_count < before
    }

    pub(super) fn fail_all(&mut self, reason: &Reason) {
        self.fail_timed_out_reads(NEVER, reason);
    }

    fn fail_timed_out_reads(&mut self, time: Time, reason: &Reason) {
        self.next_expiry_at = NEVER;
        let confirmed = self.awaiting_apply.iter_mut().map(|(.., readers)| readers);
        for readers in confirmed.chain(self.awaiting_index.values_mut()).chain([&mut self.queued]) {
            for (_, done) in readers.extract_if(.., |(deadline, _)| *deadline <= time) {
                self.pending_count -= 1;
                done(Err(Error::Rejected(reason.clone())));
            }
            let deadlines = readers.iter().map(|(deadline, _)| *deadline);
            self.next_expiry_at = deadlines.fold(self.next_expiry_at, Time::min);
        }
        self.awaiting_index.retain(|_, readers| !readers.is_empty());
        self.awaiting_apply.retain(|(.., readers)| !readers.is_empty());
    }
}
