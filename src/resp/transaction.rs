//! `MULTI`, `EXEC`, `DISCARD`.
//!
//! What a client queues stays here until `EXEC`. Then it is one call, and so one entry of one group's log, which
//! has the signs of the watched keys with it (`watch`): whether they changed is decided where the entry is applied.
//! For keys of several slots, see `spread`.
//!
//! ```text
//! WATCH ──▶ signs ─────────────┐
//! MULTI … queued calls ────────┴─EXEC─▶ one call: signs, calls ──▶ all replies, or null
//! ```
//!
//! Commands without keys cannot be part of that call: they are carried out here, one after another, each answered in
//! its place (`Script`). Those queued before the first one with a key come before the call, all others behind it. If
//! keys are watched or a message is published, the call comes first of all: it decides whether anything happens.
//!
//! ```text
//! EXEC ─▶ *4  PING  ─call─▶ SET, GET  DBSIZE
//! ```

use std::collections::VecDeque;

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, call_of, push_argument};
use sunstar_base::limits::CALL_MAX;
use sunstar_base::scope::database_of;
use sunstar_client as client;
use sunstar_wire::resp::{Limits, RequestParser, Writer};

use super::answers::{Shape, write_encoded};
use super::connection::{Connection, Way};
use super::data::write_call;
use super::gateway::Gateway;
use super::keys::{self, CROSS_SLOT};
use super::scripting::declared_keys;
use super::spread::{Spread, Work};
use super::table::{Args, Called, Command, Run, Verdict, find};
use super::watch::{WATCHED_MAX, Watched};

/// What a client has queued since `MULTI`.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    /// What groups execute.
    work: Work,
    /// As the queued `SELECT`s leave it.
    database: u8,
    /// How many commands there are, those without keys included.
    count: usize,
    /// Commands without keys, by their places among all.
    plain: VecDeque<(usize, Vec<u8>)>,
    /// Bytes of those.
    plain_bytes: usize,
    /// The first command that groups execute. It stands for all of them in statistics.
    first: Option<&'static Command>,
    /// One of them may change something.
    writes: bool,
    /// One of them is a message, which must follow the writes and depends on their success.
    publishes: bool,
    /// A command was refused: nothing of it will be carried out.
    is_spoiled: bool,
}

const SPOILED: &str = "EXECABORT Transaction discarded because of previous errors.";
const NOT_ALLOWED: &str = "ERR Command not allowed inside a transaction";
const NOT_SENT: &str = "ERR not executed: the first command of the transaction says why";

/// Room for the watched keys and the frame around what was queued.
const QUEUED_MAX: usize = CALL_MAX - WATCHED_MAX - (64 << 10);

impl Transaction {
    /// How many commands are queued.
    pub(super) const fn len(&self) -> usize {
        self.count
    }

    /// The queued commands that have keys.
    pub(super) fn calls(&self) -> Vec<&[u8]> {
        arguments_of(&self.work.calls).unwrap_or_default()
    }

    /// Bytes held for it.
    pub(super) const fn held(&self) -> usize {
        self.work.calls.len() + self.plain_bytes
    }

    /// Whether it may change something.
    pub(super) const fn writes(&self) -> bool {
        self.writes || self.publishes
    }

    /// Nothing of it will be carried out.
    pub(super) const fn spoil(&mut self) {
        self.is_spoiled = true;
    }

    fn add_call(
        &mut self,
        command: &'static Command,
        call: &[u8],
        slots: impl Iterator<Item = Slot>,
    ) {
        self.first.get_or_insert(command);
        let before = self.work.slots.len();
        self.work.slots.extend(slots);
        self.work.key_counts.push(self.work.slots.len() - before);
        push_argument(&mut self.work.calls, call);
    }

    fn into_script(self, calls: Calls, is_in_doubt: bool) -> Script {
        Script { count: self.count, place: 0, plain: self.plain, calls, is_in_doubt }
    }
}

