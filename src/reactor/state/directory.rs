//! Where each group is, as far as this core knows: its members, and who leads.
//!
//! A core answers for groups it has no replica of: clients ask any node for the shard map, and are
//! redirected when they ask the wrong one. The shard map says who founded a group. Later members
//! and leaders are announced by the groups themselves:
//!
//! ```text
//!  group's leader ─GroupLocation─▶ home core of every other node that is up ─┐
//!  any replica ──────────────────▶ the other cores of its node ◀─────────────┘
//! ```
//!
//! In a large cluster the hosts of group 0 relay this between unconnected nodes (`peers::partial_mesh`).
//!
//! Only committed configurations are announced, and the newer of two announcements counts: for the members the one with
//! the later commit, for the leader the one with the later term. So announcements may come late, twice and in any
//! order. A node that has missed one asks for it: a replica that stands for election sends what it knows to all nodes,
//! and any with a newer view replies.
//!
//! An announcement settles a replica's log up to the entry that was committed when it was made. It
//! also settles later entries of an earlier term: terms never fall along a log, so those can no
//! longer be committed. A node that was added by such an entry learns from this that it is no
//! member.

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, NodeId, Term};
use sunstar_placement::ShardMap;

use crate::convert::map::first_configuration;
use crate::messages::location::GroupLocation;

/// The members and the leader of every group, as far as this core knows them.
#[derive(Debug)]
pub(crate) struct GroupDirectory {
    groups: VecMap<GroupId, GroupLocation>,
    /// A counter that rises with every change.
    revision: u64,
}

impl GroupDirectory {
    /// Creates a directory that lists each group of `map` with its founding members.
    pub(crate) fn new(map: &ShardMap) -> Self {
        let mut directory = Self { groups: VecMap::new(), revision: 0 };
        directory.update_from_shard_map(map);
        directory
    }

    /// Adds the groups that are new in `map`, and drops those that it no longer lists.
    pub(crate) fn update_from_shard_map(&mut self, map: &ShardMap) {
        self.revision += 1;
        self.groups.retain(|&group, _| map.group(group).is_some());
        for info in map.all_groups() {
            self.groups.entry(info.id).or_insert_with(|| GroupLocation {
                committed: (Term(0), Index::ZERO),
                configuration: first_configuration(info),
                term: Term(0),
                leader: info.preferred_leader,
            });
        }
    }

    /// Merges an announcement into the directory. Returns whether it changed a known group.
    pub(crate) fn merge_announcement(&mut self, group: GroupId, location: &GroupLocation) -> bool {
        let Some(known) = self.groups.get_mut(&group) else { return false };
        let (moved, elected) = (location.committed > known.committed, location.term > known.term);
        if moved {
            (known.committed, known.configuration) =
                (location.committed, location.configuration.clone());
        }
        if elected {
            (known.term, known.leader) = (location.term, location.leader);
        }
        self.revision += u64::from(moved || elected);
        moved || elected
    }

    /// A counter that rises with every change of the directory.
    pub(crate) const fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) fn find(&self, group: GroupId) -> Option<&GroupLocation> {
        self.groups.get(&group)
    }

    /// Like [`Self::find`], but `None` until the group has had a leader: the location then only repeats the shard map.
    pub(crate) fn find_announced(&self, group: GroupId) -> Option<&GroupLocation> {
        self.find(group).filter(|known| known.has_had_leader())
    }

    /// Whether `node` is known to be out of `group`, by a committed configuration at least as new as `position`. A
    /// replica trusts this over the configuration at `position` in its own log, which may be uncommitted.
    pub(crate) fn excludes(&self, group: GroupId, node: NodeId, position: (Term, Index)) -> bool {
        let known = self.groups.get(&group).filter(|known| known.committed >= position);
        known.is_some_and(|known| !known.configuration.is_member(node))
    }
}

#[cfg(test)]
mod tests {

    use sunstar_raft::Configuration;

    use super::*;
    use crate::state::fixtures::initial_map;

    const GROUP: GroupId = GroupId(1);

    fn location(index: u64, voter: u64, term: u64, leader: u64) -> GroupLocation {
        let committed = (Term(2), Index(index));
        let configuration = Configuration::new([NodeId(voter)]);
        GroupLocation { committed, configuration, term: Term(term), leader: NodeId(leader) }
    }

    #[test]
    fn the_newest_members_and_the_newest_leader_win() {
        let mut directory = GroupDirectory::new(&initial_map(2, 1));
        let excludes = |directory: &GroupDirectory, term, index| {
            directory.excludes(GROUP, NodeId(1), (Term(term), Index(index)))
        };
        assert!(!excludes(&directory, 0, 0), "a member at first");
        assert!(directory.merge_announcement(GROUP, &location(9, 2, 3, 2)));
        assert!(!directory.merge_announcement(GROUP, &location(9, 2, 3, 2)), "nothing new");
        let is_new = directory.merge_announcement(GROUP, &location(4, 1, 5, 1));
        assert!(is_new, "an older place, a later leader");
        assert_eq!(directory.find(GROUP), Some(&location(9, 2, 5, 1)));
        assert!(excludes(&directory, 2, 8));
        assert!(excludes(&directory, 2, 9), "whatever stands there");
        assert!(excludes(&directory, 1, 12), "begun in an earlier term, and lost");
        assert!(!excludes(&directory, 2, 10), "that is known better there");
        assert!(!excludes(&directory, 3, 7), "in a later term too");
        assert!(!directory.merge_announcement(GroupId(7), &location(9, 2, 3, 2)), "no such group");
    }
}
