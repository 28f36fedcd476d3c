//! This node's view of the cluster: slot owners, group leaders, and the nodes' addresses for Redis clients.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::limits::DATABASES;
use sunstar_base::{
    ClusterId, CoreId, GroupId, Micros, NodeId, Slot, Time, is_majority, majority_size,
};
use sunstar_placement::ShardMap;

/// A node's addresses and liveness, as this node sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeView {
    /// Where Redis clients reach the node: `host:port`, with commas between several; `None`: nowhere, or not known yet.
    pub resp_address: Option<String>,
    /// The node's addresses for non-cluster Redis clients, at which it serves every key. Formatted like `resp_address`.
    pub plain_address: Option<String>,
    /// The number of cores that each have a port, counting up from those of `resp_address`; 0 if all cores share those.
    pub core_ports: u16,
    /// The failure detector reaches the node, or it is this node.
    pub is_up: bool,
    /// When `is_up` last changed.
    pub up_changed_at: Time,
}

/// What cluster clients take for a node: a node, or one of its cores if each has a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Endpoint {
    pub(crate) node: NodeId,
    pub(crate) core: CoreId,
}

impl Endpoint {
    /// Returns a number that is the node's ID for its first core, and differs for the others.
    pub(crate) const fn number(self) -> u64 {
        self.node.0 ^ (self.core.0 as u64) << 48
    }
}

impl From<NodeId> for Endpoint {
    fn from(node: NodeId) -> Self {
        Self { node, core: CoreId(0) }
    }
}

/// The keys, memory, disk and CPU time of this node, or of one of its cores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeStats {
    /// The number of keys in the groups that are led here.
    pub key_count: u64,
    /// How many of `keys` have an expiry.
    pub expiring_keys: u64,
    /// The numbers of keys and of expiring keys by database, for databases 1 and up.
    pub keys_by_database: [(u64, u64); DATABASES as usize],
    /// Roughly the sum of the expiring keys' times to live, in milliseconds.
    pub ttl_sum_ms: u64,
    /// How many keys have expired since the start, in groups that were led here at the time.
    pub expired_keys: u64,
    /// How many keys were evicted since the start, in groups that were led here at the time.
    pub evicted_keys: u64,
    /// The number of keys in all groups that have a replica here.
    pub locally_stored_key_count: u64,
    /// The bytes of memory that the replicas' state takes.
    pub state_machine_bytes: u64,
    /// The part of `state_machine_bytes` that is working memory.
    pub working_memory_bytes: u64,
    /// The part of `working_memory_bytes` that old revisions of feeds take.
    pub history_bytes: u64,
    /// How many cores refuse writes because the disk is full.
    pub disk_full_cores: u64,
    /// Bytes of log on the disk that are in use.
    pub log_bytes: u64,
    /// How many keys of slots that have moved away are not freed yet.
    pub unfreed_key_count: u64,
    /// The resident memory of the process, in bytes.
    pub resident_bytes: u64,
    /// The CPU time of the process in user mode.
    pub cpu_user: Micros,
    /// The CPU time of the process in the kernel.
    pub cpu_system: Micros,
}

impl NodeStats {
    /// Adds another core's statistics, except the process-wide ones: resident memory and CPU time.
    pub(crate) fn add(&mut self, other: &Self) {
        for (own, other) in [
            (&mut self.key_count, other.key_count),
            (&mut self.expiring_keys, other.expiring_keys),
            (&mut self.ttl_sum_ms, other.ttl_sum_ms),
            (&mut self.expired_keys, other.expired_keys),
            (&mut self.evicted_keys, other.evicted_keys),
            (&mut self.locally_stored_key_count, other.locally_stored_key_count),
            (&mut self.state_machine_bytes, other.state_machine_bytes),
            (&mut self.working_memory_bytes, other.working_memory_bytes),
            (&mut self.history_bytes, other.history_bytes),
            (&mut self.disk_full_cores, other.disk_full_cores),
            (&mut self.log_bytes, other.log_bytes),
            (&mut self.unfreed_key_count, other.unfreed_key_count),
        ] {
            *own = own.saturating_add(other);
        }
        for (own, other) in self.keys_by_database.iter_mut().zip(other.keys_by_database) {
            *own = (own.0.saturating_add(other.0), own.1.saturating_add(other.1));
        }
    }
}

/// The cluster as of the last tick.
#[derive(Clone, Debug)]
pub struct TopologyView {
    /// The cluster's ID.
    pub cluster: ClusterId,
    /// The ID of this node.
    pub node: NodeId,
    /// This core, if each has a port; otherwise core 0.
    pub port_core: CoreId,
    /// The shard map that this core uses.
    pub map: Rc<ShardMap>,
    /// The known leader of each group of the map. For a group with several leaders, this node if it is one of them.
    pub leaders: BTreeMap<GroupId, NodeId>,
    /// The nodes of the map.
    pub nodes: BTreeMap<NodeId, NodeView>,
    /// This node's recent statistics.
    pub stats: NodeStats,
}

