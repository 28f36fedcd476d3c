//! Applies policy changes and automatic steps to the working copy of the shard map.

use std::collections::BTreeSet;

use sunstar_base::{GroupId, Incarnation, NodeId};

use super::MapDraft;
use crate::balance::{place_lanes, remove_excess_replicas, replace_invalid_leaders};
use crate::policy::REPLICA_COUNTS;
use crate::step::DESCRIPTION_BYTES_MAX;
use crate::{Action, ChangeReason, GroupInfo, Layout, PlacementStep, PolicyChange, Refusal};

impl MapDraft {
    pub(super) fn set_policy(&mut self, change: &PolicyChange) -> Result<ChangeReason, Refusal> {
        let before = self.policy.clone();
        self.policy.apply_settings(&change.settings);
        if change.is_from_flags {
            self.policy.flags = change.settings.clone().with_defaults(before.flags.clone());
        }
        for (node, zone) in &change.zones {
            self.set_zone(*node, zone)?;
        }
        for &(node, is_away) in &change.maintenance {
            self.map.node(node).ok_or(Refusal::UnknownNode(node))?;
            insert_or_remove(&mut self.policy.away, node, is_away);
        }
        for &(group, is_pinned) in &change.group_pin_changes {
            let info = self.map.group(group).filter(|_| group.lane() == 0);
            info.ok_or(Refusal::UnknownGroup(group))?;
            insert_or_remove(&mut self.policy.pinned, group, is_pinned);
            // Forget the operator's manual changes, except that a pinned group keeps the leaders chosen for its extra logs.
            self.policy.handled.retain(|it| it.base() != group || is_pinned && it.lane() > 0);
        }
        if let Some(replicas) = change.settings.replicas {
            self.check_replica_count(replicas)?;
        }
        if self.policy.replicas != before.replicas {
            self.policy.handled.clear();
            remove_excess_replicas(&mut self.map.groups, &self.policy);
            remove_excess_replicas(std::slice::from_mut(&mut self.map.meta), &self.policy);
            self.place_replicas();
            return Ok(ChangeReason::Policy(format!("{} replicas", self.policy.replicas)));
        }
        if self.policy.leader_zone != before.leader_zone {
            self.place_leaders();
        }
        let zone = Some(self.policy.leader_zone.as_str()).filter(|it| !it.is_empty());
        Ok(ChangeReason::Policy(format!("leaders in {}", zone.unwrap_or("any zone"))))
    }

    pub(super) fn set_zone(&mut self, node: NodeId, zone: &str) -> Result<(), Refusal> {
        self.map.node(node).ok_or(Refusal::UnknownNode(node))?;
        if zone.is_empty() {
            self.policy.zones.remove(&node);
        } else {
            self.policy.zones.insert(node, zone.to_owned());
        }
        Ok(())
    }

    fn check_replica_count(&self, replicas: u8) -> Result<(), Refusal> {
        let (wanted, nodes) = (usize::from(replicas), self.eligible_nodes().len());
        let lanes = self.map.lanes.iter().map(|it| it.id.lane() as usize + 1).max().unwrap_or(1);
        if !REPLICA_COUNTS.contains(&replicas) || wanted > nodes {
            Err(Refusal::InvalidReplicaCount { replicas: wanted, nodes })
        } else if lanes > wanted {
            Err(Refusal::TooManyLanes { lanes, replicas: wanted })
        } else {
            Ok(())
        }
    }

    pub(super) fn apply_step(&mut self, step: &PlacementStep) -> Result<ChangeReason, Refusal> {
        if step.epoch != self.map.epoch || self.policy.is_paused {
            return Err(Refusal::NoChange);
        }
        match &step.action {
            Action::Place { groups, lost_nodes } => self.set_group_members(groups, lost_nodes)?,
            Action::ReinstateNode(node) => {
                self.policy.lost.remove(node);
                self.place_replicas();
            }
            Action::AddGroup { members, incarnations } => {
                self.add_group(members, incarnations)?;
                self.replace_ineligible_leaders();
            }
            Action::MoveSlots { from, to, ranges } => self.move_ranges(*from, *to, ranges)?,
            Action::SetLeader(group, leader) => _ = self.set_leader(*group, *leader)?,
        }
        Ok(ChangeReason::Step(
            step.reason[..step.reason.floor_char_boundary(DESCRIPTION_BYTES_MAX)].to_owned(),
        ))
    }

    fn set_group_members(
        &mut self,
        groups: &[(GroupId, Vec<NodeId>)],
        lost: &[NodeId],
    ) -> Result<(), Refusal> {
        for (group, members) in groups {
            self.check_members(members)?;
            // An operator may have exempted (pinned) the group since this change was planned. That starts no new epoch,
            // so check again here.
            let is_pinned = self.policy.pinned.contains(group);
            let info =
                self.map.group_mut(*group).filter(|_| !is_pinned).ok_or(Refusal::NoChange)?;
            info.members.clone_from(members);
        }
        if lost.iter().any(|node| self.policy.away.contains(node)) {
            return Err(Refusal::NoChange);
        }
        self.policy.lost.extend(lost);
        if !lost.is_empty() {
            self.check_enough_nodes()?;
        }
        self.replace_ineligible_leaders();
        Ok(())
    }

    /// Adds the next group, on `members`. The caller chooses its leader.
    pub(super) fn add_group(
        &mut self,
        members: &[NodeId],
        incarnations: &[(NodeId, Incarnation)],
    ) -> Result<(), Refusal> {
        self.check_members(members)?;
        let (id, born) = (self.next_group, self.map.epoch + 1);
        self.next_group = self.next_free_id_after_adding(1, 1)?;
        let info = GroupInfo::new(id, members.to_vec(), NodeId(0), born);
        self.map.groups.push(GroupInfo { incarnations: incarnations.to_vec(), ..info });
        Ok(())
    }

    fn move_ranges(
        &mut self,
        from: GroupId,
        to: GroupId,
        runs: &[(u16, u16)],
    ) -> Result<(), Refusal> {
        let stays = self.map.active_groups().any(|it| it.id == to);
        if !stays || self.policy.is_balancing_exempt(from) || self.policy.is_balancing_exempt(to) {
            return Err(Refusal::NoChange);
        }
        for &(first, last) in runs {
            let owners = self.map.slot_owners_mut().get_mut(usize::from(first)..=usize::from(last));
            owners.into_iter().flatten().filter(|it| **it == from).for_each(|owner| *owner = to);
        }
        if self.map.layout.is_automatic() {
            self.map.layout = Layout::Balanced;
        }
        Ok(())
    }

    pub(super) fn check_members(&self, members: &[NodeId]) -> Result<(), Refusal> {
        let is_listed = |node: &NodeId| self.map.node(*node).is_some();
        let is_valid = members.is_sorted_by(|a, b| a < b) && members.iter().all(is_listed);
        if is_valid && !members.is_empty() { Ok(()) } else { Err(Refusal::NoChange) }
    }

    /// Replaces only the preferred leaders that have become ineligible, to keep an automatic shard map change small.
    pub(crate) fn replace_ineligible_leaders(&mut self) {
        let slots = self.map.slot_counts();
        replace_invalid_leaders(&mut self.map.groups, &slots, &self.policy);
        replace_invalid_leaders(std::slice::from_mut(&mut self.map.meta), &slots, &self.policy);
        place_lanes(&mut self.map.lanes, &self.map.groups, &self.policy.handled);
    }
}

fn insert_or_remove<T: Ord>(set: &mut BTreeSet<T>, item: T, is_marked: bool) {
    if is_marked {
        set.insert(item);
    } else {
        set.remove(&item);
    }
}
