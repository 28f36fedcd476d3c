//! The entries that a group has delivered, and that nobody has acknowledged yet.
//!
//! **Invariant:** the table by ID has the facts, but for the IDs that are listed as [`Acknowledged`]. The table by
//! consumer, the counts, and the table by time if the group has one, follow from it, because one function changes them all.

use sunstar_meter as meter;
use sunstar_rdb::StreamId;

use super::acknowledged::{Acknowledged, LISTED_MAX};
use super::group::{ConsumerId, Group, Layout};
use super::records::{Topic, numbers_in};
use super::rows::{Age, Ages, Table};
use super::summaries::Summary;
use crate::collection::value::Collection;

/// So many changes of an index are sorted and made together.
const BATCH: usize = 4_096;

/// More IDs than these share their blocks well enough without being listed first.
const DEFERRED_MAX: usize = LISTED_MAX / 4;

/// A group of cluster version 5 becomes searchable when its table by ID has no more blocks, so that takes no pause.
const CONVERTED_BLOCKS_MAX: usize = 128;

/// The last delivery of a pending entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// Who has the entry.
    pub owner: ConsumerId,
    /// Since which date, in milliseconds.
    pub time_ms: u64,
    /// How many deliveries there were.
    pub count: u64,
}

/// What is to become of an entry in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// Nothing changes.
    Keep,
    /// It is pending, behind all others of the same time.
    Set(Delivery),
    /// It is not pending.
    Remove,
}

/// The two parts of an ID, owner, time, count and serial number.
type Row = [u64; 6];

/// Rows that an index is to gain (`true`) or lose, in the order in which that was decided.
type Changes<const N: usize> = Vec<([u64; N], bool)>;

