//! `MULTI`, `EXEC` and `DISCARD`. `plan/transaction.rs` says how a transaction is executed.

use crate::connection::{Connection, ReplyShape};
use crate::gateway::Gateway;
use crate::plan::{ExecCallState, Route, Transaction};
use crate::protocol::{Args, Handled, Verdict};

const EXECABORT: &str = "EXECABORT Transaction discarded because of previous errors.";

pub(super) fn multi(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    if state.multi.queued.is_some() {
        return state.fail("ERR MULTI calls can not be nested");
    }
    let database = state.client_modes.database;
    state.multi.queued = Some(Box::new(Transaction { database, ..Transaction::default() }));
    state.reply_ok()
}

pub(super) fn discard(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    if state.multi.queued.take().is_none() {
        return state.fail("ERR DISCARD without MULTI");
    }
    gateway.cx.unwatch(&std::mem::take(&mut state.multi.watched));
    state.reply_ok()
}

pub(super) fn exec(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Handled {
    let mut transaction = state.multi.queued.take().ok_or("ERR EXEC without MULTI")?;
    let (Gateway { router, cx, .. }, command) = (gateway, state.command().container());
    let admitted = if transaction.is_aborted {
        Err(state.fail(EXECABORT))
    } else {
        transaction.prepare_exec(&state.multi.watched, || cx.keyless_call_slot(state.mode()));
        router.admit(cx, state, command, transaction.key_commands.summary())
    };
    if admitted == Err(Verdict::Wait) {
        state.multi.queued = Some(transaction);
        return Ok(Verdict::Wait);
    }
    let watched = std::mem::take(&mut state.multi.watched);
    let plan = admitted.inspect_err(|_| cx.unwatch(&watched))?;
    let mut work =
        (plan.route != Route::Local).then(|| std::mem::take(&mut transaction.key_commands));
    let may_abort = !watched.is_empty() || transaction.has_publish;
    let goes_first = may_abort || transaction.keyless_commands.is_empty();
    // Count the commands in the statistics. If sending is deferred, skip the first: it is counted when it is sent.
    for id in transaction.command_ids.iter().skip((!goes_first).into()) {
        cx.stats.statistics.record_nested_calls(id.command(), 1, 0);
    }
    if let Some(work) = work.take_if(|_| goes_first) {
        let is_whole = transaction.keyless_commands.is_empty();
        let shape = if is_whole { ReplyShape::Transaction } else { ReplyShape::PartOfExecReplies };
        let status = router.begin_planned_command(cx, state, command, shape, plan, work);
        if shape == ReplyShape::PartOfExecReplies && status == Verdict::InFlight {
            state.multi.running_exec =
                Some(Box::new(transaction.into_exec_progress(ExecCallState::InFlight, may_abort)));
        }
        return Ok(status);
    }
    state.reply(|writer| writer.array(transaction.command_count));
    if transaction.command_count > 0 {
        // Statistics count the request under its first command with keys. Without such a command, nothing is sent.
        let first = transaction.command_ids.first().map_or(command, |id| id.command().container());
        let calls = work
            .map_or(ExecCallState::InFlight, |it| ExecCallState::Unsent(first, plan, Box::new(it)));
        state.multi.running_exec = Some(Box::new(transaction.into_exec_progress(calls, false)));
    }
    Ok(Verdict::Done)
}
