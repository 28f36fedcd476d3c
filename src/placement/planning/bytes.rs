//! Evens out how much of their memory nodes use that can stand in for each other.
//!
//! A whole replica moves if one fits the gap. Otherwise a group is `split`. Both nodes end up less full than the giver was,
//! which is why the steps end.
//!
//! A cluster that is filling up cannot wait for one step after another. So the steps are taken on a draft until none is
//! left, and logged as one.

use std::collections::BTreeMap;

use sunstar_base::{GroupId, Micros, NodeId};

use super::admission::Seat;
use super::check::{Author, check};
use super::group_size::split_largest;
use super::room::Share;
use super::situation::{PATIENCE, Proposal, Situation, Weight};
use super::split::{Split, replaced};
use super::words::{mebibytes, named};
use crate::{Action, Amendment, Command, GroupInfo, Layout};

/// A node may be so much less full than another, in percent and in bytes.
const GAP_PERCENT: u128 = 15;
const GAP_MIN: u64 = 256 << 10;

/// The most steps that are logged as one. Planning them holds up the core of the shard master.
const AT_ONCE_MAX: usize = 64;

/// Two nodes, of which the first is clearly fuller.
struct Gap<'a> {
    situation: &'a Situation<'a>,
    held: &'a BTreeMap<NodeId, Weight>,
    from: NodeId,
    to: NodeId,
    /// Twice the bytes that would leave both equally full.
    bytes: u64,
}

/// Narrows the widest gap that can be narrowed, if a node is full enough for that to be worth it.
pub(super) fn even_out(situation: &Situation<'_>) -> Option<Proposal> {
    // Whoever has chosen the groups, or has no plain listener, wants all nodes used.
    narrow(situation, if situation.map.layout == Layout::Manual { Share(0) } else { Share::HALF })
}

/// `first` together with the steps that would follow it, if the cluster's version can log them as one.
pub(super) fn at_once(situation: &Situation<'_>, first: &Proposal) -> Option<Command> {
    let Situation { map, facts, seat: Seat { master, version, .. }, .. } = *situation;
    if !version.rules().amends_placements() || map.layout == Layout::Manual {
        return None;
    }
    let mut draft = master.draft();
    draft.apply(&first.command(map)).ok()?;
    check(facts, master, &draft, Author::Cluster).ok()?;
    let (plain, is_for_memory) = (draft.map.clone(), even_out(situation).is_some());
    for _ in 1..AT_ONCE_MAX {
        let then = situation.under(&draft);
        // Keys that are apart anyway may as well use all nodes, which puts off the next move longest.
        let floor = if then.slots.len() > 1 { Share(0) } else { Share::HALF };
        let narrowing = is_for_memory.then(|| narrow(&then, floor)).flatten();
        let Some(step) = narrowing.or_else(|| split_largest(&then)) else { break };
        let mut next = draft.clone();
        if next.apply(&step.command(map)).is_err()
            || check(facts, master, &next, Author::Cluster).is_err()
        {
            break;
        }
        draft = next;
    }
    let Some(amendment) = Amendment::between(&plain, &draft.map) else {
        return Some(first.command(map));
    };
    let ((share, node), owners) = (situation.fullest()?, named(draft.map.owning_groups()));
    let why = if is_for_memory {
        format!("{node} uses {}% of its memory: even out the nodes with {owners}", share.percent())
    } else {
        format!("{}, and so on, until the keys are in {owners}", first.why)
    };
    Some(Proposal { why, ..first.clone() }.command(map).amended(Some(amendment)))
}

/// Relieves a node that is fuller than `floor`.
fn narrow(situation: &Situation<'_>, floor: Share) -> Option<Proposal> {
    let (held, mut nodes) = (&situation.held(), situation.takers());
    let share = |node: NodeId| situation.facts.share(node, held[&node].bytes);
    // Of empty nodes, the largest comes first.
    nodes.sort_by_key(|&node| (share(node), u64::MAX - situation.facts.capacity(node).whole));
    nodes.iter().rev().take_while(|&&from| share(from) > floor).find_map(|&from| {
        let is_there =
            |it: &&GroupInfo| it.members.contains(&from) && !situation.policy.is_fixed(it.id);
        let groups: Vec<_> = situation.map.groups.iter().filter(is_there).collect();
        let is_emptier = |&&to: &&NodeId| share(to).0 * 100 < share(from).0 * (100 - GAP_PERCENT);
        let gaps =
            nodes.iter().take_while(is_emptier).map(|&to| Gap::of(situation, held, from, to));
        gaps.filter(|gap| gap.bytes >= GAP_MIN).find_map(|gap| gap.narrow(&groups))
    })
}

impl<'a> Gap<'a> {
    fn of(
        situation: &'a Situation<'a>,
        held: &'a BTreeMap<NodeId, Weight>,
        from: NodeId,
        to: NodeId,
    ) -> Self {
        let gap = Self { situation, held, from, to, bytes: 0 };
        Self { bytes: 2 * held[&from].bytes.saturating_sub(gap.fair(from, &[from, to])), ..gap }
    }

