//! A stream's consumer groups, and their consumers.
//!
//! Both are looked up by name, but other records refer to them by number. So a name is stored once or twice, however
//! many entries are pending.

use sunstar_base::ReplayRules;
use sunstar_rdb::StreamId;

use super::records::{
    GROUP_DIRECTORY, MetadataSection, RecordType, TYPE_OFFSET, decode_varints, group_number_of,
};
use crate::collection::element::Element;
use crate::collection::value::Collection;

/// A copy of a consumer group's record. After changing it or passing it as `&mut`, call [`Collection::put_group`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamGroup {
    /// The ID of the last entry delivered to the group.
    pub last_id: StreamId,
    /// The number of entries ever added up to `last_id`, if known.
    pub entries_read: Option<u64>,
    number: u64,
    /// The most recently assigned consumer ID. Only increases.
    last_consumer_id: u64,
    /// The serial number of the newest delivery, which orders those of one millisecond. Increases.
    pub(super) last_delivery_serial: u64,
    pub(super) table_layout: PendingTableLayout,
    /// How many pending entries were ever inserted, wrapping on overflow. Kept only in the `WithAgeSummary` layout.
    pub(super) inserted_row_count: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PendingTableLayout {
    /// Pending entries are indexed by ID and by consumer. Cluster version 5 creates this layout.
    NoTimeIndex = 0,
    /// Pending entries are indexed by ID, by consumer and by delivery time. The time index is built on first use.
    WithTimeTable = 1,
    /// The layout from cluster version 6 on. Pending entries are indexed by ID and by consumer, and each index block
    /// records its oldest delivery time, to speed up searches by time. Acknowledged entries are removed in batches.
    WithAgeSummary = 2,
}

/// A consumer's number in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConsumerId(pub(super) u64);

/// A copy of a consumer's record. Times are Unix timestamps in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Consumer {
    /// The ID by which pending entries refer to this consumer.
    pub id: ConsumerId,
    /// When the consumer last requested entries.
    pub seen_ms: u64,
    /// When the consumer last received entries.
    pub active_ms: Option<u64>,
}

impl ConsumerId {
    /// The placeholder owner of pending entries that were released and belong to no consumer.
    pub const UNOWNED: Self = Self(0);

    pub(super) const fn key(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }
}

impl Collection<'_> {
    /// Returns the stream's consumer group called `name`.
    pub fn group(&self, name: &[u8]) -> Option<StreamGroup> {
        GROUP_DIRECTORY.get(self, name).map(StreamGroup::decode)
    }

    /// Returns the stream's consumer groups, sorted by name.
    pub fn groups(&self) -> impl Iterator<Item = (&[u8], StreamGroup)> {
        GROUP_DIRECTORY.records_from(self, &[]).map(|it| (it.name, StreamGroup::decode(it.value)))
    }

    /// Returns the number of consumer groups.
    pub fn group_count(&self) -> usize {
        GROUP_DIRECTORY.rank_range(self).len()
    }

    /// Adds a consumer group. The name must be new, and the stream must already have a header.
    pub fn add_group(
        &mut self,
        name: &[u8],
        (last_id, entries_read): (StreamId, Option<u64>),
        rules: ReplayRules,
    ) -> StreamGroup {
        use PendingTableLayout::{NoTimeIndex, WithAgeSummary};
        let number = group_number_of(self.at(self.len() - 1)).saturating_add(1);
        let is_searchable = rules.searches_pending_entries();
        let table_layout = if is_searchable { WithAgeSummary } else { NoTimeIndex };
        let group =
            StreamGroup { last_id, entries_read, number, table_layout, ..StreamGroup::decode(&[]) };
        if group.has_time_index() && last_id == StreamId::ZERO {
            self.mark_untrimmable(&[], StreamId::MAX);
        }
        // Write this record even with a zero count. Records sort by consumer group number, so if every group has one,
        // the stream's last record shows the highest number in use.
        let counts = group.section(RecordType::PendingCounts);
        counts.put_varints(self, &ConsumerId::UNOWNED.key(), &[0]);
        self.put_group(name, &group);
        group
    }

    /// Writes a modified consumer group's record back to the stream.
    pub fn put_group(&mut self, name: &[u8], group: &StreamGroup) {
        let StreamGroup { number, last_consumer_id, inserted_row_count, .. } = *group;
        let serial = group.last_delivery_serial;
        let ([ms, sequence], read) =
            (group.last_id.parts(), encode_optional_u64(group.entries_read));
        let layout = group.table_layout as u64;
        let numbers =
            [number, ms, sequence, read, last_consumer_id, serial, layout, inserted_row_count];
        let count = 7 + usize::from(group.has_time_index());
        GROUP_DIRECTORY.put_varints(self, name, &numbers[..count]);
    }

    /// Removes a group with its consumers and pending entries.
    pub fn remove_group(&mut self, name: &[u8], group: &StreamGroup) {
        let [first, last] = [RecordType::ConsumersByName, RecordType::LastAgeSummaryLevel]
            .map(|it| group.section(it).rank_range(self));
        self.remove_range(first.start..last.end);
        GROUP_DIRECTORY.remove(self, name);
        self.lower_trim_frontier(StreamId::ZERO);
    }
}

