//! Calls and replies that are longer than a frame (`schema/values.md`).
//!
//! The pieces of a call gather in a record of its slot, and so does the long reply to a call in an entry. A record is
//! hashed, snapshotted, counted, undone and moved like a key, and goes when it is due. So the next leader, or the slot's
//! next group, can go on with it. Running a call removes its record in the same step, which makes it run once.

use sunstar_base::call::arguments_of;
use sunstar_base::limits::{LONG_CALL_MAX, VALUE_MAX};
use sunstar_base::scope::unscoped;
use sunstar_base::stage::{CROWDED, Envelope, GONE, Handle, Owner, RAW, STAGE, Stage, Token};
use sunstar_commands::{Command, Id};
use sunstar_meter as meter;
use sunstar_store::string::Text;
use sunstar_store::table::Entry;
use sunstar_store::table::records::STAGED;

use super::staged_rights;
use crate::calls::failure::{Failure, MALFORMED, limit};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Outcome, whole};
use crate::planted::{PlantedBug, is_planted};
use crate::state::long_replies::handle_of;

/// How long the pieces of a call stay after the last one, in milliseconds. A reply stays a second more for each mebibyte.
const KEPT_MS: u64 = 60_000;

/// The most bytes of a reply that is kept in a record.
const KEPT_REPLY_MAX: usize = 2 << 30;

/// The most bytes that one `STAGE GET` fetches.
const PIECE_MAX: usize = 1 << 20;

/// The bytes of long replies to reads beyond which a replica keeps no more, unless half of its state is more.
const KEPT_READS_MIN: u64 = 256 << 20;

