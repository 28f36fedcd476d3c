//! Reports where the groups' actual members differ from the shard map, and why.
//!
//! It repairs nothing: each group's leader applies the map itself, and admits a member with whichever disk it now has.

use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, NodeId};

use super::formatting::join;
use super::plan_input::NodeHealth;
use super::report::{MemberMismatch, NodeState};
use crate::ShardMap;

/// How a node's actual membership in a group differs from the map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MemberMismatchCause {
    WrongDataDirectory,
    Down,
    CatchingUp,
    NotMember,
    StillVoter,
}

/// Describes the membership differences, with one sentence for each node and cause.
pub(super) fn describe_mismatches(
    map: &ShardMap,
    health: &VecMap<NodeId, NodeHealth<'_>>,
) -> Vec<String> {
    let states: Vec<_> =
        health.iter().filter_map(|(&node, it)| Some((node, it.state()?))).collect();
    let mut found = VecMap::<(NodeId, MemberMismatchCause), BTreeSet<GroupId>>::new();
    for real in states.iter().flat_map(|(_, state)| &state.deviations) {
        let Some(info) = map.group(real.group) else { continue };
        for &node in info.members.iter().chain(&real.voters) {
            let is_down = matches!(health.get(&node), Some(NodeHealth::Down(_)));
            if let Some(difference) = MemberMismatchCause::find(real, &info.members, node, is_down)
            {
                found.entry((node, difference)).or_default().insert(real.group.base());
            }
        }
    }
    let lines = found.into_iter().map(|((node, it), groups)| it.describe(node, &join(groups)));
    lines.chain(health.keys().filter_map(|&node| refused_disk_warning(&states, node))).collect()
}

/// Returns a warning if only a minority of peers reject the disk of `node`, e.g. after first seeing it with a blank one.
fn refused_disk_warning(states: &[(NodeId, &NodeState)], node: NodeId) -> Option<String> {
    let misses = |state: &NodeState| state.down.iter().any(|it| it.0 == node);
    let others = states.iter().filter(|it| it.0 != node);
    let refusers = others.clone().filter(|it| it.1.refused.contains(&node) && misses(it.1));
    let refusers: Vec<NodeId> = refusers.map(|it| it.0).collect();
    let is_disputed =
        !refusers.is_empty() && others.filter(|it| !misses(it.1)).count() > refusers.len();
    is_disputed.then(|| {
        format!(
            "the data directory of {node} is accepted by most nodes, but not by {0}; if that \
             lasts, stop {0}, delete the file `peers` in its data directory, and start it",
            join(&refusers)
        )
    })
}

impl MemberMismatchCause {
    fn find(real: &MemberMismatch, placed: &[NodeId], node: NodeId, is_down: bool) -> Option<Self> {
        Some(if !placed.contains(&node) {
            Self::StillVoter
        } else if real.uncounted.contains(&node) {
            Self::WrongDataDirectory
        } else if real.voters.contains(&node) {
            return None;
        } else if is_down {
            Self::Down
        } else if real.learners.contains(&node) {
            Self::CatchingUp
        } else {
            Self::NotMember
        })
    }

    fn describe(self, node: NodeId, groups: &str) -> String {
        let cause = match self {
            Self::StillVoter => {
                return format!("{node} still votes in {groups}, where the map does not name it");
            }
            Self::WrongDataDirectory => &format!(
                "another data directory is expected there; if that lasts, run `sunstar ctl member \
                 replace {node}`"
            ),
            Self::Down => "it is down, or not let in yet",
            Self::CatchingUp => "it is catching up",
            Self::NotMember => "it is not taken in yet",
        };
        format!("{node} does not vote in {groups}, where the map names it: {cause}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout_owners::tests::node_info;

    fn node_ids(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    /// Describes how group 1's members differ from the map if node 1 reports `state`. `is_down` takes node 3 down.
    fn describe_member_mismatches(state: &NodeState, is_down: bool) -> Vec<String> {
        let (map, silent) =
            (ShardMap::initial((1..=3).map(node_info).collect(), 1).unwrap(), NodeState::default());
        let third = if is_down { NodeHealth::Down(9) } else { NodeHealth::Up(9, &silent) };
        let health = [NodeHealth::Up(9, state), NodeHealth::Up(9, &silent), third];
        describe_mismatches(&map, &node_ids(&[1, 2, 3]).into_iter().zip(health).collect())
    }

    #[test]
    fn each_difference_from_the_map_is_named_with_its_cause() {
        let describe = |voters, learners, uncounted, is_down| {
            let [voters, learners, uncounted] = [voters, learners, uncounted].map(node_ids);
            let deviations =
                vec![MemberMismatch { group: GroupId(1), voters, learners, uncounted }];
            describe_member_mismatches(&NodeState { deviations, ..NodeState::default() }, is_down)
                .join("; ")
        };
        let lacks = "n3 does not vote in g1, where the map names it";
        assert_eq!(describe(&[1, 2], &[3], &[], false), format!("{lacks}: it is catching up"));
        assert!(describe(&[1, 2], &[3], &[], true).starts_with(&format!("{lacks}: it is down")));
        assert!(describe(&[1, 2], &[3], &[3], false).ends_with("`sunstar ctl member replace n3`"));
        let surplus = "n4 still votes in g1, where the map does not name it";
        let expected = format!("{lacks}: it is not taken in yet; {surplus}");
        assert_eq!(describe(&[1, 2, 4], &[], &[], false), expected);
        assert_eq!(describe(&[1, 2, 3], &[], &[], true), "", "the report is older than the map");
    }

    #[test]
    fn a_node_rejected_only_by_a_minority_is_reported() {
        let (n2, content) = (NodeId(2), NodeState::default());
        let refuses = NodeState { refused: vec![n2], down: vec![(n2, 9)], ..NodeState::default() };
        let states = |third| [(NodeId(1), &refuses), (NodeId(3), third), (NodeId(4), &content)];
        let warning = refused_disk_warning(&states(&content), n2);
        assert!(warning.is_some_and(|it| it.contains("but not by n1;")));
        assert_eq!(refused_disk_warning(&states(&refuses), n2), None, "its disk is the new one");
    }
}
