//! From a call's name to its handler, after the checks that its row asks for.

use sunstar_base::Slot;
use sunstar_base::call::arguments_of;
use sunstar_base::scope::{Scope, unscoped};
use sunstar_commands::{CallCommand, Command, Flags, Id};
use sunstar_meter as meter;

use super::scripts::{self, builtins, registry};
use super::{
    bitmaps, cross, generic, geo, hashes, hyperloglog, keyspace, lists, load, notifications, once,
    sets, slots, sorted_sets, streams, strings, transaction, watch,
};
use crate::calls::failure::{unknown_command, wrong_arity};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Handler, Outcome};

/// Instructions of the simplest command, and of each argument.
const COMMAND_WORK: u64 = 30;
const ARGUMENT_WORK: u64 = 8;

/// A call whose name has been looked up.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) scope: Scope,
    /// Without the scope.
    pub(super) args: &'a [&'a [u8]],
    /// `None` if the rules of the current entry know no such command.
    pub(super) command: Option<&'static Command>,
}

impl<'a> Call<'a> {
    #[inline]
    pub(super) fn resolve(space: &Keyspace<'_>, args: &'a [&'a [u8]]) -> Self {
        let (scope, args) = space.enter(args);
        Self { scope, args, command: Command::of_call(args[0]).filter(|it| space.knows(it)) }
    }

    pub(super) fn id(self) -> Option<Id> {
        self.command.map(|command| command.id)
    }

    /// Executes it in its scope. One that fails has changed nothing.
    #[inline]
    pub(super) fn run(self, space: &mut Keyspace<'_>, reply: &mut Reply) -> Outcome {
        let command = self.command.ok_or_else(|| unknown_command(self.args))?;
        let args = Args { command, all: self.args };
        space.within(space.slot, self.scope, |space| run_command(space, args, reply))
    }

    /// Fails if the group does not serve all its keys.
    pub(super) fn check_served(self, space: &Keyspace<'_>) -> Outcome {
        let mut keys =
            self.command.into_iter().flat_map(|command| Args { command, all: self.args }.keys());
        keys.try_for_each(|key| space.check_served(Slot::of_key(key)))
    }
}

/// Looks a call up and executes it.
pub(super) fn run(space: &mut Keyspace<'_>, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    Call::resolve(space, args).run(space, reply)
}

/// Executes a command in the present scope. It may leave `space` at another slot.
#[inline]
pub(super) fn run_command(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (command, handler) = (args.command, handler(args.id()));
    let bytes: usize = args.iter().map(|argument| argument.len()).sum();
    meter::charge_bytes(COMMAND_WORK + ARGUMENT_WORK * args.len() as u64, bytes);
    if !command.accepts(args.len()) {
        return Err(wrong_arity(args[0]));
    }
    space.brings_data |= command.has(Flags::DENYOOM) && !command.has(Flags::NO_NEW_DATA);
    if let Err(failure) = args.keys().try_for_each(|key| space.check_key(key)) {
        return match args.id() {
            _ if space.remote.is_none() => Err(failure),
            Id::CALL_RUN | Id::CALL_RUN_RO => handler(space, args, reply),
            id if id.is_keyed() || matches!(id, Id::CALL_MEMORY | Id::CALL_OBJECT) => {
                cross::elsewhere::run(space, args, reply)
            }
            _ => Err(failure),
        };
    }
    if command.has(Flags::ELEMENTS) {
        args.iter().try_for_each(|argument| space.check_length(argument.len()))?;
    }
    if space.scope.is_across
        && let Some(key) = args.keys().next()
    {
        space.slot = Slot::of_key(key);
    }
    if space.tables().recorder.wants_keys() {
        return notifications::observe(space, args, |space| handler(space, args, reply));
    }
    handler(space, args, reply)
}

const fn handler(id: Id) -> Handler {
    match id {
        Id::Bitmap(id) => bitmaps::handler(id),
        Id::Generic(id) => generic::handler(id),
        Id::Geo(id) => geo::handler(id),
        Id::Hash(id) => hashes::handler(id),
        Id::HyperLogLog(id) => hyperloglog::handler(id),
        Id::List(id) => lists::handler(id),
        Id::Set(id) => sets::handler(id),
        Id::SortedSet(id) => sorted_sets::handler(id),
        Id::Stream(id) => streams::handler(id),
        Id::String(id) => strings::handler(id),
        Id::Call(id) => call_handler(id),
        // No call names these, but scripts may run a few of them.
        Id::Cluster(_)
        | Id::Connection(_)
        | Id::Keyspace(_)
        | Id::PubSub(_)
        | Id::Scripting(_)
        | Id::Server(_)
        | Id::Transaction(_) => builtins::run,
    }
}

const fn call_handler(id: CallCommand) -> Handler {
    match id {
        CallCommand::CALL_COUNTSLOT => slots::count,
        CallCommand::CALL_COUNTSLOTS => slots::count_on,
        CallCommand::CALL_EXEC => transaction::exec,
        CallCommand::CALL_FLUSHSLOT => slots::flush,
        CallCommand::CALL_KEYSPACE => keyspace::call,
        CallCommand::CALL_KEYSSLOT => slots::keys,
        CallCommand::CALL_LOADSLOT => load::load,
        CallCommand::CALL_MEMORY => generic::memory,
        CallCommand::CALL_OBJECT => generic::object,
        CallCommand::CALL_ONCE => once::once,
        CallCommand::CALL_PUBLISH | CallCommand::CALL_SPUBLISH => notifications::publish,
        CallCommand::CALL_RANDOMSLOT => slots::random,
        CallCommand::CALL_REGISTRY => registry::write,
        CallCommand::CALL_REGISTRY_RO => registry::read,
        CallCommand::CALL_RUN | CallCommand::CALL_RUN_RO => scripts::run,
        CallCommand::CALL_SCANSLOT => slots::scan,
        CallCommand::CALL_SCANSLOTS => slots::scan_on,
        CallCommand::CALL_SESSION => once::session,
        CallCommand::CALL_SLOTHASH => load::hash,
        CallCommand::CALL_SWAPSLOTS => slots::swap_on,
        CallCommand::CALL_UNWATCH => watch::unwatch,
        CallCommand::CALL_VERSION => watch::version,
        CallCommand::CALL_WATCH => watch::watch,
    }
}

/// Whether a command may wait for an element, alone or inside `ONCE`.
pub(super) fn blocks(space: &Keyspace<'_>, args: &[&[u8]]) -> bool {
    let call = Call::resolve(space, args);
    let command = match (call.id(), call.args) {
        (Some(Id::CALL_ONCE), [_, _, _, _, name, ..]) => Command::of_call(name),
        _ => call.command,
    };
    command.is_some_and(|it| it.has(Flags::BLOCKING) && space.knows(it))
}

/// Whether a call removes data, goes on with a wait or is a script with `allow-oom`. Before cluster version 4, only such
/// calls are accepted when memory is full.
pub fn only_shrinks(call: &[u8]) -> bool {
    let args = arguments_of(call).unwrap_or_default();
    let ([b"BLOCK", b"START", _, args @ ..] | [b"CROSS", b"IN", _, args @ ..] | args) = &args[..];
    match unscoped(args) {
        [b"CROSS", b"RELEASE", ..] | [b"BLOCK", b"RENEW" | b"CANCEL" | b"RETURN" | b"PUSH", ..] => {
            true
        }
        [name, rest @ ..] => Command::of_call(name).is_some_and(|it| match (it.id, rest) {
            (Id::CALL_RUN, [b"allow-oom", ..]) | (Id::CALL_REGISTRY, [b"FORGET", ..]) => true,
            _ if it.has(Flags::ELEMENTS) => !it.has(Flags::READONLY | Flags::DENYOOM),
            _ => it.has(Flags::REMOVES_KEYS),
        }),
        [] => false,
    }
}

/// Whether a call changes nothing, so that it may be executed between entries. Unknown commands of later cluster versions
/// count too, so that they get the reply that an entry would give.
pub(super) fn reads(call: Call<'_>) -> bool {
    let args = if call.command.is_some() { call.args } else { unscoped(call.args) };
    call.command.or_else(|| Command::of_call(args[0])).is_some_and(|it| match (it.id, args) {
        (Id::CALL_SESSION, [_, sub, ..]) => sub.eq_ignore_ascii_case(b"INFO"),
        (Id::CALL_KEYSPACE, [_, name, ..]) => Command::named(name).is_some_and(Command::reads),
        _ => it.reads(),
    })
}
