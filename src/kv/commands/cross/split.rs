//! Splits a command of a cross-slot transaction into *requests*, each for the keys of one slot.
//!
//! `LMOVE`, for example, becomes a pop and a push, so no list is copied. The split runs either at the gateway, which
//! has every request's reply, or in the slot that decides the transaction. If that slot lacks a reply, it continues
//! only to find out which requests come next, and then rolls back.

use sunstar_base::Slot;
use sunstar_commands::Id;

use super::placeholders::placeholder_reply;
use super::requests::{fetch_integer, run_for_client, run_step, run_step_in_slot_of};
use super::scratch_tables::check_syntax;
use super::transfers::ADD_ELEMENT_REQUEST;
use super::{dumped_values, multi_slot};
use crate::calls::arguments::arg_eq;
use crate::calls::failure::{Failure, WRONG_TYPE};
use crate::calls::reply_parsing::{parse_bulk, parse_int, skip_line};
use crate::calls::wait::WaitAttempt;
use crate::calls::{Args, Handler, Keyspace, Outcome, Reply};
use crate::commands::keys::sort;
use crate::commands::streams::validate_group_read;
use crate::commands::strings::mset::MsetArgs;

/// Executes a transaction's command that has a key outside the home slot.
#[cold]
pub(crate) fn run_cross_slot(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let keys: Vec<_> = args.keys().collect();
    for key in &keys {
        space.check_key_length(key)?;
    }
    let start = reply.len();
    let sorts_here = is_nonlocal_sort(space, args);
    let has_one_slot = keys.iter().all(|key| Slot::of_key(key) == Slot::of_key(keys[0]));
    if sorts_here || !has_one_slot && !can_split_without_reading(args.id()) {
        space.cross_slot_requests.iter_mut().for_each(|it| it.should_run_in_home_slot = true);
    }
    match args.id() {
        _ if sorts_here => multi_slot::run_on_fetched_values(space, args, reply),
        _ if has_one_slot => forward_to_slot(space, args, keys[0], &args[1..], reply),
        Id::RENAME | Id::RENAMENX | Id::COPY => dumped_values::copy_or_rename(space, args, reply),
        id => per_slot_handler(id).unwrap_or(multi_slot::run_on_fetched_values)(space, args, reply),
    }?;
    if reply.len() == start {
        reply.null();
    }
    Ok(())
}

/// Returns the handler that splits a multi-slot command, such as `MGET`, into one command per slot. `None` if the
/// command cannot be split, because it needs its keys' entire values in one place.
pub(crate) fn per_slot_handler(id: Id) -> Option<Handler> {
    Some(match id {
        Id::DEL | Id::UNLINK | Id::EXISTS | Id::TOUCH => run_per_key_and_sum_replies,
        Id::MGET => mget,
        Id::MSET | Id::MSETEX | Id::MSETNX => mset,
        Id::LMOVE | Id::BLMOVE | Id::RPOPLPUSH | Id::BRPOPLPUSH => move_element,
        Id::SMOVE => move_member,
        Id::BLPOP | Id::BRPOP | Id::BZPOPMIN | Id::BZPOPMAX => pop_first_nonempty::<1>,
        Id::LMPOP | Id::ZMPOP => pop_first_nonempty::<2>,
        Id::BLMPOP | Id::BZMPOP => pop_first_nonempty::<3>,
        Id::XREAD | Id::XREADGROUP => read_streams,
        _ => return None,
    })
}

/// Returns whether the command is a `SORT` that the slot of its source cannot execute by itself.
pub(crate) fn is_nonlocal_sort(space: &Keyspace<'_>, args: Args<'_>) -> bool {
    matches!(args.id(), Id::SORT | Id::SORT_RO)
        && (sort::has_key_patterns(args) || sort::is_sort_by_in_script(space, args))
}

/// Runs a `SORT` whose named keys are in this slot. Its patterns may still name keys of other slots.
pub(crate) fn sort(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    if space.cross_slot_requests.is_none() || !sort::has_key_patterns(args) {
        return sort::sort(space, args, reply);
    }
    // Avoid duplicate keyspace events: `SORT` runs here as several simpler commands, which send their own.
    let touches = space.tables_mut().events_mut().replace_key_changes(None);
    let outcome = run_cross_slot(space, args, reply);
    space.tables_mut().events_mut().replace_key_changes(touches);
    outcome
}

