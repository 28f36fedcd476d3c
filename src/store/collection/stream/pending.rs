//! A consumer group's pending entries: delivered, but not yet acknowledged.
//!
//! **Invariant:** the table by ID is authoritative, except for the IDs in [`DeferredAcks`]. The table by consumer, the
//! counts, and the table by time if the group has one, are derived from it, because one function changes them all.

use sunstar_meter as meter;
use sunstar_rdb::StreamId;

use self::PendingUpdate::{Keep, Remove, SetDelivery};
use super::deferred_acks::{DEFERRED_ACKS_MAX, DeferredAcks};
use super::group::{ConsumerId, PendingTableLayout, StreamGroup};
use super::records::{RecordType, decode_varints};
use super::rows::{AgeSummary, DeliveryStamp, RowTable};
use super::summaries::AgeSummaryTable;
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
    SetDelivery(Delivery),
    /// Removes the entry from the pending list.
    Remove,
}

/// A pending entry: ID milliseconds, ID sequence, owner, delivery time, delivery count and serial number.
type PendingRow = [u64; 6];

/// The rows to insert into (`true`) or remove from (`false`) an index, in order.
type IndexRowChanges<const N: usize> = Vec<([u64; N], bool)>;

/// A callback that decides how to update a pending entry, given its ID and its owner, delivery time and count.
type PendingUpdateFn<'a> =
    &'a mut dyn FnMut(&Collection<'_>, StreamId, Option<Delivery>) -> PendingUpdate;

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
        self.deliveries_in(stream, self.pending_by_id_table().rows_from(stream, first.parts()))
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
        match (owner, time_ms.filter(|_| self.has_time_index())) {
            (None, None) => Box::new(self.pending_from_id(stream, first)),
            (Some(owner), None) => {
                Box::new(self.pending_ids_of(stream, owner, first).filter_map(with_delivery))
            }
            (None, Some(time_ms)) => Box::new(self.deliveries_in(
                stream,
                self.pending_by_id_table().pending_rows_idle_since(stream, [ms, sequence], time_ms),
            )),
            (Some(owner), Some(time_ms)) => {
                let table = self.by_consumer_table_with_time();
                let rows = table.pending_rows_idle_since(stream, [owner.0, ms, sequence], time_ms);
                let own_rows = rows.take_while(move |row| row[0] == owner.0);
                let ids = own_rows.map(|row| StreamId::new(row[1], row[2]));
                Box::new(ids.filter_map(with_delivery))
            }
        }
    }

    /// The highest ID that is pending.
    pub fn last_pending(&self, stream: &Collection<'_>) -> Option<StreamId> {
        let acknowledged = self.deferred_acks(stream);
        let is_pending = |row: &PendingRow| !acknowledged.contains(entry_id_of_row(row));
        self.pending_by_id_table()
            .last_matching(stream, is_pending)
            .map(|row| entry_id_of_row(&row))
    }

    /// Returns the IDs of one consumer's pending entries, starting at `first`.
    pub fn pending_ids_of<'a>(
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
        owners.map(move |it| (it, self.pending_count_of(stream, it))).filter(|it| it.1 > 0)
    }

    /// Returns whether [`Self::pending_by_age`] can be called without first calling [`Self::build_time_table`].
    pub const fn can_list_by_age(&self) -> bool {
        !matches!(self.table_layout, PendingTableLayout::NoTimeIndex)
    }

    /// Returns the pending IDs and their delivery times, oldest first. May omit entries that were trimmed.
    pub fn pending_by_age<'a>(
        &self,
        stream: &'a Collection<'a>,
    ) -> Box<dyn Iterator<Item = (StreamId, u64)> + 'a> {
        assert!(self.can_list_by_age(), "the caller has had it sorted");
        if !self.has_time_index() {
            let rows = self.pending_by_time_table().rows_from(stream, [0; 4]);
            return Box::new(rows.map(|[time_ms, _, ms, seq]| (StreamId::new(ms, seq), time_ms)));
        }
        let Some(first) = stream.ids_in(stream.entry_ranks(), false).next() else {
            return Box::new(std::iter::empty());
        };
        let rows = self.pending_by_id_table().rows_by_age(stream, first.parts());
        let acknowledged = self.deferred_acks(stream);
        let dated = rows.map(|row| (entry_id_of_row(&row), delivery_stamp(&row)[0]));
        Box::new(dated.filter(move |it| !acknowledged.contains(it.0)))
    }

    /// How many entries are pending with one consumer.
    pub fn pending_count_of(&self, stream: &Collection<'_>, owner: ConsumerId) -> u64 {
        self.consumer_row_count(stream, owner)
            .saturating_sub(self.deferred_acks(stream).count_for_consumer(owner))
    }

    /// Returns the total number of pending entries. The version 5 layout needs a sum over all consumers.
    pub fn pending_count(&self, stream: &Collection<'_>) -> u64 {
        if self.has_time_index() {
            let acknowledged = self.deferred_acks(stream);
            let rows = self.inserted_row_count.wrapping_sub(acknowledged.removed_row_count);
            return rows.saturating_sub(acknowledged.count() as u64);
        }
        let counts = self.section(RecordType::PendingCounts).records_from(stream, &[]);
        counts.map(|it| decode_count(it.value)).fold(0, u64::saturating_add)
    }

    /// Returns the IDs of the released (unowned) pending entries, in release order.
    pub(super) fn unowned_ids(&self, stream: &Collection<'_>) -> Vec<StreamId> {
        let table = self.pending_by_id_table();
        let serial = |id: StreamId| table.rows_from(stream, id.parts()).next().map(|it| it[5]);
        let ids = self.pending_ids_of(stream, ConsumerId::UNOWNED, StreamId::ZERO);
        let ordered: std::collections::BTreeSet<_> = ids.map(|id| (serial(id), id)).collect();
        ordered.into_iter().map(|it| it.1).collect()
    }

    fn deliveries_in<'a, R: Iterator<Item = PendingRow>>(
        &self,
        stream: &'a Collection<'a>,
        rows: R,
    ) -> impl Iterator<Item = (StreamId, Delivery)> + use<'a, R> {
        let acknowledged = self.deferred_acks(stream);
        rows.map(|row| (entry_id_of_row(&row), delivery_of_row(row)))
            .filter(move |it| !acknowledged.contains(it.0))
    }

    /// Returns the (consumer, entry ID) of pending entries from `key` on, using the group's per-consumer index.
    fn consumer_rows_from<'a>(
        &self,
        stream: &'a Collection<'a>,
        key: [u64; 3],
    ) -> Box<dyn Iterator<Item = [u64; 3]> + 'a> {
        if !self.has_time_index() {
            return Box::new(self.by_consumer_table().rows_from(stream, key));
        }
        let rows = self.by_consumer_table_with_time().rows_from(stream, key);
        Box::new(rows.map(|it| [it[0], it[1], it[2]]))
    }

    fn consumer_row_count(&self, stream: &Collection<'_>, owner: ConsumerId) -> u64 {
        self.section(RecordType::PendingCounts).get(stream, &owner.key()).map_or(0, decode_count)
    }

    fn deferred_acks<'a>(&self, stream: &'a Collection<'_>) -> DeferredAcks<'a> {
        if !self.has_time_index() {
            return DeferredAcks::default();
        }
        let record = self.section(RecordType::DeferredAcks).get(stream, &[]);
        DeferredAcks::decode(record.unwrap_or_default())
    }

    fn pending_by_id_table(&self) -> RowTable<2, 6> {
        let section = self.section(RecordType::AgeSummary);
        let ages = AgeSummary { section, stamp_of_row: delivery_stamp };
        let age_summary = self.has_time_index().then_some(ages);
        RowTable { section: self.section(RecordType::PendingById), age_summary }
    }

    const fn by_consumer_table(&self) -> RowTable<3, 3> {
        RowTable::without_age_summary(self.section(RecordType::PendingByConsumer))
    }

    fn by_consumer_table_with_time(&self) -> RowTable<3, 5> {
        AgeSummaryTable::in_section(self.section(RecordType::PendingByConsumerWithTime))
    }

    const fn pending_by_time_table(&self) -> RowTable<4, 4> {
        RowTable::without_age_summary(self.section(RecordType::PendingByTime))
    }
}

