//! What a wait across groups does next.

use sunstar_base::{Micros, Slot, Time};

use super::command::BlockingCommand;
use super::tries::wait_in;
use super::watchers::{self, Wakeup};
use crate::blocking::new_name;
use crate::connection::{
    Connection, Ending, NOTHING, OUTAGE_MAX, SHORT_MAX, WaitAcross, WaitPhase,
};
use crate::context::Context;
use crate::protocol::{NO_MAJORITY, UNANSWERED, UNREADABLE, Verdict, write_encoded};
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
            // Any other command gets its error from its first try, which checks the arguments in Redis' order.
            Err(error) if command.is_plain() => return state.fail(error),
            _ if command.args.size() > SHORT_MAX => {
                return cx.reject(
                    state,
                    state.called().container(),
                    "ERR the keys to wait for exceed 256 KiB",
                );
            }
            _ => state.client.heard = cx.now,
        }
        let outcome = state.prefetch.get_or_insert_default().outcome.take();
        let wait = state
            .waiting
            .across
            .get_or_insert_with(|| Box::new(WaitAcross { began: cx.now, ..WaitAcross::default() }));
        if let Some(ending) = wait.ending {
            return end(state, ending);
        }
        match (wait.phase, outcome) {
            (_, Some(Err(error))) if error.is_outage() || error == UNANSWERED => {
                outwait(cx, state, command)
            }
            (WaitPhase::Serving(position), Some(Err(_))) => {
                self.try_up_to(cx, state, command, position, false)
            }
            (_, Some(Err(error))) => state.fail(&error.to_string()),
            (WaitPhase::Resolving, Some(Ok(reply))) => {
                let Some((ids, found)) = command.read_last_entries(&reply) else {
                    return state.fail(&UNREADABLE.to_string());
                };
                // This reply will not do under `ONCE` or for a caching client: only a try is remembered, or tracked.
                if let Some(found) =
                    found.filter(|_| command.once.is_none() && state.tracking.is_none())
                {
                    return state.reply(|writer| write_encoded(found, writer));
                }
                for watcher in &mut wait.watchers {
                    watcher.command = command.watched(&watcher.positions, &ids);
                }
                wait.last_ids = Some(ids);
                self.watch(cx, state, command)
            }
            (WaitPhase::Confirming, Some(Ok(reply))) if !command.has_source(&reply) => {
                end(state, Ending::Timeout)
            }
            (WaitPhase::Confirming, Some(Ok(_))) => self.conclude(cx, state, command),
            // A last pop has found nothing. A source of another type would be counted again and again.
            (WaitPhase::Concluding, None) if command.pops() && command.once.is_none() => {
                end(state, Ending::Timeout)
            }
            (WaitPhase::Looking, Some(Ok(found))) if let Ok(position) = found[..].try_into() => {
                self.try_up_to(cx, state, command, u32::from_le_bytes(position) as usize, false)
            }
            (WaitPhase::Looking | WaitPhase::Trying { is_whole: true }, _) => {
                self.watch(cx, state, command)
            }
            _ if wait.has_waited && cx.rules.has_watchers() => self.watch(cx, state, command),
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
        let last = state.waiting.last_source.take().filter(|_| self.policy.is_atomic(state.mode()));
        let wait = wait_in(state);

        if command.command.reads() && command.once.is_none() {
            return self.look(cx, state, command);
        }
        // Only running the command shows whether it is malformed, or whether `ONCE` has answered it before.
        if !command.is_plain() && wait.phase == WaitPhase::New
            || command.reads_streams()
            || command.once.is_some()
        {
            return self.try_whole(cx, state, command);
        }
        // Trying at once lets busy workers share their commits. A look would wait for the locks of the last pop.
        match command.keys.iter().position(|key| Some(Slot::of_key(key)) == last) {
            Some(position @ 1..) => self.try_up_to(cx, state, command, position, false),
            _ => self.look(cx, state, command),
        }
    }

    /// Sets up the command's watchers after it has found nothing, and acts on what they report.
    fn watch(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
    ) -> Verdict {
        if state.input.has_ended {
            state.is_closing = true;
            return Verdict::Wait;
        }
        if wait_in(state).name.is_none() {
            wait_in(state).is_sociable = Self::is_sociable(cx, state, command);
            wait_in(state).name =
                Some((new_name(cx, state), self.coordination.next_since(cx.now, cx.wall_time())));
        }
        let (connection, is_tracked) =
            (state.id, state.tracking.is_some() && command.command.reads());
        let is_atomic = self.policy.is_atomic(state.mode());
        let wait = wait_in(state);
        let left = time_left(cx, wait, command, Micros(0));
        wait.deadline = Time(cx.now.0.saturating_add(left.unwrap_or_default().0));
        watchers::arrange(cx, wait, command);
        if wait.last_ids.is_none()
            && let Some(work) = command.last_entries()
        {
            // The watchers go first, so that any entry added after this read finds them waiting.
            watchers::renew(cx, connection, wait);
            return self.run_try(cx, state, WaitPhase::Resolving, work);
        }
        (wait.phase, wait.has_waited) = (WaitPhase::Watching, true);
        match (watchers::take_wakeup(cx, wait, command), left) {
            (Wakeup::Ready(position, serves), _) => {
                self.try_up_to(cx, state, command, position, serves)
            }
            (Wakeup::Invited(position), Some(_)) => self.join_line(cx, state, command, position),
            (Wakeup::Failed(error), _) => state.fail(&error.to_string()),
            // A last try gives the reply, because only a try is remembered by `ONCE`, or tracked for a caching client.
            (_, None) if command.once.is_some() || is_tracked => self.conclude(cx, state, command),
            (Wakeup::Nothing | Wakeup::Invited(_), _)
                if wait.watchers.iter().any(|it| !it.is_last || it.ticket.is_some()) =>
            {
                watchers::renew(cx, connection, wait);
                Verdict::Wait
            }
            // The watchers have looked at different moments, between which another client's `BLMOVE` may have been served.
            // Nor have they waited for younger clients' reservations, behind which an element may be left.
            (Wakeup::Nothing | Wakeup::Invited(_), None)
                if wait.unwatched == 0
                    && is_atomic
                    && let Some(work) = command.look_at_sources() =>
            {
                watchers::dismiss_all(cx, wait);
                self.run_try(cx, state, WaitPhase::Confirming, work)
            }
            (_, None) => end(state, Ending::Timeout),
            _ => rest(cx, state),
        }
    }
}

