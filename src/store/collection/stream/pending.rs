//! A consumer group's pending entries: delivered, but not yet acknowledged.
//!
//! **Invariant:** the table by ID is authoritative, except for the IDs in [`DeferredAcks`]. The table by consumer, the
//! counts, and the table by time if the group has one, are derived from it, because one function changes them all.

use sunstar_meter as meter;
use sunstar_rdb::StreamId;

use super::deferred_acks::{DEFERRED_ACKS_MAX, DeferredAcks};
use super::group::{ConsumerId, StreamGroup, TableLayout};
use super::records::{Tag, decode_varints};
use super::rows::{DeliveryAge, OldestRowIndex, RowTable};
use super::summaries::SummaryTable;
use crate::collection::value::Collection;

/// How many changes to an index of pending stream entries are sorted and applied together.
const INDEX_BATCH_SIZE: usize = 4_096;

/// The most IDs in one `XACK` for which row removal is deferred. Larger batches are efficient enough to remove at once.
const DEFERRED_IDS_PER_ACK_MAX: usize = DEFERRED_ACKS_MAX / 4;

/// A consumer group is upgraded from the layout of cluster version 5 only if its pending entries take at most this many
/// blocks, which keeps the upgrade short.
const LAYOUT_UPGRADE_BLOCKS_MAX: usize = 128;

/// The last delivery of a pending entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The consumer that owns the entry.
    pub owner: ConsumerId,
    /// The Unix time of the delivery, in milliseconds.
    pub time_ms: u64,
    /// The number of times the entry was delivered.
    pub count: u64,
}

/// A change to an entry's pending state in a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PendingUpdate {
    /// Leaves the entry's pending state unchanged.
    Keep,
    /// Makes the entry pending, ordered after all others with the same delivery time.
    Set(Delivery),
    /// Removes the entry from the pending list.
    Remove,
}

/// A pending entry: ID milliseconds, ID sequence, owner, delivery time, delivery count and serial number.
type PendingRow = [u64; 6];

/// The rows to insert into (`true`) or remove from (`false`) an index, in order.
type RowChanges<const N: usize> = Vec<([u64; N], bool)>;

