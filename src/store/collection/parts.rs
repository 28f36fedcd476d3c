//! The encoding of values in snapshots and slot transfers. Format: `schema/collections.md`.
//!
//! A large collection is encoded in *parts*, each a run of elements to put or to remove. The changes between two of its
//! versions are found by walking both trees and skipping the nodes that they share.

use sunstar_base::limits::VALUE_MAX;
use sunstar_rdb::StreamId;

use self::ItemChange::{LongItemChunk, Put, Remove};
use super::deadlines::{self, TTL_BIT, has_deadline};
use super::element::{Element, Kind};
use super::large::{LargeCollection, item_hash, name_keyed_item};
use super::packed::{self, PackedIter};
use super::validation::is_valid_packed;
use super::{score, stream};
use crate::encoding::{Reader, content_hash};
use crate::string::{LongString, StringPart};
use crate::tree::{Chunk, Item, ItemHeader, Leaf, PartialItem};

const PUT_ITEM_TAG: u8 = 1;
const REMOVE_ITEM_TAG: u8 = 2;
const PUT_CHUNK_TAG: u8 = 3;
const REMOVE_CHUNK_TAG: u8 = 4;
const PUT_TTL_FIELD_TAG: u8 = 5;
const REMOVE_TTL_FIELD_TAG: u8 = 6;
const PUT_PACKED_ENTRY_TAG: u8 = 7;
const REMOVE_PACKED_ENTRY_TAG: u8 = 8;

/// A large collection is encoded in parts. A part ends at about this size, or after diffing this many tree leaves.
const PART_TARGET_BYTES: usize = 512 << 10;
const LEAVES_PER_PART_MAX: usize = 4_096;

/// The most items that are appended together. Their references then stay in the CPU's cache.
const RUN_ITEMS_MAX: usize = 16 << 10;

/// The maximum size of one segment of a serialized value: the target size plus the largest unchunked element.
pub(crate) const PART_BYTES_MAX: usize = PART_TARGET_BYTES + 2 * VALUE_MAX + 16;

/// The encoding of the value in a snapshot or slot transfer record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueFormat {
    /// A whole short string.
    String,
    /// A small collection, encoded whole instead of in several parts.
    Packed(Kind),
    /// The first chunk of a large collection that is encoded in several chunks. Decoding it starts a new collection.
    FirstPart(Kind),
    /// A later segment of a large collection's encoding, which is applied to the key's current value.
    NextPart(Kind),
    /// The first part of a long string that is sent in parts. The receiver starts from an empty string.
    FirstStringPart,
    /// Further blocks of a long string, which are applied to the key's current value.
    NextStringPart,
}

/// The positions reached in comparing the old and new versions of a value. For a string, `rank_in_new` counts blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ValueDiffCursor {
    rank_in_old: usize,
    rank_in_new: usize,
    /// An element above 1 MiB is encoded in chunks. If one is unfinished: where it is read from, and its next chunk.
    pending_chunks: Option<(ChunkSource, usize)>,
}

/// Which version of a collection holds the large element (over 1 MiB) that is being serialized in chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChunkSource {
    /// The element is being added, so its chunks are read from the newer of the two collections being compared.
    NewVersion,
    /// The chunks encode the removal of a large element: the one that the diff last visited in the old collection.
    OldVersion,
    /// The chunks belong to a large element that is itself still being received. It is encoded after all others.
    PartialItem,
}

