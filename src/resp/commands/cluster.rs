//! `CLUSTER`: the shard map and the group leaders, in the terms of Redis Cluster.
//!
//! A node is the master of the slots whose groups it leads. In Redis a node is either a master or a replica. Some
//! libraries treat a node that is listed as both as a replica, and skip it when they query all masters (`SCAN`,
//! `FLUSHALL`). So a node that leads any slot is never listed as a replica, and replies that give a role without slots
//! call every node a master.
//!
//! Groups without slots do not count, so their leaders are listed as replicas of the other groups. Otherwise a client
//! of a cluster with all slots in one group would know only one node, and could not fail over.

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, NodeId, SLOT_COUNT, Slot};
use sunstar_commands::Id;
use sunstar_wire::resp::Writer;

use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::node::TopologyView;
use crate::protocol::{Args, CLUSTER_DISABLED, Verdict, WriteFields};

/// The error of a node that has just started. Clients would trust a partial slot map, but try another node after an error.
const INCOMPLETE_MAP_ERROR: &str =
    "CLUSTERDOWN It is not known yet where clients reach the masters of all slots";

/// Calls `write` to answer a cluster client. A non-cluster client gets the error that cluster support is disabled.
fn cluster_reply(
    gateway: &mut Gateway,
    state: &mut Connection,
    write: impl FnOnce(&TopologyView, &mut Writer<'_>),
) -> Verdict {
    if state.mode().proxies() {
        return state.fail(CLUSTER_DISABLED);
    }
    state.reply(|writer| write(&gateway.cx.topology, writer))
}

/// `ASKING` does nothing, because a migrating slot is never served by two nodes at once.
pub(super) fn asking(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    cluster_reply(gateway, state, |_, writer| writer.ok())
}

pub(super) fn read_only(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.client_modes.read_only = !state.mode().proxies();
    cluster_reply(gateway, state, |_, writer| writer.ok())
}

pub(super) fn read_write(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.client_modes.read_only = false;
    cluster_reply(gateway, state, |_, writer| writer.ok())
}

pub(super) fn my_id(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    cluster_reply(gateway, state, |view, writer| writer.text(&view.redis_node_id(view.node)))
}

/// `CLUSTER KEYSLOT` also works on a plain listener, because operators move and repair data by slot.
pub(super) fn key_slot(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let slot = Slot::of_key(args.at(2)).number();
    state.reply(|writer| writer.integer(i64::from(slot)))
}

pub(super) fn info(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    cluster_reply(gateway, state, |view, writer| {
        let served = view.map.ranges().into_iter().filter(|&(_, _, g)| view.leader(g).is_some());
        let served: u32 = served.map(|(first, last, _)| u32::from(last - first) + 1).sum();
        let is_ok = served == u32::from(SLOT_COUNT);
        let text = format!(
            "cluster_state:{}\r\ncluster_slots_assigned:{SLOT_COUNT}\r\ncluster_slots_ok:{served}\r\n\
             cluster_slots_pfail:0\r\ncluster_slots_fail:{}\r\ncluster_known_nodes:{}\r\n\
             cluster_size:{}\r\ncluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\n\
             cluster_stats_messages_sent:0\r\ncluster_stats_messages_received:0\r\n\
             total_cluster_links_buffer_limit_exceeded:0\r\n",
            if is_ok { "ok" } else { "fail" },
            u32::from(SLOT_COUNT) - served,
            view.map.nodes.len(),
            view.slots_by_node().len(),
            epoch = view.map.epoch,
        );
        writer.verbatim(&text);
    })
}

/// Inclusive slot ranges, in ascending order.
type SlotRanges = Vec<(u16, u16)>;

/// The groups that own slots, and their masters, collected in one pass over the shard map.
#[derive(Default)]
struct Shards {
    slot_ranges: VecMap<GroupId, SlotRanges>,
    /// The number of slot-owning groups of which each node is the master; nodes with none are absent.
    group_count_by_master: VecMap<NodeId, usize>,
}

impl TopologyView {
    /// Returns the slot ranges of each node that serves any, with adjacent ranges merged.
    fn slots_by_node(&self) -> VecMap<NodeId, SlotRanges> {
        let mut nodes = VecMap::<_, SlotRanges>::new();
        for (first, last, group) in self.map.ranges() {
            let Some(node) = self.master_of(group) else { continue };
            let runs = nodes.entry(node).or_default();
            match runs.last_mut() {
                Some((_, end)) if *end + 1 == first => *end = last,
                _ => runs.push((first, last)),
            }
        }
        nodes
    }

    /// Whether this node knows the address at which each slot is served.
    fn knows_all_masters(&self) -> bool {
        let address = |group| self.address(self.master_of(group)?, 0);
        self.map.ranges().into_iter().all(|(_, _, group)| address(group).is_some())
    }

    fn shards(&self) -> Shards {
        let mut shards = Shards::default();
        for (first, last, group) in self.map.ranges() {
            shards.slot_ranges.entry(group).or_default().push((first, last));
        }
        for node in shards.slot_ranges.keys().filter_map(|&group| self.master_of(group)) {
            *shards.group_count_by_master.entry(node).or_default() += 1;
        }
        shards
    }

    /// Returns a group's master, then its members that are master of no shard. Nodes without a Redis address are skipped.
    fn advertised_members(&self, group: GroupId, shards: &Shards) -> Vec<NodeId> {
        let primary = self.master_of(group);
        let info = self.map.group(group);
        let members = self.members(group);
        let is_master = |node| shards.group_count_by_master.contains_key(&node);
        // If the master also leads another group, hide the preferred leader from the replicas. When it takes over,
        // redis-py would take a `MOVED` to a replica for a failover, and stop using the old master for both groups.
        let keeps_another = primary.is_some_and(|node| shards.group_count_by_master[&node] > 1);
        let successor = info.filter(|_| keeps_another).map(|group| group.preferred_leader);
        let others =
            members.iter().copied().filter(|&node| !is_master(node) && Some(node) != successor);
        let known = |node: &NodeId| self.address(*node, 0).is_some();
        primary.into_iter().chain(others).filter(known).collect()
    }
}

pub(super) fn slots(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    if !state.mode().proxies() && !gateway.cx.topology.knows_all_masters() {
        return state.fail(INCOMPLETE_MAP_ERROR);
    }
    let listener = state.client.listener.index;
    cluster_reply(gateway, state, |view, writer| {
        let shards = view.shards();
        writer.list(view.map.ranges(), |(first, last, group), writer| {
            let nodes = view.advertised_members(group, &shards);
            writer.array(2 + nodes.len());
            writer.integer(i64::from(first));
            writer.integer(i64::from(last));
            for node in nodes {
                let (host, port) = view.address(node, listener).expect("filtered");
                writer.array(4);
                writer.text(host);
                writer.integer(i64::from(port));
                writer.text(&view.redis_node_id(node));
                writer.array(0);
            }
        });
    })
}

pub(super) fn shards(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    if !state.mode().proxies() && !gateway.cx.topology.knows_all_masters() {
        return state.fail(INCOMPLETE_MAP_ERROR);
    }
    let listener = state.client.listener.index;
    cluster_reply(gateway, state, |view, writer| {
        let shards = view.shards();
        writer.list(&shards.slot_ranges, |(&group, runs), writer| {
            let bounds = runs.iter().copied().flat_map(<[u16; 2]>::from);
            writer.map(2);
            writer.field("slots").list(bounds, |slot, writer| writer.integer(slot.into()));
            writer.field("nodes").list(view.advertised_members(group, &shards), |node, writer| {
                write_cluster_shards_node(view, group, node, listener, writer);
            });
        });
    })
}

fn write_cluster_shards_node(
    view: &TopologyView,
    group: GroupId,
    node: NodeId,
    listener: usize,
    writer: &mut Writer<'_>,
) {
    let (host, port) = view.address(node, listener).expect("filtered");
    let leads = view.master_of(group) == Some(node);
    writer.map(7);
    writer.text_field("id", view.redis_node_id(node));
    writer.field("port").integer(i64::from(port));
    writer.text_field("ip", host);
    writer.text_field("endpoint", host);
    writer.text_field("role", if leads { "master" } else { "replica" });
    writer.field("replication-offset").integer(0);
    writer.text_field("health", if view.is_up(node) { "online" } else { "failed" });
}

pub(super) fn nodes(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let listener = state.client.listener.index;
    cluster_reply(gateway, state, |view, writer| {
        let mut slots = view.slots_by_node();
        let line = |id| node_line(view, id, slots.remove(&id).unwrap_or_default(), listener);
        let lines = view.map.nodes.iter().map(|node| node.id).map(line);
        writer.verbatim(&lines.collect::<String>());
    })
}

fn node_line(view: &TopologyView, node: NodeId, runs: SlotRanges, listener: usize) -> String {
    let myself = if node == view.node { "myself," } else { "" };
    let (flags, link) =
        if view.is_up(node) { ("master", "connected") } else { ("master,fail?", "disconnected") };
    let (host, port) = view.address(node, listener).unwrap_or(("", 0));
    let (name, epoch) = (view.redis_node_id(node), view.map.epoch);
    let run = |(first, last)| {
        if first == last { format!(" {first}") } else { format!(" {first}-{last}") }
    };
    let slots: String = runs.into_iter().map(run).collect();
    format!("{name} {host}:{port}@0 {myself}{flags} - 0 0 {epoch} {link}{slots}\n")
}

/// `CLUSTER REPLICAS` lists none, because every node is presented as a master. `CLUSTER COUNT-FAILURE-REPORTS` is always
/// 0, because each node finds out for itself who is up.
pub(super) fn replicas_or_failure_reports(
    gateway: &mut Gateway,
    state: &mut Connection,
    args: Args<'_>,
) -> Verdict {
    let (view, name) = (&gateway.cx.topology, args.text(2));
    if !state.mode().proxies()
        && view.map.nodes.iter().all(|node| view.redis_node_id(node.id) != name)
    {
        return state.fail(&format!("ERR Unknown node {name}"));
    }
    if state.command().id == Id::CLUSTER_COUNT_FAILURE_REPORTS {
        return cluster_reply(gateway, state, |_, writer| writer.integer(0));
    }
    cluster_reply(gateway, state, |_, writer| writer.array(0))
}

/// `CLUSTER LINKS` lists the failure detector's connections to the nodes that are up, with empty buffers.
pub(super) fn links(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let wall_offset = gateway.cx.settings.wall_clock_offset_us;
    cluster_reply(gateway, state, |view, writer| {
        let up = view.nodes.iter().filter(|&(&node, known)| known.is_up && node != view.node);
        writer.list(up, |(&node, known), writer| {
            let since = (wall_offset + known.up_changed_at.0) / 1_000;
            writer.map(6);
            writer.text_field("direction", "to");
            writer.text_field("node", view.redis_node_id(node));
            writer.field("create-time").integer(since.cast_signed());
            writer.text_field("events", "rw");
            writer.field("send-buffer-allocated").integer(0);
            writer.field("send-buffer-used").integer(0);
        });
    })
}
