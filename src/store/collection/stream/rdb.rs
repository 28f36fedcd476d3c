//! A stream's counters and groups as Redis' serialization has them.

use sunstar_base::Rules;
use sunstar_rdb::{self as rdb, ConsumerGroup, PendingEntry, StreamId, StreamState};

use super::entries::Header;
use super::group::{Consumer, ConsumerId, Group};
use super::pending::{Delivery, Update};
use crate::collection::value::Collection;

impl Collection<'_> {
    /// All of a stream besides its entries and its last ID.
    pub(crate) fn stream_state(&self) -> StreamState {
        let Header { deleted, removed, .. } = self.header();
        let groups = self.groups().map(|(name, group)| self.exported(name, &group)).collect();
        StreamState { deleted, removed, groups }
    }

    fn exported(&self, name: &[u8], group: &Group) -> ConsumerGroup {
        let (mut consumers, mut positions) = (Vec::new(), std::collections::BTreeMap::new());
        for (name, Consumer { id, seen_ms, active_ms }) in group.consumers(self) {
            positions.insert(id, consumers.len());
            consumers.push(rdb::Consumer { name: name.to_vec(), seen_ms, active_ms });
        }
        let entry = |(id, Delivery { owner, time_ms, count })| PendingEntry {
            id,
            owner: positions.get(&owner).copied(),
            time_ms,
            count,
        };
        ConsumerGroup {
            name: name.to_vec(),
            last: group.last,
            entries_read: group.entries_read,
            consumers,
            pending: group.pending_from(self, StreamId::ZERO).map(entry).collect(),
            released: group.released(self),
        }
    }

    /// Adds that state to a stream that has its header and its entries. `check` may stop it after each group.
    pub(crate) fn add_state<E>(
        &mut self,
        state: &StreamState,
        rules: Rules,
        check: impl Fn(&Self) -> Result<(), E>,
    ) -> Result<(), E> {
        self.set_header(Header { deleted: state.deleted, removed: state.removed, ..self.header() });
        state.groups.iter().try_for_each(|group| {
            self.import(group, rules);
            check(self)
        })
    }

    fn import(&mut self, source: &ConsumerGroup, rules: Rules) {
        let mut group = self.add_group(&source.name, (source.last, source.entries_read), rules);
        let mut owners = Vec::new();
        for &rdb::Consumer { ref name, seen_ms, active_ms } in &source.consumers {
            let consumer = Consumer { active_ms, ..group.add_consumer(self, name, seen_ms) };
            group.put_consumer(self, name, &consumer);
            owners.push(consumer.id);
        }
        let ids: Vec<_> =
            source.pending.iter().map(|it| it.id).inspect(|_| sunstar_meter::pace(1)).collect();
        let mut deliveries =
            source.pending.iter().map(|&PendingEntry { owner, time_ms, count, .. }| Delivery {
                owner: owner.map_or(ConsumerId::NOBODY, |at| owners[at]),
                time_ms,
                count,
            });
        group
            .update(self, &ids, &mut |_, _, _| deliveries.next().map_or(Update::Keep, Update::Set));
        // Once more, for their order.
        group
            .update(self, &source.released, &mut |_, _, old| old.map_or(Update::Keep, Update::Set));
        self.put_group(&source.name, &group);
    }
}
