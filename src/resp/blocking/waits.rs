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

use sunstar_base::{ConnectionId, Micros, Slot};
use sunstar_client as client;
use sunstar_commands::Command;

use super::pop_delivery::release_stored_pop_reply;
use super::state::{PopPushBack, PoppedElementDelivery};
use crate::connection::{
    BlockedCommand, CancelReason, Connection, CrossGroupWait, OUTAGE_WAIT_MAX, Pending, PopReply,
    ReplyMode, ReplyShape, SHORT_COMMAND_MAX, SingleGroupWait, TIMEOUT_REPLY, WaitOutcome,
};
use crate::context::Context;
use crate::plan::AccessMode;
use crate::protocol::{Failure, Rope, SHUTDOWN_ERROR, Verdict, write_encoded};
use crate::stats::Timing;
use crate::tracking::KeyTracker;

/// Sends a blocking command, which must be its connection's only one in flight. `call` is its encoding, perhaps inside
/// `ONCE`. With `allows_cross_group_wait`, the gateway takes over the waiting if the keys move to different groups.
pub(crate) fn submit_blocking(
    cx: &mut Context,
    state: &mut Connection,
    command: &'static Command,
    slot: Slot,
    allows_cross_group_wait: bool,
    call: &Rope,
) -> Verdict {
    // Reject an oversized command here already. The group that owns its keys would return the same error.
    if call.len() > SHORT_COMMAND_MAX {
        return cx.reject(state, command, "ERR the keys to wait for exceed 256 KiB");
    }
    let wait = new_wait(cx, state, slot, call);
    begin_wait(cx, state, command, wait, allows_cross_group_wait, None)
}

/// Like [`submit_blocking`], for a client whose keys span groups: queues it on just the one key that `call` pops.
pub(crate) fn wait_in_key_queue(
    cx: &mut Context,
    state: &mut Connection,
    command: &'static Command,
    slot: Slot,
    join_request: Vec<u8>,
    call: Vec<u8>,
) -> Verdict {
    // Give this wait its own ID, or cancelling it would release the elements set aside for the client's other waits.
    let wait = SingleGroupWait { slot, id: new_wait_id(cx, state), command: call };
    begin_wait(cx, state, command, wait, false, Some(join_request))
}

fn begin_wait(
    cx: &mut Context,
    state: &mut Connection,
    command: &'static Command,
    wait: SingleGroupWait,
    allows_cross_group_wait: bool,
    shared_pop_request: Option<Vec<u8>>,
) -> Verdict {
    let cancel_reason = cx.is_stopping.then_some(CancelReason::Stopping);
    let mut blocked = BlockedCommand {
        wait,
        request_ticket: 0,
        has_blocked: false,
        oom_rejections: 0,
        cancel_reason,
        allows_cross_group_wait,
        shared_pop_request,
    };
    if let Err(error) = submit_blocking_request(cx, &mut blocked, state.input.has_ended) {
        return cx.reject(state, command, &format!("ERR {error}"));
    }
    let pending = state.begin_call(command, AccessMode::Exclusive.into(), ReplyShape::Ok, cx.now);
    cx.put_in_flight(blocked.request_ticket, pending);
    state.blocking.single_group = Some(Box::new(blocked));
    Verdict::InFlight
}

/// Creates the `SingleGroupWait` for the encoded blocking command `call`, with a new wait ID.
pub(crate) fn new_wait(
    cx: &mut Context,
    state: &Connection,
    slot: Slot,
    call: &Rope,
) -> SingleGroupWait {
    // Elements are reserved for a client blocked on several groups by its wait ID, so start this pop's ID with that.
    let name = state.blocking.cross_group.as_ref().and_then(|it| it.id_and_start_time.as_ref());
    let id = match name {
        Some((name, _)) => format!("{name}/p{:x}", cx.random.u64(..)),
        None => new_wait_id(cx, state),
    };
    SingleGroupWait { slot, id, command: call.with_bytes(<[u8]>::to_vec) }
}

