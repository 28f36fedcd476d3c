//! `COMMAND GETKEYS` and `GETKEYSANDFLAGS`.
//!
//! For a well-formed command they name the keys that it is routed by. A malformed one is rejected whatever its keys
//! are, so routing need not care; here it gets the answer of Redis 7.4.

use std::ops::Range;

use sunstar_base::decimal;
use sunstar_commands::{Access, Command, Id, KeySearchMethod};

use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::protocol::{Args, Handled, WriteFields};

type KeyPosition = (usize, Access);

pub(super) fn get_keys(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let (args, has_flags) = (args.skip(2), state.command().id == Id::COMMAND_GETKEYSANDFLAGS);
    let keys = keys_of(args)?;
    Ok(state.reply(|writer| {
        writer.list(keys, |(at, access), writer| {
            if !has_flags {
                return writer.bulk(args.at(at));
            }
            writer.array(2);
            writer.bulk(args.at(at));
            writer.flags(access.flag_names());
        });
    }))
}

fn keys_of(args: Args<'_>) -> Result<Vec<KeyPosition>, &'static str> {
    let all: Vec<_> = args.iter_from(0).collect();
    let command = Command::from_args(&all).ok_or("ERR Invalid command specified")?;
    if command.keys.is_empty() {
        return Err("ERR The command has no key arguments");
    }
    if !command.arity_ok(args.len()) {
        return Err("ERR Invalid number of arguments specified for command");
    }
    let keys = find_keys(command, args, &all);
    // A script need not have keys.
    if keys.is_empty() && !command.runs_script() {
        return Err("ERR Invalid arguments specified for command");
    }
    Ok(keys)
}

fn find_keys(command: &Command, args: Args<'_>, all: &[&[u8]]) -> Vec<KeyPosition> {
    use KeySearchMethod::{FixedArgumentRange, Keyword, NumKeysArgument, SortPatterns, Streams};
    let mut found = Vec::new();
    for row in command.keys {
        let first = row.first.unsigned_abs() as usize;
        let routed = row.positions(args.len(), |at| args.at(at));
        let positions: Vec<_> = match row.search {
            NumKeysArgument if routed.len() == 0 && row.step == 1 => {
                return keys_for_malformed_numkeys(args, first, &found);
            }
            Streams if command.is_read() => stream_keys(args).collect(),
            FixedArgumentRange | NumKeysArgument | SortPatterns | Streams => routed.collect(),
            Keyword(word) => routed.chain(position_after_word(args, first, word)).take(1).collect(),
            KeySearchMethod::SortStore => Vec::from_iter(sort_destination(args)),
        };
        let access = command.key_access(row, all);
        found.extend(positions.into_iter().map(|at| (at, access)));
    }
    found
}

/// Returns the keys of a command with a malformed key count at `at`. Like Redis, reads `01` or `1.5` as 1, and lists
/// the destination last, without flags. Returns no keys if the count is still invalid.
fn keys_for_malformed_numkeys(
    args: Args<'_>,
    at: usize,
    destination: &[KeyPosition],
) -> Vec<KeyPosition> {
    let count = leading_integer(args.at(at)).filter(|count| (1..args.len() - at).contains(count));
    let Some(count) = count else { return Vec::new() };
    let positions = (at + 1..=at + count).chain(destination.iter().map(|key| key.0));
    positions.map(|at| (at, Access::empty())).collect()
}

/// Parses like C's `atoi`, which keeps the low 32 bits. `None` unless the text begins with a number that is not negative.
fn leading_integer(text: &[u8]) -> Option<usize> {
    let text = text.trim_ascii_start();
    let text = text.strip_prefix(b"+").unwrap_or(text);
    let zeros = text.iter().take_while(|&&byte| byte == b'0').count();
    let end = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    usize::try_from(decimal::read(&text[zeros..end])? & i64::from(u32::MAX)).ok()
}

/// Returns the position after the first occurrence of `word`, searching from `first`.
fn position_after_word(args: Args<'_>, first: usize, word: &str) -> Option<usize> {
    (first + 1..args.len()).find(|&at| args.is_word(at - 1, word))
}

/// Returns the positions of the keys: the first half, rounded down, of the arguments after `STREAMS`.
fn stream_keys(args: Args<'_>) -> Range<usize> {
    position_after_word(args, 1, "STREAMS").map_or(0..0, |first| first..first.midpoint(args.len()))
}

fn sort_destination(args: Args<'_>) -> Option<usize> {
    let (mut at, mut destination) = (2, None);
    while at + 1 < args.len() {
        if args.is_word(at, "STORE") {
            destination = Some(at + 1);
        }
        let has_text = ["BY", "GET", "STORE"].iter().any(|word| args.is_word(at, word));
        at += if args.is_word(at, "LIMIT") { 3 } else { 1 + usize::from(has_text) };
    }
    destination
}
