//! A stream's consumer groups, and their consumers.
//!
//! Both are found by name, and are known by a number everywhere else: a name is stored once or twice, however many
//! entries are pending.

use sunstar_base::Rules;
use sunstar_rdb::StreamId;

use super::records::{GROUPS, Section, TOPIC_AT, Topic, group_of, numbers_in};
use crate::collection::element::Element;
use crate::collection::value::Collection;

/// A copy of a group's record. Whoever changes it, or passes it as `&mut`, then calls [`Collection::put_group`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Group {
    /// Higher IDs are new to the group.
    pub last: StreamId,
    /// How many entries were ever added up to `last`, if that is known.
    pub entries_read: Option<u64>,
    number: u64,
    /// The number of the newest consumer. Increases.
    consumers_made: u64,
    /// The serial number of the newest delivery, which orders those of one millisecond. Increases.
    pub(super) deliveries_made: u64,
    pub(super) layout: Layout,
    /// How many rows the table by ID has gained, if it is searchable. Wraps.
    pub(super) added: u64,
}

/// Which tables a group has for its pending entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    /// Those by ID and by consumer, as cluster version 5 makes them.
    Plain = 0,
    /// Also that by time, from the first use of that order on.
    SortedByTime = 1,
    /// Those by ID and by consumer have summaries, and acknowledgements are listed. From cluster version 6 on.
    Searchable = 2,
}

/// A consumer's number in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConsumerId(pub(super) u64);

/// A copy of a consumer's record. Times are dates, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Consumer {
    /// What its pending entries know it by.
    pub id: ConsumerId,
    /// When it last asked for entries.
    pub seen_ms: u64,
    /// When it last got some.
    pub active_ms: Option<u64>,
}

impl ConsumerId {
    /// The owner of entries that were released.
    pub const NOBODY: Self = Self(0);

    pub(super) const fn key(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }
}

impl Collection<'_> {
    /// A stream's group of this name.
    pub fn group(&self, name: &[u8]) -> Option<Group> {
        GROUPS.get(self, name).map(Group::decode)
    }

    /// All its groups, by name.
    pub fn groups(&self) -> impl Iterator<Item = (&[u8], Group)> {
        GROUPS.records_from(self, &[]).map(|it| (it.name, Group::decode(it.value)))
    }

    /// How many those are.
    pub fn group_count(&self) -> usize {
        GROUPS.ranks(self).len()
    }

    /// Adds a group of a new name to a stream that has its header.
    pub fn add_group(
        &mut self,
        name: &[u8],
        (last, entries_read): (StreamId, Option<u64>),
        rules: Rules,
    ) -> Group {
        let number = group_of(self.at(self.len() - 1)).saturating_add(1);
        let layout =
            if rules.searches_pending_entries() { Layout::Searchable } else { Layout::Plain };
        let group = Group { last, entries_read, number, layout, ..Group::decode(&[]) };
        if group.is_searchable() && last == StreamId::ZERO {
            self.note_protected(&[], StreamId::MAX);
        }
        // With this record, which stays, the stream's last element always has the highest number in use.
        group.section(Topic::Counts).put_numbers(self, &ConsumerId::NOBODY.key(), &[0]);
        self.put_group(name, &group);
        group
    }

    /// Stores a group that has changed.
    pub fn put_group(&mut self, name: &[u8], group: &Group) {
        let Group { number, consumers_made, deliveries_made, added, .. } = *group;
        let ([ms, sequence], read) = (group.last.parts(), stored(group.entries_read));
        let layout = group.layout as u64;
        let numbers = [number, ms, sequence, read, consumers_made, deliveries_made, layout, added];
        GROUPS.put_numbers(self, name, &numbers[..7 + usize::from(group.is_searchable())]);
    }

    /// Removes a group with its consumers and pending entries.
    pub fn remove_group(&mut self, name: &[u8], group: &Group) {
        let [first, last] = [Topic::Directory, Topic::Last].map(|it| group.section(it).ranks(self));
        self.remove_range(first.start..last.end);
        GROUPS.remove(self, name);
        self.note_unprotected_from(StreamId::ZERO);
    }
}

