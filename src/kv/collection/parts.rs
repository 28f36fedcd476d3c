//! Values in snapshots and in pieces of slots. Format: `schema/collections.md`.
//!
//! A large collection travels in *parts*, each a run of elements to put or to remove. The changes between two of its
//! versions are found by walking both trees and skipping the nodes that they share.

use sunstar_base::limits::VALUE_MAX;
use sunstar_base::{Mistake, makes};

use super::large::{Large, hash_of, named};
use super::leaf::Item;
use super::packed::{self, Run};
use super::{Kind, score, stream};
use crate::content_hash;
use crate::long_string::{LongString, StringPart};

const PUT: u8 = 1;
const REMOVE: u8 = 2;

/// A part ends after so many bytes, and after so many pairs of leaves have been compared.
const PART_BYTES: usize = 512 << 10;
const PART_LEAVES: usize = 4_096;

/// Bytes of a part, at most: its last element may be a field and a value of the largest size.
pub(crate) const PART_MAX: usize = PART_BYTES + 2 * VALUE_MAX + 16;

/// What the value of a record is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    String,
    Packed(Kind),
    /// A part of a large collection, to be applied to an empty one.
    FirstPart(Kind),
    /// A part to be applied to what the key holds.
    NextPart(Kind),
    /// The same two of a long string.
    FirstBlocks,
    NextBlocks,
}

/// The ranks up to which an earlier and a later version have been compared. Of a string, `later` is a block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    earlier: usize,
    later: usize,
}

impl Form {
    /// The bits that it takes of a record's flags.
    pub(crate) const FLAGS: u8 = 0b111_1100;

    pub(crate) const fn flags(self) -> u8 {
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
    pub(crate) const fn is_further(self) -> bool {
        matches!(self, Self::NextPart(_) | Self::NextBlocks)
    }

    /// Whether the value needs cluster version 4.
    pub(crate) const fn is_long(self) -> bool {
        matches!(self, Self::FirstBlocks | Self::NextBlocks)
    }

    /// The form of a value from outside, if the value is well-formed.
    pub(crate) fn checked(flags: u8, mut value: &[u8]) -> Option<Self> {
        let kind = match flags & Self::FLAGS {
            0x60 | 0x70 => Kind::Stream,
            0x64 => return StringPart::read(value).map(|_| Self::FirstBlocks),
            0x74 => return StringPart::read(value).map(|_| Self::NextBlocks),
            0x40.. => return None,
            _ => Kind::PACKABLE[usize::from(flags >> 2 & 3)],
        };
        let form = match flags & 0x30 {
            0 => return (flags & Self::FLAGS == 0).then_some(Self::String),
            0x10 => return packed::is_valid(kind, value).then_some(Self::Packed(kind)),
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
            Self::FirstBlocks => hash_of_string(key, StringPart::of(value).hash(true)),
            Self::NextBlocks => StringPart::of(value).hash(false).wrapping_mul(key | 1),
        }
    }

    /// Whether the value leaves its key with something to hold.
    pub(crate) fn only_adds(self, value: &[u8]) -> bool {
        let (Self::FirstPart(kind) | Self::NextPart(kind)) = self else { return true };
        !value.is_empty() && changes(kind, value).all(|(change, _)| change == PUT)
    }
}

/// The hash of a large collection under a key. It is linear in the `sum` of the elements' hashes, so parts add up
/// and renaming looks at no element.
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
        for (change, item) in changes(self.kind, part) {
            if change == PUT {
                self.put(item);
            } else {
                self.remove(item.key());
            }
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
        let is_first = earlier.is_none() && at == Progress::default();
        let form = if is_first { Form::FirstPart(self.kind) } else { Form::NextPart(self.kind) };
        let nothing = Self::new(self.kind);
        let earlier = earlier.unwrap_or(&nothing);
        let end = Progress { earlier: earlier.len(), later: self.len() };
        let (mut part, size) = (Vec::new(), about_bytes.clamp(1, PART_BYTES));
        for _ in 0..PART_LEAVES {
            if at == end || part.len() >= size {
                break;
            }
            match earlier.items.shared(at.earlier, &self.items, at.later) {
                0 => self.compare_leaves(earlier, &mut at, size, &mut part),
                count => at = Progress { earlier: at.earlier + count, later: at.later + count },
            }
        }
        (form, part, (at != end).then_some(at))
    }

    /// Writes changes until a leaf of either version ends, or the part has `size` bytes.
    fn compare_leaves(&self, earlier: &Self, at: &mut Progress, size: usize, part: &mut Vec<u8>) {
        let mut olds = earlier.items.rest_of_leaf(at.earlier).peekable();
        let mut news = self.items.rest_of_leaf(at.later).peekable();
        while part.len() < size {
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
                (_, Some(item)) if old != new => push_change(self.kind, PUT, item, part),
                (Some(item), None) if !makes(Mistake::RoundMissesElements) => {
                    push_change(self.kind, REMOVE, Item { value: &[], ..item }, part);
                }
                _ => {}
            }
        }
    }
}

fn sum_of(kind: Kind, part: &[u8]) -> u64 {
    changes(kind, part).map(|(_, item)| hash_of(item)).fold(0, u64::wrapping_add)
}

fn push_change(kind: Kind, change: u8, item: Item<'_>, out: &mut Vec<u8>) {
    out.push(change);
    if kind == Kind::List {
        out.extend_from_slice(&item.order.to_le_bytes());
    }
    packed::push(kind, item.into(), out);
}

fn changes(kind: Kind, mut part: &[u8]) -> impl Iterator<Item = (u8, Item<'_>)> {
    std::iter::from_fn(move || take_change(kind, &mut part))
}

fn take_change<'a>(kind: Kind, part: &mut &'a [u8]) -> Option<(u8, Item<'a>)> {
    let (&change, rest) = part.split_first()?;
    let (label, rest) = rest.split_at_checked(if kind == Kind::List { 8 } else { 0 })?;
    let mut run = Run { kind, rest };
    let element = run.next()?;
    *part = run.rest;
    let item = match label.try_into() {
        Ok(label) => Item { order: u64::from_le_bytes(label), name: &[], value: element.value },
        Err(_) => named(kind, element),
    };
    let is_valid = matches!(change, PUT | REMOVE)
        && item.name.len().max(item.value.len()) <= VALUE_MAX
        && (kind != Kind::SortedSet || score::is_valid(item.value))
        && (kind != Kind::Stream || change == REMOVE || stream::is_valid(element));
    is_valid.then_some((change, item))
}
