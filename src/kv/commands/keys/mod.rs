//! Commands on keys of any type.

mod dump;
pub(super) mod expiry;
pub(super) mod sort;

use sunstar_base::scope::database_of;
use sunstar_commands::{GenericCommand, Id};
use sunstar_store::slots::KeyAccessStat::{Frequency, Idle};
use sunstar_store::string::StrRef;
use sunstar_store::table::{Entry, entry_cost, v3_entry_bytes};

use crate::calls::arguments::parse_int;
use crate::calls::failure::{
    Failure, NOT_AN_INTEGER, SYNTAX, static_error, unknown_subcommand, wrong_arity,
};
use crate::calls::{Args, Handler, Keyspace, Outcome, Reply, number};

pub(super) const fn handler(id: GenericCommand) -> Handler {
    match id {
        GenericCommand::COPY => copy,
        GenericCommand::DEL | GenericCommand::UNLINK => delete,
        GenericCommand::DUMP => dump::dump,
        GenericCommand::EXISTS | GenericCommand::TOUCH => exists,
        GenericCommand::EXPIRE
        | GenericCommand::EXPIREAT
        | GenericCommand::PEXPIRE
        | GenericCommand::PEXPIREAT => expiry::expire,
        GenericCommand::EXPIRETIME
        | GenericCommand::PEXPIRETIME
        | GenericCommand::PTTL
        | GenericCommand::TTL => expiry::ttl,
        GenericCommand::MOVE => move_key,
        GenericCommand::PERSIST => expiry::persist,
        GenericCommand::RENAME | GenericCommand::RENAMENX => rename,
        GenericCommand::RESTORE => dump::restore,
        GenericCommand::SORT | GenericCommand::SORT_RO => sort::sort,
        GenericCommand::TYPE => key_type,
    }
}

const SAME_OBJECT_ERROR: Failure = static_error("ERR source and destination objects are the same");

/// Handles `DEL` and `UNLINK`.
fn delete(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let removed = space.count_keys(&args[1..], Keyspace::remove);
    reply.integer_usize(removed);
    Ok(())
}

/// Handles `EXISTS` and `TOUCH`: a key that is named twice counts twice.
fn exists(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.integer_usize(space.count_keys(&args[1..], |space, key| space.look_up(key).is_some()));
    Ok(())
}

fn key_type(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.simple(space.look_up(args[1]).map_or("none", Entry::type_name));
    Ok(())
}

/// Handles `RENAME` and `RENAMENX`.
fn rename(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (from, to) = (args[1], args[2]);
    let only_absent = args.id() == Id::RENAMENX;
    if !space.contains(from) {
        return Err(static_error("ERR no such key"));
    }
    let refused = only_absent && space.contains(to);
    if !refused && from != to {
        move_value(space, from, space.scope.database, to);
    }
    if only_absent {
        reply.integer(i64::from(!refused));
    } else {
        reply.ok();
    }
    Ok(())
}

fn move_value(space: &mut Keyspace<'_>, from: &[u8], database: u8, to: &[u8]) {
    let shared =
        space.entry(from).map_or(0, |entry| entry.big_value_memory().bytes_for(space.rules()));
    copy_value(space, from, database, to);
    let before = space.tables().journal_bytes();
    space.remove(from);
    // The removal may have saved the value for rollback, sharing memory with the new key's value. Do not count those
    // bytes twice.
    let journaled = space.tables().journal_bytes() - before;
    space.tables_mut().subtract_journal_bytes(shared.min(journaled));
}

fn copy_value(space: &mut Keyspace<'_>, from: &[u8], database: u8, to: &[u8]) {
    let Some(entry) = space.entry(from) else { return };
    // Each slot has its own clock offset, so expiries must be converted.
    let [source, target] = [from, to].map(|key| space.tables().offsets().get(space.slot_of(key)));
    let expiry = match entry.expiry() {
        0 => 0,
        expiry => expiry.saturating_add_signed(target - source),
    };
    if let Some(collection) = entry.collection().map(|it| it.shift_ttls(target - source)) {
        return space
            .in_database(database, |space| space.store_with_expiry(to, collection, expiry));
    }
    if let Some(string) = entry.as_long_string().cloned() {
        return space.in_database(database, |space| space.put_long_string(to, string, expiry));
    }
    let value = entry.short_value().to_vec();
    space.in_database(database, |space| space.put(to, &value, expiry));
}

