//! Splits a transaction's command that has a key outside the primary slot into *requests*, each for the keys of one slot.
//!
//! `LMOVE` is a pop and a push, whatever the length of its lists. A rehearsal splits commands in the same way, and has
//! every reply. The primary slot may lack one: then nothing that follows will stand, and it goes on only to find the next requests.

use sunstar_base::Slot;
use sunstar_commands::Id;

use super::guesses::guess_for;
use super::replies::{body_of, bulk_in, number_in};
use super::requests::{ask, ask_at};
use super::scratch_tables::check_syntax;
use super::transfers::CARRY;
use super::{combining, whole_values};
use crate::calls::arguments::is;
use crate::calls::failure::{Failure, WRONG_TYPE};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::wait::Attempt;
use crate::calls::{Args, Handler, Outcome};
use crate::commands::keys::sort;
use crate::commands::streams::check_apart;
use crate::commands::strings::several::Assignments;

/// Executes a command of which at least one key is outside the primary slot.
#[cold]
pub(crate) fn run(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let keys: Vec<_> = args.keys().collect();
    for key in &keys {
        space.check_key_length(key)?;
    }
    let start = reply.len();
    let sorts_here = is_sorted_by_caller(space, args);
    let has_one_slot = keys.iter().all(|key| Slot::of_key(key) == Slot::of_key(keys[0]));
    if sorts_here || !has_one_slot && !suits_drafts(args.id()) {
        space.remote.iter_mut().for_each(|remote| remote.needs_primary = true);
    }
    match args.id() {
        _ if sorts_here => combining::run(space, args, reply),
        _ if has_one_slot => pass_on(space, args, keys[0], &args[1..], reply),
        Id::RENAME | Id::RENAMENX | Id::COPY => whole_values::copy(space, args, reply),
        id => taken_apart(id).unwrap_or(combining::run)(space, args, reply),
    }?;
    if reply.len() == start {
        reply.null();
    }
    Ok(())
}

/// The handler that splits a command on several slots into commands on one. `None` if the command needs whole values.
pub(crate) fn taken_apart(id: Id) -> Option<Handler> {
    Some(match id {
        Id::DEL | Id::UNLINK | Id::EXISTS | Id::TOUCH => add_up,
        Id::MGET => get_all,
        Id::MSET | Id::MSETEX | Id::MSETNX => set_all,
        Id::LMOVE | Id::BLMOVE | Id::RPOPLPUSH | Id::BRPOPLPUSH => move_element,
        Id::SMOVE => move_member,
        Id::BLPOP | Id::BRPOP | Id::BZPOPMIN | Id::BZPOPMAX => pop_first::<1>,
        Id::LMPOP | Id::ZMPOP => pop_first::<2>,
        Id::BLMPOP | Id::BZMPOP => pop_first::<3>,
        Id::XREAD | Id::XREADGROUP => read_streams,
        _ => return None,
    })
}

/// Whether the command is a `SORT` that the slot of its source cannot execute by itself.
pub(crate) fn is_sorted_by_caller(space: &Keyspace<'_>, args: Args<'_>) -> bool {
    matches!(args.id(), Id::SORT | Id::SORT_RO)
        && (sort::has_patterns(args) || sort::is_ordered_for_script(space, args))
}

/// Runs a `SORT` whose named keys are in this slot. Its patterns may still name keys of other slots.
pub(crate) fn sort(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    if space.remote.is_none() || !sort::has_patterns(args) {
        return sort::sort(space, args, reply);
    }
    // The commands that replace the `SORT` send their own keyspace events.
    let touches = space.tables_mut().recorder_mut().replace_touches(None);
    let outcome = run(space, args, reply);
    space.tables_mut().recorder_mut().replace_touches(touches);
    outcome
}

/// Whether a draft saves a command on several slots a round. Not if its requests follow from replies.
const fn suits_drafts(id: Id) -> bool {
    match id {
        Id::DEL | Id::UNLINK | Id::EXISTS | Id::TOUCH | Id::MGET | Id::MSET | Id::MSETEX => true,
        // The gateway of such a pop has found the last key filled, and has made its slot the primary.
        id => matches!(
            id,
            Id::BLPOP | Id::BRPOP | Id::BLMPOP | Id::BZPOPMIN | Id::BZPOPMAX | Id::BZMPOP
        ),
    }
}

/// Whether a watched key of another slot still has the sign that `WATCH` gave its client.
pub(crate) fn is_unchanged(
    space: &mut Keyspace<'_>,
    key: &[u8],
    sign: &[u8],
) -> Result<bool, Failure> {
    let response = space.in_database(0, |space| ask_at(space, key, &[b"EXEC", b"1", key, sign]))?;
    Ok(response.is_none_or(|response| response.starts_with(b"*")))
}

