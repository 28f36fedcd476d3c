//! The subcommands of `XGROUP`, which manage consumer groups.

use sunstar_commands::Id;
use sunstar_rdb::StreamId;
use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{Collection, StreamHeader};

use super::lookup::{bad_subcommand, check_name_length, subcommand_group};
use super::options::take_value;
use super::{ids, replies};
use crate::calls::arguments::{arg_eq, parse_int};
use crate::calls::failure::{Failure, static_error};
use crate::calls::{Args, Keyspace, Outcome, Reply, work};

const KEY_REQUIRED_ERROR: Failure = static_error(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option \
     to create an empty stream automatically.",
);

/// How many pending IDs of a deleted consumer are in memory at a time.
const IDS_PER_BATCH: usize = 4_096;

/// Handles `XGROUP CREATE key group id [MKSTREAM] [ENTRIESREAD count]`.
pub(super) fn create(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (options, rules) = (GroupOptions::parse(args)?, space.rules());
    space.modify_collection(args[2], Stream, |stream| {
        if stream.is_empty() && !options.creates_stream {
            return Err(KEY_REQUIRED_ERROR);
        }
        let position = options.last_id_and_entries_read(stream, args)?;
        if stream.group(args[3]).is_some() {
            return Err(static_error("BUSYGROUP Consumer Group name already exists"));
        }
        check_name_length(args[3])?;
        if stream.is_empty() {
            stream.set_stream_header(StreamHeader::default());
        }
        stream.add_group(args[3], position, rules);
        reply.ok();
        Ok(())
    })?
}

/// Handles `XGROUP SETID key group id [ENTRIESREAD count]`.
pub(super) fn set_id(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let options = GroupOptions::parse(args)?;
    edit_stream(space, args, &mut |stream| {
        let mut group = subcommand_group(stream, args)?;
        let (last, entries_read) = options.last_id_and_entries_read(stream, args)?;
        if last > group.last_id {
            stream.mark_entries_skipped(group.last_id);
        }
        (group.last_id, group.entries_read) = (last, entries_read);
        stream.put_group(args[3], &group);
        reply.ok();
        Ok(())
    })
}

pub(super) fn destroy(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    edit_stream(space, args, &mut |stream| {
        let group = stream.group(args[3]).inspect(|group| stream.remove_group(args[3], group));
        reply.integer(group.is_some().into());
        Ok(())
    })
}

pub(super) fn create_consumer(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let unix_ms = space.unix_ms();
    edit_stream(space, args, &mut |stream| {
        let mut group = subcommand_group(stream, args)?;
        check_name_length(args[4])?;
        let is_new = group.consumer(stream, args[4]).is_none();
        if is_new {
            group.add_consumer(stream, args[4], unix_ms);
            stream.put_group(args[3], &group);
        }
        reply.integer(is_new.into());
        Ok(())
    })
}

pub(super) fn delete_consumer(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    edit_stream(space, args, &mut |stream| {
        let group = subcommand_group(stream, args)?;
        let Some(consumer) = group.consumer(stream, args[4]) else {
            reply.integer(0);
            return Ok(());
        };
        replies::write_number(group.pending_count_of(stream, consumer.id), reply);
        let mut next = Some(StreamId::ZERO);
        while let Some(first) = next {
            work::check_work_limits(0)?;
            let ids: Vec<_> =
                group.pending_ids_of(stream, consumer.id, first).take(IDS_PER_BATCH).collect();
            group.acknowledge(stream, &ids);
            next = ids.last().and_then(|id| id.next());
        }
        group.remove_consumer(stream, args[4], consumer.id);
        Ok(())
    })
}

/// Modifies a stream that must exist, and wakes its blocked readers: their group may have been deleted or rewound.
fn edit_stream(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    change: &mut dyn FnMut(&mut Collection<'_>) -> Outcome,
) -> Outcome {
    space.modify_collection(args[2], Stream, |it| {
        if it.is_empty() { Err(KEY_REQUIRED_ERROR) } else { change(it) }
    })??;
    space.signal_key_ready(args[2], Stream);
    Ok(())
}

/// The options of `XGROUP CREATE` and `XGROUP SETID`.
#[derive(Default)]
struct GroupOptions {
    creates_stream: bool,
    entries_read: Option<u64>,
}

impl GroupOptions {
    fn parse(args: Args<'_>) -> Outcome<Self> {
        let (mut options, mut rest) = (Self::default(), &args[5..]);
        while let Some(word) = rest.split_off_first() {
            if arg_eq(word, "MKSTREAM") && args.id() == Id::XGROUP_CREATE {
                options.creates_stream = true;
            } else if let Some(count) = take_value(word, "ENTRIESREAD", &mut rest) {
                let count = parse_int(count)?;
                if count < -1 {
                    return Err(static_error("ERR value for ENTRIESREAD must be positive or -1"));
                }
                options.entries_read = count.try_into().ok();
            } else {
                return Err(bad_subcommand(args));
            }
        }
        Ok(options)
    }

    /// Returns the group's last ID, and how many entries it has read.
    fn last_id_and_entries_read(
        &self,
        stream: &Collection<'_>,
        args: Args<'_>,
    ) -> Outcome<(StreamId, Option<u64>)> {
        let counters = stream.lag_counters();
        let last = match (args[4], args.id()) {
            // Only repeated options can produce more than 8 arguments.
            _ if args.len() > 8 => return Err(bad_subcommand(args)),
            (b"$", _) => counters.stream_header.last_id,
            (b"-", Id::XGROUP_SETID) => StreamId::ZERO,
            (b"+", Id::XGROUP_SETID) => StreamId::MAX,
            (id, _) => ids::parse(id, 0)?,
        };
        Ok((last, self.entries_read.map(|it| it.min(counters.entries_added()))))
    }
}
