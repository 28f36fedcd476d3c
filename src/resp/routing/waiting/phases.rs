//! The state machine of a blocking command on keys of several groups.

use sunstar_base::{Micros, Slot, Time};

use super::attempts::cross_group_wait_mut;
use super::command::BlockingCommand;
use super::watchers::{self, Wakeup};
use crate::blocking::new_wait_id;
use crate::connection::{
    CancelReason, Connection, CrossGroupWait, KeyWatcher, OUTAGE_WAIT_MAX, SHORT_COMMAND_MAX,
    TIMEOUT_REPLY, WaitPhase,
};
use crate::context::Context;
use crate::protocol::{BAD_REPLY, NO_MAJORITY, UNANSWERED_WRITE_FAILURE, Verdict, write_encoded};
use crate::routing::state::Router;

impl Router {
    /// Takes a blocking command that waits at the gateway one step further.
    pub(crate) fn advance_wait(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
    ) -> Verdict {
        use WaitPhase::{
            CheckingKeys, ConfirmingEmpty, Executing, FinalAttempt, ResolvingStreamIds, SharedPop,
        };
        match command.timeout {
            // A command with further arguments reports a bad timeout only when run, as Redis may check those first.
            Err(error) if command.has_only_keys_and_timeout() => return state.fail(error),
            _ if command.args.encoded_size() > SHORT_COMMAND_MAX => {
                let error = "ERR the keys to wait for exceed 256 KiB";
                return cx.reject(state, state.command().container(), error);
            }
            _ => state.client.last_active = cx.now,
        }
        let outcome = state.prefetched_data.get_or_insert_default().outcome.take();
        let wait = state.blocking.cross_group.get_or_insert_with(|| {
            Box::new(CrossGroupWait { started_at: cx.now, ..CrossGroupWait::default() })
        });
        if let Some(cancel) = wait.cancel_reason {
            return reply_cancelled(state, cancel);
        }
        match (wait.phase, outcome) {
            (_, Some(Err(error))) if error.is_outage() || error == UNANSWERED_WRITE_FAILURE => {
                on_outage(cx, state, command)
            }
            (SharedPop(position), Some(Err(_))) => {
                self.try_ready_key(cx, state, command, position, false)
            }
            (_, Some(Err(error))) => state.fail(&error.to_string()),
            (ResolvingStreamIds, Some(Ok(reply))) => {
                let Some((ids, found)) = command.parse_last_stream_ids(&reply) else {
                    return state.fail(&BAD_REPLY.to_string());
                };
                // Reply with the entries just read, unless the command must run to be recorded for an exactly-once
                // retry (`ONCE`) or for `CLIENT TRACKING`.
                let may_reply = command.exactly_once_args.is_none() && state.tracking.is_none();
                if let Some(found) = found.filter(|_| may_reply) {
                    return state.reply(|writer| write_encoded(found, writer));
                }
                for watcher in &mut wait.key_watchers {
                    watcher.command = command.watcher_call(&watcher.key_positions, &ids);
                }
                wait.last_stream_ids = Some(ids);
                self.start_watchers(cx, state, command)
            }
            (ConfirmingEmpty, Some(Ok(reply))) if !command.parse_source_exists(&reply) => {
                reply_cancelled(state, CancelReason::Timeout)
            }
            (ConfirmingEmpty, Some(Ok(_))) => {
                self.attempt_on_all_keys(cx, state, command, FinalAttempt)
            }
            // The last pop found nothing, so time out. Rechecking would loop forever on a key of another type.
            (FinalAttempt, None) if command.is_pop() && command.exactly_once_args.is_none() => {
                reply_cancelled(state, CancelReason::Timeout)
            }
            (CheckingKeys, Some(Ok(found))) if let Ok(position) = found[..].try_into() => {
                self.try_ready_key(cx, state, command, u32::from_le_bytes(position) as usize, false)
            }
            (CheckingKeys | Executing { has_all_keys: true }, _) => {
                self.start_watchers(cx, state, command)
            }
            _ if wait.has_blocked => self.start_watchers(cx, state, command),
            _ => self.begin_wait(cx, state, command),
        }
    }

    /// Finds out whether the command has to wait.
    fn begin_wait(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
    ) -> Verdict {
        let last =
            state.blocking.last_pop_slot.take().filter(|_| self.policy.is_atomic(state.mode()));
        let wait = cross_group_wait_mut(state);

        if command.command.is_read() && command.exactly_once_args.is_none() {
            return self.check_keys_for_elements(cx, state, command);
        }
        // Run the command instead of just checking its keys: it may be malformed, or a `ONCE` retry with a stored reply.
        let has_unchecked_args =
            !command.has_only_keys_and_timeout() && wait.phase == WaitPhase::NotStarted;
        if has_unchecked_args || command.reads_streams() || command.exactly_once_args.is_some() {
            let phase = WaitPhase::Executing { has_all_keys: true };
            return self.attempt_on_all_keys(cx, state, command, phase);
        }
        // Pop from the same key as last time without checking it first, so that busy clients' pops can share a commit.
        // A check would have to wait until the other pops unlock the key.
        match command.keys.iter().position(|key| Some(Slot::of_key(key)) == last) {
            Some(position @ 1..) => self.try_ready_key(cx, state, command, position, false),
            _ => self.check_keys_for_elements(cx, state, command),
        }
    }

