//! The entries that a group has delivered, and that nobody has acknowledged yet.
//!
//! **Invariant:** the table by ID has the facts. The table by consumer, the counts, and the table by time if the group
//! has one, follow from it, because only [`Group::update`] changes any of them.

use sunstar_meter as meter;
use sunstar_rdb::StreamId;

use super::group::{ConsumerId, Group};
use super::records::{Topic, numbers_in};
use super::rows::Table;
use crate::collection::value::Collection;

/// So many changes of an index are sorted and made together.
const BATCH: usize = 4_096;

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
        let rows = self.by_id().rows_from(stream, first.parts());
        rows.map(|row| (StreamId::new(row[0], row[1]), delivery_in(row)))
    }

    /// The highest ID that is pending.
    pub fn last_pending(&self, stream: &Collection<'_>) -> Option<StreamId> {
        self.by_id().last(stream).map(|row| StreamId::new(row[0], row[1]))
    }

    /// The IDs from `first` on that are pending with one consumer.
    pub fn owned_from<'a>(
        &self,
        stream: &'a Collection<'a>,
        owner: ConsumerId,
        first: StreamId,
    ) -> impl Iterator<Item = StreamId> + use<'a> {
        let [ms, sequence] = first.parts();
        let rows = self.by_consumer().rows_from(stream, [owner.0, ms, sequence]);
        rows.map_while(move |[its, ms, sequence]| {
            (its == owner.0).then(|| StreamId::new(ms, sequence))
        })
    }

    /// Whether [`Self::sort_by_time`] was called.
    pub const fn is_sorted_by_time(&self) -> bool {
        self.is_sorted_by_time
    }

    /// The pending IDs with the dates of their deliveries, oldest first. It takes [`Self::sort_by_time`].
    pub fn oldest<'a>(
        &self,
        stream: &'a Collection<'a>,
    ) -> impl Iterator<Item = (StreamId, u64)> + use<'a> {
        assert!(self.is_sorted_by_time, "the caller has had it sorted");
        let rows = self.by_time().rows_from(stream, [0; 4]);
        rows.map(|[time_ms, _, ms, sequence]| (StreamId::new(ms, sequence), time_ms))
    }

    /// How many entries are pending with one consumer.
    pub fn owned_count(&self, stream: &Collection<'_>, owner: ConsumerId) -> u64 {
        self.section(Topic::Counts).get(stream, &owner.key()).map_or(0, count_in)
    }

    /// How many are pending in all. It adds up the consumers, which saves each acknowledgement a write.
    pub fn pending_count(&self, stream: &Collection<'_>) -> u64 {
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

    const fn by_id(&self) -> Table<2, 6> {
        Table(self.section(Topic::ById))
    }

    const fn by_consumer(&self) -> Table<3, 3> {
        Table(self.section(Topic::ByConsumer))
    }

    const fn by_time(&self) -> Table<4, 4> {
        Table(self.section(Topic::ByTime))
    }
}

/// Writing.
impl Group {
    /// Has `decide` say what becomes of each ID, one after another. It is fastest if they ascend.
    ///
    /// `decide` gets the ID's present delivery, and may look at the stream's entries but not at this group's.
    pub fn update(
        &mut self,
        stream: &mut Collection<'_>,
        ids: &[StreamId],
        decide: &mut dyn FnMut(&Collection<'_>, StreamId, Option<Delivery>) -> Update,
    ) {
        for batch in ids.chunks(BATCH) {
            let (mut cursor, mut owned, mut timed) =
                (self.by_id().cursor(), Vec::new(), Vec::new());
            for &id in batch {
                let old = cursor.seek(stream, id.parts());
                let new = match decide(stream, id, old.map(delivery_in)) {
                    Update::Set(delivery) => Some(self.next_row(id, delivery)),
                    Update::Remove if old.is_some() => None,
                    Update::Remove | Update::Keep => continue,
                };
                cursor.set(stream, new);
                note(&mut owned, [old, new].map(|row| row.map(consumer_row)));
                if self.is_sorted_by_time {
                    note(&mut timed, [old, new].map(|row| row.map(time_row)));
                }
            }
            cursor.close(stream);
            apply(stream, self.by_consumer(), &mut owned);
            apply(stream, self.by_time(), &mut timed);
            self.recount(stream, &owned);
        }
    }

    /// These IDs are not pending any more. Returns how many were. The group's own record stays as it is.
    pub fn acknowledge(mut self, stream: &mut Collection<'_>, ids: &[StreamId]) -> usize {
        let mut count = 0;
        self.update(stream, ids, &mut |_, _, old| {
            count += usize::from(old.is_some());
            Update::Remove
        });
        count
    }

    /// Builds the table by time, unless the group has it. Most groups never need it, and so do not pay for it.
    pub fn sort_by_time(&mut self, stream: &mut Collection<'_>) {
        let mut next = (!self.is_sorted_by_time).then_some(StreamId::ZERO);
        self.is_sorted_by_time = true;
        while let Some(first) = next {
            let rows = self.by_id().rows_from(stream, first.parts()).take(BATCH);
            let mut timed: Changes<4> = rows.map(|row| (time_row(row), true)).collect();
            next = timed
                .last()
                .and_then(|&([.., ms, sequence], _)| StreamId::new(ms, sequence).next());
            apply(stream, self.by_time(), &mut timed);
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
    fn recount(&self, stream: &mut Collection<'_>, by_consumer: &Changes<3>) {
        for changes in by_consumer.chunk_by(|one, other| one.0[0] == other.0[0]) {
            let owner = ConsumerId(changes[0].0[0]);
            let gain = changes.iter().map(|&(_, is_added)| if is_added { 1 } else { -1 }).sum();
            let count = self.owned_count(stream, owner).saturating_add_signed(gain);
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
fn apply<const N: usize>(
    stream: &mut Collection<'_>,
    index: Table<N, N>,
    changes: &mut Changes<N>,
) {
    meter::charge(2 * changes.len() as u64);
    changes.sort_by_key(|it| it.0);
    let mut cursor = index.cursor();
    for &(row, is_added) in &*changes {
        cursor.seek(stream, row);
        cursor.set(stream, is_added.then_some(row));
    }
    cursor.close(stream);
}

const fn delivery_in([_, _, owner, time_ms, count, _]: Row) -> Delivery {
    Delivery { owner: ConsumerId(owner), time_ms, count }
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
