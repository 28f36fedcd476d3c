//! Commands that wait for an element, such as `BLPOP`. The group keeps the line and the timeout.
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
//! Workers exit on errors that they do not know, so a wait outlasts an outage: a step that found no majority is taken
//! again, and one in doubt stays in flight. A wait that cannot go on ends with its connection, which every client survives.

use sunstar_base::{ConnectionId, Micros, Slot, Time};
use sunstar_client as client;
use sunstar_commands::Command;

use super::handover::release_record;
use super::state::{Blocking, Return};
use crate::connection::{
    Blocked, Connection, Ending, NOTHING, OUTAGE_MAX, Pending, Popped, Progress, ReplyMode,
    SHORT_MAX, Shape, Wait, WaitAcross,
};
use crate::context::Context;
use crate::plan::Way;
use crate::protocol::{Failure, Rope, STOPPING, Verdict, write_encoded};
use crate::stats::Timing;
use crate::tracking::Tracker;

/// Puts a blocking command in flight that was admitted as exclusive. `call` is that command, perhaps inside `ONCE`.
/// `may_part`: the gateway takes the wait over if its keys move to different groups.
pub(crate) fn block(
    cx: &mut Context,
    state: &mut Connection,
    command: &'static Command,
    slot: Slot,
    may_part: bool,
    call: &Rope,
) -> Verdict {
    // The command's group would answer with the same error.
    if call.len() > SHORT_MAX {
        return cx.reject(state, command, "ERR the keys to wait for exceed 256 KiB");
    }
    let wait = wait_of(cx, state, slot, call);
    begin(cx, state, command, wait, may_part, None)
}

/// Puts a guest in flight, like [`block`]. `call` pops from the one key that the client is invited to.
pub(crate) fn join(
    cx: &mut Context,
    state: &mut Connection,
    command: &'static Command,
    slot: Slot,
    seat: Vec<u8>,
    call: Vec<u8>,
) -> Verdict {
    // With the prefix of the client's watchers, cancelling the guest would release what is reserved for those.
    let wait = Wait { slot, id: new_name(cx, state), command: call };
    begin(cx, state, command, wait, false, Some(seat))
}

fn begin(
    cx: &mut Context,
    state: &mut Connection,
    command: &'static Command,
    wait: Wait,
    may_part: bool,
    seat: Option<Vec<u8>>,
) -> Verdict {
    let ending = cx.is_stopping.then_some(Ending::Stopping);
    let mut blocked =
        Blocked { wait, ticket: 0, has_waited: false, refusals: 0, ending, may_part, seat };
    if let Err(error) = submit_step(cx, &mut blocked, state.input.has_ended) {
        return cx.reject(state, command, &format!("ERR {error}"));
    }
    let pending = state.begin_call(command, Way::Exclusive.into(), Shape::Ok, cx.now);
    cx.put_in_flight(blocked.ticket, pending);
    state.waiting.blocked = Some(Box::new(blocked));
    Verdict::Begun
}

/// A wait for this call, with a new ID.
pub(crate) fn wait_of(cx: &mut Context, state: &Connection, slot: Slot, call: &Rope) -> Wait {
    // An ID with the prefix of the client's watchers may take the elements that are reserved for them.
    let name = state.waiting.across.as_ref().and_then(|it| it.name.as_ref());
    let id = match name {
        Some((name, _)) => format!("{name}/p{:x}", cx.random.u64(..)),
        None => new_name(cx, state),
    };
    Wait { slot, id, command: call.with_flat(<[u8]>::to_vec) }
}

pub(crate) fn new_name(cx: &mut Context, state: &Connection) -> String {
    format!("{:.16}-{:x}-{:x}", cx.settings.run, state.client.id, cx.random.u64(..))
}

