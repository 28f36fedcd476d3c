//! Values in snapshots and in pieces of slots. Format: `schema/collections.md`.
//!
//! A large collection travels in *parts*, each a run of elements to put or to remove. The changes between two of its
//! versions are found by walking both trees and skipping the nodes that they share.

use sunstar_base::limits::VALUE_MAX;
use sunstar_rdb::StreamId;

use super::deadlines::{self, TIMED, is_timed};
use super::element::{Element, Kind};
use super::large::{Large, hash_of, named};
use super::packed::{self, Run};
use super::validation::is_valid_packed;
use super::{score, stream};
use crate::encoding::{Reader, content_hash};
use crate::planted::{PlantedBug, is_planted};
use crate::string::{LongString, StringPart};
use crate::tree::{Chunk, Item, Leaf, Outline, Unfinished};

const PUT: u8 = 1;
const REMOVE: u8 = 2;
const PUT_CHUNK: u8 = 3;
const REMOVE_CHUNK: u8 = 4;
const PUT_TIMED: u8 = 5;
const REMOVE_TIMED: u8 = 6;
const PUT_PACKED: u8 = 7;
const REMOVE_PACKED: u8 = 8;

/// A part ends after so many bytes, and after so many pairs of leaves have been compared.
const PART_BYTES: usize = 512 << 10;
const PART_LEAVES: usize = 4_096;

/// Bytes of a part, at most: its last element may be a field and a value of the largest size that is not cut into chunks.
pub(crate) const PART_MAX: usize = PART_BYTES + 2 * VALUE_MAX + 16;

/// What the value of a record is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// A whole short string.
    String,
    /// A whole small collection.
    Packed(Kind),
    /// A part of a large collection, to be applied to an empty one.
    FirstPart(Kind),
    /// A part to be applied to what the key holds.
    NextPart(Kind),
    /// Blocks of a long string, to be applied to an empty one.
    FirstBlocks,
    /// Blocks to be applied to the string that the key holds.
    NextBlocks,
}

/// The ranks up to which an earlier and a later version have been compared. Of a string, `later` is a block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    earlier: usize,
    later: usize,
    /// Whose chunks come first, and the number of the next one.
    chunks: Option<(Source, usize)>,
}

/// A long item that is being written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    /// The last one that was compared of the later version, which is put.
    Later,
    /// That of the earlier version, which is removed.
    Earlier,
    /// The one of which the later version has only some chunks. It comes after all others.
    Unfinished,
}

