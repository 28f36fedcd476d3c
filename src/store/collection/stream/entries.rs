//! Stores a stream's entries. The `keys` module encodes their IDs, and `fields` their fields.
//!
//! The unused ID `0-0` holds the stream's header, so a stream without entries is not deleted as an empty key.

use std::ops::Range;

use sunstar_base::ReplayRules;
use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::limits::VALUE_MAX;
use sunstar_meter as meter;
use sunstar_rdb::StreamId;

use super::field_names::{FIELD_NAME_PAGE_BYTES_MAX, FieldNameResolver, FieldNamesRef};
use super::fields::{EntryFields, push_names, push_values};
use super::group;
use super::keys::{FIRST_UNPACKABLE_ID_MS, PackedEntryId, entry_id_of, is_packed};
use super::records::{self, FIELD_NAME_PAGES_SECTION};
use crate::collection::element::{Element, Kind};
use crate::collection::large;
use crate::collection::value::{Collection, Storage, charge_element_read};
use crate::tree::{Item, SearchHint, Tree};

const ID_BYTES: usize = 16;

/// The header's size without and with the count of removed entries, which is omitted while zero.
const SHORT_HEADER_BYTES: usize = 2 * ID_BYTES;
const LONG_HEADER_BYTES: usize = SHORT_HEADER_BYTES + 8;

/// From this many entries on, a removal is made undoable by keeping whole tree nodes instead of copying each entry.
const BULK_REMOVE_MIN: usize = 256;

/// The stream metadata that outlives removed entries.
#[derive(Clone, Copy, Debug, Default)]
pub struct StreamHeader {
    /// The last generated ID. New entries must have higher IDs.
    pub last_id: StreamId,
    /// The highest ID that `XDEL` has removed.
    pub max_deleted_id: StreamId,
    /// How many entries were deleted or trimmed. Before cluster version 5 none is counted.
    pub removed_count: u64,
}

/// An entry of a stream.
#[derive(Clone, Copy, Debug)]
pub struct StreamEntry<'a> {
    /// The entry's ID.
    pub id: StreamId,
    /// The entry's field names and values.
    pub fields: EntryFields<'a>,
}

/// Looks up a stream's entries by ID, reusing the tree position and the shared field names between consecutive entries.
pub struct EntryFinder<'a> {
    stream: &'a Collection<'a>,
    search_hint: SearchHint<'a>,
    name_resolver: FieldNameResolver<'a>,
}

impl<'a> EntryFinder<'a> {
    /// The fields of the entry with this ID.
    pub fn fields(&mut self, id: StreamId) -> Option<EntryFields<'a>> {
        self.find(id).map(|item| decode_entry(&mut self.name_resolver, item).fields)
    }

    /// Whether the stream has an entry with this ID.
    pub fn contains(&mut self, id: StreamId) -> bool {
        self.find(id).is_some()
    }

    fn find(&mut self, id: StreamId) -> Option<Item<'a>> {
        let full_id = id.to_bytes();
        self.stream.charge_lookup_cost(&full_id);
        let tree = self.stream.stream_tree().filter(|_| id.0 > 0)?;
        let packed = PackedEntryId::from_id(id)
            .and_then(|it| tree.get_with_hint(&mut self.search_hint, it.key()));
        packed.or_else(|| {
            tree.get_with_hint(&mut self.search_hint, large::tree_key(Kind::Stream, &full_id))
        })
    }
}

