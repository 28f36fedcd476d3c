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
    let (Gateway { router, cx, .. }, work) = (&*gateway, &transaction.work);
    let (size, has_groups) = (work.size(), cx.view.map.groups.len() > 1);
    let may_cross = has_groups && work.slots.windows(2).any(|pair| pair[0] != pair[1])
        || work.may_divert && router.spreads_scripts(cx, state);
    // Outside a chain it could overtake an earlier write that follows a moving slot.
    let is_alone = may_cross && !router.may_chain(cx, state.mode(), work)
        || has_groups && !state.multi.watched.is_empty()
        || work.is_wide
        || work.may_divert && router.tracks_scripts(cx, state)
        || work.needs_pacing()
        || cx.is_staged(size + state.multi.watched.bytes);
    let reach = match work.slots.first() {
        _ if is_alone => Way::Node.into(),
        Some(&slot) => Way::Write.at(slot),
        None => Way::Write.into(),
    };
    let is_one_call = reach.home.is_some() && !may_cross && transaction.plain.is_empty();

    let is_merged = transaction.plain.is_empty()
        && state.multi.watched.is_empty()
        && router.pipelines(cx, state, work);
    let is_deferred = is_one_call && cx.defers(state, reach, || size);
    if !is_merged && !is_deferred && !state.takes(reach) {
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
    let goes_first = is_in_doubt || transaction.plain.is_empty();
    // A call that is sent later counts as its first command.
    for id in transaction.called.iter().skip((!goes_first).into()) {
        gateway.cx.stats.statistics.done_within(id.command(), 1, 0);
    }
    if let Some(route) = route.take_if(|_| goes_first) {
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
            Calls::Due(
                transaction.called.first().map_or(command, |id| id.command().container()),
                route,
            )
        });
        state.multi.exec = Some(Box::new(transaction.into_script(calls, false)));
    }
    Verdict::Done
}
