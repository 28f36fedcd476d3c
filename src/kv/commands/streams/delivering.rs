//! `XREADGROUP`.
//!
//! The entries of all streams are chosen and written before any is marked as delivered. A waiter's command runs within
//! somebody else's call, which is not undone if the reply turns out too long.

use std::collections::BTreeSet;

use sunstar_base::signal::Signal;
use sunstar_rdb::StreamId;
use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{Collection, EntryFields, Group, Update};

use super::lookup::{check_name, no_group};
use super::member::{Member, redelivered};
use super::query::Query;
use super::{ids, replies};
use crate::calls::failure::{Failure, fixed, worded};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::wait::{Attempt, Wait};
use crate::calls::{Args, Outcome, work};

const CONTEXT: &str = " in XREADGROUP with GROUP option";

struct Reader<'a> {
    query: Query<'a>,
    group: &'a [u8],
    consumer: &'a [u8],
    date_ms: u64,
    /// The bytes that all streams share without `COUNT`, unless the query has a lower bound of its own.
    room: usize,
}

/// What is read of one stream.
struct Share<'a> {
    key: &'a [u8],
    group: Group,
    /// The ID after which the consumer's own pending entries are read; `None` for `>`.
    history: Option<StreamId>,
    /// Pending entries that are delivered again, and new ones.
    again: Vec<StreamId>,
    new: Vec<StreamId>,
    /// The entries of the reply while they are chosen, and their count. A history also shows those that were deleted.
    entries: Reply,
    count: usize,
    /// In how many milliseconds the next pending entry can be claimed.
    idle_in_ms: Option<u64>,
}

pub(super) fn read(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let reader = Reader::of(space, args)?;
    let sources = reader.query.keys.iter().zip(reader.query.ids);
    let mut shares =
        sources.map(|(key, id)| reader.share(space, key, id)).collect::<Result<Vec<_>, _>>()?;
    let (mut found, mut streams) = (space.inner_reply(Vec::new()), 0);
    let (mut unmarked, mut keys) = (0, BTreeSet::new());
    for at in 0..shares.len() {
        if shares.len() > 1 && !keys.insert(shares[at].key) {
            if space.rules().bounds_repeated_arguments() {
                work::check(0)?;
            }
            // A stream that is named again is read as its first read has left it.
            shares[unmarked..at].iter().try_for_each(|share| reader.mark(space, share))?;
            (unmarked, shares[at].group) = (at, reader.group_in(space, shares[at].key)?);
        }
        streams += usize::from(reader.choose(space, &mut shares[at], &mut found)?);
    }
    if streams == 0 {
        reply.null_array();
    } else {
        reply.nested_map(streams);
        reply.encoded(&found.since(0));
        reply.check()?;
    }
    // Each new entry has all waiters try, and those that get nothing should cost little.
    if streams > 0 || !matches!(space.attempt, Attempt::Again | Attempt::Last) {
        shares[unmarked..].iter().try_for_each(|share| reader.mark(space, share))?;
    }
    match (streams, reader.query.deadline, space.attempt) {
        (0, Some(deadline), Attempt::First | Attempt::Again) => {
            space.ready_in_ms = shares.iter().filter_map(|share| share.idle_in_ms).min();
            let wait = Wait::new(space.scope.database, Stream, reader.query.keys, deadline);
            Err(Failure::WouldBlock(Box::new(wait)))
        }
        _ => Ok(()),
    }
}