#[derive(Clone, Copy)]
enum ItemChange<'a> {
    Put(Item<'a>),
    Remove(Item<'a>),
    LongItemChunk(Chunk<'a>),
}

impl ValueDiffCursor {
    /// Drops the items that a full copy of `collection` has encoded, and keeps pointing at the same item.
    pub(crate) fn release_encoded_items(&mut self, collection: &mut LargeCollection) {
        // The last one stays, because it may have further chunks, and because rank 0 would begin a new value.
        if self.rank_in_new > 1 {
            collection.release_first_items(self.rank_in_new - 1);
            self.rank_in_new = 1;
        }
    }

    /// Drops the blocks that a full copy of `string` has encoded.
    pub(crate) fn release_encoded_blocks(self, string: &mut LongString) {
        string.release_blocks_before(self.rank_in_new);
    }
}

impl ValueFormat {
    /// The mask of the flag bits that identify the value format in a snapshot or transfer record.
    pub(crate) const FLAGS_MASK: u8 = 0b111_1100;

    /// Returns the flag bits that identify this value format in a snapshot or transfer record.
    pub const fn flags(self) -> u8 {
        match self {
            Self::String => 0,
            Self::Packed(kind) => 0x10 | (kind as u8) << 2,
            Self::FirstPart(kind) => 0x20 | (kind as u8) << 2,
            Self::NextPart(kind) => 0x30 | (kind as u8) << 2,
            Self::FirstStringPart => 0x64,
            Self::NextStringPart => 0x74,
        }
    }

    /// Returns whether the record modifies the key's current value instead of replacing it.
    pub const fn is_continuation(self) -> bool {
        matches!(self, Self::NextPart(_) | Self::NextStringPart)
    }

    /// Returns whether this part of a full copy builds on all earlier parts of its value, and not only on the first.
    pub(crate) fn builds_on_earlier_parts(self, value: &[u8]) -> bool {
        self == Self::NextPart(Kind::Stream)
            || self.needs_cluster_version_4(value)
            // A hash with only expired fields is removed, even if another field is half loaded.
            || self == Self::NextPart(Kind::Hash) && has_deadlines(value)
    }

    /// Returns whether the value has a long string or chunked items, which need cluster version 4.
    pub(crate) fn needs_cluster_version_4(self, value: &[u8]) -> bool {
        match self {
            Self::String | Self::Packed(_) => false,
            Self::FirstPart(kind) | Self::NextPart(kind) => {
                any_change(kind, value, |change| matches!(change, LongItemChunk(_)))
            }
            Self::FirstStringPart | Self::NextStringPart => true,
        }
    }

    /// Returns whether the value has consumer groups, a stream's removed-entry count, or hash field deadlines.
    pub(crate) fn needs_cluster_version_5(self, value: &[u8]) -> bool {
        let (Self::FirstPart(kind) | Self::NextPart(kind)) = self else { return false };
        match kind {
            Kind::Hash => has_deadlines(value),
            Kind::Stream => decode_changes(kind, value).any(
                |it| matches!(it, Put(item) if stream::uses_consumer_group_format(item.into())),
            ),
            _ => false,
        }
    }

    /// Returns whether the value has packed stream entries, or other stream records new in cluster version 6.
    pub(crate) fn needs_cluster_version_6(self, value: &[u8]) -> bool {
        matches!(self, Self::FirstPart(Kind::Stream) | Self::NextPart(Kind::Stream))
            && decode_changes(Kind::Stream, value).any(|change| match change {
                Put(item) => stream::needs_cluster_version_6(item.into()),
                Remove(item) => stream::is_packed(item.name),
                LongItemChunk(chunk) => chunk.header.name_value_lens[0] < size_of::<StreamId>(),
            })
    }

    /// Validates an untrusted value and returns its format, or `None` if it is malformed.
    pub fn validate(flags: u8, value: &[u8]) -> Option<Self> {
        Self::from_flags(flags).filter(|format| format.is_valid(value))
    }

    /// The inverse of [`Self::flags`]. It ignores the bits outside of the mask.
    #[inline]
    pub(crate) fn from_flags(flags: u8) -> Option<Self> {
        let kind = match flags & Self::FLAGS_MASK {
            0 => return Some(Self::String),
            0x60 | 0x70 => Kind::Stream,
            0x64 => return Some(Self::FirstStringPart),
            0x74 => return Some(Self::NextStringPart),
            ..0x10 | 0x40.. => return None,
            _ => Kind::PACKABLE[usize::from(flags >> 2 & 3)],
        };
        Some(match flags & 0x30 {
            0x10 => Self::Packed(kind),
            0x20 => Self::FirstPart(kind),
            _ => Self::NextPart(kind),
        })
    }

    /// Returns whether an untrusted value is well formed.
    pub(crate) fn is_valid(self, mut value: &[u8]) -> bool {
        match self {
            Self::String => true,
            Self::Packed(kind) => is_valid_packed(kind, value),
            Self::FirstStringPart | Self::NextStringPart => StringPart::parse(value).is_some(),
            Self::FirstPart(kind) | Self::NextPart(kind) => loop {
                if value.is_empty() {
                    return true;
                }
                if decode_item_change(kind, &mut value).is_none() {
                    return false;
                }
            },
        }
    }

    /// Returns what `value` adds to the content hash if it replaces no element. `key` is the hash of the key's name.
    #[inline]
    pub(crate) fn hash(self, key: u64, value: &[u8]) -> u64 {
        match self {
            Self::String | Self::Packed(_) => {
                content_hash::of_value(key ^ u64::from(self.flags()), value)
            }
            Self::FirstPart(kind) => keyed_collection_hash(key, kind, sum_of_hashes(kind, value)),
            Self::NextPart(kind) => sum_of_hashes(kind, value).wrapping_mul(key | 1),
            Self::FirstStringPart => {
                keyed_string_hash(key, StringPart::parse_trusted(value).hash())
            }
            Self::NextStringPart => StringPart::parse_trusted(value).hash().wrapping_mul(key | 1),
        }
    }

    /// Returns whether loading the serialized `value` removes no element and leaves the key non-empty.
    pub fn only_adds_elements(self, value: &[u8]) -> bool {
        let (Self::FirstPart(kind) | Self::NextPart(kind)) = self else { return true };
        !value.is_empty()
            && !any_change(kind, value, |change| match change {
                Put(_) => false,
                Remove(_) => true,
                LongItemChunk(chunk) => !chunk.header.is_put,
            })
    }
}

/// Returns the hash of a large collection under a key. It is linear in the `sum` of the element hashes, so the hashes
/// of parts add up, and renaming the key reads no element.
#[inline]
pub(crate) fn keyed_collection_hash(key: u64, kind: Kind, sum: u64) -> u64 {
    content_hash::of_words(key, &[kind as u64]).wrapping_add(sum.wrapping_mul(key | 1))
}

/// Combines a long string's `hash` with its key's hash. Linear in `hash`, so the hashes of segments can be summed.
pub(crate) fn keyed_string_hash(key: u64, hash: u64) -> u64 {
    let format = ValueFormat::FirstStringPart.flags().into();
    content_hash::of_words(key, &[format]).wrapping_add(hash.wrapping_mul(key | 1))
}

/// Encodes the next batch of a long string's changes since `earlier`. Also returns where to resume, if unfinished.
pub(crate) fn encode_string_part(
    string: &LongString,
    earlier: Option<&LongString>,
    at: ValueDiffCursor,
    about_bytes: usize,
) -> (ValueFormat, Vec<u8>, Option<ValueDiffCursor>) {
    // If the string got shorter, send it whole, not as a diff, so the receiver frees the old one gradually.
    let earlier = earlier.filter(|it| it.len() <= string.len());
    let is_first = earlier.is_none() && at == ValueDiffCursor::default();
    let (part, next) =
        string.encode_next_part(earlier, at.rank_in_new, about_bytes.min(PART_TARGET_BYTES));
    let format = if is_first { ValueFormat::FirstStringPart } else { ValueFormat::NextStringPart };
    (format, part, next.map(|rank_in_new| ValueDiffCursor { rank_in_new, ..at }))
}

impl LargeCollection {
    /// Builds a collection from an untrusted first part, which is parsed only once if it is a full copy of moderate
    /// size. A malformed one gives `None`, and charges nothing.
    pub(crate) fn from_untrusted_part(kind: Kind, part: &[u8]) -> Option<Self> {
        let mut large = Self::new(kind);
        large.apply_changes(part, false).map(|()| large)
    }

    /// Applies one serialized batch of element changes, which [`ValueFormat::validate`] must have accepted.
    pub(crate) fn apply_part(&mut self, part: &[u8]) {
        self.apply_changes(part, true);
    }

    /// Unless `is_valid` is known, what follows the first run is validated before anything changes.
    fn apply_changes(&mut self, mut part: &[u8], mut is_valid: bool) -> Option<()> {
        // A full copy has its items in order, so they are appended a run at a time.
        let mut run = Vec::with_capacity(RUN_ITEMS_MAX.min(part.len() / 8));
        while !part.is_empty() {
            let change = decode_item_change(self.kind, &mut part)?;
            let appends = matches!(change, Put(item) if self.can_append(&run, item));
            if !appends || run.len() == RUN_ITEMS_MAX {
                is_valid = is_valid || ValueFormat::NextPart(self.kind).is_valid(part);
                is_valid.then_some(())?;
                if !run.is_empty() {
                    self.append(&mut run);
                }
            }
            match change {
                Put(item) if appends => run.push(item),
                Put(item) => self.put(item),
                Remove(item) => _ = self.remove(item.key()),
                LongItemChunk(chunk) => self.apply_chunk(chunk),
            }
        }
        self.append(&mut run);
        Some(())
    }

    fn apply_chunk(&mut self, chunk: Chunk<'_>) {
        let Some((header, bytes, hash)) = assemble_item(&mut self.partial_item, chunk) else {
            return;
        };
        let ItemHeader { is_put, sort_key, name_value_lens } = header;
        let (name, value) = bytes.split_at(name_value_lens[0]);
        let item = to_tree_item(self.kind, sort_key, Element { name, value });
        if !is_put {
            self.remove(item.key());
        } else if item.order == sort_key && is_valid_item(self.kind, item) {
            self.put_prebuilt_leaf(&Leaf::from_bytes(sort_key, name_value_lens[0], bytes), hash);
        }
    }

    /// Encodes the next batch of changes since the version `earlier` (`None`: an empty collection). Also returns the
    /// position to resume from, unless this batch is the last.
    pub(crate) fn encode_next_part(
        &self,
        earlier: Option<&Self>,
        mut at: ValueDiffCursor,
        about_bytes: usize,
    ) -> (ValueFormat, Vec<u8>, Option<ValueDiffCursor>) {
        // Sending the collection from scratch is shorter than removing most of its elements.
        let earlier = earlier.filter(|it| it.kind == self.kind && it.len() / 2 <= self.len());
        let earlier = earlier.filter(|it| it.partial_item.is_none() && self.partial_item.is_none());
        let is_first = earlier.is_none() && at == ValueDiffCursor::default();
        let format = if is_first {
            ValueFormat::FirstPart(self.kind)
        } else {
            ValueFormat::NextPart(self.kind)
        };
        let nothing = Self::new(self.kind);
        let earlier = earlier.unwrap_or(&nothing);
        let (rank_in_old, rank_in_new) = (earlier.len(), self.len());
        let end = ValueDiffCursor { rank_in_old, rank_in_new, pending_chunks: None };
        let (mut part, size) = (Vec::new(), about_bytes.clamp(1, PART_TARGET_BYTES));
        for _ in 0..LEAVES_PER_PART_MAX {
            if let Some((source, number)) = at.pending_chunks {
                let rest = self.write_chunks(earlier, at, source, number, size, &mut part);
                at.pending_chunks = rest.map(|number| (source, number));
                if source == ChunkSource::PartialItem {
                    return (format, part, rest.map(|_| at));
                }
            }
            if at == end || part.len() >= size {
                break;
            }
            match earlier.items.shared_subtree_len(at.rank_in_old, &self.items, at.rank_in_new) {
                0 => self.append_leaf_diff(earlier, &mut at, size, &mut part),
                count => {
                    at.rank_in_old += count;
                    at.rank_in_new += count;
                }
            }
        }
        if at == end && self.partial_item.is_some() {
            at.pending_chunks = Some((ChunkSource::PartialItem, 0));
            if part.is_empty() {
                let (_, part, next) = self.encode_next_part(None, at, about_bytes);
                return (format, part, next);
            }
        }
        (format, part, (at != end).then_some(at))
    }

    /// Appends a large element's chunks from `first` on, until `part` has `size` bytes. Returns the next chunk, if any.
    fn write_chunks(
        &self,
        earlier: &Self,
        at: ValueDiffCursor,
        source: ChunkSource,
        first: usize,
        size: usize,
        part: &mut Vec<u8>,
    ) -> Option<usize> {
        let chunks = (first..).map_while(|number| match source {
            ChunkSource::NewVersion => self.items.item_at(at.rank_in_new - 1).chunk(true, number),
            ChunkSource::OldVersion => {
                item_without_value(earlier.items.item_at(at.rank_in_old - 1)).chunk(false, number)
            }
            ChunkSource::PartialItem => self.partial_item.as_ref()?.chunk(number),
        });
        for chunk in chunks {
            if part.len() >= size {
                return Some(chunk.number);
            }
            part.push(if chunk.header.is_put { PUT_CHUNK_TAG } else { REMOVE_CHUNK_TAG });
            chunk.write(part);
        }
        None
    }

    /// Appends the changes since `earlier` to `part`. Stops at the end of a tree leaf, at an element that must be split
    /// into chunks, or when `part` has `size` bytes.
    fn append_leaf_diff(
        &self,
        earlier: &Self,
        at: &mut ValueDiffCursor,
        size: usize,
        part: &mut Vec<u8>,
    ) {
        let mut old_items = earlier.items.rest_of_leaf(at.rank_in_old).peekable();
        let mut new_items = self.items.rest_of_leaf(at.rank_in_new).peekable();
        // Behind the end of the old version there is nothing to compare.
        while at.rank_in_old == earlier.len()
            && part.len() < size
            && let Some(item) = new_items.next_if(|it| !it.needs_chunking())
        {
            encode_item_change(self.kind, PUT_ITEM_TAG, item, part);
            at.rank_in_new += 1;
        }
        while part.len() < size && at.pending_chunks.is_none() {
            let key = match (old_items.peek(), new_items.peek()) {
                (Some(old), Some(new)) => old.key().min(new.key()),
                (Some(old), None) if at.rank_in_new == self.len() => old.key(),
                (None, Some(new)) if at.rank_in_old == earlier.len() => new.key(),
                _ => return,
            };
            let [old, new] =
                [&mut old_items, &mut new_items].map(|it| it.next_if(|it| it.key() == key));
            at.rank_in_old += usize::from(old.is_some());
            at.rank_in_new += usize::from(new.is_some());
            match (old, new) {
                _ if old == new => {}
                (_, Some(item)) if item.needs_chunking() => {
                    at.pending_chunks = Some((ChunkSource::NewVersion, 0));
                }
                (_, Some(item)) => encode_item_change(self.kind, PUT_ITEM_TAG, item, part),
                (Some(item), None) if item_without_value(item).needs_chunking() => {
                    at.pending_chunks = Some((ChunkSource::OldVersion, 0));
                }
                (Some(item), None) => {
                    encode_item_change(self.kind, REMOVE_ITEM_TAG, item_without_value(item), part);
                }
                (None, None) => {}
            }
        }
    }
}

/// Adds a chunk to the partial item `partial`. Returns the item's header, bytes and hash once it is complete.
fn assemble_item(
    partial: &mut Option<Box<PartialItem>>,
    chunk: Chunk<'_>,
) -> Option<(ItemHeader, Vec<u8>, u64)> {
    *partial = PartialItem::add_chunk(partial.take().map(|partial| *partial), chunk).map(Box::new);
    let whole = partial.take_if(|it| it.is_complete())?;
    let (hash, (header, bytes)) = (whole.hash(), whole.finish());
    Some((header, bytes, hash))
}

/// A streaming decoder for a large collection. It buffers at most one chunked element instead of the whole collection.
pub(super) struct CollectionPartDecoder {
    kind: Kind,
    partial_item: Option<Box<PartialItem>>,
}

impl CollectionPartDecoder {
    pub(super) const fn new(kind: Kind) -> Self {
        Self { kind, partial_item: None }
    }

    /// Decodes one segment of a serialized collection, and passes its complete elements to `visit` in batches.
    pub(super) fn read<E>(
        &mut self,
        part: &[u8],
        mut visit: impl FnMut(&[Item<'_>]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut batch = Vec::new();
        for change in decode_changes(self.kind, part) {
            let whole = match change {
                Put(item) => {
                    batch.push(item);
                    None
                }
                Remove(_) => None,
                LongItemChunk(chunk) => assemble_item(&mut self.partial_item, chunk),
            };
            let Some((header, bytes, _)) = whole.filter(|it| it.0.is_put) else { continue };
            let ItemHeader { sort_key: order, name_value_lens, .. } = header;
            let (name, value) = bytes.split_at(name_value_lens[0]);
            let item = Item { order, name, value };
            if is_valid_item(self.kind, item) {
                visit(&std::mem::take(&mut batch))?;
                visit(&[item])?;
            }
        }
        visit(&batch)
    }
}

/// Returns whether an encoded part of a hash has a field with a deadline, without hashing the names.
fn has_deadlines(mut part: &[u8]) -> bool {
    while let [change, rest @ ..] = part {
        if matches!(*change, PUT_ITEM_TAG | REMOVE_ITEM_TAG) {
            let mut iter = PackedIter { kind: Kind::Hash, rest };
            part = if iter.next().is_some() { iter.rest } else { &[] };
            continue;
        }
        match decode_item_change(Kind::Hash, &mut part) {
            Some(LongItemChunk(chunk)) if !has_deadline(Kind::Hash, chunk.header.sort_key) => {}
            change => return change.is_some(),
        }
    }
    false
}

fn sum_of_hashes(kind: Kind, part: &[u8]) -> u64 {
    let hashes = decode_changes(kind, part).map(|change| match change {
        Put(item) | Remove(item) => item_hash(item),
        LongItemChunk(chunk) => chunk.hash(),
    });
    hashes.fold(0, u64::wrapping_add)
}

/// Returns the item without its value, which is enough to encode its removal.
const fn item_without_value(item: Item<'_>) -> Item<'_> {
    Item { value: &[], ..item }
}

#[inline]
fn encode_item_change(kind: Kind, change: u8, item: Item<'_>, out: &mut Vec<u8>) {
    let is_packed = kind == Kind::Stream && stream::is_packed(item.name);
    out.push(match change {
        PUT_ITEM_TAG if is_packed => PUT_PACKED_ENTRY_TAG,
        _ if is_packed => REMOVE_PACKED_ENTRY_TAG,
        _ if !has_deadline(kind, item.order) => change,
        PUT_ITEM_TAG => PUT_TTL_FIELD_TAG,
        _ => REMOVE_TTL_FIELD_TAG,
    });
    if kind == Kind::List || is_packed {
        out.extend_from_slice(&item.order.to_le_bytes());
    }
    packed::push_element(kind, item.into(), out);
}

/// Unlike a search through [`decode_changes`], this hashes no name unless `is_wanted` looks at an item's order.
#[inline]
fn any_change(kind: Kind, mut part: &[u8], is_wanted: impl Fn(ItemChange<'_>) -> bool) -> bool {
    while let Some(change) = decode_item_change(kind, &mut part) {
        if is_wanted(change) {
            return true;
        }
    }
    false
}

fn decode_changes(kind: Kind, mut part: &[u8]) -> impl Iterator<Item = ItemChange<'_>> {
    std::iter::from_fn(move || decode_item_change(kind, &mut part))
}

#[inline(always)]
#[expect(clippy::inline_always, reason = "a caller that only validates then hashes no name")]
fn decode_item_change<'a>(kind: Kind, part: &mut &'a [u8]) -> Option<ItemChange<'a>> {
    let (&change, rest) = part.split_first()?;
    let mut reader = Reader(rest);
    if matches!(change, PUT_CHUNK_TAG | REMOVE_CHUNK_TAG) {
        let trailing = if kind == Kind::Hash { deadlines::DEADLINE_BYTES } else { 0 };
        let chunk = Chunk::read(change == PUT_CHUNK_TAG, trailing, &mut reader)?;
        *part = reader.0;
        return Some(LongItemChunk(chunk));
    }
    let is_packed = matches!(change, PUT_PACKED_ENTRY_TAG | REMOVE_PACKED_ENTRY_TAG);
    let (change, label) = match (change, kind) {
        (PUT_PACKED_ENTRY_TAG, Kind::Stream) => (PUT_ITEM_TAG, reader.u64().ok()?),
        (REMOVE_PACKED_ENTRY_TAG, Kind::Stream) => (REMOVE_ITEM_TAG, reader.u64().ok()?),
        (PUT_TTL_FIELD_TAG, Kind::Hash) => (PUT_ITEM_TAG, TTL_BIT),
        (REMOVE_TTL_FIELD_TAG, Kind::Hash) => (REMOVE_ITEM_TAG, TTL_BIT),
        (_, Kind::List) => (change, reader.u64().ok()?),
        _ => (change, 0),
    };
    let mut iter = PackedIter { kind, rest: reader.0 };
    let item =
        Some(to_tree_item(kind, label, iter.next()?)).filter(|item| !item.needs_chunking())?;
    *part = iter.rest;
    match change {
        _ if kind == Kind::Stream && is_packed != stream::is_packed(item.name) => None,
        PUT_ITEM_TAG if is_valid_item(kind, item) => Some(Put(item)),
        REMOVE_ITEM_TAG
            if matches!(kind, Kind::Stream | Kind::Hash) || is_valid_item(kind, item) =>
        {
            Some(Remove(item))
        }
        _ => None,
    }
}

/// Converts a decoded element to a B-tree item. `label` is the number stored with it: the sort key of a list element or
/// packed stream entry, or for a hash field the bit that says whether it expires.
#[inline(always)]
#[expect(clippy::inline_always, reason = "see `decode_item_change`")]
fn to_tree_item(kind: Kind, label: u64, element: Element<'_>) -> Item<'_> {
    let Element { name, value } = element;
    let order = match kind {
        Kind::List => label,
        Kind::Stream if stream::is_packed(name) => label,
        Kind::Hash => name_keyed_item(kind, element).order | label & TTL_BIT,
        _ => name_keyed_item(kind, element).order,
    };
    Item { order, name, value }
}

#[inline(always)]
#[expect(clippy::inline_always, reason = "see `decode_item_change`")]
fn is_valid_item(kind: Kind, item: Item<'_>) -> bool {
    match kind {
        Kind::List => item.name.is_empty(),
        Kind::Set => item.value.is_empty(),
        Kind::SortedSet => score::is_valid(item.value),
        Kind::Hash => item.order < TTL_BIT || deadlines::ends_with_deadline(item.value),
        Kind::Stream => stream::is_valid_item(item),
    }
}
