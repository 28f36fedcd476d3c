//! A command of a transaction that has a key outside its home: it becomes requests, each for the keys of one slot.
//!
//! Commands go to the data where they can: `LMOVE` is a pop and a push, whatever the length of its lists. Those that
//! combine whole values have them brought (`guests`).
//!
//! Where a reply has to be guessed, nothing that follows will stand. It serves only to find the next requests.

use sunstar_base::Slot;
use sunstar_base::scope::database_of;
use sunstar_commands::Id;

use super::replies::{body_of, bulk_in, number_in};
use super::requests::{ask, ask_at};
use super::{guesses, guests, values};
use crate::calls::arguments::is;
use crate::calls::failure::{Failure, WRONG_TYPE, fixed};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::wait::Attempt;
use crate::calls::{Args, Outcome};
use crate::commands::keys::sort;
use crate::commands::streams::check_apart;
use crate::commands::strings::several::Assignments;

/// Executes a command of which at least one key is elsewhere.
#[cold]
pub(crate) fn run(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let keys: Vec<_> = args.keys().collect();
    for key in &keys {
        space.check_key_length(key)?;
    }
    let start = reply.len();
    let sorts_here = matches!(args.id(), Id::SORT | Id::SORT_RO)
        && (sort::has_patterns(args) || sort::is_ordered_for_script(space, args));
    let has_one_slot = keys.iter().all(|key| Slot::of_key(key) == Slot::of_key(keys[0]));
    if sorts_here || !has_one_slot && !suits_drafts(args.id(), space.is_scripted) {
        space.remote.iter_mut().for_each(|remote| remote.needs_home = true);
    }
    match args.id() {
        _ if sorts_here => guests::run(space, args, reply),
        _ if has_one_slot => pass_on(space, (args, keys[0]), &args[1..], reply),
        Id::DEL | Id::UNLINK | Id::EXISTS | Id::TOUCH => add_up(space, args, reply),
        Id::MGET => get_all(space, &keys, reply),
        Id::MSET | Id::MSETEX | Id::MSETNX => set_all(space, args, reply),
        Id::RENAME | Id::RENAMENX | Id::COPY => copy(space, args, reply),
        Id::LMOVE | Id::BLMOVE | Id::RPOPLPUSH | Id::BRPOPLPUSH => move_element(space, args, reply),
        Id::SMOVE => move_member(space, args, reply),
        Id::BLPOP | Id::BRPOP | Id::BZPOPMIN | Id::BZPOPMAX => pop_first(space, args, 1, reply),
        Id::LMPOP | Id::ZMPOP => pop_first(space, args, 2, reply),
        Id::BLMPOP | Id::BZMPOP => pop_first(space, args, 3, reply),
        Id::XREAD | Id::XREADGROUP => read_streams(space, args, keys.len(), reply),
        _ => guests::run(space, args, reply),
    }?;
    if reply.len() == start {
        reply.null();
    }
    Ok(())
}

/// `SORT` whose named keys are at hand. Its patterns may still name keys that are elsewhere.
pub(crate) fn sort(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    if space.remote.is_none() || !sort::has_patterns(args) {
        return sort::sort(space, args, reply);
    }
    // The commands that take its place have events of their own.
    let touches = space.tables_mut().recorder_mut().replace_touches(None);
    let outcome = run(space, args, reply);
    space.tables_mut().recorder_mut().replace_touches(touches);
    outcome
}

/// Whether a draft saves a command on several slots a round. Not if its requests follow from replies, unless a script is
/// drafted again anyway; and never if it moves whole values, of which those at home need not travel.
const fn suits_drafts(id: Id, is_scripted: bool) -> bool {
    match id {
        Id::DEL | Id::UNLINK | Id::EXISTS | Id::TOUCH | Id::MGET | Id::MSET | Id::MSETEX => true,
        Id::MSETNX | Id::LMOVE | Id::RPOPLPUSH | Id::SMOVE | Id::LMPOP | Id::ZMPOP => is_scripted,
        // Their gateway has found the last key filled, and has made its slot the primary.
        Id::BLPOP | Id::BRPOP | Id::BLMPOP | Id::BZPOPMIN | Id::BZPOPMAX | Id::BZMPOP => {
            !is_scripted
        }
        _ => false,
    }
}

