//! Entries that were proposed here, and the requests that await their outcome.
//!
//! An entry's outcome shows when its index is applied: either it is that entry, or another took its
//! place. Indices ascend within a term only. A leader that loses the end of its log and leads again
//! uses the same indices anew, while the requests for the lost entries still wait: another node may
//! have those entries, and lead next.

use std::collections::VecDeque;

use sunstar_base::{Index, Term};

/// The requests that await entries, in the order in which the entries were proposed.
#[derive(Debug)]
pub(crate) struct PendingProposals<T> {
    queue: VecDeque<PendingProposal<T>>,
}

#[derive(Debug)]
pub(crate) struct PendingProposal<T> {
    pub term: Term,
    pub index: Index,
    pub waiter: T,
}

impl<T> Default for PendingProposals<T> {
    fn default() -> Self {
        Self { queue: VecDeque::new() }
    }
}

impl<T> PendingProposals<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn waiters(&self) -> impl Iterator<Item = &T> {
        self.queue.iter().map(|awaited| &awaited.waiter)
    }

    pub(crate) fn push(&mut self, term: Term, index: Index, waiter: T) {
        self.queue.push_back(PendingProposal { term, index, waiter });
    }

    /// Removes and returns the oldest request whose entry's index is at most `index`.
    pub(crate) fn take_upto(&mut self, index: Index) -> Option<PendingProposal<T>> {
        // The newest term's proposals are queued in index order, so if its first is above `index`, all later ones are.
        let last_term = self.queue.back()?.term;
        let first = self.queue.iter().position(|it| it.index <= index || it.term == last_term)?;
        if self.queue[first].index > index {
            return None;
        }
        self.queue.remove(first)
    }

    pub(crate) fn take_first(&mut self) -> Option<PendingProposal<T>> {
        self.queue.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take_proposals_up_to(proposed: &mut PendingProposals<()>, upto: u64) -> Vec<(u64, u64)> {
        let take = || proposed.take_upto(Index(upto)).map(|it| (it.term.0, it.index.0));
        std::iter::from_fn(take).collect()
    }

    #[test]
    fn higher_indices_of_an_older_term_do_not_hide_newer_entries() {
        let mut proposed = PendingProposals::default();
        for (term, index) in [(2, 10), (2, 11), (2, 14), (4, 11), (4, 12), (7, 12), (7, 13)] {
            proposed.push(Term(term), Index(index), ());
        }
        assert_eq!(take_proposals_up_to(&mut proposed, 9), []);
        assert_eq!(take_proposals_up_to(&mut proposed, 11), [(2, 10), (2, 11), (4, 11)]);
        assert_eq!(take_proposals_up_to(&mut proposed, 12), [(4, 12), (7, 12)]);
        assert_eq!(take_proposals_up_to(&mut proposed, 20), [(2, 14), (7, 13)]);
        assert!(proposed.is_empty());
    }
}
