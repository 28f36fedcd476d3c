//! A consumer together with its group: the update logic shared by `XREADGROUP` and the claim commands.

use sunstar_store::collection::Kind::Stream;
use sunstar_store::collection::{
    Collection, Consumer, ConsumerId, Delivery, PendingUpdate, StreamGroup,
};

use super::lookup::{check_name_length, emit_event};
use crate::calls::{Keyspace, Outcome};

pub(super) struct GroupConsumer {
    pub(super) group: StreamGroup,
    /// The consumer, with `seen_ms` set to the current time.
    pub(super) consumer: Consumer,
}

impl GroupConsumer {
    /// Runs `work` on a consumer of `group`, creating the consumer if needed, and stores any changes to either. `group`
    /// must be the stream's current state of `group_name`.
    pub(super) fn with_consumer<T>(
        space: &mut Keyspace<'_>,
        [key, group_name, name]: [&[u8]; 3],
        group: StreamGroup,
        work: impl FnOnce(&mut Self, &mut Collection<'_>) -> T,
    ) -> Outcome<T> {
        check_name_length(name)?;
        let (seen_ms, rules) = (space.unix_ms(), space.rules());
        let (is_new, result) = space.modify_collection(key, Stream, |stream| {
            let (mut changed, existing) = (group, group.consumer(stream, name));
            if rules.searches_pending_entries() {
                changed.add_time_index_if_small(stream);
            }
            let consumer = existing.unwrap_or_else(|| changed.add_consumer(stream, name, seen_ms));
            let mut member = Self { group: changed, consumer: Consumer { seen_ms, ..consumer } };
            let result = work(&mut member, stream);
            if member.consumer != consumer {
                group.put_consumer(stream, name, &member.consumer);
            }
            if member.group != group {
                stream.put_group(group_name, &member.group);
            }
            (existing.is_none(), result)
        })?;
        if is_new {
            emit_event(space, key, "xgroup-createconsumer");
        }
        Ok(result)
    }

    pub(super) const fn first_delivery_record(&self) -> Delivery {
        Delivery { owner: self.consumer.id, time_ms: self.consumer.seen_ms, count: 1 }
    }

    /// Records that the consumer has been given entries.
    pub(super) const fn mark_active(&mut self) {
        self.consumer.active_ms = Some(self.consumer.seen_ms);
    }
}

/// Returns the update that replaces the delivery `old` with `new`, summing their delivery counts.
pub(super) fn redelivery_update(old: Delivery, new: Delivery) -> PendingUpdate {
    let count = old.count.saturating_add(new.count).min(i64::MAX.cast_unsigned());
    PendingUpdate::SetDelivery(Delivery { count, ..new })
}

/// Returns whether an entry has been idle for `idle_ms` at `unix_ms`. Always true for an entry released by `XNACK`.
pub(super) fn is_idle(delivery: Delivery, idle_ms: i64, unix_ms: u64) -> bool {
    delivery.owner == ConsumerId::UNOWNED
        || unix_ms.saturating_sub(delivery.time_ms).cast_signed() >= idle_ms
}
