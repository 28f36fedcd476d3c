//! Looks a command up, checks it, and calls its handler.

use sunstar_commands::{Command, Flags, Id};

use super::sizes::check_sizes;
use crate::access::audit;
use crate::commands::{Handler, Run, run_of};
use crate::connection::{BURST_MAX, Connection, ReplyMode};
use crate::context::Pause;
use crate::gateway::Gateway;
use crate::plan::{Traits, Watchlist};
use crate::protocol::{
    Args, ECHOED_MAX, STOPPING, Verdict, arity_of, echoed, keys, unknown, wrong_arity,
};
use crate::routing::end_wait_across;

/// Words that begin lines of an HTTP request. A web page could have a browser send one whose body holds commands.
const PARTS_OF_HTTP: [&[u8]; 2] = [b"post", b"host:"];

impl Gateway {
    /// Executes one command, or puts it in flight.
    pub(super) fn execute(&mut self, state: &mut Connection, args: Args<'_>) -> Verdict {
        if state.is_exclusive() && !state.goes_on_publishing(args) {
            return Verdict::Wait;
        }
        if state.prefetch.as_ref().is_some_and(|prefetch| prefetch.is_answered) {
            return self.answered(state, state.last, args, Verdict::Done);
        }
        state.leave_gap();
        // Most commands have the same name as the one before, which saves the lookup.
        let name = args.at(0);
        let same = state.last.map(Command::container).filter(|last| last.is_named(name));
        let other = || Command::named(name).inspect(|it| state.client.usage.note(it.id));
        let Some(command) = same.or_else(other) else {
            if PARTS_OF_HTTP.iter().any(|part| name.eq_ignore_ascii_case(part)) {
                state.hang_up("it sends HTTP, perhaps for a web page (POST or Host:)");
                return Verdict::Rejected;
            }
            state.spoil();
            state.replies.error(&unknown(args));
            return self.answered(state, None, args, Verdict::Rejected);
        };
        if !command.accepts(args.len()) {
            let mut error = wrong_arity(command.name);
            if command.id == Id::EXEC {
                // As in Redis, an `EXEC` with arguments discards the transaction.
                (state.multi.queued, state.multi.watched) = (None, Watchlist::default());
                error = format!("EXECABORT Transaction discarded because of: {}", arity_of("exec"));
            }
            let verdict = self.cx.reject(state, command, &error);
            return self.answered(state, Some(command), args, verdict);
        }
        if self.cx.is_draining(state.mode())
            && (command.id == Id::EXEC || !command.has(Flags::LOADING))
        {
            let verdict = self.cx.reject_or_abort(state, command, STOPPING);
            return self.answered(state, Some(command), args, verdict);
        }
        let found = if command.is_container() { subcommand_of(command, args) } else { Ok(command) };
        let called = found.as_ref().map_or(command, |called| *called);
        if found.is_ok()
            && let Err(error) = check_sizes(&self.cx, state, called, args)
        {
            let verdict = self.cx.reject(state, command, &error);
            return self.answered(state, Some(called), args, verdict);
        }
        // Pub/Sub is always checked: a user with all commands and keys may still lack channels.
        if (!self.access.needs_no_check(state) || matches!(command.id, Id::PubSub(_)))
            && found.is_ok()
            && let Err(verdict) = self.access.screen(&mut self.cx, state, called, args)
        {
            return self.answered(state, Some(called), args, verdict);
        }
        if matches!(called.id, Id::PING | Id::ROLE | Id::INFO) || self.cx.service.checks_commands()
        {
            self.cx.review_service(self.access.freshness());
            if let Err(verdict) = self.cx.check_service(state, called) {
                return self.answered(state, Some(called), args, verdict);
            }
        }
        // Whether a script may write is known once its source is.
        let is_held =
            |pause: Pause| pause.holds(!called.runs_script() && writes(state, called), self.cx.now);
        if self.cx.postponed.pause.is_some_and(is_held) {
            return self.cx.postpone(state);
        }
        let run = run_of(called.id);
        if matches!(run, Run::Alone(_)) && !state.is_settled()
            || would_delay_invalidation(state, called, args)
            || !state.burst.messages.is_empty() && may_run_script(state, called)
        {
            return Verdict::Wait;
        }
        state.last = Some(called);
        let verdict = match (run, found) {
            _ if state.modes.monitors && called.has(Flags::READONLY | Flags::WRITE) => {
                self.cx.reject(state, command, "ERR Replica can't interact with the keyspace")
            }
            (_, Err(error)) => self.cx.reject(state, command, &error),
            _ if state.only_listens()
                && let Some(error) = state.subscriber_error(called) =>
            {
                self.cx.reject(state, command, &error)
            }
            _ if state.multi.queued.is_some() && !ends_queue(command.id) => {
                self.queue(state, called, args)
            }
            (Run::Here(run) | Run::Alone(run), _) => self.run_here(state, called, run, args),
            (Run::Keyed, _) => self.router.keyed(&mut self.cx, state, called, args),
        };
        self.answered(state, Some(called), args, verdict)
    }

