//! `ONCE key token sequence COMMAND …` and `SESSION`: exactly-once for clients whose library resends a command
//! behind their back.
//!
//! ```text
//! token   <opened-ms>-<group>-<number>         says itself when it ends: 24 hours of log time after it began
//! record  of one token in one slot: state, floor, (sequence, reply)*
//! ```
//!
//! A command's reply is kept in the slot of the command, as a record among its keys: it is in every
//! snapshot, counts in the hash, and moves with the slot. A copy of the command finds it wherever the slot is.
//!
//! | the sequence | answer |
//! |---|---|
//! | is remembered | the first reply; nothing is executed |
//! | is at or below the floor | `-UNCERTAIN`; nothing is executed |
//! | is another | it is executed and remembered |
//!
//! A command that meets a limit of Sunstar's own is undone, and is not remembered either.
//!
//! Across slots a blocking command cannot wait here, so its gateway tries it whenever a key is ready, with `?` behind the sequence
//! until the timeout. Such a try that finds nothing replies null and is not remembered. The last one remembers the null array.
//!
//! A record holds the newest 128 sequences and 64 KiB; what is dropped raises the floor. It goes when its token
//! has ended, and from then on the token itself says so: `-SESSION_EXPIRED`, and nothing is executed.

use std::borrow::Cow;

use sunstar_base::call::push_argument;
use sunstar_base::signal::{REPLY_FORGOTTEN, SEQUENCE_FORGOTTEN};
use sunstar_commands::{Flags, Id};
use sunstar_store::encoding::{CutShort, Reader};

use crate::calls::call::Call;
use crate::calls::failure::{
    Failure, NOT_AN_INTEGER, fixed, fixed_limit, unknown_subcommand, worded, wrong_arity,
};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, number};

/// How long a token is good for, in milliseconds of log time.
const LIFETIME_MS: u64 = 24 * 3_600_000;

/// How far a token may be ahead of the log's time: another group opened it, whose leader's clock may have been ahead, even
/// by hours. A forged token is thus valid for at most twice the usual lifetime.
const AHEAD_MS: u64 = LIFETIME_MS;

/// The most sequences that one record remembers.
const SEQUENCES_MAX: usize = 128;

/// The most bytes of replies that one record remembers.
const REPLIES_MAX: usize = 64 << 10;

/// The most records of one slot.
const RECORDS_MAX: u64 = 16_384;

/// What blocking commands reply if they find nothing and cannot wait, the longer one first.
const NOTHING: [&[u8]; 2] = [b"*-1\r\n", b"_\r\n"];

const EXPIRED: Failure = fixed("SESSION_EXPIRED the session has ended; open another one");
const CLOSED: Failure = fixed("SESSION_EXPIRED the session was closed; open another one");
const BAD_TOKEN: Failure = fixed("ERR invalid session: ask for one with SESSION OPEN");
const TOO_MANY: Failure =
    fixed_limit("ERR too many sessions have records in this slot; not executed");

/// `ONCE key token sequence COMMAND …`.
pub(crate) fn once(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let &[_, _, token, sequence, ref call @ ..] = args.all else {
        return Err(wrong_arity(args[0]));
    };
    let call = Call::resolve(space, call);
    let is_polled = (space.may_go_across || space.remote.is_some())
        && call.command.is_some_and(|it| it.has(Flags::BLOCKING));
    let early = sequence.strip_suffix(b"?").filter(|_| is_polled);
    let sequence = number::natural(early.unwrap_or(sequence)).ok_or(NOT_AN_INTEGER)?;
    if matches!(call.id(), Some(Id::CALL_ONCE | Id::CALL_SESSION)) {
        return Err(fixed("ERR Command not allowed inside ONCE"));
    }
    let ends = end_of(space, token)?;
    let mut record = Record::of(space, token);
    if record.is_closed {
        return Err(CLOSED);
    }
    if let Some((_, first)) = record.replies.iter().find(|it| it.0 == sequence) {
        reply.encoded(first);
        return Ok(());
    }
    if sequence <= record.floor {
        return Err(fixed(SEQUENCE_FORGOTTEN));
    }
    check_room(space, token)?;
    let start = reply.len();
    if let Err(failure) = call.run(space, reply) {
        let goes_across = space.may_go_across && matches!(failure, Failure::Elsewhere);
        if goes_across
            || matches!(failure, Failure::WouldBlock(_))
            || failure.is_limit() && space.is_undoable()
        {
            return Err(failure);
        }
        reply.truncate(start);
        reply.error(failure.text());
    }
    if is_polled
        && reply.len() - start <= NOTHING[0].len()
        && NOTHING.contains(&&reply.since(start)[..])
    {
        reply.truncate(start);
        if early.is_some() {
            reply.null();
            return Ok(());
        }
        reply.null_array();
    }
    record.remember(sequence, &to_remember(reply, start));
    space.put_record(token, &record.encode(), ends);
    Ok(())
}

