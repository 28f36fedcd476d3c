//! The commands that delete stream entries by ID: `XDEL`, `XDELEX` and `XACKDEL`.

use sunstar_commands::Id;
use sunstar_rdb::StreamId;
use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{Collection, StreamHeader};

use super::ids;
use super::lookup::emit_event;
use super::options::{DeletePolicy, take_value};
use super::references::GroupReferences;
use crate::calls::arguments::parse_at_least;
use crate::calls::failure::{Failure, SYNTAX, static_error};
use crate::calls::{Args, Keyspace, Outcome, Reply, work};

/// The per-ID reply codes of `XDELEX` and `XACKDEL`.
const REPLY_NOT_FOUND: i64 = -1;
const REPLY_DELETED: i64 = 1;
const REPLY_STILL_REFERENCED: i64 = 2;

pub(super) fn xdel(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let counts = space.rules().counts_removed_entries();
    space.modify_collection(args[1], Stream, |stream| {
        let mut ids = ids::parse_all(if stream.is_empty() { &[] } else { &args[2..] })?;
        ids.retain(|&id| stream.remove_entry(id));
        record_deletions(stream, &ids, counts);
        reply.integer_usize(ids.len());
        Ok(())
    })?
}

/// Handles `XDELEX` and `XACKDEL`. For `XACKDEL`, only IDs that are pending in the group count as found.
pub(super) fn delete_ids(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (key, name) = (args[1], (args.id() == Id::XACKDEL).then(|| args[2]));
    let (options, mut deleted) = (&args[2 + usize::from(name.is_some())..], Vec::new());
    space.modify_collection(key, Stream, |stream| -> Outcome {
        let ((policy, texts), named_group) =
            (parse_options(options)?, name.and_then(|it| stream.group(it)));
        reply.array(texts.len());
        if stream.is_empty() || name.is_some() && named_group.is_none() {
            (0..texts.len()).for_each(|_| reply.integer(REPLY_NOT_FOUND));
            return Ok(());
        }
        let references = GroupReferences::for_policy(stream, policy);
        for id in ids::parse_all(texts)? {
            work::check_work_limits(0)?;
            reply.integer(
                if named_group.is_some_and(|group| group.acknowledge(stream, &[id]) == 0) {
                    REPLY_NOT_FOUND
                } else if references.is_entry_referenced(stream, id) {
                    REPLY_STILL_REFERENCED
                } else {
                    references.remove_pending(stream, &[id])?;
                    let existed = stream.remove_entry(id);
                    deleted.extend(existed.then_some(id));
                    if existed || named_group.is_some() { REPLY_DELETED } else { REPLY_NOT_FOUND }
                },
            );
        }
        record_deletions(stream, &deleted, true);
        Ok(())
    })??;
    if !deleted.is_empty() {
        emit_event(space, key, "xdel");
    }
    Ok(())
}

fn parse_options<'a>(mut rest: &'a [&'a [u8]]) -> Outcome<(DeletePolicy, &'a [&'a [u8]])> {
    const WRONG_ID_COUNT: Failure =
        static_error("ERR The `numids` parameter must match the number of arguments");
    let (mut policy, mut ids) = (None, None);
    while let Some(word) = rest.split_off_first() {
        if let Some(count) = take_value(word, "IDS", &mut rest) {
            let count = parse_at_least(1, count, "ERR Number of IDs must be a positive integer")?;
            ids = Some(rest.split_off(..count).ok_or(WRONG_ID_COUNT)?);
        } else {
            policy = Some(DeletePolicy::parse(word).filter(|_| policy.is_none()).ok_or(SYNTAX)?);
        }
    }
    Ok((policy.unwrap_or_default(), ids.ok_or(static_error("ERR IDS option is required"))?))
}

/// Updates the stream's header for deleted entries. `counts`: whether this cluster version tracks how many were removed.
fn record_deletions(stream: &mut Collection<'_>, ids: &[StreamId], counts: bool) {
    let Some(&highest) = ids.iter().max() else { return };
    let StreamHeader { last_id, max_deleted_id, removed_count } = stream.stream_header();
    let removed_count = removed_count.saturating_add(if counts { ids.len() as u64 } else { 0 });
    let max_deleted_id = max_deleted_id.max(highest);
    stream.set_stream_header(StreamHeader { last_id, max_deleted_id, removed_count });
}
