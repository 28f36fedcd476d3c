//! The queues of proposals that await their outcome. `replication/waiters.rs` has the rules.

use std::collections::VecDeque;

use sunstar_base::{Index, Term, Time};

use super::EntryId;
use crate::types::{Outcome, Output, Refusal, WaitFor};

/// A caller that awaits the outcome of a proposal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiter {
    /// The context that was passed to `Raft::submit`.
    pub(crate) caller_context: u64,
    pub(crate) wait_for: WaitFor,
    /// The CRC32C of a forwarded command, to detect a response that belongs to a request from before a restart.
    pub(crate) forwarded_command_crc: Option<u32>,
}

/// A waiting proposal, with the term and index at which a leader appended it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AppendedProposal {
    pub(crate) term: Term,
    pub(crate) index: Index,
    pub(crate) waiter: Waiter,
}

/// The locally submitted proposals that a leader has appended, and whose outcome is pending.
#[derive(Clone, Debug, Default)]
pub(crate) struct Waiters {
    /// The proposals that are not known to be committed, in index order.
    uncommitted: VecDeque<AppendedProposal>,
    /// A lower bound on the terms of the uncommitted proposals.
    oldest_term: Term,
    /// The committed proposals that wait to be applied, in index order.
    awaiting_apply: VecDeque<AppendedProposal>,
    /// When a non-leader resolves its undecided proposals as `Unknown`. Extended by each append or heartbeat.
    give_up_at: Time,
}

impl Waiters {
    pub(crate) fn count(&self) -> usize {
        self.uncommitted.len() + self.awaiting_apply.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count() == 0
    }

    pub(crate) fn extend_deadline(&mut self, give_up_at: Time) {
        self.give_up_at = self.give_up_at.max(give_up_at);
    }

    pub(crate) fn deadline(&self) -> Time {
        if self.uncommitted.is_empty() { Time(u64::MAX) } else { self.give_up_at }
    }

    pub(crate) fn push(&mut self, proposal: AppendedProposal, give_up_at: Time) {
        if self.uncommitted.is_empty() {
            self.extend_deadline(give_up_at);
            self.oldest_term = proposal.term;
        }
        self.oldest_term = self.oldest_term.min(proposal.term);
        insert_by_index(&mut self.uncommitted, proposal);
    }

    /// Resolves the proposals that a commit up to `commit_index` decides. `term_at` returns committed terms, if known.
    pub(crate) fn resolve(
        &mut self,
        EntryId { index: commit_index, term: commit_term }: EntryId,
        term_at: impl Fn(Index) -> Option<Term>,
        checksum_at: impl Fn(Index) -> Option<u32>,
        refusal: Refusal,
        output: &mut Output,
    ) {
        while let Some(proposal) = self.uncommitted.pop_front_if(|p| p.index <= commit_index) {
            let is_own = |checksum| checksum_at(proposal.index) == Some(checksum);
            match term_at(proposal.index) {
                Some(term) if term != proposal.term => {
                    proposal.report_outcome(Outcome::Rejected(refusal), output);
                }
                Some(_) if proposal.waiter.forwarded_command_crc.is_none_or(is_own) => {
                    self.handle_committed(proposal, output);
                }
                _ => proposal.report_outcome(Outcome::Unknown, output),
            }
        }
        // Terms never decrease along a log, so a remaining proposal from before `commit_term` can never commit.
        if self.oldest_term < commit_term {
            self.oldest_term = commit_term;
            self.uncommitted.retain(|proposal| {
                let possible = proposal.term >= commit_term;
                if !possible {
                    proposal.report_outcome(Outcome::Rejected(refusal), output);
                }
                possible
            });
        }
    }

    pub(crate) fn complete_applied(&mut self, index: Index, output: &mut Output) {
        while let Some(proposal) = self.awaiting_apply.pop_front_if(|it| it.index <= index) {
            proposal.report_done(output);
        }
    }

    /// Resolves all undecided proposals as `Unknown`. Committed ones still complete when they are applied.
    pub(crate) fn resolve_as_unknown(&mut self, output: &mut Output) {
        for proposal in self.uncommitted.drain(..) {
            proposal.report_outcome(Outcome::Unknown, output);
        }
    }

    fn handle_committed(&mut self, proposal: AppendedProposal, output: &mut Output) {
        match proposal.waiter.wait_for {
            WaitFor::Committed => proposal.report_done(output),
            WaitFor::Applied => insert_by_index(&mut self.awaiting_apply, proposal),
        }
    }
}

impl AppendedProposal {
    fn report_done(self, output: &mut Output) {
        let Self { term, index, .. } = self;
        self.report_outcome(Outcome::Done { term, index }, output);
    }

    fn report_outcome(self, outcome: Outcome, output: &mut Output) {
        self.waiter.report_outcome(outcome, output);
    }
}

impl Waiter {
    pub(crate) fn new(caller_context: u64, wait_for: WaitFor) -> Self {
        Self { caller_context, wait_for, forwarded_command_crc: None }
    }

    pub(crate) fn report_outcome(self, outcome: Outcome, output: &mut Output) {
        output.outcomes.push((self.caller_context, outcome));
    }
}

/// Inserts a proposal in index order. This is usually at the end, since responses are rarely reordered.
fn insert_by_index(queue: &mut VecDeque<AppendedProposal>, proposal: AppendedProposal) {
    let at = queue.partition_point(|other| other.index <= proposal.index);
    queue.insert(at, proposal);
}

#[cfg(test)]
mod tests;