/// Submits a wait's next step. `has_ended`: the client's input has ended, so it may pop an element but not wait for one.
fn submit_step(
    cx: &mut Context,
    blocked: &mut Blocked,
    has_ended: bool,
) -> Result<(), client::CommandError> {
    let (call, slot) = (blocked.next_call(), blocked.wait.slot);
    let native = client::Command::CallSlot { slot, call: &call, reads: false };
    blocked.ticket = cx.submit(native, Some(slot))?;
    cx.calls.core.hurry(blocked.ticket as u64, has_ended || blocked.ending.is_some());
    Ok(())
}

impl Blocking {
    /// Takes the outcome of a blocking command's step, and renews the wait or answers the command.
    pub(crate) fn advance_blocked(
        &mut self,
        cx: &mut Context,
        tracker: &mut Tracker,
        pending: Pending,
        mut progress: Progress,
    ) {
        let mut state =
            cx.connections.take_out(pending.connection).expect("it has a command in flight");
        let mut blocked = state.waiting.blocked.take().expect("the step is its own");
        cx.calls.core.hurry(blocked.ticket as u64, false);
        if blocked.goes_on(&progress) && !(state.input.has_ended && blocked.has_waited) {
            submit_step(cx, &mut blocked, state.input.has_ended)
                .expect("a call of this size was accepted before");
            cx.put_in_flight(blocked.ticket, pending);
            state.waiting.blocked = Some(blocked);
            // The end of the client's input is noticed only if its socket is read.
            cx.outbox.ready.extend(state.input.is_paused.then_some(state.id));
            return cx.connections.put_back(state);
        }
        if blocked.is_turned_away(&progress) {
            progress = Progress::Replied { reply: NOTHING.to_vec().into(), is_kept: false };
        }
        if let Progress::Replied { reply, is_kept } = &progress
            && let Some(request) = blocked.request_across(reply)
        {
            begin_anew(&mut state, &pending, &request, blocked.has_waited);
            release_record(
                cx,
                &Popped { wait: blocked.wait, reply: reply.clone(), is_kept: *is_kept },
            );
            return go_on(cx, tracker, state);
        }
        // Time spent waiting is neither latency nor idleness.
        let is_prompt =
            matches!(progress, Progress::Replied { is_kept: false, .. } | Progress::Rejected(_));
        let took =
            cx.now.since(if is_prompt && !blocked.has_waited { pending.began } else { cx.now });
        state.client.heard = cx.now;
        self.answer_blocked(cx, &mut state, pending, *blocked, progress);
        if state.prefetch.is_none() {
            let when = Timing { at: cx.wall_time(), took };
            cx.stats.settled(&mut state, pending.place, pending.command, when);
        }
        go_on(cx, tracker, state);
    }

    /// Takes the reply of a pop that ran as a transaction. Its elements reach the client or go back, like those of a wait.
    pub(crate) fn take_popped(
        &mut self,
        cx: &mut Context,
        tracker: &mut Tracker,
        popped: Popped,
        step: Pending,
    ) {
        let pending = Pending { reach: Way::Exclusive.into(), shape: Shape::Ok, ..step };
        let mut state =
            cx.connections.take_out(pending.connection).expect("it has a command in flight");
        if popped.reply.is_empty() {
            state.hang_up("the outcome of its blocking pop is unknown, so an element may be lost");
        }
        if state.is_closing {
            self.break_off_wait(cx, &mut state, pending, popped);
        } else {
            self.reply_to_blocked(cx, &mut state, pending, popped);
        }
        go_on(cx, tracker, state);
    }