    fn run_here(
        &mut self,
        state: &mut Connection,
        called: &'static Command,
        handler: &dyn Handler,
        args: Args<'_>,
    ) -> Verdict {
        let verdict = handler.run(self, state, args);
        if verdict != Verdict::Wait {
            audit(state, called, args);
        }
        verdict
    }

    /// Takes note of what became of a command, unless it has to wait.
    #[inline]
    fn answered(
        &mut self,
        state: &mut Connection,
        called: Option<&'static Command>,
        args: Args<'_>,
        verdict: Verdict,
    ) -> Verdict {
        match (verdict, called) {
            (Verdict::Wait, Some(called)) if state.tracking.is_some() => {
                self.tracker.note_try(state, called, args);
                return verdict;
            }
            (Verdict::Wait, _) => return verdict,
            (Verdict::Done, Some(called)) => {
                // A command that was only queued by `MULTI` is counted when it is executed.
                if state.multi.queued.is_none() || ends_queue(called.id) {
                    self.cx.stats.answered(state, called, args, self.cx.wall_time());
                }
                self.monitors.show_command(&mut self.cx, state, called, args);
            }
            (Verdict::Begun, Some(called)) => {
                if self.cx.stats.wants_notes() {
                    state.note(called, args);
                }
                self.monitors.show_command(&mut self.cx, state, called, args);
            }
            _ => _ = self.cx.stats.take_failure(state),
        }
        if state.prefetch.take().is_some() {
            // The command was rejected before it could look at what the registry said.
            state.libraries = None;
            end_wait_across(&mut self.cx, state.waiting.across.take());
        }
        if state.tracking.is_some() {
            let scripts_report = self.router.situation(&self.cx, state).reports_reads();
            self.tracker.note_reads(state, called, args, verdict, scripts_report);
        }
        if state.replies.mode != ReplyMode::Off {
            let skips = std::mem::take(&mut state.replies.skips_next);
            state.replies.mode = if skips { ReplyMode::Skip } else { ReplyMode::On };
        }
        verdict
    }
}

/// Whether the command may change something; for `EXEC`, whether one of the queued commands may.
fn writes(state: &Connection, called: &'static Command) -> bool {
    let queued = || state.multi.queued.as_ref().is_some_and(|transaction| transaction.writes());
    called.has(Flags::WRITE)
        || called.publishes()
        // Redis pauses `PFCOUNT` too, because it may cache its result in the key.
        || called.id == Id::PFCOUNT
        || called.runs_script() && !called.reads()
        || called.id == Id::EXEC && queued()
}

/// Whether the command may run a script. It then waits for the burst's messages, which the script's own would overtake.
fn may_run_script(state: &Connection, called: &'static Command) -> bool {
    match &state.multi.queued {
        Some(transaction) => called.id == Id::EXEC && transaction.work.has(Traits::ANY_KEYS),
        None => called.runs_script() || called.id == Id::ONCE,
    }
}

/// Whether a caching client's command has to wait for the next burst. What a burst reads is invalidated only behind all its
/// replies, which is too late for a write among them. So is everything during an `EXEC` that is answered piece by piece.
#[inline]
fn would_delay_invalidation(state: &Connection, called: &'static Command, args: Args<'_>) -> bool {
    let Some(tracking) = state.tracking.as_ref().filter(|_| state.burst.in_flight > 0) else {
        return false;
    };
    if !tracking.reads.is_empty() {
        return state.is_writing() || writes(state, called);
    }
    let reads = called.has(Flags::READONLY) || called.runs_script();
    let is_in_pieces =
        called.id == Id::EXEC && state.multi.queued.as_ref().is_some_and(|it| !it.plain.is_empty());
    state.is_writing()
        && (is_in_pieces || reads && keys::of(called, args).any(|key| tracking.wants(key)))
}

/// Whether a command is executed at once also after `MULTI`.
const fn ends_queue(id: Id) -> bool {
    matches!(id, Id::DISCARD | Id::EXEC | Id::MULTI | Id::QUIT | Id::RESET | Id::WATCH)
}

/// The subcommand that follows a container's name, as in `CLIENT LIST`; without one, the container itself.
fn subcommand_of(container: &'static Command, args: Args<'_>) -> Result<&'static Command, String> {
    let Some(given) = args.get(1) else { return Ok(container) };
    match container.subcommand(given) {
        Some(subcommand) if subcommand.accepts(args.len()) => Ok(subcommand),
        Some(subcommand) => Err(wrong_arity(subcommand.name)),
        None => {
            let (given, name) = (echoed(given, ECHOED_MAX), container.name.to_ascii_uppercase());
            Err(format!("ERR unknown subcommand '{given}'. Try {name} HELP."))
        }
    }
}

impl Connection {
    /// Whether the command is a further `PUBLISH` behind exclusive ones. It may join them: the broker keeps their order.
    fn goes_on_publishing(&self, args: Args<'_>) -> bool {
        self.burst.in_flight < BURST_MAX
            && self.last.is_some_and(|last| last.publishes() && last.is_named(args.at(0)))
    }
}
