//! Runs a keyspace-wide command in a cross-group transaction: sends it to each slot range and merges the replies.

use sunstar_base::Slot;
use sunstar_commands::Id;

use super::requests::{MaybeReply, request_from_slot};
use crate::calls::arguments::arg_eq;
use crate::calls::failure::{MALFORMED, SYNTAX, static_limit_error};
use crate::calls::reply_parsing::{parse_bulk, parse_int, skip_line};
use crate::calls::{Args, Keyspace, Outcome, Reply};
use crate::commands::keyspace::{self, slots};

/// Handles the internal `KEYSPACE command…` call, which wraps a keyspace-wide command such as `FLUSHALL`.
pub(crate) fn handle_keyspace_call(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let args = args.carried_command().ok_or(MALFORMED)?;
    // Validate the arguments of `FLUSHALL` and `FLUSHDB`, except from a script, which is exempt for compatibility.
    let is_checked = matches!(args.id(), Id::FLUSHALL | Id::FLUSHDB) && space.slot_range.is_none();
    match args.all {
        [_, _, _, ..] if is_checked => Err(SYNTAX),
        [_, mode] if is_checked && !arg_eq(mode, "ASYNC") && !arg_eq(mode, "SYNC") => Err(SYNTAX),
        _ => run_keyspace_command(space, args, reply),
    }
}

/// Executes a keyspace-wide command locally or, in a cross-group transaction, on every slot range.
pub(crate) fn run_keyspace_command(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let spans_groups = space.cross_slot_requests.is_some() && space.slot_range.is_none();
    if spans_groups && keyspace::handler(args.id()).is_some() {
        run_on_all_slot_ranges(space, args, reply)
    } else {
        keyspace::run_command(space, args, reply)
    }
}

#[cold]
fn run_on_all_slot_ranges(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let remote =
        space.cross_slot_requests.as_mut().expect("only a transaction across groups comes here");
    let Some(ranges) = remote.slot_ranges.clone() else {
        remote.needs_slot_ranges = true;
        return Err(static_limit_error("ERR no client is told this"));
    };
    if args.id() == Id::SCAN {
        let cursor = u16::try_from(slots::parse_cursor(args[1])?).ok().and_then(Slot::new);
        let response = run_on_slot_range(
            space,
            cursor.map_or(space.slot, |slot| ranges.first_of(slot)),
            args,
        )?;
        reply.push_raw(response.as_deref().unwrap_or(b"*2\r\n$1\r\n0\r\n*0\r\n"));
        return reply.check_size();
    }
    // The home slot comes first: if the command is malformed, no other slot is asked.
    let (home, mut replies) = (space.slot, Vec::new());
    for first in [home].into_iter().chain(ranges.firsts().filter(|&first| first != home)) {
        replies.extend(run_on_slot_range(space, first, args)?);
    }
    merge_range_replies(space, args.id(), &replies, reply)
}

pub(crate) fn merge_range_replies(
    space: &Keyspace<'_>,
    id: Id,
    replies: &[Vec<u8>],
    reply: &mut Reply,
) -> Outcome {
    let sum = || replies.iter().map(|response| parse_count(response)).sum();
    match id {
        Id::DBSIZE => reply.integer_usize(sum()),
        Id::KEYS => {
            reply.array(sum());
            for response in replies {
                reply.push_raw(skip_line(response));
            }
        }
        Id::RANDOMKEY => {
            let keys: Vec<_> = replies.iter().filter_map(|response| parse_bulk(response)).collect();
            reply.maybe_bulk(keys.get(space.random_below(keys.len().max(1))).copied());
        }
        _ => reply.ok(),
    }
    reply.check_size()
}

fn run_on_slot_range(space: &mut Keyspace<'_>, first: Slot, args: Args<'_>) -> Outcome<MaybeReply> {
    if first != space.slot {
        return request_from_slot(space, first, &[&[&b"KEYSPACE"[..]], args.all].concat());
    }
    let mut reply = space.new_nested_reply(Vec::new());
    space.slot_range = Some(first..=first);
    let outcome = keyspace::run_command(space, args, &mut reply);
    space.slot_range = None;
    outcome.map(|()| Some(reply.into_bytes()))
}

/// Returns the value of an integer reply, or the length of an array reply.
fn parse_count(response: &[u8]) -> usize {
    usize::try_from(parse_int(&response[..response.len() - skip_line(response).len()])).unwrap_or(0)
}
