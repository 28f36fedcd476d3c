//! Queues the commands of a transaction, and executes those that run at the gateway.

use sunstar_base::Slot;
use sunstar_base::scope::database_of;
use sunstar_commands::{Command, Flags, Id};
use sunstar_pool::Part;
use sunstar_wire::resp::{Limits, RequestParser};

use crate::commands::write_script_call_in_multi;
use crate::connection::{Connection, ReplyShape, SHORT_COMMAND_MAX};
use crate::context::write_scope_and_name;
use crate::gateway::Gateway;
use crate::node::Parameter;
use crate::plan::{AccessMode, ExecCallState, ExecProgress};
use crate::protocol::{
    Args, ErrorClass, Failure, IN_PLACE_PARSER_LIMITS, OOM_ERROR, Verdict, declared_script_keys,
    keys,
};
use crate::routing::keyspace_call_header;

const NOT_ALLOWED_IN_MULTI: &str = "ERR Command not allowed inside a transaction";
const TXN_TOO_LARGE: &str = "ERR the transaction is too large (client-query-buffer-limit)";
const NOT_EXECUTED_ERROR: &str = "ERR not executed: the first command of the transaction says why";

/// Whether a command is rejected inside `MULTI`, although Redis may allow it. A non-atomic flush or an exactly-once
/// (`ONCE`) command could not run in order with the rest. The others would change the number of replies.
fn is_forbidden_in_multi(command: &'static Command, args: Args<'_>) -> bool {
    match command.id {
        Id::Transaction(_) => command.id != Id::UNWATCH,
        // A transaction's own revision exists only at its end, so no cursor would describe its keys.
        Id::Feed(_) => command.id != Id::FEED_HELP,
        Id::CLIENT_REPLY => !args.is_word(2, "on"),
        Id::FLUSHALL | Id::FLUSHDB | Id::MONITOR | Id::SAVE | Id::SWAPDB | Id::SYNC => true,
        _ => false,
    }
}

impl Gateway {
    pub(super) fn queue_for_exec(
        &mut self,
        state: &mut Connection,
        resolved: &'static Command,
        args: Args<'_>,
    ) -> Verdict {
        let (command, mode) = (resolved.container(), state.mode());
        let (mut writes, mut rest) = (resolved.has(Flags::WRITE), args.skip(1));
        if command.runs_script() {
            let database = state.multi.queued.as_ref().map_or(0, |it| it.database);
            let queued = write_script_call_in_multi(self, state, database, command, args);
            let Some((script, script_args)) = queued else { return Verdict::Wait };
            (writes, rest) = (script.access_mode == AccessMode::Write, script_args);
            if let Some((transaction, source)) = state.multi.queued.as_mut().zip(script.source) {
                transaction.add_script_source(source);
            }
        }
        let transaction = state.multi.queued.as_mut().expect("looked at by the caller");
        let head = &mut self.cx.calls.head_buffer;
        match resolved.id {
            _ if command.runs_script() => {
                let slots = declared_script_keys(command, args).map(Slot::of_key);
                transaction.add_call(resolved, args, head, rest, slots);
            }
            id if !matches!(id, Id::Transaction(_) | Id::Feed(_))
                && keys::command_keys(resolved, args).next().is_some() =>
            {
                write_scope_and_name(
                    mode.key_access_scope(command, transaction.database),
                    command,
                    head,
                );
                let slots = keys::command_keys(resolved, args).map(Slot::of_key);
                transaction.add_call(resolved, args, head, rest, slots);
            }
            _ if resolved.has(Flags::KEYSPACE) && self.router.policy.is_atomic(mode) => {
                let head = keyspace_call_header(transaction.database);
                transaction.add_call(resolved, args, &head, args, std::iter::empty());
                if resolved.is_read() {
                    let request = args.to_request();
                    transaction.keyless_command_bytes += request.len();
                    transaction.whole_keyspace_reads.push((transaction.command_count, request));
                }
            }
            _ if is_forbidden_in_multi(resolved, args) => {
                return self.cx.reject(state, command, NOT_ALLOWED_IN_MULTI);
            }
            id => {
                if id == Id::SELECT {
                    transaction.database = database_of(args.at(1)).unwrap_or(transaction.database);
                } else if id == Id::SCRIPT_LOAD {
                    // Cache the script now, for an `EVALSHA` in this transaction. `SCRIPT LOAD` reports errors later.
                    _ = self.scripts.cache.add(args.at(2));
                }
                let request = args.to_request();
                transaction.keyless_command_bytes += request.len();
                transaction.keyless_commands.push_back((transaction.command_count, request));
            }
        }
        transaction.command_count += 1;
        transaction.has_publish |= resolved.publishes();
        transaction.may_write |= writes;
        if transaction.size() > self.cx.stats.node_parameters.get_usize(Parameter::QueryBufferMax) {
            return self.cx.reject(state, command, TXN_TOO_LARGE);
        }
        let copied = transaction.size() - transaction.long_command_bytes;
        if copied > SHORT_COMMAND_MAX {
            transaction.key_commands.memory_charge = self.cx.pool.charge(Part::Long, copied);
            if !self.cx.pool.can_fit(1) {
                return self.cx.reject(state, command, OOM_ERROR);
            }
        }
        state.reply(|writer| writer.simple("QUEUED"))
    }

    /// Executes or answers the next command of a transaction whose reply is written incrementally.
    pub(super) fn resume_exec(&mut self, state: &mut Connection) -> Verdict {
        let mut exec = state.multi.running_exec.take().expect("looked at by the caller");
        if exec.answered_count == exec.command_count {
            return Verdict::Done;
        }
        let status = self.exec_next(state, &mut exec);
        if status == Verdict::Wait || exec.answered_count < exec.command_count {
            state.multi.running_exec = Some(exec);
        }
        status
    }

    fn exec_next(&mut self, state: &mut Connection, exec: &mut ExecProgress) -> Verdict {
        use ExecCallState::{Executed, Failed, InFlight, Unsent};
        if exec.may_abort {
            return Verdict::Wait;
        }
        let next = exec.keyless_commands.pop_front_if(|(at, _)| *at == exec.answered_count);
        if let Some((_, request)) = next {
            let limits = Limits { argument_bytes_max: request.len(), ..IN_PLACE_PARSER_LIMITS };
            let mut parser = RequestParser::default();
            parser.step(&request, &limits).expect("of our own making");
            let status = self.execute(state, Args::new(&parser, &request));
            if status == Verdict::Wait {
                exec.keyless_commands.push_front((exec.answered_count, request));
            } else {
                exec.answered_count += 1;
            }
            return status;
        }
        match &mut exec.key_commands_call {
            InFlight => return Verdict::Wait,
            Failed(failure) => state.replies.error(&failure.to_string()),
            Executed(replies) => _ = state.reply_resp3(replies.next().unwrap_or_default()),
            Unsent(_, plan, _) if !state.can_start_command_with(plan.effective_access()) => {
                return Verdict::Wait;
            }
            &mut Unsent(command, plan, ref mut work) => {
                let work = std::mem::take(&mut **work);
                exec.key_commands_call = InFlight;
                let (cx, shape) = (&mut self.cx, ReplyShape::PartOfExecReplies);
                let status =
                    self.router.begin_planned_command(cx, state, command, shape, plan, work);
                if status != Verdict::InFlight {
                    let failure =
                        Failure::Redis(ErrorClass::NonRetryableErr, NOT_EXECUTED_ERROR.to_owned());
                    exec.key_commands_call = Failed(failure);
                    exec.answered_count += 1;
                }
                return status;
            }
        }
        exec.answered_count += 1;
        Verdict::Done
    }
}
