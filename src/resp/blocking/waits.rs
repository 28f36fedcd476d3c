//! Commands that wait for an element, such as `BLPOP`. The group keeps the queue of waiters and the timeout.
//!
//! ```text
//! START ─▶ +WAITING ─▶ RENEW ─▶ +WAITING ─▶ … ─▶ the reply
//!               ├── CLIENT UNBLOCK, the node stops ─▶ CANCEL ─▶ +CANCELLED, or the reply
//!               ├── its keys move to different groups ─▶ `routing/waiting`
//!               └── the client's input ends, CLIENT KILL ─▶ `returns`
//! ```
//!
//! The client core holds each `+WAITING` back until it is time to renew, or replaces it with the reply.
//!
//! Workers exit on errors that they do not know, so a wait outlasts an outage: a step that found no majority is
//! retried, and one with an unknown outcome stays in flight. A wait that cannot go on ends with its connection, which
//! every client survives.

use sunstar_base::{ConnectionId, Micros, Slot, Time};
use sunstar_client as client;
use sunstar_commands::Command;

use super::pop_delivery::release_wait_record;
use super::state::{PopDelivery, PushBack};
use crate::connection::{
    BlockedCommand, CancelReason, Connection, CrossGroupWait, GroupWait, OUTAGE_WAIT_MAX, Pending,
    PopReply, ReplyMode, ReplyShape, SHORT_COMMAND_MAX, TIMEOUT_REPLY, WaitOutcome,
};
use crate::context::Context;
use crate::plan::AccessMode;
use crate::protocol::{Failure, Rope, SHUTDOWN_ERROR, Verdict, write_encoded};
use crate::stats::Timing;
use crate::tracking::KeyTracker;

/// Submits a blocking command that was admitted as exclusive. `call` is that command, perhaps inside `ONCE`.
/// `may_split`: the gateway takes the wait over if its keys move to different groups.
pub(crate) fn submit_blocking(
    cx: &mut Context,
    state: &mut Connection,
    command: &'static Command,
    slot: Slot,
    may_split: bool,
    call: &Rope,
) -> Verdict {
    // The command's group would answer with the same error.
    if call.len() > SHORT_COMMAND_MAX {
        return cx.reject(state, command, "ERR the keys to wait for exceed 256 KiB");
    }
    let wait = new_wait(cx, state, slot, call);
    begin_wait(cx, state, command, wait, may_split, None)
}

/// Like [`submit_blocking`], for a client blocked on several groups: joins one key's wait queue. `call` pops that key.
pub(crate) fn wait_in_key_queue(
    cx: &mut Context,
    state: &mut Connection,
    command: &'static Command,
    slot: Slot,
    join_request: Vec<u8>,
    call: Vec<u8>,
) -> Verdict {
    // Use an unrelated ID, so that cancelling this wait does not release the elements reserved for the client's other
    // waits.
    let wait = GroupWait { slot, id: new_wait_id(cx, state), command: call };
    begin_wait(cx, state, command, wait, false, Some(join_request))
}

fn begin_wait(
    cx: &mut Context,
    state: &mut Connection,
    command: &'static Command,
    wait: GroupWait,
    may_move_to_gateway: bool,
    queue_join_request: Option<Vec<u8>>,
) -> Verdict {
    let cancel_reason = cx.is_stopping.then_some(CancelReason::Stopping);
    let mut blocked = BlockedCommand {
        wait,
        step_ticket: 0,
        has_waited: false,
        oom_rejections: 0,
        cancel_reason,
        may_move_to_gateway,
        queue_join_request,
    };
    if let Err(error) = submit_wait_step(cx, &mut blocked, state.input.has_ended) {
        return cx.reject(state, command, &format!("ERR {error}"));
    }
    let pending = state.begin_call(command, AccessMode::Exclusive.into(), ReplyShape::Ok, cx.now);
    cx.put_in_flight(blocked.step_ticket, pending);
    state.blocking.single_group = Some(Box::new(blocked));
    Verdict::InFlight
}

/// Creates the `GroupWait` for the encoded blocking command `call`, with a new wait ID.
pub(crate) fn new_wait(cx: &mut Context, state: &Connection, slot: Slot, call: &Rope) -> GroupWait {
    // If the client is blocked on several groups, reuse its ID prefix, so this pop may take elements reserved for it.
    let name = state.blocking.cross_group.as_ref().and_then(|it| it.id_and_start_time.as_ref());
    let id = match name {
        Some((name, _)) => format!("{name}/p{:x}", cx.random.u64(..)),
        None => new_wait_id(cx, state),
    };
    GroupWait { slot, id, command: call.with_bytes(<[u8]>::to_vec) }
}