/// Returns whether a command's requests to its slots can be predicted without reading keys, which saves a round trip.
const fn can_split_without_reading(id: Id) -> bool {
    match id {
        Id::DEL | Id::UNLINK | Id::EXISTS | Id::TOUCH | Id::MGET | Id::MSET | Id::MSETEX => true,
        // What a blocking pop asks of other slots depends on no reply. The gateway has already found an element in the
        // last key, and runs the transaction in that key's slot.
        id => matches!(
            id,
            Id::BLPOP | Id::BRPOP | Id::BLMPOP | Id::BZPOPMIN | Id::BZPOPMAX | Id::BZMPOP
        ),
    }
}

/// Returns whether a watched key in another slot still has the sign that `WATCH` returned.
pub(crate) fn is_watched_key_unchanged(
    space: &mut Keyspace<'_>,
    key: &[u8],
    token: &[u8],
) -> Outcome<bool> {
    let response =
        space.in_database(0, |space| run_for_client(space, key, &[b"EXEC", b"1", key, token]))?;
    Ok(response.is_none_or(|response| response.starts_with(b"*")))
}

fn uppercase_name(args: Args<'_>) -> Vec<u8> {
    args[0].to_ascii_uppercase()
}

/// Forwards the client's command to the slot of `key`, with the arguments `rest`.
fn forward_to_slot(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    key: &[u8],
    rest: &[&[u8]],
    reply: &mut Reply,
) -> Outcome {
    let response = run_for_client(space, key, &[&[&uppercase_name(args)[..]], rest].concat())?;
    reply.push_raw(response.as_deref().unwrap_or_else(|| placeholder_reply(args.id())));
    Ok(())
}

fn run_per_key_and_sum_replies(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let (name, mut sum) = (uppercase_name(args), 0);
    for key in &args[1..] {
        sum += fetch_integer(space, &[&name, key])?.unwrap_or(0);
    }
    reply.integer(sum);
    Ok(())
}

fn mget(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.array(args.len() - 1);
    for key in &args[1..] {
        match run_step(space, &[b"MGET", key])? {
            Some(response) => reply.push_raw(skip_line(&response)),
            None => reply.null(),
        }
        space.check_working_memory(reply.copied_bytes())?;
    }
    reply.check_size()
}

fn mset(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (all, mut is_allowed) = (MsetArgs::parse(space, args)?, true);
    if let Some(wanted) = all.must_exist() {
        for [key, _] in all.pairs {
            is_allowed &=
                fetch_integer(space, &[b"EXISTS", key])?.is_none_or(|count| (count > 0) == wanted);
        }
    }
    let mut set = [&[&b"SET"[..], b"", b""], all.ttl_options()].concat();
    for pair in all.pairs.iter().filter(|_| is_allowed) {
        set[1..3].copy_from_slice(pair);
        run_step(space, &set)?;
    }
    all.write_reply(is_allowed, reply);
    Ok(())
}

/// Returns whether a key holds this type. `None` if the key does not exist, or its slot has not replied yet.
fn has_type(space: &mut Keyspace<'_>, key: &[u8], name: &str) -> Outcome<Option<bool>> {
    let response = run_step(space, &[b"TYPE", key])?.filter(|response| response != b"+none\r\n");
    Ok(response.map(|response| response[1..].trim_ascii_end() == name.as_bytes()))
}

fn move_element(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    check_syntax(space, args)?;
    let (from_left, to_left) = match args[3..] {
        [from, to, ..] => (arg_eq(from, "LEFT"), arg_eq(to, "LEFT")),
        _ => (false, true),
    };
    if has_type(space, args[2], "list")? == Some(false) {
        let length =
            run_for_client(space, args[1], &[b"LLEN", args[1]])?.map_or(0, |it| parse_int(&it));
        return if length > 0 { Err(WRONG_TYPE) } else { Ok(()) };
    }
    let pop = if from_left { b"LPOP" } else { b"RPOP" };
    let popped = run_for_client(space, args[1], &[pop, args[1]])?;
    if let Some(element) = popped.as_deref().and_then(parse_bulk) {
        add_moved_element(space, [if to_left { b"LPUSH" } else { b"RPUSH" }, args[2], element])?;
        reply.bulk(element);
    }
    Ok(())
}

