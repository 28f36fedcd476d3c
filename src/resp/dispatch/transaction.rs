//! Queues the commands of a transaction, and executes those that no group does.

use sunstar_base::Slot;
use sunstar_base::scope::database_of;
use sunstar_commands::{Command, Flags, Id};
use sunstar_wire::resp::{Limits, RequestParser};

use crate::commands::write_queued_script;
use crate::connection::{Connection, SHORT_MAX, Shape};
use crate::context::write_head;
use crate::gateway::Gateway;
use crate::node::Parameter;
use crate::plan::{Exec, ExecCall, Way};
use crate::protocol::{Args, Code, Failure, LIMITS, NO_ROOM, Verdict, declared_keys, keys};
use crate::routing::keyspace_head;

const NOT_ALLOWED: &str = "ERR Command not allowed inside a transaction";
const TOO_LARGE: &str = "ERR the transaction is too large (client-query-buffer-limit)";
const NOT_SENT: &str = "ERR not executed: the first command of the transaction says why";

/// Whether a command is refused inside `MULTI`, although Redis may allow it. A flush that goes slot by slot would run
/// before or after all other commands, `ONCE` has its own order, and the rest would break the announced count of replies.
fn is_apart(called: &'static Command, args: Args<'_>) -> bool {
    match called.id {
        Id::Transaction(_) => called.id != Id::UNWATCH,
        Id::CLIENT_REPLY => !args.is(2, "on"),
        id => matches!(
            id,
            Id::FLUSHALL | Id::FLUSHDB | Id::MONITOR | Id::SAVE | Id::SWAPDB | Id::SYNC
        ),
    }
}

impl Gateway {
    /// Queues a command for `EXEC`.
    pub(super) fn queue(
        &mut self,
        state: &mut Connection,
        called: &'static Command,
        args: Args<'_>,
    ) -> Verdict {
        let (command, mode) = (called.container(), state.mode());
        let (mut writes, mut rest) = (called.has(Flags::WRITE), args.within(1));
        if command.runs_script() {
            let database =
                state.multi.queued.as_ref().map_or(0, |transaction| transaction.database);
            let Some((script, script_args)) =
                write_queued_script(self, state, database, command, args)
            else {
                return Verdict::Wait;
            };
            (writes, rest) = (script.way == Way::Write, script_args);
            if let Some((transaction, source)) = state.multi.queued.as_mut().zip(script.source) {
                transaction.add_source(source);
            }
        }
        let transaction = state.multi.queued.as_mut().expect("looked at by the caller");
        let head = &mut self.cx.calls.buffer;
        match called.id {
            _ if command.runs_script() => {
                let slots = declared_keys(command, args).map(Slot::of_key);
                transaction.add_call(called, args, head, rest, slots);
            }
            id if !matches!(id, Id::Transaction(_)) && keys::of(called, args).next().is_some() => {
                write_head(mode.scope_of(command, transaction.database), command, head);
                let slots = keys::of(called, args).map(Slot::of_key);
                transaction.add_call(called, args, head, rest, slots);
            }
            _ if called.has(Flags::KEYSPACE) && self.router.policy.is_atomic(mode) => {
                let head = keyspace_head(transaction.database);
                transaction.add_call(called, args, &head, args, std::iter::empty());
                if called.reads() {
                    let request = args.to_request();
                    transaction.plain_bytes += request.len();
                    transaction.keyspace_reads.push((transaction.count, request));
                }
            }
            _ if is_apart(called, args) => return self.cx.reject(state, command, NOT_ALLOWED),
            id => {
                if id == Id::SELECT {
                    transaction.database = database_of(args.at(1)).unwrap_or(transaction.database);
                } else if id == Id::SCRIPT_LOAD {
                    // Cached now for an `EVALSHA` in the same transaction. `SCRIPT LOAD` itself reports any error.
                    _ = self.scripts.cache.add(args.at(2));
                }
                let request = args.to_request();
                transaction.plain_bytes += request.len();
                transaction.plain.push_back((transaction.count, request));
            }
        }
        transaction.count += 1;
        transaction.publishes |= called.publishes();
        transaction.writes |= writes;
        if transaction.held() > self.cx.stats.parameters.size(Parameter::QueryMax) {
            return self.cx.reject(state, command, TOO_LARGE);
        }
        let copied = transaction.held() - transaction.shared_bytes;
        if copied > SHORT_MAX {
            transaction.work.charge = self.cx.budget.charge(copied);
            if !self.cx.budget.admits(1) {
                return self.cx.reject(state, command, NO_ROOM);
            }
        }
        state.reply(|writer| writer.simple("QUEUED"))
    }

    /// Goes on with a transaction that is answered piece by piece.
    pub(super) fn resume_exec(&mut self, state: &mut Connection) -> Verdict {
        let mut exec = state.multi.exec.take().expect("looked at by the caller");
        if exec.place == exec.count {
            return Verdict::Done;
        }
        let verdict = self.next_of(state, &mut exec);
        if verdict == Verdict::Wait || exec.place < exec.count {
            state.multi.exec = Some(exec);
        }
        verdict
    }

    fn next_of(&mut self, state: &mut Connection, exec: &mut Exec) -> Verdict {
        if exec.is_in_doubt {
            return Verdict::Wait;
        }
        if let Some((_, request)) = exec.plain.pop_front_if(|(place, _)| *place == exec.place) {
            let limits = Limits { argument_max: request.len(), ..LIMITS };
            let mut parser = RequestParser::default();
            parser.step(&request, &limits).expect("of our own making");
            let verdict = self.execute(state, Args::new(&parser, &request));
            if verdict == Verdict::Wait {
                exec.plain.push_front((exec.place, request));
            } else {
                exec.place += 1;
            }
            return verdict;
        }
        match &mut exec.calls {
            ExecCall::Awaited => return Verdict::Wait,
            ExecCall::Failed(failure) => state.replies.error(&failure.to_string()),
            ExecCall::Answered(replies) => {
                state.reply_stored(replies.next().unwrap_or_default());
            }
            ExecCall::Due(_, plan, _) if !state.takes(plan.footprint()) => return Verdict::Wait,
            &mut ExecCall::Due(command, plan, ref mut work) => {
                let work = std::mem::take(&mut **work);
                exec.calls = ExecCall::Awaited;
                let verdict =
                    self.router.begin(&mut self.cx, state, command, Shape::Queued, plan, work);
                if verdict != Verdict::Begun {
                    exec.calls =
                        ExecCall::Failed(Failure::Redis(Code::Invalid, NOT_SENT.to_owned()));
                    exec.place += 1;
                }
                return verdict;
            }
        }
        exec.place += 1;
        Verdict::Done
    }
}