pub(crate) fn new_wait_id(cx: &mut Context, state: &Connection) -> String {
    format!("{:.16}-{:x}-{:x}", cx.settings.run_id, state.client.id, cx.random.u64(..))
}

/// Submits a blocking command's next request to its group. `has_ended`: the client's input has ended, so it may pop an
/// element but not wait for one.
fn submit_wait_step(
    cx: &mut Context,
    blocked: &mut BlockedCommand,
    has_ended: bool,
) -> Result<(), client::CommandError> {
    let (call, slot) = (blocked.next_call(), blocked.wait.slot);
    blocked.step_ticket = cx.submit_short_call(slot, &call, false)?;
    cx.calls.client.hurry(blocked.step_ticket as u64, has_ended || blocked.cancel_reason.is_some());
    Ok(())
}

impl PopDelivery {
    /// Handles the outcome of a blocking command's step, and renews the wait or answers the command.
    pub(crate) fn advance_blocked(
        &mut self,
        cx: &mut Context,
        tracker: &mut KeyTracker,
        pending: Pending,
        mut progress: WaitOutcome,
    ) {
        let mut state =
            cx.connections.take_out(pending.connection).expect("it has a command in flight");
        let mut blocked = state.blocking.single_group.take().expect("the step is its own");
        cx.calls.client.hurry(blocked.step_ticket as u64, false);
        if blocked.record_outcome(&progress) && !(state.input.has_ended && blocked.has_waited) {
            submit_wait_step(cx, &mut blocked, state.input.has_ended)
                .expect("a call of this size was accepted before");
            cx.put_in_flight(blocked.step_ticket, pending);
            state.blocking.single_group = Some(blocked);
            // The end of the client's input is noticed only if its socket is read.
            cx.outbox.runnable.extend(state.input.is_paused.then_some(state.id));
            return cx.connections.put_back(state);
        }
        if blocked.is_queue_join_rejected(&progress) {
            let reply = TIMEOUT_REPLY.to_vec().into();
            progress = WaitOutcome::Replied { reply, is_stored_in_group: false };
        }
        if let WaitOutcome::Replied { reply, is_stored_in_group: is_recorded } = &progress
            && let Some(request) = blocked.request_for_gateway_wait(reply)
        {
            restart_wait(&mut state, &pending, &request, blocked.has_waited);
            let (reply, is_recorded) = (reply.clone(), *is_recorded);
            release_wait_record(cx, &PopReply { wait: blocked.wait, reply, is_recorded });
            return resume_connection(cx, tracker, state);
        }
        // The time that a client was blocked counts neither as command latency nor towards its idle timeout.
        let is_immediate = matches!(
            progress,
            WaitOutcome::Replied { is_stored_in_group: false, .. } | WaitOutcome::Rejected(_)
        );
        let elapsed =
            cx.now.since(if is_immediate && !blocked.has_waited { pending.start } else { cx.now });
        state.client.last_active = cx.now;
        self.answer_blocked(cx, &mut state, pending, *blocked, progress);
        if state.prefetch.is_none() {
            let timing = Timing { end: cx.wall_time(), elapsed };
            cx.stats.record_completed(&mut state, pending.index, pending.command, timing);
        }
        resume_connection(cx, tracker, state);
    }

    /// Handles the reply of a pop that ran as a transaction. Its elements are either delivered or pushed back.
    pub(crate) fn handle_popped(
        &mut self,
        cx: &mut Context,
        tracker: &mut KeyTracker,
        popped: PopReply,
        step: Pending,
    ) {
        let pending =
            Pending { access: AccessMode::Exclusive.into(), shape: ReplyShape::Ok, ..step };
        let mut state =
            cx.connections.take_out(pending.connection).expect("it has a command in flight");
        if popped.reply.is_empty() {
            let reason = "the outcome of its blocking pop is unknown, so an element may be lost";
            state.warn_and_close(reason);
        }
        if state.is_closing {
            self.abort_wait(cx, &mut state, pending, popped);
        } else {
            self.reply_to_blocked(cx, &mut state, pending, popped);
        }
        resume_connection(cx, tracker, state);
    }

