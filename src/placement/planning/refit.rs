//! Improves the members that a command has chosen by counts, with what the leader knows besides.
//!
//! Each place that the command gives to a new node is decided again. That node keeps it unless another is better, so a
//! cluster with room to spare and all nodes up gets what the counts say.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use sunstar_base::{GroupId, NodeId};

use super::check::{groups, members};
use super::room::{Facts, Share};
use crate::draft::Draft;
use crate::{GroupInfo, Master, Policy, ShardMap};

/// A group with places to be decided.
struct Vacancy<'a> {
    /// As the command has left it.
    plain: &'a GroupInfo,
    former: &'a [NodeId],
    /// Those that are decided.
    members: Vec<NodeId>,
    /// Its bytes before the command, and after it.
    bytes: (u64, u64),
    /// It gets its first slots, so even its present members may lack room.
    wakes: bool,
    /// Its slots are to stay where they are, if they can.
    is_gathered: bool,
}

/// What the nodes hold by the decisions so far.
struct Ledger<'a> {
    facts: &'a Facts,
    policy: &'a Policy,
    /// The bytes that each node keeps.
    held: BTreeMap<NodeId, u64>,
    /// The bytes of replicas that leave each node, or may. They take room until the others have arrived.
    leaving: BTreeMap<NodeId, u64>,
    /// The part of `held` that each node has already, in replicas that it was about to delete.
    regained: BTreeMap<NodeId, u64>,
}

/// What else may differ from the command's result.
#[derive(Clone, Copy)]
pub(super) struct Freedom {
    /// Groups that get their first slots may get other members.
    pub(super) moves_idle: bool,
    /// A drained node may keep a replica that fits on no other, for `evacuation`.
    pub(super) defers: bool,
}

/// `plain` with better members.
pub(super) fn refit(facts: &Facts, master: &Master, plain: &Draft, freedom: Freedom) -> Draft {
    let (before, hosts) = (master.latest(), plain.policy.hosts(&plain.map));
    let [old, new] = [before, &plain.map].map(|map| facts.weights.by_group(map));
    let [former_owners, owners] = [before, &plain.map].map(ShardMap::slot_counts);
    let (held, leaving, regained) = Default::default();
    let mut ledger = Ledger { facts, policy: &plain.policy, held, leaving, regained };
    let mut vacancies = Vec::new();
    for group in groups(&plain.map) {
        let bytes = |all: &BTreeMap<GroupId, u64>| all.get(&group.id).copied().unwrap_or(0);
        let is_free = freedom.moves_idle && !plain.policy.is_fixed(group.id);
        let (owns, former) = (owners.contains_key(&group.id), members(before, group.id));
        let mut vacancy = Vacancy {
            plain: group,
            former,
            members: Vec::new(),
            bytes: (bytes(&old), bytes(&new)),
            wakes: is_free && owns && !former_owners.contains_key(&group.id),
            is_gathered: owns && plain.map.layout.gathers(),
        };
        for &node in former {
            *ledger.leaving.entry(node).or_default() += vacancy.bytes.0;
            if group.members.contains(&node) && !vacancy.wakes {
                ledger.give(&mut vacancy, node);
            }
        }
        vacancies.push(vacancy);
    }
    // Large groups are the hardest to place.
    vacancies.sort_by_key(|it| Reverse(it.bytes.1));
    let (mut draft, asks_for_more) =
        (plain.clone(), plain.policy.replicas > master.policy().replicas);
    for mut vacancy in vacancies {
        let may_lack = !vacancy.former.is_empty() && !asks_for_more;
        let drained =
            vacancy.former.iter().filter(|it| freedom.defers && plain.map.draining.contains(it));
        let drained: Vec<_> = drained.copied().collect();
        ledger.fill(&mut vacancy, &hosts, may_lack, &drained);
        let leader = vacancy.leader(before, &plain.policy, owners.len());
        let info = draft.map.group_mut(vacancy.plain.id).expect("it is from this map");
        vacancy.members.sort_unstable();
        (info.members, info.preferred_leader) = (vacancy.members, leader);
    }
    if draft.map != plain.map {
        draft.mend_leaders();
    }
    draft
}

