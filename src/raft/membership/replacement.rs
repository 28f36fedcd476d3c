//! Replacing a member that returns with an empty disk: a new *incarnation* of the same node.
//!
//! The old disk's votes and acknowledged entries are lost. So the new incarnation must not count in place of the
//! old one until a quorum that needs neither has the whole log:
//!
//! ```text
//!   {1 2 3}          ──▶ {1 3} + learner 2!N, voters to be {1 2 3} ──caught up──▶ {1 2 3}  2!N
//!   2 lost its disk       committed by 1 and 3: the old 2 is out                  the new one votes
//! ```
//!
//! The first change, R, removes the old voter by joint consensus and stages its return, so that later leaders can finish
//! the replacement. A learner is replaced by a single entry. If a change is already staged, its future voters stay.
//!
//! **The two incarnations never count in one quorum.** A server, in Raft's sense, is one incarnation of a node. The
//! configuration names the valid incarnation, and the host drops votes and acknowledgements from any other
//! ([`Configuration::counts`]). So a replacement is an ordinary removal of one server and addition of another.
//!
//! **The new incarnation cannot win under a configuration older than R.** With an empty disk it may mistake itself for the
//! initial member, and would need votes from ⌊n/2⌋ of the other n−1 voters. But ⌊(n−1)/2⌋+1 of those committed R. The two
//! sets overlap, and a voter that has R rejects the candidate. So a host admits an unknown incarnation only once R is
//! committed. A host that starts empty disks with `Doubt::Blank` need not track incarnations that it has met, because such
//! a replica neither campaigns nor votes until R names it (`data_loss`). A member that was removed normally may have helped to
//! commit its own removal. Therefore no replica campaigns under a configuration that names another incarnation of its node,
//! and a host sets `Doubt::Blank` if the initial configuration names the node without one.
//!
//! **A replaced incarnation may return** at any step, by the same change, for example if its disk was only
//! unmounted. It is then a removed server that is added again with its state intact, which Raft allows.
//! - It inherits no progress: leaders and followers drop a node's acknowledgements when its incarnation changes.
//! - It first catches up as a learner, under a committed configuration in which neither incarnation votes. That
//!   configuration separates those in which either votes, and by the count above no candidate wins without it. Both
//!   incarnations may have voted in one term, but not both for a winner.
//! - From R on, the configuration always names the node's incarnation, so an empty disk that has received R never
//!   mistakes itself for the initial member.
//! - An incarnation lasts as long as its disk, so a returning one has lost nothing, or knows that it may have (`data_loss`).
//!
//! Hosts may disagree with each other and with the configuration on which incarnation to admit. But a host must
//! know its peer's incarnation: it must neither count responses from the wrong one nor send it heartbeats. A
//! heartbeat would commit the receiver's entries up to an index that a different disk acknowledged.
//!
//! If R cannot reach a quorum, the member cannot be replaced; see `lost_quorum`.
//!
//! Source: thesis, sections 4.1 and 4.2.1. Raft assumes that persistent state is never lost; this procedure is our own.

use sunstar_base::{Incarnation, Index, NodeId, Term, Time, WallTime};

use crate::state::Raft;
use crate::types::{Configuration, ConfigurationError, Output, ReconfigureError};

impl Raft {
    /// Replaces a member by another incarnation (disk) of the same node. The new one receives the whole log and, if the old
    /// one voted, is promoted once it has caught up. Returns the term and index of the change's first entry.
    ///
    /// # Errors
    /// As for `change_members`; `NoChange` if the incarnation is already current, or the node is not a member.
    pub fn replace_member(
        &mut self,
        now: Time,
        wall: WallTime,
        (node, incarnation): (NodeId, Incarnation),
        output: &mut Output,
    ) -> Result<(Term, Index), ReconfigureError> {
        // Allow the replacement even while a learner's promotion is pending, since that may be waiting for this node.
        self.check_may_reconfigure(|_| false)?;
        let current = self.configuration();
        if !current.is_member(node) || current.incarnation_of(node) == Some(incarnation) {
            return Err(ReconfigureError::NoChange);
        }
        let voted = current.is_incoming(node);
        let target = current.with_replacement(node, incarnation);
        target.check()?;
        if voted {
            return Ok(self.enter_joint(now, wall, &target, output));
        }
        Ok(self.append_configuration(now, wall, &target, output))
    }
}

impl Configuration {
    /// Whether responses from `node` count in quorums when it runs on the disk `incarnation`. If the configuration
    /// names no disk for it, returns `first`: whether the host has never seen the node with another disk.
    ///
    /// During the joint consensus that removes a replaced disk, neither disk counts: the outgoing voters still mean the
    /// old one, but the configuration already names the new one.
    pub fn counts(&self, node: NodeId, incarnation: Incarnation, first: bool) -> bool {
        let replaced = self.is_joint() && self.is_staged() && !self.is_incoming(node);
        match self.incarnation_of(node) {
            Some(known) => known == incarnation && !(replaced && self.is_voter(node)),
            None => first,
        }
    }

