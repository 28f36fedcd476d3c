//! Piecewise transfer of commands and replies that are too long for one message (`schema/values.md`).
//!
//! A command's pieces are collected in an internal record of its slot, as is a long reply to a logged command. The
//! record is hashed, snapshotted, counted, undone and moved like a key, and has a TTL. So a new leader, or the slot's
//! next group, can resume the transfer. Running the command also deletes the record, so it cannot run twice.
//!
//! A reply may take several records, because a long value shares its blocks and its hash only with a record of its own.

use sunstar_base::call::arguments_of;
use sunstar_base::limits::{LONG_CALL_MAX, VALUE_MAX};
use sunstar_base::scope::unscoped;
use sunstar_base::stage::{CROWDED, Envelope, GONE, Handle, Owner, RAW, STAGE, Stage, Token};
use sunstar_commands::{Command, Id};
use sunstar_meter as meter;
use sunstar_store::string::StrRef;
use sunstar_store::table::Entry;
use sunstar_store::table::records::PIECEWISE_TRANSFER_PREFIX;

use super::staged_acl;
use crate::calls::failure::{Failure, MALFORMED, limit_error};
use crate::calls::memory::to_usize;
use crate::calls::{Keyspace, Outcome, Reply, atomicity};
use crate::commands::transactions::reply_cache::{sequence_position, sequence_with_user};
use crate::state::long_replies::reply_handle;

/// The TTL of a staged call after its latest piece, in milliseconds. A staged reply gets one more second per MiB.
const PIECES_TTL_MS: u64 = 60_000;

/// The size limit in bytes of a write's reply that is stored for its client to fetch in pieces.
const PIECEWISE_REPLY_BYTES_MAX: usize = 2 << 30;

/// The shortest string that a stored reply shares. A record below about 2 MiB is stored in one piece, as a copy.
const SHARED_STRING_BYTES_MIN: usize = 3 << 20;

/// The most bytes of a long reply that a client can fetch with one request.
const PIECE_BYTES_MAX: usize = 1 << 20;

/// A replica buffers long read replies up to this many bytes or half its state's size, whichever is larger.
const READ_REPLY_BUDGET_MIN: u64 = 256 << 20;