impl Ledger<'_> {
    /// `may_lack`: a replica that the group has lacked before can wait until a node may take it. `drained`: members that
    /// stay if the best other node would not do.
    fn fill(
        &mut self,
        vacancy: &mut Vacancy<'_>,
        hosts: &[NodeId],
        may_lack: bool,
        mut drained: &[NodeId],
    ) {
        while vacancy.members.len() < vacancy.plain.members.len() {
            let free = hosts.iter().filter(|node| !vacancy.members.contains(node));
            let Some(&best) = free.min_by_key(|&&node| self.cost(vacancy, node)) else { return };
            let crowd = |node| self.policy.crowd(&vacancy.members, node, node);
            let is_barred = self.is_barred(vacancy, best);
            let is_worse = |&from: &NodeId| {
                is_barred || self.facts.down.contains(&best) || crowd(best) > crowd(from)
            };
            if drained.first().is_some_and(is_worse) {
                self.give(vacancy, drained[0]);
                drained = &drained[1..];
            } else if is_barred && may_lack && vacancy.members.len() >= vacancy.former.len() {
                return;
            } else {
                self.give(vacancy, best);
            }
        }
    }

    fn give(&mut self, vacancy: &mut Vacancy<'_>, node: NodeId) {
        *self.held.entry(node).or_default() += vacancy.bytes_on(node);
        *self.regained.entry(node).or_default() += self.has_already(vacancy, node);
        if vacancy.former.contains(&node) {
            *self.leaving.entry(node).or_default() -= vacancy.bytes.0;
        }
        vacancy.members.push(node);
    }

    fn held_with(&self, vacancy: &Vacancy<'_>, node: NodeId) -> u64 {
        self.held.get(&node).copied().unwrap_or(0) + vacancy.bytes_on(node)
    }

    fn has_already(&self, vacancy: &Vacancy<'_>, node: NodeId) -> u64 {
        self.facts.has_already(node, vacancy.plain.id, vacancy.bytes_on(node))
    }

    fn is_barred(&self, vacancy: &Vacancy<'_>, node: NodeId) -> bool {
        let is_new = !vacancy.former.contains(&node);
        let [leaving, regained] =
            [&self.leaving, &self.regained].map(|it| it.get(&node).copied().unwrap_or(0));
        let has_already = self.has_already(vacancy, node);
        let peak = self.held_with(vacancy, node) + leaving - regained - has_already;
        let grows = (is_new || vacancy.wakes) && vacancy.bytes_on(node) > has_already;
        is_new && self.policy.away.contains(&node) || grows && !self.facts.fits(node, peak)
    }

    /// The least is best.
    fn cost(&self, vacancy: &Vacancy<'_>, node: NodeId) -> impl Ord + use<> {
        let share = self.facts.share(node, self.held_with(vacancy, node));
        let is_tight = share > Share::HALF && vacancy.bytes.1 > 0;
        let (is_former, is_chosen) =
            (vacancy.former.contains(&node), vacancy.plain.members.contains(&node));
        (
            self.is_barred(vacancy, node),
            self.facts.down.contains(&node),
            self.policy.crowd(&vacancy.members, node, node),
            is_tight.then_some(share),
            !(is_former && vacancy.is_gathered),
            (!is_chosen, !is_former),
            share,
        )
    }
}

impl Vacancy<'_> {
    /// A new member first gets all that the group has now.
    fn bytes_on(&self, node: NodeId) -> u64 {
        if self.former.contains(&node) { self.bytes.1 } else { self.bytes.0.max(self.bytes.1) }
    }

    /// Clients of gathered keys are fastest through the leader, so it stays.
    fn leader(&self, before: &ShardMap, policy: &Policy, owners: usize) -> NodeId {
        let (chosen, may_lead) = (self.plain.preferred_leader, policy.may_lead(&self.members));
        let former = before.group(self.plain.id).map(|it| it.preferred_leader);
        let keeps = self.is_gathered && owners == 1 || !self.members.contains(&chosen);
        former.filter(|node| keeps && may_lead.contains(node)).unwrap_or(chosen)
    }
}
