//! `SENTINEL`. Any name of a master means this cluster.

use sunstar_base::NodeId;
use sunstar_wire::resp::Writer;

use super::config_table::{names, value_of};
use crate::connection::Connection;
use crate::context::Context;
use crate::gateway::Gateway;
use crate::node::{Listener, host_and_port};
use crate::node_wide::{MASTER_NAMES, SWITCH, master_of};
use crate::protocol::{Args, NO_MAJORITY, Verdict};

const NO_PLAIN: &str =
    "ERR Sentinel needs a listener that serves every key: start the nodes with --resp-plain-addr";

type Fields = Vec<(&'static str, String)>;

/// The node to name, with its address for this listener's clients.
fn master_for(cx: &Context, listener: Listener) -> Option<(NodeId, (&str, u16))> {
    let node = master_of(cx)?;
    Some((node, cx.view.plain_address(node, cx.listeners.plain_position(listener))?))
}

/// Notes the names that a client asks about, and has `write` answer.
fn answer(
    gateway: &mut Gateway,
    state: &mut Connection,
    names: &[&str],
    write: impl FnOnce(&Context, Listener, &mut Writer<'_>),
) -> Verdict {
    let (cx, listener) = (&mut gateway.cx, state.client.listener);
    if !cx.listeners.has_plain() && cx.view.nodes.values().all(|it| it.plain_address.is_none()) {
        return state.fail(NO_PLAIN);
    }
    for name in names {
        gateway.sentinel.asked(cx, name);
    }
    cx.review_service(gateway.access.freshness());
    state.reply(|writer| write(cx, listener, writer))
}

/// With a null, clients ask the next Sentinel.
pub(super) fn address(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    answer(gateway, state, &[&args.text(2)], |cx, listener, writer| {
        let Some((_, (host, port))) = master_for(cx, listener) else { return writer.null_array() };
        writer.array(2);
        writer.text(host);
        writer.text(&port.to_string());
    })
}

/// node-redis asks the next Sentinel only after an error. Told of a master that is down, it asks this one again.
pub(super) fn master(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let name = args.text(2);
    answer(gateway, state, &[&name], |cx, listener, writer| {
        if cx.has_majority() {
            write_master(cx, listener, &name, writer);
        } else {
            writer.error(NO_MAJORITY);
        }
    })
}

pub(super) fn masters(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let (_, setting) = names().find(|it| it.0 == MASTER_NAMES).expect("it is in the table");
    let all = value_of(gateway, state.client.listener, setting);
    let all: Vec<_> = all.split(' ').collect();
    answer(gateway, state, &all, |cx, listener, writer| {
        writer.array(all.len());
        for name in &all {
            write_master(cx, listener, name, writer);
        }
    })
}

/// To clients every node is a master, and they would refuse it as a replica.
pub(super) fn replicas(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    answer(gateway, state, &[], |_, _, writer| writer.array(0))
}

pub(super) fn sentinels(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    answer(gateway, state, &[], |cx, listener, writer| {
        let others: Vec<_> = other_sentinels(cx, listener).collect();
        writer.array(others.len());
        for (node, address) in others {
            let flags = if cx.view.nodes[&node].is_up {
                "sentinel"
            } else {
                "s_down,sentinel,disconnected"
            };
            write_fields(&instance(cx, (&cx.view.name(node), node), address, flags), writer);
        }
    })
}

pub(super) fn quorum(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    answer(gateway, state, &[], |cx, _, writer| {
        let usable = cx.view.nodes.values().filter(|node| node.is_up).count();
        if cx.has_majority() {
            writer.simple(&format!(
                "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
            ));
        } else {
            writer.error(&format!(
                "NOQUORUM {usable} usable Sentinels. This node reaches no majority"
            ));
        }
    })
}

pub(super) fn my_id(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let view = &gateway.cx.view;
    state.reply(|writer| writer.text(&view.name(view.node)))
}

/// Tells subscribers of the nodes that were lost.
pub(crate) fn announce_switches(gateway: &mut Gateway) {
    while let Some((lost, master)) = gateway.sentinel.next_switch(&gateway.cx) {
        for name in &gateway.sentinel.names {
            gateway.pubsub.announce(&mut gateway.cx, SWITCH, |cx, listener| {
                let position = cx.listeners.plain_position(listener);
                let (old_host, old_port) = host_and_port(&lost, position).unwrap_or_default();
                let (host, port) = cx.view.plain_address(master, position).unwrap_or_default();
                format!("{name} {old_host} {old_port} {host} {port}")
            });
        }
    }
}

fn other_sentinels(
    cx: &Context,
    listener: Listener,
) -> impl Iterator<Item = (NodeId, (&str, u16))> {
    let (view, position) = (&cx.view, cx.listeners.plain_position(listener));
    let others = view.nodes.keys().filter(|&&node| node != view.node);
    others.filter_map(move |&node| Some((node, view.plain_address(node, position)?)))
}

/// A node that cannot tell who serves describes itself, as down.
fn write_master(cx: &Context, listener: Listener, name: &str, writer: &mut Writer<'_>) {
    let (own, named) = (cx.view.node, master_for(cx, listener));
    let (node, address) =
        named.unwrap_or_else(|| (own, cx.view.plain_address(own, 0).unwrap_or_default()));
    let flags = if named.is_some() { "master" } else { "s_down,o_down,master" };
    let mut fields = instance(cx, (name, node), address, flags);
    fields.extend([
        ("role-reported", "master".to_owned()),
        ("config-epoch", cx.view.map.epoch.to_string()),
        ("num-slaves", "0".to_owned()),
        ("num-other-sentinels", other_sentinels(cx, listener).count().to_string()),
        ("quorum", (cx.view.map.nodes.len() / 2 + 1).to_string()),
        ("parallel-syncs", "1".to_owned()),
    ]);
    write_fields(&fields, writer);
}

fn instance(
    cx: &Context,
    (name, node): (&str, NodeId),
    (host, port): (&str, u16),
    flags: &str,
) -> Fields {
    vec![
        ("name", name.to_owned()),
        ("ip", host.to_owned()),
        ("port", port.to_string()),
        ("runid", cx.view.name(node)),
        ("flags", flags.to_owned()),
    ]
}

fn write_fields(fields: &Fields, writer: &mut Writer<'_>) {
    writer.map(fields.len());
    for (name, value) in fields {
        writer.text(name);
        writer.text(value);
    }
}