    /// What a node would hold if `peers` were equally full.
    fn fair(&self, node: NodeId, peers: &[NodeId]) -> u64 {
        let whole = |node: &NodeId| u128::from(self.situation.facts.capacity(*node).whole);
        let bytes: u64 = peers.iter().map(|it| self.held[it].bytes).sum();
        let fair = u128::from(bytes) * whole(&node) / peers.iter().map(whole).sum::<u128>();
        u64::try_from(fair).expect("a part of the bytes")
    }

    /// How full a node is with so many bytes more.
    fn share(&self, node: NodeId, more: u64) -> Share {
        self.situation.facts.share(node, self.held[&node].bytes + more)
    }

    fn narrow(&self, groups: &[&GroupInfo]) -> Option<Proposal> {
        let Self { situation, from, to, .. } = *self;
        let may_go = |it: &&&GroupInfo| {
            let is_up = it.members.iter().all(|node| !situation.facts.down.contains(node));
            is_up && situation.policy.may_replace(&it.members, from, to)
        };
        let mut groups: Vec<_> =
            groups.iter().filter(may_go).map(|&it| (situation.weight(it.id).bytes, it)).collect();
        groups.sort_by_key(|&(bytes, _)| bytes.abs_diff(self.bytes / 2));
        let whole = groups.iter().find_map(|&(bytes, group)| self.move_replica(group, bytes));
        let (what, action) = whole.or_else(|| groups.iter().find_map(|it| self.split(it.1)))?;
        let [most, least] = [from, to].map(|node| {
            format!("{} ({}%)", mebibytes(self.held[&node].bytes), self.share(node, 0).percent())
        });
        let why = format!("{from} holds {most} and {to} {least}: {what}");
        let patience = if self.share(from, 0) > Share::PRESSING { Micros(0) } else { PATIENCE };
        Some(Proposal { why, action, patience })
    }

    /// Whether copying so much gains clearly: a quarter of the gap still lies between the taker and the giver as it was.
    fn is_worth(&self, bytes: u64) -> bool {
        let [most, least] = [self.from, self.to].map(|node| self.share(node, 0).0);
        bytes >= (self.held[&self.from].bytes / 100).max(1)
            && self.share(self.to, bytes).0 <= most - (most - least) / 4
            && self.situation.facts.fits(self.to, self.held[&self.to].bytes + bytes)
    }

    /// Whether a recent step may be undone. A node that is filling up cannot wait for that step to age.
    fn may_undo(&self) -> bool {
        self.share(self.from, 0) > Share::HALF
    }

    fn has_just_left(&self, group: &GroupInfo) -> bool {
        let mut formerly = self.situation.formerly(group.id);
        !self.may_undo() && formerly.any(|former| former.members.contains(&self.to))
    }

    /// Whether earlier steps on the draft have taken slots from a group. A new member would get those too, at first.
    fn is_giving(&self, group: GroupId) -> bool {
        let mut owners =
            self.situation.seat.master.latest().owners().iter().zip(self.situation.map.owners());
        owners.any(|(&was, &is)| was == group && is != group)
    }

    fn move_replica(&self, group: &GroupInfo, bytes: u64) -> Option<(String, Action)> {
        (self.is_worth(bytes) && !self.has_just_left(group) && !self.is_giving(group.id)).then(
            || {
                let groups = vec![(group.id, replaced(&group.members, self.from, self.to))];
                let what = format!("move {} with {}", group.id, mebibytes(bytes));
                (what, Action::Place { groups, lost: Vec::new() })
            },
        )
    }

    fn split(&self, group: &GroupInfo) -> Option<(String, Action)> {
        let Situation { facts, map, policy, .. } = *self.situation;
        let members = replaced(&group.members, self.from, self.to);
        let split = Split { facts, map, policy, group: group.id, members };
        let barred = self.situation.just_given_by(split.sibling().filter(|_| !self.may_undo()));
        let portion = split.portion(self.wanted(), &barred);
        let gains = self.is_worth(portion.bytes) && portion.bytes >= self.bytes / 8;
        (gains && !self.has_just_left(group)).then(|| split.step(portion))?
    }

    /// The bytes that bring one of the two nodes to the mean of their zones, about.
    fn wanted(&self) -> u64 {
        let zone_of = |node: &NodeId| self.situation.policy.zones.get(node);
        let zones = [self.from, self.to].map(|node| zone_of(&node));
        let peers: Vec<_> =
            self.situation.takers().into_iter().filter(|it| zones.contains(&zone_of(it))).collect();
        let [above, below] =
            [self.from, self.to].map(|it| self.held[&it].bytes.abs_diff(self.fair(it, &peers)));
        above.min(below).clamp(self.bytes / 4, self.bytes / 2)
    }
}
