//! Each node is a Sentinel, and names a node that serves every key as the master.
//!
//! Any node would do, because all forward. The leader of the keys saves a hop, and is certainly running. Clients are told
//! to switch only when a node is lost: one that they still reach serves them, whoever leads.
//!
//! A Sentinel remembers what it has announced of each node. Once the view has settled after a change, it announces the
//! difference. So an outage that ends sooner, or that the node has spent in a minority, is not announced at all.
//!
//! A lost node is announced by `+switch-master` and `+sdown`, its return by `-sdown`, and a new node by `+slave`.
//! `PSUBSCRIBE *` receives these only once some client has used `SENTINEL`. With `sentinel-replica-role`, every change of
//! master is announced, and the other nodes call themselves replicas in `ROLE`, `INFO` and `HELLO`.

use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{Micros, NodeId, Time};

use crate::context::Context;
use crate::node::{AcceptingListener, REPLICA_ROLE_SETTING, SentinelEvent, TopologyView};

/// The limit on both the number of remembered master names and their length.
const MASTER_NAMES_MAX: usize = 256;

/// How long the cluster topology must be stable before Sentinel announces it. The delay is needed because a node that
/// is being partitioned loses its peers one by one.
const TOPOLOGY_ANNOUNCE_DELAY: Micros = Micros::from_millis(500);

/// The maximum number of `TOPOLOGY_ANNOUNCE_DELAY` periods to wait for the largest group to elect a leader, which it may never do.
const POSTPONEMENTS_MAX: u32 = 6;

#[derive(Debug, Default)]
pub(crate) struct Sentinel {
    /// The names of masters that clients of the cluster have asked about.
    pub(crate) master_names: BTreeSet<String>,
    /// The nodes known to have a port for plain (non-cluster) Redis clients.
    nodes: VecMap<NodeId, MonitoredNode>,
    /// The master at the last announcement.
    announced_master: Option<NodeId>,
    /// When the next announcement is due; set if the view has changed since the last one.
    announce_at: Option<Time>,
    /// How often Sentinel's announcement was delayed for lack of a leader or majority, since a node went up or down.
    postponements: u32,
}

#[derive(Debug)]
struct MonitoredNode {
    /// The node's addresses for standalone Redis clients, saved because the topology may omit them once it is down.
    addresses: String,
    announced_status: NodeStatus,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NodeStatus {
    Unannounced,
    Up,
    Down,
}

/// The changes that the Sentinel announces to its subscribers.
#[derive(Debug)]
pub(crate) struct Announcement {
    pub(crate) master_node: NodeId,
    /// The Sentinel events to publish, such as a node going down, each with that node's addresses.
    pub(crate) sentinel_events: Vec<(SentinelEvent, String)>,
    /// Whether a node has come up, which may not know the master names yet.
    pub(crate) has_node_come_up: bool,
}

/// Returns the node that Sentinel clients are sent to, or `None` if this node cannot determine one.
pub(crate) fn choose_master(cx: &Context) -> Option<NodeId> {
    let view = &cx.topology;
    let can_serve = |&node: &NodeId| {
        live_plain_listener_nodes(view).any(|it| it.0 == node) && cx.takes_clients(node)
    };
    // If no leader is known, name this node as master, because any other may be the one that has just failed.
    let first = view.largest_group_leader().unwrap_or(view.node);
    let mut candidates = [first].into_iter().chain(view.nodes.keys().copied());
    candidates.find(can_serve).filter(|_| cx.has_majority())
}

/// Returns the master's address if this node reports itself as a replica on this listener.
pub(crate) fn master_address_if_replica(
    cx: &Context,
    listener: AcceptingListener,
) -> Option<(&str, u16)> {
    if !listener.redis_mode.proxies() {
        return cx.topology.address(cx.listing.own_master?, listener.index);
    }
    if !cx.is_setting_enabled(REPLICA_ROLE_SETTING) {
        return None;
    }
    let master = choose_master(cx).filter(|&master| master != cx.topology.node)?;
    cx.topology.plain_address(master, cx.listeners.plain_listener_index(listener))
}

impl Sentinel {
    /// Remembers a master's name that a client has asked about. Returns whether the name is new.
    pub(crate) fn remember_master_name(&mut self, name: &str) -> bool {
        self.master_names.len() < MASTER_NAMES_MAX
            && name.len() <= MASTER_NAMES_MAX
            && self.master_names.insert(name.to_owned())
    }

