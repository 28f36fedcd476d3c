//! The `XREADGROUP` command.
//!
//! The whole reply is built before any entry is marked as delivered, so a reply that is too long changes nothing.
//! Rollback is no option, because a blocked read runs as part of the other client's command that wakes it.

use std::collections::BTreeSet;

use sunstar_base::signal::Signal;
use sunstar_rdb::StreamId;
use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{Collection, EntryFields, PendingUpdate, StreamGroup};

use super::consumer::{GroupConsumer, redelivery_update};
use super::lookup::{check_name_length, no_group_error};
use super::query::ReadQuery;
use super::{ids, replies};
use crate::calls::failure::{Failure, owned_error, static_error};
use crate::calls::wait::{WaitAttempt, WaitCondition};
use crate::calls::{Args, Keyspace, Outcome, Reply, work};

const NO_GROUP_ERROR_SUFFIX: &str = " in XREADGROUP with GROUP option";

struct GroupReader<'a> {
    query: ReadQuery<'a>,
    group: &'a [u8],
    consumer: &'a [u8],
    unix_ms: u64,
    /// The reply size that all streams share if there is no `COUNT`. The query may impose a smaller limit.
    reply_budget: usize,
}

/// The entries that one `XREADGROUP` reads from one stream.
struct StreamRead<'a> {
    key: &'a [u8],
    group: StreamGroup,
    /// The ID after which the consumer's own pending entries are read; `None` for `>`.
    after_id: Option<StreamId>,
    /// The IDs of pending entries that are delivered again, and of new entries.
    redelivered_ids: Vec<StreamId>,
    new: Vec<StreamId>,
    /// The encoded entries selected so far, and their count. A read of pending entries includes deleted ones.
    encoded_entries: Reply,
    entry_count: usize,
    /// The milliseconds until the next pending entry has been idle long enough to be claimed.
    claimable_in_ms: Option<u64>,
}

pub(super) fn xreadgroup(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let reader = GroupReader::from_args(space, args)?;
    let sources = reader.query.keys.iter().zip(reader.query.ids);
    let shares = sources.map(|(key, id)| reader.new_stream_read(space, key, id));
    let mut shares = shares.collect::<Result<Vec<_>, _>>()?;
    let (mut found, mut streams) = (space.new_nested_reply(Vec::new()), 0);
    let (mut unmarked, mut keys) = (0, BTreeSet::new());
    for at in 0..shares.len() {
        if shares.len() > 1 && !keys.insert(shares[at].key) {
            if space.rules().bounds_repeated_arguments() {
                work::check_work_limits(0)?;
            }
            // If a stream is listed twice, the second read must see the effects of the first.
            shares[unmarked..at].iter().try_for_each(|it| reader.record_delivery(space, it))?;
            (unmarked, shares[at].group) = (at, reader.find_group(space, shares[at].key)?);
        }
        streams += usize::from(reader.select_entries(space, &mut shares[at], &mut found)?);
    }
    if streams == 0 {
        reply.null_array();
    } else {
        reply.map_or_pairs(streams);
        reply.push_raw(&found.bytes_from(0));
        reply.check_size()?;
    }
    // Every new entry makes all blocked readers retry, so a retry that finds nothing does not update its consumer.
    if streams > 0 || !matches!(space.wait_attempt, WaitAttempt::Retry | WaitAttempt::TimedOut) {
        shares[unmarked..].iter().try_for_each(|share| reader.record_delivery(space, share))?;
    }
    match (streams, reader.query.deadline, space.wait_attempt) {
        (0, Some(deadline), WaitAttempt::First | WaitAttempt::Retry) => {
            space.unblocks_in_ms = shares.iter().filter_map(|share| share.claimable_in_ms).min();
            let wait =
                WaitCondition::new(space.scope.database, Stream, reader.query.keys, deadline);
            Err(Failure::WouldBlock(Box::new(wait)))
        }
        _ => Ok(()),
    }
}