/// Whether a watched key of another slot has the sign that its client was told.
pub(crate) fn is_unchanged(
    space: &mut Keyspace<'_>,
    key: &[u8],
    sign: &[u8],
) -> Result<bool, Failure> {
    let told = space.in_database(0, |space| ask_at(space, key, &[b"EXEC", b"1", key, sign]))?;
    Ok(told.is_none_or(|told| told.starts_with(b"*")))
}

fn name_of(args: Args<'_>) -> Vec<u8> {
    args[0].to_ascii_uppercase()
}

/// The same command with these arguments, for the slot of `key`.
fn pass_on(
    space: &mut Keyspace<'_>,
    (args, key): (Args<'_>, &[u8]),
    rest: &[&[u8]],
    reply: &mut Reply,
) -> Outcome {
    let told = ask_at(space, key, &[&[&name_of(args)[..]], rest].concat())?;
    reply.encoded(told.as_deref().unwrap_or_else(|| guesses::reply_to(args.id())));
    Ok(())
}

fn add_up(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (name, mut sum) = (name_of(args), 0);
    for key in &args[1..] {
        sum += ask(space, &[&name, key])?.as_deref().map_or(0, number_in);
    }
    reply.integer(sum);
    Ok(())
}

fn get_all(space: &mut Keyspace<'_>, keys: &[&[u8]], reply: &mut Reply) -> Outcome {
    reply.array(keys.len());
    for key in keys {
        match ask(space, &[b"MGET", key])? {
            Some(told) => reply.encoded(body_of(&told)),
            None => reply.null(),
        }
        space.check_working_memory(reply.copied())?;
    }
    reply.check()
}

fn set_all(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (all, mut is_allowed) = (Assignments::read(space, args)?, true);
    if let Some(wanted) = all.must_exist() {
        for [key, _] in all.pairs {
            is_allowed &=
                ask(space, &[b"EXISTS", key])?.is_none_or(|told| (number_in(&told) > 0) == wanted);
        }
    }
    let mut set = [&[&b"SET"[..], b"", b""], all.lifetime()].concat();
    for pair in all.pairs.iter().filter(|_| is_allowed) {
        set[1..3].copy_from_slice(pair);
        ask(space, &set)?;
    }
    all.write_reply(is_allowed, reply);
    Ok(())
}

/// `RENAME`, `RENAMENX` and `COPY`.
fn copy(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (from, to, moves) = (args[1], args[2], args.id() != Id::COPY);
    let (mut replaces, mut database) = (args.id() == Id::RENAME, space.scope.database);
    if !moves {
        guests::check_syntax(space, args)?;
        let mut options = args[3..].iter();
        while let Some(option) = options.next() {
            match options.clone().next().filter(|_| is(option, "DB")) {
                Some(number) => database = database_of(number).map_err(fixed)?,
                None => replaces |= is(option, "REPLACE"),
            }
        }
    }
    let is_taken = !replaces
        && space
            .in_database(database, |space| ask(space, &[b"EXISTS", to]))?
            .is_some_and(|it| number_in(&it) > 0);
    let Some(value) = values::fetch(space, from)? else { return Ok(()) };
    let copies = value.is_some() && !is_taken;
    match value {
        None if moves => return Err(fixed("ERR no such key")),
        Some(value) if copies => {
            space.in_database(database, |space| values::store(space, to, Some(&value)))?;
            if moves {
                ask(space, &[b"DEL", from])?;
            }
        }
        _ => {}
    }
    if args.id() == Id::RENAME {
        reply.ok();
    } else {
        reply.integer(copies.into());
    }
    Ok(())
}

/// Whether a key holds this type; `None` if it is not there, or that has to be guessed.
fn has_type(space: &mut Keyspace<'_>, key: &[u8], name: &str) -> Result<Option<bool>, Failure> {
    let told = ask(space, &[b"TYPE", key])?.filter(|told| told != b"+none\r\n");
    Ok(told.map(|told| told[1..].trim_ascii_end() == name.as_bytes()))
}

fn move_element(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    guests::check_syntax(space, args)?;
    let (from_left, to_left) = match args[3..] {
        [from, to, ..] => (is(from, "LEFT"), is(to, "LEFT")),
        _ => (false, true),
    };
    if has_type(space, args[2], "list")? == Some(false) {
        let length = ask(space, &[b"LLEN", args[1]])?.as_deref().map_or(0, number_in);
        return if length > 0 { Err(WRONG_TYPE) } else { Ok(()) };
    }
    let popped = ask(space, &[if from_left { b"LPOP" } else { b"RPOP" }, args[1]])?;
    if let Some(element) = popped.as_deref().and_then(bulk_in) {
        ask(space, &[if to_left { b"LPUSH" } else { b"RPUSH" }, args[2], element])?;
        reply.bulk(element);
    }
    Ok(())
}

fn move_member(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (from, to, member) = (args[1], args[2], args[3]);
    if has_type(space, to, "set")? == Some(false) && has_type(space, from, "set")?.is_some() {
        return Err(WRONG_TYPE);
    }
    let is_member = ask(space, &[b"SREM", from, member])?.is_none_or(|told| number_in(&told) > 0);
    if is_member {
        ask(space, &[b"SADD", to, member])?;
    }
    reply.integer(is_member.into());
    Ok(())
}

/// A pop from the first of several keys that is there. They begin at the argument `first`, behind their number if they
/// have one.
fn pop_first(space: &mut Keyspace<'_>, args: Args<'_>, first: usize, reply: &mut Reply) -> Outcome {
    guests::check_syntax(space, args)?;
    let keys: Vec<_> = args.keys().collect();
    let mut chosen = None;
    for &key in &keys {
        if is_source(space, args, key)? {
            chosen = Some(key);
            break;
        }
    }
    let Some(key) = chosen else {
        reply.null_array();
        return Ok(());
    };
    let mut rest = [&args[1..first], &[key], &args[first + keys.len()..]].concat();
    if first > 1 {
        rest[first - 2] = b"1";
    }
    pass_on(space, (args, key), &rest, reply)
}

/// Whether a pop is to go to this key. A client that has waited passes over a value of another type.
fn is_source(space: &mut Keyspace<'_>, args: Args<'_>, key: &[u8]) -> Result<bool, Failure> {
    if !space.rules().locks_keys() {
        return Ok(ask(space, &[b"EXISTS", key])?.is_some_and(|told| number_in(&told) > 0));
    }
    let name = if matches!(args.id(), Id::SortedSet(_)) { "zset" } else { "list" };
    Ok(has_type(space, key, name)?
        .is_some_and(|is_right| is_right || space.attempt != Attempt::Last))
}

fn read_streams(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    count: usize,
    reply: &mut Reply,
) -> Outcome {
    if args.id() == Id::XREADGROUP {
        // An error must come before the first delivery.
        check_apart(space, args, |space, words| ask(space, words).map(drop))?;
    }
    let (options, streams) = args[1..].split_at(args.len() - 1 - 2 * count);
    let (mut found, mut bytes) = (Vec::new(), 0);
    for (&key, &id) in streams.iter().zip(&streams[count..]) {
        let told = match ask_at(space, key, &[&[&name_of(args)[..]], options, &[key, id]].concat())
        {
            // A reader that has waited has had all errors but that of another type, which it passes over.
            Err(Failure::Error(_)) if space.attempt == Attempt::Last && args.id() == Id::XREAD => {
                None
            }
            told => told?,
        };
        bytes += told.as_ref().map_or(0, Vec::len);
        space.check_working_memory(2 * bytes)?;
        found.extend(told.filter(|told| !body_of(told).is_empty()));
    }
    if found.is_empty() {
        reply.null_array();
    } else {
        reply.nested_map(found.len());
    }
    for told in &found {
        reply.encoded(body_of(told));
    }
    reply.check()
}
