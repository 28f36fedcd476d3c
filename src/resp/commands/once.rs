//! `ONCE key session seq COMMAND …` and `SESSION`: exactly-once for clients whose library sends a command again by
//! itself.
//!
//! The token is inside the command, so a copy of it is known as one wherever it arrives, and answered with the
//! first result. What is remembered where is the business of the groups: `schema/values.md`.

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_commands::{Command, Flags};

use super::eval::write_script_call;
use crate::connection::{Connection, Shape};
use crate::context::{rope_of, write_head};
use crate::gateway::Gateway;
use crate::plan::{Line, Route, Traits, Work};
use crate::protocol::{
    Args, Handled, INNER, NOT_AN_INTEGER, Unfit, Unresolved, Verdict, keys, unknown, wrong_arity,
};
use crate::routing::{BlockingCommand, keyspace_head};

pub(super) fn once(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let command = state.called().container();
    let (inner, slots) =
        check(gateway, state, args).map_err(|error| gateway.cx.reject(state, command, &error))?;
    let work = work_of(gateway, state, inner, args, slots)?;
    let Gateway { router, cx, .. } = gateway;
    let plan = router.admit(cx, state, command, work.outline())?;
    Ok(if plan.route == Route::Wait(Line::Gateway) {
        router.advance_wait(cx, state, &BlockingCommand::once(state, inner, args))
    } else {
        router.begin(cx, state, command, Shape::Reply, plan, work)
    })
}

/// The command inside `ONCE`, and the slots of the record and of that command's keys; or the error that rejects it.
fn check(
    gateway: &Gateway,
    state: &Connection,
    args: Args<'_>,
) -> Result<(&'static Command, Vec<Slot>), String> {
    let own = args.within(INNER);
    let inner = Command::named(own.at(0)).ok_or_else(|| unknown(own))?.narrowed(own.get(1));
    if !inner.accepts(own.len()) {
        return Err(wrong_arity(inner.name));
    }
    // Under `ONCE`, only a commit can remember the reply to a write on the whole keyspace.
    let is_wide = inner.has(Flags::KEYSPACE) && !inner.reads();
    let is_committed = is_wide && gateway.router.policy.is_atomic(state.mode());
    if !(inner.id.is_keyed() || inner.runs_script() || is_committed) {
        return Err("ERR Command not allowed inside ONCE".to_owned());
    }
    let keys = keys::of(inner, own).filter(|key| !key.is_empty() || !inner.runs_script());
    let mut slots = Vec::new();
    keys::list_slots(std::iter::once(args.at(1)).chain(keys), &mut slots).map_err(Unfit::text)?;
    // A sequence that ends in `?` would look to groups like the mark of a blocking command's try.
    if args.at(3).ends_with(b"?") { Err(NOT_AN_INTEGER.to_owned()) } else { Ok((inner, slots)) }
}

/// The work of `ONCE` with its `inner` command. The first slot is that of the record, whose commit also remembers the reply.
fn work_of(
    gateway: &mut Gateway,
    state: &mut Connection,
    inner: &'static Command,
    args: Args<'_>,
    slots: Vec<Slot>,
) -> Result<Work, Unresolved> {
    let own = args.within(INNER);
    let head = call_of([b"ONCE", args.at(1), args.at(2), args.at(3)]);
    let mut call = Scope::of(state.modes.database).around(&head);
    let (rest, source) = if inner.runs_script() {
        (own.within(2), write_script_call(gateway, state, 0, inner, own)?.source)
    } else if inner.has(Flags::KEYSPACE) {
        gateway.cx.calls.buffer = keyspace_head(0);
        (own, None)
    } else {
        write_head(Scope::default(), inner, &mut gateway.cx.calls.buffer);
        (own.within(1), None)
    };
    call.extend_from_slice(&gateway.cx.calls.buffer);
    let traits = Traits::ONCE
        | Traits::ANY_KEYS.when(inner.runs_script())
        | Traits::of(inner, own) & (Traits::ANY_KEYS | Traits::BLOCKS | Traits::KEYSPACE)
        | Traits::across(inner, own, &slots[1..]);
    let primary = Some(slots[0]);
    Ok(Work { primary, ..Work::command(rope_of(call, rest), slots, traits).with_source(source) })
}

/// `SESSION OPEN`. Its token is good for every slot, so the call goes to any slot that can answer.
pub(super) fn open(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let command = state.called().container();
    let slot = gateway.cx.any_slot(state.mode());
    let traits = Traits::KEYLESS | Traits::DIRECT;
    let work = Work::command(call_of(["SESSION", "OPEN"]).into(), vec![slot], traits);
    gateway.router.execute(&mut gateway.cx, state, command, work)
}
