//! `CLUSTER`: the shard map and the group leaders, in the terms of Redis Cluster.
//!
//! `node/listing.rs` assigns the roles. Groups without slots do not count there, so their leaders are replicas. Otherwise a
//! client of a cluster with all slots in one group would know only one node, and could not fail over.

use sunstar_base::{SLOT_COUNT, Slot};
use sunstar_commands::Id;
use sunstar_wire::resp::Writer;

use crate::connection::Connection;
use crate::context::Context;
use crate::gateway::Gateway;
use crate::node::{AcceptingListener, Endpoint, TopologyView};
use crate::protocol::{Args, CLUSTER_DISABLED, Verdict, WriteFields};

/// The error of a node that has just started. Clients would trust a partial slot map, but try another node after an error.
const INCOMPLETE_MAP_ERROR: &str =
    "CLUSTERDOWN It is not known yet where clients reach the masters of all slots";

/// Calls `write` to answer a cluster client. A non-cluster client gets the error that cluster support is disabled.
fn cluster_reply(
    gateway: &Gateway,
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

/// `CLUSTER MYID`, and `CLUSTER MYSHARDID`, which is the ID of the master.
pub(super) fn my_id(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let master = gateway.cx.listing.own_master.filter(|_| state.command().id != Id::CLUSTER_MYID);
    cluster_reply(gateway, state, |view, writer| {
        writer.text(&view.redis_node_id(master.unwrap_or(view.own_endpoint())));
    })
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
            view.endpoints().count(),
            gateway.cx.listing.shards.len(),
            epoch = view.map.epoch,
        );
        writer.verbatim(&text);
    })
}