/// Validates an `XREADGROUP` before its streams are read one by one. `run_in_slot` runs a command in its key's slot.
pub(crate) fn validate_group_read(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    run_in_slot: fn(&mut Keyspace<'_>, &[&[u8]]) -> Outcome,
) -> Outcome {
    let reader = GroupReader::from_args(space, args)?;
    for (key, id) in reader.query.keys.iter().zip(reader.query.ids) {
        match run_in_slot(space, &[b"XPENDING", key, reader.group, b"-", b"+", b"0"]) {
            Err(it) if Signal::read(it.message().as_bytes()) == Some(Signal::NoConsumerGroup) => {
                return Err(no_group_error([key, reader.group], NO_GROUP_ERROR_SUFFIX));
            }
            outcome => outcome?,
        }
        parse_history_start(id)?;
    }
    Ok(())
}

impl<'a> GroupReader<'a> {
    fn from_args(space: &Keyspace<'_>, args: Args<'a>) -> Outcome<Self> {
        let query = ReadQuery::parse(space, args)?;
        let no_group = static_error("ERR Missing GROUP option for XREADGROUP");
        let [group, consumer] = query.group_and_consumer.ok_or(no_group)?;
        check_name_length(consumer)?;
        let (unix_ms, reply_budget) = (space.unix_ms(), space.affordable_reply_bytes());
        Ok(Self { query, group, consumer, unix_ms, reply_budget })
    }

    fn new_stream_read(
        &self,
        space: &Keyspace<'_>,
        key: &'a [u8],
        id: &[u8],
    ) -> Outcome<StreamRead<'a>> {
        Ok(StreamRead {
            key,
            group: self.find_group(space, key)?,
            after_id: parse_history_start(id)?,
            redelivered_ids: Vec::new(),
            new: Vec::new(),
            encoded_entries: Reply::default(),
            entry_count: 0,
            claimable_in_ms: None,
        })
    }

    fn find_group(&self, space: &Keyspace<'_>, key: &[u8]) -> Outcome<StreamGroup> {
        let group = space.look_up_collection(key, Stream)?.group(self.group);
        group.ok_or_else(|| no_group_error([key, self.group], NO_GROUP_ERROR_SUFFIX))
    }

    /// Selects the entries to read from one stream. Returns whether it appended the key and its entries to `found`.
    fn select_entries(
        &self,
        space: &mut Keyspace<'_>,
        share: &mut StreamRead<'_>,
        found: &mut Reply,
    ) -> Outcome<bool> {
        if self.query.claim_idle_ms.is_some() && !share.group.can_list_by_age() {
            space.modify_collection(share.key, Stream, |stream| {
                share.group.build_time_table(stream);
                stream.put_group(self.group, &share.group);
            })?;
        }
        let stream = space.collection_or_empty(share.key, Stream)?;
        share.encoded_entries = space.new_nested_reply(Vec::new());
        if let Some(after) = share.after_id {
            self.select_history(&stream, after, share)?;
        } else {
            self.select_idle(&stream, share)?;
            self.select_new(&stream, share)?;
        }
        let is_shown = share.entry_count > 0 || share.after_id.is_some();
        if is_shown {
            found.bulk(share.key);
            found.array(share.entry_count);
            found.push_raw(&std::mem::take(&mut share.encoded_entries).bytes_from(0));
        }
        found.check_size().map(|()| is_shown)
    }

    fn select_history(
        &self,
        stream: &Collection<'_>,
        after: StreamId,
        share: &mut StreamRead<'_>,
    ) -> Outcome {
        let Some(consumer) = share.group.consumer(stream, self.consumer) else { return Ok(()) };
        let Some(first) = after.next() else { return Ok(()) };
        let mut entries = stream.entry_finder();
        let mut owned = share.group.pending_ids_of(stream, consumer.id, first);
        while self.has_reply_capacity(share)
            && let Some(id) = owned.next()
        {
            let fields = entries.fields(id);
            share.write_entry(id, fields, None)?;
            share.redelivered_ids.extend(fields.map(|_| id));
        }
        Ok(())
    }

    fn select_idle(&self, stream: &Collection<'_>, share: &mut StreamRead<'_>) -> Outcome {
        let Some(idle_min) = self.query.claim_idle_ms else { return Ok(()) };
        let mut entries = stream.entry_finder();
        let mut oldest = share.group.pending_by_age(stream);
        while self.has_reply_capacity(share)
            && let Some((id, time_ms)) = oldest.next()
        {
            work::check_work_limits(0)?;
            let idle_ms = self.unix_ms.saturating_sub(time_ms);
            if idle_ms < idle_min {
                share.claimable_in_ms = Some(idle_min - idle_ms);
                break;
            }
            if let Some(fields) = entries.fields(id) {
                let count = share.group.delivery(stream, id).map_or(0, |it| it.count);
                share.write_entry(id, Some(fields), Some([idle_ms, count]))?;
                share.redelivered_ids.push(id);
            }
        }
        Ok(())
    }

    fn select_new(&self, stream: &Collection<'_>, share: &mut StreamRead<'_>) -> Outcome {
        let mut newer = stream.entries_in(stream.entry_ranks_after_id(share.group.last_id), false);
        while self.has_reply_capacity(share)
            && let Some(entry) = newer.next()
        {
            share.write_entry(
                entry.id,
                Some(entry.fields),
                self.query.claim_idle_ms.map(|_| [0, 0]),
            )?;
            share.new.push(entry.id);
        }
        Ok(())
    }

    /// Returns whether another entry fits in the reply. It checks the fixed `reply_budget`, not the memory free now,
    /// because a cross-group transaction runs the command twice and must get the same entries.
    fn has_reply_capacity(&self, share: &StreamRead<'_>) -> bool {
        share.entry_count < self.query.limit
            && share.encoded_entries.len() < self.query.stream_bytes_max(self.reply_budget)
    }

    fn record_delivery(&self, space: &mut Keyspace<'_>, share: &StreamRead<'_>) -> Outcome {
        let names = [share.key, self.group, self.consumer];
        GroupConsumer::with_consumer(space, names, share.group, |member, stream| {
            let delivery = member.first_delivery_record();
            member.group.update_pending(stream, &share.redelivered_ids, &mut |_, _, old| {
                old.map_or(PendingUpdate::Keep, |old| redelivery_update(old, delivery))
            });
            if !share.new.is_empty() {
                if self.query.no_ack {
                    stream.mark_entries_skipped(member.group.last_id);
                }
                let counters = stream.lag_counters();
                for &id in &share.new {
                    counters.advance_consumer_group(&mut member.group, id);
                }
            }
            let pending = if self.query.no_ack { &[][..] } else { &share.new };
            member.group.update_pending(stream, pending, &mut |_, _, _| {
                PendingUpdate::SetDelivery(delivery)
            });
            if share.after_id.is_none() && share.redelivered_ids.len() + pending.len() > 0 {
                member.mark_active();
            }
        })
    }
}

impl StreamRead<'_> {
    /// Writes an entry. With `CLAIM`, `past` holds its idle time and delivery count, which are written too.
    fn write_entry(
        &mut self,
        id: StreamId,
        fields: Option<EntryFields<'_>>,
        past: Option<[u64; 2]>,
    ) -> Outcome {
        let reply = &mut self.encoded_entries;
        self.entry_count += 1;
        reply.array(if past.is_some() { 4 } else { 2 });
        replies::write_id(id, reply);
        replies::write_fields(fields, reply)?;
        past.into_iter().flatten().for_each(|number| replies::write_number(number, reply));
        Ok(())
    }
}

fn parse_history_start(id: &[u8]) -> Outcome<Option<StreamId>> {
    match id {
        b">" => Ok(None),
        b"$" | b"+" => Err(owned_error(format!(
            "ERR The {0} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer \
             by specifying a proper ID, or use the > ID to get new messages. The {0} ID would just return an empty \
             result set.",
            char::from(id[0])
        ))),
        // Redis treats the maximum ID like `>`.
        _ => ids::parse(id, 0).map(|id| (id != StreamId::MAX).then_some(id)),
    }
}
