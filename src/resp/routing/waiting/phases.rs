//! The state machine of a blocking command on keys of several groups.

use sunstar_base::{Micros, Slot, Time};

use super::attempts::current_wait;
use super::command::BlockingCommand;
use super::watchers::{self, Wakeup};
use crate::blocking::new_wait_id;
use crate::connection::{
    CancelReason, Connection, CrossGroupWait, OUTAGE_WAIT_MAX, SHORT_COMMAND_MAX, TIMEOUT_REPLY,
    WaitPhase,
};
use crate::context::Context;
use crate::protocol::{BAD_REPLY, NO_MAJORITY, UNANSWERED_WRITE, Verdict, write_encoded};
use crate::routing::state::Router;

impl Router {
    /// Takes a blocking command that waits at the gateway one step further.
    pub(crate) fn advance_wait(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
    ) -> Verdict {
        match command.timeout {
            // Reject a bad timeout here only for simple pops. Other commands fail when run, so errors come in Redis' order.
            Err(error) if command.has_only_keys_and_timeout() => return state.fail(error),
            _ if command.args.size() > SHORT_COMMAND_MAX => {
                let error = "ERR the keys to wait for exceed 256 KiB";
                return cx.reject(state, state.command().container(), error);
            }
            _ => state.client.last_active = cx.now,
        }
        let outcome = state.prefetch.get_or_insert_default().outcome.take();
        let wait = state.blocking.cross_group.get_or_insert_with(|| {
            Box::new(CrossGroupWait { started_at: cx.now, ..CrossGroupWait::default() })
        });
        if let Some(cancel) = wait.cancel_reason {
            return reply_cancelled(state, cancel);
        }
        match (wait.phase, outcome) {
            (_, Some(Err(error))) if error.is_outage() || error == UNANSWERED_WRITE => {
                on_outage(cx, state, command)
            }
            (WaitPhase::SharedPop(position), Some(Err(_))) => {
                self.try_keys(cx, state, command, position, false)
            }
            (_, Some(Err(error))) => state.fail(&error.to_string()),
            (WaitPhase::ResolvingStreamIds, Some(Ok(reply))) => {
                let Some((ids, found)) = command.parse_last_entries(&reply) else {
                    return state.fail(&BAD_REPLY.to_string());
                };
                // `ONCE` and tracking clients must run the command itself, because this read is neither recorded nor
                // tracked.
                let may_reply = command.once_args.is_none() && state.tracking.is_none();
                if let Some(found) = found.filter(|_| may_reply) {
                    return state.reply(|writer| write_encoded(found, writer));
                }
                for watcher in &mut wait.watchers {
                    watcher.command = command.watcher_call(&watcher.key_positions, &ids);
                }
                wait.last_stream_ids = Some(ids);
                self.start_watchers(cx, state, command)
            }
            (WaitPhase::ConfirmingEmpty, Some(Ok(reply))) if !command.source_exists(&reply) => {
                reply_cancelled(state, CancelReason::Timeout)
            }
            (WaitPhase::ConfirmingEmpty, Some(Ok(_))) => self.final_attempt(cx, state, command),
            // Time out after an empty final pop. Otherwise a source key of another type would trigger retries forever.
            (WaitPhase::FinalAttempt, None) if command.is_pop() && command.once_args.is_none() => {
                reply_cancelled(state, CancelReason::Timeout)
            }
            (WaitPhase::CheckingKeys, Some(Ok(found)))
                if let Ok(position) = found[..].try_into() =>
            {
                self.try_keys(cx, state, command, u32::from_le_bytes(position) as usize, false)
            }
            (WaitPhase::CheckingKeys | WaitPhase::Executing { has_all_keys: true }, _) => {
                self.start_watchers(cx, state, command)
            }
            _ if wait.has_waited && cx.rules.has_watchers() => {
                self.start_watchers(cx, state, command)
            }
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
        let wait = current_wait(state);

        if command.command.is_read() && command.once_args.is_none() {
            return self.check_keys(cx, state, command);
        }
        // Only running the command shows whether it is malformed, or whether `ONCE` has answered it before.
        let has_unchecked_args =
            !command.has_only_keys_and_timeout() && wait.phase == WaitPhase::New;
        if has_unchecked_args || command.reads_streams() || command.once_args.is_some() {
            return self.try_all_keys(cx, state, command);
        }
        // Try the key of the previous pop at once, so that busy workers share commits. Reading first would wait for its
        // locks.
        match command.keys.iter().position(|key| Some(Slot::of_key(key)) == last) {
            Some(position @ 1..) => self.try_keys(cx, state, command, position, false),
            _ => self.check_keys(cx, state, command),
        }
    }

    /// Registers a blocking command that found no element in its groups' wait queues, and handles their wakeups.
    fn start_watchers(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
    ) -> Verdict {
        if state.input.has_ended {
            state.is_closing = true;
            return Verdict::Wait;
        }
        if current_wait(state).id_and_start_time.is_none() {
            current_wait(state).may_share_pops = Self::may_share_pops(cx, state, command);
            let id = new_wait_id(cx, state);
            let rank = self.coordination.next_start_time(cx.now, cx.wall_time());
            current_wait(state).id_and_start_time = Some((id, rank));
        }
        let (connection, is_tracked) =
            (state.id, state.tracking.is_some() && command.command.is_read());
        let is_atomic = self.policy.is_atomic(state.mode());
        let wait = current_wait(state);
        let left = time_left(cx, wait, command, Micros(0));
        wait.deadline = Time(cx.now.0.saturating_add(left.unwrap_or_default().0));
        watchers::create_watchers(cx, wait, command);
        if wait.last_stream_ids.is_none()
            && let Some(work) = command.last_entries_query()
        {
            // Register the watchers before reading the last stream IDs, so that no entry added later is missed.
            watchers::renew_watchers(cx, connection, wait);
            return self.run_attempt(cx, state, WaitPhase::ResolvingStreamIds, work);
        }
        (wait.phase, wait.has_waited) = (WaitPhase::Watching, true);
        match (watchers::take_wakeup(cx, wait, command), left) {
            (Wakeup::Ready(position, serves), _) => {
                self.try_keys(cx, state, command, position, serves)
            }
            (Wakeup::ReservedForOther(position), Some(_)) => {
                self.join_key_queue(cx, state, command, position)
            }
            (Wakeup::Failed(error), _) => state.fail(&error.to_string()),
            // Run the command once more for its reply, because `ONCE` and client tracking record only real executions.
            (_, None) if command.once_args.is_some() || is_tracked => {
                self.final_attempt(cx, state, command)
            }
            (Wakeup::Nothing | Wakeup::ReservedForOther(_), _)
                if wait.watchers.iter().any(|it| !it.is_final_call || it.ticket.is_some()) =>
            {
                watchers::renew_watchers(cx, connection, wait);
                Verdict::Wait
            }
            // Confirm with one atomic read that all keys are empty. The groups checked at different times, so they may
            // have missed an element moved by `BLMOVE`, or one left after a younger client's reservation.
            (Wakeup::Nothing | Wakeup::ReservedForOther(_), None)
                if wait.unwatched_keys == 0
                    && is_atomic
                    && let Some(work) = command.source_keys_probe() =>
            {
                watchers::cancel_all(cx, wait);
                self.run_attempt(cx, state, WaitPhase::ConfirmingEmpty, work)
            }
            (_, None) => reply_cancelled(state, CancelReason::Timeout),
            _ => back_off(cx, state),
        }
    }
}

/// Keeps a client blocked during an outage, as job workers exit on unknown errors. Frees the keys reserved for it.
fn on_outage(cx: &mut Context, state: &mut Connection, command: &BlockingCommand<'_>) -> Verdict {
    watchers::cancel_all(cx, current_wait(state));
    state.is_closing |= state.input.has_ended;
    if time_left(cx, current_wait(state), command, OUTAGE_WAIT_MAX).is_some() {
        back_off(cx, state)
    } else {
        state.fail(NO_MAJORITY)
    }
}

fn back_off(cx: &mut Context, state: &mut Connection) -> Verdict {
    current_wait(state).phase = WaitPhase::BackingOff;
    cx.postpone_briefly(state)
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