/// Calls `write` to give a cluster client the slot map, unless this node lacks the address of a master.
fn slot_map_reply(
    gateway: &Gateway,
    state: &mut Connection,
    write: impl FnOnce(&TopologyView, &mut Writer<'_>),
) -> Verdict {
    let Context { topology, listing, .. } = &gateway.cx;
    if !state.mode().proxies() && listing.shards.keys().any(|&it| topology.address(it, 0).is_none())
    {
        return state.fail(INCOMPLETE_MAP_ERROR);
    }
    state.client.listing_version = listing.version;
    cluster_reply(gateway, state, write)
}

pub(super) fn slots(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let (listing, listener) = (&gateway.cx.listing, state.client.listener.index);
    slot_map_reply(gateway, state, |view, writer| {
        let replicas = listing.replicas(view);
        writer.list(view.map.ranges(), |(first, last, group), writer| {
            let master = view.master_of(group).expect("the map has the groups that own slots");
            let mut nodes = replicas.get(&master).cloned().unwrap_or_default();
            // This reply has no field for health, so a client would go on sending reads to a dead replica.
            nodes.retain(|&it| {
                view.is_up(it.node) && listing.shards[&master].may_list(view, group, it)
            });
            writer.array(3 + nodes.len());
            writer.integer(i64::from(first));
            writer.integer(i64::from(last));
            for node in std::iter::once(master).chain(nodes) {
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
    let (listing, listener) = (&gateway.cx.listing, state.client.listener.index);
    slot_map_reply(gateway, state, |view, writer| {
        let replicas = listing.replicas(view);
        writer.list(&listing.shards, |(&master, shard), writer| {
            let bounds = shard.slots.iter().copied().flat_map(<[u16; 2]>::from);
            let mut nodes = replicas.get(&master).cloned().unwrap_or_default();
            nodes.retain(|&it| shard.groups.iter().any(|&group| shard.may_list(view, group, it)));
            writer.map(2);
            writer.field("slots").list(bounds, |slot, writer| writer.integer(slot.into()));
            writer.field("nodes").list(std::iter::once(master).chain(nodes), |node, writer| {
                write_cluster_shards_node(view, node, node == master, listener, writer);
            });
        });
    })
}

fn write_cluster_shards_node(
    view: &TopologyView,
    node: Endpoint,
    leads: bool,
    listener: usize,
    writer: &mut Writer<'_>,
) {
    let (host, port) = view.address(node, listener).expect("filtered");
    writer.map(7);
    writer.text_field("id", view.redis_node_id(node));
    writer.field("port").integer(i64::from(port));
    writer.text_field("ip", host);
    writer.text_field("endpoint", host);
    writer.text_field("role", if leads { "master" } else { "replica" });
    writer.field("replication-offset").integer(0);
    writer.text_field("health", if view.is_up(node.node) { "online" } else { "failed" });
}

pub(super) fn nodes(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let (cx, listener) = (&gateway.cx, state.client.listener.index);
    state.client.listing_version = cx.listing.version;
    cluster_reply(gateway, state, |view, writer| {
        let lines = view.endpoints().map(|node| node_line(cx, node, listener) + "\n");
        writer.verbatim(&lines.collect::<String>());
    })
}

fn node_line(cx: &Context, node: Endpoint, listener: usize) -> String {
    let Context { topology: view, listing, .. } = cx;
    let myself = if node == view.own_endpoint() { "myself," } else { "" };
    let master = listing.master_of_replica(view, node);
    let (role, master) =
        master.map_or_else(|| ("master", "-".to_owned()), |it| ("slave", view.redis_node_id(it)));
    let (fail, link) =
        if view.is_up(node.node) { ("", "connected") } else { (",fail?", "disconnected") };
    let (host, port) = view.address(node, listener).unwrap_or(("", 0));
    let (name, epoch) = (view.redis_node_id(node), view.map.epoch);
    let run = |&(first, last): &(u16, u16)| {
        if first == last { format!(" {first}") } else { format!(" {first}-{last}") }
    };
    let slots: String =
        listing.shards.get(&node).iter().flat_map(|it| &it.slots).map(run).collect();
    format!("{name} {host}:{port}@0 {myself}{role}{fail} {master} 0 0 {epoch} {link}{slots}")
}

/// Returns the addresses of this node's replicas that are up. A non-cluster client is told of none.
pub(super) fn replica_addresses(cx: &Context, listener: AcceptingListener) -> Vec<(&str, u16)> {
    let view = &cx.topology;
    let all = (!listener.redis_mode.proxies()).then(|| cx.listing.replicas(view));
    let own = all.and_then(|mut all| all.remove(&view.own_endpoint())).unwrap_or_default();
    let up = own.into_iter().filter(|&it| view.is_up(it.node));
    up.filter_map(|it| view.address(it, listener.index)).collect()
}

/// `CLUSTER REPLICAS`, and `CLUSTER COUNT-FAILURE-REPORTS`, which is always 0: each node finds out for itself who is up.
pub(super) fn replicas_or_failure_reports(
    gateway: &mut Gateway,
    state: &mut Connection,
    args: Args<'_>,
) -> Verdict {
    let (cx, view, name) = (&gateway.cx, &gateway.cx.topology, args.text(2));
    let listener = state.client.listener.index;
    match view.endpoints().find(|&it| view.redis_node_id(it) == name) {
        _ if state.mode().proxies() => state.fail(CLUSTER_DISABLED),
        None => state.fail(&format!("ERR Unknown node {name}")),
        Some(_) if state.command().id == Id::CLUSTER_COUNT_FAILURE_REPORTS => {
            state.reply(|writer| writer.integer(0))
        }
        Some(master) if cx.listing.shards.contains_key(&master) => {
            let replicas = cx.listing.replicas(view).remove(&master).unwrap_or_default();
            state.reply(|writer| {
                writer.texts(replicas.iter().map(|&it| node_line(cx, it, listener)));
            })
        }
        Some(_) => state.fail("ERR The specified node is not a master"),
    }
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
            writer.text_field("node", view.redis_node_id(node.into()));
            writer.field("create-time").integer(since.cast_signed());
            writer.text_field("events", "rw");
            writer.field("send-buffer-allocated").integer(0);
            writer.field("send-buffer-used").integer(0);
        });
    })
}