/// Says what becomes of an ID, given its present delivery.
type Decide<'a> = &'a mut dyn FnMut(&Collection<'_>, StreamId, Option<Delivery>) -> Update;

/// Reading.
impl Group {
    /// The delivery of an entry, if it is pending.
    pub fn delivery(&self, stream: &Collection<'_>, id: StreamId) -> Option<Delivery> {
        self.pending_from(stream, id).next().filter(|it| it.0 == id).map(|it| it.1)
    }

    /// The pending entries from this ID on.
    pub fn pending_from<'a>(
        &self,
        stream: &'a Collection<'a>,
        first: StreamId,
    ) -> impl Iterator<Item = (StreamId, Delivery)> + use<'a> {
        self.deliveries_in(stream, self.by_id().rows_from(stream, first.parts()))
    }

    /// The same of one consumer or of all. It may leave out those that a consumer got after the date `time_ms`.
    pub fn pending_since<'a>(
        self,
        stream: &'a Collection<'a>,
        owner: Option<ConsumerId>,
        first: StreamId,
        time_ms: Option<u64>,
    ) -> Box<dyn Iterator<Item = (StreamId, Delivery)> + 'a> {
        let with_delivery = move |id| Some((id, self.delivery(stream, id)?));
        let [ms, sequence] = first.parts();
        match (owner, time_ms.filter(|_| self.is_searchable())) {
            (None, None) => Box::new(self.pending_from(stream, first)),
            (Some(owner), None) => {
                Box::new(self.owned_from(stream, owner, first).filter_map(with_delivery))
            }
            (None, Some(time_ms)) => Box::new(
                self.deliveries_in(stream, self.by_id().older(stream, [ms, sequence], time_ms)),
            ),
            (Some(owner), Some(time_ms)) => {
                let rows = self.by_consumer_dated().older(stream, [owner.0, ms, sequence], time_ms);
                let its = rows.take_while(move |row| row[0] == owner.0);
                Box::new(its.map(|row| StreamId::new(row[1], row[2])).filter_map(with_delivery))
            }
        }
    }

    /// The highest ID that is pending.
    pub fn last_pending(&self, stream: &Collection<'_>) -> Option<StreamId> {
        let acknowledged = self.acknowledged(stream);
        self.by_id().last(stream, |row| !acknowledged.contains(id_in(row))).map(|row| id_in(&row))
    }

    /// The IDs from `first` on that are pending with one consumer.
    pub fn owned_from<'a>(
        &self,
        stream: &'a Collection<'a>,
        owner: ConsumerId,
        first: StreamId,
    ) -> impl Iterator<Item = StreamId> + use<'a> {
        let ([ms, sequence], acknowledged) = (first.parts(), self.acknowledged(stream));
        let rows = self.owners_from(stream, [owner.0, ms, sequence]);
        let ids = rows.map_while(move |[its, ms, sequence]| {
            (its == owner.0).then(|| StreamId::new(ms, sequence))
        });
        ids.filter(move |&id| !acknowledged.contains(id))
    }

    /// The consumers that have pending entries, by number, and how many each has.
    pub fn owners<'a>(
        self,
        stream: &'a Collection<'a>,
    ) -> impl Iterator<Item = (ConsumerId, u64)> + use<'a> {
        let behind = move |owner: &ConsumerId| {
            let first = self.owners_from(stream, [owner.0.checked_add(1)?, 0, 0]).next()?;
            Some(ConsumerId(first[0]))
        };
        let owners = std::iter::successors(behind(&ConsumerId::NOBODY), behind);
        owners.map(move |it| (it, self.owned_count(stream, it))).filter(|it| it.1 > 0)
    }

    /// Whether [`Self::oldest`] works without [`Self::sort_by_time`].
    pub const fn is_sorted_by_time(&self) -> bool {
        !matches!(self.layout, Layout::Plain)
    }

    /// The pending IDs with the dates of their deliveries, oldest first. It may leave out those of entries that were trimmed.
    pub fn oldest<'a>(
        &self,
        stream: &'a Collection<'a>,
    ) -> Box<dyn Iterator<Item = (StreamId, u64)> + 'a> {
        assert!(self.is_sorted_by_time(), "the caller has had it sorted");
        if !self.is_searchable() {
            let rows = self.by_time().rows_from(stream, [0; 4]);
            return Box::new(rows.map(|[time_ms, _, ms, seq]| (StreamId::new(ms, seq), time_ms)));
        }
        let Some(first) = stream.ids_in(stream.entries(), false).next() else {
            return Box::new(std::iter::empty());
        };
        let (rows, acknowledged) =
            (self.by_id().oldest(stream, first.parts()), self.acknowledged(stream));
        let dated = rows.map(|row| (id_in(&row), age_of(&row)[0]));
        Box::new(dated.filter(move |it| !acknowledged.contains(it.0)))
    }

    /// How many entries are pending with one consumer.
    pub fn owned_count(&self, stream: &Collection<'_>, owner: ConsumerId) -> u64 {
        self.owned_rows(stream, owner).saturating_sub(self.acknowledged(stream).count_of(owner))
    }

    /// How many are pending in all. A group of cluster version 5 has to add up its consumers.
    pub fn pending_count(&self, stream: &Collection<'_>) -> u64 {
        if self.is_searchable() {
            let acknowledged = self.acknowledged(stream);
            let rows = self.added.wrapping_sub(acknowledged.removed);
            return rows.saturating_sub(acknowledged.count() as u64);
        }
        let counts = self.section(Topic::Counts).records_from(stream, &[]);
        counts.map(|it| count_in(it.value)).fold(0, u64::saturating_add)
    }

    /// The IDs that were released, in that order.
    pub(super) fn released(&self, stream: &Collection<'_>) -> Vec<StreamId> {
        let serial =
            |id: StreamId| self.by_id().rows_from(stream, id.parts()).next().map(|it| it[5]);
        let ids = self.owned_from(stream, ConsumerId::NOBODY, StreamId::ZERO);
        let ordered: std::collections::BTreeSet<_> = ids.map(|id| (serial(id), id)).collect();
        ordered.into_iter().map(|it| it.1).collect()
    }

    fn deliveries_in<'a, R: Iterator<Item = Row>>(
        &self,
        stream: &'a Collection<'a>,
        rows: R,
    ) -> impl Iterator<Item = (StreamId, Delivery)> + use<'a, R> {
        let acknowledged = self.acknowledged(stream);
        rows.map(|row| (id_in(&row), delivery_in(row)))
            .filter(move |it| !acknowledged.contains(it.0))
    }

    /// Owners and IDs, whichever table has them.
    fn owners_from<'a>(
        &self,
        stream: &'a Collection<'a>,
        key: [u64; 3],
    ) -> Box<dyn Iterator<Item = [u64; 3]> + 'a> {
        if !self.is_searchable() {
            return Box::new(self.by_consumer().rows_from(stream, key));
        }
        Box::new(self.by_consumer_dated().rows_from(stream, key).map(|it| [it[0], it[1], it[2]]))
    }

    fn owned_rows(&self, stream: &Collection<'_>, owner: ConsumerId) -> u64 {
        self.section(Topic::Counts).get(stream, &owner.key()).map_or(0, count_in)
    }

    fn acknowledged<'a>(&self, stream: &'a Collection<'_>) -> Acknowledged<'a> {
        if !self.is_searchable() {
            return Acknowledged::default();
        }
        Acknowledged::decode(self.section(Topic::Acknowledged).get(stream, &[]).unwrap_or_default())
    }

    fn by_id(&self) -> Table<2, 6> {
        let ages = Ages { section: self.section(Topic::ByIdSummary), of_row: age_of };
        Table { section: self.section(Topic::ById), ages: self.is_searchable().then_some(ages) }
    }

    const fn by_consumer(&self) -> Table<3, 3> {
        Table::plain(self.section(Topic::ByConsumer))
    }

    fn by_consumer_dated(&self) -> Table<3, 5> {
        Summary::aged(self.section(Topic::ByConsumerDated))
    }

    const fn by_time(&self) -> Table<4, 4> {
        Table::plain(self.section(Topic::ByTime))
    }
}

