//! `CLIENT LIST`, `INFO`, `KILL` and `UNBLOCK`: the clients of all cores of the node, or of the cluster.
//!
//! A non-cluster client sees the cluster as one Redis server, so it is shown the clients of all nodes, and may name any
//! of them. The brokers of Pub/Sub carry its command to every gateway, which parses it again.

use sunstar_acl::Users;
use sunstar_wire::pubsub::{PubSubReply, Request};

use crate::blocking::unblock_clients;
use crate::connection::{CancelReason, ClientFilter, Connection};
use crate::context::{CoreQuery, CoreReply};
use crate::gateway::Gateway;
use crate::protocol::{Args, Handled, Verdict};
use crate::pubsub::ReplyFormat;

pub(super) fn info(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let text = state.client_list_line(gateway.cx.now);
    state.reply(|writer| writer.verbatim(&text))
}

/// `CLIENT LIST`, `KILL` and `UNBLOCK`. `UNBLOCK` does not release a client that `CLIENT PAUSE` holds back.
pub(super) fn run_client_query(
    gateway: &mut Gateway,
    state: &mut Connection,
    args: Args<'_>,
) -> Handled {
    let query = parse_query(args, state.client.id, gateway.acl.acl().users())?;
    let (format, is_global) = match &query {
        CoreQuery::ListClients(_) => (ReplyFormat::ClientList, true),
        // A `KILL` that names no particular client stays on this node, which the operator may mean to drain.
        CoreQuery::Kill(filter) if args.len() == 3 => {
            (ReplyFormat::ClientKillByAddress, filter.has_id_or_address())
        }
        CoreQuery::Kill(filter) => (ReplyFormat::Count, filter.has_id_or_address()),
        _ => (ReplyFormat::Count, true),
    };
    if is_global && state.mode().proxies() && gateway.cx.topology.map.nodes.len() > 1 {
        let batch = Request::Command(state.client.id, &args.to_request()).into();
        return Ok(gateway.pubsub.query_gateways(&mut gateway.cx, state, batch, format));
    }
    Ok(gateway.query_all_cores(state, query, move |_, parts, writer| {
        let mut sum = PubSubReply::default();
        for part in parts {
            if let CoreReply::MatchedClients(answer) = part {
                sum.merge(answer);
            }
        }
        format.write(&[sum], writer);
    }))
}

fn parse_query(args: Args<'_>, me: u64, users: &Users) -> Result<CoreQuery, String> {
    if args.is_word(1, "list") {
        return ClientFilter::parse(args, me, users).map(CoreQuery::ListClients);
    }
    if args.is_word(1, "kill") && args.len() == 3 {
        return Ok(CoreQuery::Kill(ClientFilter::from_address(&args.text(2))));
    }
    if args.is_word(1, "kill") {
        return ClientFilter::parse(args, me, users).map(CoreQuery::Kill);
    }
    args.check_max_args(4)?;
    if args.len() == 4 && !args.is_word(3, "timeout") && !args.is_word(3, "error") {
        return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".to_owned());
    }
    let cancel = if args.is_word(3, "error") { CancelReason::Error } else { CancelReason::Timeout };
    Ok(CoreQuery::Unblock(args.integer(2)?.cast_unsigned(), cancel))
}

/// Runs a forwarded `CLIENT LIST`, `KILL` or `UNBLOCK` on this core. `me` is the ID of the calling client, whose own
/// node has already checked its permissions.
pub(super) fn serve_client_query(gateway: &mut Gateway, me: u64, args: Args<'_>) -> PubSubReply {
    let query = parse_query(args, me, gateway.acl.acl().users()).ok();
    query.map_or_else(PubSubReply::default, |it| handle_client_request(gateway, &it))
}

/// Lists, kills or unblocks this core's clients. A killed client is first sent its pending replies.
pub(crate) fn handle_client_request(gateway: &mut Gateway, query: &CoreQuery) -> PubSubReply {
    let (now, cx, mut answer) = (gateway.cx.now, &mut gateway.cx, PubSubReply::default());
    let mut count = 0;
    match query {
        CoreQuery::ListClients(filter) => {
            let selected = cx.connections.iter().filter(|it| filter.matches(it, now));
            let lines = selected.map(|it| (it.client.id.to_be_bytes(), it.client_list_line(now)));
            answer.names = lines.map(|(id, line)| [&id[..], line.as_bytes()].concat()).collect();
        }
        CoreQuery::Kill(filter) => {
            let selected = cx.connections.iter().filter(|it| filter.matches(it, now));
            for client in selected.map(|it| it.id).collect::<Vec<_>>() {
                gateway.pop_delivery.close_client(cx, client);
                count += 1;
            }
        }
        CoreQuery::Unblock(id, cancel) => count = unblock_clients(cx, Some(*id), *cancel),
        _ => {}
    }
    PubSubReply { subscribers: count.try_into().unwrap_or(u32::MAX), ..answer }
}