/// Updates of pending entries.
impl StreamGroup {
    /// Applies the update that `decide` returns for each ID, in order. Fastest if the IDs ascend.
    ///
    /// `decide` gets the ID's current delivery. It may read the stream's entries, but not this group's pending entries.
    pub fn update_pending(
        &mut self,
        stream: &mut Collection<'_>,
        ids: &[StreamId],
        decide: PendingUpdateFn<'_>,
    ) {
        if ids.is_empty() {
            return;
        }
        let acknowledged = self.deferred_acks(stream);
        if ids.iter().any(|&id| acknowledged.contains(id)) {
            self.flush_acks(stream);
        }
        self.update_pending_tables(stream, ids, decide);
    }

    /// Acknowledges `ids` and returns how many were pending. The group's own record does not change.
    pub fn acknowledge(mut self, stream: &mut Collection<'_>, ids: &[StreamId]) -> usize {
        if self.has_time_index() && ids.len() <= DEFERRED_IDS_PER_ACK_MAX {
            return self.defer_acks(stream, ids);
        }
        let mut count = 0;
        self.update_pending(stream, ids, &mut |_, _, old| {
            count += usize::from(old.is_some());
            Remove
        });
        count
    }

    /// Applies the deferred `XACK`s to the lists of pending entries. This changes no reply, nor the group's own record.
    pub fn flush_acks(mut self, stream: &mut Collection<'_>) {
        let acknowledged = self.deferred_acks(stream);
        let (ids, emptied): (Vec<_>, _) =
            (acknowledged.acked_entry_ids().collect(), acknowledged.without_acks());
        if !ids.is_empty() {
            let record = emptied.encode_with_added_ids(&[]);
            self.section(RecordType::DeferredAcks).put(stream, &[], &record);
            self.update_pending_tables(stream, &ids, &mut |_, _, _| Remove);
        }
    }

