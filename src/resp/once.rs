//! `ONCE key session seq COMMAND …` and `SESSION`: exactly-once for clients whose library sends a command again by
//! itself.
//!
//! The token is inside the command, so a copy of it is known as one wherever it arrives, and answered with the
//! first result. What is remembered where is the business of the groups: `schema/values.md`.

use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_client as client;

use super::answers::Shape;
use super::burst::{unknown, wrong_arity};
use super::connection::{Connection, Way};
use super::data::write_call;
use super::gateway::Gateway;
use super::keys;
use super::table::{Args, Keys, Native, Run, Verdict, Word, find};

pub(super) static SESSION: &[Word] = &[
    Word {
        name: "close",
        arity: 4,
        flags: "write",
        keys: &[Keys::second("RW delete")],
        since: "7.2.0",
        summary: "Forgets what a session was told in the key's slot, and refuses it there from then on.",
        run: close,
    },
    Word {
        name: "info",
        arity: 4,
        flags: "readonly",
        keys: &[Keys::second("RO")],
        since: "7.2.0",
        summary: "Returns what is remembered of a session in the key's slot.",
        run: info,
    },
    Word {
        name: "open",
        arity: 2,
        flags: "write",
        keys: &[],
        since: "7.2.0",
        summary: "Opens a session for ONCE, which is good for 24 hours.",
        run: open,
    },
    Word::help("7.2.0"),
];

/// Where the command begins within a `ONCE`.
pub(super) const INNER: usize = 4;

pub(super) fn once(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if !state.takes(Way::Write) {
        return Verdict::Wait;
    }
    let command = find(b"once").expect("of the table");
    let Some(inner) = find(args.at(INNER)) else {
        return gateway.reject(state, command, &unknown(args.within(INNER)));
    };
    if !inner.accepts(args.len() - INNER) {
        return gateway.reject(state, command, &wrong_arity(inner.name));
    }
    if !matches!(inner.run, Run::Keys(_)) && !inner.runs_script() {
        return gateway.reject(state, command, "ERR Command not allowed inside ONCE");
    }
    let keys =
        keys::of(inner, args.within(INNER)).filter(|key| !key.is_empty() || !inner.runs_script());
    let (key, slot) = match keys::slot_of(std::iter::once(args.at(1)).chain(keys)) {
        Ok(found) => found.expect("there is one at least"),
        Err(unfit) => return gateway.reject(state, command, &unfit.text()),
    };
    if let Some(moved) = gateway.moved(state, slot, Way::Write) {
        return gateway.reject(state, command, &moved);
    }
    let mut call =
        Scope::of(state.database).around(&call_of([b"ONCE", key, args.at(2), args.at(3)]));
    if !inner.runs_script() {
        write_call(Scope::default(), inner, args.within(INNER), &mut gateway.call);
    } else if let Err(halt) = gateway.write_script_call(state, 0, inner, args.within(INNER)) {
        return gateway.halt(state, halt);
    }
    call.extend_from_slice(&gateway.call);
    if matches!(inner.run, Run::Keys(Native::Blocking)) {
        return gateway.block(state, command, slot, call);
    }
    let native = client::Command::Call { key, call: &call, reads: false };
    gateway.begin(state, command, (Way::Write, Shape::Reply), native)
}

/// A token is good for every slot, wherever it was made: here, if this node leads any.
fn open(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let command = find(b"session").expect("of the table");
    let slot = gateway.any_slot();
    let call = call_of(["SESSION", "OPEN"]);
    let native = client::Command::CallSlot { slot, call: &call, reads: false };
    gateway.begin(state, command, (Way::Write, Shape::Reply), native)
}

fn close(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    gateway.call_word(state, Way::Write, args)
}

fn info(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    gateway.call_word(state, Way::Read, args)
}
