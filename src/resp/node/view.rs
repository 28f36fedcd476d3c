//! The cluster as this node sees it: whose the slots are, who leads, and where clients of Redis reach
//! whom.

use std::collections::BTreeMap;
use std::rc::Rc;

use sunstar_base::limits::DATABASES;
use sunstar_base::{ClusterId, GroupId, Micros, NodeId, Slot, Time};
use sunstar_placement::ShardMap;

/// What is known of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeView {
    /// Where clients of Redis reach it, `host:port`, with commas between several; `None`: nowhere, or not
    /// known yet.
    pub resp_address: Option<String>,
    /// The same of its listeners that serve every key.
    pub plain_address: Option<String>,
    /// The failure detector reaches it, or it is this one.
    pub is_up: bool,
    /// Since when.
    pub since: Time,
}

/// What this node holds and takes, with all its cores; or one of these.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeFigures {
    /// Keys in the groups led here.
    pub keys: u64,
    /// Keys of those that have an expiry.
    pub expiring_keys: u64,
    /// Both, for databases 1 and up.
    pub databases: [(u64, u64); DATABASES as usize],
    /// Milliseconds that expiring keys have in sum, about.
    pub expiring_in_ms: u64,
    /// Keys that expired in groups led here at the time, since the start.
    pub expired_keys: u64,
    /// The same of those that were evicted.
    pub evicted_keys: u64,
    /// Keys in all groups that have a replica here.
    pub held_keys: u64,
    /// Bytes of state.
    pub state_bytes: u64,
    /// The part of them that is working memory.
    pub working_bytes: u64,
    /// Cores that refuse writes since the disk is full.
    pub full_cores: u64,
    /// Bytes of log on the disk that are in use.
    pub log_bytes: u64,
    /// Keys of slots that left whose memory is not given back yet.
    pub unreclaimed_keys: u64,
    /// Bytes of memory that the process has.
    pub resident_bytes: u64,
    /// Time of processors that it took for itself.
    pub cpu_user: Micros,
    /// Time of processors that the system took for it.
    pub cpu_system: Micros,
}

impl NodeFigures {
    /// What another core holds, on top of this. What the process takes is not the cores' own.
    pub(crate) fn add(&mut self, other: &Self) {
        for (own, other) in [
            (&mut self.keys, other.keys),
            (&mut self.expiring_keys, other.expiring_keys),
            (&mut self.expiring_in_ms, other.expiring_in_ms),
            (&mut self.expired_keys, other.expired_keys),
            (&mut self.evicted_keys, other.evicted_keys),
            (&mut self.held_keys, other.held_keys),
            (&mut self.state_bytes, other.state_bytes),
            (&mut self.working_bytes, other.working_bytes),
            (&mut self.full_cores, other.full_cores),
            (&mut self.log_bytes, other.log_bytes),
            (&mut self.unreclaimed_keys, other.unreclaimed_keys),
        ] {
            *own = own.saturating_add(other);
        }
        for (own, other) in self.databases.iter_mut().zip(other.databases) {
            *own = (own.0.saturating_add(other.0), own.1.saturating_add(other.1));
        }
    }
}

/// The cluster as of the last tick.
#[derive(Clone, Debug)]
pub struct View {
    /// Its identity.
    pub cluster: ClusterId,
    /// This node.
    pub node: NodeId,
    /// The shard map this core goes by.
    pub map: Rc<ShardMap>,
    /// Who leads each group of the map, as far as is known: this node, if it is one of several.
    pub leaders: BTreeMap<GroupId, NodeId>,
    /// The nodes of the map.
    pub nodes: BTreeMap<NodeId, NodeView>,
    /// What this node holds and takes, as of some moments ago.
    pub figures: NodeFigures,
}

impl View {
    /// Whether the group of a slot may be unable to answer.
    pub(crate) fn seems_down(&self, slot: Slot) -> bool {
        self.lacks_quorum(self.group_of(slot))
    }

    /// Whether a majority of a group's members is down, or one is and no leader is known.
    pub(crate) fn lacks_quorum(&self, group: GroupId) -> bool {
        let members = self.map.group(group).map_or(&[][..], |info| &info.members);
        let down =
            members.iter().filter(|it| self.nodes.get(it).is_some_and(|node| !node.is_up)).count();
        // In a large cluster, a healthy group's leader may be unknown too.
        down > 0 && (self.leader(group).is_none() || 2 * down >= members.len())
    }

    /// The group whose slot it is.
    pub(crate) fn group_of(&self, slot: Slot) -> GroupId {
        self.map.group_of(slot)
    }

    /// Whether one group has all these slots.
    pub(crate) fn is_one_group(&self, slots: &[Slot]) -> bool {
        let group = self.group_of(slots[0]);
        slots.iter().all(|&slot| self.group_of(slot) == group)
    }

    /// Whether one group has all slots. It looks at each.
    pub(crate) fn has_one_owner(&self) -> bool {
        self.map.ranges().len() == 1
    }