    /// Upgrades a consumer group from the version 5 layout to one searchable by delivery time, if few entries are pending.
    pub fn add_time_index_if_small(&mut self, stream: &mut Collection<'_>) {
        if self.has_time_index()
            || self.pending_by_id_table().section.rank_range(stream).len()
                > LAYOUT_UPGRADE_BLOCKS_MAX
        {
            return;
        }
        let rows: Vec<_> = self.pending_by_id_table().rows_from(stream, [0; 2]).collect();
        let [first, last] = [RecordType::PendingById, RecordType::PendingByTime]
            .map(|it| self.section(it).rank_range(stream));
        stream.remove_range(first.start..last.end);
        (self.table_layout, self.inserted_row_count) =
            (PendingTableLayout::WithAgeSummary, rows.len() as u64);
        let mut by_id = rows.iter().map(|&row| (row, true)).collect();
        apply_changes(stream, self.pending_by_id_table(), &mut by_id);
        let mut owned =
            rows.into_iter().map(|row| (consumer_index_row_with_time(row), true)).collect();
        apply_changes(stream, self.by_consumer_table_with_time(), &mut owned);
    }

    /// Builds the index of pending entries by delivery time, if the group's layout needs one. It is lazy because few
    /// groups use it.
    pub fn build_time_table(&mut self, stream: &mut Collection<'_>) {
        if self.can_list_by_age() {
            return;
        }
        self.table_layout = PendingTableLayout::WithTimeTable;
        let mut next = Some(StreamId::ZERO);
        while let Some(first) = next {
            let rows =
                self.pending_by_id_table().rows_from(stream, first.parts()).take(INDEX_BATCH_SIZE);
            let mut timed: IndexRowChanges<4> =
                rows.map(|row| (time_index_row(row), true)).collect();
            let last_id = timed.last().map(|&([.., ms, sequence], _)| StreamId::new(ms, sequence));
            next = last_id.and_then(StreamId::next);
            apply_changes(stream, self.pending_by_time_table(), &mut timed);
        }
    }

