//! A stream's entries, which are named by their IDs (`keys`) and hold their fields (`fields`).
//!
//! No entry has the ID `0-0`. That element is the header, so a stream without entries keeps its key.

use std::ops::Range;

use sunstar_base::Rules;
use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::limits::VALUE_MAX;
use sunstar_meter as meter;
use sunstar_rdb::StreamId;

use super::fields::{EntryFields, push_names, push_values};
use super::group;
use super::keys::{PACKED_END_MS, ShortKey, id_of, is_packed};
use super::names::{Names, PAGE_BYTES, Place};
use super::records::{self, PAGES};
use crate::collection::element::{Element, Kind};
use crate::collection::large;
use crate::collection::value::{Collection, Storage, charged};
use crate::tree::{Finger, Item, Tree};

const ID_BYTES: usize = 16;

/// Bytes of a header without its count, which is left out while it is zero, and with it.
const SHORT_HEADER: usize = 2 * ID_BYTES;
const LONG_HEADER: usize = SHORT_HEADER + 8;

/// Fewer entries are copied for undoing, rather than their nodes kept.
const CUT_MIN: usize = 256;

/// What a stream knows of entries that may be gone.
#[derive(Clone, Copy, Debug, Default)]
pub struct Header {
    /// New entries have higher IDs.
    pub last: StreamId,
    /// The highest ID that `XDEL` has removed.
    pub deleted: StreamId,
    /// How many entries were deleted or trimmed. Before cluster version 5 none is counted.
    pub removed: u64,
}

/// An entry of a stream.
#[derive(Clone, Copy, Debug)]
pub struct StreamEntry<'a> {
    /// Its ID.
    pub id: StreamId,
    /// Its names and values.
    pub fields: EntryFields<'a>,
}

/// Looks up a stream's entries by their IDs. Consecutive entries share one search, and one page of names.
pub struct EntryFinder<'a> {
    stream: &'a Collection<'a>,
    finger: Finger<'a>,
    names: Names<'a>,
}

impl<'a> EntryFinder<'a> {
    /// The fields of the entry with this ID.
    pub fn fields(&mut self, id: StreamId) -> Option<EntryFields<'a>> {
        self.find(id).map(|item| read(&mut self.names, item).fields)
    }

    /// Whether the stream has an entry with this ID.
    pub fn has(&mut self, id: StreamId) -> bool {
        self.find(id).is_some()
    }

    fn find(&mut self, id: StreamId) -> Option<Item<'a>> {
        let whole = id.to_bytes();
        self.stream.charge_lookup(&whole);
        let tree = self.stream.tree().filter(|_| id.0 > 0)?;
        let packed = ShortKey::of(id).and_then(|it| tree.get_near(&mut self.finger, it.key()));
        packed.or_else(|| tree.get_near(&mut self.finger, large::key_of(Kind::Stream, &whole)))
    }
}