fn move_member(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (from, to, member) = (args[1], args[2], args[3]);
    if has_type(space, to, "set")? == Some(false) && has_type(space, from, "set")?.is_some() {
        return Err(WRONG_TYPE);
    }
    let removed = run_for_client(space, from, &[b"SREM", from, member])?;
    let is_member = removed.is_none_or(|count| parse_int(&count) > 0);
    if is_member {
        add_moved_element(space, [b"SADD", to, member])?;
    }
    reply.integer(is_member.into());
    Ok(())
}

/// Adds an element that was removed from another key. This is not new data, so a full node accepts it.
fn add_moved_element(space: &mut Keyspace<'_>, [name, key, element]: [&[u8]; 3]) -> Outcome {
    // A moved element needs a special push that a full node accepts. When the gateway runs the command on key copies,
    // it marks the push itself if the cluster version allows, so an ordinary one will do.
    if !space.rules().carries_elements() || space.rehearsal_state.is_some() {
        return run_step(space, &[name, key, element]).map(drop);
    }
    if Slot::of_key(key) != space.slot {
        return run_step_in_slot_of(space, key, &[ADD_ELEMENT_REQUEST, name, key, element])
            .map(drop);
    }
    let adds_data = space.adds_data;
    let response = run_step(space, &[name, key, element]);
    space.adds_data = adds_data;
    response.map(drop)
}

/// Pops from the first of several keys that exists. The keys begin at the argument `FIRST`, after their count if the command has one.
fn pop_first_nonempty<const FIRST: usize>(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    check_syntax(space, args)?;
    let keys: Vec<_> = args.keys().collect();
    let mut chosen = None;
    for &key in &keys {
        if should_pop_from_key(space, args, key)? {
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
    forward_to_slot(space, args, key, &rest, reply)
}

/// Returns whether the pop should use `key`. A client that was blocked skips keys of the wrong type.
fn should_pop_from_key(space: &mut Keyspace<'_>, args: Args<'_>, key: &[u8]) -> Outcome<bool> {
    if !space.rules().skips_keys_of_other_types() {
        return Ok(fetch_integer(space, &[b"EXISTS", key])?.is_some_and(|count| count > 0));
    }
    let name = if matches!(args.id(), Id::SortedSet(_)) { "zset" } else { "list" };
    Ok(has_type(space, key, name)?
        .is_some_and(|is_right| is_right || space.wait_attempt != WaitAttempt::TimedOut))
}

fn read_streams(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let count = args.keys().count();
    let delivers = args.id() == Id::XREADGROUP;
    if delivers {
        // All streams are validated first, so that an error is reported before any entry is delivered.
        validate_group_read(space, args, |space, words| {
            run_for_client(space, words[1], words).map(drop)
        })?;
    }
    let read = if delivers { run_step_in_slot_of } else { run_for_client };
    let (options, streams) = args[1..].split_at(args.len() - 1 - 2 * count);
    let (mut found, mut bytes) = (Vec::new(), 0);
    for (&key, &id) in streams.iter().zip(&streams[count..]) {
        let name = uppercase_name(args);
        let request = [&[&name[..]], options, &[key, id]].concat();
        let response = match read(space, key, &request) {
            // An error after `XREAD` has blocked can only mean that the key's type changed, so skip that key.
            Err(Failure::Error(_)) if space.wait_attempt == WaitAttempt::TimedOut && !delivers => {
                None
            }
            response => response?,
        };
        bytes += response.as_ref().map_or(0, Vec::len);
        space.check_working_memory(2 * bytes)?;
        found.extend(response.filter(|response| !skip_line(response).is_empty()));
    }
    if found.is_empty() {
        reply.null_array();
    } else {
        reply.map_or_pairs(found.len());
    }
    for response in &found {
        reply.push_raw(skip_line(response));
    }
    reply.check_size()
}
