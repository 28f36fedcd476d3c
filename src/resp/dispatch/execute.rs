//! Looks a command up, checks it, and calls its handler.

use sunstar_commands::{Command, Flags, Id};

use super::redacting::with_redacted;
use super::sizes::check_sizes;
use crate::access::{audit_command, is_audited};
use crate::commands::{ExecutionMode, Handler, execution_mode};
use crate::connection::{Connection, IN_FLIGHT_COMMANDS_MAX, ReplyMode};
use crate::context::Pause;
use crate::gateway::Gateway;
use crate::plan::{Traits, Watchlist};
use crate::protocol::{
    Args, ECHOED_BYTES_MAX, SHUTDOWN_ERROR, Verdict, arity_text, keys, printable_prefix,
    unknown_command, wrong_arity,
};
use crate::routing::end_cross_group_wait;

/// Words that begin lines of an HTTP request. A web page could have a browser send one whose body holds commands.
const HTTP_KEYWORDS: [&[u8]; 2] = [b"post", b"host:"];

impl Gateway {
    /// Executes one command, or puts it in flight.
    pub(super) fn execute(&mut self, state: &mut Connection, args: Args<'_>) -> Verdict {
        use ExecutionMode::{Exclusive, Immediate, RoutedByKeys};
        if state.runs_exclusive_command() && !state.is_consecutive_publish(args) {
            return Verdict::Wait;
        }
        if state.prefetched_data.as_ref().is_some_and(|prefetch| prefetch.is_command_answered) {
            return self.record_executed_command(state, state.last_command, args, Verdict::Done);
        }
        state.hold_reply_for_invalidations();
        // Most commands have the same name as the one before, which saves the lookup.
        let name = args.at(0);
        let same = state.last_command.map(Command::container).filter(|last| last.is_named(name));
        let other = || {
            Command::for_client(name)
                .inspect(|it| state.client.sentinel_usage.record_command(it.id))
        };
        let Some(command) = same.or_else(other) else {
            if HTTP_KEYWORDS.iter().any(|part| name.eq_ignore_ascii_case(part)) {
                state.warn_and_close("it sends HTTP, perhaps for a web page (POST or Host:)");
                return Verdict::Rejected;
            }
            state.abort_multi();
            state.replies.error(&unknown_command(args));
            return self.record_executed_command(state, None, args, Verdict::Rejected);
        };
        if !command.arity_ok(args.len()) {
            let mut error = wrong_arity(command.name);
            if command.id == Id::EXEC {
                // As in Redis, an `EXEC` with arguments discards the transaction.
                (state.multi.queued, state.multi.watched) = (None, Watchlist::default());
                error =
                    format!("EXECABORT Transaction discarded because of: {}", arity_text("exec"));
            }
            let status = self.cx.reject(state, command, &error);
            return self.record_executed_command(state, Some(command), args, status);
        }
        if self.cx.is_draining(state.mode())
            && (command.id == Id::EXEC || !command.has(Flags::LOADING))
        {
            let status = self.cx.reject_or_abort(state, command, SHUTDOWN_ERROR);
            return self.record_executed_command(state, Some(command), args, status);
        }
        let found = if command.is_container() { subcommand_of(command, args) } else { Ok(command) };
        let resolved = found.as_ref().map_or(command, |resolved| *resolved);
        if found.is_ok()
            && let Err(error) = check_sizes(&self.cx, resolved, args)
        {
            let status = self.cx.reject(state, command, &error);
            return self.record_executed_command(state, Some(resolved), args, status);
        }
        // Pub/Sub is always checked: a user with all commands and keys may still lack channels.
        if (!self.acl.needs_no_check(state) || matches!(command.id, Id::PubSub(_)))
            && found.is_ok()
            && let Err(status) = self.acl.authorize(&mut self.cx, state, resolved, args)
        {
            return self.record_executed_command(state, Some(resolved), args, status);
        }
        let is_health_check = matches!(resolved.id, Id::PING | Id::ROLE | Id::INFO);
        if is_health_check || self.cx.availability.needs_command_check() {
            self.cx.update_availability(self.acl.users_freshness());
            if let Err(status) = self.cx.check_availability(state, resolved) {
                return self.record_executed_command(state, Some(resolved), args, status);
            }
        }
        // A write pause does not hold scripts back here, because only a script's source, found later, shows if it writes.
        let is_held = |pause: Pause| {
            pause.delays_command(!resolved.runs_script() && may_write(state, resolved), self.cx.now)
        };
        if self.cx.postponed_clients.active_client_pause.is_some_and(is_held) {
            return self.cx.postpone_current_command(state);
        }
        let run = execution_mode(resolved.id);
        if matches!(run, Exclusive(_)) && !state.all_answered()
            || would_delay_invalidation(state, resolved, args)
            || !state.batch.deferred_publishes.is_empty() && may_run_script(state, resolved)
        {
            return Verdict::Wait;
        }
        state.last_command = Some(resolved);
        let status = match (run, found) {
            _ if state.client_modes.is_monitor && resolved.has(Flags::READONLY | Flags::WRITE) => {
                self.cx.reject(state, command, "ERR Replica can't interact with the keyspace")
            }
            (_, Err(error)) => self.cx.reject(state, command, &error),
            _ if state.is_resp2_subscriber()
                && let Some(error) = state.subscribe_mode_error(resolved) =>
            {
                self.cx.reject(state, command, &error)
            }
            _ if state.multi.queued.is_some() && !bypasses_multi(command.id) => {
                self.queue_for_exec(state, resolved, args)
            }
            (Immediate(run) | Exclusive(run), _) => {
                self.run_command_handler(state, resolved, run, args)
            }
            (RoutedByKeys, _) => self.router.run_key_command(&mut self.cx, state, resolved, args),
        };
        self.record_executed_command(state, Some(resolved), args, status)
    }

