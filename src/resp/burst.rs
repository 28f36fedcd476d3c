//! From bytes to commands, one after another, as far as those under way let the next ones begin.

use std::fmt::Write as _;

use sunstar_base::limits::{CALL_REPLY_MAX, VALUE_MAX};
use sunstar_wire::resp::{Limits, ProtocolError, RequestParser, Step};

use super::connection::{Connection, QUERY_MAX, ReplyMode};
use super::gateway::Gateway;
use super::table::{Args, Called, Command, Handler, Run, Verdict, Word, find};

/// What a command may be made of. The payload of `RESTORE` is as long as a reply to `DUMP`.
pub(super) const LIMITS: Limits = Limits { argument_max: CALL_REPLY_MAX, arguments_max: 1 << 20 };

/// The same before the client has logged in.
const STRANGERS_LIMITS: Limits = Limits { argument_max: 16 << 10, arguments_max: 10 };

/// What requests of HTTP begin with that a web page may have a browser send, and what follows in any: their body
/// could be commands.
const PARTS_OF_HTTP: [&[u8]; 2] = [b"post", b"host:"];

/// Libraries that send anything again by themselves do so after `LOADING`.
const STOPPING: &str = "LOADING the node is being stopped: ask another one, or this one later";

const VALUE_TOO_LARGE: &str = "ERR string exceeds maximum allowed size (proto-max-bulk-len)";
const COMMAND_TOO_LARGE: &str =
    "ERR command exceeds maximum allowed size (client-query-buffer-limit)";

/// Bytes of an unknown command's name and arguments that are told back.
const TOLD_MAX: usize = 128;

impl Gateway {
    /// Carries out what was kept and `bytes`, and keeps the rest.
    pub(super) fn take_commands(&mut self, state: &mut Connection, bytes: &[u8]) {
        if !bytes.is_empty() {
            state.heard = self.now;
            if let Some(libraries) = &mut state.libraries {
                libraries.are_current = false;
            }
        }
        let mut query = std::mem::take(&mut state.query);
        if query.is_empty() {
            // Straight from where it was received: mostly nothing is left of it.
            let taken = self.take_burst(state, bytes);
            state.query.extend_from_slice(&bytes[taken..]);
        } else {
            query.extend_from_slice(bytes);
            let taken = self.take_burst(state, &query);
            query.drain(..taken);
            state.query = query;
        }
        if state.is_closing {
            state.query = Vec::new();
        } else if state.query.is_empty() {
            // An idle connection holds no buffer.
            state.query = Vec::new();
            state.moved.clear();
            state.logged_reads.end_pipeline();
        } else if state.query.len() > QUERY_MAX && !state.is_waiting() {
            let query = std::mem::take(&mut state.query);
            let parser = std::mem::take(&mut state.parser);
            match parser.pass_over() {
                Some((taken, passing)) => {
                    state.passing = Some((passing, COMMAND_TOO_LARGE));
                    self.take_burst(state, &query[taken..]);
                }
                None => self.hang_up(state, "its command does not end"),
            }
        }
    }

    /// Carries nothing more out for a client, and closes its connection once it has its answers.
    #[expect(clippy::unused_self, reason = "as `refuse`")]
    fn hang_up(&mut self, state: &mut Connection, why: &str) {
        tracing::warn!(address = %state.address, "a client's connection is closed: {why}");
        state.is_closing = true;
    }

    /// Passes over what of `bytes` belongs to a command that is too large, which is answered at its end; how many
    /// bytes these were.
    fn pass_over(&mut self, state: &mut Connection, bytes: &[u8]) -> usize {
        let Some((passing, error)) = &mut state.passing else { return 0 };
        let error = *error;
        match passing.step(bytes) {
            Ok((taken, false)) => return taken,
            Ok((taken, true)) => {
                state.passing = None;
                state.spoil();
                state.error(error);
                self.books.take_failure(state);
                return taken;
            }
            Err(error) => self.break_off(state, error),
        }
        bytes.len()
    }

    /// What came is no command, and where the next one begins nobody can say.
    fn break_off(&mut self, state: &mut Connection, error: ProtocolError) {
        let text = format!("ERR {error}");
        state.error(&if state.login.is_some() {
            text
        } else {
            text.replace("invalid", "unauthenticated")
        });
        self.books.take_failure(state);
        state.is_closing = true;
    }