    fn answer_blocked(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        pending: Pending,
        Blocked { wait, has_waited, ending, .. }: Blocked,
        progress: Progress,
    ) {
        let mut popped = Popped { wait, reply: Vec::new().into(), is_kept: true };
        let error = match (progress, ending) {
            (Progress::Replied { reply, is_kept }, _) => {
                (popped.reply, popped.is_kept) = (reply, is_kept);
                return self.reply_to_blocked(cx, state, pending, popped);
            }
            (Progress::Rejected(rejection), _) if !has_waited && !rejection.is_outage() => {
                Some(Failure::Rejected(rejection).to_string())
            }
            (Progress::Rejected(_), _) if has_waited => {
                return self.break_off_wait(cx, state, pending, popped);
            }
            (Progress::Waiting | Progress::Unknown | Progress::Forgotten, _) => {
                return self.break_off_wait(cx, state, pending, popped);
            }
            (_, Some(Ending::Stopping) | None) => {
                cx.moved(state, popped.wait.slot, Way::Write).or_else(|| Some(STOPPING.to_owned()))
            }
            (_, Some(ending)) => ending.error().map(str::to_owned),
        };
        if let Some(prefetch) = &mut state.prefetch {
            prefetch.is_answered = true;
        }
        state.settle(pending.place, pending.silent, |writer| match error {
            Some(error) => writer.error(&error),
            None => writer.null_array(),
        });
    }

    fn reply_to_blocked(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        pending: Pending,
        popped: Popped,
    ) {
        if state.input.has_ended && popped.is_kept {
            return self.break_off_wait(cx, state, pending, popped);
        }
        let is_nothing = *popped.reply == *NOTHING;
        // If a try of a pop across groups finds its element gone, the command goes on waiting.
        let looks_on = is_nothing && state.prefetch.is_some();
        if let Some(prefetch) = &mut state.prefetch {
            prefetch.is_answered = !looks_on;
        }
        if pending.silent || is_nothing || popped.reply.starts_with(b"-") {
            state.settle(pending.place, pending.silent || looks_on, |it| {
                write_encoded(&popped.reply, it);
            });
            release_record(cx, &popped);
        } else {
            self.hand_over(cx, state, popped, pending);
        }
    }

    /// Ends a wait without a reply, and its connection with it. As in Redis, the commands behind it do not run.
    fn break_off_wait(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        pending: Pending,
        popped: Popped,
    ) {
        state.settle(pending.place, true, |_| {});
        state.is_closing = true;
        self.give_back(cx, popped, pending);
    }

    /// Ends a client's wait because its input has ended. A command that has only just begun may still find an element.
    pub(crate) fn end_wait(&mut self, cx: &mut Context, connection: ConnectionId) {
        let Some(state) = cx.connections.get(connection) else { return };
        let Some(ticket) = state.waiting.blocked.as_ref().map(|it| it.ticket) else { return };
        let awaits_element = state.awaits_element();
        match cx.calls.core.withdraw(ticket as u64) {
            false if !awaits_element => cx.calls.core.hurry(ticket as u64, true),
            is_withdrawn => self.detach_wait(cx, connection, is_withdrawn),
        }
    }

    /// Closes a connection without a reply to its blocking command, if it has one.
    pub(crate) fn abandon_wait(&mut self, cx: &mut Context, connection: ConnectionId) {
        if let Some(blocked) =
            cx.connections.get(connection).and_then(|it| it.waiting.blocked.as_ref())
        {
            let is_withdrawn = cx.calls.core.withdraw(blocked.ticket as u64);
            self.detach_wait(cx, connection, is_withdrawn);
        }
    }

    /// Leaves a wait to `returns`. `is_withdrawn`: no step is in flight, so the next one leaves before any later push.
    fn detach_wait(&mut self, cx: &mut Context, connection: ConnectionId, is_withdrawn: bool) {
        let at = cx.wall_time();
        let state = cx.connections.get_mut(connection).expect("found by the caller");
        let Blocked { wait, ticket, has_waited, .. } =
            *state.waiting.blocked.take().expect("it waits");
        let pending = cx.calls.pending[ticket].expect("it has a step");
        state.settle(pending.place, true, |_| {});
        state.is_closing = true;
        cx.stats.settled(state, pending.place, pending.command, Timing { at, took: Micros(0) });
        cx.outbox.touched.push(connection);
        let popped = Popped { wait, reply: Vec::new().into(), is_kept: has_waited || is_withdrawn };
        if is_withdrawn {
            cx.calls.pending[ticket] = None;
            cx.calls.free_tickets.push(ticket);
            self.give_back(cx, popped, pending);
        } else {
            // What was popped goes back once the step in flight has its outcome.
            cx.calls.core.hurry(ticket as u64, true);
            self.returns.insert(ticket, Return::new(popped, pending, cx.now));
        }
    }