/// The function that executes a call once its pieces are reassembled.
type CallExecutor = fn(&mut Keyspace<'_>, &[&[u8]], &mut Reply) -> Outcome;

/// Handles `STAGE`, the internal call that uploads and runs a large command in pieces, within a log entry.
pub(super) fn handle_piecewise_upload(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    execute: CallExecutor,
    reply: &mut Reply,
) -> Outcome {
    let stage = Stage::read(args).ok_or(MALFORMED)?;
    let owner = space.piece_owner.ok_or(MALFORMED)?;
    if matches!(stage, Stage::Open(_) | Stage::Put(..)) {
        space.tables().record_piecewise_upload(space.slot);
    }
    match stage {
        Stage::Open(length) => {
            if length > LONG_CALL_MAX as u64 {
                return Err(Failure::ValueTooLarge);
            }
            // Fail before the upload starts if the command cannot fit in memory. Replicas reserve that memory meanwhile.
            space.budget.check(space.tables().memory() + length, false)?;
            let token = new_transfer_token(space, owner);
            space.put_internal_record(
                &piece_record_name(&token),
                &[],
                space.slot_ms() + PIECES_TTL_MS,
            );
            reply.push_raw(&Handle { token, length }.to_reply());
        }
        Stage::Put(token, offset, bytes) => {
            return append_uploaded_piece(space, token, offset, bytes, reply);
        }
        Stage::Run(token, envelope) => {
            return run_uploaded_call(space, token, envelope, execute, reply);
        }
        Stage::Drop(token) => {
            for number in 0..stored_parts(space, token).count().max(1) {
                space.internal_record_cursor(&part_record_name(token, number)).remove();
            }
            reply.ok();
        }
        _ => return Err(MALFORMED),
    }
    Ok(())
}

fn append_uploaded_piece(
    space: &mut Keyspace<'_>,
    token: &Token,
    offset: u64,
    bytes: &[u8],
    reply: &mut Reply,
) -> Outcome {
    let name = piece_record_name(token);
    let Some(length) = stored_piece_data(space, &name).map(StrRef::len) else {
        reply.push_raw(GONE);
        return Ok(());
    };
    if offset != length as u64 {
        return Err(MALFORMED);
    }
    if length + bytes.len() > LONG_CALL_MAX {
        return Err(Failure::ValueTooLarge);
    }
    let expiry = space.slot_ms() + PIECES_TTL_MS;
    let mut cursor = space.internal_record_cursor(&name);
    cursor.append(bytes);
    cursor.set_expiry(expiry);
    reply.ok();
    Ok(())
}

fn run_uploaded_call(
    space: &mut Keyspace<'_>,
    token: &Token,
    Envelope { before, after, grants }: Envelope<'_>,
    execute: CallExecutor,
    reply: &mut Reply,
) -> Outcome {
    let name = piece_record_name(token);
    let Some(text) = stored_piece_data(space, &name) else {
        reply.push_raw(GONE);
        return Ok(());
    };
    let (call, value) = match text {
        StrRef::Long(string)
            if let Some(call) = call_without_uploaded_value(before, after, string.len()) =>
        {
            (call, Some(string.clone()))
        }
        _ => (reassemble_call(before, after, text), None),
    };
    // Delete the uploaded pieces first, because the command's memory growth is measured without them.
    let bytes_before = space.tables().memory();
    space.internal_record_cursor(&name).remove();
    space.budget.charge_uploaded_bytes(bytes_before - space.tables().memory());
    let sequence;
    let mut args = arguments_of(&call).filter(|args| args[0] != STAGE).ok_or(MALFORMED)?;
    if !grants.is_empty() {
        staged_acl::check_permissions(grants, &args, space.rules())?;
        if let Some(at) = sequence_position(&args).filter(|_| space.rules().identifies_repeats()) {
            let user = arguments_of(grants).ok_or(MALFORMED)?[0];
            sequence = sequence_with_user(args[at], user);
            args[at] = &sequence;
        }
    }
    space.uploaded_set_value = value;
    let outcome = execute(space, &args, reply);
    space.uploaded_set_value = None;
    outcome
}

/// If the uploaded bytes are just the value of a `SET`-like command, returns the call with that value left empty. The
/// command then takes the value from [`Keyspace::uploaded_set_value`] without copying it.
fn call_without_uploaded_value(before: &[u8], after: &[u8], length: usize) -> Option<Vec<u8>> {
    let (head, announced) = before.split_last_chunk()?;
    if u32::from_le_bytes(*announced) as usize != length || length <= VALUE_MAX {
        return None;
    }
    let args = arguments_of(head)?;
    let args = unscoped(&args);
    let is_value = match Command::by_call_name(args[0])?.id {
        Id::SET | Id::SETNX | Id::GETSET => args.len() == 2,
        Id::SETEX | Id::PSETEX => args.len() == 3,
        _ => false,
    };
    is_value.then(|| [head, &[0; 4], after].concat())
}

fn reassemble_call(before: &[u8], after: &[u8], text: StrRef<'_>) -> Vec<u8> {
    let mut call = Vec::with_capacity(before.len() + text.len() + after.len());
    call.extend_from_slice(before);
    for block in text.slices(0..text.len()) {
        // Let a long copy yield, but do not count it against the instruction limit: running the command does that.
        meter::tick(block.len() as u64 / 8);
        call.extend_from_slice(block);
    }
    call.extend_from_slice(after);
    call
}

/// Stores a write's reply if it exceeds a frame, and replies with a handle by which the client fetches it in pieces.
pub(super) fn store_long_reply(space: &mut Keyspace<'_>, reply: &mut Reply) -> Outcome {
    let length = reply.len();
    let Some(owner) = space.piece_owner.filter(|_| length > space.limits.inline_reply_bytes_max)
    else {
        return Ok(());
    };
    atomicity::check_work_and_reply_limits(space, length)?;
    if length > PIECEWISE_REPLY_BYTES_MAX {
        return Err(limit_error(format!(
            "ERR the reply would exceed {PIECEWISE_REPLY_BYTES_MAX} bytes: read outside of a transaction"
        )));
    }
    // Undercount the reply by 1/64, so that the memory freed by removing a value always suffices to return it.
    let counted_bytes = length.saturating_sub(length / 64) as u64;
    space.budget.check(space.tables().memory() + counted_bytes, false)?;
    let shares = space.rules().shares_strings_with_replies();
    let shared_bytes_min = if shares { SHARED_STRING_BYTES_MIN } else { usize::MAX };
    let parts = reply.take_buffers().into_strings(shared_bytes_min);
    let (token, expiry) =
        (new_transfer_token(space, owner), space.slot_ms() + PIECES_TTL_MS + length as u64 / 1_024);
    for (number, part) in parts.into_iter().enumerate() {
        space
            .internal_record_cursor(&part_record_name(&token, number))
            .put_long_string(part, expiry);
    }
    reply.push_raw(&Handle { token, length: length as u64 }.to_reply());
    Ok(())
}

/// Buffers a read's reply in this replica's memory if it exceeds a frame, and replies with a handle instead.
pub(super) fn buffer_read_reply(space: &Keyspace<'_>, reply: &mut Reply) {
    let Some(owner) =
        space.piece_owner.filter(|_| reply.len() > space.limits.inline_reply_bytes_max)
    else {
        return;
    };
    let (parts, now_ms) = (reply.take_buffers(), space.tables().read_time_ms());
    let (handle, bytes_max) = (reply_handle(owner, &parts), crowded_above_bytes(space));
    if space.state().long_replies.borrow_mut().add(parts, handle, bytes_max, now_ms) {
        reply.push_raw(&handle.to_reply());
    } else {
        reply.push_raw(CROWDED);
    }
}

/// Keeps a read from building a long reply only to have it refused. That would take as much memory as one that is kept.
#[inline]
pub(super) fn give_up_early_if_crowded(space: &Keyspace<'_>, reply: &mut Reply) {
    let buffered = space.state().long_replies.borrow();
    if !buffered.is_empty()
        && space.piece_owner.is_some()
        && buffered.allocated_bytes() > crowded_above_bytes(space)
    {
        reply.give_up_above(space.limits.inline_reply_bytes_max);
    }
}

/// The other half of the room is for the reply that is let in last, whose size is not known beforehand.
fn crowded_above_bytes(space: &Keyspace<'_>) -> usize {
    let bytes = READ_REPLY_BUDGET_MIN.max(space.tables().memory() / 2);
    to_usize(bytes.min(space.state().long_replies_room_bytes / 2))
}

/// Handles `STAGE GET`: returns a piece of a long reply. `None` for any other call.
pub(super) fn fetch_piece(space: &Keyspace<'_>, args: &[&[u8]]) -> Option<Vec<u8>> {
    let Stage::Get(token, offset, length) = Stage::read(args)? else { return None };
    let [offset, length] = [offset, length].map(to_usize);
    let (tables, length) = (space.tables(), length.min(PIECE_BYTES_MAX));
    let mut piece = Vec::with_capacity(1 + length);
    piece.push(RAW);
    let now_ms = tables.read_time_ms();
    if !space.state().long_replies.borrow_mut().fetch(token, offset, length, now_ms, &mut piece) {
        let mut parts = stored_parts(space, token).peekable();
        if parts.peek().is_none() {
            return Some(GONE.to_vec());
        }
        let mut bounds = [offset, offset.saturating_add(length)];
        for text in parts {
            let [start, end] = bounds.map(|at| at.min(text.len()));
            text.slices(start..end).for_each(|block| piece.extend_from_slice(block));
            bounds = bounds.map(|at| at.saturating_sub(text.len()));
        }
    }
    meter::charge_bytes(0, piece.len());
    Some(piece)
}

/// Returns the strings that are stored under `token`, in order.
fn stored_parts<'a>(space: &'a Keyspace<'_>, token: &'a Token) -> impl Iterator<Item = StrRef<'a>> {
    (0..).map_while(|number| stored_piece_data(space, &part_record_name(token, number)))
}

fn stored_piece_data<'a>(space: &'a Keyspace<'_>, name: &[u8]) -> Option<StrRef<'a>> {
    space.internal_record(name).and_then(Entry::as_string)
}

/// Creates the ID of a piecewise upload or reply. The command's group and log position make it unique.
fn new_transfer_token(space: &Keyspace<'_>, owner: Owner) -> Token {
    let (group, position) = (space.group_position.group.0, space.group_position.log_position);
    let parts = [&owner[..], &group.to_le_bytes(), &position.index.0.to_le_bytes()];
    let token = [&parts.concat()[..], &position.within_entry.to_le_bytes()].concat();
    token.try_into().expect("24 bytes")
}

fn piece_record_name(token: &Token) -> [u8; 25] {
    let mut name = [PIECEWISE_TRANSFER_PREFIX; 25];
    name[1..].copy_from_slice(token);
    name
}

/// Returns the name of one of the records of a reply. The first has no number.
fn part_record_name(token: &Token, number: usize) -> Vec<u8> {
    let suffix = (number > 0).then_some((number as u64).to_le_bytes());
    piece_record_name(token).into_iter().chain(suffix.into_iter().flatten()).collect()
}
