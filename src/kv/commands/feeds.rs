//! The `FEED` commands (`schema/feeds.md`). The store writes the histories, and `blocking::feed_readers` wakes readers.

use sunstar_base::Slot;
use sunstar_base::limits::DATABASES;
use sunstar_commands::FeedCommand;
use sunstar_meter as meter;
use sunstar_store::indexes::FeedId;
use sunstar_store::slots::{FeedCursor, FeedEvent, FeedHistory, FeedRevision};

use super::collections::pops::parse_block_deadline;
use crate::calls::arguments::{arg_eq, parse_at_least};
use crate::calls::failure::{Failure, SYNTAX, owned_error, static_error, unknown_subcommand};
use crate::calls::key_usage::LockBehavior;
use crate::calls::wait::{WaitAttempt, WaitCondition, feed_queue_id};
use crate::calls::{Args, Handler, Keyspace, Outcome, Reply, number, work};

const FEED_PREFIX_BYTES_MAX: usize = 1 << 10;

/// The most feeds of one slot. Each write to the slot compares its key with all their prefixes.
const FEEDS_PER_SLOT_MAX: usize = 64;

/// The default and the limit of `MAXBYTES`.
const HISTORY_BYTES_DEFAULT: usize = 4 << 20;
const HISTORY_BYTES_MAX: usize = 256 << 20;

/// `READ` takes no further revision once it has returned, or examined, this many bytes.
const PAGE_BYTES: usize = 256 << 10;
const EXAMINED_BYTES: usize = 4 << 20;

/// The record of a slot whose feeds a restore has removed, until it brings them back with the last piece.
const LOADING_RECORD_NAME: &[u8] = b"&restore";

/// How long that record outlives a piece. `ctl restore` gives up after one minute without a reply.
const LOADING_TIMEOUT_MS: u64 = 120_000;

const LOADING: Failure =
    static_error("LOADING a restore is loading the keys of this feed: try again in a moment");
const NO_TAG: Failure = static_error(
    "ERR a feed's prefix needs a whole {tag}, which keeps its keys in one slot: name the keys like {config}:name",
);
const NO_FEED: Failure =
    static_error("NOFEED no feed covers this prefix in this database: create one with FEED CREATE");
const GAP: Failure = static_error(
    "GAP the feed does not have the changes after this cursor: start again with FEED LIST",
);
const MALFORMED_CURSOR: Failure =
    static_error("ERR malformed cursor: pass one that FEED LIST or FEED READ has returned");

struct ReadOptions {
    count: usize,
    deadline: Option<u64>,
}

pub(super) const fn handler(id: FeedCommand) -> Handler {
    match id {
        FeedCommand::FEED_CREATE => create,
        FeedCommand::FEED_DROP => drop_feed,
        FeedCommand::FEED_INFO => info,
        FeedCommand::FEED_LIST => list,
        FeedCommand::FEED_READ => read,
        FeedCommand::FEED | FeedCommand::FEED_HELP => |_, args, _| Err(unknown_subcommand(&args)),
    }
}

fn create(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let feed = feed_named(space, args[2])?;
    let bytes_max = match args[3..] {
        [] => None,
        [word, bytes] if arg_eq(word, "MAXBYTES") => {
            Some(history_bytes(number::parse_u64(bytes).unwrap_or(0))?)
        }
        _ => return Err(SYNTAX),
    };
    let present = space.tables().feed_history(&feed).map(|it| it.bytes_max);
    if present.is_none() {
        check_new_feed(&feed, space.tables().feeds_in(feed.slot))?;
    }
    let bytes_max = bytes_max.or(present).unwrap_or(HISTORY_BYTES_DEFAULT);
    if present != Some(bytes_max) {
        let position = space.group_position.log_position.within_entry;
        space.tables_mut().define_feed(&feed, bytes_max, position);
    }
    reply.ok();
    Ok(())
}

fn history_bytes(bytes: u64) -> Outcome<usize> {
    let bytes = usize::try_from(bytes).ok().filter(|it| (1..=HISTORY_BYTES_MAX).contains(it));
    bytes.ok_or_else(|| {
        owned_error(format!("ERR MAXBYTES must be a number from 1 to {HISTORY_BYTES_MAX}"))
    })
}

