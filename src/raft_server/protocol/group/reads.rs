//! Read barriers. All of one turn share one round of Raft's read index.
//!
//! ```text
//!   queued ──round──▶ asked ──index──▶ confirmed ──applied up to it──▶ answered
//!      ▲────failed──────┘
//! ```

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::{Index, Time};

use super::commands::CALL_BYTES;
use crate::api::error::{Error, Reason};
use crate::protocol::calls::Done;
use crate::protocol::deadline::NEVER;

/// The callers of one round, each with its deadline.
type Readers = Vec<(Time, Done<()>)>;

pub(super) struct Reads {
    queued: Readers,
    /// By round.
    asked: BTreeMap<u64, Readers>,
    /// With the lane and the index that they wait for.
    confirmed: VecDeque<(u16, Index, Readers)>,
    /// The rounds begun. Round 0 has no readers.
    rounds: u64,
    count: usize,
    /// After a failure, no round begins before then.
    held_until: Time,
    /// No reader times out before then.
    expires_at: Time,
}

impl Default for Reads {
    fn default() -> Self {
        Self {
            queued: Vec::new(),
            asked: BTreeMap::new(),
            confirmed: VecDeque::new(),
            rounds: 0,
            count: 0,
            held_until: Time(0),
            expires_at: NEVER,
        }
    }
}

impl Reads {
    pub(super) fn bytes(&self) -> usize {
        self.count * CALL_BYTES
    }

    pub(super) fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    pub(super) fn held_until(&self) -> Time {
        self.held_until
    }

    pub(super) fn expires_at(&self) -> Time {
        self.expires_at
    }

    pub(super) fn push(&mut self, deadline: Time, done: Done<()>) {
        self.count += 1;
        self.expires_at = self.expires_at.min(deadline);
        self.queued.push((deadline, done));
    }

    /// Begins a round for those queued, if `ask` can.
    pub(super) fn begin_round(&mut self, now: Time, ask: impl FnOnce(u64) -> bool) {
        if self.has_queued() && now >= self.held_until && ask(self.rounds + 1) {
            self.rounds += 1;
            self.asked.insert(self.rounds, std::mem::take(&mut self.queued));
        }
    }

    pub(super) fn confirm(&mut self, round: u64, lane: u16, index: Index) {
        self.confirmed.extend(self.asked.remove(&round).map(|readers| (lane, index, readers)));
    }

    pub(super) fn repeat(&mut self, round: u64, held_until: Time) {
        if let Some(readers) = self.asked.remove(&round) {
            self.queued.extend(readers);
            self.held_until = held_until;
        }
    }

    /// Answers the rounds whose index `is_applied`.
    pub(super) fn answer(&mut self, is_applied: impl Fn(u16, Index) -> bool) {
        while let Some((.., readers)) = self.confirmed.pop_front_if(|it| is_applied(it.0, it.1)) {
            self.count -= readers.len();
            for (_, done) in readers {
                done(Ok(()));
            }
        }
    }

    /// Fails the readers whose time is over. Returns whether there were any.
    pub(super) fn expire(&mut self, now: Time, reason: &Reason) -> bool {
        let before = self.count;
        if now >= self.expires_at {
            self.fail_until(now, reason);
        }
        self.count < before
    }

    pub(super) fn fail_all(&mut self, reason: &Reason) {
        self.fail_until(NEVER, reason);
    }

    fn fail_until(&mut self, time: Time, reason: &Reason) {
        self.expires_at = NEVER;
        let confirmed = self.confirmed.iter_mut().map(|(.., readers)| readers);
        for readers in confirmed.chain(self.asked.values_mut()).chain([&mut self.queued]) {
            for (_, done) in readers.extract_if(.., |(deadline, _)| *deadline <= time) {
                self.count -= 1;
                done(Err(Error::Rejected(reason.clone())));
            }
            let deadlines = readers.iter().map(|(deadline, _)| *deadline);
            self.expires_at = deadlines.fold(self.expires_at, Time::min);
        }
        self.asked.retain(|_, readers| !readers.is_empty());
        self.confirmed.retain(|(.., readers)| !readers.is_empty());
    }
}
