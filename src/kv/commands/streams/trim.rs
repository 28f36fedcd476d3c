//! Trims a stream's oldest entries.
//!
//! With `~`, Redis removes only whole nodes, of up to 100 entries and 4 KiB. Here an exact trim is no slower, but
//! applications are tuned to the lengths that Redis leaves. So entries are removed in *blocks*, which end where Redis'
//! nodes would if all entries had the same size.

use std::ops::Range;

use sunstar_base::ReplayRules;
use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{Collection, EntryFields, StreamHeader};

use super::lookup::suppress_event;
use super::options::{AddTrimOptions, DeletePolicy, TrimThreshold};
use super::references::GroupReferences;
use crate::calls::{Args, Keyspace, Outcome, Reply, work};

/// Redis' defaults of `stream-node-max-entries` and `stream-node-max-bytes`, and of `LIMIT`.
const STREAM_NODE_ENTRIES: usize = 100;
const STREAM_NODE_BYTES: usize = 4_096;
const DEFAULT_TRIM_LIMIT: usize = 100 * STREAM_NODE_ENTRIES;

/// The overhead in bytes of a Redis stream node, and of each entry in it, excluding field names and values.
const LISTPACK_OVERHEAD: usize = 15;
const ENTRY_OVERHEAD: usize = 8;

/// The number of IDs removed from the groups' pending lists per batch.
const IDS_PER_BATCH: usize = 4_096;

pub(super) fn xtrim(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let rules = space.rules();
    let (options, _) = AddTrimOptions::parse(args, rules)?;
    let count = space.modify_collection(args[1], Stream, |stream| {
        if rules.trims_like_redis() {
            return trim_stream(stream, &options, rules);
        }
        let excess = checked_legacy_trim_range(stream, &options)?;
        stream.remove_range(excess.clone());
        Ok(excess.len())
    })??;
    if count == 0 {
        suppress_event(space);
    }
    reply.integer_usize(count);
    Ok(())
}

/// Trims a stream, and returns how many entries it has removed.
pub(super) fn trim_stream(
    stream: &mut Collection<'_>,
    options: &AddTrimOptions,
    rules: ReplayRules,
) -> Outcome<usize> {
    let Some(keep) = options.threshold else { return Ok(0) };
    let all = stream.entry_ranks();
    let (excess, limit) = (excess_entry_count(stream, &all, keep), trim_limit(options));
    if excess == 0 {
        return Ok(0);
    }
    let (header, policy) = (stream.stream_header(), options.delete_policy.unwrap_or_default());
    let in_blocks = |count| round_to_node(stream, &all, header.removed_count, count);
    let mut count = match policy {
        _ if !options.is_approximate => excess,
        DeletePolicy::KeepReferences => in_blocks(excess.min(limit)),
        // With `DELREF` or `ACKED`, Redis trims entry by entry, so `~` rounds only `LIMIT` to whole stream nodes.
        _ => excess.min(in_blocks(limit.min(excess + STREAM_NODE_ENTRIES))),
    };
    let references = GroupReferences::for_policy(stream, policy);
    if policy == DeletePolicy::OnlyIfAcknowledged {
        // `MAXLEN` skips entries that a consumer group still needs, and removes newer ones until the stream is short
        // enough.
        let end =
            if matches!(keep, TrimThreshold::MaxLen(_)) { all.end } else { all.start + excess };
        let ids = references.select_removable_ids(stream, end, count, rules)?;
        count = ids.into_iter().filter(|&id| stream.remove_entry(id)).count();
    } else {
        let ranks = all.start..all.start + count;
        work::check_trim_work_limits(stream, count)?;
        let deletes_references = policy == DeletePolicy::DeleteReferences;
        for start in ranks.clone().step_by(IDS_PER_BATCH).filter(|_| deletes_references) {
            let ids: Vec<_> = stream.ids_in(start..ranks.end, false).take(IDS_PER_BATCH).collect();
            references.remove_pending(stream, &ids)?;
        }
        stream.remove_entries(ranks, rules);
    }
    if count > 0 {
        let removed_count = header.removed_count.saturating_add(count as u64);
        stream.set_stream_header(StreamHeader { removed_count, ..header });
    }
    Ok(count)
}

/// Estimates how many listpack nodes Redis would use for a stream, from the size of its first entry.
pub(super) fn estimated_node_count(stream: &Collection<'_>) -> usize {
    let all = stream.entry_ranks();
    let first = stream.entries_in(all.clone(), false).next();
    first.map_or(0, |it| all.len().div_ceil(entries_per_node(it.fields)))
}

/// Returns the ranks that a trim removes in cluster version 3, where `~` rounds to blocks of 100 entries.
pub(super) fn legacy_trim_range(stream: &Collection<'_>, options: &AddTrimOptions) -> Range<usize> {
    let Some(keep) = options.threshold else { return 0..0 };
    let all = stream.entry_ranks();
    let mut count = excess_entry_count(stream, &all, keep).min(trim_limit(options));
    if options.is_approximate && count < all.len() {
        count -= count % STREAM_NODE_ENTRIES;
    }
    all.start..all.start + count
}

/// Like [`legacy_trim_range`], but fails if the range exceeds the work limit of one command.
pub(super) fn checked_legacy_trim_range(
    stream: &Collection<'_>,
    options: &AddTrimOptions,
) -> Outcome<Range<usize>> {
    let excess = legacy_trim_range(stream, options);
    work::check_trim_work_limits(stream, excess.len()).map(|()| excess)
}

fn excess_entry_count(stream: &Collection<'_>, all: &Range<usize>, keep: TrimThreshold) -> usize {
    match keep {
        TrimThreshold::MaxLen(len_max) => all.len().saturating_sub(len_max),
        TrimThreshold::MinId(id) => stream.rank_at_or_after(id) - all.start,
    }
}

fn trim_limit(options: &AddTrimOptions) -> usize {
    match options.limit.unwrap_or(DEFAULT_TRIM_LIMIT) {
        limit @ 1.. if options.is_approximate => limit,
        _ => usize::MAX,
    }
}

/// Rounds a trim's `count` down to where a Redis stream node would end. `removed`: the entries removed earlier.
fn round_to_node(stream: &Collection<'_>, all: &Range<usize>, removed: u64, count: usize) -> usize {
    if count >= all.len() {
        return all.len();
    }
    // Estimate the entries per Redis stream node from the last entry to remove. An estimate from earlier, smaller
    // entries could round down so far that a large entry is not trimmed.
    let length = entries_per_node(stream.entry_at(all.start + count - 1).fields) as u64;
    let beyond = removed.wrapping_add(count as u64) % length;
    count.saturating_sub(usize::try_from(beyond).expect("less than a block"))
}

/// Returns how many entries like `fields` Redis would put in one listpack of a stream. Redis stores the field names
/// once per listpack, and starts a new one when the next entry might not fit.
fn entries_per_node(fields: EntryFields<'_>) -> usize {
    if fields.stored_size() >= 2 * STREAM_NODE_BYTES {
        return 1;
    }
    let packed =
        |text: &[u8]| text.len() + 2 + usize::from(text.len() > 63) + usize::from(text.len() > 125);
    let (mut fixed, mut each) = (LISTPACK_OVERHEAD, ENTRY_OVERHEAD);
    for [name, value] in fields.pairs() {
        fixed += packed(name) + name.len() + value.len();
        each += packed(value);
    }
    STREAM_NODE_BYTES.saturating_sub(fixed).div_ceil(each).clamp(1, STREAM_NODE_ENTRIES)
}