/// What can be part of no transaction, although Redis has it there: what takes keys away slot by slot would do so
/// before or behind all that is queued, and `ONCE` has its own order. Or answers would be as many as were announced
/// no longer.
fn is_apart(called: Called, args: Args<'_>) -> bool {
    let name = called.to_string();
    called.command.group == "transactions" && name != "unwatch"
        || name == "client|reply" && !args.is(2, "on")
        || matches!(name.as_str(), "flushall" | "flushdb" | "monitor" | "swapdb")
}

impl Command {
    /// Whether it is carried out at once also after `MULTI`.
    pub(super) fn ends_queue(&self) -> bool {
        matches!(self.name, "discard" | "exec" | "multi" | "quit" | "reset" | "watch")
    }
}

impl Gateway {
    /// Keeps a command for `EXEC`.
    pub(super) fn queue(
        &mut self,
        state: &mut Connection,
        called: Called,
        args: Args<'_>,
    ) -> Verdict {
        let command = called.command;
        let mut writes = called.has("write");
        if command.runs_script() {
            let database = state.transaction.as_ref().map_or(0, |transaction| transaction.database);
            let Some(way) = self.write_queued_script(state, database, command, args) else {
                return Verdict::Wait;
            };
            writes = way == Way::Write;
        }
        let transaction = state.transaction.as_mut().expect("looked at by the caller");
        match command.run {
            _ if command.runs_script() => {
                transaction.add_call(
                    command,
                    &self.call,
                    declared_keys(command, args).map(Slot::of_key),
                );
            }
            Run::Keys(_) | Run::Words(_)
                if keys::named_by(called.keys(), args).next().is_some()
                    && command.group != "transactions" =>
            {
                let keys = keys::named_by(called.keys(), args);
                write_call(
                    self.scope_of(command, transaction.database),
                    command,
                    args,
                    &mut self.call,
                );
                transaction.add_call(command, &self.call, keys.map(|(key, _)| Slot::of_key(key)));
            }
            _ if is_apart(called, args) => return self.reject(state, command, NOT_ALLOWED),
            _ => {
                if command.name == "select" {
                    transaction.database = database_of(args.at(1)).unwrap_or(transaction.database);
                } else if command.name == "script" && args.is(1, "load") {
                    // For an `EVALSHA` in the same transaction. The command itself reports an error.
                    _ = self.scripting.cache.add(args.at(2));
                }
                let request = args.to_request();
                transaction.plain_bytes += request.len();
                transaction.plain.push_back((transaction.count, request));
            }
        }
        transaction.count += 1;
        transaction.publishes |= called.publishes();
        transaction.writes |= writes;
        if transaction.held() > QUEUED_MAX {
            return self.reject(state, command, "ERR the transaction is too large");
        }
        state.reply(|writer| writer.simple("QUEUED"));
        Verdict::Done
    }

    /// Goes on with a transaction that is answered piece by piece.
    pub(super) fn carry_on(&mut self, state: &mut Connection) -> Verdict {
        let mut script = state.script.take().expect("looked at by the caller");
        if script.place == script.count {
            return Verdict::Done;
        }
        let verdict = self.next_of(state, &mut script);
        if verdict == Verdict::Wait || script.place < script.count {
            state.script = Some(script);
        }
        verdict
    }