fn name_of(args: Args<'_>) -> Vec<u8> {
    args[0].to_ascii_uppercase()
}

/// Has the slot of `key` execute the client's command, with the arguments `rest`.
fn pass_on(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    key: &[u8],
    rest: &[&[u8]],
    reply: &mut Reply,
) -> Outcome {
    let response = ask_at(space, key, &[&[&name_of(args)[..]], rest].concat())?;
    reply.encoded(response.as_deref().unwrap_or_else(|| guess_for(args.id())));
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

fn get_all(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.array(args.len() - 1);
    for key in &args[1..] {
        match ask(space, &[b"MGET", key])? {
            Some(response) => reply.encoded(body_of(&response)),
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
            is_allowed &= ask(space, &[b"EXISTS", key])?
                .is_none_or(|response| (number_in(&response) > 0) == wanted);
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

/// Whether a key holds this type. `None` if the key does not exist, or its slot has not replied yet.
fn has_type(space: &mut Keyspace<'_>, key: &[u8], name: &str) -> Result<Option<bool>, Failure> {
    let response = ask(space, &[b"TYPE", key])?.filter(|response| response != b"+none\r\n");
    Ok(response.map(|response| response[1..].trim_ascii_end() == name.as_bytes()))
}

fn move_element(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    check_syntax(space, args)?;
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
        carry(space, [if to_left { b"LPUSH" } else { b"RPUSH" }, args[2], element])?;
        reply.bulk(element);
    }
    Ok(())
}

fn move_member(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (from, to, member) = (args[1], args[2], args[3]);
    if has_type(space, to, "set")? == Some(false) && has_type(space, from, "set")?.is_some() {
        return Err(WRONG_TYPE);
    }
    let is_member =
        ask(space, &[b"SREM", from, member])?.is_none_or(|response| number_in(&response) > 0);
    if is_member {
        carry(space, [b"SADD", to, member])?;
    }
    reply.integer(is_member.into());
    Ok(())
}

/// Adds an element that has left another key. That brings no data, so a full node does it too.
fn carry(space: &mut Keyspace<'_>, [name, key, element]: [&[u8]; 3]) -> Outcome {
    // A rehearsal marks the request itself, by the version that its gateway knows.
    if !space.rules().carries_elements() || space.rehearsal.is_some() {
        return ask(space, &[name, key, element]).map(drop);
    }
    if Slot::of_key(key) != space.slot {
        return ask_at(space, key, &[CARRY, name, key, element]).map(drop);
    }
    let brings_data = space.brings_data;
    let response = ask(space, &[name, key, element]);
    space.brings_data = brings_data;
    response.map(drop)
}

/// Pops from the first of several keys that exists. The keys begin at the argument `FIRST`, after their count if the command has one.
fn pop_first<const FIRST: usize>(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    check_syntax(space, args)?;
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
    let mut rest = [&args[1..FIRST], &[key], &args[FIRST + keys.len()..]].concat();
    if let Some(count) = FIRST.checked_sub(2) {
        rest[count] = b"1";
    }
    pass_on(space, args, key, &rest, reply)
}

/// Whether a pop goes to this key. A client that has waited passes over a value of another type.
fn is_source(space: &mut Keyspace<'_>, args: Args<'_>, key: &[u8]) -> Result<bool, Failure> {
    if !space.rules().skips_keys_of_other_types() {
        return Ok(ask(space, &[b"EXISTS", key])?.is_some_and(|response| number_in(&response) > 0));
    }
    let name = if matches!(args.id(), Id::SortedSet(_)) { "zset" } else { "list" };
    Ok(has_type(space, key, name)?
        .is_some_and(|is_right| is_right || space.attempt != Attempt::Last))
}

fn read_streams(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let count = args.keys().count();
    if args.id() == Id::XREADGROUP {
        // An error must come before the first delivery.
        check_apart(space, args, |space, words| ask(space, words).map(drop))?;
    }
    let (options, streams) = args[1..].split_at(args.len() - 1 - 2 * count);
    let (mut found, mut bytes) = (Vec::new(), 0);
    for (&key, &id) in streams.iter().zip(&streams[count..]) {
        let response =
            match ask_at(space, key, &[&[&name_of(args)[..]], options, &[key, id]].concat()) {
                // A reader that has waited has had all errors but that of another type, which it passes over.
                Err(Failure::Error(_))
                    if space.attempt == Attempt::Last && args.id() == Id::XREAD =>
                {
                    None
                }
                response => response?,
            };
        bytes += response.as_ref().map_or(0, Vec::len);
        space.check_working_memory(2 * bytes)?;
        found.extend(response.filter(|response| !body_of(response).is_empty()));
    }
    if found.is_empty() {
        reply.null_array();
    } else {
        reply.nested_map(found.len());
    }
    for response in &found {
        reply.encoded(body_of(response));
    }
    reply.check()
}
