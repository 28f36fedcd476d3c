//! `ONCE key token sequence COMMAND …` and `SESSION`: exactly-once for clients whose library retries commands
//! automatically.
//!
//! ```text
//! token   <opened-ms>-<group>-<number>         says itself when it ends: 24 hours of log time after it began
//! record  of one token in one slot: state, floor, (sequence, digest, reply)*
//! ```
//!
//! A command's reply is kept in the slot of the command, as a record among its keys: it is in every
//! snapshot, counts in the hash, and moves with the slot. A copy of the command finds it wherever the slot is.
//!
//! | the sequence | answer |
//! |---|---|
//! | is remembered, for this command | the first reply; nothing is executed |
//! | is remembered, for another command or user | an error; nothing is executed |
//! | is at or below the floor | `-UNCERTAIN`; nothing is executed |
//! | is another | it is executed and remembered |
//!
//! A command that meets a limit of Sunstar's own is undone, and is not remembered either.
//!
//! Across slots a blocking command cannot wait here, so its gateway tries it whenever a key is ready, with `?` after
//! the sequence until the timeout. Such a try that finds nothing replies null and is not remembered. The last one
//! remembers the null array. A try may name only some of the command's keys, so it brings the command's digest.
//!
//! A gateway that finds no script for a call brings only its digest, and the error to give unless it is remembered.
//!
//! A record holds the newest 128 sequences and 64 KiB; evicting a reply raises the floor. It is removed when its token
//! expires; from then on the token's timestamp alone gives: `-SESSION_EXPIRED`, and nothing is executed.

use std::borrow::Cow;

use sunstar_base::signal::REPLY_FORGOTTEN;
use sunstar_commands::{Flags, Id};

use super::reply_cache::{CACHED_REPLY_BYTES_MAX, CommandId, SessionReplyCache};
use crate::calls::call::Call;
use crate::calls::failure::{
    Failure, NOT_AN_INTEGER, owned_error, static_error, static_limit_error, unknown_subcommand,
    wrong_arity,
};
use crate::calls::{Args, Keyspace, Outcome, Reply, number};

/// The validity period of a session token, in milliseconds of log time.
const SESSION_TOKEN_TTL_MS: u64 = 24 * 3_600_000;

/// How far in the future a session token's creation time may be. The token may come from another group, whose leader's
/// clock can be hours ahead. With this limit, a forged token lasts at most twice the usual lifetime.
const TOKEN_SKEW_MAX_MS: u64 = SESSION_TOKEN_TTL_MS;

const RECORDS_PER_SLOT_MAX: u64 = 16_384;

/// The null replies of blocking commands that find nothing and cannot wait, longest first.
const NULL_REPLIES: [&[u8]; 2] = [b"*-1\r\n", b"_\r\n"];

const SESSION_EXPIRED: Failure =
    static_error("SESSION_EXPIRED the session has ended; open another one");
const INVALID_SESSION: Failure = static_error("ERR invalid session: ask for one with SESSION OPEN");
const TOO_MANY_SESSIONS: Failure =
    static_limit_error("ERR too many sessions have records in this slot; not executed");

/// Handles `ONCE key token sequence COMMAND …`.
pub(crate) fn once(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let &[_, _, token, sequence, ref call @ ..] = args.all else {
        return Err(wrong_arity(args[0]));
    };
    let call = Call::from_args(space, call);
    let is_polled = (space.may_cross_groups || space.cross_slot_requests.is_some())
        && call.command.is_some_and(|it| it.has(Flags::BLOCKING));
    let is_sequence = |text: &&[u8]| text.ends_with(b"?") || !text.contains(&b':');
    let early = sequence.strip_suffix(b"?").filter(|it| is_polled && is_sequence(it));
    let given = CommandId::parse(early.unwrap_or(sequence)).ok_or(NOT_AN_INTEGER)?;
    let id = if early.is_some() { given } else { given.or_of_call(call) };
    if matches!(call.id(), Some(Id::CALL_ONCE | Id::CALL_SESSION)) {
        return Err(static_error("ERR Command not allowed inside ONCE"));
    }
    let ends = token_expiry(space, token)?;
    let mut record = SessionReplyCache::load(space, token);
    if let Some(first) = record.first_reply(id)? {
        reply.push_raw(first);
        return Ok(());
    }
    if early.is_none() && given.has_digest() {
        return Err(owned_error(String::from_utf8_lossy(args[args.len() - 1]).into_owned()));
    }
    check_sessions_per_slot(space, token)?;
    let start = reply.len();
    if let Err(failure) = call.run(space, reply) {
        let crosses_groups = space.may_cross_groups && matches!(failure, Failure::SlotNotServed);
        if crosses_groups
            || matches!(failure, Failure::WouldBlock(_))
            || failure.is_limit_error() && space.rolls_back_if_over_limit()
        {
            return Err(failure);
        }
        reply.truncate(start);
        reply.error(failure.message());
    }
    let is_short_poll = is_polled && reply.len() - start <= NULL_REPLIES[0].len();
    if is_short_poll && NULL_REPLIES.contains(&&reply.bytes_from(start)[..]) {
        reply.truncate(start);
        if early.is_some() {
            reply.null();
            return Ok(());
        }
        reply.null_array();
    }
    record.insert(space.rules(), id, &cacheable_reply(reply, start));
    space.put_internal_record(token, &record.encode(), ends);
    Ok(())
}