fn move_key(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (key, database) = (args[1], database_of(args[2]).map_err(static_error)?);
    if database == space.scope.database {
        return Err(SAME_OBJECT_ERROR);
    }
    let moves = space.contains(key) && !space.in_database(database, |space| space.contains(key));
    if moves {
        move_value(space, key, database, key);
    }
    reply.integer(moves.into());
    Ok(())
}

fn copy(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (from, to, mut words) = (args[1], args[2], args[3..].iter());
    let (mut replaces, mut database) = (false, space.scope.database);
    while let Some(word) = words.next() {
        match &word.to_ascii_uppercase()[..] {
            b"REPLACE" => replaces = true,
            b"DB" if space.rules().has_databases() => {
                database = database_of(words.next().ok_or(SYNTAX)?).map_err(static_error)?;
            }
            b"DB" => {
                let database = parse_int(words.next().ok_or(SYNTAX)?)?;
                if database != 0 {
                    return Err(static_error("ERR DB index is out of range"));
                }
            }
            _ => return Err(SYNTAX),
        }
    }
    if from == to && database == space.scope.database {
        return Err(SAME_OBJECT_ERROR);
    }
    let copied = space.look_up(from).is_some()
        && (replaces || !space.in_database(database, |space| space.contains(to)));
    if copied {
        copy_value(space, from, database, to);
    }
    reply.integer(i64::from(copied));
    Ok(())
}

/// Handles `CLOCK key`: replies with the wall-clock time of the key's slot.
pub(super) fn slot_wall_clock(space: &mut Keyspace<'_>, _: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.integer(space.unix_ms().cast_signed());
    reply.check_size()
}

/// Handles `OBJECT`. The reference count is always 1. A key without access statistics counts as just accessed.
pub(super) fn object(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let sub = args[1].to_ascii_uppercase();
    if !matches!(&sub[..], b"ENCODING" | b"REFCOUNT" | b"IDLETIME" | b"FREQ") {
        return Err(unknown_subcommand(&args));
    }
    let [_, _, key] = args.all else { return Err(wrong_arity(&[b"object|", &sub[..]].concat())) };
    let Some(entry) = space.look_up(key) else {
        reply.null();
        return Ok(());
    };
    match (&sub[..], space.access_stats(key)) {
        (b"ENCODING", _) => reply.bulk(encoding(entry)),
        (b"REFCOUNT", _) => reply.integer(1),
        (b"FREQ", Some(Frequency(count))) => reply.integer(count.into()),
        (b"IDLETIME", Some(Idle(millis))) => reply.integer((millis / 1_000).cast_signed()),
        (b"IDLETIME", Some(Frequency(_))) => {
            return Err(static_error(
                "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when \
                 switching between policies at runtime LRU and LFU data will take some time to adjust.",
            ));
        }
        (b"IDLETIME", None) if space.has_redis_compatible_replies() => reply.integer(0),
        (b"IDLETIME", None) => {
            return Err(static_error("ERR the time of a key's last use is not tracked"));
        }
        _ => {
            return Err(static_error(
                "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please \
                 note that when switching between policies at runtime LRU and LFU data will take \
                 some time to adjust.",
            ));
        }
    }
    Ok(())
}

/// Returns the encoding that Redis would report, judged by the value alone.
fn encoding(entry: &Entry) -> &'static [u8] {
    const EMBSTR_BYTES_MAX: usize = 44;
    if let Some(collection) = entry.collection() {
        return collection.encoding().as_bytes();
    }
    let Some(value) = entry.as_string().and_then(StrRef::as_short) else { return b"raw" };
    match number::to_i64(value) {
        Some(_) => b"int",
        None if value.len() <= EMBSTR_BYTES_MAX => b"embstr",
        None => b"raw",
    }
}

/// Handles `MEMORY USAGE`: replies with the bytes accounted to the key.
pub(super) fn memory_usage(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    if !args[1].eq_ignore_ascii_case(b"USAGE") {
        return Err(unknown_subcommand(&args));
    }
    match args[2..] {
        [_] => {}
        [_, word, samples] if word.eq_ignore_ascii_case(b"SAMPLES") => {
            number::parse_u64(samples).ok_or(NOT_AN_INTEGER)?;
        }
        [] => return Err(wrong_arity(b"memory|usage")),
        _ => return Err(SYNTAX),
    }
    let rules = space.rules();
    let cost = |entry: &Entry| {
        let is_exact = rules.reports_allocated_sizes();
        if is_exact { entry_cost(entry).bytes_for(rules) } else { v3_entry_bytes(entry) }
    };
    match space.entry(args[2]).map(cost) {
        Some(bytes) => reply.integer(bytes.cast_signed()),
        None => reply.null(),
    }
    Ok(())
}