impl Collection<'_> {
    /// Returns the stream's header, or an all-zero header if it has none yet.
    pub fn stream_header(&self) -> StreamHeader {
        let name = StreamId::ZERO.to_bytes();
        let first = self.stream_tree().and_then(Tree::first).filter(|it| it.name == name);
        let value = first.map(|it| it.value).inspect(|_| self.charge_lookup_cost(&name));
        value.or_else(|| self.get(&name)).map_or_else(StreamHeader::default, |bytes| StreamHeader {
            last_id: StreamId::from_bytes(bytes),
            max_deleted_id: StreamId::from_bytes(&bytes[ID_BYTES..]),
            removed_count: bytes[SHORT_HEADER_BYTES..].try_into().map_or(0, u64::from_le_bytes),
        })
    }

    /// Adds or replaces a stream's header.
    pub fn set_stream_header(&mut self, header: StreamHeader) {
        let StreamHeader { last_id, max_deleted_id, removed_count } = header;
        let mut bytes = [0; LONG_HEADER_BYTES];
        bytes[..SHORT_HEADER_BYTES]
            .copy_from_slice([last_id.to_bytes(), max_deleted_id.to_bytes()].as_flattened());
        bytes[SHORT_HEADER_BYTES..].copy_from_slice(&removed_count.to_le_bytes());
        let length = if removed_count == 0 { SHORT_HEADER_BYTES } else { LONG_HEADER_BYTES };
        self.put(&StreamId::ZERO.to_bytes(), &bytes[..length]);
    }

    /// The fields of the entry with this ID.
    pub fn entry(&self, id: StreamId) -> Option<EntryFields<'_>> {
        self.entry_finder().fields(id)
    }

    /// Returns a cursor that looks up several nearby entries efficiently.
    pub fn entry_finder(&self) -> EntryFinder<'_> {
        let name_resolver = FieldNameResolver::new(self);
        EntryFinder { stream: self, search_hint: SearchHint::default(), name_resolver }
    }

    /// Returns whether the stream has an entry with this ID.
    pub fn has_entry(&self, id: StreamId) -> bool {
        self.entry_finder().contains(id)
    }

    /// Returns the entry at `rank`, which must be the rank of an entry.
    pub fn entry_at(&self, rank: usize) -> StreamEntry<'_> {
        self.charge_lookup_cost(&[]);
        let mut names = FieldNameResolver::new(self);
        decode_entry(&mut names, self.stream_tree().expect("it has entries").item_at(rank))
    }

    /// Returns the stream entries in a range of positions, in descending order if `reverse` is set.
    pub fn entries_in(
        &self,
        ranks: Range<usize>,
        reverse: bool,
    ) -> impl Iterator<Item = StreamEntry<'_>> {
        let mut names = FieldNameResolver::new(self);
        self.items_in(ranks, reverse).map(move |item| decode_entry(&mut names, item))
    }

    /// Returns the IDs of the entries in `ranks`, in descending order if `reverse` is set.
    pub fn ids_in(&self, ranks: Range<usize>, reverse: bool) -> impl Iterator<Item = StreamId> {
        self.items_in(ranks, reverse).map(entry_id_of)
    }

    /// Returns a stream's size in bytes with all entries expanded, as for RDB. Does not count against the work limit.
    pub fn unpacked_size(&self) -> usize {
        let Some(items) = self.stream_tree().filter(|_| self.kind == Kind::Stream) else {
            return self.data_bytes();
        };
        let mut names = FieldNameResolver::new(self);
        let packed = items.items(0..items.len()).inspect(|_| meter::tick(4));
        packed.filter(|it| is_packed(it.name)).fold(self.data_bytes(), |sum, item| {
            let strings = names.fields(item.value).pairs().flatten().inspect(|_| meter::tick(1));
            sum + ID_BYTES + EntryFields::unpacked_size_of(strings) - item.size()
        })
    }

    /// Appends an entry. `strings` alternates field names and values. The caller must update the header.
    pub fn add_entry(&mut self, id: StreamId, strings: &[&[u8]], rules: ReplayRules) {
        // Keep packing an already packed stream even before cluster version 6: it may come from an upgraded group.
        let is_wanted = rules.packs_streams() || self.last_entry_is_packed();
        let Some(short) = PackedEntryId::from_id(id).filter(|_| is_wanted) else {
            self.put(&id.to_bytes(), &call_of(strings));
            return;
        };
        let mut value = Vec::with_capacity(EntryFields::unpacked_size_of(strings.iter().copied()));
        push_names(&mut value, strings);
        meter::charge_bytes(strings.len() as u64, value.len());
        let (names_ref, has_closed_page) = self.intern_names(&value);
        value.truncate(if names_ref.offset == 0 { value.len() } else { 0 });
        let own_names = value.len();
        names_ref.encode(&mut value);
        value.rotate_left(own_names);
        push_values(&mut value, strings);
        let (order, name) = short.key();
        self.is_changed = true;
        self.convert_to_large().put(Item { order, name, value: &value });
        if has_closed_page {
            self.prune_field_name_pages(|stream| stream.end_of_entries() - 1);
        }
    }

    /// Removes the entry with this ID, and returns whether it existed. The caller must update the stream's header.
    pub fn remove_entry(&mut self, id: StreamId) -> bool {
        let existed =
            match PackedEntryId::from_id(id).filter(|it| self.find_tree_item(it).is_some()) {
                Some(short) => self.convert_to_large().remove(short.key()),
                None => id != StreamId::ZERO && self.remove(&id.to_bytes()),
            };
        if existed {
            self.is_changed = true;
            self.prune_field_name_pages(|stream| stream.rank_at_or_after(id));
        }
        existed
    }

    /// Removes the stream entries at these positions. The caller must update the stream's header.
    pub fn remove_entries(&mut self, ranks: Range<usize>, rules: ReplayRules) {
        match ranks.len() {
            0 => return,
            // Avoid `remove_range`: it may copy the rest of the stream, including its consumer groups' pending lists.
            count @ BULK_REMOVE_MIN.. if rules.cuts_stream_nodes() && count < self.len() => {
                self.is_changed = true;
                self.convert_to_large().bulk_remove(ranks.clone());
            }
            _ => self.remove_range(ranks.clone()),
        }
        self.prune_field_name_pages(|_| ranks.start);
    }

    /// Returns the range of tree positions that hold the stream's entries.
    pub fn entry_ranks(&self) -> Range<usize> {
        self.entry_ranks_after_id(StreamId::ZERO)
    }

    /// Returns the ranks of the entries whose ID is above `id`.
    pub fn entry_ranks_after_id(&self, id: StreamId) -> Range<usize> {
        self.rank_after_id(id)..self.end_of_entries()
    }

    /// The rank of the first entry with this ID or a higher one.
    pub fn rank_at_or_after(&self, id: StreamId) -> usize {
        let (full_id, [ms, sequence]) = (id.max(StreamId(1)).to_bytes(), id.parts());
        // Search by the packed key, unless the sequence is 0 or the ID lies among unpacked entries. Those need the full ID.
        let short = PackedEntryId::from_id(id).filter(|_| sequence > 0 && id.0 > 1);
        let behind_plain = short.zip(self.stream_tree()).and_then(|(short, items)| {
            let rank = items.rank(short.key());
            let below = rank.checked_sub(1).map(|it| items.item_at(it));
            below.is_none_or(|it| is_packed(it.name) || entry_id_of(it) < id).then_some(rank)
        });
        match behind_plain {
            Some(rank) => {
                self.charge_lookup_cost(&full_id);
                rank
            }
            None => self.rank_of((ms, &full_id)),
        }
    }

    /// The rank of the first entry with a higher ID.
    pub fn rank_after_id(&self, id: StreamId) -> usize {
        match id.0.checked_add(1) {
            Some(next) => self.rank_at_or_after(StreamId(next)),
            None => self.end_of_entries(),
        }
    }

    /// Returns the position after the last entry. Charges no CPU cost, because older versions charged none.
    pub fn end_of_entries(&self) -> usize {
        let first_record = large::tree_key(Kind::Stream, records::GROUP_DIRECTORY.prefix());
        self.stream_tree().map_or(0, |items| items.rank(first_record))
    }

    /// Decodes the entries among the external `items`, using this stream's shared field names.
    pub(crate) fn decode_entries<'s>(
        &'s self,
        items: &[Item<'s>],
    ) -> impl Iterator<Item = StreamEntry<'s>> {
        let mut names = FieldNameResolver::new(self);
        items.iter().filter(|it| is_entry(it.name)).map(move |&item| decode_entry(&mut names, item))
    }

    /// Returns the stream's tree, or `None` if the stream has no elements yet.
    pub(super) fn stream_tree(&self) -> Option<&Tree> {
        let Storage::Large(large) = &self.storage else { return None };
        Some(&large.items)
    }

    fn find_tree_item(&self, short: &PackedEntryId) -> Option<Item<'_>> {
        self.stream_tree()?.get(short.key())
    }

    fn items_in(&self, ranks: Range<usize>, reverse: bool) -> impl Iterator<Item = Item<'_>> {
        self.charge_lookup_cost(&[]);
        let mut items = self.stream_tree().map(|it| it.items(ranks));
        let next =
            move || if reverse { items.as_mut()?.next_back() } else { items.as_mut()?.next() };
        std::iter::from_fn(next).inspect(|&item| _ = charge_element_read(item.into()))
    }

    fn last_entry_is_packed(&self) -> bool {
        let last = self.stream_tree().zip(self.end_of_entries().checked_sub(1));
        last.is_some_and(|(items, rank)| is_packed(items.item_at(rank).name))
    }

    /// Stream entries share their field names through separate records. After a deletion, this removes the records that
    /// are no longer used. `rank_in` returns the position just after the deleted entries.
    fn prune_field_name_pages(&mut self, rank_in: impl FnOnce(&Self) -> usize) {
        let newest = self.newest_field_name_page();
        let Some(items) = self.stream_tree().filter(|_| newest > 0) else { return };
        // Unpacked entries sort either before all packed entries, or after them, next to the metadata records.
        let rank = rank_in(self);
        let page_of = |mut item: Item<'_>| match item.order {
            _ if is_packed(item.name) => Some(FieldNamesRef::decode(&mut item.value).page),
            FIRST_UNPACKABLE_ID_MS.. => Some(newest),
            _ => None,
        };
        let [before, after] = [rank.wrapping_sub(1), rank]
            .map(|rank| (rank < items.len()).then(|| items.item_at(rank)).and_then(page_of));
        let first_unused = before.map_or(0, |it| it.saturating_add(1));
        self.remove_field_name_pages(first_unused..after.unwrap_or(0));
    }
}

