//! `XACK` and `XNACK`, by which a consumer gives up its entries.

use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{ConsumerId, Delivery, Update};

use super::ids;
use super::lookup::{self, shown};
use super::options::{natural, value_of};
use crate::calls::arguments::{at_least, is};
use crate::calls::failure::{Failure, fixed, worded};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, work};

/// `XACK key group id …`.
pub(super) fn acknowledge(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let count = space.edit(args[1], Stream, |stream| {
        let Some(group) = stream.group(args[2]) else { return Ok::<_, Failure>(0) };
        let mut ids = ids::read_all(&args[3..])?;
        work::sort_by(&mut ids, Ord::cmp);
        Ok(group.acknowledge(stream, &ids))
    })??;
    reply.count(count);
    Ok(())
}

/// `XNACK key group mode IDS count id … [RETRYCOUNT count] [FORCE]`.
pub(super) fn release(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let mut group = lookup::group(&space.collection(args[1], Stream)?, args)?;
    let release = Release::read(&args.all[3..])?;
    let (ids, mut released) = (ids::read_all(release.ids)?, 0);
    space.edit(args[1], Stream, |stream| {
        group.update(stream, &ids, &mut |stream, id, old| {
            if old.is_none() && !(release.is_forced && stream.has_entry(id)) {
                return Update::Keep;
            }
            released += 1;
            let counted = old.map_or(0, |it| it.count.saturating_sub(release.is_silent.into()));
            let count = release.count.unwrap_or(counted);
            Update::Set(Delivery { owner: ConsumerId::NOBODY, time_ms: 0, count })
        });
        if released > 0 {
            stream.put_group(args[2], &group);
        }
    })?;
    // A waiter with `CLAIM` can have the released entries at once.
    space.note_created(args[1], Stream);
    reply.count(released);
    Ok(())
}

#[derive(Default)]
struct Release<'a> {
    ids: &'a [&'a [u8]],
    /// `SILENT`: the last delivery does not count.
    is_silent: bool,
    /// The new count of deliveries.
    count: Option<u64>,
    /// `FORCE`: entries that are not pending become so.
    is_forced: bool,
}

impl<'a> Release<'a> {
    fn read(words: &'a [&'a [u8]]) -> Result<Self, Failure> {
        let (mut release, mut rest) = (Self::default(), &words[1..]);
        match words[0] {
            mode if is(mode, "SILENT") => release.is_silent = true,
            mode if is(mode, "FAIL") => {}
            mode if is(mode, "FATAL") => release.count = Some(i64::MAX.cast_unsigned()),
            _ => return Err(fixed("ERR mode must be SILENT, FAIL, or FATAL")),
        }
        while let Some(word) = rest.split_off_first() {
            if let Some(count) = value_of(word, "IDS", &mut rest) {
                let count = at_least(1, count, "ERR numids must be a positive integer")?;
                release.ids = rest
                    .split_off(..count)
                    .ok_or(fixed("ERR number of IDs doesn't match numids"))?;
            } else if let Some(count) = value_of(word, "RETRYCOUNT", &mut rest) {
                release.count =
                    Some(natural(count, "ERR Invalid RETRYCOUNT value, must be >= 0")? as u64);
            } else if is(word, "FORCE") {
                release.is_forced = true;
            } else {
                return Err(worded(format!("ERR Unrecognized XNACK option '{}'", shown(word))));
            }
        }
        if release.ids.is_empty() {
            return Err(fixed("ERR syntax error, expected IDS keyword"));
        }
        Ok(release)
    }
}
