//! `ONCE key session seq COMMAND …` and `SESSION`: exactly-once execution for clients whose library retries commands.
//!
//! The token is part of the command, so any node recognizes a duplicate and answers it with the first result. The
//! groups store the results: see `schema/values.md`.

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_commands::{Command, Flags, Id};
use sunstar_kv::sequence_with_digest;

use super::eval::write_script_call;
use crate::access::users_sequence;
use crate::connection::{Connection, ReplyShape};
use crate::context::{build_call, write_scope_and_name};
use crate::gateway::Gateway;
use crate::plan::{BlockingWaitLocation, OwnedCommand, Route, Traits};
use crate::protocol::{
    Args, EarlyExit, Handled, KeyError, NOT_AN_INTEGER, ONCE_COMMAND_ARG_INDEX, Verdict, keys,
    unknown_command, wrong_arity,
};
use crate::routing::{BlockingCommand, keyspace_call_header};

pub(super) fn once(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let command = state.command().container();
    let (inner, slots) = validate_inner_command(gateway, state, args)
        .map_err(|error| gateway.cx.reject(state, command, &error))?;
    let work = build_once_command(gateway, state, inner, args, slots)?;
    let Gateway { router, cx, .. } = gateway;
    let plan = router.admit(cx, state, command, work.summary())?;
    Ok(if plan.route == Route::Blocking(BlockingWaitLocation::Gateway) {
        let blocking = BlockingCommand::parse_inside_once_command(state, inner, args);
        router.advance_wait(cx, state, &blocking)
    } else {
        router.begin_planned_command(cx, state, command, ReplyShape::Raw, plan, work)
    })
}

/// Validates the command inside `ONCE`. Returns it with the slots of the deduplication record and of its keys.
fn validate_inner_command(
    gateway: &Gateway,
    state: &Connection,
    args: Args<'_>,
) -> Result<(&'static Command, Vec<Slot>), String> {
    let own = args.skip(ONCE_COMMAND_ARG_INDEX);
    let container = Command::for_client(own.at(0)).ok_or_else(|| unknown_command(own))?;
    let inner = container.resolve_subcommand(own.get(1));
    if !inner.arity_ok(own.len()) {
        return Err(wrong_arity(inner.name));
    }
    // `ONCE` must store the reply for retries. For `FLUSHALL` and the like, only a cross-group transaction can do so.
    let writes_keyspace = inner.has(Flags::KEYSPACE) && !inner.is_read();
    let is_committed = writes_keyspace && gateway.router.policy.is_atomic(state.mode());
    let is_keyed = inner.id.is_keyed() && !matches!(inner.id, Id::Feed(_));
    if !(is_keyed || inner.runs_script() || is_committed) {
        return Err("ERR Command not allowed inside ONCE".to_owned());
    }
    let keys = keys::command_keys(inner, own).filter(|key| !key.is_empty() || !inner.runs_script());
    let mut slots = vec![keys::checked_slot(args.at(1)).map_err(KeyError::text)?];
    keys::list_slots(inner, keys, &mut slots).map_err(KeyError::text)?;
    // Reject a sequence number that ends in `?`, because that suffix internally marks an attempt of a blocking command.
    if args.at(3).ends_with(b"?") { Err(NOT_AN_INTEGER.to_owned()) } else { Ok((inner, slots)) }
}

/// Encodes `inner` wrapped in `ONCE`. `slots[0]` stores the record that detects retries, so it decides the commit.
fn build_once_command(
    gateway: &mut Gateway,
    state: &mut Connection,
    inner: &'static Command,
    args: Args<'_>,
    slots: Vec<Slot>,
) -> Result<OwnedCommand, EarlyExit> {
    let own = args.skip(ONCE_COMMAND_ARG_INDEX);
    let sequence = users_sequence(gateway.cx.rules, state, args.at(3));
    let head = call_of([b"ONCE", args.at(1), args.at(2), &sequence]);
    let mut call = Scope::of(state.client_modes.database).around(&head);
    let (rest, source) = if inner.runs_script() {
        match write_script_call(gateway, state, 0, inner, own) {
            Err(EarlyExit::Failed(failure))
                if gateway.cx.rules.identifies_repeats()
                    && !matches!(inner.id, Id::EVAL | Id::EVAL_RO) =>
            {
                return Ok(recall_or_fail(gateway, state, inner, args, &failure.to_string()));
            }
            script => (own.skip(2), script?.source),
        }
    } else if inner.has(Flags::KEYSPACE) {
        gateway.cx.calls.head_buffer = keyspace_call_header(0);
        (own, None)
    } else {
        write_scope_and_name(Scope::default(), inner, &mut gateway.cx.calls.head_buffer);
        (own.skip(1), None)
    };
    call.extend_from_slice(&gateway.cx.calls.head_buffer);
    let traits = Traits::ONCE
        | Traits::ANY_KEYS.only_if(inner.runs_script())
        | Traits::from_command(inner, own) & (Traits::ANY_KEYS | Traits::BLOCKS | Traits::KEYSPACE)
        | Traits::from_key_slots(inner, own, &slots[1..]);
    let home_slot = Some(slots[0]);
    let work =
        OwnedCommand::from_call(build_call(call, rest), slots, traits).with_script_source(source);
    Ok(OwnedCommand { home_slot, ..work })
}

/// Asks only for the first reply to `EVALSHA` or `FCALL`, whose script may have been deleted since it ran.
fn recall_or_fail(
    gateway: &Gateway,
    state: &Connection,
    inner: &'static Command,
    args: Args<'_>,
    error: &str,
) -> OwnedCommand {
    let own = args.skip(ONCE_COMMAND_ARG_INDEX);
    let name = &own.at(1).to_ascii_lowercase()[..];
    let [function, source] =
        if matches!(inner.id, Id::FCALL | Id::FCALL_RO) { [name, b""] } else { [b"", name] };
    let run: Vec<_> =
        [&b"RUN"[..], b"", b"", function, source].into_iter().chain(own.iter_from(2)).collect();
    let (rules, database) = (gateway.cx.rules, state.client_modes.database);
    let sequence =
        sequence_with_digest(rules, &users_sequence(rules, state, args.at(3)), database, &run);
    let call = call_of([b"ONCE", args.at(1), args.at(2), &sequence, error.as_bytes()]);
    OwnedCommand::from_call(call.into(), vec![Slot::of_key(args.at(1))], Traits::ONCE)
}

/// `SESSION OPEN`. Its token is valid for every slot, so the call goes to any available slot.
pub(super) fn open_session(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let command = state.command().container();
    let slot = gateway.cx.keyless_call_slot(state.mode());
    let traits = Traits::KEYLESS | Traits::DIRECT;
    let work = OwnedCommand::from_call(call_of(["SESSION", "OPEN"]).into(), vec![slot], traits);
    gateway.router.admit_and_begin_command(&mut gateway.cx, state, command, work)
}
