//! A consumer at work in its group: what reading and claiming have in common.

use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{Collection, Consumer, ConsumerId, Delivery, Group, Update};

use super::lookup::{announce, check_name};
use crate::calls::failure::Failure;
use crate::calls::keyspace::Keyspace;

pub(super) struct Member {
    pub(super) group: Group,
    /// The consumer, with the present date as its `seen_ms`.
    pub(super) consumer: Consumer,
}

impl Member {
    /// Runs `work` for a consumer of `group`, which is the stream's present one of that name. The consumer is created if it
    /// is new, and what `work` changes of both is stored.
    pub(super) fn act<T>(
        space: &mut Keyspace<'_>,
        [key, group_name, name]: [&[u8]; 3],
        group: Group,
        work: impl FnOnce(&mut Self, &mut Collection<'_>) -> T,
    ) -> Result<T, Failure> {
        check_name(name)?;
        let (seen_ms, rules) = (space.date(), space.rules());
        let (is_new, result) = space.edit(key, Stream, |stream| {
            let (mut changed, known) = (group, group.consumer(stream, name));
            if rules.searches_pending_entries() {
                changed.make_searchable_if_small(stream);
            }
            let consumer = known.unwrap_or_else(|| changed.add_consumer(stream, name, seen_ms));
            let mut member = Self { group: changed, consumer: Consumer { seen_ms, ..consumer } };
            let result = work(&mut member, stream);
            if member.consumer != consumer {
                group.put_consumer(stream, name, &member.consumer);
            }
            if member.group != group {
                stream.put_group(group_name, &member.group);
            }
            (known.is_none(), result)
        })?;
        if is_new {
            announce(space, key, "xgroup-createconsumer");
        }
        Ok(result)
    }

    /// A first delivery to this consumer, at the present date.
    pub(super) const fn delivery(&self) -> Delivery {
        Delivery { owner: self.consumer.id, time_ms: self.consumer.seen_ms, count: 1 }
    }

    /// Records that the consumer has been given entries.
    pub(super) const fn note_active(&mut self) {
        self.consumer.active_ms = Some(self.consumer.seen_ms);
    }
}

/// The update by which `new` replaces `old`, and adds to its count.
pub(super) fn redelivered(old: Delivery, new: Delivery) -> Update {
    let count = old.count.saturating_add(new.count).min(i64::MAX.cast_unsigned());
    Update::Set(Delivery { count, ..new })
}

/// Whether an entry has been idle for `idle_ms` at this date. An entry that was released always has.
pub(super) fn is_idle(delivery: Delivery, idle_ms: i64, date_ms: u64) -> bool {
    delivery.owner == ConsumerId::NOBODY
        || date_ms.saturating_sub(delivery.time_ms).cast_signed() >= idle_ms
}
