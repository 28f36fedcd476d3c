//! The proposals that this server has sent and not answered, and the rules for sending one again.
//!
//! A leader appends a proposal only in the term in which it was sent. So once an entry of a later term is committed,
//! and the proposal was not before it, the proposal can never commit and may be resent. That is why callers seldom
//! notice a change of leader.
//!
//! A snapshot from another member may already include a proposal, so proposals from before the snapshot are not resent
//! by that rule. They are still answered if their entry follows the snapshot, as is usual for a member that has just
//! started.
//!
//! `tests/search` compiles this file too, so it imports nothing of this crate.

use std::collections::BTreeMap;

use sunstar_base::{Index, Term};

/// The attempts to commit a batch of commands, `B`. A retry is another attempt, with a new number.
#[derive(Clone, Debug)]
pub(crate) struct Attempts<B> {
    /// The attempts in flight, by number.
    pub sent: BTreeMap<u64, Attempt<B>>,
    last_number: u64,
    /// The number of the last attempt before this server installed another member's snapshot.
    last_pre_snapshot_number: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Attempt<B> {
    pub batch: B,
    pub lane: u16,
    term: Term,
    /// The index of the batch's entry, once committed.
    pub index: Option<Index>,
    /// Whether Raft has stopped tracking the proposal, because it is committed or its outcome is unknown.
    untracked_by_raft: bool,
}

impl<B> Attempts<B> {
    pub(crate) const fn new() -> Self {
        Self { sent: BTreeMap::new(), last_number: 0, last_pre_snapshot_number: 0 }
    }

    pub(crate) const fn next_number(&self) -> u64 {
        self.last_number + 1
    }

    /// Records that `batch` is proposed in `lane` and `term`, under [`Self::next_number`].
    pub(crate) fn begin(&mut self, batch: B, lane: u16, term: Term) {
        self.last_number += 1;
        let attempt = Attempt { batch, lane, term, index: None, untracked_by_raft: false };
        self.sent.insert(self.last_number, attempt);
    }

    /// Records that Raft no longer tracks an attempt and did not reject it, so its commands may execute.
    pub(crate) fn mark_untracked_by_raft(&mut self, number: u64) {
        self.sent.entry(number).and_modify(|sent| sent.untracked_by_raft = true);
    }

    pub(crate) const fn on_snapshot_installed(&mut self) {
        self.last_pre_snapshot_number = self.last_number;
    }

    /// Returns the lane's attempts that can never commit, now that the first entry of `term` has. Those that an earlier
    /// entry holds must have their `index`.
    pub(crate) fn outlived_by(&self, lane: u16, term: Term) -> Vec<u64> {
        let since_snapshot = self.sent.range(self.last_pre_snapshot_number + 1..);
        let lost = since_snapshot
            .filter(|(_, sent)| sent.lane == lane && sent.term < term && sent.index.is_none());
        lost.map(|(&number, _)| number).collect()
    }

    /// Returns the attempts that a snapshot from another member may have applied. `merged_index` gives each Raft log's
    /// applied index. Those that a committed entry holds must have their `index`.
    pub(crate) fn maybe_in_snapshot(&self, merged_index: impl Fn(u16) -> Index) -> Vec<u64> {
        let gone = self.sent.range(..=self.last_pre_snapshot_number).filter(|(_, sent)| {
            sent.index.map_or(sent.untracked_by_raft, |index| index <= merged_index(sent.lane))
        });
        gone.map(|(&number, _)| number).collect()
    }
}
