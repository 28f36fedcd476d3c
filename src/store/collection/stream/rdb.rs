//! Converts a stream's counters and consumer groups to and from Redis' RDB representation.

use sunstar_base::ReplayRules;
use sunstar_rdb::{self as rdb, ConsumerGroup, PendingEntry, StreamId, StreamState};

use super::entries::StreamHeader;
use super::group::{Consumer, ConsumerId, StreamGroup};
use super::pending::{Delivery, PendingUpdate};
use crate::collection::value::Collection;

impl Collection<'_> {
    /// Returns the stream's counters and consumer groups: everything but its entries and last ID.
    pub(crate) fn stream_state(&self) -> StreamState {
        let StreamHeader { max_deleted_id: deleted, removed_count, .. } = self.stream_header();
        let groups = self.groups().map(|(name, group)| self.export_group(name, &group)).collect();
        StreamState { max_deleted_id: deleted, removed_count, groups }
    }

    fn export_group(&self, name: &[u8], group: &StreamGroup) -> ConsumerGroup {
        let (mut consumers, mut positions) = (Vec::new(), std::collections::BTreeMap::new());
        for (name, Consumer { id, seen_ms, active_ms }) in group.consumers(self) {
            positions.insert(id, consumers.len());
            consumers.push(rdb::Consumer { name: name.to_vec(), seen_ms, active_ms });
        }
        let entry = |(id, Delivery { owner, time_ms, count })| PendingEntry {
            id,
            owner: positions.get(&owner).copied(),
            delivered_ms: time_ms,
            deliveries: count,
        };
        ConsumerGroup {
            name: name.to_vec(),
            last_id: group.last_id,
            entries_read: group.entries_read,
            consumers,
            pending: group.pending_from_id(self, StreamId::ZERO).map(entry).collect(),
            unowned_pending: group.unowned_ids(self),
        }
    }

    /// Restores the counters and groups of a stream that has its header and entries. `check` runs after each group.
    pub(crate) fn restore_stream_state<E>(
        &mut self,
        state: &StreamState,
        rules: ReplayRules,
        check: impl Fn(&Self) -> Result<(), E>,
    ) -> Result<(), E> {
        let (max_deleted_id, removed_count) = (state.max_deleted_id, state.removed_count);
        self.set_stream_header(StreamHeader {
            max_deleted_id,
            removed_count,
            ..self.stream_header()
        });
        state.groups.iter().try_for_each(|group| {
            self.import_group(group, rules);
            check(self)
        })
    }

    fn import_group(&mut self, source: &ConsumerGroup, rules: ReplayRules) {
        let mut group = self.add_group(&source.name, (source.last_id, source.entries_read), rules);
        let mut owners = Vec::new();
        for &rdb::Consumer { ref name, seen_ms, active_ms } in &source.consumers {
            let consumer = Consumer { active_ms, ..group.add_consumer(self, name, seen_ms) };
            group.put_consumer(self, name, &consumer);
            owners.push(consumer.id);
        }
        let ids: Vec<_> =
            source.pending.iter().map(|it| it.id).inspect(|_| sunstar_meter::tick(1)).collect();
        let mut deliveries = source.pending.iter().map(|entry| Delivery {
            owner: entry.owner.map_or(ConsumerId::UNOWNED, |at| owners[at]),
            time_ms: entry.delivered_ms,
            count: entry.deliveries,
        });
        group.update_pending(self, &ids, &mut |_, _, _| {
            deliveries.next().map_or(PendingUpdate::Keep, PendingUpdate::SetDelivery)
        });
        // Re-add the unowned pending entries, to restore the order in which `XNACK` released them.
        group.update_pending(self, &source.unowned_pending, &mut |_, _, old| {
            old.map_or(PendingUpdate::Keep, PendingUpdate::SetDelivery)
        });
        self.put_group(&source.name, &group);
    }
}
