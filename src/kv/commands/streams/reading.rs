//! The commands that read a stream's entries without a group.

use sunstar_base::limits::CALL_REPLY_MAX;
use sunstar_commands::Id;
use sunstar_rdb::StreamId;
use sunstar_store::collection::Collection;
use sunstar_store::collection::Kind::Stream;

use super::query::Query;
use super::{ids, replies};
use crate::calls::arguments::{End, integer, is, magnitude};
use crate::calls::failure::{Failure, SYNTAX, fixed};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::wait::{Attempt, Wait};
use crate::calls::{Args, Outcome};

/// `XREAD` adds no entry to a reply of this size that must fit a frame. An entry of 1 MiB, 1.5 in RESP, still fits.
const SHORT_BYTES: usize = 448 << 10;

/// `XLEN`.
pub(super) fn length(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.count(space.look_up_collection(args[1], Stream)?.entries().len());
    Ok(())
}

/// `XRANGE` and `XREVRANGE`.
pub(super) fn range(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (reverse, mut count) = (args.id() == Id::XREVRANGE, usize::MAX);
    let (first, last) = if reverse { (args[3], args[2]) } else { (args[2], args[3]) };
    let (first, last) = (ids::bound(first, End::First)?, ids::bound(last, End::Last)?);
    for option in args[4..].chunks(2) {
        match *option {
            [word, given] if is(word, "COUNT") => count = magnitude(integer(given)?.max(0)),
            _ => return Err(SYNTAX),
        }
    }
    let stream = space.look_up_collection(args[1], Stream)?;
    let ranks = stream.rank_from(first)..stream.rank_above(last);
    if count == 0 && !stream.is_empty() {
        reply.null_array();
    } else {
        reply.array(count.min(ranks.len()));
    }
    stream.entries_in(ranks, reverse).take(count).try_for_each(|entry| replies::entry(entry, reply))
}

/// `XREAD`. Its caller goes on from the last ID that it got, so a reply may be cut short rather than refused.
pub(super) fn read(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let query = Query::read(space, args)?;
    let is_short = !space.rules().reads_streams_like_redis() || reply.room() <= CALL_REPLY_MAX;
    let (mut positions, mut found, mut streams) = (Vec::new(), space.inner_reply(Vec::new()), 0);
    for (at, key) in query.keys.iter().enumerate() {
        let (stream, position) = source(space, &query, at)?;
        positions.push(position);
        let (mut entries, mut count) = (space.inner_reply(Vec::new()), 0);
        let mut newer = stream.entries_in(stream.entries_above(position), false).take(query.count);
        let bytes_max = if is_short {
            SHORT_BYTES.saturating_sub(found.len())
        } else {
            query.bytes_max(found.room() / 2)
        };
        while entries.len() < bytes_max
            && let Some(entry) = newer.next()
        {
            replies::entry(entry, &mut entries)?;
            count += 1;
        }
        if count > 0 {
            found.bulk(key);
            found.array(count);
            found.encoded(&entries.since(0));
            streams += 1;
            if !is_short {
                found.check()?;
            }
        }
    }
    match (streams, query.deadline, space.attempt) {
        (0, Some(deadline), Attempt::First | Attempt::Again) => {
            let wait = Wait::new(space.scope.database, Stream, query.keys, deadline);
            return Err(Failure::WouldBlock(Box::new(Wait { positions, ..wait })));
        }
        (0, ..) => reply.null_array(),
        _ => reply.nested_map(streams),
    }
    reply.encoded(&found.since(0));
    reply.check()
}

/// One of the streams, and the ID after which it is read.
fn source<'s>(
    space: &'s Keyspace<'_>,
    query: &Query<'_>,
    at: usize,
) -> Result<(Collection<'s>, StreamId), Failure> {
    if let Some(&position) = space.positions.get(at) {
        // A client that already waits is not woken by a value of another type.
        let stream = space.collection(query.keys[at], Stream);
        return Ok((stream.unwrap_or(Collection::new(Stream)), position));
    }
    let stream = space.look_up_collection(query.keys[at], Stream)?;
    let position = match query.ids[at] {
        b"$" => Ok(stream.header().last),
        b"+" if space.rules().reads_streams_like_redis() => {
            let newest = stream.ids_in(stream.entries(), true).next();
            Ok(newest.map_or(StreamId::ZERO, |it| StreamId(it.0 - 1)))
        }
        b">" => Err(fixed(
            "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> \
                 <consumer> option.",
        )),
        id => ids::read(id, 0),
    };
    Ok((stream, position?))
}