/// Executes a call once its pieces are joined.
type CarryOut = fn(&mut Keyspace<'_>, &[&[u8]], &mut Reply) -> Outcome;

/// Runs a call of `STAGE` within an entry.
pub(super) fn step(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    carry_out: CarryOut,
    reply: &mut Reply,
) -> Outcome {
    let (Some(stage), Some(owner)) = (Stage::read(args), space.owner) else {
        return Err(MALFORMED);
    };
    if matches!(stage, Stage::Open(_) | Stage::Put(..)) {
        space.tables().note_arriving_call(space.slot);
    }
    match stage {
        Stage::Open(length) => {
            if length > LONG_CALL_MAX as u64 {
                return Err(Failure::TooLarge);
            }
            // The call is refused now rather than after most of it was sent. The members reserve the memory while it arrives.
            space.room.check(space.tables().bytes() + length, false)?;
            let token = new_token(space, owner);
            space.put_record(&name_of(&token), &[], space.now_ms() + KEPT_MS);
            reply.encoded(&Handle { token, length }.to_reply());
        }
        Stage::Put(token, offset, bytes) => return put(space, token, offset, bytes, reply),
        Stage::Run(token, envelope) => return run(space, token, envelope, carry_out, reply),
        Stage::Drop(token) => {
            space.record_cursor(&name_of(token)).remove();
            reply.ok();
        }
        _ => return Err(MALFORMED),
    }
    Ok(())
}

fn put(
    space: &mut Keyspace<'_>,
    token: &Token,
    offset: u64,
    bytes: &[u8],
    reply: &mut Reply,
) -> Outcome {
    let name = name_of(token);
    let Some(length) = text_of(space, &name).map(Text::len) else {
        reply.encoded(GONE);
        return Ok(());
    };
    if offset != length as u64 {
        return Err(MALFORMED);
    }
    if length + bytes.len() > LONG_CALL_MAX {
        return Err(Failure::TooLarge);
    }
    let expiry = space.now_ms() + KEPT_MS;
    let mut cursor = space.record_cursor(&name);
    if !is_planted(PlantedBug::PieceDropped) || length == 0 {
        cursor.append(bytes);
    } else {
        cursor.lengthen(length + bytes.len());
    }
    cursor.set_expiry(expiry);
    reply.ok();
    Ok(())
}

fn run(
    space: &mut Keyspace<'_>,
    token: &Token,
    Envelope { before, after, grants }: Envelope<'_>,
    carry_out: CarryOut,
    reply: &mut Reply,
) -> Outcome {
    let name = name_of(token);
    let Some(text) = text_of(space, &name) else {
        reply.encoded(GONE);
        return Ok(());
    };
    let (call, value) = match text {
        Text::Long(string) if let Some(call) = without_value(before, after, string.len()) => {
            (call, Some(string.clone()))
        }
        _ => (joined(before, after, text), None),
    };
    // The call is judged by what the state was without its pieces.
    let held = space.tables().bytes();
    space.record_cursor(&name).remove();
    space.room.leave_out(held - space.tables().bytes());
    let args = arguments_of(&call).filter(|args| args[0] != STAGE).ok_or(MALFORMED)?;
    if !grants.is_empty() {
        staged_rights::check(grants, &args)?;
    }
    space.staged_value = value;
    let outcome = carry_out(space, &args, reply);
    space.staged_value = None;
    outcome
}

/// The call with an empty value, if the staged bytes are a value that the command stores as it is. The command then gets
/// the long string from [`Keyspace::staged_value`], and takes the same time for any length.
fn without_value(before: &[u8], after: &[u8], length: usize) -> Option<Vec<u8>> {
    let (head, announced) = before.split_last_chunk()?;
    if u32::from_le_bytes(*announced) as usize != length || length <= VALUE_MAX {
        return None;
    }
    let args = arguments_of(head)?;
    let args = unscoped(&args);
    let is_value = match Command::of_call(args[0])?.id {
        Id::SET | Id::SETNX | Id::GETSET => args.len() == 2,
        Id::SETEX | Id::PSETEX => args.len() == 3,
        _ => false,
    };
    is_value.then(|| [head, &[0; 4], after].concat())
}

fn joined(before: &[u8], after: &[u8], text: Text<'_>) -> Vec<u8> {
    let mut call = Vec::with_capacity(before.len() + text.len() + after.len());
    call.extend_from_slice(before);
    for block in text.blocks(0..text.len()) {
        // The call pays for its arguments itself.
        meter::pace(block.len() as u64 / 8);
        call.extend_from_slice(block);
    }
    call.extend_from_slice(after);
    call
}

/// Within an entry: puts a reply that is too long for a frame into a record, and a handle in its place.
pub(super) fn keep_reply(space: &mut Keyspace<'_>, reply: &mut Reply) -> Outcome {
    let length = reply.len();
    let Some(owner) = space.owner.filter(|_| length > space.limits.inline_reply_max) else {
        return Ok(());
    };
    whole::check_work_and_reply(space, length)?;
    if length > KEPT_REPLY_MAX {
        return Err(limit(format!(
            "ERR the reply would exceed {KEPT_REPLY_MAX} bytes: read outside of a transaction"
        )));
    }
    // A call that takes a value out of the state needs no more memory to reply with it.
    space.room.check(space.tables().bytes() + length.saturating_sub(length / 64) as u64, false)?;
    let string = reply.take_parts().into_string();
    let (token, expiry) =
        (new_token(space, owner), space.now_ms() + KEPT_MS + length as u64 / 1_024);
    space.record_cursor(&name_of(&token)).put_long(string, expiry);
    reply.encoded(&Handle { token, length: length as u64 }.to_reply());
    Ok(())
}

/// Between entries: keeps a read's long reply in this replica's memory, and puts a handle in its place.
pub(super) fn keep_read_reply(space: &Keyspace<'_>, reply: &mut Reply) {
    let Some(owner) = space.owner.filter(|_| reply.len() > space.limits.inline_reply_max) else {
        return;
    };
    let (tables, parts) = (space.tables(), reply.take_parts());
    let (handle, bytes_max) = (handle_of(owner, &parts), KEPT_READS_MIN.max(tables.bytes() / 2));
    let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
    if space.state().long_replies.borrow_mut().keep(parts, handle, bytes_max, tables.read_time_ms())
    {
        reply.encoded(&handle.to_reply());
    } else {
        reply.encoded(CROWDED);
    }
}

/// The reply to `STAGE GET`, if the call is that.
pub(super) fn fetch(space: &Keyspace<'_>, args: &[&[u8]]) -> Option<Vec<u8>> {
    let Stage::Get(token, offset, length) = Stage::read(args)? else { return None };
    let [offset, length] = [offset, length].map(|it| usize::try_from(it).unwrap_or(usize::MAX));
    let (tables, length) = (space.tables(), length.min(PIECE_MAX));
    let mut piece = Vec::with_capacity(1 + length);
    piece.push(RAW);
    let now_ms = tables.read_time_ms();
    if !space.state().long_replies.borrow_mut().fetch(token, offset, length, now_ms, &mut piece) {
        let Some(text) = text_of(space, &name_of(token)) else { return Some(GONE.to_vec()) };
        let range = offset.min(text.len())..offset.saturating_add(length).min(text.len());
        text.blocks(range).for_each(|block| piece.extend_from_slice(block));
    }
    meter::charge_bytes(0, piece.len());
    Some(piece)
}

fn text_of<'a>(space: &'a Keyspace<'_>, name: &[u8]) -> Option<Text<'a>> {
    space.record(name).and_then(Entry::text)
}

/// A token that is unique, because no other command of any log has this command's place.
fn new_token(space: &Keyspace<'_>, owner: Owner) -> Token {
    let (group, place) = (space.origin.group.0, space.origin.place);
    let parts = [&owner[..], &group.to_le_bytes(), &place.index.0.to_le_bytes()];
    let token = [&parts.concat()[..], &place.position.to_le_bytes()].concat();
    token.try_into().expect("24 bytes")
}

fn name_of(token: &Token) -> [u8; 25] {
    let mut name = [STAGED; 25];
    name[1..].copy_from_slice(token);
    name
}