    /// Schedules a Sentinel announcement if the live nodes, the leaders or the shard map differ in the `new` view.
    pub(crate) fn update_topology(&mut self, cx: &Context, new: &TopologyView) {
        let old = &cx.topology;
        let have_nodes_changed = !live_plain_listener_nodes(old).eq(live_plain_listener_nodes(new));
        if !have_nodes_changed && old.leaders == new.leaders && old.map.epoch == new.map.epoch {
            return;
        }
        for (view, announced_status) in [(old, NodeStatus::Up), (new, NodeStatus::Unannounced)] {
            for (node, addresses) in live_plain_listener_nodes(view) {
                let unseen = MonitoredNode { addresses: String::new(), announced_status };
                let known = self.nodes.entry(node).or_insert(unseen);
                addresses.clone_into(&mut known.addresses);
            }
        }
        if self.nodes.is_empty() {
            return;
        }
        self.announced_master = self.announced_master.or_else(|| old.largest_group_leader());
        if have_nodes_changed || self.announce_at.is_none() {
            (self.announce_at, self.postponements) = (Some(cx.now + TOPOLOGY_ANNOUNCE_DELAY), 0);
        }
    }

    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.announce_at
    }

    /// Returns the master and node changes to publish to Sentinel clients, once the cluster topology is stable.
    pub(crate) fn take_announcement(&mut self, cx: &Context) -> Option<Announcement> {
        self.announce_at.take_if(|at| *at <= cx.now)?;
        let view = &cx.topology;
        let is_up = |node| live_plain_listener_nodes(view).any(|it| it.0 == node);
        // All nodes must announce the same master, the largest group's leader. So wait a while if it is not elected yet.
        let leader = view.largest_group_leader();
        if !cx.has_majority() || leader.is_none() && self.postponements < POSTPONEMENTS_MAX {
            (self.announce_at, self.postponements) =
                (Some(cx.now + TOPOLOGY_ANNOUNCE_DELAY), self.postponements.saturating_add(1));
            return None;
        }
        let live_leader = leader.filter(|&it| is_up(it));
        let master_node =
            live_leader.or_else(|| Some(live_plain_listener_nodes(view).next()?.0))?;
        let previous = self.announced_master.replace(master_node);
        let demoted = previous.filter(|_| cx.is_setting_enabled(REPLICA_ROLE_SETTING));
        let mut update =
            Announcement { master_node, sentinel_events: Vec::new(), has_node_come_up: false };
        for (&node, known) in &mut self.nodes {
            let now = if is_up(node) { NodeStatus::Up } else { NodeStatus::Down };
            let before = std::mem::replace(&mut known.announced_status, now);
            update.has_node_come_up |= now == NodeStatus::Up && before != now;
            let events: &[SentinelEvent] = match (before, now) {
                _ if node == master_node => &[],
                (NodeStatus::Down, NodeStatus::Down) => &[],
                (_, NodeStatus::Down) => &[SentinelEvent::Failover, SentinelEvent::Down],
                _ if demoted == Some(node) => &[SentinelEvent::Failover, SentinelEvent::NewReplica],
                (NodeStatus::Down, _) => &[SentinelEvent::Recovered],
                (NodeStatus::Unannounced, _) => &[SentinelEvent::NewReplica],
                (NodeStatus::Up, _) => &[],
            };
            let events = events.iter().map(|&event| (event, known.addresses.clone()));
            update.sentinel_events.extend(events);
        }
        self.nodes.retain(|node, _| view.nodes.contains_key(node));
        Some(update)
    }
}

/// The nodes that are up and have plain listeners, with the addresses of those.
fn live_plain_listener_nodes(view: &TopologyView) -> impl Iterator<Item = (NodeId, &str)> {
    let up = view.nodes.iter().filter(|(_, it)| it.is_up);
    up.filter_map(|(&node, it)| Some((node, it.plain_address.as_deref()?)))
}