/// A callback that chooses the update for an entry ID, given its current delivery.
type UpdateFn<'a> = &'a mut dyn FnMut(&Collection<'_>, StreamId, Option<Delivery>) -> PendingUpdate;

/// Queries on pending entries.
impl StreamGroup {
    /// Returns the last delivery of a stream entry, if the entry is pending in this consumer group.
    pub fn delivery(&self, stream: &Collection<'_>, id: StreamId) -> Option<Delivery> {
        self.pending_from_id(stream, id).next().filter(|it| it.0 == id).map(|it| it.1)
    }

    /// The pending entries from this ID on.
    pub fn pending_from_id<'a>(
        &self,
        stream: &'a Collection<'a>,
        first: StreamId,
    ) -> impl Iterator<Item = (StreamId, Delivery)> + use<'a> {
        self.deliveries_in(stream, self.id_table().rows_from(stream, first.parts()))
    }

    /// Returns the pending entries from `first` on, of `owner` or of all. May omit those delivered after `time_ms`.
    pub fn filter_pending<'a>(
        self,
        stream: &'a Collection<'a>,
        owner: Option<ConsumerId>,
        first: StreamId,
        time_ms: Option<u64>,
    ) -> Box<dyn Iterator<Item = (StreamId, Delivery)> + 'a> {
        let with_delivery = move |id| Some((id, self.delivery(stream, id)?));
        let [ms, sequence] = first.parts();
        match (owner, time_ms.filter(|_| self.is_time_searchable())) {
            (None, None) => Box::new(self.pending_from_id(stream, first)),
            (Some(owner), None) => {
                Box::new(self.pending_ids(stream, owner, first).filter_map(with_delivery))
            }
            (None, Some(time_ms)) => Box::new(self.deliveries_in(
                stream,
                self.id_table().rows_idle_since(stream, [ms, sequence], time_ms),
            )),
            (Some(owner), Some(time_ms)) => {
                let start = [owner.0, ms, sequence];
                let rows = self.timed_consumer_table().rows_idle_since(stream, start, time_ms);
                let own_rows = rows.take_while(move |row| row[0] == owner.0);
                Box::new(
                    own_rows.map(|row| StreamId::new(row[1], row[2])).filter_map(with_delivery),
                )
            }
        }
    }

    /// The highest ID that is pending.
    pub fn last_pending(&self, stream: &Collection<'_>) -> Option<StreamId> {
        let acknowledged = self.deferred_acks(stream);
        let last = self.id_table().last_matching(stream, |row| !acknowledged.contains(row_id(row)));
        last.map(|row| row_id(&row))
    }

    /// Returns the IDs of one consumer's pending entries, starting at `first`.
    pub fn pending_ids<'a>(
        &self,
        stream: &'a Collection<'a>,
        owner: ConsumerId,
        first: StreamId,
    ) -> impl Iterator<Item = StreamId> + use<'a> {
        let ([ms, sequence], acknowledged) = (first.parts(), self.deferred_acks(stream));
        let rows = self.consumer_rows_from(stream, [owner.0, ms, sequence]);
        let ids = rows.map_while(move |[row_owner, ms, sequence]| {
            (row_owner == owner.0).then(|| StreamId::new(ms, sequence))
        });
        ids.filter(move |&id| !acknowledged.contains(id))
    }

    /// Returns the ID and pending entry count of each consumer that has pending entries, in ID order.
    pub fn pending_per_consumer<'a>(
        self,
        stream: &'a Collection<'a>,
    ) -> impl Iterator<Item = (ConsumerId, u64)> + use<'a> {
        let next_owner = move |owner: &ConsumerId| {
            let first = self.consumer_rows_from(stream, [owner.0.checked_add(1)?, 0, 0]).next()?;
            Some(ConsumerId(first[0]))
        };
        let owners = std::iter::successors(next_owner(&ConsumerId::UNOWNED), next_owner);
        owners.map(move |it| (it, self.owned_count(stream, it))).filter(|it| it.1 > 0)
    }

    /// Returns whether [`Self::pending_by_age`] can be called without first calling [`Self::sort_by_time`].
    pub const fn is_sorted_by_time(&self) -> bool {
        !matches!(self.table_layout, TableLayout::NoTimeIndex)
    }

    /// Returns the pending IDs and their delivery times, oldest first. May omit entries that were trimmed.
    pub fn pending_by_age<'a>(
        &self,
        stream: &'a Collection<'a>,
    ) -> Box<dyn Iterator<Item = (StreamId, u64)> + 'a> {
        assert!(self.is_sorted_by_time(), "the caller has had it sorted");
        if !self.is_time_searchable() {
            let rows = self.pending_by_time_table().rows_from(stream, [0; 4]);
            return Box::new(rows.map(|[time_ms, _, ms, seq]| (StreamId::new(ms, seq), time_ms)));
        }
        let Some(first) = stream.ids_in(stream.entry_ranks(), false).next() else {
            return Box::new(std::iter::empty());
        };
        let (rows, acknowledged) =
            (self.id_table().rows_by_age(stream, first.parts()), self.deferred_acks(stream));
        let dated = rows.map(|row| (row_id(&row), delivery_age(&row)[0]));
        Box::new(dated.filter(move |it| !acknowledged.contains(it.0)))
    }

    /// How many entries are pending with one consumer.
    pub fn owned_count(&self, stream: &Collection<'_>, owner: ConsumerId) -> u64 {
        self.consumer_row_count(stream, owner)
            .saturating_sub(self.deferred_acks(stream).count_owned_by(owner))
    }

    /// Returns the total number of pending entries. The version 5 layout needs a sum over all consumers.
    pub fn pending_count(&self, stream: &Collection<'_>) -> u64 {
        if self.is_time_searchable() {
            let acknowledged = self.deferred_acks(stream);
            let rows = self.inserted_rows.wrapping_sub(acknowledged.removed_rows);
            return rows.saturating_sub(acknowledged.count() as u64);
        }
        let counts = self.section(Tag::PendingCounts).records_from(stream, &[]);
        counts.map(|it| decode_count(it.value)).fold(0, u64::saturating_add)
    }

    /// Returns the IDs of the released (unowned) pending entries, in release order.
    pub(super) fn unowned_ids(&self, stream: &Collection<'_>) -> Vec<StreamId> {
        let serial =
            |id: StreamId| self.id_table().rows_from(stream, id.parts()).next().map(|it| it[5]);
        let ids = self.pending_ids(stream, ConsumerId::UNOWNED, StreamId::ZERO);
        let ordered: std::collections::BTreeSet<_> = ids.map(|id| (serial(id), id)).collect();
        ordered.into_iter().map(|it| it.1).collect()
    }

    fn deliveries_in<'a, R: Iterator<Item = PendingRow>>(
        &self,
        stream: &'a Collection<'a>,
        rows: R,
    ) -> impl Iterator<Item = (StreamId, Delivery)> + use<'a, R> {
        let acknowledged = self.deferred_acks(stream);
        rows.map(|row| (row_id(&row), delivery_of_row(row)))
            .filter(move |it| !acknowledged.contains(it.0))
    }

    /// Returns the (consumer, entry ID) of pending entries from `key` on, using the group's per-consumer index.
    fn consumer_rows_from<'a>(
        &self,
        stream: &'a Collection<'a>,
        key: [u64; 3],
    ) -> Box<dyn Iterator<Item = [u64; 3]> + 'a> {
        if !self.is_time_searchable() {
            return Box::new(self.consumer_table().rows_from(stream, key));
        }
        Box::new(self.timed_consumer_table().rows_from(stream, key).map(|it| [it[0], it[1], it[2]]))
    }

    fn consumer_row_count(&self, stream: &Collection<'_>, owner: ConsumerId) -> u64 {
        self.section(Tag::PendingCounts).get(stream, &owner.key()).map_or(0, decode_count)
    }

    fn deferred_acks<'a>(&self, stream: &'a Collection<'_>) -> DeferredAcks<'a> {
        if !self.is_time_searchable() {
            return DeferredAcks::default();
        }
        DeferredAcks::decode(self.section(Tag::DeferredAcks).get(stream, &[]).unwrap_or_default())
    }

    fn id_table(&self) -> RowTable<2, 6> {
        let section = self.section(Tag::OldestPendingIndex);
        let ages = OldestRowIndex { section, row_age: delivery_age };
        let age_summary = self.is_time_searchable().then_some(ages);
        RowTable { section: self.section(Tag::PendingById), age_summary }
    }

    const fn consumer_table(&self) -> RowTable<3, 3> {
        RowTable::without_summary(self.section(Tag::PendingByConsumer))
    }

    fn timed_consumer_table(&self) -> RowTable<3, 5> {
        SummaryTable::with_age_columns(self.section(Tag::ByConsumerWithTime))
    }

    const fn pending_by_time_table(&self) -> RowTable<4, 4> {
        RowTable::without_summary(self.section(Tag::PendingByTime))
    }
}

