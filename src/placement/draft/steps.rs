//! What changes of the policy, and the cluster's own steps, make of the next epoch.

use std::collections::BTreeSet;

use sunstar_base::{GroupId, Incarnation, NodeId};

use super::Draft;
use crate::balance::{fill_leaders, place_lanes, trim};
use crate::policy::REPLICA_COUNTS;
use crate::step::WHY_MAX;
use crate::{Action, GroupInfo, Layout, PolicyChange, Reason, Refusal, Step};

impl Draft {
    pub(super) fn set_policy(&mut self, change: &PolicyChange) -> Result<Reason, Refusal> {
        let before = self.policy.clone();
        self.policy.choose(&change.choices);
        if change.are_flags {
            self.policy.flags = change.choices.clone().or(before.flags.clone());
        }
        for (node, zone) in &change.zones {
            self.set_zone(*node, zone)?;
        }
        for &(node, is_away) in &change.away {
            self.map.node(node).ok_or(Refusal::UnknownNode(node))?;
            mark(&mut self.policy.away, node, is_away);
        }
        for &(group, is_pinned) in &change.pins {
            let info = self.map.group(group).filter(|_| group.lane() == 0);
            info.ok_or(Refusal::UnknownGroup(group))?;
            mark(&mut self.policy.pinned, group, is_pinned);
            // A pinned group's lanes keep the leaders that they were given.
            self.policy.handled.retain(|it| it.base() != group || is_pinned && it.lane() > 0);
        }
        if let Some(replicas) = change.choices.replicas {
            self.check_replicas(replicas)?;
        }
        if self.policy.replicas != before.replicas {
            self.policy.handled.clear();
            trim(&mut self.map.groups, &self.policy);
            trim(std::slice::from_mut(&mut self.map.meta), &self.policy);
            self.place_replicas();
            return Ok(Reason::Policy(format!("{} replicas", self.policy.replicas)));
        }
        if self.policy.leader_zone != before.leader_zone {
            self.place_leaders();
        }
        let zone = Some(self.policy.leader_zone.as_str()).filter(|it| !it.is_empty());
        Ok(Reason::Policy(format!("leaders in {}", zone.unwrap_or("any zone"))))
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

    fn check_replicas(&self, replicas: u8) -> Result<(), Refusal> {
        let (wanted, nodes) = (usize::from(replicas), self.hosts().len());
        let lanes = self.map.lanes.iter().map(|it| it.id.lane() as usize + 1).max().unwrap_or(1);
        if !REPLICA_COUNTS.contains(&replicas) || wanted > nodes {
            Err(Refusal::Replicas { replicas: wanted, nodes })
        } else if lanes > wanted {
            Err(Refusal::TooManyLanes { lanes, replicas: wanted })
        } else {
            Ok(())
        }
    }

    pub(super) fn take_step(&mut self, step: &Step) -> Result<Reason, Refusal> {
        if step.epoch != self.map.epoch || self.policy.is_paused {
            return Err(Refusal::NoChange);
        }
        match &step.action {
            Action::Place { groups, lost } => self.place(groups, lost)?,
            Action::Welcome(node) => {
                self.policy.lost.remove(node);
                self.place_replicas();
            }
            Action::AddGroup { members, incarnations } => self.add_group(members, incarnations)?,
            Action::MoveSlots { from, to, runs } => self.give_slots(*from, *to, runs)?,
            Action::Lead(group, leader) => _ = self.set_leader(*group, *leader)?,
        }
        Ok(Reason::Step(step.why[..step.why.floor_char_boundary(WHY_MAX)].to_owned()))
    }

    fn place(&mut self, groups: &[(GroupId, Vec<NodeId>)], lost: &[NodeId]) -> Result<(), Refusal> {
        for (group, members) in groups {
            self.check_members(members)?;
            // An operator may have spoken since it was planned, without an epoch.
            let is_pinned = self.policy.pinned.contains(group);
            let mut all = std::iter::once(&mut self.map.meta).chain(&mut self.map.groups);
            let info = all.find(|it| it.id == *group && !is_pinned).ok_or(Refusal::NoChange)?;
            info.members.clone_from(members);
        }
        if lost.iter().any(|node| self.policy.away.contains(node)) {
            return Err(Refusal::NoChange);
        }
        self.policy.lost.extend(lost);
        if !lost.is_empty() {
            self.check_room()?;
        }
        self.mend_leaders();
        Ok(())
    }

    fn add_group(
        &mut self,
        members: &[NodeId],
        incarnations: &[(NodeId, Incarnation)],
    ) -> Result<(), Refusal> {
        self.check_members(members)?;
        let (id, born) = (self.next_group, self.map.epoch + 1);
        self.next_group = self.id_after(1, 1)?;
        let info = GroupInfo::new(id, members.to_vec(), NodeId(0), born);
        self.map.groups.push(GroupInfo { incarnations: incarnations.to_vec(), ..info });
        self.mend_leaders();
        Ok(())
    }

    fn give_slots(
        &mut self,
        from: GroupId,
        to: GroupId,
        runs: &[(u16, u16)],
    ) -> Result<(), Refusal> {
        let stays = self.map.staying().any(|it| it.id == to);
        if !stays || self.policy.is_fixed(from) || self.policy.is_fixed(to) {
            return Err(Refusal::NoChange);
        }
        for &(first, last) in runs {
            let owners = self.map.owners_mut().get_mut(usize::from(first)..=usize::from(last));
            owners.into_iter().flatten().filter(|it| **it == from).for_each(|owner| *owner = to);
        }
        if self.map.layout.is_automatic() {
            self.map.layout = Layout::Balanced;
        }
        Ok(())
    }

    pub(super) fn check_members(&self, members: &[NodeId]) -> Result<(), Refusal> {
        let is_listed = |node: &NodeId| self.map.node(*node).is_some();
        let is_sound = members.is_sorted_by(|a, b| a < b) && members.iter().all(is_listed);
        if is_sound && !members.is_empty() { Ok(()) } else { Err(Refusal::NoChange) }
    }

    /// Only groups that have to get another leader: a step is to be small.
    pub(crate) fn mend_leaders(&mut self) {
        let slots = self.map.slot_counts();
        fill_leaders(&mut self.map.groups, &slots, &self.policy);
        fill_leaders(std::slice::from_mut(&mut self.map.meta), &slots, &self.policy);
        place_lanes(&mut self.map.lanes, &self.map.groups, &self.policy.handled);
    }
}

fn mark<T: Ord>(set: &mut BTreeSet<T>, item: T, is_marked: bool) {
    if is_marked {
        set.insert(item);
    } else {
        set.remove(&item);
    }
}
