//! The commands that read a stream's entries without a group.

use sunstar_base::limits::CALL_REPLY_MAX;
use sunstar_commands::Id;
use sunstar_rdb::StreamId;
use sunstar_store::collection::Collection;
use sunstar_store::collection::Kind::Stream;

use super::query::ReadQuery;
use super::{ids, replies};
use crate::calls::arguments::{CollectionEnd, abs_usize, arg_eq, parse_int};
use crate::calls::failure::{Failure, SYNTAX, static_error};
use crate::calls::wait::{WaitAttempt, WaitCondition};
use crate::calls::{Args, Keyspace, Outcome, Reply};

/// The reply size at which `XREAD` stops adding entries if the reply must fit one frame. It leaves space for the last
/// entry added, which may have 1 MiB (1.5 MiB as RESP).
const SINGLE_FRAME_REPLY_BYTES: usize = 448 << 10;

pub(super) fn xlen(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.integer_usize(space.look_up_collection(args[1], Stream)?.entry_ranks().len());
    Ok(())
}

/// Handles `XRANGE` and `XREVRANGE`.
pub(super) fn xrange(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (reverse, mut count) = (args.id() == Id::XREVRANGE, usize::MAX);
    let (first, last) = if reverse { (args[3], args[2]) } else { (args[2], args[3]) };
    let first = ids::parse_bound(first, CollectionEnd::First)?;
    let last = ids::parse_bound(last, CollectionEnd::Last)?;
    for option in args[4..].chunks(2) {
        match *option {
            [word, value] if arg_eq(word, "COUNT") => count = abs_usize(parse_int(value)?.max(0)),
            _ => return Err(SYNTAX),
        }
    }
    let stream = space.look_up_collection(args[1], Stream)?;
    let ranks = stream.rank_at_or_after(first)..stream.rank_after_id(last);
    if count == 0 && !stream.is_empty() {
        reply.null_array();
    } else {
        reply.array(count.min(ranks.len()));
    }
    let mut entries = stream.entries_in(ranks, reverse).take(count);
    entries.try_for_each(|entry| replies::write_entry(entry.id, Some(entry.fields), reply))
}

/// Handles `XREAD`. Clients resume from the last ID received, so a long reply is truncated rather than rejected.
pub(super) fn xread(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let query = ReadQuery::parse(space, args)?;
    let is_short =
        !space.rules().reads_streams_like_redis() || reply.remaining_bytes() <= CALL_REPLY_MAX;
    let (mut xread_after_ids, mut found, mut streams) =
        (Vec::new(), space.new_nested_reply(Vec::new()), 0);
    for (at, key) in query.keys.iter().enumerate() {
        let (stream, position) = stream_and_position(space, &query, at)?;
        xread_after_ids.push(position);
        let (mut entries, mut count) = (space.new_nested_reply(Vec::new()), 0);
        let mut newer =
            stream.entries_in(stream.entry_ranks_after_id(position), false).take(query.limit);
        let bytes_max = if is_short {
            SINGLE_FRAME_REPLY_BYTES.saturating_sub(found.len())
        } else {
            query.stream_bytes_max(found.remaining_bytes() / 2)
        };
        while entries.len() < bytes_max
            && let Some(entry) = newer.next()
        {
            replies::write_entry(entry.id, Some(entry.fields), &mut entries)?;
            count += 1;
        }
        if count > 0 {
            found.bulk(key);
            found.array(count);
            found.push_raw(&entries.bytes_from(0));
            streams += 1;
            if !is_short {
                found.check_size()?;
            }
        }
    }
    match (streams, query.deadline, space.wait_attempt) {
        (0, Some(deadline), WaitAttempt::First | WaitAttempt::Retry) => {
            let wait = WaitCondition::new(space.scope.database, Stream, query.keys, deadline);
            return Err(Failure::WouldBlock(Box::new(WaitCondition { xread_after_ids, ..wait })));
        }
        (0, ..) => reply.null_array(),
        _ => reply.map_or_pairs(streams),
    }
    reply.push_raw(&found.bytes_from(0));
    reply.check_size()
}

/// Returns stream number `at` of the query, and the ID after which to read it.
fn stream_and_position<'s>(
    space: &'s Keyspace<'_>,
    query: &ReadQuery<'_>,
    at: usize,
) -> Outcome<(Collection<'s>, StreamId)> {
    if let Some(&position) = space.xread_after_ids.get(at) {
        // Treat a key of the wrong type as empty, so that an already blocked client keeps waiting.
        let stream = space.collection_or_empty(query.keys[at], Stream);
        return Ok((stream.unwrap_or(Collection::new(Stream)), position));
    }
    let stream = space.look_up_collection(query.keys[at], Stream)?;
    let position = match query.ids[at] {
        b"$" => Ok(stream.stream_header().last_id),
        b"+" if space.rules().reads_streams_like_redis() => {
            let newest = stream.ids_in(stream.entry_ranks(), true).next();
            Ok(newest.map_or(StreamId::ZERO, |it| StreamId(it.0 - 1)))
        }
        b">" => Err(static_error(
            "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> \
                 <consumer> option.",
        )),
        id => ids::parse(id, 0),
    };
    Ok((stream, position?))
}