#[inline]
fn decode_entry<'a>(names: &mut FieldNameResolver<'a>, item: Item<'a>) -> StreamEntry<'a> {
    let Item { name, value, .. } = item;
    let fields = if is_packed(name) { names.fields(value) } else { EntryFields::from_plain(value) };
    StreamEntry { id: entry_id_of(item), fields }
}

/// Returns whether this element name belongs to a stream entry, not to the header or a metadata record.
pub(crate) fn is_entry(name: &[u8]) -> bool {
    is_packed(name) || name.len() == ID_BYTES && StreamId::from_bytes(name) != StreamId::ZERO
}

/// Returns whether an untrusted item is a well-formed stream header, entry or metadata record.
pub(crate) fn is_valid_item(item: Item<'_>) -> bool {
    let Item { name, value, .. } = item;
    let names_prefix = FIELD_NAME_PAGES_SECTION.prefix();
    match entry_id_of(item) {
        id if is_packed(name) => {
            PackedEntryId::from_id(id).is_some_and(|it| it.key() == item.key()) && !value.is_empty()
        }
        _ if name.starts_with(names_prefix) && value.len() > FIELD_NAME_PAGE_BYTES_MAX => false,
        _ if name.len() != ID_BYTES => {
            records::is_metadata_record_name(name) && value.len() <= VALUE_MAX
        }
        StreamId::ZERO => matches!(value.len(), SHORT_HEADER_BYTES | LONG_HEADER_BYTES),
        _ => arguments_of(value).is_some_and(|strings| strings.len() % 2 == 0),
    }
}

pub(crate) fn uses_consumer_group_format(Element { name, value }: Element<'_>) -> bool {
    records::is_metadata_record_name(name) || !is_entry(name) && value.len() == LONG_HEADER_BYTES
}

pub(crate) fn needs_cluster_version_6(element: Element<'_>) -> bool {
    is_packed(element.name)
        || records::is_metadata_record_name(element.name) && group::needs_cluster_version_6(element)
}
