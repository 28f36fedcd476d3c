//! Dispatches a command to its handler, after checking its arity, keys and locks.

use sunstar_base::Slot;
use sunstar_commands::{CallCommand, Command, Flags, Id};

use super::collections::{hashes, lists, sets, sorted_sets};
use super::cross::{all_slots, split};
use super::keyspace::{glance, slots};
use super::scripts::{self, builtins, registry};
use super::transactions::{exec, once, watch};
use super::{bitmaps, feeds, geo, hyperloglog, keys, load_backup, notifications, streams, strings};
use crate::calls::failure::wrong_arity;
use crate::calls::{Args, Handler, Keyspace, Outcome, Reply, work};

/// Executes a command in the current database and slot scope. May change the current slot of `space`.
#[inline]
pub(crate) fn run_command(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (command, handler) = (args.command, handler(args.id()));
    work::charge_command(&args);
    if !command.arity_ok(args.len()) {
        let name = if command.is_subcommand() { command.name.as_bytes() } else { args[0] };
        return Err(wrong_arity(name));
    }
    space.adds_data |= adds_data(space, command);
    // A script may get data among its keys. Its commands check the length of those that they use.
    let takes_data =
        command.has(Flags::NO_MANDATORY_KEYS) && space.rules().takes_long_script_keys();
    let mut first_slot = None;
    let mut check = |key: &[u8]| {
        if !takes_data {
            space.check_key_length(key)?;
        }
        let slot = Slot::of_key(key);
        first_slot.get_or_insert(slot);
        space.check_slot_in_scope(slot)
    };
    let checked = match command.single_key_position().and_then(|at| args.get(at)) {
        Some(key) if !command.has(Flags::NO_MANDATORY_KEYS) => check(key),
        _ => args.keys().try_for_each(check),
    };
    if let Err(failure) = checked {
        return match args.id() {
            _ if space.cross_slot_requests.is_none() => Err(failure),
            Id::CALL_RUN | Id::CALL_RUN_RO => handler(space, args, reply),
            id if id.is_keyed() || matches!(id, Id::CALL_MEMORY | Id::CALL_OBJECT) => {
                split::run_cross_slot(space, args, reply)
            }
            _ => Err(failure),
        };
    }
    space.check_key_locks(args)?;
    if command.has(Flags::ELEMENTS) {
        args.iter().try_for_each(|argument| space.check_value_length(argument.len()))?;
    }
    // All keys are in the current slot, unless the scope allows others.
    space.slot = first_slot.unwrap_or(space.slot);
    if space.tables().tracks_usage() {
        space.touch_keys(args);
    }
    let outcome = if space.tables().event_recorder().records_key_events() {
        notifications::run_recording_events(space, args, |space| handler(space, args, reply))
    } else {
        handler(space, args, reply)
    };
    if space.is_in_log_entry() {
        space.tables_mut().reclaim_after_command();
    }
    outcome
}

/// Returns whether a command stores new client data, and so is rejected when memory is full.
#[inline]
fn adds_data(space: &Keyspace<'_>, command: &Command) -> bool {
    match command.id {
        _ if command.has(Flags::DENYOOM) => !command.has(Flags::NO_NEW_DATA),
        Id::HEXPIRE | Id::HEXPIREAT | Id::HPEXPIRE | Id::HPEXPIREAT => {
            !space.rules().exempts_field_deadlines()
        }
        _ => false,
    }
}

const fn handler(id: Id) -> Handler {
    match id {
        Id::SORT | Id::SORT_RO => split::sort,
        Id::Bitmap(id) => bitmaps::handler(id),
        Id::Feed(id) => feeds::handler(id),
        Id::Generic(id) => keys::handler(id),
        Id::Geo(id) => geo::handler(id),
        Id::Hash(id) => hashes::handler(id),
        Id::HyperLogLog(id) => hyperloglog::handler(id),
        Id::List(id) => lists::handler(id),
        Id::Set(id) => sets::handler(id),
        Id::SortedSet(id) => sorted_sets::handler(id),
        Id::Stream(id) => streams::handler(id),
        Id::String(id) => strings::handler(id),
        Id::Call(id) => call_handler(id),
        // These commands never arrive as top-level calls, but scripts may run a few of them.
        Id::Cluster(_)
        | Id::Connection(_)
        | Id::Keyspace(_)
        | Id::PubSub(_)
        | Id::Scripting(_)
        | Id::Server(_)
        | Id::Transaction(_) => builtins::run_builtin,
    }
}

const fn call_handler(id: CallCommand) -> Handler {
    match id {
        CallCommand::CALL_CLOCK => keys::slot_wall_clock,
        CallCommand::CALL_COUNTSLOT => slots::count_slot_keys,
        CallCommand::CALL_COUNTSLOTS => slots::count_keys_in_slots,
        CallCommand::CALL_EXEC => exec::exec,
        CallCommand::CALL_FLUSHSLOT => slots::flush_slot,
        CallCommand::CALL_GLANCE => glance::glance,
        CallCommand::CALL_KEYSPACE => all_slots::handle_keyspace_call,
        CallCommand::CALL_KEYSSLOT => slots::list_slot_keys,
        CallCommand::CALL_LOADSLOT => load_backup::load_slot,
        CallCommand::CALL_MEMORY => keys::memory_usage,
        CallCommand::CALL_OBJECT => keys::object,
        CallCommand::CALL_ONCE => once::once,
        CallCommand::CALL_PUBLISH | CallCommand::CALL_SPUBLISH => notifications::publish,
        CallCommand::CALL_RANDOMSLOT => slots::random_key,
        CallCommand::CALL_REGISTRY => registry::handle_write,
        CallCommand::CALL_REGISTRY_RO => registry::handle_read,
        CallCommand::CALL_RUN | CallCommand::CALL_RUN_RO => scripts::run_script,
        CallCommand::CALL_SCANSLOT => slots::scan,
        CallCommand::CALL_SCANSLOTS => slots::scan_slots,
        CallCommand::CALL_SESSION => once::handle_session_command,
        CallCommand::CALL_SLOTHASH => load_backup::slot_hash,
        CallCommand::CALL_STOPPED => scripts::ms_since_script_abort,
        CallCommand::CALL_SWAPSLOTS => slots::swap_slot_databases,
        CallCommand::CALL_UNWATCH => watch::unwatch,
        CallCommand::CALL_VERSION => watch::reply_signs,
        CallCommand::CALL_WATCH => watch::watch,
    }
}
