//! Queries of the current configuration, and of this replica's eligibility to campaign.

use sunstar_base::{Index, Term};

use crate::state::Raft;
use crate::types::Configuration;

impl Raft {
    /// Returns the current configuration: the latest in the log, committed or not.
    #[inline]
    pub fn configuration(&self) -> &Configuration {
        self.membership.current()
    }

    /// Returns the log index of the current configuration.
    pub fn configuration_index(&self) -> Index {
        self.membership.current_index()
    }

    /// Whether the current configuration is known to be committed.
    pub fn is_configuration_committed(&self) -> bool {
        self.configuration_index() <= self.log.commit_index()
    }

    /// Returns the latest configuration known to be committed, with its log index.
    pub fn committed_configuration(&self) -> (Index, &Configuration) {
        let (index, configuration) = self.membership.indexed_config_at(self.log.commit_index());
        (*index, configuration)
    }

    /// Returns the term and index of the current configuration. If its entry is no longer in memory, the term is an
    /// upper bound: that of the last discarded entry.
    pub fn configuration_place(&self) -> (Term, Index) {
        let index = self.configuration_index();
        let term = self.log.term_at(index).unwrap_or_else(|| self.log.base_term());
        (term, index)
    }

    /// Returns the term and index of the last entry known to be committed.
    pub fn commit_place(&self) -> (Term, Index) {
        let index = self.log.commit_index();
        let term = self.log.term_at(index).expect("what is not in memory is committed");
        (term, index)
    }

    /// Returns the configuration that a snapshot at `index` must record. `index` must not precede the in-memory log.
    pub fn configuration_at(&self, index: Index) -> &Configuration {
        self.membership.at_index(index)
    }

    /// Whether both the host and Raft's rules allow this replica to campaign.
    pub(crate) fn may_campaign(&self) -> bool {
        !self.campaign_barred && self.is_electable()
    }

    /// Whether Raft's rules allow this replica to campaign: it is a voter, and has lost no data. A voter whose
    /// removal is uncommitted still may, because it could be the only replica whose log can win (scylla 7533c84).
    pub(crate) fn is_electable(&self) -> bool {
        if self.is_in_doubt() {
            return false;
        }
        let before = self.membership.previous().filter(|_| !self.is_configuration_committed());
        self.is_voter_in(self.membership.current()) || before.is_some_and(|c| self.is_voter_in(c))
    }

    /// Whether this node, with its current disk, is a voter in `configuration`. Rule: a new disk never campaigns under
    /// a replayed configuration that names the old disk. It could win without the entries that the old disk
    /// acknowledged.
    fn is_voter_in(&self, configuration: &Configuration) -> bool {
        let (own_id, incarnation) = (self.config.node, self.config.incarnation);
        let named = configuration.incarnation_of(own_id).zip(incarnation);
        configuration.is_voter(own_id) && named.is_none_or(|(named, this)| named == this)
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::{GroupId, Incarnation, NodeId, Time};

    use super::*;
    use crate::{Output, RaftConfig, Stored};

    #[test]
    fn a_replaced_disk_is_not_electable_unless_forced() {
        let own_id = NodeId(1);
        let start = |incarnation| {
            let mut stored = Stored::default();
            let incarnations = vec![(own_id, Incarnation(7))];
            stored.snapshot.configuration =
                Configuration { incarnations, ..Configuration::new([own_id, NodeId(2)]) };
            let config = RaftConfig { incarnation, ..RaftConfig::new(GroupId(1), own_id) };
            Raft::new(Time(0), config, stored)
        };
        assert!(start(Some(Incarnation(7))).is_electable() && start(None).is_electable());
        let mut new = start(Some(Incarnation(8)));
        assert!(!new.is_electable());
        new.force_configuration(&[own_id], &mut Output::default()).expect("it is a member");
        assert!(new.is_electable());
    }
}