fn check_new_feed(feed: &FeedId, others: &[FeedId]) -> Outcome {
    if feed.prefix.len() > FEED_PREFIX_BYTES_MAX {
        return Err(owned_error(format!(
            "ERR a feed's prefix has at most {FEED_PREFIX_BYTES_MAX} bytes: choose a shorter one"
        )));
    }
    if let Some(other) = others.iter().find(|it| covers(it, feed) || covers(feed, it)) {
        return Err(owned_error(format!(
            "ERR the prefix overlaps the feed '{}': read that feed, or remove it with FEED DROP",
            other.prefix.escape_ascii()
        )));
    }
    if others.len() >= FEEDS_PER_SLOT_MAX {
        return Err(owned_error(format!(
            "ERR too many feeds: a slot has at most {FEEDS_PER_SLOT_MAX}. Use another {{tag}}, or one feed \
             with a shorter prefix"
        )));
    }
    Ok(())
}

/// Returns whether a definition from a backup is one that `CREATE` could have written.
pub(super) fn is_valid_definition(feed: &FeedId, value: &[u8]) -> bool {
    feed.database < DATABASES
        && has_tag(&feed.prefix)
        && Slot::of_key(&feed.prefix) == feed.slot
        && check_new_feed(feed, &[]).is_ok()
        && value.try_into().is_ok_and(|bytes| history_bytes(u64::from_le_bytes(bytes)).is_ok())
}

/// Returns whether a restore is loading the slot, which had feeds before.
pub(super) fn is_loading(space: &Keyspace<'_>) -> bool {
    space.internal_record(LOADING_RECORD_NAME).is_some()
}

pub(super) fn set_loading(space: &mut Keyspace<'_>, is_loading: bool) {
    if is_loading {
        let expiry = space.now().cast_unsigned() + LOADING_TIMEOUT_MS;
        space.put_internal_record(LOADING_RECORD_NAME, b"", expiry);
    } else {
        space.internal_record_cursor(LOADING_RECORD_NAME).remove();
    }
}

fn drop_feed(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let feed = feed_named(space, args[2])?;
    let exists = space.tables().feeds_in(feed.slot).contains(&feed);
    if exists {
        space.tables_mut().drop_feed(feed);
    }
    reply.integer(exists.into());
    Ok(())
}

fn info(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (feed, history) = covering_feed(space, args[2])?;
    reply.map(6);
    reply.bulk(b"prefix");
    reply.bulk(&feed.prefix);
    for (name, amount) in [
        ("max-bytes", history.bytes_max),
        ("bytes", history.bytes()),
        ("revisions", history.revision_count()),
    ] {
        reply.bulk(name.as_bytes());
        reply.integer_usize(amount);
    }
    reply.bulk(b"oldest-cursor");
    write_cursor(history.oldest_cursor(), reply);
    reply.bulk(b"cursor");
    write_cursor(history.newest_cursor(), reply);
    Ok(())
}

fn list(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (_, history) = covering_feed(space, args[2])?;
    reply.array(2);
    write_cursor(history.newest_cursor(), reply);
    write_keys(space, args[2], reply).map_err(|failure| {
        failure.into_limit_error(|_| {
            "ERR too much for one FEED LIST: list longer prefixes, or spread the keys over several tags".to_owned()
        })
    })
}

/// Lists the keys with `prefix`. That includes those that are due, because their `expired` events are still to come.
fn write_keys(space: &Keyspace<'_>, prefix: &[u8], reply: &mut Reply) -> Outcome {
    let (stored, mut entries) = (space.physical_database(space.slot), Vec::new());
    for entry in space.tables().slot_entries(space.slot, 0) {
        if entry.is_user_key_in_database(stored) && entry.key().starts_with(prefix) {
            entries.push(entry);
        }
        work::check_work_limits(entries.len())?;
    }
    space.check_working_memory(2 * size_of_val(&entries[..]))?;
    work::sort_by(&mut entries, |one, other| one.key().cmp(other.key()));
    reply.array(entries.len());
    entries.into_iter().try_for_each(|entry| {
        reply.array(3);
        write_key_state(FeedEvent::set(entry), reply)
    })
}