/// Returns the reply from byte `start` on, to store for a retry, or `REPLY_FORGOTTEN` if it is too long to store.
pub(crate) fn cacheable_reply(reply: &Reply, start: usize) -> Cow<'_, [u8]> {
    if reply.len() - start > CACHED_REPLY_BYTES_MAX {
        REPLY_FORGOTTEN.into()
    } else {
        reply.bytes_from(start)
    }
}

/// Caches the reply of a command that ran at the gateway. The sequence must not be a duplicate.
pub(crate) fn store_reply(
    space: &mut Keyspace<'_>,
    [token, sequence, response]: [&[u8]; 3],
) -> Outcome {
    let (ends, mut record) = (token_expiry(space, token)?, SessionReplyCache::load(space, token));
    check_sessions_per_slot(space, token)?;
    record.insert(space.rules(), CommandId::parse(sequence).ok_or(NOT_AN_INTEGER)?, response);
    space.put_internal_record(token, &record.encode(), ends);
    Ok(())
}

/// Handles `SESSION OPEN`, `SESSION CLOSE key token`, `SESSION INFO key token`.
pub(crate) fn handle_session_command(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let sub = args[1].to_ascii_uppercase();
    match (&sub[..], &args[2..]) {
        (b"OPEN", []) => open_session(space, reply),
        (b"CLOSE", &[_, token]) => return close_session(space, token, reply),
        (b"INFO", &[_, token]) => return session_info(space, token, reply),
        (b"OPEN" | b"CLOSE" | b"INFO", _) => {
            return Err(wrong_arity(&[b"session|", &sub[..]].concat()));
        }
        _ => return Err(unknown_subcommand(&args)),
    }
    Ok(())
}

/// Replies with a new token, made unique by the command's group and log position.
fn open_session(space: &Keyspace<'_>, reply: &mut Reply) {
    const COMMANDS_PER_ENTRY_MAX: u128 = 1 << 24;
    let (group, position) = (space.group_position.group, space.group_position.log_position);
    let number =
        u128::from(position.index.0) * COMMANDS_PER_ENTRY_MAX + u128::from(position.within_entry);
    reply.bulk(format!("{}-{}-{number}", space.slot_ms(), group.0).as_bytes());
}

fn close_session(space: &mut Keyspace<'_>, token: &[u8], reply: &mut Reply) -> Outcome {
    let ends = token_expiry(space, token)?;
    check_sessions_per_slot(space, token)?;
    let closed = SessionReplyCache { is_closed: true, ..SessionReplyCache::default() };
    space.put_internal_record(token, &closed.encode(), ends);
    reply.ok();
    Ok(())
}

fn session_info(space: &Keyspace<'_>, token: &[u8], reply: &mut Reply) -> Outcome {
    let (ends, record) = (token_expiry(space, token)?, SessionReplyCache::load(space, token));
    let state = match (record.is_closed, space.internal_record(token)) {
        (true, _) => "closed",
        (false, Some(_)) => "open",
        (false, None) => "unused",
    };
    reply.map(4);
    reply.bulk(b"state");
    reply.bulk(state.as_bytes());
    reply.bulk(b"expires-at-ms");
    reply.integer(ends.cast_signed());
    reply.bulk(b"floor");
    reply.integer(record.sequence_floor.cast_signed());
    reply.bulk(b"sequences");
    reply.array(record.replies.len());
    for (id, _) in record.replies {
        reply.integer(id.sequence.cast_signed());
    }
    Ok(())
}

/// Returns what `ONCE` answers without executing its command, or `None` if it would execute it.
pub(crate) fn recall(
    space: &Keyspace<'_>,
    token: &[u8],
    sequence: &[u8],
) -> Outcome<Option<Vec<u8>>> {
    let id = CommandId::parse(sequence).ok_or(NOT_AN_INTEGER)?;
    token_expiry(space, token)?;
    Ok(SessionReplyCache::load(space, token).first_reply(id)?.map(<[u8]>::to_vec))
}

/// Returns whether `ONCE` would skip its command, because the session is invalid or `sequence` is invalid or not new.
pub(crate) fn would_skip_command(space: &Keyspace<'_>, token: &[u8], sequence: &[u8]) -> bool {
    !matches!(recall(space, token, sequence), Ok(None))
}

/// Returns a token's expiry time. Fails if the token is invalid or has expired.
fn token_expiry(space: &Keyspace<'_>, token: &[u8]) -> Outcome<u64> {
    let mut parts = token.split(|&byte| byte == b'-');
    let mut part = || parts.next().and_then(number::parse_u64);
    let (Some(opened), Some(_group), Some(_number), None) = (part(), part(), part(), parts.next())
    else {
        return Err(INVALID_SESSION);
    };
    let now = space.slot_ms();
    if opened > now.saturating_add(TOKEN_SKEW_MAX_MS) {
        let ahead = opened - now;
        return Err(owned_error(format!("ERR invalid session: it begins {ahead} ms from now")));
    }
    // The token is valid through the last millisecond of its lifetime.
    let ends = opened.saturating_add(SESSION_TOKEN_TTL_MS + 1);
    if ends <= now { Err(SESSION_EXPIRED) } else { Ok(ends) }
}

/// Fails if the exactly-once session `token` needs a new record in a slot that already has `RECORDS_PER_SLOT_MAX`.
fn check_sessions_per_slot(space: &Keyspace<'_>, token: &[u8]) -> Outcome {
    let (sums, _) = space.tables().slot_totals(space.slot);
    if u64::from(sums.internal_count - sums.transient_record_count) >= RECORDS_PER_SLOT_MAX
        && space.internal_record(token).is_none()
    {
        return Err(TOO_MANY_SESSIONS);
    }
    Ok(())
}