#[derive(Clone, Copy)]
enum Change<'a> {
    Put(Item<'a>),
    Remove(Item<'a>),
    Chunk(Chunk<'a>),
}

impl Form {
    /// The bits that it takes of a record's flags.
    pub(crate) const FLAGS: u8 = 0b111_1100;

    /// Its bits among the flags of a record.
    pub const fn flags(self) -> u8 {
        match self {
            Self::String => 0,
            Self::Packed(kind) => 0x10 | (kind as u8) << 2,
            Self::FirstPart(kind) => 0x20 | (kind as u8) << 2,
            Self::NextPart(kind) => 0x30 | (kind as u8) << 2,
            Self::FirstBlocks => 0x64,
            Self::NextBlocks => 0x74,
        }
    }

    /// Whether the value applies to what the key holds.
    pub const fn is_further(self) -> bool {
        matches!(self, Self::NextPart(_) | Self::NextBlocks)
    }

    /// Whether the value needs cluster version 4.
    pub(crate) fn is_long(self, value: &[u8]) -> bool {
        match self {
            Self::String | Self::Packed(_) => false,
            Self::FirstPart(kind) | Self::NextPart(kind) => {
                changes(kind, value).any(|change| matches!(change, Change::Chunk(_)))
            }
            Self::FirstBlocks | Self::NextBlocks => true,
        }
    }

    /// Whether the value has a stream's groups, its count of removed entries, or fields with deadlines.
    pub(crate) fn needs_version_5(self, value: &[u8]) -> bool {
        let (Self::FirstPart(kind) | Self::NextPart(kind)) = self else { return false };
        match kind {
            Kind::Hash => has_deadlines(value),
            Kind::Stream => changes(kind, value)
                .any(|it| matches!(it, Change::Put(item) if stream::is_of_groups(item.into()))),
            _ => false,
        }
    }

    /// Whether the value has a stream's packed entries, or records that came with them.
    pub(crate) fn needs_version_6(self, value: &[u8]) -> bool {
        matches!(self, Self::FirstPart(Kind::Stream) | Self::NextPart(Kind::Stream))
            && changes(Kind::Stream, value).any(|change| match change {
                Change::Put(item) => stream::is_of_version_6(item.into()),
                Change::Remove(item) => stream::is_packed(item.name),
                Change::Chunk(chunk) => chunk.outline.sizes[0] < size_of::<StreamId>(),
            })
    }

    /// The form of a value from outside, if the value is well-formed.
    pub fn checked(flags: u8, mut value: &[u8]) -> Option<Self> {
        let kind = match flags & Self::FLAGS {
            0x60 | 0x70 => Kind::Stream,
            0x64 => return StringPart::read(value).map(|_| Self::FirstBlocks),
            0x74 => return StringPart::read(value).map(|_| Self::NextBlocks),
            0x40.. => return None,
            _ => Kind::PACKABLE[usize::from(flags >> 2 & 3)],
        };
        let form = match flags & 0x30 {
            0 => return (flags & Self::FLAGS == 0).then_some(Self::String),
            0x10 => return is_valid_packed(kind, value).then_some(Self::Packed(kind)),
            0x20 => Self::FirstPart(kind),
            _ => Self::NextPart(kind),
        };
        while !value.is_empty() {
            take_change(kind, &mut value)?;
        }
        Some(form)
    }

    /// What a value adds to the hash of a key whose name has the hash `key`, unless it replaces elements.
    #[inline]
    pub(crate) fn hash(self, key: u64, value: &[u8]) -> u64 {
        match self {
            Self::String | Self::Packed(_) => {
                content_hash::of_value(key ^ u64::from(self.flags()), value)
            }
            Self::FirstPart(kind) => hash_under(key, kind, sum_of(kind, value)),
            Self::NextPart(kind) => sum_of(kind, value).wrapping_mul(key | 1),
            Self::FirstBlocks => hash_of_string(key, StringPart::of(value).hash()),
            Self::NextBlocks => StringPart::of(value).hash().wrapping_mul(key | 1),
        }
    }

    /// Whether the value leaves its key with something to hold.
    pub fn only_adds(self, value: &[u8]) -> bool {
        let (Self::FirstPart(kind) | Self::NextPart(kind)) = self else { return true };
        !value.is_empty()
            && changes(kind, value).all(|change| match change {
                Change::Put(_) => true,
                Change::Remove(_) => false,
                Change::Chunk(chunk) => chunk.outline.is_put,
            })
    }
}

/// The hash of a large collection under a key. It is linear in the `sum` of the elements' hashes, so parts add up
/// and renaming looks at no element.
#[inline]
pub(crate) fn hash_under(key: u64, kind: Kind, sum: u64) -> u64 {
    content_hash::of_words(key, &[kind as u64]).wrapping_add(sum.wrapping_mul(key | 1))
}

/// The same of a long string.
pub(crate) fn hash_of_string(key: u64, hash: u64) -> u64 {
    let form = Form::FirstBlocks.flags().into();
    content_hash::of_words(key, &[form]).wrapping_add(hash.wrapping_mul(key | 1))
}

/// As [`Large::part`].
pub(crate) fn part_of_string(
    string: &LongString,
    earlier: Option<&LongString>,
    at: Progress,
    about_bytes: usize,
) -> (Form, Vec<u8>, Option<Progress>) {
    // Starting again frees the old blocks in steps.
    let earlier = earlier.filter(|it| it.len() <= string.len());
    let is_first = earlier.is_none() && at == Progress::default();
    let (part, next) = string.part(earlier, at.later, about_bytes.min(PART_BYTES));
    let form = if is_first { Form::FirstBlocks } else { Form::NextBlocks };
    (form, part, next.map(|later| Progress { later, ..at }))
}

impl Large {
    /// Applies a part that [`Form::checked`] has accepted.
    pub(crate) fn apply(&mut self, part: &[u8]) {
        for change in changes(self.kind, part) {
            match change {
                Change::Put(item) => self.put(item),
                Change::Remove(item) => _ = self.remove(item.key()),
                Change::Chunk(chunk) => self.take_chunk(chunk),
            }
        }
    }

    fn take_chunk(&mut self, chunk: Chunk<'_>) {
        let Some((outline, bytes, hash)) = gather(&mut self.unfinished, chunk) else { return };
        let Outline { is_put, order, sizes } = outline;
        let (name, value) = bytes.split_at(sizes[0]);
        let item = item_of(self.kind, order, Element { name, value });
        if !is_put {
            self.remove(item.key());
        } else if item.order == order && is_valid(self.kind, item) {
            self.put_leaf(&Leaf::holding(order, sizes[0], bytes), hash);
        }
    }

    /// The next part of what leads here from `earlier` or from nothing, and where to go on unless it is the last.
    pub(crate) fn part(
        &self,
        earlier: Option<&Self>,
        mut at: Progress,
        about_bytes: usize,
    ) -> (Form, Vec<u8>, Option<Progress>) {
        // Starting again is shorter than removing most of the elements.
        let earlier = earlier.filter(|it| it.kind == self.kind && it.len() / 2 <= self.len());
        let earlier = earlier.filter(|it| it.unfinished.is_none() && self.unfinished.is_none());
        let is_first = earlier.is_none() && at == Progress::default();
        let form = if is_first { Form::FirstPart(self.kind) } else { Form::NextPart(self.kind) };
        let nothing = Self::new(self.kind);
        let earlier = earlier.unwrap_or(&nothing);
        let end = Progress { earlier: earlier.len(), later: self.len(), chunks: None };
        let (mut part, size) = (Vec::new(), about_bytes.clamp(1, PART_BYTES));
        for _ in 0..PART_LEAVES {
            if let Some((source, number)) = at.chunks {
                let rest = self.write_chunks(earlier, at, source, number, size, &mut part);
                at.chunks = rest.map(|number| (source, number));
                if source == Source::Unfinished {
                    return (form, part, rest.map(|_| at));
                }
            }
            if at == end || part.len() >= size {
                break;
            }
            match earlier.items.shared(at.earlier, &self.items, at.later) {
                0 => self.compare_leaves(earlier, &mut at, size, &mut part),
                count => (at.earlier, at.later) = (at.earlier + count, at.later + count),
            }
        }
        if at == end && self.unfinished.is_some() {
            at.chunks = Some((Source::Unfinished, 0));
            if part.is_empty() {
                let (_, part, next) = self.part(None, at, about_bytes);
                return (form, part, next);
            }
        }
        (form, part, (at != end).then_some(at))
    }

    /// Writes chunks from the one of this number on until the part has `size` bytes. Returns the next, if there is one.
    fn write_chunks(
        &self,
        earlier: &Self,
        at: Progress,
        source: Source,
        first: usize,
        size: usize,
        part: &mut Vec<u8>,
    ) -> Option<usize> {
        let chunks = (first..).map_while(|number| match source {
            Source::Later => self.items.at(at.later - 1).chunk(true, number),
            Source::Earlier => name_of(earlier.items.at(at.earlier - 1)).chunk(false, number),
            Source::Unfinished => self.unfinished.as_ref()?.chunk(number),
        });
        for chunk in chunks {
            if part.len() >= size {
                return Some(chunk.number);
            }
            part.push(if chunk.outline.is_put { PUT_CHUNK } else { REMOVE_CHUNK });
            chunk.write(part);
        }
        None
    }

    /// Writes changes until a leaf of either version ends, a long item comes, or the part has `size` bytes.
    fn compare_leaves(&self, earlier: &Self, at: &mut Progress, size: usize, part: &mut Vec<u8>) {
        let mut olds = earlier.items.rest_of_leaf(at.earlier).peekable();
        let mut news = self.items.rest_of_leaf(at.later).peekable();
        while part.len() < size && at.chunks.is_none() {
            let key = match (olds.peek(), news.peek()) {
                (Some(old), Some(new)) => old.key().min(new.key()),
                (Some(old), None) if at.later == self.len() => old.key(),
                (None, Some(new)) if at.earlier == earlier.len() => new.key(),
                _ => return,
            };
            let [old, new] = [&mut olds, &mut news].map(|it| it.next_if(|it| it.key() == key));
            at.earlier += usize::from(old.is_some());
            at.later += usize::from(new.is_some());
            match (old, new) {
                _ if old == new => {}
                (_, Some(item)) if item.is_long() => at.chunks = Some((Source::Later, 0)),
                (_, Some(item)) => push_change(self.kind, PUT, item, part),
                (Some(item), None) if name_of(item).is_long() => {
                    at.chunks = Some((Source::Earlier, 0));
                }
                (Some(item), None) if !is_planted(PlantedBug::RoundMissesElements) => {
                    push_change(self.kind, REMOVE, name_of(item), part);
                }
                _ => {}
            }
        }
    }
}

/// Adds a chunk to those that are `held`. Returns their item's outline, bytes and hash if it was the last.
fn gather(held: &mut Option<Box<Unfinished>>, chunk: Chunk<'_>) -> Option<(Outline, Vec<u8>, u64)> {
    *held = Unfinished::with(held.take().map(|held| *held), chunk).map(Box::new);
    let whole = held.take_if(|it| it.is_whole())?;
    let (hash, (outline, bytes)) = (whole.hash(), whole.finish());
    Some((outline, bytes, hash))
}

/// Reads the parts of a whole collection without building it. It holds one long item at most.
pub(super) struct PartReader {
    kind: Kind,
    unfinished: Option<Box<Unfinished>>,
}

impl PartReader {
    pub(super) const fn new(kind: Kind) -> Self {
        Self { kind, unfinished: None }
    }

    /// Shows `visit` the items that the next part completes, in runs.
    pub(super) fn read<E>(
        &mut self,
        part: &[u8],
        mut visit: impl FnMut(&[Item<'_>]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut run = Vec::new();
        for change in changes(self.kind, part) {
            let whole = match change {
                Change::Put(item) => {
                    run.push(item);
                    None
                }
                Change::Remove(_) => None,
                Change::Chunk(chunk) => gather(&mut self.unfinished, chunk),
            };
            let Some((Outline { is_put: true, order, sizes }, bytes, _)) = whole else { continue };
            let (name, value) = bytes.split_at(sizes[0]);
            let item = Item { order, name, value };
            if is_valid(self.kind, item) {
                visit(&std::mem::take(&mut run))?;
                visit(&[item])?;
            }
        }
        visit(&run)
    }
}

/// Whether a part of a hash has a field with a deadline. That shows without hashing the names.
fn has_deadlines(mut part: &[u8]) -> bool {
    while let [change, rest @ ..] = part {
        if matches!(*change, PUT | REMOVE) {
            let mut run = Run { kind: Kind::Hash, rest };
            part = if run.next().is_some() { run.rest } else { &[] };
            continue;
        }
        match take_change(Kind::Hash, &mut part) {
            Some(Change::Chunk(chunk)) if !is_timed(Kind::Hash, chunk.outline.order) => {}
            change => return change.is_some(),
        }
    }
    false
}

fn sum_of(kind: Kind, part: &[u8]) -> u64 {
    let hashes = changes(kind, part).map(|change| match change {
        Change::Put(item) | Change::Remove(item) => hash_of(item),
        Change::Chunk(chunk) => chunk.hash(),
    });
    hashes.fold(0, u64::wrapping_add)
}

/// What it takes to remove an item.
const fn name_of(item: Item<'_>) -> Item<'_> {
    Item { value: &[], ..item }
}

fn push_change(kind: Kind, change: u8, item: Item<'_>, out: &mut Vec<u8>) {
    let is_packed = kind == Kind::Stream && stream::is_packed(item.name);
    out.push(match change {
        PUT if is_packed => PUT_PACKED,
        _ if is_packed => REMOVE_PACKED,
        _ if !is_timed(kind, item.order) => change,
        PUT => PUT_TIMED,
        _ => REMOVE_TIMED,
    });
    if kind == Kind::List || is_packed {
        out.extend_from_slice(&item.order.to_le_bytes());
    }
    packed::push(kind, item.into(), out);
}

fn changes(kind: Kind, mut part: &[u8]) -> impl Iterator<Item = Change<'_>> {
    std::iter::from_fn(move || take_change(kind, &mut part))
}

fn take_change<'a>(kind: Kind, part: &mut &'a [u8]) -> Option<Change<'a>> {
    let (&change, rest) = part.split_first()?;
    let mut reader = Reader(rest);
    if matches!(change, PUT_CHUNK | REMOVE_CHUNK) {
        let trailing = if kind == Kind::Hash { deadlines::DEADLINE_BYTES } else { 0 };
        let chunk = Chunk::read(change == PUT_CHUNK, trailing, &mut reader)?;
        *part = reader.0;
        return Some(Change::Chunk(chunk));
    }
    let is_packed = matches!(change, PUT_PACKED | REMOVE_PACKED);
    let (change, label) = match (change, kind) {
        (PUT_PACKED, Kind::Stream) => (PUT, reader.word().ok()?),
        (REMOVE_PACKED, Kind::Stream) => (REMOVE, reader.word().ok()?),
        (PUT_TIMED, Kind::Hash) => (PUT, TIMED),
        (REMOVE_TIMED, Kind::Hash) => (REMOVE, TIMED),
        (_, Kind::List) => (change, reader.word().ok()?),
        _ => (change, 0),
    };
    let mut run = Run { kind, rest: reader.0 };
    let item = Some(item_of(kind, label, run.next()?)).filter(|item| !item.is_long())?;
    *part = run.rest;
    match change {
        _ if kind == Kind::Stream && is_packed != stream::is_packed(item.name) => None,
        PUT if is_valid(kind, item) => Some(Change::Put(item)),
        REMOVE if matches!(kind, Kind::Stream | Kind::Hash) || is_valid(kind, item) => {
            Some(Change::Remove(item))
        }
        _ => None,
    }
}

/// The order follows from the element, except that of a list or a packed entry, and a hash's bit for deadlines.
fn item_of(kind: Kind, label: u64, element @ Element { name, value }: Element<'_>) -> Item<'_> {
    let order = match kind {
        Kind::List => label,
        Kind::Stream if stream::is_packed(name) => label,
        Kind::Hash => named(kind, element).order | label & TIMED,
        _ => named(kind, element).order,
    };
    Item { order, name, value }
}

fn is_valid(kind: Kind, item: Item<'_>) -> bool {
    match kind {
        Kind::List => item.name.is_empty(),
        Kind::Set => item.value.is_empty(),
        Kind::SortedSet => score::is_valid(item.value),
        Kind::Hash => item.order < TIMED || deadlines::is_valid(item.value),
        Kind::Stream => stream::is_valid(item),
    }
}