/// Lets a wait outlast an outage, because workers exit on errors that they do not know. Frees its reserved keys.
fn outwait(cx: &mut Context, state: &mut Connection, command: &BlockingCommand<'_>) -> Verdict {
    watchers::dismiss_all(cx, wait_in(state));
    state.is_closing |= state.input.has_ended;
    if time_left(cx, wait_in(state), command, OUTAGE_MAX).is_some() {
        rest(cx, state)
    } else {
        state.fail(NO_MAJORITY)
    }
}

fn rest(cx: &mut Context, state: &mut Connection) -> Verdict {
    wait_in(state).phase = WaitPhase::Resting;
    cx.try_later(state)
}

fn end(state: &mut Connection, ending: Ending) -> Verdict {
    match ending.error() {
        Some(error) => state.fail(error),
        None => state.reply(|writer| write_encoded(NOTHING, writer)),
    }
}

/// The time left until `grace` after the command's timeout; `None` if that has passed.
fn time_left(
    cx: &Context,
    wait: &WaitAcross,
    command: &BlockingCommand<'_>,
    grace: Micros,
) -> Option<Micros> {
    let timeout = match command.timeout.unwrap_or(Micros(1)) {
        Micros(0) => u64::MAX,
        timeout => timeout.0.saturating_add(grace.0),
    };
    Some(Micros(timeout.saturating_sub(cx.now.since(wait.began).0))).filter(|left| left.0 > 0)
}
