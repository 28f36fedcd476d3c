//! Determines the outcome of each submitted proposal.
//!
//! ```text
//!   submit ──▶ in this log, or the leader's ──committed──▶ ──applied here──▶ Done
//!        │                         ├── another entry committed in its place ──▶ Rejected
//!        └─ refused ─▶ Rejected    └── cannot be determined ──▶ Unknown
//! ```
//!
//! A *waiter* holds its proposal's term and index, which identify one entry for ever (Raft, section 5.3). The outcome is:
//!
//! - *Done* when that entry is committed, or applied, on this replica, under any leader.
//! - *Rejected* when an entry of another term commits at that index, or one of a later term commits before it.
//!   Terms never decrease along a log, so a new leader's first commit decides all proposals of its predecessors.
//! - Still open when the local log truncates the entry, because another replica that has it may yet be elected.
//! - *Unknown* when a snapshot skips the index, when a forwarded command's checksum cannot be confirmed (`request_ids`),
//!   when this replica is removed, or after `PROPOSAL_ELECTION_TIMEOUTS` election timeouts without a leader. A leader's own
//!   waiters time out only after it steps down, which check-quorum ensures if it has lost its quorum.
//!
//! Waiters survive role changes, so a deposed leader learns the outcomes from its successor. They are not persisted.

use sunstar_base::checksum::crc32c;
use sunstar_base::{Index, Micros, Time};

use crate::state::{AppendedProposal, EntryId, Log, Raft, Role};
use crate::types::{Output, Refusal, SnapshotMeta};

impl Raft {
    /// Returns how long a proposal waits without contact to a leader before its outcome is `Unknown`.
    pub(crate) fn proposal_timeout(&self) -> Micros {
        Micros(self.config.election_timeout.0.saturating_mul(PROPOSAL_ELECTION_TIMEOUTS))
    }

    /// Registers a proposal that a leader has appended, to report later whether it has committed.
    pub(crate) fn add_waiter(&mut self, now: Time, entry: AppendedProposal, output: &mut Output) {
        self.waiters.push(entry, now + self.proposal_timeout());
        self.resolve_waiters(output);
    }

    /// Reports the outcomes of the proposals that the current commit and applied indexes decide.
    pub(crate) fn resolve_waiters(&mut self, output: &mut Output) {
        if self.waiters.is_empty() {
            return;
        }
        let refusal = Refusal::NotLeader { leader: self.leader() };
        let index = self.log.commit_index();
        let term = self.log.term_at(index).expect("what is committed last is at the base or after");
        let (term_at, checksum_at) = (|index| self.log.term_at(index), checksum_lookup(&self.log));
        self.waiters.resolve(EntryId { index, term }, term_at, checksum_at, refusal, output);
        self.waiters.complete_applied(self.log.applied_index(), output);
    }

    /// Resolves proposals before a snapshot replaces the log. The terms of entries inside the snapshot are known
    /// only if the local log matches the snapshot's last entry.
    pub(crate) fn resolve_waiters_by_snapshot(
        &mut self,
        snapshot: &SnapshotMeta,
        output: &mut Output,
    ) {
        let refusal = Refusal::NotLeader { leader: self.leader() };
        let position = EntryId { index: snapshot.index, term: snapshot.term };
        let log_matches = self.log.matches(snapshot.index, snapshot.term);
        let term_at = |index| match index {
            index if index == snapshot.index => Some(snapshot.term),
            index if log_matches => self.log.term_at(index),
            _ => None,
        };
        self.waiters.resolve(position, term_at, checksum_lookup(&self.log), refusal, output);
        self.waiters.complete_applied(snapshot.index, output);
    }

    /// Starts the timeout of pending proposals when the leader steps down. A removed leader reports `Unknown` at once.
    pub(crate) fn start_waiter_timeout(&mut self, now: Time, output: &mut Output) {
        self.waiters.extend_deadline(now + self.proposal_timeout());
        if self.is_removed() {
            self.waiters.resolve_as_unknown(output);
        }
    }

    /// Resolves undecided proposals as `Unknown` once this replica's removal commits, because it will receive no
    /// more entries. A removed leader keeps its proposals until it steps down.
    pub(crate) fn abandon_waiters_if_removed(&mut self, output: &mut Output) {
        if self.is_removed() && !matches!(self.role, Role::Leader(_)) {
            self.waiters.resolve_as_unknown(output);
        }
    }

    /// Resolves timed-out proposals as `Unknown`.
    pub(crate) fn expire_waiters(&mut self, now: Time, output: &mut Output) {
        if self.forwarding.expire_requests(now, output) {
            self.suspect_leader(now, output);
        }
        if self.waiters_deadline() <= now {
            self.waiters.resolve_as_unknown(output);
        }
    }

    /// Returns when the undecided proposals time out; never on a leader.
    pub(crate) fn waiters_deadline(&self) -> Time {
        match self.role {
            Role::Leader(_) => Time(u64::MAX),
            _ => self.waiters.deadline(),
        }
    }

    /// Whether the current configuration is committed and excludes this replica.
    fn is_removed(&self) -> bool {
        self.is_configuration_committed() && !self.configuration().is_member(self.config.node)
    }
}

/// Returns a function that computes the payload checksum of the entry at an index, if that entry is in memory.
fn checksum_lookup(log: &Log) -> impl Fn(Index) -> Option<u32> {
    |index| log.entry(index).map(|entry| crc32c(&entry.payload))
}

/// The number of election timeouts without a leader after which a proposal's outcome is `Unknown`.
const PROPOSAL_ELECTION_TIMEOUTS: u64 = 4;