impl StreamGroup {
    /// The maximum length of a consumer group's or consumer's name, in bytes.
    pub const NAME_MAX: usize = sunstar_rdb::ConsumerGroup::NAME_MAX;

    /// Returns the group's consumer called `name`.
    pub fn consumer(&self, stream: &Collection<'_>, name: &[u8]) -> Option<Consumer> {
        self.section(RecordType::ConsumersByName).get(stream, name).map(Consumer::decode)
    }

    /// Returns the group's consumers, sorted by name.
    pub fn consumers<'a>(
        &self,
        stream: &'a Collection<'a>,
    ) -> impl Iterator<Item = (&'a [u8], Consumer)> + use<'a> {
        let records = self.section(RecordType::ConsumersByName).records_from(stream, &[]);
        records.map(|it| (it.name, Consumer::decode(it.value)))
    }

    /// Returns the number of consumers in the group.
    pub fn consumer_count(&self, stream: &Collection<'_>) -> usize {
        self.section(RecordType::ConsumersByName).rank_range(stream).len()
    }

    /// Returns a consumer's name, which is empty for [`ConsumerId::UNOWNED`].
    pub fn consumer_name<'a>(&self, stream: &'a Collection<'_>, id: ConsumerId) -> &'a [u8] {
        self.section(RecordType::ConsumerNamesById).get(stream, &id.key()).unwrap_or_default()
    }

    /// Adds a consumer, whose name must not exist in the group yet.
    pub fn add_consumer(
        &mut self,
        stream: &mut Collection<'_>,
        name: &[u8],
        seen_ms: u64,
    ) -> Consumer {
        self.last_consumer_id = self.last_consumer_id.saturating_add(1);
        let consumer = Consumer { id: ConsumerId(self.last_consumer_id), seen_ms, active_ms: None };
        self.section(RecordType::ConsumerNamesById).put(stream, &consumer.id.key(), name);
        self.put_consumer(stream, name, &consumer);
        consumer
    }

    /// Writes a modified consumer's record back to the stream.
    pub fn put_consumer(&self, stream: &mut Collection<'_>, name: &[u8], consumer: &Consumer) {
        let numbers = [consumer.id.0, consumer.seen_ms, encode_optional_u64(consumer.active_ms)];
        self.section(RecordType::ConsumersByName).put_varints(stream, name, &numbers);
    }

    /// Removes a consumer that has no pending entries.
    pub fn remove_consumer(&self, stream: &mut Collection<'_>, name: &[u8], id: ConsumerId) {
        // Flush deferred acknowledgements first, or they would later recreate the consumer's count record.
        self.flush_acks(stream);
        self.section(RecordType::ConsumersByName).remove(stream, name);
        self.section(RecordType::ConsumerNamesById).remove(stream, &id.key());
        self.section(RecordType::PendingCounts).remove(stream, &id.key());
    }

    /// Returns whether the group's pending entries can be searched by delivery time.
    pub const fn has_time_index(&self) -> bool {
        matches!(self.table_layout, PendingTableLayout::WithAgeSummary)
    }

    pub(super) const fn section(&self, topic: RecordType) -> MetadataSection {
        MetadataSection::new(self.number, topic)
    }

    pub(super) fn decode(value: &[u8]) -> Self {
        let [number, ms, sequence, read, last_consumer_id, serial, layout, inserted_row_count] =
            decode_varints(value);
        let table_layout = match layout {
            0 => PendingTableLayout::NoTimeIndex,
            1 => PendingTableLayout::WithTimeTable,
            _ => PendingTableLayout::WithAgeSummary,
        };
        Self {
            last_id: StreamId::new(ms, sequence),
            entries_read: read.checked_sub(1),
            number,
            last_consumer_id,
            last_delivery_serial: serial,
            table_layout,
            inserted_row_count,
        }
    }
}

impl Consumer {
    fn decode(value: &[u8]) -> Self {
        let [id, seen_ms, active] = decode_varints(value);
        Self { id: ConsumerId(id), seen_ms, active_ms: active.checked_sub(1) }
    }
}

fn encode_optional_u64(number: Option<u64>) -> u64 {
    number.map_or(0, |it| it.wrapping_add(1))
}

pub(super) fn needs_cluster_version_6(record: Element<'_>) -> bool {
    match (group_number_of(record), record.name[TYPE_OFFSET]) {
        (0, 0) => StreamGroup::decode(record.value).has_time_index(),
        (group, topic) => group == 0 || topic > RecordType::PendingByTime as u8,
    }
}