    fn defer_acks(self, stream: &mut Collection<'_>, ids: &[StreamId]) -> usize {
        let (mut cursor, mut found) =
            (self.pending_by_id_table().cursor(), Vec::with_capacity(ids.len()));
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
            let record = acknowledged.encode_with_added_ids(&found);
            self.section(RecordType::DeferredAcks).put(stream, &[], &record);
        }
        found.len()
    }

    /// Updates or removes the pending entries `ids` in every index, as `decide` says. None of them may be acknowledged
    /// already and just awaiting removal.
    fn update_pending_tables(
        &mut self,
        stream: &mut Collection<'_>,
        ids: &[StreamId],
        decide: PendingUpdateFn<'_>,
    ) {
        for batch in ids.chunks(INDEX_BATCH_SIZE) {
            let (mut cursor, mut removed) = (self.pending_by_id_table().cursor(), Vec::new());
            let (mut owned, mut dated, mut timed) = (Vec::new(), Vec::new(), Vec::new());
            for &id in batch {
                let old = cursor.seek(stream, id.parts());
                let new = match decide(stream, id, old.map(delivery_of_row)) {
                    SetDelivery(delivery) => Some(self.new_pending_row(id, delivery)),
                    Remove if old.is_some() => None,
                    Remove | Keep => continue,
                };
                cursor.set_or_remove_row(stream, new);
                removed.extend(new.is_none().then_some(id));
                if self.has_time_index() {
                    self.inserted_row_count =
                        self.inserted_row_count.wrapping_add(old.is_none().into());
                    push_row_change(&mut dated, [old, new], consumer_index_row_with_time);
                } else {
                    push_row_change(&mut owned, [old, new], consumer_index_row);
                }
                if self.table_layout == PendingTableLayout::WithTimeTable {
                    push_row_change(&mut timed, [old, new], time_index_row);
                }
            }
            cursor.write_back_block(stream);
            apply_changes(stream, self.by_consumer_table(), &mut owned);
            apply_changes(stream, self.by_consumer_table_with_time(), &mut dated);
            apply_changes(stream, self.pending_by_time_table(), &mut timed);
            self.update_pending_counts(stream, &owned);
            self.update_pending_counts(stream, &dated);
            if !removed.is_empty() {
                self.add_to_removed_row_count(stream, removed.len());
                stream.add_trim_candidates(removed);
            }
        }
    }

    fn add_to_removed_row_count(&self, stream: &mut Collection<'_>, count: usize) {
        if self.has_time_index() {
            let mut acknowledged = self.deferred_acks(stream);
            acknowledged.removed_row_count =
                acknowledged.removed_row_count.wrapping_add(count as u64);
            let record = acknowledged.encode_with_added_ids(&[]);
            self.section(RecordType::DeferredAcks).put(stream, &[], &record);
        }
    }

    const fn new_pending_row(
        &mut self,
        id: StreamId,
        Delivery { owner, time_ms, count }: Delivery,
    ) -> PendingRow {
        self.last_delivery_serial = self.last_delivery_serial.wrapping_add(1);
        let [ms, sequence] = id.parts();
        [ms, sequence, owner.0, time_ms, count, self.last_delivery_serial]
    }

    /// Updates the consumers' pending counts from `by_consumer`, which must be sorted.
    fn update_pending_counts<const N: usize>(
        &self,
        stream: &mut Collection<'_>,
        by_consumer: &IndexRowChanges<N>,
    ) {
        for changes in by_consumer.chunk_by(|one, other| one.0[0] == other.0[0]) {
            let owner = ConsumerId(changes[0].0[0]);
            let gain = changes.iter().map(|&(_, is_added)| if is_added { 1 } else { -1 }).sum();
            let count = self.consumer_row_count(stream, owner).saturating_add_signed(gain);
            self.section(RecordType::PendingCounts).put_varints(stream, &owner.key(), &[count]);
        }
    }
}

fn push_row_change<const N: usize>(
    changes: &mut IndexRowChanges<N>,
    old_and_new: [Option<PendingRow>; 2],
    index_row: impl Fn(PendingRow) -> [u64; N],
) {
    let [old, new] = old_and_new.map(|row| row.map(&index_row));
    if old != new {
        changes.extend(old.map(|row| (row, false)));
        changes.extend(new.map(|row| (row, true)));
    }
}

/// Applies `changes` to `index` in key order. The sort is stable, so the last change of a row wins.
fn apply_changes<const K: usize, const N: usize>(
    stream: &mut Collection<'_>,
    index: RowTable<K, N>,
    changes: &mut IndexRowChanges<N>,
) {
    let key_of = |row: [u64; N]| std::array::from_fn::<_, K, _>(|at| row[at]);
    meter::charge(2 * changes.len() as u64);
    changes.sort_by_key(|it| key_of(it.0));
    let mut cursor = index.cursor();
    for &(row, is_added) in &*changes {
        cursor.seek(stream, key_of(row));
        cursor.set_or_remove_row(stream, is_added.then_some(row));
    }
    cursor.write_back_block(stream);
}

const fn delivery_of_row([_, _, owner, time_ms, count, _]: PendingRow) -> Delivery {
    Delivery { owner: ConsumerId(owner), time_ms, count }
}

const fn entry_id_of_row(&[ms, sequence, ..]: &PendingRow) -> StreamId {
    StreamId::new(ms, sequence)
}

/// Returns a pending entry's delivery time and serial number. An entry without a consumer has time 0, even if restored
/// data says otherwise.
const fn delivery_stamp(row: &PendingRow) -> DeliveryStamp {
    let [_, _, owner, time_ms, _, serial] = *row;
    [if owner == ConsumerId::UNOWNED.0 { 0 } else { time_ms }, serial]
}

/// Builds a pending entry's row in the per-consumer index, with its delivery time. The tie-breaking serial number is 0,
/// since no query sorts one consumer's entries by time.
const fn consumer_index_row_with_time([ms, sequence, owner, time_ms, ..]: PendingRow) -> [u64; 5] {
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
