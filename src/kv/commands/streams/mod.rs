//! The commands that change a stream. There are no consumer groups.

mod ids;
mod reading;

use std::ops::Range;

use sunstar_base::call::call_of;
use sunstar_commands::{Id, StreamCommand};
use sunstar_rdb::StreamId;
use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{Collection, Header};

use self::ids::NewId;
use crate::calls::arguments::{integer, is};
use crate::calls::failure::{Failure, SYNTAX, fixed, worded, wrong_arity};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Handler, Outcome, work};

pub(super) const fn handler(id: StreamCommand) -> Handler {
    match id {
        StreamCommand::XADD => add,
        StreamCommand::XDEL => delete,
        StreamCommand::XLEN => reading::length,
        StreamCommand::XRANGE | StreamCommand::XREVRANGE => reading::range,
        StreamCommand::XREAD => reading::read,
        StreamCommand::XSETID => set_id,
        StreamCommand::XTRIM => trim,
    }
}

/// Trimming with `~` removes entries in blocks of this size, like Redis with its default settings.
const BLOCK: usize = 100;
const DEFAULT_LIMIT: usize = 100 * BLOCK;

/// `XADD`.
fn add(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (options, fields) = Options::read(args)?;
    let id = options.id.filter(|_| !fields.is_empty() && fields.len() % 2 == 0);
    let (id, fields) = (id.ok_or_else(|| wrong_arity(args[0]))?, call_of(fields));
    if id == NewId::Exactly(StreamId::ZERO) {
        return Err(fixed("ERR The ID specified in XADD must be greater than 0-0"));
    }
    space.check_length(fields.len())?;
    let date = space.now_ms().saturating_add_signed(space.date_ahead());
    let added = space.edit(args[1], Stream, |stream| {
        if stream.is_empty() && options.needs_stream {
            return Ok::<_, Failure>(None);
        }
        let header = stream.header();
        let last = id.after(header.last, date)?;
        work::check_cut(stream, options.excess(stream).len())?;
        stream.set_header(Header { last, ..header });
        stream.put(&last.to_bytes(), &fields);
        stream.remove_range(options.excess(stream));
        Ok(Some(last.to_string()))
    })??;
    space.note_created(args[1], Stream);
    reply.maybe_bulk(added.as_ref().map(String::as_bytes));
    Ok(())
}

/// `XTRIM`.
fn trim(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (options, _) = Options::read(args)?;
    space.edit(args[1], Stream, |stream| {
        let excess = options.excess(stream);
        work::check_cut(stream, excess.len())?;
        reply.count(excess.len());
        stream.remove_range(excess);
        Ok(())
    })?
}

/// `XDEL`.
fn delete(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    space.edit(args[1], Stream, |stream| {
        let given = if stream.is_empty() { &[] } else { &args[2..] };
        let mut ids = given.iter().map(|id| ids::read(id, 0)).collect::<Result<Vec<_>, _>>()?;
        ids.retain(|&id| id != StreamId::ZERO && stream.remove(&id.to_bytes()));
        if let Some(&highest) = ids.iter().max() {
            let header = stream.header();
            stream.set_header(Header { deleted: header.deleted.max(highest), ..header });
        }
        reply.count(ids.len());
        Ok(())
    })?
}

