//! `XADD` and `XSETID`, which move a stream's last ID.

use sunstar_rdb::StreamId;
use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{EntryFields, StreamHeader};

use super::ids::{self, NewId};
use super::lookup::NO_KEY_ERROR;
use super::options::{AddTrimOptions, parse_usize};
use super::trim;
use crate::calls::arguments::arg_eq;
use crate::calls::failure::{Failure, SYNTAX, owned_error, static_error, wrong_arity};
use crate::calls::{Args, Keyspace, Outcome, Reply};

pub(super) fn xadd(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (options, fields) = AddTrimOptions::parse(args, space.rules())?;
    let id = options.id.filter(|_| !fields.is_empty() && fields.len() % 2 == 0);
    let id = id.ok_or_else(|| wrong_arity(args[0]))?;
    if id == NewId::Exactly(StreamId::ZERO) {
        return Err(static_error("ERR The ID specified in XADD must be greater than 0-0"));
    }
    space.check_value_length(EntryFields::unpacked_size_of(fields.iter().copied()))?;
    let (unix_ms, rules) = (space.unix_ms(), space.rules());
    let trims_like_redis = rules.trims_like_redis();
    let added = space.modify_collection(args[1], Stream, |stream| {
        if stream.is_empty() && options.no_mkstream {
            return Ok::<_, Failure>(None);
        }
        let header = stream.stream_header();
        let last_id = id.resolve(header.last_id, unix_ms)?;
        if !trims_like_redis {
            // Check that trimming fits the CPU limit before adding the entry, as cluster version 3 cannot undo that.
            trim::checked_legacy_trim_range(stream, &options)?;
        }
        stream.set_stream_header(StreamHeader { last_id, ..header });
        stream.add_entry(last_id, fields, rules);
        if trims_like_redis {
            trim::trim_stream(stream, &options, rules)?;
        } else {
            stream.remove_range(trim::legacy_trim_range(stream, &options));
        }
        Ok(Some(last_id))
    })??;
    space.signal_key_ready(args[1], Stream);
    let mut text = [0; StreamId::TEXT_MAX];
    reply.maybe_bulk(added.map(|id| id.write_text(&mut text)));
    Ok(())
}

pub(super) fn xsetid(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (last_id, mut added, mut deleted) = (ids::parse(args[2], 0)?, None, None);
    let too_small = |what, limit| {
        Err(owned_error(format!("ERR The {what} specified in XSETID is smaller than {limit}")))
    };
    for option in args[3..].chunks(2) {
        match *option {
            [word, count] if arg_eq(word, "ENTRIESADDED") => {
                added = Some(parse_usize(count, "ERR entries_added must be positive")?);
            }
            [word, id] if arg_eq(word, "MAXDELETEDID") => match ids::parse(id, 0)? {
                id if id > last_id => return too_small("ID", "the provided max_deleted_entry_id"),
                id => deleted = (id != StreamId::ZERO).then_some(id),
            },
            _ => return Err(SYNTAX),
        }
    }
    let counts = space.rules().counts_removed_entries();
    space.modify_collection(args[1], Stream, |stream| {
        let header = stream.stream_header();
        if stream.is_empty() {
            return Err(NO_KEY_ERROR);
        } else if last_id < header.max_deleted_id {
            return too_small("ID", "current max_deleted_entry_id");
        } else if !stream.entry_ranks_after_id(last_id).is_empty() {
            return too_small("ID", "the target stream top item");
        }
        let length = stream.entry_ranks().len();
        let removed_count = match added {
            Some(added) if added < length => {
                return too_small("entries_added", "the target stream length");
            }
            Some(added) if counts => (added - length) as u64,
            _ => header.removed_count,
        };
        let max_deleted_id = deleted.unwrap_or(header.max_deleted_id);
        stream.set_stream_header(StreamHeader { last_id, max_deleted_id, removed_count });
        if last_id < header.last_id {
            // The last ID was lowered, so a consumer group may already be past the IDs of future entries.
            stream.mark_entries_skipped(last_id);
        }
        reply.ok();
        Ok(())
    })?
}