    fn answer_blocked(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        pending: Pending,
        BlockedCommand { wait, has_waited, cancel_reason, .. }: BlockedCommand,
        progress: WaitOutcome,
    ) {
        let mut popped = PopReply { wait, reply: Vec::new().into(), is_recorded: true };
        let error = match progress {
            WaitOutcome::Replied { reply, is_stored_in_group } => {
                (popped.reply, popped.is_recorded) = (reply, is_stored_in_group);
                return self.reply_to_blocked(cx, state, pending, popped);
            }
            WaitOutcome::Rejected(rejection) if !has_waited && !rejection.is_outage() => {
                Some(Failure::Rejected(rejection).to_string())
            }
            WaitOutcome::Rejected(_) if has_waited => {
                return self.abort_wait(cx, state, pending, popped);
            }
            WaitOutcome::Waiting | WaitOutcome::UnknownOutcome | WaitOutcome::RecordMissing => {
                return self.abort_wait(cx, state, pending, popped);
            }
            _ if matches!(cancel_reason, Some(CancelReason::Stopping) | None) => cx
                .redirect(state, popped.wait.slot, AccessMode::Write)
                .or_else(|| Some(SHUTDOWN_ERROR.to_owned())),
            _ => cancel_reason.and_then(CancelReason::error).map(str::to_owned),
        };
        if let Some(prefetch) = &mut state.prefetch {
            prefetch.is_answered = true;
        }
        state.complete(pending.index, pending.no_reply, |writer| match error {
            Some(error) => writer.error(&error),
            None => writer.null_array(),
        });
    }

    fn reply_to_blocked(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        pending: Pending,
        popped: PopReply,
    ) {
        if state.input.has_ended && popped.is_recorded {
            return self.abort_wait(cx, state, pending, popped);
        }
        let is_null = *popped.reply == *TIMEOUT_REPLY;
        // If an attempt at a cross-group pop finds its element gone, the command continues to wait.
        let keeps_waiting = is_null && state.prefetch.is_some();
        if let Some(prefetch) = &mut state.prefetch {
            prefetch.is_answered = !keeps_waiting;
        }
        if pending.no_reply || is_null || popped.reply.starts_with(b"-") {
            state.complete(pending.index, pending.no_reply || keeps_waiting, |it| {
                write_encoded(&popped.reply, it);
            });
            release_wait_record(cx, &popped);
        } else {
            self.deliver_or_probe(cx, state, popped, pending);
        }
    }

    /// Ends a wait without a reply, and closes its connection. As in Redis, later pipelined commands do not run.
    fn abort_wait(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        pending: Pending,
        popped: PopReply,
    ) {
        state.complete(pending.index, true, |_| {});
        state.is_closing = true;
        self.push_back(cx, popped, pending);
    }

    /// Ends a client's wait because its input has ended. A command that has only just begun may still find an element.
    pub(crate) fn end_wait(&mut self, cx: &mut Context, connection: ConnectionId) {
        let Some(state) = cx.connections.get(connection) else { return };
        let Some(blocked) = &state.blocking.single_group else { return };
        let (ticket, awaits_element) = (blocked.step_ticket, state.awaits_element());
        match cx.calls.client.withdraw(ticket as u64) {
            false if !awaits_element => cx.calls.client.hurry(ticket as u64, true),
            is_withdrawn => self.detach_wait(cx, connection, is_withdrawn),
        }
    }

    /// Closes a connection without a reply to its blocking command, if it has one.
    pub(crate) fn abandon_wait(&mut self, cx: &mut Context, connection: ConnectionId) {
        let Some(state) = cx.connections.get(connection) else { return };
        let Some(blocked) = &state.blocking.single_group else { return };
        let is_withdrawn = cx.calls.client.withdraw(blocked.step_ticket as u64);
        self.detach_wait(cx, connection, is_withdrawn);
    }

    /// Detaches a blocking command from its closing connection, so that any popped elements are pushed back.
    /// `is_withdrawn`: it has no request in flight, so its next one is sent before any later push.
    fn detach_wait(&mut self, cx: &mut Context, connection: ConnectionId, is_withdrawn: bool) {
        let end = cx.wall_time();
        let state = cx.connections.get_mut(connection).expect("found by the caller");
        let BlockedCommand { wait, step_ticket, has_waited, .. } =
            *state.blocking.single_group.take().expect("it waits");
        let pending = cx.calls.pending[step_ticket].expect("it has a step");
        state.complete(pending.index, true, |_| {});
        state.is_closing = true;
        let timing = Timing { end, elapsed: Micros(0) };
        cx.stats.record_completed(state, pending.index, pending.command, timing);
        cx.outbox.to_flush.push(connection);
        let popped =
            PopReply { wait, reply: Vec::new().into(), is_recorded: has_waited || is_withdrawn };
        if is_withdrawn {
            cx.calls.pending[step_ticket] = None;
            cx.calls.free_tickets.push(step_ticket);
            self.push_back(cx, popped, pending);
        } else {
            // Any popped elements are pushed back once the step in flight completes.
            cx.calls.client.hurry(step_ticket as u64, true);
            self.push_backs.insert(step_ticket, PushBack::new(popped, pending, cx.now));
        }
    }

