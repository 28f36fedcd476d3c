//! The calls that restore a slot from a backup. Format: `schema/backup.md`.
//!
//! Both check their own arity, because before cluster version 3 they must fail exactly as unknown commands do.

use sunstar_store::collection::ValueFormat;
use sunstar_store::indexes::{DATABASE_MAP_RECORD, DatabaseMap, FeedId};
use sunstar_store::transfer::{EntryChange, SlotPiece, format_version};

use super::feeds;
use super::scripts::registry;
use super::transactions::reply_cache::is_valid_reply_cache;
use crate::calls::failure::{
    NOT_AN_INTEGER, owned_error, static_error, unknown_command, wrong_arity,
};
use crate::calls::{Args, Keyspace, Outcome, Reply, number};

/// The most milliseconds by which the clock that expires a slot's keys may differ from wall-clock time. It is over 500
/// years, yet safe from overflow.
const WALL_CLOCK_OFFSET_MS_MAX: u64 = 1 << 44;

/// The error for a piece that has overtaken the one that it follows. It has no effect.
pub const PIECE_TOO_EARLY: &str = "EARLY the previous piece is not loaded";

/// Handles `LOADSLOT clock-offset piece [FOLLOW] [MARK]`, which loads one piece of a backup. Piece 0 clears the slot
/// first.
pub(super) fn load_slot(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let [follows, marks] = [&b"FOLLOW"[..], b"MARK"].map(|option| {
        space.rules().orders_loaded_pieces() && args.iter().skip(3).any(|it| *it == option)
    });
    check_version_and_arity(space, &args, 3 + usize::from(follows) + usize::from(marks))?;
    let date_ahead =
        number::to_i64(args[1]).filter(|ms| ms.unsigned_abs() <= WALL_CLOCK_OFFSET_MS_MAX);
    let date_ahead = date_ahead.ok_or(NOT_AN_INTEGER)?;
    // The error text must match that of older releases exactly, because replies are part of the replicated state.
    let formats = match space.rules() {
        rules if !rules.loads_piece_format_4() => Some((2..=3, "2 and 3")),
        rules if !rules.loads_piece_format_5() => Some((2..=4, "2 to 4")),
        rules if !rules.loads_piece_format_6() => Some((2..=5, "2 to 5")),
        rules if !rules.has_feeds() => Some((2..=6, "2 to 6")),
        _ => None,
    };
    if let Some((format, (range, formats))) = format_version(args[2]).zip(formats)
        && !range.contains(&format)
    {
        let text = format!("it has format {format}; this version reads formats {formats}");
        return Err(owned_error(format!("ERR bad piece: {text}")));
    }
    let piece = SlotPiece::parse(args[2])
        .map_err(|error| owned_error(format!("ERR bad piece: {error}")))?;
    let slot = space.slot;
    if piece.header.slot != slot || !piece.entry_changes().all(|it| is_valid_entry(space, it)) {
        return Err(static_error(
            "ERR bad piece: it must hold only keys and ONCE records of this slot",
        ));
    }
    let awaits_feeds = space.rules().remembers_feeds_while_loading()
        && (feeds::is_loading(space) || !space.tables().feeds_in(slot).is_empty());
    let (tables, sequence) = (space.tables_mut(), piece.header.sequence);
    let mut changes = piece.entry_changes().peekable();
    if follows && let Some(&EntryChange::Put { name, meta, .. }) = changes.peek() {
        let version = tables.raw_cursor(slot, name).entry().map(|it| it.meta().version);
        if version != Some(marked_version(meta.version, sequence.wrapping_sub(1))) {
            return Err(static_error(PIECE_TOO_EARLY));
        }
    }
    tables.dissolve_page_map(slot);
    if sequence == 0 {
        tables.clear(slot);
        tables.set_clock_offset(slot, tables.log_context().log_to_wall_ms - date_ahead);
    }
    while let Some(EntryChange::Put { name, mut meta, format, value }) = changes.next() {
        if marks && changes.peek().is_none() {
            meta.version = marked_version(meta.version, sequence);
        }
        tables.raw_cursor(slot, name).load_encoded(format, value, meta);
    }
    if awaits_feeds {
        feeds::set_loading(space, !piece.header.ends_round);
    }
    reply_slot_summary(space, reply);
    Ok(())
}

/// Returns the version of a key whose value is loaded up to the piece `sequence`. Its next part brings `version` back.
const fn marked_version(version: u64, sequence: u64) -> u64 {
    version ^ (sequence % (1 << 32))
}

/// Handles `SLOTHASH`: replies with the slot's content hash, its key count, and the time by which its keys expire.
pub(super) fn slot_hash(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    check_version_and_arity(space, &args, 1)?;
    reply_slot_summary(space, reply);
    Ok(())
}

fn check_version_and_arity(space: &Keyspace<'_>, args: &[&[u8]], arity: usize) -> Outcome {
    if !space.rules().loads_slots() {
        return Err(unknown_command(args));
    }
    if args.len() == arity { Ok(()) } else { Err(wrong_arity(args[0])) }
}

/// Validates a key or internal record from a backup. Commands assume that internal records are well-formed.
fn is_valid_entry(space: &Keyspace<'_>, change: EntryChange<'_>) -> bool {
    let EntryChange::Put { name, format, value, .. } = change else { return false };
    let is_string = format == ValueFormat::String;
    if name == DATABASE_MAP_RECORD {
        is_string && DatabaseMap::decode(value).is_some()
    } else if let Some(feed) = FeedId::defined_by(space.slot, name) {
        space.rules().has_feeds() && is_string && feeds::is_valid_definition(&feed, value)
    } else if name.is_internal && !registry::is_registry_record(name.key, format) {
        is_string && !name.is_transient_record() && is_valid_reply_cache(space.rules(), value)
    } else {
        format.only_adds_elements(value)
    }
}

fn reply_slot_summary(space: &Keyspace<'_>, reply: &mut Reply) {
    let (sums, entries) = space.tables().slot_totals(space.slot);
    reply.array(3);
    reply.integer(sums.content_hash.cast_signed());
    reply.integer((entries as u64 - u64::from(sums.internal_count)).cast_signed());
    reply.integer(space.now());
}
