//! `ONCE key session seq COMMAND …` and `SESSION`: exactly-once for clients whose library sends a command again by
//! itself.
//!
//! The token is inside the command, so a copy of it is known as one wherever it arrives, and answered with the
//! first result. What is remembered where is the business of the groups: `schema/values.md`.

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_client as client;
use sunstar_commands::{Command, Flags, Id};

use super::eval::write_script_call;
use crate::blocking::block;
use crate::connection::{Connection, Shape};
use crate::context::{rope_of, write_head};
use crate::gateway::Gateway;
use crate::plan::{Way, Work, has_dependencies};
use crate::protocol::{Args, INNER, NOT_AN_INTEGER, Unfit, Verdict, keys, unknown, wrong_arity};
use crate::routing::{BlockingCommand, has_patterns};

pub(super) fn once(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let reach = Way::Write.at(Slot::of_key(args.at(1)));
    if !state.burst.defers(reach) && !state.takes(reach) {
        return Verdict::Wait;
    }
    let command = state.called().container();
    let Some(inner) = Command::named(args.at(INNER)) else {
        return gateway.cx.reject(state, command, &unknown(args.within(INNER)));
    };
    let inner = inner.narrowed(args.get(INNER + 1));
    if !inner.accepts(args.len() - INNER) {
        return gateway.cx.reject(state, command, &wrong_arity(inner.name));
    }
    if matches!(inner.id, Id::FLUSHALL | Id::FLUSHDB | Id::SWAPDB)
        && gateway.router.is_atomic(state.mode())
    {
        return once_everywhere(gateway, state, args);
    }
    if !inner.id.is_keyed() && !inner.runs_script() {
        return gateway.cx.reject(state, command, "ERR Command not allowed inside ONCE");
    }
    let keys =
        keys::of(inner, args.within(INNER)).filter(|key| !key.is_empty() || !inner.runs_script());
    let keys: Vec<_> = std::iter::once(args.at(1)).chain(keys).collect();
    let slots: Vec<_> = keys.iter().map(|key| Slot::of_key(key)).collect();
    let may_divert = inner.runs_script() || has_patterns(inner, args.within(INNER));
    let may_cross = gateway.router.is_atomic(state.mode())
        && (may_divert && gateway.router.follows_keys(&gateway.cx, state.mode())
            || slots.iter().any(|&slot| slot != slots[0]));
    let (key, slot) = match keys::slot_of(keys.into_iter()) {
        Err(Unfit::CrossSlot) if may_cross => (args.at(1), slots[0]),
        Ok(found) => found.expect("there is one at least"),
        Err(unfit) => return gateway.cx.reject(state, command, &unfit.text()),
    };
    if let Some(moved) = gateway.cx.moved(state, slot, Way::Write) {
        return gateway.cx.reject(state, command, &moved);
    }
    if may_cross && let Some(blocking) = BlockingCommand::once(state, inner, args) {
        return gateway.router.advance_wait(&mut gateway.cx, state, &blocking);
    }
    // Groups would take it for the mark of a try before the timeout.
    if may_cross && args.at(3).ends_with(b"?") {
        return gateway.cx.reject(state, command, NOT_AN_INTEGER);
    }
    let mut call =
        Scope::of(state.modes.database).around(&call_of([b"ONCE", key, args.at(2), args.at(3)]));
    let script = if inner.runs_script() {
        match write_script_call(gateway, state, 0, inner, args.within(INNER)) {
            Ok(script) => Some(script),
            Err(unresolved) => return state.give_up(unresolved),
        }
    } else {
        write_head(Scope::default(), inner, &mut gateway.cx.calls.buffer);
        None
    };
    call.extend_from_slice(&gateway.cx.calls.buffer);
    let rest = args.within(INNER + if inner.runs_script() { 2 } else { 1 });
    if may_cross {
        let has_dependencies = !inner.runs_script() && has_dependencies(inner, &slots[1..]);
        let work = match script {
            Some(script) => script.into_work(rope_of(call, rest), slots),
            None => Work::command(rope_of(call, rest), slots, false),
        };
        let work = Work { reads: false, may_divert, has_dependencies, home: Some(slot), ..work };
        return gateway.router.spread(&mut gateway.cx, state, command, work);
    }
    if let Some(script) = script {
        script.precede(&mut call);
    }
    if inner.has(Flags::BLOCKING) {
        return block(&mut gateway.cx, state, command, slot, &rope_of(call, rest));
    }
    gateway.cx.calls.buffer = call;
    gateway.cx.begin_with(state, command, (Way::Write, slot), rest)
}

/// A command on the whole keyspace. The slot of the key is its home, so its commit also remembers its reply.
fn once_everywhere(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let (command, key) = (state.called().container(), args.at(1));
    let home = match keys::slot_of(std::iter::once(key)) {
        Ok(found) => found.expect("there is one").1,
        Err(unfit) => return gateway.cx.reject(state, command, &unfit.text()),
    };
    let head = call_of([b"ONCE", key, args.at(2), args.at(3), b"KEYSPACE"]);
    let call = rope_of(Scope::of(state.modes.database).around(&head), args.within(INNER));
    let work = Work { is_wide: true, home: Some(home), ..Work::command(call, vec![home], false) };
    gateway.router.spread(&mut gateway.cx, state, command, work)
}

/// A token is good for every slot, wherever it was made: here, if this node leads any.
pub(super) fn open(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let command = state.called().container();
    let slot = gateway.cx.any_slot(state.mode());
    let call = call_of(["SESSION", "OPEN"]);
    let native = client::Command::CallSlot { slot, call: &call, reads: false };
    gateway.cx.begin(state, command, (Way::Write, Shape::Reply), native)
}