/// Writing.
impl Group {
    /// Has `decide` say what becomes of each ID, one after another. It is fastest if they ascend.
    ///
    /// `decide` gets the ID's present delivery, and may look at the stream's entries but not at this group's.
    pub fn update(&mut self, stream: &mut Collection<'_>, ids: &[StreamId], decide: Decide<'_>) {
        if ids.is_empty() {
            return;
        }
        let acknowledged = self.acknowledged(stream);
        if ids.iter().any(|&id| acknowledged.contains(id)) {
            self.settle(stream);
        }
        self.change_rows(stream, ids, decide);
    }

    /// These IDs are not pending any more. Returns how many were. The group's own record stays as it is.
    pub fn acknowledge(mut self, stream: &mut Collection<'_>, ids: &[StreamId]) -> usize {
        if self.is_searchable() && ids.len() <= DEFERRED_MAX {
            return self.list_acknowledged(stream, ids);
        }
        let mut count = 0;
        self.update(stream, ids, &mut |_, _, old| {
            count += usize::from(old.is_some());
            Update::Remove
        });
        count
    }

    /// Removes the rows of the IDs that are listed as acknowledged. No reply and nothing of the group's own record changes.
    pub fn settle(mut self, stream: &mut Collection<'_>) {
        let acknowledged = self.acknowledged(stream);
        let (ids, emptied): (Vec<_>, _) = (acknowledged.ids().collect(), acknowledged.emptied());
        if !ids.is_empty() {
            self.section(Topic::Acknowledged).put(stream, &[], &emptied.encode_with(&[]));
            self.change_rows(stream, &ids, &mut |_, _, _| Update::Remove);
        }
    }

    /// Makes a group of cluster version 5 searchable, if few of its entries are pending.
    pub fn make_searchable_if_small(&mut self, stream: &mut Collection<'_>) {
        if self.is_searchable() || self.by_id().section.ranks(stream).len() > CONVERTED_BLOCKS_MAX {
            return;
        }
        let rows: Vec<_> = self.by_id().rows_from(stream, [0; 2]).collect();
        let [first, last] = [Topic::ById, Topic::ByTime].map(|it| self.section(it).ranks(stream));
        stream.remove_range(first.start..last.end);
        (self.layout, self.added) = (Layout::Searchable, rows.len() as u64);
        apply(stream, self.by_id(), &mut rows.iter().map(|&row| (row, true)).collect());
        let mut owned = rows.into_iter().map(|row| (dated_row(row), true)).collect();
        apply(stream, self.by_consumer_dated(), &mut owned);
    }

    /// Builds the table by time, unless the group has it or is searchable. Most groups never need it, and so do not pay for it.
    pub fn sort_by_time(&mut self, stream: &mut Collection<'_>) {
        if self.is_sorted_by_time() {
            return;
        }
        self.layout = Layout::SortedByTime;
        let mut next = Some(StreamId::ZERO);
        while let Some(first) = next {
            let rows = self.by_id().rows_from(stream, first.parts()).take(BATCH);
            let mut timed: Changes<4> = rows.map(|row| (time_row(row), true)).collect();
            next = timed
                .last()
                .and_then(|&([.., ms, sequence], _)| StreamId::new(ms, sequence).next());
            apply(stream, self.by_time(), &mut timed);
        }
    }

    fn list_acknowledged(self, stream: &mut Collection<'_>, ids: &[StreamId]) -> usize {
        let (mut cursor, mut found) = (self.by_id().cursor(), Vec::with_capacity(ids.len()));
        for &id in ids {
            let row =
                cursor.seek(stream, id.parts()).filter(|_| found.iter().all(|(it, _)| *it != id));
            found.extend(row.map(|row| (id, delivery_in(row).owner)));
        }
        let mut acknowledged = self.acknowledged(stream);
        found.retain(|it| !acknowledged.contains(it.0));
        if acknowledged.count() + found.len() > LISTED_MAX {
            self.settle(stream);
            acknowledged = self.acknowledged(stream);
        }
        if !found.is_empty() {
            let record = acknowledged.encode_with(&found);
            self.section(Topic::Acknowledged).put(stream, &[], &record);
        }
        found.len()
    }

