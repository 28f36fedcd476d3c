//! Quorum arithmetic: the only code that counts voters.
//!
//! Rule: a joint configuration needs separate majorities of its old and its new voters, its two *halves*. Otherwise
//! the halves could decide independently (thesis, section 4.3). Elections, commitment, reads and check-quorum all
//! count here, so none can omit a half. Learners never count.

use sunstar_base::limits::NODES_MAX;
use sunstar_base::{NodeId, majority_size};

use crate::types::Configuration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VoteResult {
    /// A majority granted the vote; during joint consensus, a majority of both the old and the new voters.
    Won,
    /// So many voters rejected the candidate that it cannot reach a quorum.
    Lost,
    /// The result depends on votes that are still outstanding.
    Pending,
}

/// Returns the greatest value that a quorum has reached, or `None` without voters.
///
/// `value` returns one voter's progress, such as a log index, a read round or a time.
///
/// # Panics
/// If a voter list is longer than `NODES_MAX`, which decoding rejects.
///
/// Source: Raft, figure 2, "Leaders"; the term check of section 5.4.2 is the caller's.
pub(crate) fn quorum_value<T: Copy + Ord + Default>(
    configuration: &Configuration,
    value: impl Fn(NodeId) -> T,
) -> Option<T> {
    let incoming = value_reached_by_majority(&configuration.voters, &value);
    if configuration.outgoing.is_empty() {
        return incoming;
    }
    incoming.min(value_reached_by_majority(&configuration.outgoing, &value))
}

/// Counts `votes`, one per responding node. A joint configuration needs both majorities.
pub(crate) fn tally_votes(configuration: &Configuration, votes: &[(NodeId, bool)]) -> VoteResult {
    let incoming = tally_majority(&configuration.voters, votes);
    if configuration.outgoing.is_empty() {
        return incoming;
    }
    match (incoming, tally_majority(&configuration.outgoing, votes)) {
        (VoteResult::Won, VoteResult::Won) => VoteResult::Won,
        (VoteResult::Lost, _) | (_, VoteResult::Lost) => VoteResult::Lost,
        _ => VoteResult::Pending,
    }
}

fn value_reached_by_majority<T: Copy + Ord + Default>(
    voters: &[NodeId],
    value: impl Fn(NodeId) -> T,
) -> Option<T> {
    match voters.len() {
        0 => None,
        1..=SMALL_GROUP_VOTERS_MAX => {
            Some(majority_value::<T, SMALL_GROUP_VOTERS_MAX>(voters, value))
        }
        _ => Some(majority_value::<T, NODES_MAX>(voters, value)),
    }
}

/// Returns the greatest value that a majority has reached. Needs `1..=CAPACITY` voters.
fn majority_value<T: Copy + Ord + Default, const CAPACITY: usize>(
    voters: &[NodeId],
    value: impl Fn(NodeId) -> T,
) -> T {
    let count = voters.len();
    assert!(count <= CAPACITY, "{count} voters, at most {CAPACITY}");
    let mut values = [T::default(); CAPACITY];
    for (slot, &voter) in values.iter_mut().zip(voters) {
        *slot = value(voter);
    }
    let values = &mut values[..count];
    values.sort_unstable();
    values[count - majority_size(count)]
}

fn tally_majority(half: &[NodeId], votes: &[(NodeId, bool)]) -> VoteResult {
    let count_votes = |wanted: bool| {
        let matches = |voter: &&NodeId| votes.contains(&(**voter, wanted));
        half.iter().filter(matches).count()
    };
    let needed = majority_size(half.len());
    if count_votes(true) >= needed {
        VoteResult::Won
    } else if half.len() - count_votes(false) < needed {
        VoteResult::Lost
    } else {
        VoteResult::Pending
    }
}

/// The size of the scratch array for typical groups. Quorums are computed several times per proposal, so zeroing
/// `NODES_MAX` elements each time would be wasteful.
const SMALL_GROUP_VOTERS_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    fn node_ids(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn joint_config(voters: &[u64], outgoing: &[u64]) -> Configuration {
        let (voters, outgoing) = (node_ids(voters), node_ids(outgoing));
        Configuration { voters, outgoing, ..Configuration::default() }
    }

    /// A naive reference implementation: returns the greatest value that more than half of the voters have reached.
    fn naive_quorum_value(voters: &[NodeId], value: &dyn Fn(NodeId) -> u64) -> Option<u64> {
        let values = || voters.iter().map(|&voter| value(voter));
        values().filter(|&bar| values().filter(|&it| it >= bar).count() * 2 > voters.len()).max()
    }

    #[test]
    fn a_joint_quorum_uses_the_lower_of_both_majorities() {
        let value = |node: NodeId| [0, 7, 5, 3, 9, 1][usize::try_from(node.0).expect("small")];
        assert_eq!(quorum_value(&joint_config(&[1], &[]), value), Some(7));
        assert_eq!(quorum_value(&joint_config(&[1, 2], &[]), value), Some(5));
        assert_eq!(quorum_value(&joint_config(&[1, 2, 3], &[]), value), Some(5));
        assert_eq!(quorum_value(&joint_config(&[1, 2, 3, 4], &[]), value), Some(5));
        assert_eq!(quorum_value(&joint_config(&[1, 2, 4], &[2, 3, 5]), value), Some(3));
        assert_eq!(quorum_value(&joint_config(&[], &[]), value), None);
    }

    #[test]
    fn joint_consensus_needs_both_majorities() {
        let joint = joint_config(&[1, 2, 3], &[3, 4, 5]);
        let yes = |ids: &[u64]| ids.iter().map(|&id| (NodeId(id), true)).collect::<Vec<_>>();
        assert_eq!(tally_votes(&joint, &yes(&[1, 2, 3])), VoteResult::Pending);
        assert_eq!(tally_votes(&joint, &yes(&[1, 2, 4, 5])), VoteResult::Won);
        let no = [(NodeId(4), false), (NodeId(5), false), (NodeId(1), true), (NodeId(2), true)];
        assert_eq!(tally_votes(&joint, &no), VoteResult::Lost);
    }

    #[test]
    fn non_members_and_learners_do_not_count() {
        let mut three = joint_config(&[1, 2, 3], &[]);
        three.learners = node_ids(&[4]);
        let votes = [(NodeId(1), true), (NodeId(4), true), (NodeId(9), true)];
        assert_eq!(tally_votes(&three, &votes), VoteResult::Pending);
    }

    #[test]
    fn quorum_values_match_the_naive_implementation() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2_000 {
            let values: Vec<u64> = (0..12).map(|_| random.u64(0..6)).collect();
            let value = |node: NodeId| values[usize::try_from(node.0).expect("small")];
            let mut pick = || {
                let mut ids: Vec<u64> = (0..12).filter(|_| random.bool()).collect();
                ids.truncate(7);
                node_ids(&ids)
            };
            let configuration =
                Configuration { voters: pick(), outgoing: pick(), ..Configuration::default() };
            let incoming = naive_quorum_value(&configuration.voters, &value);
            let outgoing = naive_quorum_value(&configuration.outgoing, &value);
            let expected =
                if configuration.outgoing.is_empty() { incoming } else { incoming.min(outgoing) };
            let found = quorum_value(&configuration, value);
            assert_eq!(found, expected, "{configuration:?} {values:?}");
        }
    }
}