    /// Carries commands out until one has to wait; how many bytes these were.
    fn take_burst(&mut self, state: &mut Connection, bytes: &[u8]) -> usize {
        let mut taken = 0;
        if state.under_way > 0 {
            return taken;
        }
        let mut parser = std::mem::take(&mut state.parser);
        state.is_full = false;
        while !state.is_closing {
            if state.passing.is_some() {
                taken += self.pass_over(state, &bytes[taken..]);
                if state.passing.is_some() {
                    state.run_dry();
                    break;
                }
                continue;
            }
            if state.out.len() + state.unsent >= self.replies_max(state) {
                state.is_full = true;
                break;
            }
            if state.script.is_some() {
                state.is_in_exec = true;
                let verdict = self.carry_on(state);
                state.is_in_exec = false;
                state.maybe_release_pushes();
                match verdict {
                    Verdict::Wait => break,
                    _ => continue,
                }
            }
            let step = match state.login {
                Some(_) => parse(&mut parser, &bytes[taken..]),
                None => parser.step(&bytes[taken..], &STRANGERS_LIMITS),
            };
            match step {
                Ok(Step::Incomplete) => {
                    state.run_dry();
                    break;
                }
                Ok(Step::Command(length)) => {
                    state.command_offset = taken;
                    let args = Args::new(&parser, &bytes[taken..]);
                    if !parser.is_empty() && self.execute(state, args) == Verdict::Wait {
                        // Looked at again from its beginning.
                        parser = RequestParser::default();
                        break;
                    }
                    taken += length;
                }
                Err(error) => match parser.pass_over() {
                    Some((passed, passing))
                        if error == ProtocolError::Length && state.login.is_some() =>
                    {
                        taken += passed;
                        state.passing = Some((passing, VALUE_TOO_LARGE));
                        parser = RequestParser::default();
                    }
                    _ => self.break_off(state, error),
                },
            }
        }
        if taken == bytes.len() {
            parser.relax();
        }
        state.parser = parser;
        state.keep_for_fallback(&bytes[..taken]);
        taken
    }

    /// Carries one command out, or puts it under way.
    pub(super) fn execute(&mut self, state: &mut Connection, args: Args<'_>) -> Verdict {
        if state.is_alone() && !state.goes_on_publishing(args) {
            return Verdict::Wait;
        }
        if state.prelude.as_ref().is_some_and(|prelude| prelude.is_answered) {
            return self.answered(state, state.last, args, Verdict::Done);
        }
        // Most commands are like the one before.
        let name = args.at(0);
        let same = state.last.map(|last| last.command).filter(|last| last.is_called(name));
        let Some(command) = same.or_else(|| find(name)) else {
            if PARTS_OF_HTTP.iter().any(|part| name.eq_ignore_ascii_case(part)) {
                self.hang_up(state, "it sends HTTP, perhaps for a web page (POST or Host:)");
                return Verdict::Rejected;
            }
            state.spoil();
            state.error(&unknown(args));
            return self.answered(state, None, args, Verdict::Rejected);
        };
        if !command.accepts(args.len()) {
            let mut error = wrong_arity(command.name);
            if command.name == "exec" {
                // Whoever says `EXEC` has nothing to add to it.
                (state.transaction, state.watched) = (None, Vec::new());
                error = error.replace("ERR", "EXECABORT Transaction discarded because of:");
            }
            let verdict = self.reject(state, command, &error);
            return self.answered(state, Some(command.into()), args, verdict);
        }
        if self.is_parting && (command.name == "exec" || !Called::from(command).has("loading")) {
            let verdict = self.turn_down(state, command.into(), STOPPING);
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
            && let Err(verdict) = self.screen(state, called, args)
        {
            return self.answered(state, Some(called), args, verdict);
        }
        if self.pause.is_some_and(|pause| pause.holds(writes(state, called), self.now)) {
            return self.postpone(state);
        }
        if matches!(command.run, Run::Alone(_) | Run::Words(_)) && !state.is_settled() {
            return Verdict::Wait;
        }
        state.last = Some(called);
        let verdict = match (command.run, word) {
            _ if state.monitors && (called.has("readonly") || called.has("write")) => {
                self.reject(state, command, "ERR Replica can't interact with the keyspace")
            }
            (_, Err(error)) => self.reject(state, command, &error),
            _ if state.only_listens()
                && let Some(error) = state.listeners_error(called) =>
            {
                self.reject(state, command, &error)
            }
            _ if state.transaction.is_some() && !command.ends_queue() => {
                self.queue(state, called, args)
            }
            (Run::Here(run) | Run::Alone(run), _) => self.run_here(state, (called, run), args),
            (Run::Keys(native), _) => self.keyed(state, command, native, args),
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
            Self::audit(state, called, args);
        }
        verdict
    }

    /// Refuses a command that will not happen. For `EXEC` that ends the transaction.
    pub(super) fn turn_down(
        &mut self,
        state: &mut Connection,
        Called { command, .. }: Called,
        error: &str,
    ) -> Verdict {
        if command.name != "exec" || state.transaction.is_none() {
            return self.reject(state, command, error);
        }
        state.transaction = None;
        state.watched.clear();
        self.reject(state, command, &format!("EXECABORT Transaction discarded because of: {error}"))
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
                self.books.answered(state, called, args, self.wall_time());
                self.show_command(state, called, args);
            }
            (Verdict::Begun, Some(called)) => {
                if self.books.wants_notes() {
                    state.note(args);
                }
                self.show_command(state, called, args);
            }
            _ => _ = self.books.take_failure(state),
        }
        if state.prelude.take().is_some() {
            // The command was refused before it could look at what the registry said.
            state.libraries = None;
        }
        if state.tracking.is_some() {
            self.note_reads(state, called, args, verdict);
        }
        if state.reply_mode != ReplyMode::Off {
            let skips = std::mem::take(&mut state.skips_next);
            state.reply_mode = if skips { ReplyMode::Skip } else { ReplyMode::On };
        }
        verdict
    }

    /// Answers with an error a command that was begun.
    #[expect(
        clippy::unused_self,
        reason = "as `reject`: who answers need not know what is counted"
    )]
    pub(super) fn refuse(&mut self, state: &mut Connection, error: &str) -> Verdict {
        state.error(error);
        Verdict::Done
    }

    /// Answers with an error a command that is not carried out.
    pub(super) fn reject(
        &mut self,
        state: &mut Connection,
        command: &'static Command,
        error: &str,
    ) -> Verdict {
        self.books.statistics.rejected(command.into());
        state.spoil();
        state.error(error);
        Verdict::Rejected
    }
}