    /// Who leads `group`, if somebody is known to who is up.
    pub(crate) fn leader(&self, group: GroupId) -> Option<NodeId> {
        let leader = *self.leaders.get(&group)?;
        self.nodes.get(&leader).is_some_and(|node| node.is_up).then_some(leader)
    }

    /// Who answers for `group`: its leader, else who leads by preference.
    ///
    /// A node without a Redis address has a stand-in, which forwards: the first member with one, else the first node.
    pub(crate) fn primary(&self, group: GroupId) -> Option<NodeId> {
        let info = self.map.group(group);
        let primary = self.leader(group).or(info.map(|info| info.preferred_leader))?;
        let is_up_with = |node: &NodeId, address: bool| {
            self.nodes.get(node).is_some_and(|it| it.is_up && it.resp_address.is_some() == address)
        };
        if !is_up_with(&primary, false) {
            return Some(primary);
        }
        let mut others = info.into_iter().flat_map(|info| &info.members).chain(self.nodes.keys());
        Some(others.find(|node| is_up_with(node, true)).copied().unwrap_or(primary))
    }

    /// Whether this node reaches no majority of the nodes, and lacks a leader for some slots.
    pub(crate) fn is_in_minority(&self) -> bool {
        let down = self.nodes.values().filter(|node| !node.is_up).count();
        let is_unled = |(_, _, group)| self.leader(group).is_none();
        2 * down >= self.map.nodes.len() && self.map.ranges().into_iter().any(is_unled)
    }

    /// Whether the nodes that this one does not reach are a majority, and may serve slots that lack a leader here.
    pub(crate) fn is_outnumbered(&self) -> bool {
        let down = self.nodes.values().filter(|node| !node.is_up).count();
        2 * down > self.map.nodes.len() && self.is_in_minority()
    }

    /// Whether this node reaches no majority of any group that has slots. `trusts_leaders`: a group with a known leader
    /// counts as reached, because its voters may differ from the map's members.
    pub(crate) fn lacks_all_slots(&self, trusts_leaders: bool) -> bool {
        let is_down = |node: &&NodeId| self.nodes.get(node).is_some_and(|it| !it.is_up);
        let is_lost = |group| {
            let members = self.map.group(group).map_or(&[][..], |info| &info.members);
            2 * members.iter().filter(is_down).count() >= members.len()
                && !(trusts_leaders && self.leader(group).is_some())
        };
        self.nodes.values().any(|node| !node.is_up)
            && self.map.groups.iter().any(|group| is_lost(group.id))
            && self.map.ranges().into_iter().all(|(_, _, group)| is_lost(group))
    }

    /// Host and port of a node, for clients of Redis that came by the address of this number; the first one
    /// if the node has fewer.
    pub(crate) fn address(&self, node: NodeId, listener: usize) -> Option<(&str, u16)> {
        host_and_port(self.nodes.get(&node)?.resp_address.as_deref()?, listener)
    }

    /// The same among the listeners that serve every key.
    pub(crate) fn plain_address(&self, node: NodeId, position: usize) -> Option<(&str, u16)> {
        host_and_port(self.nodes.get(&node)?.plain_address.as_deref()?, position)
    }

    /// Who leads the group with the most slots.
    pub(crate) fn main_leader(&self) -> Option<NodeId> {
        let mut slots = BTreeMap::<GroupId, u16>::new();
        for (first, last, group) in self.map.ranges() {
            *slots.entry(group).or_default() += last - first + 1;
        }
        self.leader(slots.into_iter().rev().max_by_key(|&(_, slots)| slots)?.0)
    }

    /// Forty hexadecimal digits that name a node for ever: those of its cluster, and its own. People and tools tell
    /// nodes apart by the first eight, so these come from the node, each its own for any two of a cluster whose
    /// numbers have 32 bits.
    pub(crate) fn name(&self, node: NodeId) -> String {
        // Odd factors lose nothing: the golden ratio's spreads neighbours.
        const SPREAD: u64 = 0x9e37_79b1;
        let spread = (node.0 ^ node.0 >> 32).wrapping_mul(SPREAD);
        let first = (spread ^ self.cluster.0) & 0xffff_ffff;
        format!("{first:08x}{:016x}{:016x}", self.cluster.0, node.0)
    }

    /// Where the key's slot is served, if that is certainly elsewhere and can be reached.
    pub(crate) fn elsewhere(&self, slot: Slot, listener: usize) -> Option<(&str, u16)> {
        let group = self.group_of(slot);
        if self.leaders.get(&group) == Some(&self.node) {
            return None;
        }
        self.address(self.leader(group)?, listener)
    }
}

/// Of several addresses with commas between them, the one at `position`, or else the first.
pub(crate) fn host_and_port(addresses: &str, position: usize) -> Option<(&str, u16)> {
    let addresses = addresses.split(',');
    let address = addresses.clone().nth(position).or_else(|| addresses.clone().next())?;
    let (host, port) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Some((host, port.parse().ok()?))
}
