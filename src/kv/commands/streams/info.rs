//! `XINFO`, with the fields of Redis 7.4.

use sunstar_rdb::StreamId;
use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{Collection, Consumer, ConsumerId, LagCounters, StreamGroup};

use super::lookup::{NO_KEY_ERROR, bad_subcommand, subcommand_group};
use super::replies::{write_entry, write_id, write_number};
use super::trim;
use crate::calls::arguments::{abs_usize, arg_eq, parse_int};
use crate::calls::{Args, Keyspace, Outcome, Reply, work};

/// The default `COUNT` of `XINFO STREAM FULL`: the number of entries in each list of the reply.
const DEFAULT_FULL_COUNT: usize = 10;

pub(super) fn xinfo_consumers(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let (stream, unix_ms) = (existing_stream(space, args)?, space.unix_ms());
    let group = subcommand_group(&stream, args)?;
    let elapsed = |time_ms| unix_ms.saturating_sub(time_ms).cast_signed();
    reply.array(group.consumer_count(&stream));
    for (name, consumer) in group.consumers(&stream) {
        reply.map(4);
        write_name("name", reply).bulk_within_size_limit(name)?;
        write_number(group.pending_count_of(&stream, consumer.id), write_name("pending", reply));
        write_name("idle", reply).integer(elapsed(consumer.seen_ms));
        write_name("inactive", reply).integer(consumer.active_ms.map_or(-1, elapsed));
    }
    Ok(())
}

pub(super) fn xinfo_groups(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let stream = existing_stream(space, args)?;
    let counters = stream.lag_counters();
    reply.array(stream.group_count());
    for (name, group) in stream.groups() {
        reply.map(6);
        write_name("name", reply).bulk_within_size_limit(name)?;
        write_name("consumers", reply).integer_usize(group.consumer_count(&stream));
        write_number(group.pending_count(&stream), write_name("pending", reply));
        write_group_progress(&counters, &group, reply);
    }
    Ok(())
}

/// Handles `XINFO STREAM key [FULL [COUNT count]]`.
pub(super) fn xinfo_stream(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let stream = existing_stream(space, args)?;
    let count = match args[3..] {
        [] => None,
        [full] if arg_eq(full, "FULL") => Some(DEFAULT_FULL_COUNT),
        [full, word, count] if arg_eq(full, "FULL") && arg_eq(word, "COUNT") => {
            Some(match parse_int(count)? {
                ..0 => DEFAULT_FULL_COUNT,
                0 => usize::MAX,
                count => abs_usize(count),
            })
        }
        _ => return Err(bad_subcommand(args)),
    };
    let (counters, blocks) = (stream.lag_counters(), trim::estimated_node_count(&stream));
    reply.map(if count.is_some() { 9 } else { 10 });
    write_number(counters.length, write_name("length", reply));
    write_name("radix-tree-keys", reply).integer_usize(blocks);
    write_name("radix-tree-nodes", reply).integer_usize(blocks + 1);
    write_id(counters.stream_header.last_id, write_name("last-generated-id", reply));
    write_id(counters.stream_header.max_deleted_id, write_name("max-deleted-entry-id", reply));
    write_number(counters.entries_added(), write_name("entries-added", reply));
    write_id(counters.first_id, write_name("recorded-first-entry-id", reply));
    if let Some(entries_max) = count {
        return FullInfoWriter { stream: &stream, lag_counters: counters, entries_max }
            .write(reply);
    }
    write_name("groups", reply).integer_usize(stream.group_count());
    for (name, reverse) in [("first-entry", false), ("last-entry", true)] {
        match stream.entries_in(stream.entry_ranks(), reverse).next() {
            Some(entry) => write_entry(entry.id, Some(entry.fields), write_name(name, reply))?,
            None => write_name(name, reply).null(),
        }
    }
    Ok(())
}