/// Whether the command may change something, or, if it is `EXEC`, one of those that it has carried out.
fn writes(state: &Connection, called: Called) -> bool {
    let queued = || state.transaction.as_ref().is_some_and(|transaction| transaction.writes());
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

/// What Redis says of a command it does not know.
pub(super) fn unknown(args: Args<'_>) -> String {
    let mut arguments = String::new();
    for argument in args.from(1) {
        if arguments.len() >= TOLD_MAX {
            break;
        }
        let text = told(argument, TOLD_MAX - arguments.len());
        write!(arguments, "'{text}' ").expect("a string takes everything");
    }
    let name = told(args.at(0), TOLD_MAX);
    format!("ERR unknown command '{name}', with args beginning with: {arguments}")
}

/// What Redis says of a word that takes no further arguments.
pub(super) fn too_many(args: Args<'_>) -> String {
    let (container, word) = (args.text(0).to_ascii_uppercase(), args.text(1));
    format!(
        "ERR unknown subcommand or wrong number of arguments for '{word}'. Try {container} HELP."
    )
}

pub(super) fn wrong_arity(name: &str) -> String {
    format!("ERR wrong number of arguments for '{name}' command")
}

/// At most `length` bytes of `bytes`, up to a zero byte, as a text.
fn told(bytes: &[u8], length: usize) -> String {
    let bytes = &bytes[..bytes.len().min(length)];
    let bytes = bytes.split(|&byte| byte == 0).next().unwrap_or_default();
    String::from_utf8_lossy(bytes).into_owned()
}

/// Only `RESTORE` may have an argument that is longer than a value.
#[inline]
fn parse(parser: &mut RequestParser, bytes: &[u8]) -> Result<Step, ProtocolError> {
    let step = parser.step(bytes, &Limits { argument_max: VALUE_MAX, ..LIMITS });
    let is_payload = matches!(step, Err(ProtocolError::Length))
        && parser.pass_over().is_some()
        && parser.len() == 3
        && parser.argument(bytes, 0).eq_ignore_ascii_case(b"restore");
    if is_payload { parser.step(bytes, &LIMITS) } else { step }
}
