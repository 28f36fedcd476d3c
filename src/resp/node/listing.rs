//! The roles that cluster clients are told, and the slots for which this node therefore answers.
//!
//! In Redis Cluster a node is a master or the replica of one master, and libraries rely on that: they add up `DBSIZE` over the
//! masters, and may scan a replica in its master's place. So a node is the *master* of the slots whose groups it leads, and a node
//! that leads no slot is the *replica* of one master. Every command that names a role or covers the keyspace asks this module.
//!
//! If a node has a port for each core, "node" here means one of its cores: an [`Endpoint`].

use std::rc::Rc;

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{GroupId, SLOT_COUNT, Slot};

use super::view::{Endpoint, TopologyView};

/// Inclusive ranges of slots, ascending, and not adjacent.
pub(crate) type SlotRanges = [(u16, u16)];

pub(crate) const ALL_SLOTS: &SlotRanges = &[(0, SLOT_COUNT - 1)];

/// The cluster's masters and replicas, as of one [`TopologyView`].
#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// The shard of each master.
    pub(crate) shards: VecMap<Endpoint, Shard>,
    /// The master of this node, if it is a replica.
    pub(crate) own_master: Option<Endpoint>,
    /// The slots of this node, or of its master. A command keeps those with which it began.
    pub(crate) own_slots: Rc<SlotRanges>,
    pub(crate) is_master_of_all: bool,
    /// Counts the changes of `own_slots` after which a client with an older map would miss keys, or count them twice.
    pub(crate) version: u64,
}

/// What one master leads.
#[derive(Debug, Default)]
pub(crate) struct Shard {
    pub(crate) slots: Vec<(u16, u16)>,
    pub(crate) groups: VecSet<GroupId>,
}

impl Listing {
    /// Returns the listing that follows this one when the cluster looks like `view`.
    pub(crate) fn next(&self, view: &TopologyView) -> Self {
        let mut next = Self::default();
        for (first, last, group) in view.map.ranges() {
            let Some(master) = view.master_of(group) else { continue };
            let shard = next.shards.entry(master).or_default();
            shard.groups.insert(group);
            match shard.slots.last_mut() {
                Some((_, end)) if *end + 1 == first => *end = last,
                _ => shard.slots.push((first, last)),
            }
        }
        next.own_master = next.master_of_replica(view, view.own_endpoint());
        let shard = next.shards.get(&next.own_master.unwrap_or(view.own_endpoint()));
        next.own_slots = shard.map_or_else(Rc::default, |it| it.slots[..].into());
        next.is_master_of_all = next.own_master.is_none() && *next.own_slots == *ALL_SLOTS;
        // A master's gain needs no warning: the client also asks the node that has lost those slots, and is stopped there.
        let is_kept = |&(first, last): &(u16, u16)| {
            next.own_slots.iter().any(|&(from, to)| from <= first && last <= to)
        };
        let is_harmless = next.own_slots == self.own_slots
            || next.own_master.is_none() && self.own_slots.iter().all(is_kept);
        Self { version: self.version + u64::from(!is_harmless), ..next }
    }

    #[inline]
    pub(crate) fn is_master_of(&self, slot: Slot) -> bool {
        self.own_master.is_none() && first_slot_from(&self.own_slots, slot.number()) == Some(slot)
    }

    /// Returns the master of `node`, or `None` if that is a master itself. All nodes with the same view choose alike.
    pub(crate) fn master_of_replica(
        &self,
        view: &TopologyView,
        node: Endpoint,
    ) -> Option<Endpoint> {
        // Multiplying by an odd number shuffles the masters differently for each node, which spreads the replicas.
        const SHUFFLE: u64 = 0x9e37_79b9_7f4a_7c15;
        let fit = |&(master, shard): &(&Endpoint, &Shard)| {
            let count = shard.groups.iter().filter(|&&it| shard.may_list(view, it, node)).count();
            (
                count == shard.groups.len(),
                count > 0,
                (master.number() ^ node.number()).wrapping_mul(SHUFFLE),
            )
        };
        let shards = (!self.shards.contains_key(&node)).then_some(&self.shards)?;
        shards.iter().max_by_key(fit).map(|(&master, _)| master)
    }

    /// Returns the replicas of each master that has any. Nodes without an address for cluster clients are left out.
    pub(crate) fn replicas(&self, view: &TopologyView) -> VecMap<Endpoint, Vec<Endpoint>> {
        let mut replicas = VecMap::<_, Vec<_>>::new();
        for node in view.endpoints().filter(|&it| view.address(it, 0).is_some()) {
            if let Some(master) = self.master_of_replica(view, node) {
                replicas.entry(master).or_default().push(node);
            }
        }
        replicas
    }
}

impl Shard {
    /// Whether clients may be sent to `replica` for the keys of one of this shard's groups.
    ///
    /// The preferred leader is hidden if the master also leads another group. When it takes over, redis-py would take the `MOVED`
    /// to a replica for a failover, and stop using the old master for both groups.
    pub(crate) fn may_list(&self, view: &TopologyView, group: GroupId, replica: Endpoint) -> bool {
        view.map.group(group).is_some_and(|it| {
            it.members.contains(&replica.node)
                && view.endpoint(replica.node, group) == replica
                && (self.groups.len() == 1 || it.preferred_leader != replica.node)
        })
    }
}

/// Returns the first of `slots` from the number `from` on.
pub(crate) fn first_slot_from(slots: &SlotRanges, from: u16) -> Option<Slot> {
    let &(first, _) = slots.get(slots.partition_point(|&(_, last)| last < from))?;
    Slot::new(first.max(from))
}
