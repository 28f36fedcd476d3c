//! The limits of scripts in cluster version 3, which had no meter for commands: each adds an estimate to its script's
//! count of instructions. Kept permanently to replay logs of that version.

use sunstar_base::SLOT_COUNT;
use sunstar_base::limits::{CALL_MAX, DATABASES, VALUE_MAX};
use sunstar_commands::{Flags, Id};

use crate::calls::failure::{Failure, static_limit_error};
use crate::calls::{Args, Keyspace, Outcome};
use crate::commands::keyspace::next_scan_slots;

/// The estimated cost of a simple command, in Lua instructions.
pub(super) const COMMAND_COST: u64 = 100;

/// The number of bytes copied or hashed per metered instruction.
pub(super) const BYTES_PER_INSTRUCTION: u64 = 8;

/// The estimated cost of processing one collection element, in Lua instructions.
const ELEMENT_COST: u64 = 30;

/// Estimates a command's cost beyond that of its arguments and reply, from the sizes of its keys.
pub(super) fn estimate_command_cost(space: &Keyspace<'_>, args: Args<'_>) -> u64 {
    debug_assert!(!space.rules().meters_calls());
    // Look up the command's rates: instructions per collection element, and string bytes per instruction.
    let (element_cost, bytes) = match args.id() {
        Id::DBSIZE | Id::FLUSHALL | Id::FLUSHDB | Id::KEYS | Id::RANDOMKEY | Id::SCAN => {
            return keyspace_command_cost(space, args);
        }
        Id::LCS => {
            let lengths = args.keys().map(|key| space.string_len(key).unwrap_or(0) as u64);
            return lengths.product::<u64>() / 2;
        }
        Id::PFCOUNT | Id::PFDEBUG | Id::PFMERGE => return 10_000 * args.len() as u64,
        Id::LINSERT | Id::LPOS | Id::LREM => (1, u64::MAX),
        Id::SDIFF
        | Id::SDIFFSTORE
        | Id::SORT
        | Id::SORT_RO
        | Id::SUNION
        | Id::SUNIONSTORE
        | Id::ZDIFF
        | Id::ZDIFFSTORE
        | Id::ZUNION
        | Id::ZUNIONSTORE => (ELEMENT_COST, u64::MAX),
        // Intersections and range searches seldom look at every element, so charge a quarter of the cost.
        Id::SINTER
        | Id::SINTERCARD
        | Id::SINTERSTORE
        | Id::ZINTER
        | Id::ZINTERCARD
        | Id::ZINTERSTORE
        | Id::ZRANGESTORE
        | Id::GEORADIUS
        | Id::GEORADIUSBYMEMBER
        | Id::GEORADIUSBYMEMBER_RO
        | Id::GEORADIUS_RO
        | Id::GEOSEARCH
        | Id::GEOSEARCHSTORE => (ELEMENT_COST / 4, u64::MAX),
        Id::BITCOUNT
        | Id::BITOP
        | Id::BITPOS
        | Id::COPY
        | Id::EXPIRE
        | Id::EXPIREAT
        | Id::MOVE
        | Id::PERSIST
        | Id::PEXPIRE
        | Id::PEXPIREAT
        | Id::PFADD
        | Id::RENAME
        | Id::RENAMENX => (0, BYTES_PER_INSTRUCTION),
        _ => return 0,
    };
    let entries = args.keys().filter_map(|key| space.entry(key));
    let cost = entries.map(|entry| match entry.collection() {
        Some(elements) => elements.len() as u64 * element_cost,
        None => entry.as_string().unwrap_or_default().len() as u64 / bytes,
    });
    cost.sum()
}

/// Returns the cost of a command on the whole keyspace, in instructions.
fn keyspace_command_cost(space: &Keyspace<'_>, args: Args<'_>) -> u64 {
    let (slots, entries) = match args.id() {
        Id::SCAN => {
            next_scan_slots(space, args).map_or((0, 0), |(slots, entries)| (slots.len(), entries))
        }
        Id::DBSIZE => (SLOT_COUNT.into(), 0),
        _ => (SLOT_COUNT.into(), space.tables().entry_count()),
    };
    let passes = if args.id() == Id::FLUSHALL { DATABASES } else { 1 };
    slots as u64 * u64::from(passes) * 2 + entries * ELEMENT_COST / 4
}

/// Applies the argument limits of cluster versions below 4 to a script's command. `bytes` is its total size.
pub(super) fn check_argument_sizes(args: Args<'_>, bytes: usize) -> Outcome {
    if bytes > CALL_MAX || args.id() != Id::RESTORE && args.iter().any(|it| it.len() > VALUE_MAX) {
        return Err(Failure::ValueTooLarge);
    }
    if args.keys().any(<[u8]>::is_empty) && args.command.has(Flags::DENYOOM) {
        return Err(static_limit_error("ERR empty keys are not supported"));
    }
    Ok(())
}
