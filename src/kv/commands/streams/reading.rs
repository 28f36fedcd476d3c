//! The commands that read a stream.

use sunstar_base::call::arguments_of;
use sunstar_commands::Id;
use sunstar_rdb::StreamId;
use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{Collection, Element};

use super::ids;
use crate::calls::arguments::{End, integer, is, magnitude};
use crate::calls::failure::{Failure, SYNTAX, fixed, worded};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::wait::{Attempt, Wait};
use crate::calls::{Args, Outcome, number};
use crate::commands::collections::pops::deadline_after;

/// `XREAD` adds no entry to a reply of this size. The largest entry, 1.5 MiB in RESP, still fits behind it.
const READ_BYTES: usize = 448 << 10;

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
    stream.walk(ranks, reverse).take(count).try_for_each(|entry| write(entry, reply))
}

/// `XREAD`. Its caller goes on from the last ID that it got, so a long reply is cut short rather than refused.
pub(super) fn read(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let query = Query::read(&args[1..], space.now())?;
    let (mut positions, mut found, mut streams) = (Vec::new(), space.inner_reply(Vec::new()), 0);
    for (at, key) in query.keys.iter().enumerate() {
        let (stream, position) = query.source(space, at)?;
        positions.push(position);
        let (mut entries, mut count) = (space.inner_reply(Vec::new()), 0);
        let mut newer = stream.range(stream.rank_above(position)..stream.len()).take(query.count);
        while found.len() + entries.len() < READ_BYTES
            && let Some(entry) = newer.next()
        {
            write(entry, &mut entries)?;
            count += 1;
        }
        if count > 0 {
            found.bulk(key);
            found.array(count);
            found.encoded(&entries.since(0));
            streams += 1;
        }
    }
    match (streams, query.deadline, space.attempt) {
        (0, Some(deadline), Attempt::First | Attempt::Again) => {
            let wait =
                Wait::new(space.scope.database, Stream, query.keys, deadline).after(positions);
            return Err(Failure::WouldBlock(Box::new(wait)));
        }
        (0, ..) => reply.null_array(),
        _ => reply.nested_map(streams),
    }
    reply.encoded(&found.since(0));
    reply.check()
}

fn write(entry: Element<'_>, reply: &mut Reply) -> Outcome {
    let fields = arguments_of(entry.value).expect("checked when it was stored");
    reply.array(2);
    reply.bulk(entry.id().to_string().as_bytes());
    reply.array(fields.len());
    fields.into_iter().try_for_each(|text| reply.element(text))
}

/// The arguments of `XREAD`.
struct Query<'a> {
    count: usize,
    deadline: Option<u64>,
    keys: &'a [&'a [u8]],
    ids: &'a [&'a [u8]],
}

impl<'a> Query<'a> {
    fn read(mut rest: &'a [&'a [u8]], now: i64) -> Result<Self, Failure> {
        let (mut count, mut deadline) = (usize::MAX, None);
        let streams = loop {
            match *rest {
                [word, _, ..] if is(word, "STREAMS") => break &rest[1..],
                [word, given, ..] if is(word, "COUNT") => {
                    count =
                        Some(integer(given)?).filter(|&it| it > 0).map_or(usize::MAX, magnitude);
                }
                [word, timeout, ..] if is(word, "BLOCK") => {
                    let millis = number::integer(timeout)
                        .ok_or(fixed("ERR timeout is not an integer or out of range"))?;
                    deadline = Some(deadline_after(millis, now)?);
                }
                [word, _, _, ..] if is(word, "GROUP") => return Err(needs_group("GROUP")),
                [word, ..] if is(word, "NOACK") => return Err(needs_group("NOACK")),
                _ => return Err(SYNTAX),
            }
            rest = &rest[2..];
        };
        let (keys, ids) = streams.split_at(streams.len() / 2);
        (keys.len() == ids.len()).then_some(Self { count, deadline, keys, ids }).ok_or(fixed(
            "ERR Unbalanced 'xread' list of streams: for each stream key an ID or '$' must be specified.",
        ))
    }

    /// One of the streams, and the ID after which it is read.
    fn source<'s>(
        &self,
        space: &'s Keyspace<'_>,
        at: usize,
    ) -> Result<(Collection<'s>, StreamId), Failure> {
        if let Some(&position) = space.positions.get(at) {
            // A client that already waits is not woken by a value of another type.
            let stream = space.collection(self.keys[at], Stream);
            return Ok((stream.unwrap_or(Collection::new(Stream)), position));
        }
        let stream = space.look_up_collection(self.keys[at], Stream)?;
        let position = match self.ids[at] {
            b"$" => Ok(stream.header().last),
            b">" => Err(fixed(
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> \
                 <consumer> option.",
            )),
            id => ids::read(id, 0),
        };
        Ok((stream, position?))
    }
}

fn needs_group(option: &str) -> Failure {
    worded(format!(
        "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
    ))
}