impl TopologyView {
    /// Whether the group of a slot may be unable to answer.
    pub(crate) fn slot_seems_down(&self, slot: Slot) -> bool {
        self.lacks_quorum(self.group_of(slot))
    }

    /// Whether a group seems down: it has no live majority, or it has a dead member and no known leader.
    pub(crate) fn lacks_quorum(&self, group: GroupId) -> bool {
        // An unknown leader alone is no outage: in a large cluster, a healthy group's leader may be unknown.
        self.members(group).iter().any(|&it| self.is_down(it))
            && (self.leader(group).is_none() || !self.reaches_majority_of(group))
    }

    /// The members of a group; none if the map lacks the group.
    pub(crate) fn members(&self, group: GroupId) -> &[NodeId] {
        self.map.group(group).map_or(&[], |info| &info.members)
    }

    /// Whether a node is known, and up.
    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|it| it.is_up)
    }

    pub(crate) fn has_node_down(&self) -> bool {
        self.nodes.values().any(|node| !node.is_up)
    }

    fn is_down(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|it| !it.is_up)
    }

    /// Whether this node reaches a majority of the members that the map gives a group.
    fn reaches_majority_of(&self, group: GroupId) -> bool {
        is_majority(self.members(group), |it| !self.is_down(it))
    }

    /// Returns the minimum number of followers that have a write before it is acknowledged.
    pub(crate) fn write_quorum_followers(&self) -> usize {
        self.map
            .groups
            .iter()
            .map(|group| majority_size(group.members.len()) - 1)
            .min()
            .unwrap_or(0)
    }

    pub(crate) fn group_of(&self, slot: Slot) -> GroupId {
        self.map.group_of(slot)
    }

    /// Whether cluster clients know only one node, wherever the slots are.
    pub(crate) fn has_one_endpoint(&self) -> bool {
        self.map.nodes.len() == 1 && !self.has_core_ports()
    }

    pub(crate) fn are_in_one_group(&self, slots: &[Slot]) -> bool {
        let group = self.group_of(slots[0]);
        slots.iter().all(|&slot| self.group_of(slot) == group)
    }

    /// Whether one group has all slots. This scans the whole map.
    pub(crate) fn is_single_group(&self) -> bool {
        self.map.ranges().len() == 1
    }

    /// The slots whose owner differs from that of the slot before, ascending.
    pub(crate) fn range_starts(&self) -> Vec<Slot> {
        self.map.ranges()[1..].iter().filter_map(|&(first, ..)| Slot::new(first)).collect()
    }

    /// The leader of `group`, if one is known and is up.
    pub(crate) fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.leaders.get(&group).copied().filter(|&leader| self.is_up(leader))
    }

    pub(crate) const fn own_endpoint(&self) -> Endpoint {
        Endpoint { node: self.node, core: self.port_core }
    }

    /// Whether cluster clients see this node's cores as nodes.
    pub(crate) fn has_core_ports(&self) -> bool {
        self.endpoint_count(self.node) > 1
    }

    fn endpoint_count(&self, node: NodeId) -> u16 {
        self.nodes.get(&node).map_or(1, |it| it.core_ports.max(1))
    }

    /// Returns the endpoints of all nodes of the map.
    pub(crate) fn endpoints(&self) -> impl Iterator<Item = Endpoint> {
        self.map.nodes.iter().map(|it| it.id).flat_map(|node| {
            (0..self.endpoint_count(node)).map(move |core| Endpoint { node, core: CoreId(core) })
        })
    }

    /// Returns the endpoint at which `node` serves the keys of `group`.
    pub(crate) fn endpoint(&self, node: NodeId, group: GroupId) -> Endpoint {
        Endpoint { node, core: ShardMap::core_of_group(group, self.endpoint_count(node)) }
    }

    /// Returns the endpoint that clients see as the master of `group`: its leader, or else its preferred leader.
    ///
    /// A node without a Redis address has a stand-in, which forwards: the first member with one, else the first node.
    pub(crate) fn master_of(&self, group: GroupId) -> Option<Endpoint> {
        let info = self.map.group(group);
        let primary = self.leader(group).or(info.map(|info| info.preferred_leader))?;
        let is_up_with = |node: &NodeId, address: bool| {
            self.nodes.get(node).is_some_and(|it| it.is_up && it.resp_address.is_some() == address)
        };
        if !is_up_with(&primary, false) {
            return Some(self.endpoint(primary, group));
        }
        let mut others = self.members(group).iter().chain(self.nodes.keys());
        let stand_in = others.find(|node| is_up_with(node, true));
        Some(self.endpoint(stand_in.copied().unwrap_or(primary), group))
    }

    /// Whether this node reaches no majority of the nodes, and lacks a leader for some slots.
    pub(crate) fn is_in_minority(&self) -> bool {
        let lacks_leader = |(_, _, group)| self.leader(group).is_none();
        !is_majority(self.map.nodes.iter().map(|it| it.id), |it| !self.is_down(it))
            && self.map.ranges().into_iter().any(lacks_leader)
    }

    /// Whether a majority of the nodes is unreachable, and may be serving slots for which this node knows no leader.
    pub(crate) fn is_majority_unreachable(&self) -> bool {
        is_majority(self.map.nodes.iter().map(|it| it.id), |it| self.is_down(it))
            && self.is_in_minority()
    }

    /// Whether every group that owns slots has lost its quorum, as seen from this node. With `trusts_leaders`, a known
    /// leader proves a quorum, because the actual voters may differ from those in the shard map.
    pub(crate) fn reaches_no_quorum(&self, trusts_leaders: bool) -> bool {
        let has_quorum = |group| {
            self.reaches_majority_of(group) || trusts_leaders && self.leader(group).is_some()
        };
        // This runs on every tick, so the search stops at the first reachable group.
        let mut last = None;
        let begins_run = |&slot: &Slot| last.replace(self.group_of(slot)) != last;
        self.has_node_down()
            && !Slot::all().filter(begins_run).any(|slot| has_quorum(self.group_of(slot)))
    }

    /// Whether this node reaches a majority of one of `groups` but no leader, so that other nodes may serve what it cannot.
    ///
    /// The group may also have no leader at all. So that it then takes only its own members out of service, it counts
    /// elsewhere only on a node that reaches no leader of any slots.
    pub(crate) fn is_cut_off_from_leader(&self, groups: &VecSet<GroupId>) -> bool {
        let owners = LazyCell::new(|| self.map.owning_groups());
        let reaches_no_leader =
            LazyCell::new(|| owners.iter().all(|&it| self.leader(it).is_none()));
        groups.iter().any(|&group| {
            self.leader(group).is_none()
                && self.reaches_majority_of(group)
                && owners.contains(&group)
                && (self.members(group).contains(&self.node) || *reaches_no_leader)
        })
    }

    /// The host and port of an endpoint's listener at this position, or of its first listener if it has fewer.
    pub(crate) fn address(&self, at: Endpoint, listener: usize) -> Option<(&str, u16)> {
        let addresses = self.nodes.get(&at.node)?.resp_address.as_deref()?;
        let (host, port) = host_and_port(addresses, listener)?;
        Some((host, port.checked_add(at.core.0)?))
    }

    /// Returns a node's address number `position` for non-cluster Redis clients, or its first one if it has fewer.
    pub(crate) fn plain_address(&self, node: NodeId, position: usize) -> Option<(&str, u16)> {
        host_and_port(self.nodes.get(&node)?.plain_address.as_deref()?, position)
    }

    /// The leader of the group with the most slots.
    pub(crate) fn largest_group_leader(&self) -> Option<NodeId> {
        let mut slots = VecMap::<GroupId, u16>::new();
        for (first, last, group) in self.map.ranges() {
            *slots.entry(group).or_default() += last - first + 1;
        }
        self.leader(slots.into_iter().rev().max_by_key(|&(_, slots)| slots)?.0)
    }

    /// Returns an endpoint's permanent Redis Cluster ID: forty hexadecimal digits derived from the cluster, node and core.
    /// People and tools use the first eight, so those are unique among a cluster's nodes with 32-bit IDs, and their cores with 16-bit ones.
    pub(crate) fn redis_node_id(&self, at: Endpoint) -> String {
        // An odd multiplier is a bijection, and the golden ratio spreads consecutive IDs far apart.
        const GOLDEN_RATIO: u64 = 0x9e37_79b1;
        let spread = (at.number() ^ at.number() >> 32).wrapping_mul(GOLDEN_RATIO);
        let first = (spread ^ self.cluster.0) & 0xffff_ffff;
        format!("{first:08x}{:016x}{:016x}", self.cluster.0 ^ u64::from(at.core.0), at.node.0)
    }

    /// The address of the slot's leader, if that is certainly another endpoint and can be reached.
    pub(crate) fn redirect_address(&self, slot: Slot, listener: usize) -> Option<(&str, u16)> {
        let group = self.group_of(slot);
        let leader = self.endpoint(*self.leaders.get(&group)?, group);
        if leader == self.own_endpoint() || !self.is_up(leader.node) {
            return None;
        }
        self.address(leader, listener)
    }
}

/// Splits the address at `position` in a list with commas, or else the first, into host and port.
pub(crate) fn host_and_port(addresses: &str, position: usize) -> Option<(&str, u16)> {
    let addresses = addresses.split(',');
    let address = addresses.clone().nth(position).or_else(|| addresses.clone().next())?;
    let (host, port) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Some((host, port.parse().ok()?))
}
