//! The configurations in a replica's log. The latest takes effect when it is appended, committed or not. If its
//! entry is truncated, the previous configuration applies again.
//!
//! ```text
//!   log     …  5   6   7   8   9  10           current: that of 9, while it is there
//!                  C₁          C₂              a snapshot at 8 holds C₁
//! ```
//!
//! Switching only when the entry is applied would let a leader be elected under a configuration unknown to it.
//!
//! Source: thesis, section 4.1, "a server always uses the latest configuration in its log,
//! regardless of whether the entry is committed".

use sunstar_base::Index;

use crate::types::{Configuration, Entry, EntryKind};

#[derive(Clone, Debug)]
pub(crate) struct Membership {
    /// Each configuration with its log index, ascending. Never empty: the first applies where the in-memory log begins.
    history: Vec<(Index, Configuration)>,
    /// The index of the latest configuration, cached because it is read often.
    current_index: Index,
}

impl Membership {
    /// Creates the history of configurations, starting with a snapshot's `configuration` at log index `index`.
    pub(crate) fn new(index: Index, configuration: Configuration) -> Self {
        Self { history: vec![(index, configuration)], current_index: index }
    }

    /// Returns the latest configuration, committed or not.
    pub(crate) fn current(&self) -> &Configuration {
        &self.latest_with_index().1
    }

    pub(crate) const fn current_index(&self) -> Index {
        self.current_index
    }

    /// Returns the configuration before the latest, unless it has been compacted.
    pub(crate) fn previous(&self) -> Option<&Configuration> {
        let before = self.history.len().checked_sub(2)?;
        self.history.get(before).map(|entry| &entry.1)
    }

    pub(crate) fn at_index(&self, index: Index) -> &Configuration {
        &self.indexed_config_at(index).1
    }

    pub(crate) fn indexed_config_at(&self, index: Index) -> &(Index, Configuration) {
        let later = self.history.partition_point(|entry| entry.0 <= index);
        &self.history[later.saturating_sub(1)]
    }

    /// Records an appended entry if it is a configuration.
    ///
    /// # Panics
    /// If the configuration is invalid. Callers validate entries first.
    pub(crate) fn append(&mut self, entry: &Entry) {
        if entry.kind == EntryKind::Configuration {
            let configuration = Configuration::decode(&entry.payload);
            let configuration = configuration.expect("checked where it came in");
            let (index, current) = (entry.index, self.current_index);
            assert!(index > current, "a configuration at {index} after one at {current}");
            self.history.push((entry.index, configuration));
            self.current_index = entry.index;
        }
    }

    /// Rolls back the configurations at or after `index`, when the log is truncated.
    pub(crate) fn truncate_from(&mut self, index: Index) {
        while self.history.len() > 1 && self.current_index >= index {
            self.history.pop();
            self.current_index = self.latest_with_index().0;
        }
    }

    /// Discards the configurations that were superseded at or before `index`.
    pub(crate) fn discard_before(&mut self, index: Index) {
        let later = self.history.partition_point(|entry| entry.0 <= index);
        self.history.drain(..later.saturating_sub(1));
    }

    fn latest_with_index(&self) -> &(Index, Configuration) {
        self.history.last().expect("the first one stays")
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::{NodeId, Term, WallTime};

    use super::*;

    fn single_voter(voter: u64) -> Configuration {
        Configuration::new([NodeId(voter)])
    }

    fn entry(index: u64, voter: u64) -> Entry {
        let (kind, payload) = (EntryKind::Configuration, single_voter(voter).encode());
        Entry { term: Term(1), index: Index(index), timestamp: WallTime(0), kind, payload }
    }

    #[test]
    fn the_latest_configuration_applies_until_truncated() {
        let mut membership = Membership::new(Index(3), single_voter(1));
        membership.append(&entry(5, 2));
        membership.append(&entry(8, 3));
        assert_eq!(membership.current(), &single_voter(3));
        let voters = [3, 4, 5, 7, 8, 9].map(|index| membership.at_index(Index(index)).voters[0].0);
        assert_eq!(voters, [1, 1, 2, 2, 3, 3]);
        membership.truncate_from(Index(8));
        assert_eq!(membership.current_index(), Index(5));
        assert_eq!(membership.previous(), Some(&single_voter(1)));
        membership.truncate_from(Index(1));
        assert_eq!(membership.current(), &single_voter(1), "what the snapshot says stays");
    }

    #[test]
    fn compaction_keeps_the_configuration_at_the_log_base() {
        let mut membership = Membership::new(Index(3), single_voter(1));
        membership.append(&entry(5, 2));
        membership.append(&entry(8, 3));
        membership.discard_before(Index(6));
        assert_eq!(membership.at_index(Index(6)), &single_voter(2));
        membership.discard_before(Index(20));
        assert_eq!((membership.current_index(), membership.previous()), (Index(8), None));
    }
}