    fn next_of(&mut self, state: &mut Connection, script: &mut Script) -> Verdict {
        if script.is_in_doubt {
            return Verdict::Wait;
        }
        if let Some((_, request)) = script.plain.pop_front_if(|(place, _)| *place == script.place) {
            let limits = Limits { argument_max: CALL_MAX, arguments_max: CALL_MAX };
            let mut parser = RequestParser::default();
            parser.step(&request, &limits).expect("of our own making");
            let verdict = self.execute(state, Args::new(&parser, &request));
            if verdict == Verdict::Wait {
                script.plain.push_front((script.place, request));
            } else {
                script.place += 1;
            }
            return verdict;
        }
        match &mut script.calls {
            Calls::Awaited => return Verdict::Wait,
            Calls::Failed(error) => state.error(error),
            Calls::Answered(replies) => {
                let reply = replies.next().unwrap_or_default();
                state.reply(|writer| write_encoded(&reply, writer));
            }
            Calls::Due(_, route) if !state.takes(route.way()) => return Verdict::Wait,
            due @ Calls::Due(..) => {
                let Calls::Due(command, route) = std::mem::replace(due, Calls::Awaited) else {
                    unreachable!("matched above")
                };
                let verdict = self.send_calls(state, command, route, Shape::Queued);
                if verdict != Verdict::Begun {
                    script.calls = Calls::Failed(NOT_SENT.to_owned());
                    script.place += 1;
                }
                return verdict;
            }
        }
        script.place += 1;
        Verdict::Done
    }

    /// Decides where a transaction goes: nowhere if it needs no group.
    fn route(&self, state: &mut Connection, mut work: Work) -> Result<Option<Route>, String> {
        work.slots.extend(work.watched.iter().map(|watched| Slot::of_key(&watched.key)));
        let slot = match work.slots.first() {
            Some(&slot) => slot,
            None if work.calls.is_empty() => return Ok(None),
            None => self.any_slot(),
        };
        if work.slots.iter().all(|&other| other == slot) {
            let moved = work.slots.first().and_then(|&slot| self.moved(state, slot, Way::Write));
            let call = [exec_call(&work.watched), work.calls].concat();
            return moved.map_or(Ok(Some(Route::Slot(slot, call))), Err);
        }
        if !self.settings.forward {
            return Err(CROSS_SLOT.to_owned());
        }
        let spread = self.plan(Work { is_transaction: true, ..work }).ok_or(CROSS_SLOT)?;
        Ok(Some(Route::Spread(Box::new(spread))))
    }

    fn send_calls(
        &mut self,
        state: &mut Connection,
        command: &'static Command,
        route: Route,
        shape: Shape,
    ) -> Verdict {
        match route {
            Route::Slot(slot, call) => {
                let native = client::Command::CallSlot { slot, call: &call, reads: false };
                self.begin(state, command, (Way::Write, shape), native)
            }
            Route::Spread(mut spread) => {
                spread.is_queued = shape == Shape::Queued;
                self.send_spread(state, command, *spread)
            }
        }
    }
}

/// The beginning of a transaction's call. Its commands follow, each as an argument.
pub(super) fn exec_call(watched: &[Watched]) -> Vec<u8> {
    let count = watched.len().to_string();
    let signs = watched.iter().flat_map(|it| [&it.key[..], &it.sign]);
    call_of([b"EXEC", count.as_bytes()].into_iter().chain(signs))
}

/// A transaction of which not all is one call: what is left of it.
#[derive(Debug)]
pub(super) struct Script {
    /// Commands, and how many of them are answered.
    count: usize,
    place: usize,
    /// Commands without keys, by their places among all.
    plain: VecDeque<(usize, Vec<u8>)>,
    /// The others.
    calls: Calls,
    /// How many there are is not said yet: a key that is watched may have changed.
    is_in_doubt: bool,
}

