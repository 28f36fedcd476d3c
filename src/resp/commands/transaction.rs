//! `MULTI`, `EXEC` and `DISCARD`. `plan/transaction.rs` says how a transaction is executed.

use crate::connection::{Connection, Shape};
use crate::gateway::Gateway;
use crate::plan::{Calls, Transaction, Way, Work};
use crate::protocol::{Args, Verdict};

const SPOILED: &str = "EXECABORT Transaction discarded because of previous errors.";

pub(super) fn multi(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    if state.multi.queued.is_some() {
        return state.fail("ERR MULTI calls can not be nested");
    }
    state.multi.queued =
        Some(Box::new(Transaction { database: state.modes.database, ..Transaction::default() }));
    state.ok()
}

pub(super) fn discard(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    if state.multi.queued.take().is_none() {
        return state.fail("ERR DISCARD without MULTI");
    }
    gateway.cx.unwatch(&std::mem::take(&mut state.multi.watched));
    state.ok()
}

pub(super) fn exec(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let Some(transaction) = &state.multi.queued else {
        return state.fail("ERR EXEC without MULTI");
    };
    // It could overtake an earlier write that follows a moving slot.
    let crosses = transaction.work.slots.windows(2).any(|pair| pair[0] != pair[1]);
    let is_alone = (crosses || !state.multi.watched.is_empty())
        && gateway.cx.view.map.groups.len() > 1
        || transaction.work.may_divert && gateway.router.follows_keys(&gateway.cx, state.mode())
        || transaction.work.is_wide
        || transaction.work.needs_pacing()
        || gateway.cx.is_staged(transaction.work.size() + state.multi.watched.bytes);
    let is_one_call =
        !is_alone && transaction.plain.is_empty() && !transaction.work.slots.is_empty();
    let size = transaction.work.size();
    let is_deferred = is_one_call && gateway.cx.defers(state, Way::Write.into(), || size);
    if !is_deferred && !state.takes(if is_alone { Way::Node } else { Way::Write }) {
        return Verdict::Wait;
    }
    let command = state.called().container();
    let mut transaction = state.multi.queued.take().expect("looked at above");
    let watched = std::mem::take(&mut state.multi.watched);
    if transaction.is_spoiled {
        gateway.cx.unwatch(&watched);
        return state.fail(SPOILED);
    }
    transaction.release_surveys();
    let work = Work { watched: watched.to_vec(), ..std::mem::take(&mut transaction.work) };
    let mut route = match gateway.router.route(&gateway.cx, state, work) {
        Ok(route) => route,
        Err(error) => {
            gateway.cx.unwatch(&watched);
            return gateway.cx.reject(state, command, &error);
        }
    };
    let is_in_doubt = !watched.is_empty() || transaction.publishes;
    if let Some(route) = route.take_if(|_| is_in_doubt || transaction.plain.is_empty()) {
        let shape = if transaction.plain.is_empty() { Shape::Transaction } else { Shape::Queued };
        let verdict = gateway.router.send_calls(&mut gateway.cx, state, command, route, shape);
        if shape == Shape::Queued && verdict == Verdict::Begun {
            state.multi.exec = Some(Box::new(transaction.into_script(Calls::Awaited, is_in_doubt)));
        }
        return verdict;
    }
    state.reply(|writer| writer.array(transaction.count));
    if transaction.count > 0 {
        // Without a key it is never asked for.
        let calls = route.map_or(Calls::Awaited, |route| {
            Calls::Due(transaction.first.unwrap_or(command), route)
        });
        state.multi.exec = Some(Box::new(transaction.into_script(calls, false)));
    }
    Verdict::Done
}