impl Group {
    /// Bytes in the name of a group or a consumer, at most.
    pub const NAME_MAX: usize = sunstar_rdb::ConsumerGroup::NAME_MAX;

    /// Its consumer of this name.
    pub fn consumer(&self, stream: &Collection<'_>, name: &[u8]) -> Option<Consumer> {
        self.section(Topic::Directory).get(stream, name).map(Consumer::decode)
    }

    /// All its consumers, by name.
    pub fn consumers<'a>(
        &self,
        stream: &'a Collection<'a>,
    ) -> impl Iterator<Item = (&'a [u8], Consumer)> + use<'a> {
        let records = self.section(Topic::Directory).records_from(stream, &[]);
        records.map(|it| (it.name, Consumer::decode(it.value)))
    }

    /// How many those are.
    pub fn consumer_count(&self, stream: &Collection<'_>) -> usize {
        self.section(Topic::Directory).ranks(stream).len()
    }

    /// A consumer's name. That of [`ConsumerId::NOBODY`] is empty.
    pub fn name_of<'a>(&self, stream: &'a Collection<'_>, id: ConsumerId) -> &'a [u8] {
        self.section(Topic::Names).get(stream, &id.key()).unwrap_or_default()
    }

    /// Adds a consumer of a new name.
    pub fn add_consumer(
        &mut self,
        stream: &mut Collection<'_>,
        name: &[u8],
        seen_ms: u64,
    ) -> Consumer {
        self.consumers_made = self.consumers_made.saturating_add(1);
        let consumer = Consumer { id: ConsumerId(self.consumers_made), seen_ms, active_ms: None };
        self.section(Topic::Names).put(stream, &consumer.id.key(), name);
        self.put_consumer(stream, name, &consumer);
        consumer
    }

    /// Stores a consumer that has changed.
    pub fn put_consumer(&self, stream: &mut Collection<'_>, name: &[u8], consumer: &Consumer) {
        let numbers = [consumer.id.0, consumer.seen_ms, stored(consumer.active_ms)];
        self.section(Topic::Directory).put_numbers(stream, name, &numbers);
    }

    /// Removes a consumer that has no pending entries.
    pub fn remove_consumer(&self, stream: &mut Collection<'_>, name: &[u8], id: ConsumerId) {
        // Its count would come back with the rows that are still to go.
        self.settle(stream);
        self.section(Topic::Directory).remove(stream, name);
        self.section(Topic::Names).remove(stream, &id.key());
        self.section(Topic::Counts).remove(stream, &id.key());
    }

    /// Whether its pending entries can be searched by their dates.
    pub const fn is_searchable(&self) -> bool {
        matches!(self.layout, Layout::Searchable)
    }

    pub(super) const fn section(&self, topic: Topic) -> Section {
        Section::of(self.number, topic)
    }

    pub(super) fn decode(value: &[u8]) -> Self {
        let [number, ms, sequence, read, consumers_made, deliveries_made, layout, added] =
            numbers_in(value);
        let (last, entries_read) = (StreamId::new(ms, sequence), read.checked_sub(1));
        let layout = match layout {
            0 => Layout::Plain,
            1 => Layout::SortedByTime,
            _ => Layout::Searchable,
        };
        Self { last, entries_read, number, consumers_made, deliveries_made, layout, added }
    }
}

impl Consumer {
    fn decode(value: &[u8]) -> Self {
        let [id, seen_ms, active] = numbers_in(value);
        Self { id: ConsumerId(id), seen_ms, active_ms: active.checked_sub(1) }
    }
}

fn stored(number: Option<u64>) -> u64 {
    number.map_or(0, |it| it.wrapping_add(1))
}

/// Whether cluster version 5 does not know a record.
pub(super) fn is_of_version_6(record: Element<'_>) -> bool {
    match (group_of(record), record.name[TOPIC_AT]) {
        (0, 0) => Group::decode(record.value).is_searchable(),
        (group, topic) => group == 0 || topic > Topic::ByTime as u8,
    }
}