/// Updates of pending entries.
impl StreamGroup {
    /// Applies the update that `decide` returns for each ID, in order. Fastest if the IDs ascend.
    ///
    /// `decide` gets the ID's current delivery. It may read the stream's entries, but not this group's pending entries.
    pub fn update(&mut self, stream: &mut Collection<'_>, ids: &[StreamId], decide: UpdateFn<'_>) {
        if ids.is_empty() {
            return;
        }
        let acknowledged = self.deferred_acks(stream);
        if ids.iter().any(|&id| acknowledged.contains(id)) {
            self.flush_acks(stream);
        }
        self.change_rows(stream, ids, decide);
    }

    /// Acknowledges `ids` and returns how many were pending. The group's own record does not change.
    pub fn acknowledge(mut self, stream: &mut Collection<'_>, ids: &[StreamId]) -> usize {
        if self.is_time_searchable() && ids.len() <= DEFERRED_IDS_PER_ACK_MAX {
            return self.defer_acks(stream, ids);
        }
        let mut count = 0;
        self.update(stream, ids, &mut |_, _, old| {
            count += usize::from(old.is_some());
            PendingUpdate::Remove
        });
        count
    }

    /// Removes the buffered acknowledged entries from the pending tables. Changes no reply, nor the group's own record.
    pub fn flush_acks(mut self, stream: &mut Collection<'_>) {
        let acknowledged = self.deferred_acks(stream);
        let (ids, emptied): (Vec<_>, _) =
            (acknowledged.ids().collect(), acknowledged.without_acks());
        if !ids.is_empty() {
            self.section(Tag::DeferredAcks).put(stream, &[], &emptied.encode_with_acks(&[]));
            self.change_rows(stream, &ids, &mut |_, _, _| PendingUpdate::Remove);
        }
    }