/// What a record keeps of the reply that begins at the byte `start`.
pub(crate) fn to_remember(reply: &Reply, start: usize) -> Cow<'_, [u8]> {
    if reply.len() - start > REPLIES_MAX { REPLY_FORGOTTEN.into() } else { reply.since(start) }
}

/// Keeps the reply of a command that has run elsewhere, under a sequence that is not [settled](is_settled).
pub(crate) fn remember(
    space: &mut Keyspace<'_>,
    [token, sequence, response]: [&[u8]; 3],
) -> Outcome {
    let (ends, mut record) = (end_of(space, token)?, Record::of(space, token));
    check_room(space, token)?;
    record.remember(number::natural(sequence).ok_or(NOT_AN_INTEGER)?, response);
    space.put_record(token, &record.encode(), ends);
    Ok(())
}

/// `SESSION OPEN`, `SESSION CLOSE key token`, `SESSION INFO key token`.
pub(crate) fn session(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let sub = args[1].to_ascii_uppercase();
    match (&sub[..], &args[2..]) {
        (b"OPEN", []) => open(space, reply),
        (b"CLOSE", &[_, token]) => return close(space, token, reply),
        (b"INFO", &[_, token]) => return info(space, token, reply),
        (b"OPEN" | b"CLOSE" | b"INFO", _) => {
            return Err(wrong_arity(&[b"session|", &sub[..]].concat()));
        }
        _ => return Err(unknown_subcommand(&args)),
    }
    Ok(())
}

/// Replies with a new token, which is unique because no other command of any log has this command's place.
fn open(space: &Keyspace<'_>, reply: &mut Reply) {
    /// More commands than the bytes of one entry can hold.
    const POSITIONS: u128 = 1 << 24;
    let (group, place) = (space.origin.group, space.origin.place);
    let number = u128::from(place.index.0) * POSITIONS + u128::from(place.position);
    reply.bulk(format!("{}-{}-{number}", space.now_ms(), group.0).as_bytes());
}

fn close(space: &mut Keyspace<'_>, token: &[u8], reply: &mut Reply) -> Outcome {
    let ends = end_of(space, token)?;
    check_room(space, token)?;
    let closed = Record { is_closed: true, ..Record::default() };
    space.put_record(token, &closed.encode(), ends);
    reply.ok();
    Ok(())
}

