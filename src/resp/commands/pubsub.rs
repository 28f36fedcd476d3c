//! `PUBLISH`, `PUBSUB`, and the three kinds of `SUBSCRIBE` and `UNSUBSCRIBE`.

use sunstar_base::limits::VALUE_MAX;
use sunstar_commands::Id;
use sunstar_wire::pubsub::{Kind, Recipients, Request};

use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::protocol::{Args, Handled, Verdict};
use crate::pubsub::{ReplyFormat, UNSUBSCRIBE_NAMES, route_shard_channels};

pub(super) fn publish(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    // Hold the message behind commands in flight, because subscribers must see the publisher's earlier writes.
    let is_held = !state.all_answered() && !state.runs_exclusive_command();
    if is_held && !gateway.pubsub.may_defer_publish(state, args.encoded_size()) {
        return Ok(Verdict::Wait);
    }
    let (kind, recipients) = if state.command().id == Id::PUBLISH {
        (Kind::Channel, Recipients::Cluster)
    } else {
        (Kind::Shard, route_shard_channels(&mut gateway.cx, state, args.iter_from(1).take(1))?)
    };
    // Check for backpressure before copying the message, which may be long.
    if gateway.pubsub.is_broker_backlog_full(args.at(2).len() > VALUE_MAX) {
        return Ok(gateway.cx.postpone_current_command(state));
    }
    let batch = Request::Publish(kind, args.at(1), args.at(2)).into();
    if is_held {
        return Ok(state.defer_publish(recipients, batch, gateway.cx.now));
    }
    Ok(gateway.pubsub.submit_command(&mut gateway.cx, state, recipients, batch, ReplyFormat::Count))
}

/// The subcommands of `PUBSUB`.
pub(super) fn pubsub_query(
    gateway: &mut Gateway,
    state: &mut Connection,
    args: Args<'_>,
) -> Handled {
    use Request::{CountSubscribers, ListChannels};
    let kind = subscription_kind(state);
    let (batch, format) = match state.command().id {
        Id::PUBSUB_NUMPAT => (ListChannels(Kind::Pattern, b"*").into(), ReplyFormat::NameCount),
        Id::PUBSUB_NUMSUB | Id::PUBSUB_SHARDNUMSUB => (
            args.iter_from(2).map(|channel| CountSubscribers(kind, channel)).collect(),
            ReplyFormat::SubscriberCounts(args.iter_from(2).map(Vec::from).collect()),
        ),
        _ => {
            args.check_max_args(3)?;
            (ListChannels(kind, args.get(2).unwrap_or(b"*")).into(), ReplyFormat::Names)
        }
    };
    if !state.mode().proxies() && gateway.cx.topology.has_core_ports() {
        // Clients add up the subscribers of all that they take for nodes.
        let answers = gateway.pubsub.query_own_gateway(&mut gateway.cx, &batch);
        return Ok(state.reply(|writer| format.write(&answers, writer)));
    }
    Ok(gateway.pubsub.query_gateways(&mut gateway.cx, state, batch, format))
}

pub(super) fn subscribe(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let kind = subscription_kind(state);
    if kind == Kind::Shard {
        if state.multi.is_in_exec {
            return Err("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client".into());
        }
        route_shard_channels(&mut gateway.cx, state, args.iter_from(1))?;
    }
    Ok(gateway.pubsub.subscribe(&mut gateway.cx, state, kind, args.iter_from(1)))
}

pub(super) fn unsubscribe(
    gateway: &mut Gateway,
    state: &mut Connection,
    args: Args<'_>,
) -> Verdict {
    let kind = subscription_kind(state);
    let requested: Vec<_> = args.iter_from(1).map(Vec::from).collect();
    let names = if requested.is_empty() { state.subscribed_names(kind) } else { requested };
    if names.is_empty() {
        state.write_ack(UNSUBSCRIBE_NAMES, kind, None);
    }
    for name in names {
        gateway.pubsub.remove_subscription(state, kind, &name);
        state.write_ack(UNSUBSCRIBE_NAMES, kind, Some(&name));
    }
    gateway.pubsub.audience.share_changes(&mut gateway.cx);
    Verdict::Done
}

fn subscription_kind(state: &Connection) -> Kind {
    match state.command().id {
        Id::PSUBSCRIBE | Id::PUNSUBSCRIBE => Kind::Pattern,
        Id::SSUBSCRIBE | Id::SUNSUBSCRIBE | Id::PUBSUB_SHARDCHANNELS | Id::PUBSUB_SHARDNUMSUB => {
            Kind::Shard
        }
        _ => Kind::Channel,
    }
}
