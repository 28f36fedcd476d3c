//! `FEED READ`. With `BLOCK` it waits at the gateway (`crate::feeds`), and is executed again whenever it may have ended.

use sunstar_base::{Time, decimal};
use sunstar_client::collections::Cursor;

use crate::connection::{CancelReason, Connection, FeedReader};
use crate::context::Context;
use crate::feeds::{FeedQuery, Prefix, empty_page};
use crate::gateway::Gateway;
use crate::plan::AccessMode;
use crate::protocol::{Args, SHUTDOWN_ERROR, Verdict, keys};

pub(super) fn read(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let Gateway { cx, router, feed_readers, .. } = gateway;
    if let Some(reader) = state.blocking.feed_reader.clone() {
        return resume(cx, state, &reader, args);
    }
    let Some((query, deadline)) = parse_blocking_read(cx, state, args) else {
        return router.run_keyed_subcommand(cx, state, args);
    };
    if let Some(error) = redirection(cx, state, &query) {
        return cx.reject(state, state.command(), &error);
    }
    let reader = FeedReader::new(state.id, deadline);
    feed_readers.add(query, &reader);
    // Both are dropped when the command ends, even if it is rejected before it gets here again.
    (state.blocking.feed_reader, state.prefetched_data) = (Some(reader), Some(Box::default()));
    Verdict::Wait
}

fn resume(cx: &Context, state: &mut Connection, reader: &FeedReader, args: Args<'_>) -> Verdict {
    state.client.last_active = cx.now;
    if let Some(&cancel) = reader.cancel_reason.get() {
        let (query, _) = parse_blocking_read(cx, state, args).expect("it was parsed before");
        let error = match cancel {
            CancelReason::Stopping => redirection(cx, state, &query),
            _ => cancel.error().map(str::to_owned),
        };
        return match error {
            Some(error) => state.fail(&error),
            None => state.reply_resp3(empty_page(query.cursor).into()),
        };
    }
    let Some(reply) = reader.reply.get() else {
        state.is_closing |= state.input.has_ended && reader.has_blocked.get();
        return Verdict::Wait;
    };
    reply.write(&mut state.replies, &cx.pool);
    Verdict::Done
}

/// Returns the error that sends a reader to another node, if it cannot wait on this one.
fn redirection(cx: &Context, state: &mut Connection, query: &FeedQuery) -> Option<String> {
    let moved = cx.moved_error(state, query.prefix.slot(), AccessMode::Read);
    moved.or_else(|| cx.is_stopping.then(|| SHUTDOWN_ERROR.to_owned()))
}

/// Returns the request and its deadline. `None` if it does not block, or is malformed: the group then names the mistake.
fn parse_blocking_read(
    cx: &Context,
    state: &Connection,
    args: Args<'_>,
) -> Option<(FeedQuery, Time)> {
    let (mut count, mut timeout_ms) = (None, None);
    for at in (4..args.len()).step_by(2) {
        let number = decimal::read(args.get(at + 1)?)?;
        if args.is_word(at, "BLOCK") {
            timeout_ms = Some(u64::try_from(number).ok()?);
        } else if args.is_word(at, "COUNT") && number > 0 {
            count = usize::try_from(number).ok();
        } else {
            return None;
        }
    }
    let deadline = match timeout_ms? {
        0 => FeedReader::NEVER,
        ms => Time(cx.now.0.saturating_add(ms.saturating_mul(1_000))),
    };
    keys::checked_slot(args.at(2)).ok()?;
    let prefix = Prefix { database: state.client_modes.database, bytes: args.at(2).to_vec() };
    Some((FeedQuery { prefix, cursor: Cursor::parse(args.at(3))?, count }, deadline))
}
