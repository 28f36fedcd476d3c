//! `XADD` and `XSETID`, which move a stream's last ID.

use sunstar_rdb::StreamId;
use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{EntryFields, Header};

use super::ids::{self, NewId};
use super::lookup::NO_KEY;
use super::options::{Options, natural};
use super::trimming;
use crate::calls::arguments::is;
use crate::calls::failure::{Failure, SYNTAX, fixed, worded, wrong_arity};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome};

/// `XADD`.
pub(super) fn add(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (options, fields) = Options::read(args, space.rules())?;
    let id = options.id.filter(|_| !fields.is_empty() && fields.len() % 2 == 0);
    let id = id.ok_or_else(|| wrong_arity(args[0]))?;
    if id == NewId::Exactly(StreamId::ZERO) {
        return Err(fixed("ERR The ID specified in XADD must be greater than 0-0"));
    }
    space.check_length(EntryFields::plain_size_of(fields.iter().copied()))?;
    let (date, rules) = (space.date(), space.rules());
    let trims_like_redis = rules.trims_like_redis();
    let added = space.edit(args[1], Stream, |stream| {
        if stream.is_empty() && options.needs_stream {
            return Ok::<_, Failure>(None);
        }
        let header = stream.header();
        let last = id.after(header.last, date)?;
        if !trims_like_redis {
            // Version 3 cannot undo the entry.
            trimming::checked_first_excess(stream, &options)?;
        }
        stream.set_header(Header { last, ..header });
        stream.add_entry(last, fields, rules);
        if trims_like_redis {
            trimming::apply(stream, &options, rules)?;
        } else {
            stream.remove_range(trimming::first_excess(stream, &options));
        }
        Ok(Some(last))
    })??;
    space.note_created(args[1], Stream);
    let mut text = [0; StreamId::TEXT_MAX];
    reply.maybe_bulk(added.map(|id| id.write_text(&mut text)));
    Ok(())
}

/// `XSETID`.
pub(super) fn set_id(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (last, mut added, mut deleted) = (ids::read(args[2], 0)?, None, None);
    let too_small = |what, limit| {
        Err(worded(format!("ERR The {what} specified in XSETID is smaller than {limit}")))
    };
    for option in args[3..].chunks(2) {
        match *option {
            [word, count] if is(word, "ENTRIESADDED") => {
                added = Some(natural(count, "ERR entries_added must be positive")?);
            }
            [word, id] if is(word, "MAXDELETEDID") => match ids::read(id, 0)? {
                id if id > last => return too_small("ID", "the provided max_deleted_entry_id"),
                id => deleted = (id != StreamId::ZERO).then_some(id),
            },
            _ => return Err(SYNTAX),
        }
    }
    let counts = space.rules().counts_removed_entries();
    space.edit(args[1], Stream, |stream| {
        let header = stream.header();
        if stream.is_empty() {
            return Err(NO_KEY);
        } else if last < header.deleted {
            return too_small("ID", "current max_deleted_entry_id");
        } else if !stream.entries_above(last).is_empty() {
            return too_small("ID", "the target stream top item");
        }
        let length = stream.entries().len();
        let removed = match added {
            Some(added) if added < length => {
                return too_small("entries_added", "the target stream length");
            }
            Some(added) if counts => (added - length) as u64,
            _ => header.removed,
        };
        stream.set_header(Header { last, deleted: deleted.unwrap_or(header.deleted), removed });
        if last < header.last {
            // A group may be beyond the entries that come now.
            stream.note_skipped(last);
        }
        reply.ok();
        Ok(())
    })?
}