impl Collection<'_> {
    /// A stream's header; zeros if it has none yet.
    pub fn header(&self) -> Header {
        let name = StreamId::ZERO.to_bytes();
        let first = self.tree().and_then(Tree::first).filter(|it| it.name == name);
        let value = first.map(|it| it.value).inspect(|_| self.charge_lookup(&name));
        value.or_else(|| self.get(&name)).map_or_else(Header::default, |bytes| Header {
            last: StreamId::from_bytes(bytes),
            deleted: StreamId::from_bytes(&bytes[ID_BYTES..]),
            removed: bytes[SHORT_HEADER..].try_into().map_or(0, u64::from_le_bytes),
        })
    }

    /// Adds or replaces a stream's header.
    pub fn set_header(&mut self, Header { last, deleted, removed }: Header) {
        let mut bytes = [0; LONG_HEADER];
        bytes[..SHORT_HEADER].copy_from_slice([last.to_bytes(), deleted.to_bytes()].as_flattened());
        bytes[SHORT_HEADER..].copy_from_slice(&removed.to_le_bytes());
        let length = if removed == 0 { SHORT_HEADER } else { LONG_HEADER };
        self.put(&StreamId::ZERO.to_bytes(), &bytes[..length]);
    }

    /// The fields of the entry with this ID.
    pub fn entry(&self, id: StreamId) -> Option<EntryFields<'_>> {
        self.finder().fields(id)
    }

    /// A finder for several entries.
    pub fn finder(&self) -> EntryFinder<'_> {
        EntryFinder { stream: self, finger: Finger::default(), names: Names::of(self) }
    }

    /// Whether there is such an entry.
    pub fn has_entry(&self, id: StreamId) -> bool {
        self.finder().has(id)
    }

    /// The entry of a rank that has one.
    pub fn entry_at(&self, rank: usize) -> StreamEntry<'_> {
        self.charge_lookup(&[]);
        read(&mut Names::of(self), self.tree().expect("it has entries").at(rank))
    }

    /// The entries of these ranks, from the last one down if `reverse`.
    pub fn entries_in(
        &self,
        ranks: Range<usize>,
        reverse: bool,
    ) -> impl Iterator<Item = StreamEntry<'_>> {
        let mut names = Names::of(self);
        self.items_in(ranks, reverse).map(move |item| read(&mut names, item))
    }

    /// Their IDs.
    pub fn ids_in(&self, ranks: Range<usize>, reverse: bool) -> impl Iterator<Item = StreamId> {
        self.items_in(ranks, reverse).map(id_of)
    }

    /// Bytes of a stream's elements if all its entries were plain, as they are in Redis' serialization. It is not charged.
    pub fn plain_size(&self) -> usize {
        let Some(items) = self.tree().filter(|_| self.kind == Kind::Stream) else {
            return self.size();
        };
        let mut names = Names::of(self);
        let packed = items.items(0..items.len()).inspect(|_| meter::pace(4));
        packed.filter(|it| is_packed(it.name)).fold(self.size(), |sum, item| {
            let texts = names.fields(item.value).pairs().flatten().inspect(|_| meter::pace(1));
            sum + ID_BYTES + EntryFields::plain_size_of(texts) - item.size()
        })
    }

    /// Adds an entry behind all others. `texts` are its names and values in turn. The header is left to the caller.
    pub fn add_entry(&mut self, id: StreamId, texts: &[&[u8]], rules: Rules) {
        // A transaction can bring a packed stream to a group that is about to take version 6 up.
        let is_wanted = rules.packs_streams() || self.ends_packed();
        let Some(short) = ShortKey::of(id).filter(|_| is_wanted) else {
            self.put(&id.to_bytes(), &call_of(texts));
            return;
        };
        let mut value = Vec::with_capacity(EntryFields::plain_size_of(texts.iter().copied()));
        push_names(&mut value, texts);
        meter::charge_bytes(texts.len() as u64, value.len());
        let (place, has_closed_page) = self.share_names(&value);
        value.truncate(if place.offset == 0 { value.len() } else { 0 });
        let own_names = value.len();
        place.push(&mut value);
        value.rotate_left(own_names);
        push_values(&mut value, texts);
        let (order, name) = short.key();
        self.is_changed = true;
        self.enlarge().put(Item { order, name, value: &value });
        if has_closed_page {
            self.remove_pages_before(|stream| stream.end_of_entries() - 1);
        }
    }

    /// Removes the entry with this ID; returns whether it was there. The header is left to the caller.
    pub fn remove_entry(&mut self, id: StreamId) -> bool {
        let was_there = match ShortKey::of(id).filter(|it| self.item(it).is_some()) {
            Some(short) => self.enlarge().remove(short.key()),
            None => id != StreamId::ZERO && self.remove(&id.to_bytes()),
        };
        if was_there {
            self.is_changed = true;
            self.remove_pages_before(|stream| stream.rank_from(id));
        }
        was_there
    }

    /// Removes the entries of these ranks. The header is left to the caller.
    pub fn remove_entries(&mut self, ranks: Range<usize>, rules: Rules) {
        match ranks.len() {
            0 => return,
            // The alternative copies what stays, and that includes all pending entries.
            count @ CUT_MIN.. if rules.cuts_stream_nodes() && count < self.len() => {
                self.is_changed = true;
                self.enlarge().cut(ranks.clone());
            }
            _ => self.remove_range(ranks.clone()),
        }
        self.remove_pages_before(|_| ranks.start);
    }

    /// The ranks of all entries.
    pub fn entries(&self) -> Range<usize> {
        self.entries_above(StreamId::ZERO)
    }

    /// The ranks of the entries with higher IDs.
    pub fn entries_above(&self, id: StreamId) -> Range<usize> {
        self.rank_above(id)..self.end_of_entries()
    }

    /// The rank of the first entry with this ID or a higher one.
    pub fn rank_from(&self, id: StreamId) -> usize {
        let (whole, [ms, sequence]) = (id.max(StreamId(1)).to_bytes(), id.parts());
        // The whole ID finds the beginning of a millisecond, and a place among its plain entries.
        let short = ShortKey::of(id).filter(|_| sequence > 0 && id.0 > 1).zip(self.tree());
        let behind_plain = short.and_then(|(short, items)| {
            let rank = items.rank(short.key());
            let below = rank.checked_sub(1).map(|it| items.at(it));
            below.is_none_or(|it| is_packed(it.name) || id_of(it) < id).then_some(rank)
        });
        match behind_plain {
            Some(rank) => {
                self.charge_lookup(&whole);
                rank
            }
            None => self.rank_of((ms, &whole)),
        }
    }

    /// The rank of the first entry with a higher ID.
    pub fn rank_above(&self, id: StreamId) -> usize {
        match id.0.checked_add(1) {
            Some(next) => self.rank_from(StreamId(next)),
            None => self.end_of_entries(),
        }
    }

    /// The rank behind the last entry. It is not charged, because it was the collection's length before there were groups.
    pub fn end_of_entries(&self) -> usize {
        let first_record = large::key_of(Kind::Stream, records::GROUPS.prefix());
        self.tree().map_or(0, |items| items.rank(first_record))
    }

    /// The entries among items that are not in this stream, which has only their names.
    pub(crate) fn entries_of<'s>(
        &'s self,
        items: &[Item<'s>],
    ) -> impl Iterator<Item = StreamEntry<'s>> {
        let mut names = Names::of(self);
        items.iter().filter(|it| is_entry(it.name)).map(move |&item| read(&mut names, item))
    }

    /// `None` if it is empty.
    pub(super) fn tree(&self) -> Option<&Tree> {
        let Storage::Large(large) = &self.storage else { return None };
        Some(&large.items)
    }

    fn item(&self, short: &ShortKey) -> Option<Item<'_>> {
        self.tree()?.get(short.key())
    }

    fn items_in(&self, ranks: Range<usize>, reverse: bool) -> impl Iterator<Item = Item<'_>> {
        self.charge_lookup(&[]);
        let mut items = self.tree().map(|it| it.items(ranks));
        let next =
            move || if reverse { items.as_mut()?.next_back() } else { items.as_mut()?.next() };
        std::iter::from_fn(next).inspect(|&item| _ = charged(item.into()))
    }

    fn ends_packed(&self) -> bool {
        let last = self.tree().zip(self.end_of_entries().checked_sub(1));
        last.is_some_and(|(items, rank)| is_packed(items.at(rank).name))
    }

    /// Removes the pages that lie between those of the element at a rank and of the one before it.
    fn remove_pages_before(&mut self, rank_in: impl FnOnce(&Self) -> usize) {
        let newest = self.newest_page();
        let Some(items) = self.tree().filter(|_| newest > 0) else { return };
        // Plain entries stand before all packed ones, or else behind them with the records.
        let rank = rank_in(self);
        let page_of = |mut item: Item<'_>| match item.order {
            _ if is_packed(item.name) => Some(Place::take(&mut item.value).page),
            PACKED_END_MS.. => Some(newest),
            _ => None,
        };
        let [before, behind] = [rank.wrapping_sub(1), rank]
            .map(|rank| (rank < items.len()).then(|| items.at(rank)).and_then(page_of));
        self.remove_pages(before.map_or(0, |it| it.saturating_add(1))..behind.unwrap_or(0));
    }
}