pub(crate) fn new_wait_id(cx: &mut Context, state: &Connection) -> String {
    format!("{:.16}-{:x}-{:x}", cx.settings.run_id, state.client.id, cx.random.u64(..))
}

/// Submits a blocking command's next request to its group. `has_ended`: the client's input has ended, so it may pop an
/// element but not wait for one.
fn submit_blocking_request(
    cx: &mut Context,
    blocked: &mut BlockedCommand,
    has_ended: bool,
) -> Result<(), client::CommandError> {
    let (call, slot) = (blocked.next_call(), blocked.wait.slot);
    blocked.request_ticket = cx.submit_short_call(slot, &call, false)?;
    cx.calls
        .client
        .hurry(blocked.request_ticket as u64, has_ended || blocked.cancel_reason.is_some());
    Ok(())
}

impl PoppedElementDelivery {
    /// Handles the outcome of a blocking command's step, and renews the wait or answers the command.
    pub(crate) fn advance_blocking_command(
        &mut self,
        cx: &mut Context,
        tracker: &mut KeyTracker,
        pending: Pending,
        mut progress: WaitOutcome,
    ) {
        use WaitOutcome::{Rejected, Replied};
        let mut state =
            cx.connections.take_out(pending.connection).expect("it has a command in flight");
        let mut blocked = state.blocking.single_group.take().expect("the step is its own");
        cx.calls.client.hurry(blocked.request_ticket as u64, false);
        if blocked.record_outcome(&progress) && !(state.input.has_ended && blocked.has_blocked) {
            submit_blocking_request(cx, &mut blocked, state.input.has_ended)
                .expect("a call of this size was accepted before");
            if let WaitOutcome::Waiting(Some(notice)) = progress {
                cx.calls.client.mark_renewal(blocked.request_ticket as u64, notice.token);
            }
            cx.put_in_flight(blocked.request_ticket, pending);
            state.blocking.single_group = Some(blocked);
            state.update_charges();
            // The end of the client's input is noticed only if its socket is read. What precedes it may need a spool.
            let has_input = state.input.is_paused || !state.input.is_empty();
            cx.outbox.runnable.extend(has_input.then_some(state.id));
            return cx.connections.put_back(state);
        }
        if blocked.is_out_of_key_queue(&progress) {
            let reply = TIMEOUT_REPLY.to_vec().into();
            progress = Replied { reply, is_stored_in_group: false };
        }
        if let Replied { ref reply, is_stored_in_group } = progress
            && let Some(request) = blocked.command_for_cross_group_wait(reply)
        {
            rerun_blocked(&mut state, &pending, &request, blocked.has_blocked);
            let popped = PopReply { wait: blocked.wait, reply: reply.clone(), is_stored_in_group };
            release_stored_pop_reply(cx, &popped);
            return resume_connection(cx, tracker, state);
        }
        // The time that a client was blocked counts neither as command latency nor towards its idle timeout.
        let is_immediate =
            matches!(progress, Replied { is_stored_in_group: false, .. } | Rejected(_));
        let elapsed =
            cx.now.since(if is_immediate && !blocked.has_blocked { pending.start } else { cx.now });
        state.client.last_active = cx.now;
        self.answer_blocked(cx, &mut state, pending, *blocked, progress);
        if state.prefetched_data.is_none() {
            let timing = Timing { end: cx.wall_time(), elapsed };
            cx.stats.record_completed(&mut state, pending.reply_position, pending.command, timing);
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
            Pending { access: AccessMode::Exclusive.into(), reply_shape: ReplyShape::Ok, ..step };
        let mut state =
            cx.connections.take_out(pending.connection).expect("it has a command in flight");
        if popped.reply.is_empty() {
            let reason = "the outcome of its blocking pop is unknown, so an element may be lost";
            state.warn_and_close(reason);
        }
        if state.is_closing {
            self.disconnect_blocked_client(cx, &mut state, pending, popped);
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
        BlockedCommand { wait, has_blocked, cancel_reason, .. }: BlockedCommand,
        progress: WaitOutcome,
    ) {
        use WaitOutcome::{Rejected, Replied, UnknownOutcome, WaiterUnknownToGroup, Waiting};
        let mut popped = PopReply { wait, reply: Vec::new().into(), is_stored_in_group: true };
        let error = match progress {
            Replied { reply, is_stored_in_group } => {
                (popped.reply, popped.is_stored_in_group) = (reply, is_stored_in_group);
                return self.reply_to_blocked(cx, state, pending, popped);
            }
            Rejected(rejection) if !has_blocked && !rejection.is_outage() => {
                Some(Failure::Rejected(rejection).to_string())
            }
            Rejected(_) if has_blocked => {
                return self.disconnect_blocked_client(cx, state, pending, popped);
            }
            Waiting(_) | UnknownOutcome | WaiterUnknownToGroup => {
                return self.disconnect_blocked_client(cx, state, pending, popped);
            }
            _ if matches!(cancel_reason, Some(CancelReason::Stopping) | None) => cx
                .moved_error(state, popped.wait.slot, AccessMode::Write)
                .or_else(|| Some(SHUTDOWN_ERROR.to_owned())),
            _ => cancel_reason.and_then(CancelReason::error).map(str::to_owned),
        };
        if let Some(prefetch) = &mut state.prefetched_data {
            prefetch.is_command_answered = true;
        }
        state.complete(pending.reply_position, pending.no_reply, |writer| match error {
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
        if state.input.has_ended && popped.is_stored_in_group {
            return self.disconnect_blocked_client(cx, state, pending, popped);
        }
        let is_null = *popped.reply == *TIMEOUT_REPLY;
        // If an attempt at a cross-group pop finds its element gone, the command continues to wait.
        let keeps_waiting = is_null && state.prefetched_data.is_some();
        if let Some(prefetch) = &mut state.prefetched_data {
            prefetch.is_command_answered = !keeps_waiting;
        }
        if pending.no_reply || is_null || popped.reply.starts_with(b"-") {
            let is_silent = pending.no_reply || keeps_waiting;
            state
                .complete(pending.reply_position, is_silent, |it| write_encoded(&popped.reply, it));
            release_stored_pop_reply(cx, &popped);
        } else {
            self.deliver_popped_elements(cx, state, popped, pending);
        }
    }

    /// Ends a wait without a reply, and closes its connection. As in Redis, later pipelined commands do not run.
    fn disconnect_blocked_client(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        pending: Pending,
        popped: PopReply,
    ) {
        state.complete(pending.reply_position, true, |_| {});
        state.is_closing = true;
        self.push_back_popped(cx, popped, pending);
    }

    /// Ends a client's wait because its input has ended. A command that has only just begun may still find an element.
    pub(crate) fn end_wait_on_eof(&mut self, cx: &mut Context, connection: ConnectionId) {
        let Some(state) = cx.connections.get(connection) else { return };
        let Some(blocked) = &state.blocking.single_group else { return };
        let (ticket, awaits_element) = (blocked.request_ticket, state.awaits_element());
        match cx.calls.client.withdraw(ticket as u64) {
            false if !awaits_element => cx.calls.client.hurry(ticket as u64, true),
            is_withdrawn => self.detach_wait(cx, connection, is_withdrawn),
        }
    }

    /// Closes a connection without a reply to its blocking command, if it has one.
    pub(crate) fn close_blocked_connection(&mut self, cx: &mut Context, connection: ConnectionId) {
        let Some(state) = cx.connections.get(connection) else { return };
        let Some(blocked) = &state.blocking.single_group else { return };
        let is_withdrawn = cx.calls.client.withdraw(blocked.request_ticket as u64);
        self.detach_wait(cx, connection, is_withdrawn);
    }

    /// Detaches a blocking command from its closing connection, and returns any element popped for it to its key.
    /// `is_withdrawn`: no request is in flight, so the cleanup is sent at once, ahead of any later push.
    fn detach_wait(&mut self, cx: &mut Context, connection: ConnectionId, is_withdrawn: bool) {
        let end = cx.wall_time();
        let state = cx.connections.get_mut(connection).expect("found by the caller");
        let BlockedCommand { wait, request_ticket, has_blocked, .. } =
            *state.blocking.single_group.take().expect("it waits");
        let pending = cx.calls.pending_by_ticket[request_ticket].expect("it has a step");
        state.complete(pending.reply_position, true, |_| {});
        state.is_closing = true;
        let timing = Timing { end, elapsed: Micros(0) };
        cx.stats.record_completed(state, pending.reply_position, pending.command, timing);
        cx.outbox.connections_to_flush.push(connection);
        let is_stored_in_group = has_blocked || is_withdrawn;
        let popped = PopReply { wait, reply: Vec::new().into(), is_stored_in_group };
        if is_withdrawn {
            cx.calls.pending_by_ticket[request_ticket] = None;
            cx.calls.free_tickets.push(request_ticket);
            self.push_back_popped(cx, popped, pending);
        } else {
            // The request in flight may still pop elements, so wait for its result and then push them back.
            cx.calls.client.hurry(request_ticket as u64, true);
            self.push_backs_in_flight
                .insert(request_ticket, PopPushBack::new(popped, pending, cx.now));
        }
    }

    /// Abandons blocking commands that an outage has kept far past their timeouts, or past their clients' half-close.
    pub(crate) fn abandon_overdue_waits(&mut self, cx: &mut Context) {
        let is_overdue = |state: &&Connection| {
            let Some(blocked) = &state.blocking.single_group else { return false };
            let pending = cx.calls.pending_by_ticket[blocked.request_ticket];
            let waited = cx.now.since(pending.map_or(cx.now, |it| it.start));
            let overtime = Micros(waited.0.saturating_sub(OUTAGE_WAIT_MAX.0));
            state.input.has_ended && waited > cx.settings.command_timeout
                || overtime.0 > 0 && blocked.wait.timeout().is_some_and(|it| overtime > it)
        };
        let overdue: Vec<_> = cx.connections.iter().filter(is_overdue).map(|it| it.id).collect();
        for connection in overdue {
            self.close_blocked_connection(cx, connection);
        }
    }

    /// Closes a connection, such as another client's, once its replies so far are sent.
    pub(crate) fn close_client(&mut self, cx: &mut Context, connection: ConnectionId) {
        self.close_blocked_connection(cx, connection);
        if let Some(state) = cx.connections.get_mut(connection) {
            state.is_closing = true;
            cx.outbox.connections_to_flush.push(connection);
        }
    }
}

/// Re-executes a blocking command whose keys have moved to different groups. It keeps its timeout.
fn rerun_blocked(state: &mut Connection, pending: &Pending, request: &[u8], has_blocked: bool) {
    state.complete(pending.reply_position, true, |_| {});
    state.input.put_back(request);
    state.prefetched_data = Some(Box::default());
    let wait =
        CrossGroupWait { started_at: pending.start, has_blocked, ..CrossGroupWait::default() };
    state.blocking.cross_group = Some(Box::new(wait));
    if pending.no_reply && state.replies.client_reply_mode == ReplyMode::On {
        state.replies.client_reply_mode = ReplyMode::Skip;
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
    if let Some(reader) = &state.blocking.feed_reader {
        cx.outbox.runnable.push_back(connection);
        return reader.cancel_reason.set(cancel).is_ok();
    }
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
    cx.calls.client.hurry(blocked.request_ticket as u64, true);
    true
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
