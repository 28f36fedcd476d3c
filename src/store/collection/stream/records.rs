//! The elements of a stream behind its entries: how they are named, and the numbers that they hold.
//!
//! A restore can load any record. So every value reads as something, and nothing panics on records that disagree.

use std::ops::Range;

use sunstar_base::limits::VALUE_MAX;
use sunstar_rdb::StreamId;

use crate::collection::element::{Element, Kind};
use crate::collection::large;
use crate::collection::value::{Collection, charged};

/// The highest ID, behind which records sort; the group's number; the topic.
const GROUP_AT: usize = 16;
pub(super) const TOPIC_AT: usize = GROUP_AT + 8;
const PREFIX_BYTES: usize = TOPIC_AT + 1;

/// The groups by name. No group has the number 0.
pub(super) const GROUPS: Section = Section::of(0, Topic::Directory);

/// What else belongs to no group: the names of fields, and what is known of protected entries.
pub(super) const PAGES: Section = Section::numbered(0, 1);
pub(super) const FRONTIER: Section = Section::numbered(0, 2);
pub(super) const LOOSE: Section = Section::numbered(0, 3);

/// What a group's records are about.
#[derive(Clone, Copy)]
pub(super) enum Topic {
    /// Consumers by name.
    Directory = 0,
    /// Their names by number.
    Names = 1,
    /// How many pending entries each has.
    Counts = 2,
    /// Pending entries by ID, by consumer and by the time of their delivery.
    ById = 3,
    ByConsumer = 4,
    ByTime = 5,
    /// The latest acknowledgements.
    Acknowledged = 6,
    /// Pending entries by consumer, with their dates. Its summaries have the odd topics that follow.
    ByConsumerDated = 7,
    /// The first summary of the table by ID. Further ones have the even topics that follow.
    ByIdSummary = 8,
    /// No summary has a higher topic.
    Last = 254,
}

/// The records of one group and topic, which are neighbours and sorted by their keys.
#[derive(Clone, Copy)]
pub(super) struct Section([u8; PREFIX_BYTES]);

impl Section {
    pub(super) const fn of(group: u64, topic: Topic) -> Self {
        Self::numbered(group, topic as u8)
    }

    const fn numbered(group: u64, topic: u8) -> Self {
        let mut prefix = [0xFF; PREFIX_BYTES];
        let (number, last) = prefix.split_at_mut(GROUP_AT).1.split_at_mut(TOPIC_AT - GROUP_AT);
        number.copy_from_slice(&group.to_be_bytes());
        last[0] = topic;
        Self(prefix)
    }

    /// Where the summary of this table is. Each level takes at least twice the writes of the last, so topics do not run out.
    pub(super) fn above(mut self) -> Option<Self> {
        let topic = self.0[TOPIC_AT].checked_add(2).filter(|&it| it <= Topic::Last as u8)?;
        self.0[TOPIC_AT] = topic;
        Some(self)
    }

    pub(super) const fn prefix(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn get<'a>(self, stream: &'a Collection<'_>, key: &[u8]) -> Option<&'a [u8]> {
        self.with_name(key, |name| stream.get(name))
    }

    /// The same without a charge, for records that calls of earlier versions look for in vain.
    pub(super) fn peek<'a>(self, stream: &'a Collection<'_>, key: &[u8]) -> Option<&'a [u8]> {
        let items = stream.tree()?;
        self.with_name(key, |name| items.get((u64::MAX, name))).map(|it| it.value)
    }

    pub(super) fn put(self, stream: &mut Collection<'_>, key: &[u8], value: &[u8]) {
        self.with_name(key, |name| stream.put(name, value));
    }

    pub(super) fn put_numbers(self, stream: &mut Collection<'_>, key: &[u8], numbers: &[u64]) {
        let mut value = Vec::with_capacity(size_of_val(numbers));
        for &number in numbers {
            push_number(&mut value, number);
        }
        self.put(stream, key, &value);
    }

    pub(super) fn remove(self, stream: &mut Collection<'_>, key: &[u8]) {
        self.with_name(key, |name| stream.remove(name));
    }

    /// The ranks of all its records.
    pub(super) fn ranks(self, stream: &Collection<'_>) -> Range<usize> {
        let mut next = self;
        next.0[TOPIC_AT] += 1;
        self.rank(stream, &[])..next.rank(stream, &[])
    }

    /// Its records from `key` on, each named by its key.
    pub(super) fn records_from<'a>(
        self,
        stream: &'a Collection<'a>,
        key: &[u8],
    ) -> impl Iterator<Item = Element<'a>> + use<'a> {
        let mut items = self.with_name(key, |name| {
            // Released entries replay by the charges for finding the rank, and then the element of that rank.
            stream.charge_lookup(name);
            stream.charge_lookup(&[]);
            stream.tree().map(|tree| tree.items_from((u64::MAX, name)))
        });
        let later = std::iter::from_fn(move || Some(charged(items.as_mut()?.next()?.into())));
        later.map_while(move |it| Some(Element { name: it.name.strip_prefix(&self.0)?, ..it }))
    }

    pub(super) fn rank(self, stream: &Collection<'_>, key: &[u8]) -> usize {
        self.with_name(key, |name| stream.rank_of(large::key_of(Kind::Stream, name)))
    }

    /// Each acknowledgement takes several names, so those of usual length are not allocated.
    fn with_name<T>(self, key: &[u8], work: impl FnOnce(&[u8]) -> T) -> T {
        let mut short = [0; 96];
        let Some(name) = short.get_mut(..PREFIX_BYTES + key.len()) else {
            // No record has so long a name, so the rest would make no difference.
            return work(&[&self.0, &key[..key.len().min(VALUE_MAX)]].concat());
        };
        name[..PREFIX_BYTES].copy_from_slice(&self.0);
        name[PREFIX_BYTES..].copy_from_slice(key);
        work(name)
    }
}

pub(super) fn is_name(name: &[u8]) -> bool {
    (PREFIX_BYTES..=VALUE_MAX).contains(&name.len()) && StreamId::from_bytes(name) == StreamId::MAX
}

/// The number of the group that an element belongs to; 0 if there is none.
pub(super) fn group_of(element: Element<'_>) -> u64 {
    let number = element.name.get(GROUP_AT..).and_then(<[u8]>::first_chunk);
    number.map_or(0, |number| u64::from_be_bytes(*number))
}

/// LEB128: seven bits a byte, the lowest first.
#[inline]
pub(super) fn push_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

/// 0 if the bytes have ended.
#[inline(always)]
#[expect(
    clippy::inline_always,
    reason = "most numbers have a byte or two, and a block has hundreds"
)]
pub(super) fn take_number(bytes: &mut &[u8]) -> u64 {
    let number;
    (number, *bytes) = match **bytes {
        [low @ ..0x80, ref rest @ ..] => (low.into(), rest),
        [low, high @ ..0x80, ref rest @ ..] => (u64::from(low & 0x7F) | u64::from(high) << 7, rest),
        _ => split_long_number(bytes),
    };
    number
}

/// The number of any length that `bytes` begin with, and the bytes behind it.
#[inline]
fn split_long_number(mut bytes: &[u8]) -> (u64, &[u8]) {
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

pub(super) fn numbers_in<const N: usize>(mut bytes: &[u8]) -> [u64; N] {
    std::array::from_fn(|_| take_number(&mut bytes))
}
