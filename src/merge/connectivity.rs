//! Chooses the lanes' leaders while some voters do not reach each other.
//!
//! A replica merges only what it receives from every lane. If two leaders lose the link between them, each lane still
//! commits through a third voter, so Raft sees nothing wrong, but neither leader can answer a client. So a leader with
//! a broken link hands over to the voter with the fewest broken links, preferring the lowest id. If every voter has a
//! broken link, the lanes thereby gather on one, and serve as many as a single leader would.
//!
//! A voter that nobody reaches is down, and moves no leader.

use sunstar_base::NodeId;

/// What one replica knows of the links between its group's voters.
#[derive(Debug)]
pub struct Connectivity<'a, F> {
    /// The group's voters.
    pub voters: &'a [NodeId],
    /// Returns the nodes that a voter cannot reach, or `None` if no report of it is known here. This node's own list
    /// must name a node only after an election timeout, by when the other voters have reported it too if it is down.
    pub missed_by: F,
}

impl<'a, F: Fn(NodeId) -> Option<&'a [NodeId]>> Connectivity<'a, F> {
    /// Counts the voters that `node` cannot reach but another voter can. Returns `None` if unknown.
    pub fn broken_links(&self, node: NodeId) -> Option<usize> {
        let is_reached = |missed: &&NodeId| {
            let mut reports = self.voters.iter().filter_map(|&voter| (self.missed_by)(voter));
            self.voters.contains(missed) && reports.any(|report| !report.contains(missed))
        };
        Some((self.missed_by)(node)?.iter().filter(is_reached).count())
    }

    /// Returns a better-connected voter, among those that `may_lead` accepts, to replace `leader`.
    pub fn better_leader(
        &self,
        leader: NodeId,
        may_lead: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let own = self.broken_links(leader).filter(|&count| count > 0)?;
        let others = self.voters.iter().copied().filter(|&node| node != leader && may_lead(node));
        let best = others.filter_map(|node| Some((self.broken_links(node)?, node))).min()?;
        (best < (own, leader)).then_some(best.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each voter, numbered from 0, starts as leader of one Raft log. Returns the final leaders if links are `broken`.
    fn converged_leaders(count: u64, broken: &[(u64, u64)]) -> Vec<u64> {
        let voters: Vec<_> = (0..count).map(NodeId).collect();
        let is_cut = |a: NodeId, b: NodeId| broken.contains(&(a.0.min(b.0), a.0.max(b.0)));
        let missed =
            |&node| (node, voters.iter().copied().filter(|&it| is_cut(node, it)).collect());
        let missed: std::collections::BTreeMap<_, Vec<_>> = voters.iter().map(missed).collect();
        let next = |&leader: &NodeId| {
            let missed_by = |node| (!is_cut(leader, node)).then(|| &missed[&node][..]);
            Connectivity { voters: &voters, missed_by }.better_leader(leader, |_| true)
        };
        let last = |&first| std::iter::successors(Some(first), next).last().map(|it| it.0);
        voters.iter().filter_map(last).collect()
    }

    #[test]
    fn broken_links_move_leaders_but_a_dead_node_does_not() {
        assert_eq!(converged_leaders(3, &[]), [0, 1, 2]);
        assert_eq!(converged_leaders(3, &[(0, 2), (1, 2)]), [0, 1, 2]);
        assert_eq!(converged_leaders(3, &[(0, 2)]), [1, 1, 1]);
        assert_eq!(converged_leaders(5, &[(0, 1)]), [2, 2, 2, 3, 4]);
        assert_eq!(converged_leaders(5, &[(0, 1), (2, 3), (0, 4)]), [1; 5]);
    }
}