/// `XSETID`. `ENTRIESADDED` is checked and has no effect, since only consumer groups use that count.
fn set_id(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (last, mut added, mut deleted) = (ids::read(args[2], 0)?, usize::MAX, None);
    let too_small = |what, limit| {
        Err(worded(format!("ERR The {what} specified in XSETID is smaller than {limit}")))
    };
    for option in args[3..].chunks(2) {
        match *option {
            [word, count] if is(word, "ENTRIESADDED") => {
                added = natural(count, "ERR entries_added must be positive")?;
            }
            [word, id] if is(word, "MAXDELETEDID") => match ids::read(id, 0)? {
                id if id > last => return too_small("ID", "the provided max_deleted_entry_id"),
                id => deleted = (id != StreamId::ZERO).then_some(id),
            },
            _ => return Err(SYNTAX),
        }
    }
    space.edit(args[1], Stream, |stream| {
        let header = stream.header();
        if stream.is_empty() {
            Err(fixed("ERR no such key"))
        } else if last < header.deleted {
            too_small("ID", "current max_deleted_entry_id")
        } else if stream.rank_above(last) < stream.len() {
            too_small("ID", "the target stream top item")
        } else if added < stream.entries().len() {
            too_small("entries_added", "the target stream length")
        } else {
            stream.set_header(Header { last, deleted: deleted.unwrap_or(header.deleted) });
            reply.ok();
            Ok(())
        }
    })?
}

/// The options of `XADD` and `XTRIM`.
#[derive(Default)]
struct Options {
    keep: Option<Keep>,
    is_approximate: bool,
    limit: Option<usize>,
    needs_stream: bool,
    id: Option<NewId>,
}

#[derive(Clone, Copy)]
enum Keep {
    Newest(usize),
    From(StreamId),
}

impl Options {
    /// Also returns what follows the ID.
    fn read(args: Args<'_>) -> Result<(Self, &[&[u8]]), Failure> {
        let (mut options, mut rest, adds) =
            (Self::default(), &args.all[2..], args.id() == Id::XADD);
        while options.id.is_none()
            && let Some(word) = rest.split_off_first()
        {
            if (is(word, "MAXLEN") || is(word, "MINID")) && !rest.is_empty() {
                options.read_threshold(word, &mut rest)?;
            } else if is(word, "LIMIT")
                && let Some(limit) = rest.split_off_first()
            {
                options.limit = Some(natural(limit, "ERR The LIMIT argument must be >= 0.")?);
            } else if !adds {
                return Err(SYNTAX);
            } else if is(word, "NOMKSTREAM") {
                options.needs_stream = true;
            } else {
                options.id = Some(NewId::read(word)?);
            }
        }
        Err(syntax(match (options.keep, options.limit) {
            (None, Some(1..)) => "LIMIT cannot be used without specifying a trimming strategy",
            (None, _) if !adds => "XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !options.is_approximate => {
                "LIMIT cannot be used without the special ~ option"
            }
            _ => return Ok((options, rest)),
        }))
    }

    fn read_threshold(&mut self, word: &[u8], rest: &mut &[&[u8]]) -> Outcome {
        if self.keep.is_some() {
            return Err(syntax("MAXLEN and MINID options at the same time are not compatible"));
        }
        if let [sign @ (b"~" | b"="), _, ..] = **rest {
            (self.is_approximate, *rest) = (sign == b"~", &rest[1..]);
        }
        let threshold = rest.split_off_first().ok_or(SYNTAX)?;
        self.keep = Some(if is(word, "MAXLEN") {
            Keep::Newest(natural(threshold, "ERR The MAXLEN argument must be >= 0.")?)
        } else {
            Keep::From(ids::read(threshold, 0)?)
        });
        Ok(())
    }

    /// The ranks to remove.
    fn excess(&self, stream: &Collection<'_>) -> Range<usize> {
        let Some(keep) = self.keep else { return 0..0 };
        let all = stream.entries();
        let mut count = match keep {
            Keep::Newest(kept) => all.len().saturating_sub(kept),
            Keep::From(id) => stream.rank_from(id) - all.start,
        };
        if self.is_approximate {
            if let limit @ 1.. = self.limit.unwrap_or(DEFAULT_LIMIT) {
                count = count.min(limit);
            }
            if count < all.len() {
                count -= count % BLOCK;
            }
        }
        all.start..all.start + count
    }
}

fn natural(text: &[u8], if_negative: &'static str) -> Result<usize, Failure> {
    usize::try_from(integer(text)?).map_err(|_| fixed(if_negative))
}

fn syntax(reason: &str) -> Failure {
    worded(format!("ERR syntax error, {reason}"))
}