    /// Returns this configuration with a member's incarnation (disk) replaced. A voter becomes a learner that will
    /// be promoted again, unless a pending change excludes it from the future voters.
    fn with_replacement(&self, node: NodeId, incarnation: Incarnation) -> Self {
        let mut target = self.clone();
        if self.is_incoming(node) {
            if !self.is_staged() {
                target.voters_next.clone_from(&self.voters);
            }
            target.voters.retain(|&voter| voter != node);
            if let Err(at) = target.learners.binary_search(&node) {
                target.learners.insert(at, node);
            }
        }
        target.incarnations.retain(|known| known.0 != node);
        let at = target.incarnations.partition_point(|known| known.0 < node);
        target.incarnations.insert(at, (node, incarnation));
        target
    }

    /// Checks that no current member is a voter in `target` with a different incarnation (disk).
    pub(crate) fn check_voter_disks_unchanged(
        &self,
        target: &Self,
    ) -> Result<(), ConfigurationError> {
        let other = |&&node: &&NodeId| {
            self.is_member(node) && self.incarnation_of(node) != target.incarnation_of(node)
        };
        let changed = target.voters.iter().find(other);
        changed.map_or(Ok(()), |&node| Err(ConfigurationError::OtherIncarnation(node)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_ids(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn only_a_replaced_voter_is_staged_for_promotion() {
        let (voters, learners) = (node_ids(&[1, 2, 3]), node_ids(&[4]));
        let current = Configuration { voters, learners, ..Configuration::default() };
        let voter = current.with_replacement(NodeId(2), Incarnation(7));
        assert_eq!(voter.check(), Ok(()));
        let lists = (&voter.voters, &voter.learners, &voter.voters_next);
        assert_eq!(lists, (&node_ids(&[1, 3]), &node_ids(&[2, 4]), &node_ids(&[1, 2, 3])));
        let replaced_twice = voter.with_replacement(NodeId(2), Incarnation(8));
        let incarnations = replaced_twice.incarnations.clone();
        assert_eq!(replaced_twice, Configuration { incarnations, ..voter });
        assert_eq!(replaced_twice.incarnation_of(NodeId(2)), Some(Incarnation(8)));
        let learner = current.with_replacement(NodeId(4), Incarnation(9));
        assert_eq!((&learner.voters, learner.is_staged()), (&current.voters, false));
    }

    #[test]
    fn replacement_preserves_a_staged_change() {
        let lists = |next_voters: &[u64], learners: &[u64]| {
            let (voters, learners) = (node_ids(&[1, 2, 3]), node_ids(learners));
            let voters_next = node_ids(next_voters);
            let staged = Configuration { voters, learners, voters_next, ..Default::default() };
            assert_eq!(staged.check(), Ok(()));
            let replaced = staged.with_replacement(NodeId(2), Incarnation(7));
            assert_eq!(replaced.check(), Ok(()));
            (replaced.voters, replaced.learners, replaced.voters_next)
        };
        let replaced = |learners: &[u64], next: &[u64]| {
            (node_ids(&[1, 3]), node_ids(learners), node_ids(next))
        };
        assert_eq!(lists(&[2], &[]), replaced(&[2], &[2]));
        assert_eq!(lists(&[1, 2, 4], &[4]), replaced(&[2, 4], &[1, 2, 4]));
        assert_eq!(lists(&[1, 3], &[2]), replaced(&[2], &[1, 3]));
        assert_eq!(lists(&[3, 4], &[4]), replaced(&[2, 4], &[3, 4]));
    }

    #[test]
    fn the_recorded_incarnation_counts_or_else_the_first_seen() {
        let n2 = NodeId(2);
        let three = Configuration::new([1, 2, 3].map(NodeId));
        assert!(three.counts(n2, Incarnation(5), true) && !three.counts(n2, Incarnation(7), false));
        let staged = three.with_replacement(n2, Incarnation(7));
        assert!(staged.counts(n2, Incarnation(7), false));
        assert!(!staged.counts(n2, Incarnation(5), true));
        let joint = Configuration { outgoing: three.voters.clone(), ..staged };
        assert!(!joint.counts(n2, Incarnation(7), false));
        assert!(!joint.counts(n2, Incarnation(5), true));
        assert!(joint.counts(NodeId(3), Incarnation(1), true));
    }

    #[test]
    fn the_only_voter_cannot_be_replaced() {
        let sole_voter =
            Configuration::new([NodeId(1)]).with_replacement(NodeId(1), Incarnation(7));
        assert_eq!(sole_voter.check(), Err(ConfigurationError::NoVoters));
    }

    #[test]
    fn a_voter_does_not_turn_into_another_incarnation() {
        let three = Configuration::new([1, 2, 3].map(NodeId));
        let known = |incarnation| Configuration {
            incarnations: vec![(NodeId(2), Incarnation(incarnation))],
            ..three.clone()
        };
        let error = Err(ConfigurationError::OtherIncarnation(NodeId(2)));
        assert_eq!(three.check_voter_disks_unchanged(&known(7)), error);
        assert_eq!(known(7).check_voter_disks_unchanged(&known(8)), error);
        let checked = known(7).check_voter_disks_unchanged(&three);
        assert_eq!(checked, error, "nor does it forget which it is");
        assert_eq!(known(7).check_voter_disks_unchanged(&known(7)), Ok(()));
        let other = Configuration::new([1, 3].map(NodeId));
        assert_eq!(other.check_voter_disks_unchanged(&known(7)), Ok(()), "it comes as that");
    }
}
