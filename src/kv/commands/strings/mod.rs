//! Whole values and ranges of them.

mod lcs;
mod numbers;

use sunstar_base::limits::CALL_REPLY_MAX;
use sunstar_commands::{Id, StringCommand};
use sunstar_store::string::Text;

use super::keys::lifetimes::{Until, expiry_of};
use crate::calls::failure::{Failure, NOT_AN_INTEGER, SYNTAX, fixed, fixed_limit, wrong_arity};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Handler, Outcome, number};

pub(super) const fn handler(id: StringCommand) -> Handler {
    match id {
        StringCommand::APPEND => append,
        StringCommand::DECR
        | StringCommand::DECRBY
        | StringCommand::INCR
        | StringCommand::INCRBY => numbers::count,
        StringCommand::GET => get,
        StringCommand::GETDEL => getdel,
        StringCommand::GETEX => getex,
        StringCommand::GETRANGE | StringCommand::SUBSTR => getrange,
        StringCommand::GETSET => getset,
        StringCommand::INCRBYFLOAT => numbers::count_decimal,
        StringCommand::LCS => lcs::lcs,
        StringCommand::MGET => mget,
        StringCommand::MSET | StringCommand::MSETNX => mset,
        StringCommand::PSETEX | StringCommand::SETEX => setex,
        StringCommand::SET => set,
        StringCommand::SETNX => setnx,
        StringCommand::SETRANGE => setrange,
        StringCommand::STRLEN => strlen,
    }
}

fn get(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.maybe_text(space.look_up_value(args[1])?);
    Ok(())
}

/// What the words behind `SET key value` and `GETEX key` ask for.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a word of the command")]
struct Options<'a> {
    only_absent: bool,
    only_present: bool,
    get: bool,
    keep: bool,
    persist: bool,
    until: Option<(Until, &'a [u8])>,
}