    /// None of the IDs is listed as acknowledged.
    fn change_rows(&mut self, stream: &mut Collection<'_>, ids: &[StreamId], decide: Decide<'_>) {
        for batch in ids.chunks(BATCH) {
            let (mut cursor, mut removed) = (self.by_id().cursor(), Vec::new());
            let (mut owned, mut dated, mut timed) = (Vec::new(), Vec::new(), Vec::new());
            for &id in batch {
                let old = cursor.seek(stream, id.parts());
                let new = match decide(stream, id, old.map(delivery_in)) {
                    Update::Set(delivery) => Some(self.next_row(id, delivery)),
                    Update::Remove if old.is_some() => None,
                    Update::Remove | Update::Keep => continue,
                };
                cursor.set(stream, new);
                removed.extend(new.is_none().then_some(id));
                if self.is_searchable() {
                    self.added = self.added.wrapping_add(old.is_none().into());
                    note(&mut dated, [old, new].map(|row| row.map(dated_row)));
                } else {
                    note(&mut owned, [old, new].map(|row| row.map(consumer_row)));
                }
                if self.layout == Layout::SortedByTime {
                    note(&mut timed, [old, new].map(|row| row.map(time_row)));
                }
            }
            cursor.close(stream);
            apply(stream, self.by_consumer(), &mut owned);
            apply(stream, self.by_consumer_dated(), &mut dated);
            apply(stream, self.by_time(), &mut timed);
            self.recount(stream, &owned);
            self.recount(stream, &dated);
            if !removed.is_empty() {
                self.count_removed(stream, removed.len());
                stream.note_loose(removed);
            }
        }
    }

    fn count_removed(&self, stream: &mut Collection<'_>, count: usize) {
        if self.is_searchable() {
            let mut acknowledged = self.acknowledged(stream);
            acknowledged.removed = acknowledged.removed.wrapping_add(count as u64);
            let record = acknowledged.encode_with(&[]);
            self.section(Topic::Acknowledged).put(stream, &[], &record);
        }
    }

    const fn next_row(
        &mut self,
        id: StreamId,
        Delivery { owner, time_ms, count }: Delivery,
    ) -> Row {
        self.deliveries_made = self.deliveries_made.wrapping_add(1);
        let [ms, sequence] = id.parts();
        [ms, sequence, owner.0, time_ms, count, self.deliveries_made]
    }

    /// `by_consumer` is sorted.
    fn recount<const N: usize>(&self, stream: &mut Collection<'_>, by_consumer: &Changes<N>) {
        for changes in by_consumer.chunk_by(|one, other| one.0[0] == other.0[0]) {
            let owner = ConsumerId(changes[0].0[0]);
            let gain = changes.iter().map(|&(_, is_added)| if is_added { 1 } else { -1 }).sum();
            let count = self.owned_rows(stream, owner).saturating_add_signed(gain);
            self.section(Topic::Counts).put_numbers(stream, &owner.key(), &[count]);
        }
    }
}

fn note<const N: usize>(changes: &mut Changes<N>, [old, new]: [Option<[u64; N]>; 2]) {
    if old != new {
        changes.extend(old.map(|row| (row, false)));
        changes.extend(new.map(|row| (row, true)));
    }
}

/// The sort is stable, so the last change of a row stands.
fn apply<const K: usize, const N: usize>(
    stream: &mut Collection<'_>,
    index: Table<K, N>,
    changes: &mut Changes<N>,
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

const fn delivery_in([_, _, owner, time_ms, count, _]: Row) -> Delivery {
    Delivery { owner: ConsumerId(owner), time_ms, count }
}

const fn id_in(&[ms, sequence, ..]: &Row) -> StreamId {
    StreamId::new(ms, sequence)
}

/// An entry that was released has always been idle, whatever date a payload has given it.
const fn age_of(&[_, _, owner, time_ms, _, serial]: &Row) -> Age {
    [if owner == ConsumerId::NOBODY.0 { 0 } else { time_ms }, serial]
}

/// Nothing asks for a consumer's entries in the order of time, so these need no serial numbers.
const fn dated_row([ms, sequence, owner, time_ms, ..]: Row) -> [u64; 5] {
    [owner, ms, sequence, time_ms, 0]
}

const fn consumer_row([ms, sequence, owner, ..]: Row) -> [u64; 3] {
    [owner, ms, sequence]
}

const fn time_row([ms, sequence, _, time_ms, _, serial]: Row) -> [u64; 4] {
    [time_ms, serial, ms, sequence]
}

fn count_in(value: &[u8]) -> u64 {
    numbers_in::<1>(value)[0]
}