fn read(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (prefix, start) = (args[2], FeedCursor::parse(args[3]).ok_or(MALFORMED_CURSOR)?);
    let options = ReadOptions::parse(space, &args[4..])?;
    if is_loading(space) {
        return Err(GAP);
    }
    let (feed, history) = covering_feed(space, prefix)?;
    let mut revisions = history.revisions_after(start).ok_or(GAP)?;
    let mut page = space.new_nested_reply(Vec::new());
    let (mut next, mut count, mut examined) = (start, 0, 0);
    while count < options.count
        && page.len() < PAGE_BYTES.min(space.reply_bytes_max() / 2)
        && examined < EXAMINED_BYTES
        && let Some(revision) = revisions.next()
    {
        count += usize::from(maybe_write_revision(revision, prefix, &mut page)?);
        examined += revision.bytes();
        next = revision.cursor;
    }
    // A reader that went on waiting behind other keys' revisions would see its cursor trimmed away.
    let may_wait = matches!(space.wait_attempt, WaitAttempt::First | WaitAttempt::Retry);
    if let Some(deadline) = options.deadline.filter(|_| may_wait && next == start) {
        let (queue_ids, xread_after_ids) = (vec![feed_queue_id(feed)], Vec::new());
        let wait = WaitCondition { queue_ids, xread_after_ids, deadline };
        return Err(Failure::WouldBlock(Box::new(wait)));
    }
    reply.array(2);
    write_cursor(next, reply);
    reply.array(count);
    reply.push_raw(&page.bytes_from(0));
    reply.check_size()
}

impl ReadOptions {
    fn parse(space: &Keyspace<'_>, words: &[&[u8]]) -> Outcome<Self> {
        let mut options = Self { count: usize::MAX, deadline: None };
        for option in words.chunks(2) {
            match *option {
                [word, count] if arg_eq(word, "COUNT") => {
                    options.count =
                        parse_at_least(1, count, "ERR COUNT must be a positive integer")?;
                }
                [word, timeout] if arg_eq(word, "BLOCK") => {
                    options.deadline = Some(parse_block_deadline(timeout, space.now())?);
                }
                _ => return Err(SYNTAX),
            }
        }
        Ok(options)
    }
}

/// Writes a revision's events under `prefix`. Returns whether it has any.
fn maybe_write_revision(
    revision: FeedRevision<'_>,
    prefix: &[u8],
    reply: &mut Reply,
) -> Outcome<bool> {
    meter::charge_bytes(20, revision.bytes());
    let events = revision.events().filter(|event| event.key.starts_with(prefix));
    let count = events.clone().count();
    if count == 0 {
        return Ok(false);
    }
    reply.array(2);
    write_cursor(revision.cursor, reply);
    reply.array(count);
    for event in events {
        reply.array(4);
        reply.bulk(event.word);
        write_key_state(event, reply)?;
    }
    Ok(true)
}

fn write_key_state(event: FeedEvent<'_>, reply: &mut Reply) -> Outcome {
    meter::charge(20);
    reply.bulk(event.key);
    reply.bulk(event.type_name);
    reply.maybe_bulk(event.value);
    reply.check_size()
}

fn write_cursor(cursor: FeedCursor, reply: &mut Reply) {
    reply.bulk(cursor.to_string().as_bytes());
}

/// Returns the feed whose keys include all with `prefix`.
fn covering_feed<'s>(
    space: &'s Keyspace<'_>,
    prefix: &[u8],
) -> Outcome<(&'s FeedId, FeedHistory<'s>)> {
    let (named, tables) = (feed_named(space, prefix)?, space.tables());
    let feed = tables.feeds_in(named.slot).iter().find(|it| covers(it, &named)).ok_or(NO_FEED)?;
    Ok((feed, tables.feed_history(feed).ok_or(NO_FEED)?))
}

/// Returns the ID that a feed with exactly this prefix has, whether or not it exists.
fn feed_named(space: &Keyspace<'_>, prefix: &[u8]) -> Outcome<FeedId> {
    // Within a transaction, the keys have changes that no cursor stands for yet.
    let is_own_call = space.lock_state.lock_behavior == LockBehavior::WaitWithoutLocking;
    if !is_own_call || !space.tables().records_feeds() {
        return Err(static_error("ERR Command not allowed inside a transaction"));
    }
    if !has_tag(prefix) {
        return Err(NO_TAG);
    }
    if is_loading(space) {
        return Err(LOADING);
    }
    Ok(FeedId { slot: space.slot, database: space.scope.database, prefix: prefix.into() })
}

fn covers(wide: &FeedId, narrow: &FeedId) -> bool {
    wide.database == narrow.database && narrow.prefix.starts_with(&wide.prefix)
}

/// Returns whether all keys with this prefix have its slot: its first `{` is closed, and not at once.
fn has_tag(prefix: &[u8]) -> bool {
    let mut from_brace = prefix.iter().skip_while(|&&byte| byte != b'{');
    from_brace.position(|&byte| byte == b'}').is_some_and(|at| at > 1)
}
