//! `XCLAIM` and `XAUTOCLAIM`, by which a consumer takes over pending entries. Both drop the IDs whose entries are gone.

use sunstar_rdb::StreamId;
use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{Collection, Delivery, Update};

use super::lookup::{self, shown};
use super::member::{Member, is_idle, redelivered};
use super::options::value_of;
use super::{ids, replies};
use crate::calls::arguments::{End, at_least, is};
use crate::calls::failure::{Failure, SYNTAX, fixed, worded};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, number, work};

/// How many pending entries `XAUTOCLAIM` looks at for each that it may return.
const ATTEMPTS: usize = 10;

/// The default `COUNT` of `XAUTOCLAIM`, and the highest that Redis takes.
const DEFAULT_COUNT: usize = 100;
const COUNT_MAX: usize = usize::MAX >> 5;

/// How entries are taken over.
#[derive(Default)]
struct Claim {
    /// Only entries that have been idle for this long are taken.
    idle_ms: i64,
    /// The date of the delivery, unless it is the present one.
    time_ms: Option<i64>,
    /// The new count of deliveries.
    count: Option<u64>,
    /// `FORCE`: entries that are not pending become so.
    is_forced: bool,
    /// `JUSTID`, which counts as no delivery.
    omits_fields: bool,
    /// `LASTID`: the group has read at least up to this ID.
    last: StreamId,
}

/// `XCLAIM key group consumer idle id … option …`.
pub(super) fn claim(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let group = lookup::group(&space.collection(args[1], Stream)?, args)?;
    let mut claim = Claim::of(args)?;
    let ids: Vec<_> = args[5..].iter().map_while(|id| ids::read(id, 0).ok()).collect();
    claim.read_options(&args[5 + ids.len()..], space.date())?;
    Member::act(space, [args[1], args[2], args[3]], group, |member, stream| {
        if claim.last > member.group.last {
            stream.note_skipped(member.group.last);
            member.group.last = claim.last;
        }
        claim.take(member, stream, &ids, reply)
    })?
}

/// `XAUTOCLAIM key group consumer idle start [COUNT count] [JUSTID]`.
pub(super) fn claim_idle(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (mut claim, first) = (Claim::of(args)?, ids::bound(args[5], End::First)?);
    let count = claim.read_count(&args[6..])?;
    let (stream, date) = (space.collection(args[1], Stream)?, space.date());
    let group = lookup::group(&stream, args)?;
    let (mut idle, mut gone, mut next) = (Vec::new(), Vec::new(), StreamId::ZERO);
    let mut entries = stream.finder();
    for (attempts, (id, delivery)) in group.pending_from(&stream, first).enumerate() {
        work::check(idle.len() + gone.len())?;
        if attempts == count * ATTEMPTS || idle.len() + gone.len() == count {
            next = id;
            break;
        } else if !entries.has(id) {
            gone.push(id);
        } else if is_idle(delivery, claim.idle_ms, date) {
            idle.push(id);
        }
    }
    drop(stream);
    reply.array(3);
    replies::id(next, reply);
    Member::act(space, [args[1], args[2], args[3]], group, |member, stream| {
        member.group.acknowledge(stream, &gone);
        claim.take(member, stream, &idle, reply)
    })??;
    write_ids(&gone, reply)
}

impl Claim {
    fn of(args: Args<'_>) -> Result<Self, Failure> {
        let idle_ms = number::integer(args[4]).ok_or_else(|| {
            let name = args.command.name.to_ascii_uppercase();
            worded(format!("ERR Invalid min-idle-time argument for {name}"))
        })?;
        Ok(Self { idle_ms, ..Self::default() })
    }

    /// Parses the options of `XCLAIM`.
    fn read_options(&mut self, mut rest: &[&[u8]], date_ms: u64) -> Outcome {
        let integer = |option: &str, text| {
            number::integer(text)
                .ok_or_else(|| worded(format!("ERR Invalid {option} option argument for XCLAIM")))
        };
        while let Some(word) = rest.split_off_first() {
            if is(word, "FORCE") {
                self.is_forced = true;
            } else if is(word, "JUSTID") {
                self.omits_fields = true;
            } else if let Some(idle) = value_of(word, "IDLE", &mut rest) {
                self.time_ms = date_ms.cast_signed().checked_sub(integer("IDLE", idle)?);
            } else if let Some(time) = value_of(word, "TIME", &mut rest) {
                self.time_ms = Some(integer("TIME", time)?);
            } else if let Some(count) = value_of(word, "RETRYCOUNT", &mut rest) {
                self.count = integer("RETRYCOUNT", count)?.try_into().ok();
            } else if let Some(id) = value_of(word, "LASTID", &mut rest) {
                self.last = ids::read(id, 0)?;
            } else {
                return Err(worded(format!("ERR Unrecognized XCLAIM option '{}'", shown(word))));
            }
        }
        Ok(())
    }

    /// Parses the options of `XAUTOCLAIM`, and returns its count.
    fn read_count(&mut self, mut rest: &[&[u8]]) -> Result<usize, Failure> {
        const BAD_COUNT: &str = "ERR COUNT must be > 0";
        let mut count = DEFAULT_COUNT;
        while let Some(word) = rest.split_off_first() {
            if let Some(given) = value_of(word, "COUNT", &mut rest) {
                count = Some(at_least(1, given, BAD_COUNT)?)
                    .filter(|&it| it <= COUNT_MAX)
                    .ok_or(fixed(BAD_COUNT))?;
            } else if is(word, "JUSTID") {
                self.omits_fields = true;
            } else {
                return Err(SYNTAX);
            }
        }
        Ok(count)
    }

    /// Gives the member those of the IDs that it can have, and lists them.
    fn take(
        &self,
        member: &mut Member,
        stream: &mut Collection<'_>,
        ids: &[StreamId],
        reply: &mut Reply,
    ) -> Outcome {
        let (now, mut taken) = (member.delivery(), Vec::new());
        // A client's clock may be ahead, so a date that cannot be is no error.
        let time_ms = self.time_ms.map_or(now.time_ms, |it| it.cast_unsigned().min(now.time_ms));
        let new = Delivery { time_ms, count: (!self.omits_fields).into(), ..now };
        member.group.update(stream, ids, &mut |stream, id, old| {
            let old = match old {
                _ if !stream.has_entry(id) => return Update::Remove,
                Some(old) if is_idle(old, self.idle_ms, now.time_ms) => old,
                None if self.is_forced => now,
                _ => return Update::Keep,
            };
            taken.push(id);
            self.count.map_or(redelivered(old, new), |count| Update::Set(Delivery { count, ..new }))
        });
        if !taken.is_empty() {
            member.note_active();
        }
        if self.omits_fields {
            return write_ids(&taken, reply);
        }
        reply.array(taken.len());
        let mut entries = stream.finder();
        taken.iter().try_for_each(|&id| replies::entry_of(&mut entries, id, reply))
    }
}

fn write_ids(ids: &[StreamId], reply: &mut Reply) -> Outcome {
    reply.array(ids.len());
    ids.iter().try_for_each(|&id| {
        replies::id(id, reply);
        reply.check()
    })
}
