//! `SENTINEL`. Every master name refers to this cluster.
//!
//! `INFO` says `redis_mode:sentinel` on a connection that has sent `SENTINEL`, and nothing else but `AUTH`, `HELLO`, `PING`,
//! `INFO`, `ROLE` and subscriptions. One .NET library requires that; its data connections send `CLIENT` or `CONFIG`.

use std::collections::BTreeSet;

use sunstar_base::{NodeId, majority_size};
use sunstar_wire::resp::Writer;

use super::cluster_queries::broadcast_master_names;
use crate::connection::Connection;
use crate::context::Context;
use crate::gateway::Gateway;
use crate::node::{AcceptingListener, MASTER_NAMES_SETTING, SentinelEvent, host_and_port};
use crate::node_wide::choose_master;
use crate::protocol::{Args, Verdict, WriteFields};
use crate::pubsub::announce_to_subscribers;

const NO_PLAIN_LISTENER: &str =
    "ERR Sentinel needs a listener that serves every key: start the nodes with --resp-plain-addr";

/// The master name that is used unless the operator configures others.
pub(super) const DEFAULT_MASTER_NAME: &str = "mymaster";

/// The node to name as the master, with its address for this listener's clients.
fn master_and_address(cx: &Context, listener: AcceptingListener) -> Option<(NodeId, (&str, u16))> {
    let node = choose_master(cx)?;
    let position = cx.listeners.plain_listener_index(listener);
    Some((node, cx.topology.plain_address(node, position)?))
}

