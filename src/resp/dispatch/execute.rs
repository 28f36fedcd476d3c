//! Looks a command up, checks it, and calls its handler.

use crate::access::audit;
use crate::connection::{BURST_MAX, Connection, ReplyMode};
use crate::gateway::Gateway;
use crate::protocol::{Args, TOLD_MAX, Verdict, told, unknown, wrong_arity};
use crate::table::{Called, Handler, Run, Word, find};

/// What requests of HTTP begin with that a web page may have a browser send, and what follows in any: their body
/// could be commands.
const PARTS_OF_HTTP: [&[u8]; 2] = [b"post", b"host:"];

/// Libraries that send anything again by themselves do so after `LOADING`.
const STOPPING: &str = "LOADING the node is being stopped: ask another one, or this one later";

impl Gateway {
    /// Executes one command, or puts it in flight.
    pub(super) fn execute(&mut self, state: &mut Connection, args: Args<'_>) -> Verdict {
        if state.is_alone() && !state.goes_on_publishing(args) {
            return Verdict::Wait;
        }
        if state.prefetch.as_ref().is_some_and(|prefetch| prefetch.is_answered) {
            return self.answered(state, state.last, args, Verdict::Done);
        }
        // Most commands are like the one before.
        let name = args.at(0);
        let same = state.last.map(|last| last.command).filter(|last| last.is_called(name));
        let Some(command) = same.or_else(|| find(name)) else {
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
            if command.name == "exec" {
                // Whoever says `EXEC` has nothing to add to it.
                (state.multi.queued, state.multi.watched) = (None, Vec::new());
                error = error.replace("ERR", "EXECABORT Transaction discarded because of:");
            }
            let verdict = self.cx.reject(state, command, &error);
            return self.answered(state, Some(command.into()), args, verdict);
        }
        if self.cx.is_parting && (command.name == "exec" || !Called::from(command).has("loading")) {
            let verdict = self.cx.reject_or_abort(state, command.into(), STOPPING);
            return self.answered(state, Some(command.into()), args, verdict);
        }
        let word = match command.run {
            Run::Words(words) => find_word(words, args).map(Some),
            _ => Ok(None),
        };
        let called = Called { command, word: word.as_ref().ok().copied().flatten() };
        // A user with all commands and keys may still lack channels.
        if (!self.access.waves_through(state) || command.group == "pubsub")
            && word.is_ok()
            && let Err(verdict) = self.access.screen(&mut self.cx, state, called, args)
        {
            return self.answered(state, Some(called), args, verdict);
        }
        if self
            .cx
            .postponed
            .pause
            .is_some_and(|pause| pause.holds(writes(state, called), self.cx.now))
        {
            return self.cx.postpone(state);
        }
        if matches!(command.run, Run::Alone(_) | Run::Words(_)) && !state.is_settled() {
            return Verdict::Wait;
        }
        state.last = Some(called);
        let verdict = match (command.run, word) {
            _ if state.modes.monitors && (called.has("readonly") || called.has("write")) => {
                self.cx.reject(state, command, "ERR Replica can't interact with the keyspace")
            }
            (_, Err(error)) => self.cx.reject(state, command, &error),
            _ if state.only_listens()
                && let Some(error) = state.listeners_error(called) =>
            {
                self.cx.reject(state, command, &error)
            }
            _ if state.multi.queued.is_some() && !command.ends_queue() => {
                self.queue(state, called, args)
            }
            (Run::Here(run) | Run::Alone(run), _) => self.run_here(state, (called, run), args),
            (Run::Keys(native), _) => self.router.keyed(&mut self.cx, state, command, native, args),
            (Run::Words(_), Ok(word)) => {
                let word = word.expect("a container is called by one of its words");
                self.run_here(state, (called, word.run), args)
            }
        };
        self.answered(state, Some(called), args, verdict)
    }

    fn run_here(
        &mut self,
        state: &mut Connection,
        (called, run): (Called, Handler),
        args: Args<'_>,
    ) -> Verdict {
        let verdict = run(self, state, args);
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
        called: Option<Called>,
        args: Args<'_>,
        verdict: Verdict,
    ) -> Verdict {
        match (verdict, called) {
            (Verdict::Wait, _) => return verdict,
            (Verdict::Done, Some(called)) => {
                self.cx.stats.answered(state, called, args, self.cx.wall_time());
                self.monitors.show_command(&mut self.cx, state, called, args);
            }
            (Verdict::Begun, Some(called)) => {
                if self.cx.stats.wants_notes() {
                    state.note(args);
                }
                self.monitors.show_command(&mut self.cx, state, called, args);
            }
            _ => _ = self.cx.stats.take_failure(state),
        }
        if state.prefetch.take().is_some() {
            // The command was rejected before it could look at what the registry said.
            state.libraries = None;
        }
        if state.tracking.is_some() {
            self.tracker.note_reads(state, called, args, verdict);
        }
        if state.replies.mode != ReplyMode::Off {
            let skips = std::mem::take(&mut state.replies.skips_next);
            state.replies.mode = if skips { ReplyMode::Skip } else { ReplyMode::On };
        }
        verdict
    }
}

/// Whether the command may change something, or, if it is `EXEC`, one of those that it has executed.
fn writes(state: &Connection, called: Called) -> bool {
    let queued = || state.multi.queued.as_ref().is_some_and(|transaction| transaction.writes());
    called.has("write")
        || called.publishes()
        || called.command.runs_script() && !called.command.reads()
        || called.command.name == "exec" && queued()
}

/// The word that follows the command's name.
fn find_word(words: &'static [Word], args: Args<'_>) -> Result<&'static Word, String> {
    let container = args.text(0).to_ascii_uppercase();
    let given = args.get(1).unwrap_or_default();
    let is_it = |word: &&Word| {
        given.eq_ignore_ascii_case(word.name.as_bytes())
            && word.name.is_empty() == (args.len() == 1)
    };
    let found = words.iter().find(is_it);
    match found {
        Some(word) if word.accepts(args.len()) => Ok(word),
        Some(word) => {
            let name = format!("{}|{}", container.to_ascii_lowercase(), word.name);
            Err(wrong_arity(&name))
        }
        None => {
            let given = told(given, TOLD_MAX);
            Err(format!("ERR unknown subcommand '{given}'. Try {container} HELP."))
        }
    }
}

impl Connection {
    /// Whether this command may join those in flight although they are alone: the broker keeps messages in order.
    fn goes_on_publishing(&self, args: Args<'_>) -> bool {
        self.burst.in_flight < BURST_MAX
            && self.last.is_some_and(|last| last.publishes() && last.command.is_called(args.at(0)))
    }
}
