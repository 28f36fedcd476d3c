//! `TIME`, `ROLE`, `LOLWUT`, `MONITOR`, and `MODULE LIST`, which is always empty.

use super::cluster::replica_addresses;
use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::node::REDIS_VERSION;
use crate::node_wide::master_address_if_replica;
use crate::protocol::{Args, Verdict, WriteFields};

pub(super) fn time(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let (seconds, micros) = gateway.cx.unix_time();
    state.reply(|writer| writer.texts([seconds.to_string(), micros.to_string()]))
}

/// `ROLE`. To a non-cluster client each node is a master without replicas, unless `sentinel-replica-role` is on.
pub(super) fn role(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let master = master_address_if_replica(&gateway.cx, state.client.listener);
    let replicas = replica_addresses(&gateway.cx, state.client.listener);
    state.reply(|writer| {
        if let Some((host, port)) = master {
            writer.array(5);
            writer.text("slave");
            writer.text(host);
            writer.integer(port.into());
            writer.text("connected");
            return writer.integer(0);
        }
        writer.array(3);
        writer.text("master");
        writer.integer(0);
        writer.list(replicas, |(host, port), writer| writer.texts([host, &port.to_string(), "0"]));
    })
}

pub(super) fn lolwut(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let text = format!("  \\ | /\n -- * --   Sunstar\n  / | \\\n\nRedis ver. {REDIS_VERSION}\n");
    state.reply(|writer| writer.verbatim(&text))
}

pub(super) fn modules(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| writer.array(0))
}

pub(super) fn monitor(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.monitors.begin_monitor(&mut gateway.cx, state);
    state.reply_ok()
}