    /// Converts a group from the version 5 layout to `TableLayout::TimeSearchable`, if it has few pending entries.
    pub fn make_searchable_if_small(&mut self, stream: &mut Collection<'_>) {
        if self.is_time_searchable()
            || self.id_table().section.rank_range(stream).len() > LAYOUT_UPGRADE_BLOCKS_MAX
        {
            return;
        }
        let rows: Vec<_> = self.id_table().rows_from(stream, [0; 2]).collect();
        let [first, last] =
            [Tag::PendingById, Tag::PendingByTime].map(|it| self.section(it).rank_range(stream));
        stream.remove_range(first.start..last.end);
        (self.table_layout, self.inserted_rows) = (TableLayout::TimeSearchable, rows.len() as u64);
        apply_changes(stream, self.id_table(), &mut rows.iter().map(|&row| (row, true)).collect());
        let mut owned = rows.into_iter().map(|row| (timed_consumer_row(row), true)).collect();
        apply_changes(stream, self.timed_consumer_table(), &mut owned);
    }

    /// Builds the index of pending entries by delivery time, if the group's layout needs one. It is lazy because few
    /// groups use it.
    pub fn sort_by_time(&mut self, stream: &mut Collection<'_>) {
        if self.is_sorted_by_time() {
            return;
        }
        self.table_layout = TableLayout::SortedByTime;
        let mut next = Some(StreamId::ZERO);
        while let Some(first) = next {
            let rows = self.id_table().rows_from(stream, first.parts()).take(INDEX_BATCH_SIZE);
            let mut timed: RowChanges<4> = rows.map(|row| (time_index_row(row), true)).collect();
            let last_id = timed.last().map(|&([.., ms, sequence], _)| StreamId::new(ms, sequence));
            next = last_id.and_then(StreamId::next);
            apply_changes(stream, self.pending_by_time_table(), &mut timed);
        }
    }

    fn defer_acks(self, stream: &mut Collection<'_>, ids: &[StreamId]) -> usize {
        let (mut cursor, mut found) = (self.id_table().cursor(), Vec::with_capacity(ids.len()));
        for &id in ids {
            let row =
                cursor.seek(stream, id.parts()).filter(|_| found.iter().all(|(it, _)| *it != id));
            found.extend(row.map(|row| (id, delivery_of_row(row).owner)));
        }
        let mut acknowledged = self.deferred_acks(stream);
        found.retain(|it| !acknowledged.contains(it.0));
        if acknowledged.count() + found.len() > DEFERRED_ACKS_MAX {
            self.flush_acks(stream);
            acknowledged = self.deferred_acks(stream);
        }
        if !found.is_empty() {
            let record = acknowledged.encode_with_acks(&found);
            self.section(Tag::DeferredAcks).put(stream, &[], &record);
        }
        found.len()
    }

    /// Applies the updates from `decide` to all pending tables. No ID may have a deferred acknowledgement.
    fn change_rows(&mut self, stream: &mut Collection<'_>, ids: &[StreamId], decide: UpdateFn<'_>) {
        for batch in ids.chunks(INDEX_BATCH_SIZE) {
            let (mut cursor, mut removed) = (self.id_table().cursor(), Vec::new());
            let (mut owned, mut dated, mut timed) = (Vec::new(), Vec::new(), Vec::new());
            for &id in batch {
                let old = cursor.seek(stream, id.parts());
                let new = match decide(stream, id, old.map(delivery_of_row)) {
                    PendingUpdate::Set(delivery) => Some(self.new_pending_row(id, delivery)),
                    PendingUpdate::Remove if old.is_some() => None,
                    PendingUpdate::Remove | PendingUpdate::Keep => continue,
                };
                cursor.set(stream, new);
                removed.extend(new.is_none().then_some(id));
                if self.is_time_searchable() {
                    self.inserted_rows = self.inserted_rows.wrapping_add(old.is_none().into());
                    push_row_change(&mut dated, [old, new].map(|row| row.map(timed_consumer_row)));
                } else {
                    push_row_change(&mut owned, [old, new].map(|row| row.map(consumer_index_row)));
                }
                if self.table_layout == TableLayout::SortedByTime {
                    push_row_change(&mut timed, [old, new].map(|row| row.map(time_index_row)));
                }
            }
            cursor.close(stream);
            apply_changes(stream, self.consumer_table(), &mut owned);
            apply_changes(stream, self.timed_consumer_table(), &mut dated);
            apply_changes(stream, self.pending_by_time_table(), &mut timed);
            self.recount(stream, &owned);
            self.recount(stream, &dated);
            if !removed.is_empty() {
                self.count_removed_rows(stream, removed.len());
                stream.add_trim_candidates(removed);
            }
        }
    }

