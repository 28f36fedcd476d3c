//! The names and number encoding of the metadata records that follow a stream's entries.
//!
//! A restore can load arbitrary records, so every value must decode, and inconsistent records must not cause a panic.

use std::ops::Range;

use sunstar_base::limits::VALUE_MAX;
use sunstar_rdb::StreamId;

use crate::collection::element::{Element, Kind};
use crate::collection::large;
use crate::collection::value::{Collection, charge_element_read};

/// Offsets in a record's name, which consists of the highest stream ID (so that records sort after all entries), the
/// consumer group's number, and the record type.
const GROUP_NUMBER_OFFSET: usize = 16;
pub(super) const TYPE_OFFSET: usize = GROUP_NUMBER_OFFSET + 8;
const RECORD_NAME_PREFIX_BYTES: usize = TYPE_OFFSET + 1;

/// The stream's records that list its consumer groups by name. They use group number 0, which no group has.
pub(super) const GROUP_DIRECTORY: MetadataSection =
    MetadataSection::new(0, RecordType::ConsumersByName);

/// The sections of a stream's metadata that hold its deduplicated field names and the progress of `XTRIM ACKED`.
pub(super) const FIELD_NAME_PAGES_SECTION: MetadataSection =
    MetadataSection::from_group_and_type_byte(0, 1);
pub(super) const TRIM_FRONTIER_SECTION: MetadataSection =
    MetadataSection::from_group_and_type_byte(0, 2);
pub(super) const TRIM_CANDIDATES_SECTION: MetadataSection =
    MetadataSection::from_group_and_type_byte(0, 3);

/// The type of a consumer group's metadata record.
#[derive(Clone, Copy)]
pub(super) enum RecordType {
    /// The records that map consumer names to consumers.
    ConsumersByName = 0,
    /// Consumer names by consumer ID.
    ConsumerNamesById = 1,
    PendingCounts = 2,
    /// Pending entries by ID, by consumer and by the time of their delivery.
    PendingById = 3,
    PendingByConsumer = 4,
    PendingByTime = 5,
    /// The recently acknowledged stream entries that are not yet removed from the tables of pending entries.
    DeferredAcks = 6,
    /// Pending entries sorted by consumer, with delivery times. Types 9, 11, … index them by oldest delivery.
    PendingByConsumerWithTime = 7,
    /// A multi-level index of the oldest delivery per block of `PendingById`. Higher levels use types 10, 12 and so on.
    AgeSummary = 8,
    /// The upper bound on record types for the indexes of oldest pending entries, which use one type per index level.
    LastAgeSummaryLevel = 254,
}

/// The contiguous, key-sorted records of one record type, for one consumer group or for the whole stream.
#[derive(Clone, Copy)]
pub(super) struct MetadataSection([u8; RECORD_NAME_PREFIX_BYTES]);

impl MetadataSection {
    pub(super) const fn new(group: u64, topic: RecordType) -> Self {
        Self::from_group_and_type_byte(group, topic as u8)
    }

    const fn from_group_and_type_byte(group: u64, topic: u8) -> Self {
        let mut prefix = [0xFF; RECORD_NAME_PREFIX_BYTES];
        let (_, rest) = prefix.split_at_mut(GROUP_NUMBER_OFFSET);
        let (number, last) = rest.split_at_mut(TYPE_OFFSET - GROUP_NUMBER_OFFSET);
        number.copy_from_slice(&group.to_be_bytes());
        last[0] = topic;
        Self(prefix)
    }

    /// Returns where the next level up is stored in the index that finds the oldest pending entry. Each level uses up a
    /// record type number, but they do not run out, because the level count is logarithmic in the writes.
    pub(super) fn summary_section(mut self) -> Option<Self> {
        self.0[TYPE_OFFSET] = self.0[TYPE_OFFSET].checked_add(2)?;
        (self.0[TYPE_OFFSET] <= RecordType::LastAgeSummaryLevel as u8).then_some(self)
    }