    fn run_command_handler(
        &mut self,
        state: &mut Connection,
        command: &'static Command,
        handler: &dyn Handler,
        args: Args<'_>,
    ) -> Verdict {
        let status = handler.run(self, state, args);
        if status != Verdict::Wait && is_audited(command, args) {
            with_redacted(command, args, |shown| audit_command(state, shown));
        }
        status
    }

    /// Updates statistics, `MONITOR`, tracking and the reply mode after a command, unless it has to wait.
    #[inline(always)]
    #[expect(
        clippy::inline_always,
        reason = "in every command, and the call costs as much as the work"
    )]
    fn record_executed_command(
        &mut self,
        state: &mut Connection,
        command: Option<&'static Command>,
        args: Args<'_>,
        status: Verdict,
    ) -> Verdict {
        match (status, command) {
            (Verdict::Wait, Some(command)) if state.tracking.is_some() => {
                self.tracker.track_blocking_read(state, command, args);
                return status;
            }
            (Verdict::Wait, _) => return status,
            (Verdict::Done, Some(command)) => with_redacted(command, args, |shown| {
                // A command that was only queued by `MULTI` is counted when it is executed.
                if state.multi.queued.is_none() || bypasses_multi(command.id) {
                    self.cx.stats.record_immediate(state, command, shown, self.cx.wall_time());
                }
                self.monitors.show_command(&mut self.cx, state, command, shown);
            }),
            (Verdict::InFlight, Some(command)) => with_redacted(command, args, |shown| {
                if self.cx.stats.is_slow_log_on() {
                    state.save_slow_log_args(shown);
                }
                self.monitors.show_command(&mut self.cx, state, command, shown);
            }),
            _ => _ = self.cx.stats.record_error(state, command),
        }
        if state.prefetched_data.take().is_some() {
            // Drop the cached function libraries, which may be stale if the command was rejected before it checked them.
            state.libraries = None;
            state.blocking.feed_reader = None;
            end_cross_group_wait(&mut self.cx, state.blocking.cross_group.take());
        }
        if state.tracking.is_some() {
            let scripts_report =
                self.router.plan_context(&self.cx, state).reports_keys_read_by_scripts();
            self.tracker.record_reads(state, command, args, status, scripts_report);
        }
        if state.replies.client_reply_mode != ReplyMode::Off {
            let skips = std::mem::take(&mut state.replies.skips_next);
            state.replies.client_reply_mode = if skips { ReplyMode::Skip } else { ReplyMode::On };
        }
        status
    }
}