/// The call that the commands with keys are.
#[derive(Debug)]
enum Calls {
    /// It is to be sent.
    Due(&'static Command, Route),
    /// It is under way.
    Awaited,
    /// Replies that are not told yet.
    Answered(std::vec::IntoIter<Vec<u8>>),
    /// All of them are answered with this.
    Failed(String),
}

/// How that call reaches its keys.
#[derive(Debug)]
enum Route {
    Slot(Slot, Vec<u8>),
    Spread(Box<Spread>),
}

impl Route {
    const fn way(&self) -> Way {
        if let Self::Spread(spread) = self { spread.way } else { Way::Write }
    }
}

/// What `EXEC` is answered when the outcome of its call is known, or the first command of that call.
#[derive(Debug)]
pub(super) enum Said {
    /// So many replies follow.
    Count(usize),
    Reply(Vec<u8>),
    /// Nothing was done: a watched key had changed.
    Nothing,
    Error(String),
}

impl Said {
    pub(super) fn tell(&self, writer: &mut Writer<'_>) {
        match self {
            Self::Count(count) => writer.array(*count),
            Self::Reply(reply) => write_encoded(reply, writer),
            Self::Nothing => writer.null_array(),
            Self::Error(error) => writer.error(error),
        }
    }
}

impl Connection {
    /// The call of a transaction has its outcome.
    pub(super) fn learn_replies(&mut self, outcome: Result<Option<Vec<Vec<u8>>>, String>) -> Said {
        // A client that has left waits for nothing.
        let Some(script) = &mut self.script else { return Said::Nothing };
        let mut replies = match outcome {
            Ok(Some(replies)) => replies.into_iter(),
            Ok(None) => {
                self.script = None;
                return Said::Nothing;
            }
            Err(error) if script.is_in_doubt => {
                self.script = None;
                return Said::Error(error);
            }
            Err(error) => {
                script.place += 1;
                script.calls = Calls::Failed(error.clone());
                return Said::Error(error);
            }
        };
        if std::mem::take(&mut script.is_in_doubt) {
            script.calls = Calls::Answered(replies);
            return Said::Count(script.count);
        }
        script.place += 1;
        let first = replies.next().unwrap_or_default();
        script.calls = Calls::Answered(replies);
        Said::Reply(first)
    }
}

pub(super) fn multi(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    if state.transaction.is_some() {
        return gateway.refuse(state, "ERR MULTI calls can not be nested");
    }
    state.transaction =
        Some(Box::new(Transaction { database: state.database, ..Transaction::default() }));
    state.ok();
    Verdict::Done
}

pub(super) fn discard(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    if state.transaction.take().is_none() {
        return gateway.refuse(state, "ERR DISCARD without MULTI");
    }
    gateway.let_go(&std::mem::take(&mut state.watched));
    state.ok();
    Verdict::Done
}

pub(super) fn exec(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let Some(transaction) = &state.transaction else {
        return gateway.refuse(state, "ERR EXEC without MULTI");
    };
    // It could overtake an earlier write that follows a moving slot.
    let crosses = transaction.work.slots.windows(2).any(|pair| pair[0] != pair[1]);
    let is_alone = (crosses || !state.watched.is_empty()) && gateway.view.map.groups.len() > 1;
    if !state.takes(if is_alone { Way::Node } else { Way::Write }) {
        return Verdict::Wait;
    }
    let command = find(b"exec").expect("of the table");
    let mut transaction = state.transaction.take().expect("looked at above");
    let watched = std::mem::take(&mut state.watched);
    if transaction.is_spoiled {
        gateway.let_go(&watched);
        return gateway.refuse(state, SPOILED);
    }
    let work = Work { watched: watched.clone(), ..std::mem::take(&mut transaction.work) };
    let mut route = match gateway.route(state, work) {
        Ok(route) => route,
        Err(error) => {
            gateway.let_go(&watched);
            return gateway.reject(state, command, &error);
        }
    };
    let is_in_doubt = !watched.is_empty() || transaction.publishes;
    if let Some(route) = route.take_if(|_| is_in_doubt || transaction.plain.is_empty()) {
        let shape = if transaction.plain.is_empty() { Shape::Transaction } else { Shape::Queued };
        let verdict = gateway.send_calls(state, command, route, shape);
        if shape == Shape::Queued && verdict == Verdict::Begun {
            state.script = Some(Box::new(transaction.into_script(Calls::Awaited, is_in_doubt)));
        }
        return verdict;
    }
    state.reply(|writer| writer.array(transaction.count));
    if transaction.count > 0 {
        // Without a key it is never asked for.
        let calls = route.map_or(Calls::Awaited, |route| {
            Calls::Due(transaction.first.unwrap_or(command), route)
        });
        state.script = Some(Box::new(transaction.into_script(calls, false)));
    }
    Verdict::Done
}