    fn count_removed_rows(&self, stream: &mut Collection<'_>, count: usize) {
        if self.is_time_searchable() {
            let mut acknowledged = self.deferred_acks(stream);
            acknowledged.removed_rows = acknowledged.removed_rows.wrapping_add(count as u64);
            let record = acknowledged.encode_with_acks(&[]);
            self.section(Tag::DeferredAcks).put(stream, &[], &record);
        }
    }

    const fn new_pending_row(
        &mut self,
        id: StreamId,
        Delivery { owner, time_ms, count }: Delivery,
    ) -> PendingRow {
        self.delivery_serial = self.delivery_serial.wrapping_add(1);
        let [ms, sequence] = id.parts();
        [ms, sequence, owner.0, time_ms, count, self.delivery_serial]
    }

    /// Updates the consumers' pending counts from `by_consumer`, which must be sorted.
    fn recount<const N: usize>(&self, stream: &mut Collection<'_>, by_consumer: &RowChanges<N>) {
        for changes in by_consumer.chunk_by(|one, other| one.0[0] == other.0[0]) {
            let owner = ConsumerId(changes[0].0[0]);
            let gain = changes.iter().map(|&(_, is_added)| if is_added { 1 } else { -1 }).sum();
            let count = self.consumer_row_count(stream, owner).saturating_add_signed(gain);
            self.section(Tag::PendingCounts).put_numbers(stream, &owner.key(), &[count]);
        }
    }
}

fn push_row_change<const N: usize>(changes: &mut RowChanges<N>, [old, new]: [Option<[u64; N]>; 2]) {
    if old != new {
        changes.extend(old.map(|row| (row, false)));
        changes.extend(new.map(|row| (row, true)));
    }
}

/// Applies `changes` to `index` in key order. The sort is stable, so the last change of a row wins.
fn apply_changes<const K: usize, const N: usize>(
    stream: &mut Collection<'_>,
    index: RowTable<K, N>,
    changes: &mut RowChanges<N>,
) {
    let key_of = |row: [u64; N]| std::array::from_fn::<_, K, _>(|at| row[at]);
    meter::charge(2 * changes.len() as u64);
    changes.sort_by_key(|it| key_of(it.0));
    let mut cursor = index.cursor();
    for &(row, is_added) in &*changes {
        cursor.seek(stream, key_of(row));
        cursor.set(stream, is_added.then_some(row));
    }
    cursor.close(stream);
}

const fn delivery_of_row([_, _, owner, time_ms, count, _]: PendingRow) -> Delivery {
    Delivery { owner: ConsumerId(owner), time_ms, count }
}

const fn row_id(&[ms, sequence, ..]: &PendingRow) -> StreamId {
    StreamId::new(ms, sequence)
}

/// Returns a pending entry's delivery time and serial number. An entry without a consumer has time 0, even if restored
/// data says otherwise.
const fn delivery_age(&[_, _, owner, time_ms, _, serial]: &PendingRow) -> DeliveryAge {
    [if owner == ConsumerId::UNOWNED.0 { 0 } else { time_ms }, serial]
}

/// Builds a pending entry's row in the per-consumer index, with its delivery time. The tie-breaking serial number is 0,
/// since no query sorts one consumer's entries by time.
const fn timed_consumer_row([ms, sequence, owner, time_ms, ..]: PendingRow) -> [u64; 5] {
    [owner, ms, sequence, time_ms, 0]
}

const fn consumer_index_row([ms, sequence, owner, ..]: PendingRow) -> [u64; 3] {
    [owner, ms, sequence]
}

const fn time_index_row([ms, sequence, _, time_ms, _, serial]: PendingRow) -> [u64; 4] {
    [time_ms, serial, ms, sequence]
}

fn decode_count(value: &[u8]) -> u64 {
    decode_varints::<1>(value)[0]
}