/// The writer of the additional sections of `XINFO STREAM FULL`.
struct FullInfoWriter<'a> {
    stream: &'a Collection<'a>,
    lag_counters: LagCounters,
    /// The maximum number of entries in each list of the reply.
    entries_max: usize,
}

impl FullInfoWriter<'_> {
    fn write(&self, reply: &mut Reply) -> Outcome {
        let (stream, ranks) = (self.stream, self.stream.entry_ranks());
        write_name("entries", reply).array(ranks.len().min(self.entries_max));
        let mut entries = stream.entries_in(ranks, false).take(self.entries_max);
        entries.try_for_each(|entry| write_entry(entry.id, Some(entry.fields), reply))?;
        write_name("groups", reply).array(stream.group_count());
        stream.groups().try_for_each(|(name, group)| self.write_group(name, &group, reply))
    }

    fn write_group(&self, name: &[u8], group: &StreamGroup, reply: &mut Reply) -> Outcome {
        let stream = self.stream;
        // Redis has `nacked-count` only since 8.8, so show it only if `XNACK` has released entries of this group.
        let released = group.pending_count_of(stream, ConsumerId::UNOWNED);
        reply.map(7 + usize::from(released > 0));
        write_name("name", reply).bulk_within_size_limit(name)?;
        write_group_progress(&self.lag_counters, group, reply);
        write_number(group.pending_count(stream), write_name("pel-count", reply));
        if released > 0 {
            write_number(released, write_name("nacked-count", reply));
        }
        let pending = || group.pending_from_id(stream, StreamId::ZERO).take(self.entries_max);
        write_name("pending", reply).array(pending().count());
        for (id, delivery) in pending() {
            reply.array(4);
            write_id(id, reply);
            reply.bulk_within_size_limit(group.consumer_name(stream, delivery.owner))?;
            write_number(delivery.time_ms, reply);
            write_number(delivery.count, reply);
            work::check_work_limits(0)?;
        }
        write_name("consumers", reply).array(group.consumer_count(stream));
        group.consumers(stream).try_for_each(|consumer| self.write_consumer(group, consumer, reply))
    }

    fn write_consumer(
        &self,
        group: &StreamGroup,
        (name, consumer): (&[u8], Consumer),
        reply: &mut Reply,
    ) -> Outcome {
        let stream = self.stream;
        reply.map(5);
        write_name("name", reply).bulk_within_size_limit(name)?;
        write_number(consumer.seen_ms, write_name("seen-time", reply));
        write_name("active-time", reply).integer(consumer.active_ms.map_or(-1, u64::cast_signed));
        write_number(group.pending_count_of(stream, consumer.id), write_name("pel-count", reply));
        let owned =
            || group.pending_ids_of(stream, consumer.id, StreamId::ZERO).take(self.entries_max);
        write_name("pending", reply).array(owned().count());
        owned().try_for_each(|id| {
            let (time_ms, count) =
                group.delivery(stream, id).map_or((0, 0), |it| (it.time_ms, it.count));
            reply.array(3);
            write_id(id, reply);
            write_number(time_ms, reply);
            write_number(count, reply);
            reply.check_size().and_then(|()| work::check_work_limits(0))
        })
    }
}

fn existing_stream<'s>(space: &'s Keyspace<'_>, args: Args<'_>) -> Outcome<Collection<'s>> {
    Some(space.look_up_collection(args[2], Stream)?).filter(|it| !it.is_empty()).ok_or(NO_KEY_ERROR)
}

fn write_group_progress(counters: &LagCounters, group: &StreamGroup, reply: &mut Reply) {
    write_id(group.last_id, write_name("last-delivered-id", reply));
    let read = group.entries_read.map(u64::cast_signed);
    for (name, number) in [("entries-read", read), ("lag", counters.lag(group))] {
        match number {
            Some(number) => write_name(name, reply).integer(number),
            None => write_name(name, reply).null(),
        }
    }
}

fn write_name<'r>(name: &str, reply: &'r mut Reply) -> &'r mut Reply {
    reply.bulk(name.as_bytes());
    reply
}
