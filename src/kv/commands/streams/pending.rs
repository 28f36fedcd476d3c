//! The `XPENDING` command.

use sunstar_base::ReplayRules;
use sunstar_base::decimal::Decimal;
use sunstar_rdb::StreamId;
use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{Collection, ConsumerId, Delivery, StreamGroup};

use super::consumer::is_idle;
use super::{ids, lookup, replies};
use crate::calls::arguments::{CollectionEnd, abs_usize, arg_eq, parse_int};
use crate::calls::failure::SYNTAX;
use crate::calls::{Args, Keyspace, Outcome, Reply, work};

/// The optional arguments of `XPENDING`: `[IDLE ms] start end count [consumer]`.
struct PendingFilter<'a> {
    min_idle_ms: i64,
    first_id: StreamId,
    last_id: StreamId,
    entries_max: usize,
    consumer: Option<&'a [u8]>,
}

pub(super) fn xpending(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let filter = (args.len() > 3).then(|| PendingFilter::parse(&args.all[3..])).transpose()?;
    let stream = space.look_up_collection(args[1], Stream)?;
    let group = lookup::consumer_group(&stream, args)?;
    let Some(filter) = filter else { return write_summary(&stream, &group, space.rules(), reply) };
    let (unix_ms, mut rows, mut count) = (space.unix_ms(), space.new_nested_reply(Vec::new()), 0);
    let mut candidates =
        filter.candidates(&stream, group, unix_ms).take_while(|it| it.0 <= filter.last_id);
    while count < filter.entries_max
        && let Some((id, delivery)) = candidates.next()
    {
        work::check_work_limits(0)?;
        if is_idle(delivery, filter.min_idle_ms, unix_ms) {
            let Delivery { owner, time_ms, .. } = delivery;
            rows.array(4);
            replies::write_id(id, &mut rows);
            rows.bulk_within_size_limit(group.consumer_name(&stream, owner))?;
            let idle_ms = unix_ms.saturating_sub(time_ms).cast_signed();
            rows.integer(if owner == ConsumerId::UNOWNED { -1 } else { idle_ms });
            replies::write_number(delivery.count, &mut rows);
            count += 1;
        }
    }
    reply.array(count);
    reply.push_raw(&rows.bytes_from(0));
    reply.check_size()
}

fn write_summary(
    stream: &Collection<'_>,
    group: &StreamGroup,
    rules: ReplayRules,
    reply: &mut Reply,
) -> Outcome {
    reply.array(4);
    replies::write_number(group.pending_count(stream), reply);
    let first = group.pending_from_id(stream, StreamId::ZERO).next();
    let Some(((first, _), last)) = first.zip(group.last_pending(stream)) else {
        reply.null();
        reply.null();
        reply.null_array();
        return Ok(());
    };
    replies::write_id(first, reply);
    replies::write_id(last, reply);
    let mut owners = Vec::new();
    if rules.searches_pending_entries() {
        let counts = group.pending_per_consumer(stream);
        owners.extend(counts.map(|(id, count)| (group.consumer_name(stream, id), count)));
        work::sort_by(&mut owners, Ord::cmp);
    } else {
        let all =
            group.consumers(stream).map(|(name, it)| (name, group.pending_count_of(stream, it.id)));
        owners.extend(all.filter(|it| it.1 > 0));
    }
    reply.array(owners.len());
    owners.into_iter().try_for_each(|(name, count)| {
        reply.array(2);
        reply.bulk(name);
        reply.bulk_within_size_limit(Decimal::new(count.cast_signed()).as_slice())
    })
}

impl<'a> PendingFilter<'a> {
    fn parse(words: &[&'a [u8]]) -> Outcome<Self> {
        let (min_idle_ms, rest) = match words {
            _ if !(3..=6).contains(&words.len()) => return Err(SYNTAX),
            [word, idle, rest @ ..] if arg_eq(word, "IDLE") => (parse_int(idle)?, rest),
            _ => (0, words),
        };
        let [first_id, last_id, entries_max, rest @ ..] = rest else { return Err(SYNTAX) };
        let entries_max = abs_usize(parse_int(entries_max)?.max(0));
        let first_id = ids::parse_bound(first_id, CollectionEnd::First)?;
        let last_id = ids::parse_bound(last_id, CollectionEnd::Last)?;
        Ok(Self { min_idle_ms, first_id, last_id, entries_max, consumer: rest.first().copied() })
    }

    /// Iterates over the pending entries of the group or consumer from the first ID on. May skip entries that are not idle.
    fn candidates<'s>(
        &self,
        stream: &'s Collection<'s>,
        group: StreamGroup,
        unix_ms: u64,
    ) -> Box<dyn Iterator<Item = (StreamId, Delivery)> + 's> {
        let owner = match self.consumer.map(|name| group.consumer(stream, name)) {
            Some(None) => return Box::new(std::iter::empty()),
            consumer => consumer.flatten().map(|it| it.id),
        };
        let time_ms = (self.min_idle_ms > 0)
            .then(|| unix_ms.saturating_sub(self.min_idle_ms.cast_unsigned()));
        group.filter_pending(stream, owner, self.first_id, time_ms)
    }
}
