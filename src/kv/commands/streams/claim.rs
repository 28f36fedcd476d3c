//! `XCLAIM` and `XAUTOCLAIM`, by which a consumer takes over pending entries. Both drop the IDs whose entries are gone.

use sunstar_rdb::StreamId;
use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{Collection, Delivery, PendingUpdate};

use super::consumer::{GroupConsumer, is_idle, redelivery_update};
use super::lookup::{self, truncate_for_error};
use super::options::take_value;
use super::{ids, replies};
use crate::calls::arguments::{CollectionEnd, arg_eq, parse_at_least};
use crate::calls::failure::{SYNTAX, owned_error, static_error};
use crate::calls::{Args, Keyspace, Outcome, Reply, number, work};

/// How many pending entries `XAUTOCLAIM` looks at for each that it may return.
const XAUTOCLAIM_SCAN_FACTOR: usize = 10;

/// The default `COUNT` of `XAUTOCLAIM`, and the highest that Redis takes.
const XAUTOCLAIM_DEFAULT_COUNT: usize = 100;
const XAUTOCLAIM_COUNT_MAX: usize = usize::MAX >> 5;

/// The options of `XCLAIM` and `XAUTOCLAIM`.
#[derive(Default)]
struct ClaimOptions {
    min_idle_ms: i64,
    /// The delivery time to record, or `None` for the current time.
    delivery_time_ms: Option<i64>,
    /// The delivery count to set on the claimed entries (`RETRYCOUNT`).
    delivery_count: Option<u64>,
    /// `FORCE`: adds entries to the pending list if they are not in it.
    is_forced: bool,
    /// `JUSTID`: replies with IDs only, and does not increment the delivery count.
    omits_fields: bool,
    /// `LASTID`: the group has read at least up to this ID.
    last_id: StreamId,
}

/// Handles `XCLAIM key group consumer idle id … option …`.
pub(super) fn xclaim(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let group = lookup::consumer_group(&space.collection_or_empty(args[1], Stream)?, args)?;
    let mut claim = ClaimOptions::from_args(args)?;
    let ids: Vec<_> = args[5..].iter().map_while(|id| ids::parse(id, 0).ok()).collect();
    claim.parse_claim_options(&args[5 + ids.len()..], space.unix_ms())?;
    GroupConsumer::with_consumer(space, [args[1], args[2], args[3]], group, |member, stream| {
        if claim.last_id > member.group.last_id {
            stream.mark_entries_skipped(member.group.last_id);
            member.group.last_id = claim.last_id;
        }
        claim.claim_entries(member, stream, &ids, reply)
    })?
}

/// Handles `XAUTOCLAIM key group consumer idle start [COUNT count] [JUSTID]`.
pub(super) fn xautoclaim(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (mut claim, first) =
        (ClaimOptions::from_args(args)?, ids::parse_bound(args[5], CollectionEnd::First)?);
    let count = claim.parse_autoclaim_options(&args[6..])?;
    let (stream, unix_ms) = (space.collection_or_empty(args[1], Stream)?, space.unix_ms());
    let group = lookup::consumer_group(&stream, args)?;
    let (mut idle, mut gone, mut next) = (Vec::new(), Vec::new(), StreamId::ZERO);
    let mut entries = stream.entry_finder();
    for (attempts, (id, delivery)) in group.pending_from_id(&stream, first).enumerate() {
        work::check_work_limits(idle.len() + gone.len())?;
        if attempts == count * XAUTOCLAIM_SCAN_FACTOR || idle.len() + gone.len() == count {
            next = id;
            break;
        } else if !entries.contains(id) {
            gone.push(id);
        } else if is_idle(delivery, claim.min_idle_ms, unix_ms) {
            idle.push(id);
        }
    }
    drop(stream);
    reply.array(3);
    replies::write_id(next, reply);
    GroupConsumer::with_consumer(space, [args[1], args[2], args[3]], group, |member, stream| {
        member.group.acknowledge(stream, &gone);
        claim.claim_entries(member, stream, &idle, reply)
    })??;
    write_ids(&gone, reply)
}