    /// Registers a blocking command that found no element in its groups' wait queues, and handles their wakeups.
    fn start_watchers(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
    ) -> Verdict {
        use Wakeup::{Failed, Nothing, Ready, ReservedForOther};
        if state.input.has_ended {
            state.is_closing = true;
            return Verdict::Wait;
        }
        if cross_group_wait_mut(state).id_and_start_time.is_none() {
            cross_group_wait_mut(state).may_share_pops = Self::may_share_pops(state, command);
            let id = new_wait_id(cx, state);
            let rank = self.txn_context.next_start_time(cx.now, cx.wall_time());
            cross_group_wait_mut(state).id_and_start_time = Some((id, rank));
        }
        let (connection, is_tracked) =
            (state.id, state.tracking.is_some() && command.command.is_read());
        let is_atomic = self.policy.is_atomic(state.mode());
        let wait = cross_group_wait_mut(state);
        let left = time_left(cx, wait, command, Micros(0));
        wait.deadline = Time(cx.now.0.saturating_add(left.unwrap_or_default().0));
        watchers::create_watchers(cx, wait, command);
        if wait.last_stream_ids.is_none()
            && let Some(work) = command.last_stream_entries_txn()
        {
            // Register the watchers before reading the last stream IDs, so that no entry added later is missed.
            watchers::renew_watchers(cx, connection, wait);
            return self.try_blocking_command(cx, state, WaitPhase::ResolvingStreamIds, work);
        }
        (wait.phase, wait.has_blocked) = (WaitPhase::WatchingKeys, true);
        let is_active = |it: &KeyWatcher| !it.was_sent_after_timeout || it.request_ticket.is_some();
        match (watchers::take_wakeup(cx, wait, command), left) {
            (Ready(position, serves), _) => {
                self.try_ready_key(cx, state, command, position, serves)
            }
            (ReservedForOther(position), Some(_)) => {
                self.queue_for_shared_pop(cx, state, command, position)
            }
            (Failed(error), _) => state.fail(&error.to_string()),
            // On timeout, run the command a last time instead of just replying, because the at-most-once wrapper `ONCE`
            // and client tracking record only commands that really ran.
            (_, None) if command.exactly_once_args.is_some() || is_tracked => {
                self.attempt_on_all_keys(cx, state, command, WaitPhase::FinalAttempt)
            }
            (Nothing | ReservedForOther(_), _) if wait.key_watchers.iter().any(is_active) => {
                watchers::renew_watchers(cx, connection, wait);
                Verdict::Wait
            }
            // Before timing out, confirm with one atomic read that all keys are empty. The groups checked at different
            // times, so they may have missed an element that `BLMOVE` moved between them, or one left in a key that was
            // reserved for a client that blocked later.
            (Nothing | ReservedForOther(_), None)
                if wait.unwatched_key_count == 0
                    && is_atomic
                    && let Some(work) = command.source_keys_exist_command() =>
            {
                watchers::cancel_watchers(cx, wait);
                self.try_blocking_command(cx, state, WaitPhase::ConfirmingEmpty, work)
            }
            (_, None) => reply_cancelled(state, CancelReason::Timeout),
            _ => back_off(cx, state),
        }
    }
}

/// Keeps a client blocked while a group is unavailable, because job queue workers exit on errors that they do not know.
/// Releases the keys that were set aside for the client.
fn on_outage(cx: &mut Context, state: &mut Connection, command: &BlockingCommand<'_>) -> Verdict {
    watchers::cancel_watchers(cx, cross_group_wait_mut(state));
    state.is_closing |= state.input.has_ended;
    let left = time_left(cx, cross_group_wait_mut(state), command, OUTAGE_WAIT_MAX);
    if left.is_some() { back_off(cx, state) } else { state.fail(NO_MAJORITY) }
}

fn back_off(cx: &mut Context, state: &mut Connection) -> Verdict {
    cross_group_wait_mut(state).phase = WaitPhase::BackingOff;
    cx.postpone_command_briefly(state)
}

fn reply_cancelled(state: &mut Connection, cancel: CancelReason) -> Verdict {
    match cancel.error() {
        Some(error) => state.fail(error),
        None => state.reply(|writer| write_encoded(TIMEOUT_REPLY, writer)),
    }
}

/// The time left until `grace` after the command's timeout; `None` if that has passed.
fn time_left(
    cx: &Context,
    wait: &CrossGroupWait,
    command: &BlockingCommand<'_>,
    grace: Micros,
) -> Option<Micros> {
    let timeout = match command.timeout.unwrap_or(Micros(1)) {
        Micros(0) => u64::MAX,
        timeout => timeout.0.saturating_add(grace.0),
    };
    Some(Micros(timeout.saturating_sub(cx.now.since(wait.started_at).0))).filter(|left| left.0 > 0)
}