    /// Abandons blocking commands that an outage has kept far past their timeouts, or past their clients' half-close.
    pub(crate) fn abandon_overdue_waits(&mut self, cx: &mut Context) {
        let is_overdue = |state: &&Connection| {
            let Some(blocked) = &state.blocking.single_group else { return false };
            let waited = cx.now.since(wait_start(cx, blocked));
            let overtime = Micros(waited.0.saturating_sub(OUTAGE_WAIT_MAX.0));
            state.input.has_ended && waited > cx.settings.command_timeout
                || overtime.0 > 0
                    && blocked.wait.timeout().is_some_and(|timeout| overtime > timeout)
        };
        let overdue: Vec<_> = cx.connections.iter().filter(is_overdue).map(|it| it.id).collect();
        for connection in overdue {
            self.abandon_wait(cx, connection);
        }
    }

    /// Closes a connection, such as another client's, once its replies so far are sent.
    pub(crate) fn close_client(&mut self, cx: &mut Context, connection: ConnectionId) {
        self.abandon_wait(cx, connection);
        if let Some(state) = cx.connections.get_mut(connection) {
            state.is_closing = true;
            cx.outbox.to_flush.push(connection);
        }
    }
}

/// Re-executes a blocking command whose keys have moved to different groups. It keeps its timeout.
fn restart_wait(state: &mut Connection, pending: &Pending, request: &[u8], has_waited: bool) {
    state.complete(pending.index, true, |_| {});
    state.input.put_back(request);
    state.prefetch = Some(Box::default());
    let wait =
        CrossGroupWait { started_at: pending.start, has_waited, ..CrossGroupWait::default() };
    state.blocking.cross_group = Some(Box::new(wait));
    if pending.no_reply && state.replies.mode == ReplyMode::On {
        state.replies.mode = ReplyMode::Skip;
    }
}

/// Returns a connection to the table and resumes it, after its blocking command has completed.
fn resume_connection(cx: &mut Context, tracker: &mut KeyTracker, state: Box<Connection>) {
    let (connection, is_probed) = (state.id, state.batch.in_flight > 0);
    cx.connections.put_back(state);
    if is_probed {
        // The reply's first byte was already sent, so an invalidation written now would land inside the reply.
        tracker.end_tracking(cx, connection);
    }
    cx.resume_connection(connection);
}

/// Cancels a connection's wait; returns whether it had one. An element that was popped already is still delivered.
pub(crate) fn unblock(cx: &mut Context, connection: ConnectionId, cancel: CancelReason) -> bool {
    let Some(state) = cx.connections.get_mut(connection) else { return false };
    let mut is_unblocked = false;
    if let Some(wait) = state.blocking.cross_group.as_mut().filter(|it| it.cancel_reason.is_none())
    {
        (wait.cancel_reason, is_unblocked) = (Some(cancel), true);
        cx.outbox.runnable.push_back(connection);
    }
    let blocked = state.blocking.single_group.as_mut();
    let Some(blocked) = blocked.filter(|it| it.cancel_reason.is_none()) else {
        return is_unblocked;
    };
    blocked.cancel_reason = Some(cancel);
    cx.calls.client.hurry(blocked.step_ticket as u64, true);
    true
}

fn wait_start(cx: &Context, blocked: &BlockedCommand) -> Time {
    cx.calls.pending[blocked.step_ticket].map_or(cx.now, |pending| pending.start)
}

/// Cancels the wait of the client with this ID, or of all; returns how many there were.
pub(crate) fn unblock_clients(
    cx: &mut Context,
    client: Option<u64>,
    cancel: CancelReason,
) -> usize {
    let selected = cx.connections.iter().filter(|it| client.is_none_or(|id| id == it.client.id));
    let selected: Vec<ConnectionId> = selected.map(|it| it.id).collect();
    selected.into_iter().filter(|&connection| unblock(cx, connection, cancel)).count()
}
