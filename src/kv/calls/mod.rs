//! Redis' commands on the keys of one slot.
//!
//! ```text
//! call ──arguments──▶ commands: arity, keys ──▶ strings · numbers · bits · bitfield · lcs
//!                                               lifetimes · keys · dump · slots
//!                                               transaction (calls again) · once (calls again) · watch
//!                                               collections (more rows) · blocking, scripts (call again)
//!                          ◀── reply in RESP3 ──┘      all by way of keyspace
//! ```
//!
//! Arguments are as clients gave them, the name in upper case. The reply, also the words of an error, is what
//! Redis 7.2 says; front doors pass it on. What the calls are that no client sends is in `schema/values.md`.
//!
//! A command is carried out on one slot, where its entry is applied, and does the same on every replica: times
//! are the log's, numbers are rounded alike, and no order is taken from memory. What one command can
//! cost is bounded: by the bytes of its values, or by a limit of its own.
//!
//! Source: the Redis 7.2 documentation and, where it is silent, its replies.

#![expect(
    clippy::unnecessary_wraps,
    reason = "all commands are carried out by functions of one kind"
)]

mod algebra;
mod arguments;
mod bitfield;
mod bits;
mod blocking;
mod collections;
mod commands;
mod dump;
mod elements;
mod failure;
mod float;
mod geo;
mod hashes;
mod hyperloglog;
mod keys;
mod keyspace;
mod lcs;
mod lifetimes;
mod lists;
mod load;
mod number;
mod numbers;
mod once;
mod pops;
mod ranges;
mod reply;
mod returns;
mod scripts;
mod sets;
mod slots;
mod sort;
mod sorted_sets;
mod streams;
mod strings;
mod transaction;
mod watch;
mod work;

pub use commands::only_shrinks;
pub(super) use keyspace::Origin;
pub(super) use scripts::registry::LIBRARIES;

use failure::Failure;
use keyspace::Keyspace;
use reply::Reply;
use sunstar_base::call::arguments_of;
use sunstar_base::{ClusterVersion, Slot};

use super::command::Status;
use super::slot_tables::SlotTables;

/// Carries out a call of the slot `slot`, within an entry. The reply is empty unless the status is `Ok`.
pub(super) fn execute(
    tables: &mut SlotTables,
    slot: Slot,
    call: &[u8],
    origin: Origin,
    buffer: Vec<u8>,
) -> (Status, Vec<u8>) {
    if !tables.serves(slot) {
        return (Status::WrongSlot, Vec::new());
    }
    let mut space = Keyspace::write(tables, slot, origin);
    match arguments_of(call) {
        Some(args) => carry_out(&mut space, &args, buffer),
        None => refused(&commands::MALFORMED),
    }
}

/// Carries out a call of the slot `slot` that changes nothing; one that may change something is unknown.
/// The reply is empty unless the status is `Ok`.
pub(super) fn read(
    tables: &SlotTables,
    slot: Slot,
    call: &[u8],
    origin: Origin,
) -> (Status, Vec<u8>) {
    let Some(args) = arguments_of(call) else { return refused(&commands::MALFORMED) };
    if !commands::reads(&args) {
        return (Status::UnknownCommand, Vec::new());
    }
    carry_out(&mut Keyspace::read(tables, slot, origin), &args, Vec::with_capacity(64))
}

fn carry_out(space: &mut Keyspace<'_>, args: &[&[u8]], buffer: Vec<u8>) -> (Status, Vec<u8>) {
    let mut reply = Reply::reusing(buffer);
    // `BLOCK` has no row, so that no other call can contain it.
    let outcome = match args {
        [b"BLOCK", _, _, _, ..] if space.tables().moment().rules >= ClusterVersion::THIRD => {
            blocking::block(space, args, &mut reply)
        }
        _ => commands::run(space, args, &mut reply),
    };
    blocking::serve(space);
    match outcome {
        Ok(()) => (Status::Ok, reply.into_bytes()),
        Err(failure) => refused(&failure),
    }
}

fn refused(failure: &Failure) -> (Status, Vec<u8>) {
    if *failure == Failure::TooLarge {
        return (Status::ValueTooLarge, Vec::new());
    }
    let mut reply = Reply::default();
    reply.error(failure.text());
    (Status::Ok, reply.into_bytes())
}

#[cfg(test)]
mod tests;
