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
pub(crate) struct Proposed<T> {
    awaited: VecDeque<Awaited<T>>,
}

/// A proposed entry, and the request that awaits it.
#[derive(Debug)]
pub(crate) struct Awaited<T> {
    pub term: Term,
    pub index: Index,
    pub by: T,
}

impl<T> Default for Proposed<T> {
    fn default() -> Self {
        Self { awaited: VecDeque::new() }
    }
}

impl<T> Proposed<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.awaited.is_empty()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &T> {
        self.awaited.iter().map(|awaited| &awaited.by)
    }

    /// Notes that `by` awaits the entry that was just proposed.
    pub(crate) fn push(&mut self, term: Term, index: Index, by: T) {
        self.awaited.push_back(Awaited { term, index, by });
    }

    /// Takes out the oldest request whose entry stands at `index` or before it.
    pub(crate) fn take_upto(&mut self, index: Index) -> Option<Awaited<T>> {
        // Indices ascend within the newest term, so the search can stop at its first entry.
        let last_term = self.awaited.back()?.term;
        let first = self.awaited.iter().position(|it| it.index <= index || it.term == last_term)?;
        if self.awaited[first].index > index {
            return None;
        }
        self.awaited.remove(first)
    }

    /// Takes out the oldest request.
    pub(crate) fn take_first(&mut self) -> Option<Awaited<T>> {
        self.awaited.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(proposed: &mut Proposed<()>, upto: u64) -> Vec<(u64, u64)> {
        let take = || proposed.take_upto(Index(upto)).map(|it| (it.term.0, it.index.0));
        std::iter::from_fn(take).collect()
    }

    #[test]
    fn what_was_proposed_in_another_term_hides_nothing() {
        let mut proposed = Proposed::default();
        for (term, index) in [(2, 10), (2, 11), (2, 14), (4, 11), (4, 12), (7, 12), (7, 13)] {
            proposed.push(Term(term), Index(index), ());
        }
        assert_eq!(taken(&mut proposed, 9), []);
        assert_eq!(taken(&mut proposed, 11), [(2, 10), (2, 11), (4, 11)]);
        assert_eq!(taken(&mut proposed, 12), [(4, 12), (7, 12)]);
        assert_eq!(taken(&mut proposed, 20), [(2, 14), (7, 13)]);
        assert!(proposed.is_empty());
    }
}