fn info(space: &Keyspace<'_>, token: &[u8], reply: &mut Reply) -> Outcome {
    let (ends, record) = (end_of(space, token)?, Record::of(space, token));
    let state = match (record.is_closed, space.record(token)) {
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
    reply.integer(record.floor.cast_signed());
    reply.bulk(b"sequences");
    reply.array(record.replies.len());
    for (sequence, _) in record.replies {
        reply.integer(sequence.cast_signed());
    }
    Ok(())
}

/// Whether `ONCE` would reply without executing a command under this sequence.
pub(crate) fn is_settled(space: &Keyspace<'_>, token: &[u8], sequence: &[u8]) -> bool {
    number::natural(sequence).filter(|_| end_of(space, token).is_ok()).is_none_or(|sequence| {
        let record = Record::of(space, token);
        record.is_closed
            || sequence <= record.floor
            || record.replies.iter().any(|it| it.0 == sequence)
    })
}

/// Whether bytes from outside can be read as a record.
pub(crate) fn is_record(bytes: &[u8]) -> bool {
    Record::decode(bytes).is_ok()
}

/// When a token ends, if it has not.
fn end_of(space: &Keyspace<'_>, token: &[u8]) -> Result<u64, Failure> {
    let mut parts = token.split(|&byte| byte == b'-');
    let mut part = || parts.next().and_then(number::natural);
    let (Some(opened), Some(_group), Some(_number), None) = (part(), part(), part(), parts.next())
    else {
        return Err(BAD_TOKEN);
    };
    let now = space.now_ms();
    if opened > now.saturating_add(AHEAD_MS) {
        let ahead = opened - now;
        return Err(worded(format!("ERR invalid session: it begins {ahead} ms from now")));
    }
    // The token is valid through the last millisecond of its lifetime.
    let ends = opened.saturating_add(LIFETIME_MS + 1);
    if ends <= now { Err(EXPIRED) } else { Ok(ends) }
}

/// Refuses one record more than a slot may have.
fn check_room(space: &Keyspace<'_>, token: &[u8]) -> Outcome {
    let (sums, _) = space.tables().slot_sums(space.slot);
    if u64::from(sums.records - sums.marks) >= RECORDS_MAX && space.record(token).is_none() {
        return Err(TOO_MANY);
    }
    Ok(())
}

/// The replies that one token's client has had in one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Record {
    /// The session was closed, so nothing is executed for it any more.
    is_closed: bool,
    /// No sequence at or below the floor is executed any more.
    floor: u64,
    /// Sequences, ascending, each with its first reply.
    replies: Vec<(u64, Vec<u8>)>,
}

impl Record {
    fn of(space: &Keyspace<'_>, token: &[u8]) -> Self {
        let Some(entry) = space.record(token) else { return Self::default() };
        Self::decode(entry.value()).expect("a record is as it was written")
    }

    /// Remembers a reply, and drops the lowest sequences for which there is no room any more.
    fn remember(&mut self, sequence: u64, reply: &[u8]) {
        let at = self.replies.partition_point(|it| it.0 < sequence);
        self.replies.insert(at, (sequence, reply.to_vec()));
        let bytes = |record: &Self| record.replies.iter().map(|it| it.1.len()).sum::<usize>();
        while self.replies.len() > SEQUENCES_MAX || bytes(self) > REPLIES_MAX {
            let (lowest, _) = self.replies.remove(0);
            self.floor = self.floor.max(lowest);
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = vec![RECORD_FORMAT, u8::from(self.is_closed)];
        out.extend_from_slice(&self.floor.to_le_bytes());
        for (sequence, reply) in &self.replies {
            out.extend_from_slice(&sequence.to_le_bytes());
            push_argument(&mut out, reply);
        }
        out
    }

    fn decode(bytes: &[u8]) -> Result<Self, CutShort> {
        let mut reader = Reader(bytes);
        let [_format, state] = reader.array()?;
        let (floor, mut replies) = (reader.word()?, Vec::new());
        while !reader.0.is_empty() {
            let sequence = reader.word()?;
            let length = u32::from_le_bytes(reader.array()?);
            replies.push((sequence, reader.take(length as usize)?.to_vec()));
        }
        Ok(Self { is_closed: state == 1, floor, replies })
    }
}

const RECORD_FORMAT: u8 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_bounded_and_come_back() {
        let mut record = Record::default();
        for sequence in (1..=200).filter(|at| *at != 75).chain([50, 75]) {
            if sequence > record.floor {
                record.remember(sequence, b":1\r\n");
            }
        }
        assert_eq!((record.replies.len(), record.floor), (SEQUENCES_MAX, 72));
        // The late one came within the window that was left, and took the place of the lowest.
        assert!(record.replies.iter().all(|(sequence, _)| *sequence > record.floor));
        assert_eq!(Record::decode(&record.encode()), Ok(record.clone()));
        record.remember(300, &vec![b'x'; REPLIES_MAX]);
        assert_eq!((record.replies.len(), record.floor), (1, 200));
    }
}
