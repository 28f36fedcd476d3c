//! The calls that restore a slot from a backup. Format: `schema/backup.md`.
//!
//! Both check their own arity, because before cluster version 3 they must fail exactly as unknown commands do.

use sunstar_store::collection::Form;
use sunstar_store::indexes::{ORDER, Order};
use sunstar_store::transfer::{Change, Piece, format_of};

use super::scripts::registry;
use super::transactions::once;
use crate::calls::failure::{NOT_AN_INTEGER, fixed, unknown_command, worded, wrong_arity};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, number};

/// How far a slot's time may be from the date, in milliseconds: over 500 years, and far from any overflow.
const DATE_AHEAD_MAX: u64 = 1 << 44;

/// `LOADSLOT date-ahead piece`. Piece 0 empties the slot first.
pub(super) fn load(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    check(space, &args, 3)?;
    let date_ahead = number::integer(args[1]).filter(|ms| ms.unsigned_abs() <= DATE_AHEAD_MAX);
    let date_ahead = date_ahead.ok_or(NOT_AN_INTEGER)?;
    // The text is that of the programs that know no later version, because replies are part of the state.
    let known = match space.rules() {
        rules if !rules.loads_piece_format_4() => Some((2..=3, "2 and 3")),
        rules if !rules.loads_piece_format_5() => Some((2..=4, "2 to 4")),
        rules if !rules.loads_piece_format_6() => Some((2..=5, "2 to 5")),
        _ => None,
    };
    if let Some((format, (range, known))) = format_of(args[2]).zip(known)
        && !range.contains(&format)
    {
        let text = format!("it has format {format}; this version reads formats {known}");
        return Err(worded(format!("ERR bad piece: {text}")));
    }
    let piece = Piece::parse(args[2]).map_err(|error| worded(format!("ERR bad piece: {error}")))?;
    let slot = space.slot;
    if piece.header.slot != slot || !piece.changes().all(is_loadable) {
        return Err(fixed("ERR bad piece: it must hold only keys and ONCE records of this slot"));
    }
    let tables = space.tables_mut();
    if piece.header.number == 0 {
        tables.clear(slot);
        tables.set_offset(slot, tables.moment().date_ahead_ms - date_ahead);
    }
    for change in piece.changes() {
        if let Change::Put { name, meta, form, value } = change {
            tables.raw_cursor(slot, name).load(form, value, meta);
        }
    }
    describe(space, reply);
    Ok(())
}

/// `SLOTHASH`.
pub(super) fn hash(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    check(space, &args, 1)?;
    describe(space, reply);
    Ok(())
}

fn check(space: &Keyspace<'_>, args: &[&[u8]], arity: usize) -> Outcome {
    if !space.rules().loads_slots() {
        return Err(unknown_command(args));
    }
    if args.len() == arity { Ok(()) } else { Err(wrong_arity(args[0])) }
}

/// Whether a change may be loaded. Commands trust the records that they find, so a malformed one must not get in.
fn is_loadable(change: Change<'_>) -> bool {
    let Change::Put { name, form, value, .. } = change else { return false };
    if name == ORDER {
        form == Form::String && Order::decode(value).is_some()
    } else if name.is_record && !registry::is_record(name.key, form) {
        form == Form::String && !name.is_mark() && once::is_record(value)
    } else {
        form.only_adds(value)
    }
}

fn describe(space: &Keyspace<'_>, reply: &mut Reply) {
    let (sums, entries) = space.tables().slot_sums(space.slot);
    reply.array(3);
    reply.integer(sums.content.cast_signed());
    reply.integer((entries as u64 - u64::from(sums.records)).cast_signed());
    reply.integer(space.now());
}
