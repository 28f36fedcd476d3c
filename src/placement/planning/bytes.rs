//! Evens out the bytes of nodes that can stand in for each other.
//!
//! A whole replica moves if one fits the gap. Otherwise a group is split: some of its slots go to a group that has the
//! same members but for the two nodes. So no other node gains or loses, and every step lowers the sum of the squares of
//! the nodes' bytes, which is why the steps end.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use sunstar_base::{Micros, NodeId};

use super::report::Part;
use super::situation::{Proposal, Situation, Weight, mebibytes, named, replaced};
use crate::{Action, GROUPS_MAX, GroupInfo};

/// A node may hold so much less than another, in percent and in bytes.
const GAP_PERCENT: u64 = 15;
const GAP_MIN: u64 = 256 << 10;

/// No group is added to a cluster that has so many for each node, besides those that it began with.
const ADDED_PER_NODE: usize = 8;

/// Three reports.
const PATIENCE: Micros = Micros::from_secs(6);

/// Two nodes, of which the first holds clearly more.
struct Gap<'a> {
    situation: &'a Situation<'a>,
    held: &'a BTreeMap<NodeId, Weight>,
    from: NodeId,
    to: NodeId,
    bytes: u64,
}

/// Narrows the widest gap that can be narrowed.
pub(super) fn even_out(situation: &Situation<'_>) -> Option<Proposal> {
    let (held, mut nodes) = (&situation.held(), situation.takers());
    nodes.sort_by_key(|node| held[node].bytes);
    nodes.iter().rev().find_map(|&from| {
        let most = held[&from].bytes;
        let is_wide = |gap: u64| gap >= GAP_MIN && gap * 100 > most * GAP_PERCENT;
        let is_there =
            |it: &&GroupInfo| it.members.contains(&from) && !situation.policy.is_fixed(it.id);
        let groups: Vec<_> = situation.map.groups.iter().filter(is_there).collect();
        let gaps = nodes.iter().map(|&to| Gap {
            situation,
            held,
            from,
            to,
            bytes: most.saturating_sub(held[&to].bytes),
        });
        gaps.take_while(|gap| is_wide(gap.bytes)).find_map(|gap| gap.narrow(&groups))
    })
}

impl Gap<'_> {
    fn narrow(&self, groups: &[&GroupInfo]) -> Option<Proposal> {
        let Self { situation, from, to, .. } = *self;
        let may_go = |it: &&&GroupInfo| situation.policy.may_replace(&it.members, from, to);
        let mut groups: Vec<_> =
            groups.iter().filter(may_go).map(|&it| (situation.weight(it.id).bytes, it)).collect();
        groups.sort_by_key(|&(bytes, _)| bytes.abs_diff(self.bytes / 2));
        let whole = groups.iter().find_map(|&(bytes, group)| self.move_replica(group, bytes));
        let (what, action) = whole.or_else(|| groups.iter().find_map(|it| self.split(it.1)))?;
        let [most, least] = [from, to].map(|node| mebibytes(self.held[&node].bytes));
        let why = format!("{from} holds {most} and {to} {least}: {what}");
        Some(Proposal { why, action, patience: PATIENCE })
    }

    /// Whether copying so much gains clearly: at least half of it is taken off the gap.
    fn is_worth(&self, bytes: u64) -> bool {
        (self.held[&self.from].bytes / 100..=self.bytes * 3 / 4).contains(&bytes)
            && self.situation.fits(self.to, self.held[&self.to].bytes + bytes)
    }

    fn has_just_left(&self, group: &GroupInfo) -> bool {
        self.situation.formerly(group.id).any(|former| former.members.contains(&self.to))
    }

    fn move_replica(&self, group: &GroupInfo, bytes: u64) -> Option<(String, Action)> {
        (self.is_worth(bytes) && !self.has_just_left(group)).then(|| {
            let groups = vec![(group.id, replaced(&group.members, self.from, self.to))];
            let what = format!("move {} with {}", group.id, mebibytes(bytes));
            (what, Action::Place { groups, lost: Vec::new() })
        })
    }

    /// Moves slots if there is a group to take them, and otherwise makes one: of an idle group if it can.
    fn split(&self, group: &GroupInfo) -> Option<(String, Action)> {
        let (situation, map) = (self.situation, self.situation.map);
        if !situation.may_shift(group.id) || self.has_just_left(group) {
            return None;
        }
        let members = replaced(&group.members, self.from, self.to);
        let mut others = map.groups.iter().filter(|it| situation.may_shift(it.id));
        let sibling = others.clone().find(|it| it.members == members).map(|it| it.id);
        let parts = self.choose(situation.movable(group.id, sibling));
        let bytes = parts.iter().map(|part| part.bytes).sum();
        if !self.is_worth(bytes) || bytes < self.bytes / 8 {
            return None;
        }
        let share = format!("{} of {}", mebibytes(bytes), group.id);
        if let Some(to) = sibling {
            let runs = parts.iter().map(|part| part.run).collect();
            return Some((
                format!("give {share} to {to}"),
                Action::MoveSlots { from: group.id, to, runs },
            ));
        }
        let place = format!("on {}, to take {share}", named(&members));
        let is_idle = |it: &&GroupInfo| {
            !situation.slots.contains_key(&it.id) && it.members.len() == members.len()
        };
        if let Some(idle) = others.find(is_idle) {
            let action = Action::Place { groups: vec![(idle.id, members)], lost: Vec::new() };
            return Some((format!("put the idle {} {place}", idle.id), action));
        }
        let added = map.groups.iter().filter(|it| it.born > crate::FIRST_EPOCH).count();
        let has_room = map.groups.len() + map.lanes.len() < GROUPS_MAX;
        let action = Action::AddGroup { members, incarnations: Vec::new() };
        (has_room && added < ADDED_PER_NODE * map.nodes.len())
            .then(|| (format!("add a group {place}"), action))
    }

    /// Parts that bring one of the two nodes to the mean of their zones, about. The last slots go first, so runs stay long.
    fn choose(&self, mut parts: Vec<Part>) -> Vec<Part> {
        let zone_of = |node: &NodeId| self.situation.policy.zones.get(node);
        let zones = [self.from, self.to].map(|node| zone_of(&node));
        let peers: Vec<_> =
            self.situation.takers().into_iter().filter(|it| zones.contains(&zone_of(it))).collect();
        let mean = peers.iter().map(|it| self.held[it].bytes).sum::<u64>() / peers.len() as u64;
        let [above, below] = [self.from, self.to].map(|it| self.held[&it].bytes.abs_diff(mean));
        let mut left = above.min(below).clamp(self.bytes / 4, self.bytes / 2);
        parts.sort_by_key(|part| Reverse(part.run));
        parts.retain(|part| {
            let is_nearer = part.bytes < 2 * left;
            left = left.saturating_sub(if is_nearer { part.bytes } else { 0 });
            is_nearer
        });
        parts
    }
}