impl<'a> Options<'a> {
    /// `may_repeat`: whether the same kind of expiry may be named twice; the last one counts.
    fn read(words: &[&'a [u8]], is_set: bool, may_repeat: bool) -> Result<Self, Failure> {
        let (mut options, mut words) = (Self::default(), words.iter());
        while let Some(word) = words.next() {
            let upper = word.to_ascii_uppercase();
            let lasts = options.until.is_some() || options.keep || options.persist;
            match &upper[..] {
                b"NX" if is_set && !options.only_present => options.only_absent = true,
                b"XX" if is_set && !options.only_absent => options.only_present = true,
                b"GET" if is_set => options.get = true,
                b"KEEPTTL" if is_set && options.until.is_none() => options.keep = true,
                b"PERSIST" if !is_set && options.until.is_none() => options.persist = true,
                name if !lasts || may_repeat && options.until.is_some() => {
                    let until = Until::named(name).ok_or(SYNTAX)?;
                    if options.until.is_some_and(|(held, _)| held != until) {
                        return Err(SYNTAX);
                    }
                    options.until = Some((until, words.next().ok_or(SYNTAX)?));
                }
                _ => return Err(SYNTAX),
            }
        }
        Ok(options)
    }
}

fn set(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (key, value) = (args[1], args[2]);
    let options = Options::read(&args[3..], true, space.is_amended())?;
    let until = options.until.map(|(until, number)| expiry_of(space, until, number, b"set"));
    let until = until.transpose()?;
    space.check_length(value.len())?;
    let there = space.has(key);
    let refused = options.only_absent && there || options.only_present && !there;
    if options.get {
        reply.maybe_text(space.look_up_value(key)?);
    } else if refused {
        reply.null();
    } else {
        reply.ok();
    }
    if refused {
        return Ok(());
    }
    match until {
        Some(expiry) => put_until(space, (key, value), expiry),
        None if options.keep => space.put_keeping(key, value),
        None => space.put(key, value, 0),
    }
    Ok(())
}

/// Sets a key that may be gone at once.
fn put_until(space: &mut Keyspace<'_>, (key, value): (&[u8], &[u8]), expiry: u64) {
    if expiry <= space.now_ms() {
        space.remove(key);
        space.unmark(key);
    } else {
        space.put(key, value, expiry);
    }
}

fn setnx(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    space.check_length(args[2].len())?;
    let there = space.has(args[1]);
    if !there {
        space.put(args[1], args[2], 0);
    }
    reply.integer(i64::from(!there));
    Ok(())
}

fn setex(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let until = if args.id() == Id::SETEX { Until::InSeconds } else { Until::InMillis };
    let expiry = expiry_of(space, until, args[2], args[0])?;
    space.check_length(args[3].len())?;
    put_until(space, (args[1], args[3]), expiry);
    reply.ok();
    Ok(())
}

fn getset(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    space.check_length(args[2].len())?;
    reply.maybe_text(space.look_up_value(args[1])?);
    space.put(args[1], args[2], 0);
    Ok(())
}

fn getdel(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.maybe_text(space.look_up_value(args[1])?);
    space.remove(args[1]);
    Ok(())
}

fn getex(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let options = Options::read(&args[2..], false, space.is_amended())?;
    if space.is_amended() && space.value(args[1])?.is_none() {
        // Whatever its expiry was to be.
        reply.maybe_text(space.look_up_value(args[1])?);
        return Ok(());
    }
    let until = options.until.map(|(until, number)| expiry_of(space, until, number, b"getex"));
    let until = until.transpose()?;
    reply.maybe_text(space.look_up_value(args[1])?);
    match until {
        Some(expiry) if expiry <= space.now_ms() => {
            space.remove(args[1]);
        }
        Some(expiry) => space.set_expiry(args[1], expiry),
        None if options.persist && space.expiry(args[1]) != 0 => space.set_expiry(args[1], 0),
        None => {}
    }
    Ok(())
}

fn mget(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let bytes = args[1..].iter().map(|key| space.length(key).unwrap_or(0) + 16);
    let is_long = space.owner.is_some();
    if !is_long && bytes.sum::<usize>() > CALL_REPLY_MAX {
        return Err(fixed_limit("ERR the values together exceed what one reply may hold"));
    }
    reply.array(args.len() - 1);
    for key in &args[1..] {
        reply.maybe_text(space.look_up_value(key).unwrap_or(None));
        if is_long {
            reply.check()?;
        }
    }
    Ok(())
}

fn mset(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (pairs, rest) = args[1..].as_chunks::<2>();
    if !rest.is_empty() {
        return Err(wrong_arity(args[0]));
    }
    pairs.iter().try_for_each(|[_, value]| space.check_length(value.len()))?;
    let only_absent = args.id() == Id::MSETNX;
    if only_absent && pairs.iter().any(|[key, _]| space.has(key)) {
        reply.integer(0);
        return Ok(());
    }
    for [key, value] in pairs {
        space.put(key, value, 0);
    }
    if only_absent {
        reply.integer(1);
    } else {
        reply.ok();
    }
    Ok(())
}

fn append(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let length = space.length(args[1])? + args[2].len();
    space.check_extension(length)?;
    space.append(args[1], args[2]);
    reply.count(length);
    Ok(())
}

fn strlen(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.count(space.look_up_value(args[1])?.map_or(0, Text::len));
    Ok(())
}

fn getrange(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let start = number::integer(args[2]).ok_or(NOT_AN_INTEGER)?;
    let end = number::integer(args[3]).ok_or(NOT_AN_INTEGER)?;
    let value = space.look_up_value(args[1])?.unwrap_or_default();
    let range = range_of((start, end), value.len());
    reply.text(value, range.map_or(0..0, |(first, last)| first..last + 1));
    Ok(())
}

/// The first and the last of `length` things that are meant by two numbers, each counted from the end if
/// it is below 0; `None` if there are none.
pub(super) fn range_of((start, end): (i64, i64), length: usize) -> Option<(usize, usize)> {
    if start < 0 && end < 0 && start > end { None } else { nearest_range((start, end), length) }
}

/// The same where a number before the first thing means that one, whatever the other number is.
pub(super) fn nearest_range((start, end): (i64, i64), length: usize) -> Option<(usize, usize)> {
    let count = i64::try_from(length).expect("fits into memory");
    let from_end = |at: i64| if at < 0 { at.saturating_add(count).max(0) } else { at };
    let (first, last) = (from_end(start), from_end(end).min(count - 1));
    let range = (usize::try_from(first).ok()?, usize::try_from(last).ok()?);
    (range.0 <= range.1).then_some(range)
}

fn setrange(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let offset = number::integer(args[2]).ok_or(NOT_AN_INTEGER)?;
    let offset = usize::try_from(offset).map_err(|_| fixed("ERR offset is out of range"))?;
    space.value(args[1])?;
    if !args[3].is_empty() {
        space.check_extension(offset.saturating_add(args[3].len()))?;
        space.write_at(args[1], offset, args[3]);
    }
    reply.count(space.length(args[1])?);
    Ok(())
}
