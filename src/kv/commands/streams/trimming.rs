//! Removing a stream's oldest entries.
//!
//! With `~`, Redis removes only whole nodes, of up to 100 entries and 4 KiB. Here any count costs the same, but programs
//! are tuned to Redis' lengths. So entries go in *blocks*, which end where its nodes would if the entries were of one size.

use std::ops::Range;

use sunstar_base::Rules;
use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{Collection, EntryFields, Header};

use super::lookup::withhold_event;
use super::options::{Keep, Options, Policy};
use super::references::References;
use crate::calls::failure::Failure;
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, work};

/// Redis' defaults of `stream-node-max-entries` and `stream-node-max-bytes`, and of `LIMIT`.
const BLOCK_ENTRIES: usize = 100;
const BLOCK_BYTES: usize = 4_096;
const DEFAULT_LIMIT: usize = 100 * BLOCK_ENTRIES;

/// The bytes that a node of Redis takes besides names and values, and those of each entry in it.
const NODE_OVERHEAD: usize = 15;
const ENTRY_OVERHEAD: usize = 8;

/// How many IDs are in memory at a time while the groups forget them.
const BATCH: usize = 4_096;

/// `XTRIM`.
pub(super) fn trim(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let rules = space.rules();
    let (options, _) = Options::read(args, rules)?;
    let count = space.edit(args[1], Stream, |stream| {
        if rules.trims_like_redis() {
            return apply(stream, &options, rules);
        }
        let excess = checked_first_excess(stream, &options)?;
        stream.remove_range(excess.clone());
        Ok(excess.len())
    })??;
    if count == 0 {
        withhold_event(space);
    }
    reply.count(count);
    Ok(())
}

/// Trims a stream, and returns how many entries it has removed.
pub(super) fn apply(
    stream: &mut Collection<'_>,
    options: &Options,
    rules: Rules,
) -> Result<usize, Failure> {
    let Some(keep) = options.keep else { return Ok(0) };
    let all = stream.entries();
    let (excess, limit) = (excess_of(stream, &all, keep), limit_of(options));
    if excess == 0 {
        return Ok(0);
    }
    let (header, policy) = (stream.header(), options.policy.unwrap_or_default());
    let in_blocks = |count| whole_blocks(stream, &all, header.removed, count);
    let mut count = match policy {
        _ if !options.is_approximate => excess,
        Policy::KeepReferences => in_blocks(excess.min(limit)),
        // Under the other policies Redis looks at each entry, and only the limit goes by nodes.
        _ => excess.min(in_blocks(limit.min(excess + BLOCK_ENTRIES))),
    };
    let references = References::of(stream, policy);
    if policy == Policy::Acknowledged {
        // Younger entries go in place of those that are protected, until the stream is short enough.
        let end = if matches!(keep, Keep::Newest(_)) { all.end } else { all.start + excess };
        let ids = references.take_unprotected(stream, end, count, rules)?;
        count = ids.into_iter().filter(|&id| stream.remove_entry(id)).count();
    } else {
        let ranks = all.start..all.start + count;
        work::check_cut(stream, count)?;
        for start in ranks.clone().step_by(BATCH).filter(|_| policy == Policy::DeleteReferences) {
            let ids: Vec<_> = stream.ids_in(start..ranks.end, false).take(BATCH).collect();
            references.forget(stream, &ids)?;
        }
        stream.remove_entries(ranks, rules);
    }
    if count > 0 {
        stream
            .set_header(Header { removed: header.removed.saturating_add(count as u64), ..header });
    }
    Ok(count)
}

/// How many blocks a stream has, going by its first entry.
pub(super) fn block_count(stream: &Collection<'_>) -> usize {
    let all = stream.entries();
    let first = stream.entries_in(all.clone(), false).next();
    first.map_or(0, |it| all.len().div_ceil(block_length(it.fields)))
}

/// The ranks that a trim removes. Every block has 100 entries.
pub(super) fn first_excess(stream: &Collection<'_>, options: &Options) -> Range<usize> {
    let Some(keep) = options.keep else { return 0..0 };
    let all = stream.entries();
    let mut count = excess_of(stream, &all, keep).min(limit_of(options));
    if options.is_approximate && count < all.len() {
        count -= count % BLOCK_ENTRIES;
    }
    all.start..all.start + count
}

/// Like [`first_excess`], but fails if the entries are too many for one command.
pub(super) fn checked_first_excess(
    stream: &Collection<'_>,
    options: &Options,
) -> Result<Range<usize>, Failure> {
    let excess = first_excess(stream, options);
    work::check_cut(stream, excess.len()).map(|()| excess)
}

fn excess_of(stream: &Collection<'_>, all: &Range<usize>, keep: Keep) -> usize {
    match keep {
        Keep::Newest(kept) => all.len().saturating_sub(kept),
        Keep::From(id) => stream.rank_from(id) - all.start,
    }
}

fn limit_of(options: &Options) -> usize {
    match options.limit.unwrap_or(DEFAULT_LIMIT) {
        limit @ 1.. if options.is_approximate => limit,
        _ => usize::MAX,
    }
}

/// How many of the first `count` entries are in whole blocks. `removed` entries have come before them.
fn whole_blocks(stream: &Collection<'_>, all: &Range<usize>, removed: u64, count: usize) -> usize {
    if count >= all.len() {
        return all.len();
    }
    // The block that is cut decides, so a large entry never stays for the sake of small ones before it.
    let length = block_length(stream.entry_at(all.start + count - 1).fields) as u64;
    let beyond = removed.wrapping_add(count as u64) % length;
    count.saturating_sub(usize::try_from(beyond).expect("less than a block"))
}

/// How many entries with such fields fill a node. It holds their names once, and is full when the next might not fit.
fn block_length(fields: EntryFields<'_>) -> usize {
    if fields.stored_size() >= 2 * BLOCK_BYTES {
        return 1;
    }
    let packed =
        |text: &[u8]| text.len() + 2 + usize::from(text.len() > 63) + usize::from(text.len() > 125);
    let (mut fixed, mut each) = (NODE_OVERHEAD, ENTRY_OVERHEAD);
    for [name, value] in fields.pairs() {
        fixed += packed(name) + name.len() + value.len();
        each += packed(value);
    }
    BLOCK_BYTES.saturating_sub(fixed).div_ceil(each).clamp(1, BLOCK_ENTRIES)
}