/// Fails as the command would, for a caller that then reads its streams one by one. `ask` runs a command where its key is.
pub(crate) fn check_apart(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    ask: fn(&mut Keyspace<'_>, &[&[u8]]) -> Outcome,
) -> Outcome {
    let reader = Reader::of(space, args)?;
    for (key, id) in reader.query.keys.iter().zip(reader.query.ids) {
        match ask(space, &[b"XPENDING", key, reader.group, b"-", b"+", b"0"]) {
            Err(it) if Signal::read(it.text().as_bytes()) == Some(Signal::NoConsumerGroup) => {
                return Err(no_group([key, reader.group], CONTEXT));
            }
            outcome => outcome?,
        }
        history_after(id)?;
    }
    Ok(())
}

impl<'a> Reader<'a> {
    fn of(space: &Keyspace<'_>, args: Args<'a>) -> Result<Self, Failure> {
        let query = Query::read(space, args)?;
        let [group, consumer] =
            query.reader.ok_or(fixed("ERR Missing GROUP option for XREADGROUP"))?;
        check_name(consumer)?;
        Ok(Self {
            query,
            group,
            consumer,
            date_ms: space.date(),
            room: space.keepable_reply_bytes(),
        })
    }

    fn share(&self, space: &Keyspace<'_>, key: &'a [u8], id: &[u8]) -> Result<Share<'a>, Failure> {
        let (group, history) = (self.group_in(space, key)?, history_after(id)?);
        let (again, new, entries) = (Vec::new(), Vec::new(), Reply::default());
        Ok(Share { key, group, history, again, new, entries, count: 0, idle_in_ms: None })
    }

    fn group_in(&self, space: &Keyspace<'_>, key: &[u8]) -> Result<Group, Failure> {
        let group = space.look_up_collection(key, Stream)?.group(self.group);
        group.ok_or_else(|| no_group([key, self.group], CONTEXT))
    }

    /// Fills in the share. Returns whether it has added its key and its entries to `found`.
    fn choose(
        &self,
        space: &mut Keyspace<'_>,
        share: &mut Share<'_>,
        found: &mut Reply,
    ) -> Result<bool, Failure> {
        if self.query.idle_ms.is_some() && !share.group.is_sorted_by_time() {
            space.edit(share.key, Stream, |stream| {
                share.group.sort_by_time(stream);
                stream.put_group(self.group, &share.group);
            })?;
        }
        let stream = space.collection(share.key, Stream)?;
        share.entries = space.inner_reply(Vec::new());
        if let Some(after) = share.history {
            self.choose_history(&stream, after, share)?;
        } else {
            self.choose_idle(&stream, share)?;
            self.choose_new(&stream, share)?;
        }
        let is_shown = share.count > 0 || share.history.is_some();
        if is_shown {
            found.bulk(share.key);
            found.array(share.count);
            found.encoded(&std::mem::take(&mut share.entries).since(0));
        }
        found.check().map(|()| is_shown)
    }

    fn choose_history(
        &self,
        stream: &Collection<'_>,
        after: StreamId,
        share: &mut Share<'_>,
    ) -> Outcome {
        let Some((consumer, first)) = share.group.consumer(stream, self.consumer).zip(after.next())
        else {
            return Ok(());
        };
        let mut entries = stream.finder();
        let mut owned = share.group.owned_from(stream, consumer.id, first);
        while self.takes_more(share)
            && let Some(id) = owned.next()
        {
            let fields = entries.fields(id);
            share.write((id, fields), None)?;
            share.again.extend(fields.map(|_| id));
        }
        Ok(())
    }

    fn choose_idle(&self, stream: &Collection<'_>, share: &mut Share<'_>) -> Outcome {
        let Some(idle_min) = self.query.idle_ms else { return Ok(()) };
        let mut entries = stream.finder();
        let mut oldest = share.group.oldest(stream);
        while self.takes_more(share)
            && let Some((id, time_ms)) = oldest.next()
        {
            work::check(0)?;
            let idle_ms = self.date_ms.saturating_sub(time_ms);
            if idle_ms < idle_min {
                share.idle_in_ms = Some(idle_min - idle_ms);
                break;
            }
            if let Some(fields) = entries.fields(id) {
                let count = share.group.delivery(stream, id).map_or(0, |it| it.count);
                share.write((id, Some(fields)), Some([idle_ms, count]))?;
                share.again.push(id);
            }
        }
        Ok(())
    }

    fn choose_new(&self, stream: &Collection<'_>, share: &mut Share<'_>) -> Outcome {
        let mut newer = stream.entries_in(stream.entries_above(share.group.last), false);
        while self.takes_more(share)
            && let Some(entry) = newer.next()
        {
            share.write((entry.id, Some(entry.fields)), self.query.idle_ms.map(|_| [0, 0]))?;
            share.new.push(entry.id);
        }
        Ok(())
    }

    /// Whether another entry fits the share. Free memory has a say only through `room`: a transaction across groups runs
    /// the command twice, and needs the same result.
    fn takes_more(&self, share: &Share<'_>) -> bool {
        share.count < self.query.count && share.entries.len() < self.query.bytes_max(self.room)
    }

    /// Records that the share is delivered.
    fn mark(&self, space: &mut Keyspace<'_>, share: &Share<'_>) -> Outcome {
        Member::act(space, [share.key, self.group, self.consumer], share.group, |member, stream| {
            let delivery = member.delivery();
            member.group.update(stream, &share.again, &mut |_, _, old| {
                old.map_or(Update::Keep, |old| redelivered(old, delivery))
            });
            if !share.new.is_empty() {
                if self.query.forgets {
                    stream.note_skipped(member.group.last);
                }
                let counters = stream.counters();
                share.new.iter().for_each(|&id| counters.advance(&mut member.group, id));
            }
            let pending = if self.query.forgets { &[][..] } else { &share.new };
            member.group.update(stream, pending, &mut |_, _, _| Update::Set(delivery));
            if share.history.is_none() && share.again.len() + pending.len() > 0 {
                member.note_active();
            }
        })
    }
}

impl Share<'_> {
    /// Writes an entry. With `CLAIM`, its `past` follows: how long it was idle, and how often it was delivered.
    fn write(
        &mut self,
        (id, fields): (StreamId, Option<EntryFields<'_>>),
        past: Option<[u64; 2]>,
    ) -> Outcome {
        let reply = &mut self.entries;
        self.count += 1;
        reply.array(if past.is_some() { 4 } else { 2 });
        replies::id(id, reply);
        replies::fields(fields, reply)?;
        past.into_iter().flatten().for_each(|number| replies::number(number, reply));
        Ok(())
    }
}

fn history_after(id: &[u8]) -> Result<Option<StreamId>, Failure> {
    match id {
        b">" => Ok(None),
        b"$" | b"+" => Err(worded(format!(
            "ERR The {0} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer \
             by specifying a proper ID, or use the > ID to get new messages. The {0} ID would just return an empty \
             result set.",
            char::from(id[0])
        ))),
        // Redis takes the highest ID for `>`.
        _ => ids::read(id, 0).map(|id| (id != StreamId::MAX).then_some(id)),
    }
}
