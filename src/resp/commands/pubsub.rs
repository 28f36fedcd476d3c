//! `PUBLISH`, `PUBSUB`, and the three kinds of `SUBSCRIBE` and `UNSUBSCRIBE`.

use sunstar_wire::pubsub::{Audience, Kind, Request};

use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::protocol::{Args, Verdict, too_many};
use crate::pubsub::{SUBSCRIBE, Shape, UNSUBSCRIBE, route_shard_channels};

pub(crate) fn publish(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    // A subscriber must find what the publisher wrote before.
    if !state.is_settled() && !state.is_alone() {
        return Verdict::Wait;
    }
    let (kind, audience) = if args.is(0, "publish") {
        (Kind::Channel, Audience::Cluster)
    } else {
        match route_shard_channels(&mut gateway.cx, state, args.from(1).take(1)) {
            Ok(audience) => (Kind::Shard, audience),
            Err(verdict) => return verdict,
        }
    };
    let request = Request::Publish(kind, args.at(1), args.at(2));
    gateway.pubsub.submit_command(
        &mut gateway.cx,
        state,
        audience,
        request.into(),
        Shape::Receivers,
    )
}

pub(crate) fn channels(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if args.len() > 3 {
        return state.fail(&too_many(args));
    }
    let kind = if args.is(1, "channels") { Kind::Channel } else { Kind::Shard };
    gateway.pubsub.survey(
        &mut gateway.cx,
        state,
        Request::List(kind, args.get(2).unwrap_or(b"*")).into(),
        Shape::Names,
    )
}

pub(crate) fn numpat(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.pubsub.survey(
        &mut gateway.cx,
        state,
        Request::List(Kind::Pattern, b"*").into(),
        Shape::NumberOfNames,
    )
}

pub(crate) fn numsub(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let kind = if args.is(1, "numsub") { Kind::Channel } else { Kind::Shard };
    let batch = args.from(2).map(|channel| Request::Count(kind, channel)).collect();
    gateway.pubsub.survey(
        &mut gateway.cx,
        state,
        batch,
        Shape::SubscribersOf(args.from(2).map(Vec::from).collect()),
    )
}

pub(crate) fn subscribe(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let kind = kind_of(SUBSCRIBE, args);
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

pub(crate) fn unsubscribe(
    gateway: &mut Gateway,
    state: &mut Connection,
    args: Args<'_>,
) -> Verdict {
    let kind = kind_of(UNSUBSCRIBE, args);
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

fn kind_of(commands: [&str; 3], args: Args<'_>) -> Kind {
    Kind::ALL[commands.iter().position(|name| args.is(0, name)).expect("the table says so")]
}
