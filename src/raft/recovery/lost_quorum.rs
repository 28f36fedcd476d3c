//! A lost quorum: the last resort of an operator whose group has lost a majority for good.
//!
//! Raft cannot recover such a group; it takes an operator who knows that the lost nodes will never return. One
//! survivor appends a configuration of only the survivors, in a new term, as if it had been elected:
//!
//! ```text
//!   survivor's log   1/1 … 4/17 4/18 │ 5/19 = voters n1     hard state: term 5, vote n1
//!                    may lack what    └ effective at once: the survivor elects itself in term 6,
//!                    was acknowledged   which commits this entry and all before it
//! ```
//!
//! Committed entries that the survivor lacks are lost, and its uncommitted entries become committed. If a lost node
//! returned with its old configuration, the group could split in two. So this is never automatic.

use sunstar_base::{Bytes, NodeId, Term, WallTime};

use crate::state::{Raft, output_for_persisting};
use crate::types::{Configuration, ConfigurationError, Entry, EntryKind, HardState, Output};

/// Why `Raft::force_configuration` rejected a configuration for a replica whose group has lost its quorum.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForceError {
    /// The voters do not form a valid configuration.
    #[error(transparent)]
    Invalid(#[from] ConfigurationError),
    /// The local node is not among the new voters, so it could never lead.
    #[error("{0}, whose log this is, is not among the voters")]
    NotAVoter(NodeId),
    /// A new voter is not a current member. Add new nodes afterwards, by an ordinary membership change.
    #[error("{0} is no member of the group")]
    NotAMember(NodeId),
    /// No new term can be started, because the term number would overflow.
    #[error("no term is left")]
    NoTerm,
}

impl Raft {
    /// Makes `voters` the whole group, by an entry in a new term: the last resort after a majority is permanently lost.
    /// This also ends any membership change and any recovery from data loss, so data that this replica lacks stays lost.
    ///
    /// Call this once, offline, on the survivor with the most up-to-date log, with all others stopped. Then persist
    /// `output` and restart the replica. The lost nodes must never return.
    ///
    /// # Errors
    /// If `voters` is invalid, omits this node, or includes a non-member. The call then has no effect.
    pub fn force_configuration(
        &mut self,
        voters: &[NodeId],
        output: &mut Output,
    ) -> Result<(), ForceError> {
        let node = self.config.node;
        let mut configuration =
            Configuration::new(voters.iter().copied()).with_incarnations_of(self.configuration());
        // Use this node's current incarnation (disk), as the last configuration may still name an earlier one.
        if let Some(named) = configuration.incarnations.iter_mut().find(|named| named.0 == node) {
            named.1 = self.config.incarnation.unwrap_or(named.1);
        }
        configuration.check()?;
        if !configuration.is_voter(node) {
            return Err(ForceError::NotAVoter(node));
        }
        let is_outsider = |voter: &&NodeId| !self.configuration().is_member(**voter);
        if let Some(non_member) = configuration.voters.iter().find(is_outsider) {
            return Err(ForceError::NotAMember(*non_member));
        }
        // Check that the term can grow by two: for the entry that forces the new voters, and for the next election.
        let next = self.hard_state.term.0.checked_add(2).ok_or(ForceError::NoTerm)?;
        let (term, index) = (Term(next - 1), self.log.last_index().next());
        let timestamp = self.log.next_timestamp(self.log.last_timestamp());
        let payload = configuration.encode();
        let entry = Entry { term, index, timestamp, kind: EntryKind::Configuration, payload };
        // The replica votes for itself, because no other node may append entries in this term.
        self.hard_state = HardState { term, vote: Some(node) };
        output.hard_state = Some(self.hard_state);
        // If this replica was recovering lost data from its peers, stop, because those peers may be gone for good.
        output.doubt_ended |= self.recovery.take().is_some();
        self.membership.append(&entry);
        output_for_persisting(&entry, output);
        self.log.append(entry);
        Ok(())
    }

    /// Appends a command after the entry of [`Raft::force_configuration`], with a timestamp of at least `wall`. Use
    /// it to inform the state machine that entries may be lost, before it applies any new leader's proposals.
    ///
    /// # Panics
    /// Unless the last entry is a configuration of this replica's own term, as it is right after that call.
    pub fn force_command(&mut self, wall: WallTime, payload: Bytes, output: &mut Output) {
        let (term, last) = (self.hard_state.term, self.log.last_index());
        assert_eq!(self.hard_state.vote, Some(self.config.node), "{term} is another's");
        assert_eq!(self.configuration_place(), (term, last), "no configuration was forced");
        let timestamp = self.log.next_timestamp(wall);
        let entry =
            Entry { term, index: last.next(), timestamp, kind: EntryKind::Command, payload };
        output_for_persisting(&entry, output);
        self.log.append(entry);
    }
}