    pub(super) const fn prefix(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn get<'a>(self, stream: &'a Collection<'_>, key: &[u8]) -> Option<&'a [u8]> {
        self.with_record_name(key, |name| stream.get(name))
    }

    /// Like `get`, but not metered, because earlier cluster versions lack these records and charged no lookup.
    pub(super) fn get_unmetered<'a>(
        self,
        stream: &'a Collection<'_>,
        key: &[u8],
    ) -> Option<&'a [u8]> {
        let items = stream.stream_tree()?;
        self.with_record_name(key, |name| items.get((u64::MAX, name))).map(|it| it.value)
    }

    pub(super) fn put(self, stream: &mut Collection<'_>, key: &[u8], value: &[u8]) {
        self.with_record_name(key, |name| stream.put(name, value));
    }

    pub(super) fn put_varints(self, stream: &mut Collection<'_>, key: &[u8], numbers: &[u64]) {
        let mut value = Vec::with_capacity(size_of_val(numbers));
        for &number in numbers {
            push_varint(&mut value, number);
        }
        self.put(stream, key, &value);
    }

    pub(super) fn remove(self, stream: &mut Collection<'_>, key: &[u8]) {
        self.with_record_name(key, |name| stream.remove(name));
    }

    pub(super) fn rank_range(self, stream: &Collection<'_>) -> Range<usize> {
        let mut next = self;
        next.0[TYPE_OFFSET] += 1;
        self.record_rank(stream, &[])..next.record_rank(stream, &[])
    }

    /// Returns the section's records from `key` on, with the section prefix stripped from their names.
    pub(super) fn records_from<'a>(
        self,
        stream: &'a Collection<'a>,
        key: &[u8],
    ) -> impl Iterator<Item = Element<'a>> + use<'a> {
        let mut items = self.with_record_name(key, |name| {
            // This is one lookup, but charge for two (rank, then element), so old log entries replay at their original
            // cost.
            stream.charge_lookup_cost(name);
            stream.charge_lookup_cost(&[]);
            stream.stream_tree().map(|tree| tree.items_from((u64::MAX, name)))
        });
        let later = std::iter::from_fn(move || items.as_mut()?.next());
        let later = later.map(|item| charge_element_read(item.into()));
        later.map_while(move |it| Some(Element { name: it.name.strip_prefix(&self.0)?, ..it }))
    }

    pub(super) fn record_rank(self, stream: &Collection<'_>, key: &[u8]) -> usize {
        self.with_record_name(key, |name| stream.rank_of(large::tree_key(Kind::Stream, name)))
    }

    /// Calls `work` with the full record name for `key`. Short names avoid allocation, as each `XACK` needs several.
    fn with_record_name<T>(self, key: &[u8], work: impl FnOnce(&[u8]) -> T) -> T {
        let mut short = [0; 96];
        let Some(name) = short.get_mut(..RECORD_NAME_PREFIX_BYTES + key.len()) else {
            // Truncating an oversized key cannot cause a false match: the name is still longer than that of any record.
            return work(&[&self.0, &key[..key.len().min(VALUE_MAX)]].concat());
        };
        name[..RECORD_NAME_PREFIX_BYTES].copy_from_slice(&self.0);
        name[RECORD_NAME_PREFIX_BYTES..].copy_from_slice(key);
        work(name)
    }
}

pub(super) fn is_metadata_record_name(name: &[u8]) -> bool {
    (RECORD_NAME_PREFIX_BYTES..=VALUE_MAX).contains(&name.len())
        && StreamId::from_bytes(name) == StreamId::MAX
}

/// Returns the number of the consumer group that a stream element belongs to, or 0 if there is none.
pub(super) fn group_number_of(element: Element<'_>) -> u64 {
    let number = element.name.get(GROUP_NUMBER_OFFSET..).and_then(<[u8]>::first_chunk);
    number.map_or(0, |number| u64::from_be_bytes(*number))
}

/// Appends a number in LEB128 encoding: seven bits per byte, the lowest first.
#[inline]
pub(super) fn push_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

/// Reads a LEB128 number. Returns 0 if `bytes` is empty.
#[inline(always)]
#[expect(
    clippy::inline_always,
    reason = "most numbers have a byte or two, and a block has hundreds"
)]
pub(super) fn take_varint(bytes: &mut &[u8]) -> u64 {
    let number;
    (number, *bytes) = match **bytes {
        [low @ ..0x80, ref rest @ ..] => (low.into(), rest),
        [low, high @ ..0x80, ref rest @ ..] => (u64::from(low & 0x7F) | u64::from(high) << 7, rest),
        _ => split_long_varint(bytes),
    };
    number
}

/// Decodes a LEB128 number of any length, and returns it with the remaining bytes.
#[inline]
fn split_long_varint(mut bytes: &[u8]) -> (u64, &[u8]) {
    let (mut number, mut shift) = (0, 0);
    while shift < u64::BITS
        && let Some(&byte) = bytes.split_off_first()
    {
        number |= u64::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            break;
        }
        shift += 7;
    }
    (number, bytes)
}

pub(super) fn decode_varints<const N: usize>(mut bytes: &[u8]) -> [u64; N] {
    std::array::from_fn(|_| take_varint(&mut bytes))
}