#[inline]
fn read<'a>(names: &mut Names<'a>, item: Item<'a>) -> StreamEntry<'a> {
    let fields = if is_packed(item.name) {
        names.fields(item.value)
    } else {
        EntryFields::plain(item.value)
    };
    StreamEntry { id: id_of(item), fields }
}

/// Whether an element of this name is neither the header nor a record.
pub(crate) fn is_entry(name: &[u8]) -> bool {
    is_packed(name) || name.len() == ID_BYTES && StreamId::from_bytes(name) != StreamId::ZERO
}

/// Whether an item from outside is a header, an entry or a record.
pub(crate) fn is_valid(item: Item<'_>) -> bool {
    let Item { name, value, .. } = item;
    match id_of(item) {
        id if is_packed(name) => {
            ShortKey::of(id).is_some_and(|it| it.key() == item.key()) && !value.is_empty()
        }
        _ if name.starts_with(PAGES.prefix()) && value.len() > PAGE_BYTES => false,
        _ if name.len() != ID_BYTES => records::is_name(name) && value.len() <= VALUE_MAX,
        StreamId::ZERO => matches!(value.len(), SHORT_HEADER | LONG_HEADER),
        _ => arguments_of(value).is_some_and(|texts| texts.len() % 2 == 0),
    }
}

/// Whether only a cluster version with consumer groups knows such an element.
pub(crate) fn is_of_groups(Element { name, value }: Element<'_>) -> bool {
    records::is_name(name) || !is_entry(name) && value.len() == LONG_HEADER
}

/// Whether cluster version 5 does not know such an element.
pub(crate) fn is_of_version_6(element: Element<'_>) -> bool {
    is_packed(element.name) || records::is_name(element.name) && group::is_of_version_6(element)
}
