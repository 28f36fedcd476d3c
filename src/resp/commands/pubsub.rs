//! `PUBLISH`, `PUBSUB`, and the three kinds of `SUBSCRIBE` and `UNSUBSCRIBE`.

use sunstar_commands::Id;
use sunstar_wire::pubsub::{Audience, Kind, Request};

use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::protocol::{Args, Verdict, too_many};
use crate::pubsub::{Format, SUBSCRIBE, UNSUBSCRIBE, route_shard_channels};

pub(super) fn publish(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    // A subscriber must find what the publisher wrote before.
    let is_held = !state.is_settled() && !state.is_exclusive();
    if is_held && !gateway.pubsub.may_hold(state, args.size()) {
        return Verdict::Wait;
    }
    let (kind, audience) = if state.called().id == Id::PUBLISH {
        (Kind::Channel, Audience::Cluster)
    } else {
        match route_shard_channels(&mut gateway.cx, state, args.from(1).take(1)) {
            Ok(audience) => (Kind::Shard, audience),
            Err(verdict) => return verdict,
        }
    };
    // Check this before the message is copied, which may be long.
    if gateway.pubsub.is_crowded() {
        return gateway.cx.postpone(state);
    }
    let request = Request::Publish(kind, args.at(1), args.at(2));
    if is_held {
        return state.hold_message(audience, request.into(), gateway.cx.now);
    }
    gateway.pubsub.submit_command(
        &mut gateway.cx,
        state,
        audience,
        request.into(),
        Format::Receivers,
    )
}

pub(super) fn channels(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if args.len() > 3 {
        return state.fail(&too_many(args));
    }
    let kind = kind_of(state);
    gateway.pubsub.query(
        &mut gateway.cx,
        state,
        Request::List(kind, args.get(2).unwrap_or(b"*")).into(),
        Format::Names,
    )
}

pub(super) fn numpat(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.pubsub.query(
        &mut gateway.cx,
        state,
        Request::List(Kind::Pattern, b"*").into(),
        Format::NumberOfNames,
    )
}

pub(super) fn numsub(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let kind = kind_of(state);
    let batch = args.from(2).map(|channel| Request::Count(kind, channel)).collect();
    gateway.pubsub.query(
        &mut gateway.cx,
        state,
        batch,
        Format::SubscribersOf(args.from(2).map(Vec::from).collect()),
    )
}

pub(super) fn subscribe(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let kind = kind_of(state);
    if kind == Kind::Shard {
        if state.multi.is_in_exec {
            return state.fail("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client");
        }
        if let Err(verdict) = route_shard_channels(&mut gateway.cx, state, args.from(1)) {
            return verdict;
        }
    }
    for name in args.from(1) {
        gateway.pubsub.add(state, kind, name, gateway.cx.now);
        state.confirm(SUBSCRIBE, kind, Some(name));
    }
    Verdict::Done
}

pub(super) fn unsubscribe(
    gateway: &mut Gateway,
    state: &mut Connection,
    args: Args<'_>,
) -> Verdict {
    let kind = kind_of(state);
    let names =
        if args.len() > 1 { args.from(1).map(Vec::from).collect() } else { state.names(kind) };
    if names.is_empty() {
        state.confirm(UNSUBSCRIBE, kind, None);
    }
    for name in names {
        gateway.pubsub.remove(state, kind, &name);
        state.confirm(UNSUBSCRIBE, kind, Some(&name));
    }
    Verdict::Done
}

fn kind_of(state: &Connection) -> Kind {
    match state.called().id {
        Id::PSUBSCRIBE | Id::PUNSUBSCRIBE => Kind::Pattern,
        Id::SSUBSCRIBE | Id::SUNSUBSCRIBE | Id::PUBSUB_SHARDCHANNELS | Id::PUBSUB_SHARDNUMSUB => {
            Kind::Shard
        }
        _ => Kind::Channel,
    }
}
