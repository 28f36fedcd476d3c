//! `XINFO`, with the fields of Redis 7.4.

use sunstar_rdb::StreamId;
use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{Collection, Consumer, ConsumerId, Group, LagCounters};

use super::lookup::{NO_KEY_ERROR, bad_subcommand, group_of_subcommand};
use super::{replies, trim};
use crate::calls::arguments::{abs_usize, is_arg, parse_int};
use crate::calls::failure::Failure;
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, work};

/// The default `COUNT` of `XINFO STREAM FULL`: the number of entries in each list of the reply.
const DEFAULT_COUNT: usize = 10;

pub(super) fn xinfo_consumers(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let (stream, unix_ms) = (existing_stream(space, args)?, space.unix_ms());
    let group = group_of_subcommand(&stream, args)?;
    let elapsed = |time_ms| unix_ms.saturating_sub(time_ms).cast_signed();
    reply.array(group.consumer_count(&stream));
    for (name, consumer) in group.consumers(&stream) {
        reply.map(4);
        field("name", reply).element(name)?;
        replies::write_number(group.owned_count(&stream, consumer.id), field("pending", reply));
        field("idle", reply).integer(elapsed(consumer.seen_ms));
        field("inactive", reply).integer(consumer.active_ms.map_or(-1, elapsed));
    }
    Ok(())
}

pub(super) fn xinfo_groups(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let stream = existing_stream(space, args)?;
    let counters = stream.lag_counters();
    reply.array(stream.group_count());
    for (name, group) in stream.groups() {
        reply.map(6);
        field("name", reply).element(name)?;
        field("consumers", reply).count(group.consumer_count(&stream));
        replies::write_number(group.pending_count(&stream), field("pending", reply));
        write_position(&counters, &group, reply);
    }
    Ok(())
}

/// Handles `XINFO STREAM key [FULL [COUNT count]]`.
pub(super) fn xinfo_stream(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let stream = existing_stream(space, args)?;
    let count = match args[3..] {
        [] => None,
        [full] if is_arg(full, "FULL") => Some(DEFAULT_COUNT),
        [full, word, count] if is_arg(full, "FULL") && is_arg(word, "COUNT") => {
            Some(match parse_int(count)? {
                ..0 => DEFAULT_COUNT,
                0 => usize::MAX,
                count => abs_usize(count),
            })
        }
        _ => return Err(bad_subcommand(args)),
    };
    let (counters, blocks) = (stream.lag_counters(), trim::block_count(&stream));
    reply.map(if count.is_some() { 9 } else { 10 });
    replies::write_number(counters.length, field("length", reply));
    field("radix-tree-keys", reply).count(blocks);
    field("radix-tree-nodes", reply).count(blocks + 1);
    replies::write_id(counters.header.last_id, field("last-generated-id", reply));
    replies::write_id(counters.header.max_deleted_id, field("max-deleted-entry-id", reply));
    replies::write_number(counters.entries_added(), field("entries-added", reply));
    replies::write_id(counters.first_id, field("recorded-first-entry-id", reply));
    if let Some(count) = count {
        return FullInfoWriter { stream: &stream, counters, entries_max: count }.write(reply);
    }
    field("groups", reply).count(stream.group_count());
    for (name, reverse) in [("first-entry", false), ("last-entry", true)] {
        match stream.entries_in(stream.entry_ranks(), reverse).next() {
            Some(entry) => replies::write_entry(entry, field(name, reply))?,
            None => field(name, reply).null(),
        }
    }
    Ok(())
}

/// The writer of the additional sections of `XINFO STREAM FULL`.
struct FullInfoWriter<'a> {
    stream: &'a Collection<'a>,
    counters: LagCounters,
    /// The maximum number of entries in each list of the reply.
    entries_max: usize,
}

impl FullInfoWriter<'_> {
    fn write(&self, reply: &mut Reply) -> Outcome {
        let (stream, ranks) = (self.stream, self.stream.entry_ranks());
        field("entries", reply).array(ranks.len().min(self.entries_max));
        let mut entries = stream.entries_in(ranks, false).take(self.entries_max);
        entries.try_for_each(|entry| replies::write_entry(entry, reply))?;
        field("groups", reply).array(stream.group_count());
        stream.groups().try_for_each(|(name, group)| self.write_group(name, &group, reply))
    }

    fn write_group(&self, name: &[u8], group: &Group, reply: &mut Reply) -> Outcome {
        let stream = self.stream;
        // Redis 8.8 added `nacked-count` together with `XNACK`, so it is shown only for groups with released entries.
        let released = group.owned_count(stream, ConsumerId::UNOWNED);
        reply.map(7 + usize::from(released > 0));
        field("name", reply).element(name)?;
        write_position(&self.counters, group, reply);
        replies::write_number(group.pending_count(stream), field("pel-count", reply));
        if released > 0 {
            replies::write_number(released, field("nacked-count", reply));
        }
        let pending = || group.pending_from_id(stream, StreamId::ZERO).take(self.entries_max);
        field("pending", reply).array(pending().count());
        for (id, delivery) in pending() {
            reply.array(4);
            replies::write_id(id, reply);
            reply.element(group.name_of(stream, delivery.owner))?;
            replies::write_number(delivery.time_ms, reply);
            replies::write_number(delivery.count, reply);
            work::check_limits(0)?;
        }
        field("consumers", reply).array(group.consumer_count(stream));
        group.consumers(stream).try_for_each(|consumer| self.write_consumer(group, consumer, reply))
    }

    fn write_consumer(
        &self,
        group: &Group,
        (name, consumer): (&[u8], Consumer),
        reply: &mut Reply,
    ) -> Outcome {
        let stream = self.stream;
        reply.map(5);
        field("name", reply).element(name)?;
        replies::write_number(consumer.seen_ms, field("seen-time", reply));
        field("active-time", reply).integer(consumer.active_ms.map_or(-1, u64::cast_signed));
        replies::write_number(group.owned_count(stream, consumer.id), field("pel-count", reply));
        let owned =
            || group.pending_ids(stream, consumer.id, StreamId::ZERO).take(self.entries_max);
        field("pending", reply).array(owned().count());
        owned().try_for_each(|id| {
            let (time_ms, count) =
                group.delivery(stream, id).map_or((0, 0), |it| (it.time_ms, it.count));
            reply.array(3);
            replies::write_id(id, reply);
            replies::write_number(time_ms, reply);
            replies::write_number(count, reply);
            reply.check_size().and_then(|()| work::check_limits(0))
        })
    }
}

fn existing_stream<'s>(space: &'s Keyspace<'_>, args: Args<'_>) -> Result<Collection<'s>, Failure> {
    Some(space.look_up_collection(args[2], Stream)?).filter(|it| !it.is_empty()).ok_or(NO_KEY_ERROR)
}

fn write_position(counters: &LagCounters, group: &Group, reply: &mut Reply) {
    replies::write_id(group.last_id, field("last-delivered-id", reply));
    let read = group.entries_read.map(u64::cast_signed);
    for (name, number) in [("entries-read", read), ("lag", counters.lag(group))] {
        match number {
            Some(number) => field(name, reply).integer(number),
            None => field(name, reply).null(),
        }
    }
}

fn field<'r>(name: &str, reply: &'r mut Reply) -> &'r mut Reply {
    reply.bulk(name.as_bytes());
    reply
}
