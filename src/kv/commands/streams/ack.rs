//! `XACK` and `XNACK`, which acknowledge or release a consumer's pending entries.

use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{ConsumerId, Delivery, PendingUpdate};

use super::ids;
use super::lookup::{self, truncate_for_error};
use super::options::{parse_usize, take_value};
use crate::calls::arguments::{arg_eq, parse_at_least};
use crate::calls::failure::{Failure, owned_error, static_error};
use crate::calls::{Args, Keyspace, Outcome, Reply, work};

pub(super) fn xack(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let count = space.modify_collection(args[1], Stream, |stream| {
        let Some(group) = stream.group(args[2]) else { return Ok::<_, Failure>(0) };
        let mut ids = ids::parse_all(&args[3..])?;
        work::sort_by(&mut ids, Ord::cmp);
        Ok(group.acknowledge(stream, &ids))
    })??;
    reply.integer_usize(count);
    Ok(())
}

/// Handles `XNACK key group mode IDS count id … [RETRYCOUNT count] [FORCE]`.
pub(super) fn xnack(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let mut group = lookup::consumer_group(&space.collection_or_empty(args[1], Stream)?, args)?;
    let release = NackOptions::parse(&args.all[3..])?;
    let (ids, mut released) = (ids::parse_all(release.ids)?, 0);
    space.modify_collection(args[1], Stream, |stream| {
        group.update_pending(stream, &ids, &mut |stream, id, old| {
            if old.is_none() && !(release.is_forced && stream.has_entry(id)) {
                return PendingUpdate::Keep;
            }
            released += 1;
            let counted = old.map_or(0, |it| it.count.saturating_sub(release.is_silent.into()));
            let count = release.delivery_count.unwrap_or(counted);
            PendingUpdate::SetDelivery(Delivery { owner: ConsumerId::UNOWNED, time_ms: 0, count })
        });
        if released > 0 {
            stream.put_group(args[2], &group);
        }
    })?;
    // A reader blocked with the `CLAIM` option can take the released entries immediately.
    space.signal_key_ready(args[1], Stream);
    reply.integer_usize(released);
    Ok(())
}

#[derive(Default)]
struct NackOptions<'a> {
    ids: &'a [&'a [u8]],
    /// `SILENT`: the last delivery is not included in the entry's delivery count.
    is_silent: bool,
    /// The delivery count to set on the released entries.
    delivery_count: Option<u64>,
    /// `FORCE`: adds entries to the pending list if they are not in it.
    is_forced: bool,
}

impl<'a> NackOptions<'a> {
    fn parse(words: &'a [&'a [u8]]) -> Outcome<Self> {
        let (mut release, mut rest) = (Self::default(), &words[1..]);
        match words[0] {
            mode if arg_eq(mode, "SILENT") => release.is_silent = true,
            mode if arg_eq(mode, "FAIL") => {}
            mode if arg_eq(mode, "FATAL") => {
                release.delivery_count = Some(i64::MAX.cast_unsigned());
            }
            _ => return Err(static_error("ERR mode must be SILENT, FAIL, or FATAL")),
        }
        while let Some(word) = rest.split_off_first() {
            if let Some(count) = take_value(word, "IDS", &mut rest) {
                let count = parse_at_least(1, count, "ERR numids must be a positive integer")?;
                let mismatch = static_error("ERR number of IDs doesn't match numids");
                release.ids = rest.split_off(..count).ok_or(mismatch)?;
            } else if let Some(count) = take_value(word, "RETRYCOUNT", &mut rest) {
                release.delivery_count =
                    Some(parse_usize(count, "ERR Invalid RETRYCOUNT value, must be >= 0")? as u64);
            } else if arg_eq(word, "FORCE") {
                release.is_forced = true;
            } else {
                let option = truncate_for_error(word);
                return Err(owned_error(format!("ERR Unrecognized XNACK option '{option}'")));
            }
        }
        if release.ids.is_empty() {
            return Err(static_error("ERR syntax error, expected IDS keyword"));
        }
        Ok(release)
    }
}