    /// Abandons the waits that an outage has kept far beyond their timeouts, or beyond the end of their clients' input.
    pub(crate) fn abandon_overdue_waits(&mut self, cx: &mut Context) {
        let is_overdue = |state: &&Connection| {
            let Some(blocked) = &state.waiting.blocked else { return false };
            let waited = cx.now.since(began(cx, blocked));
            let beyond = Micros(waited.0.saturating_sub(OUTAGE_MAX.0));
            state.input.has_ended && waited > cx.settings.timeout
                || beyond.0 > 0 && blocked.wait.timeout().is_some_and(|timeout| beyond > timeout)
        };
        let overdue: Vec<_> = cx.connections.iter().filter(is_overdue).map(|it| it.id).collect();
        for connection in overdue {
            self.abandon_wait(cx, connection);
        }
    }

    /// Closes a connection, such as another client's, once its replies so far are sent.
    pub(crate) fn close_other(&mut self, cx: &mut Context, connection: ConnectionId) {
        self.abandon_wait(cx, connection);
        if let Some(state) = cx.connections.get_mut(connection) {
            state.is_closing = true;
            cx.outbox.touched.push(connection);
        }
    }
}

/// Executes a blocking command again whose keys have moved to different groups. It keeps its timeout.
fn begin_anew(state: &mut Connection, pending: &Pending, request: &[u8], has_waited: bool) {
    state.settle(pending.place, true, |_| {});
    state.input.put_back(request);
    state.prefetch = Some(Box::default());
    state.waiting.across =
        Some(Box::new(WaitAcross { began: pending.began, has_waited, ..WaitAcross::default() }));
    if pending.silent && state.replies.mode == ReplyMode::On {
        state.replies.mode = ReplyMode::Skip;
    }
}

/// Puts back a connection whose blocking command has its outcome.
fn go_on(cx: &mut Context, tracker: &mut Tracker, state: Box<Connection>) {
    let (connection, is_probed) = (state.id, state.burst.in_flight > 0);
    cx.connections.put_back(state);
    if is_probed {
        // A probe has sent the reply's first byte, so an invalidation would land within the reply.
        tracker.end_tracking(cx, connection);
    }
    cx.proceed(connection);
}

/// Cancels a connection's wait; returns whether it had one. An element that was popped already is still delivered.
pub(crate) fn unblock(cx: &mut Context, connection: ConnectionId, ending: Ending) -> bool {
    let Some(state) = cx.connections.get_mut(connection) else { return false };
    let mut is_unblocked = false;
    if let Some(wait) = state.waiting.across.as_mut().filter(|it| it.ending.is_none()) {
        (wait.ending, is_unblocked) = (Some(ending), true);
        cx.outbox.ready.push_back(connection);
    }
    let blocked = state.waiting.blocked.as_mut();
    let Some(blocked) = blocked.filter(|it| it.ending.is_none()) else { return is_unblocked };
    blocked.ending = Some(ending);
    cx.calls.core.hurry(blocked.ticket as u64, true);
    true
}

fn began(cx: &Context, blocked: &Blocked) -> Time {
    cx.calls.pending[blocked.ticket].map_or(cx.now, |pending| pending.began)
}

/// Cancels the wait of the client with this ID, or of all; returns how many there were.
pub(crate) fn unblock_clients(cx: &mut Context, client: Option<u64>, ending: Ending) -> usize {
    let meant = cx.connections.iter().filter(|it| client.is_none_or(|id| id == it.client.id));
    let meant: Vec<ConnectionId> = meant.map(|it| it.id).collect();
    meant.into_iter().filter(|&connection| unblock(cx, connection, ending)).count()
}