/// Whether the command may change something; for `EXEC`, whether one of the queued commands may.
fn may_write(state: &Connection, command: &'static Command) -> bool {
    let queued = || state.multi.queued.as_ref().is_some_and(|transaction| transaction.writes());
    command.has(Flags::WRITE)
        || command.publishes()
        // Redis pauses `PFCOUNT` too, because it may cache its result in the key.
        || command.id == Id::PFCOUNT
        || command.runs_script() && !command.is_read()
        || command.id == Id::EXEC && queued()
}

/// Whether the command may run a script. If so, it waits for earlier `PUBLISH` commands that are still deferred, or the
/// script's messages could overtake theirs.
fn may_run_script(state: &Connection, command: &'static Command) -> bool {
    match &state.multi.queued {
        Some(queued) => {
            command.id == Id::EXEC && queued.key_commands.has_any_trait(Traits::ANY_KEYS)
        }
        None => command.runs_script() || command.id == Id::ONCE,
    }
}

/// Whether a `CLIENT TRACKING` client's command must wait for its commands in flight. Invalidations of keys being read
/// (of all keys, if an `EXEC` is answered in parts) are held until all replies are sent. So overlapping such a command
/// with a write would deliver the write's invalidation too late.
#[inline]
fn would_delay_invalidation(state: &Connection, command: &'static Command, args: Args<'_>) -> bool {
    let Some(tracking) = state.tracking.as_ref().filter(|_| state.batch.in_flight > 0) else {
        return false;
    };
    if !tracking.in_flight_read_keys.is_empty() {
        return state.is_writing() || may_write(state, command);
    }
    let reads = command.has(Flags::READONLY) || command.runs_script();
    let is_in_pieces = command.id == Id::EXEC
        && state.multi.queued.as_ref().is_some_and(|it| !it.keyless_commands.is_empty());
    state.is_writing()
        && (is_in_pieces
            || reads && keys::command_keys(command, args).any(|key| tracking.would_track(key)))
}

/// Whether a command is executed at once, not queued, after `MULTI`.
const fn bypasses_multi(id: Id) -> bool {
    matches!(id, Id::DISCARD | Id::EXEC | Id::MULTI | Id::QUIT | Id::RESET | Id::WATCH)
}

/// The subcommand that follows a container's name, as in `CLIENT LIST`; without one, the container itself.
fn subcommand_of(container: &'static Command, args: Args<'_>) -> Result<&'static Command, String> {
    let Some(given) = args.get(1) else { return Ok(container) };
    match container.subcommand(given) {
        Some(subcommand) if subcommand.arity_ok(args.len()) => Ok(subcommand),
        Some(subcommand) => Err(wrong_arity(subcommand.name)),
        None => {
            let (given, name) =
                (printable_prefix(given, ECHOED_BYTES_MAX), container.name.to_ascii_uppercase());
            Err(format!("ERR unknown subcommand '{given}'. Try {name} HELP."))
        }
    }
}

impl Connection {
    /// Whether the command continues a run of `PUBLISH` commands. It need not wait, because the broker keeps the order
    /// of short messages.
    fn is_consecutive_publish(&self, args: Args<'_>) -> bool {
        self.batch.in_flight < IN_FLIGHT_COMMANDS_MAX
            && !self.batch.ends_with_long_message
            && self.last_command.is_some_and(|last| last.publishes() && last.is_named(args.at(0)))
    }
}