impl ClaimOptions {
    fn from_args(args: Args<'_>) -> Outcome<Self> {
        let min_idle_ms = number::to_i64(args[4]).ok_or_else(|| {
            let name = args.command.name.to_ascii_uppercase();
            owned_error(format!("ERR Invalid min-idle-time argument for {name}"))
        })?;
        Ok(Self { min_idle_ms, ..Self::default() })
    }

    /// Parses the options of `XCLAIM`.
    fn parse_claim_options(&mut self, mut rest: &[&[u8]], unix_ms: u64) -> Outcome {
        let integer = |option: &str, text| {
            number::to_i64(text).ok_or_else(|| {
                owned_error(format!("ERR Invalid {option} option argument for XCLAIM"))
            })
        };
        while let Some(word) = rest.split_off_first() {
            if arg_eq(word, "FORCE") {
                self.is_forced = true;
            } else if arg_eq(word, "JUSTID") {
                self.omits_fields = true;
            } else if let Some(idle) = take_value(word, "IDLE", &mut rest) {
                self.delivery_time_ms = unix_ms.cast_signed().checked_sub(integer("IDLE", idle)?);
            } else if let Some(time) = take_value(word, "TIME", &mut rest) {
                self.delivery_time_ms = Some(integer("TIME", time)?);
            } else if let Some(count) = take_value(word, "RETRYCOUNT", &mut rest) {
                self.delivery_count = integer("RETRYCOUNT", count)?.try_into().ok();
            } else if let Some(id) = take_value(word, "LASTID", &mut rest) {
                self.last_id = ids::parse(id, 0)?;
            } else {
                let option = truncate_for_error(word);
                return Err(owned_error(format!("ERR Unrecognized XCLAIM option '{option}'")));
            }
        }
        Ok(())
    }

    /// Parses the options of `XAUTOCLAIM`, and returns its count.
    fn parse_autoclaim_options(&mut self, mut rest: &[&[u8]]) -> Outcome<usize> {
        const BAD_COUNT: &str = "ERR COUNT must be > 0";
        let mut count = XAUTOCLAIM_DEFAULT_COUNT;
        while let Some(word) = rest.split_off_first() {
            if let Some(value) = take_value(word, "COUNT", &mut rest) {
                count = Some(parse_at_least(1, value, BAD_COUNT)?)
                    .filter(|&it| it <= XAUTOCLAIM_COUNT_MAX)
                    .ok_or(static_error(BAD_COUNT))?;
            } else if arg_eq(word, "JUSTID") {
                self.omits_fields = true;
            } else {
                return Err(SYNTAX);
            }
        }
        Ok(count)
    }

    /// Assigns the claimable entries among `ids` to the consumer, and writes them to the reply.
    fn claim_entries(
        &self,
        member: &mut GroupConsumer,
        stream: &mut Collection<'_>,
        ids: &[StreamId],
        reply: &mut Reply,
    ) -> Outcome {
        let (now, mut taken) = (member.first_delivery_record(), Vec::new());
        // A client's clock may be ahead, so a future or negative time is clamped instead of rejected.
        let time_ms =
            self.delivery_time_ms.map_or(now.time_ms, |it| it.cast_unsigned().min(now.time_ms));
        let new = Delivery { time_ms, count: (!self.omits_fields).into(), ..now };
        member.group.update_pending(stream, ids, &mut |stream, id, old| {
            let old = match old {
                _ if !stream.has_entry(id) => return PendingUpdate::Remove,
                Some(old) if is_idle(old, self.min_idle_ms, now.time_ms) => old,
                None if self.is_forced => now,
                _ => return PendingUpdate::Keep,
            };
            taken.push(id);
            self.delivery_count.map_or(redelivery_update(old, new), |count| {
                PendingUpdate::SetDelivery(Delivery { count, ..new })
            })
        });
        if !taken.is_empty() {
            member.mark_active();
        }
        if self.omits_fields {
            return write_ids(&taken, reply);
        }
        reply.array(taken.len());
        let mut entries = stream.entry_finder();
        taken.iter().try_for_each(|&id| replies::write_entry(id, entries.fields(id), reply))
    }
}

fn write_ids(ids: &[StreamId], reply: &mut Reply) -> Outcome {
    reply.array(ids.len());
    ids.iter().try_for_each(|&id| {
        replies::write_id(id, reply);
        reply.check_size()
    })
}