/// Records the master names that a client asks about, and calls `write` to reply.
fn sentinel_reply(
    gateway: &mut Gateway,
    state: &mut Connection,
    names: &[&str],
    write: impl FnOnce(&Context, AcceptingListener, &mut Writer<'_>),
) -> Verdict {
    let (cx, listener) = (&mut gateway.cx, state.client.listener);
    if !cx.listeners.has_plain_listener()
        && cx.topology.nodes.values().all(|it| it.plain_address.is_none())
    {
        return state.fail(NO_PLAIN_LISTENER);
    }
    cx.update_availability(gateway.acl.users_freshness());
    // Unauthenticated clients must not fill the limited set of remembered master names.
    let may_add =
        |name| state.auth.login.is_some() || configured_master_names(cx).any(|it| it == name);
    let new =
        names.iter().filter(|&&name| may_add(name) && gateway.sentinel.remember_master_name(name));
    let new: Vec<String> = new.map(|&name| name.to_owned()).collect();
    broadcast_master_names(gateway, &new);
    state.reply(|writer| write(&gateway.cx, listener, writer))
}

fn configured_master_names(cx: &Context) -> impl Iterator<Item = &str> {
    cx.cluster_settings.get(MASTER_NAMES_SETTING).unwrap_or(DEFAULT_MASTER_NAME).split(' ')
}

/// `SENTINEL GET-MASTER-ADDR-BY-NAME`. Without a master the reply is null, and clients ask the next Sentinel.
pub(super) fn master_addr(
    gateway: &mut Gateway,
    state: &mut Connection,
    args: Args<'_>,
) -> Verdict {
    sentinel_reply(gateway, state, &[&args.text(2)], |cx, listener, writer| {
        let Some((_, (host, port))) = master_and_address(cx, listener) else {
            return writer.null_array();
        };
        writer.texts([host, &port.to_string()]);
    })
}

/// `SENTINEL MASTER` fails without a majority, because node-redis asks the next Sentinel only after an error.
pub(super) fn sentinel_master(
    gateway: &mut Gateway,
    state: &mut Connection,
    args: Args<'_>,
) -> Verdict {
    let name = args.text(2);
    sentinel_reply(gateway, state, &[&name], |cx, listener, writer| {
        if cx.has_majority() {
            write_master(cx, listener, &name, writer);
        } else {
            writer.error(cx.no_majority_error());
        }
    })
}

pub(super) fn masters(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let all: Vec<String> = configured_master_names(&gateway.cx).map(str::to_owned).collect();
    let all: Vec<&str> = all.iter().map(String::as_str).collect();
    sentinel_reply(gateway, state, &all, |cx, listener, writer| {
        writer.list(&all, |name, writer| write_master(cx, listener, name, writer));
    })
}

/// `SENTINEL REPLICAS`: every node but the master. Without a master it lists none, so clients ask the next Sentinel.
pub(super) fn replicas(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    sentinel_reply(gateway, state, &[&args.text(2)], |cx, listener, writer| {
        let Some((master, (master_host, master_port))) = master_and_address(cx, listener) else {
            return writer.array(0);
        };
        writer.list(other_nodes(cx, listener, master), |(node, address @ (host, port)), writer| {
            let is_up = cx.takes_clients(node);
            let flags = if is_up { "slave" } else { "s_down,slave,disconnected" };
            let more = [
                ("role-reported", "slave"),
                ("master-link-down-time", "0"),
                ("master-link-status", if is_up { "ok" } else { "err" }),
                ("master-host", master_host),
                ("master-port", &master_port.to_string()),
                ("slave-priority", "100"),
                ("slave-repl-offset", "0"),
                ("replica-announced", "1"),
            ];
            write_instance(cx, &format!("{host}:{port}"), node, address, flags, &more, writer);
        });
    })
}

pub(super) fn sentinels(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    sentinel_reply(gateway, state, &[], |cx, listener, writer| {
        writer.list(other_nodes(cx, listener, cx.topology.node), |(node, address), writer| {
            let is_up = cx.topology.nodes[&node].is_up;
            let flags = if is_up { "sentinel" } else { "s_down,sentinel,disconnected" };
            write_instance(
                cx,
                &cx.topology.redis_node_id(node.into()),
                node,
                address,
                flags,
                &[],
                writer,
            );
        });
    })
}

pub(super) fn check_quorum(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    sentinel_reply(gateway, state, &[], |cx, _, writer| {
        let usable = cx.topology.nodes.values().filter(|node| node.is_up).count();
        let usable = format!("{usable} usable Sentinels");
        if cx.has_majority() {
            writer
                .simple(&format!("OK {usable}. Quorum and failover authorization can be reached"));
        } else {
            writer.error(&format!("NOQUORUM {usable}. This node reaches no majority"));
        }
    })
}

pub(super) fn my_id(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let view = &gateway.cx.topology;
    state.reply(|writer| writer.text(&view.redis_node_id(view.node.into())))
}

/// Notifies subscribers of nodes that went up or down, under every master name that they may be using.
pub(crate) fn announce_node_changes(gateway: &mut Gateway) {
    let Some(update) = gateway.sentinel.take_announcement(&gateway.cx) else { return };
    let master_names: Vec<String> = gateway.sentinel.master_names.iter().cloned().collect();
    let names: BTreeSet<String> = configured_master_names(&gateway.cx)
        .map(str::to_owned)
        .chain(master_names.iter().cloned())
        .collect();
    let has_names = !master_names.is_empty();
    for (event, addresses) in &update.sentinel_events {
        announce_to_subscribers(&mut gateway.cx, event.channel(), has_names, |cx, listener| {
            let position = cx.listeners.plain_listener_index(listener);
            let (host, port) = host_and_port(addresses, position).unwrap_or_default();
            let master =
                cx.topology.plain_address(update.master_node, position).unwrap_or_default();
            let master = format!("{} {}", master.0, master.1);
            let message = |name| match event {
                SentinelEvent::Failover => format!("{name} {host} {port} {master}"),
                _ => format!("slave {host}:{port} {host} {port} @ {name} {master}"),
            };
            names.iter().map(message).collect()
        });
    }
    if update.has_node_come_up && gateway.cx.settings.core == 0 {
        broadcast_master_names(gateway, &master_names);
    }
}

/// Returns the nodes, other than `except`, that serve non-cluster clients, with the addresses that match `listener`.
fn other_nodes(
    cx: &Context,
    listener: AcceptingListener,
    except: NodeId,
) -> impl Iterator<Item = (NodeId, (&str, u16))> {
    let (view, position) = (&cx.topology, cx.listeners.plain_listener_index(listener));
    let others = view.nodes.keys().filter(move |&&node| node != except);
    others.filter_map(move |&node| Some((node, view.plain_address(node, position)?)))
}

/// Describes the master. If no master is known, this node describes itself, as down.
fn write_master(cx: &Context, listener: AcceptingListener, name: &str, writer: &mut Writer<'_>) {
    let (own, named) = (cx.topology.node, master_and_address(cx, listener));
    let (node, address) =
        named.unwrap_or_else(|| (own, cx.topology.plain_address(own, 0).unwrap_or_default()));
    let flags = if named.is_some() { "master" } else { "s_down,o_down,master" };
    let more = [
        ("role-reported", "master"),
        ("config-epoch", &cx.topology.map.epoch.to_string()),
        ("num-slaves", &named.map_or(0, |_| other_nodes(cx, listener, node).count()).to_string()),
        ("num-other-sentinels", &other_nodes(cx, listener, own).count().to_string()),
        ("quorum", &majority_size(cx.topology.map.nodes.len()).to_string()),
        ("parallel-syncs", "1"),
    ];
    write_instance(cx, name, node, address, flags, &more, writer);
}

/// Writes the fields that masters, replicas and Sentinels have in common, and then `more`.
fn write_instance(
    cx: &Context,
    name: &str,
    node: NodeId,
    (host, port): (&str, u16),
    flags: &str,
    more: &[(&str, &str)],
    writer: &mut Writer<'_>,
) {
    let (port, id) = (port.to_string(), cx.topology.redis_node_id(node.into()));
    let common = [("name", name), ("ip", host), ("port", &port), ("runid", &id), ("flags", flags)];
    writer.map(common.len() + more.len());
    common.iter().chain(more).for_each(|(name, value)| writer.text_field(name, value));
}
