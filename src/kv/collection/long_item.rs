//! Items whose name or value is above a MiB. They travel in chunks, so that no part grows with them.
//!
//! The hash of such an item is the sum of those of its chunks. So the hashes of parts still add up, and a collection that
//! has only some chunks of an item has a hash like any other: its slot may be written to a snapshot in between.

use std::rc::Rc;

use sunstar_base::limits::{LONG_VALUE_MAX, VALUE_MAX};
use sunstar_meter as meter;

use super::leaf::Item;
use crate::content_hash;
use crate::reader::Reader;

/// Bytes of a chunk, but for the last of a name and the last of a value. It belongs to the format.
const CHUNK_BYTES: usize = 64 << 10;

/// What each chunk says of its item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Outline {
    /// Whether the item is to be put, or else removed.
    pub(super) is_put: bool,
    pub(super) order: u64,
    /// Of the name and of the value.
    pub(super) sizes: [usize; 2],
}

/// Some bytes of an item. Those of its name come first.
#[derive(Clone, Copy)]
pub(super) struct Chunk<'a> {
    pub(super) outline: Outline,
    pub(super) number: usize,
    bytes: &'a [u8],
}

/// The first chunks of an item. No command sees them.
#[derive(Clone)]
pub(super) struct Unfinished {
    outline: Outline,
    chunks: Vec<Rc<[u8]>>,
    hash: u64,
}

impl<'a> Item<'a> {
    /// Cluster versions 1 to 3 had no such item.
    #[inline]
    pub(super) const fn is_long(&self) -> bool {
        self.name.len() > VALUE_MAX || self.value.len() > VALUE_MAX
    }

    /// Its chunk of this number, if it has so many.
    pub(super) fn chunk(self, is_put: bool, number: usize) -> Option<Chunk<'a>> {
        let sizes = [self.name.len(), self.value.len()];
        let mut names = self.name.chunks(CHUNK_BYTES);
        let bytes = match number.checked_sub(names.len()) {
            None => names.nth(number),
            Some(number) => self.value.chunks(CHUNK_BYTES).nth(number),
        };
        Some(Chunk { outline: Outline { is_put, order: self.order, sizes }, number, bytes: bytes? })
    }

    #[cold]
    pub(super) fn long_hash(self) -> u64 {
        let chunks = (0..).map_while(|number| self.chunk(true, number));
        chunks.map(Chunk::hash).fold(0, u64::wrapping_add)
    }
}

impl Outline {
    fn chunks(self) -> usize {
        self.sizes.iter().map(|size| size.div_ceil(CHUNK_BYTES)).sum()
    }

    fn size_of(self, number: usize) -> usize {
        let [name, value] = self.sizes;
        CHUNK_BYTES.min(match number.checked_sub(name.div_ceil(CHUNK_BYTES)) {
            None => name - number * CHUNK_BYTES,
            Some(number) => value - number * CHUNK_BYTES,
        })
    }
}

impl<'a> Chunk<'a> {
    /// Reads bytes from outside.
    pub(super) fn read(is_put: bool, reader: &mut Reader<'a>) -> Option<Self> {
        let order = reader.word().ok()?;
        let mut next = || reader.array().ok().map(|bytes| u32::from_le_bytes(bytes) as usize);
        let (outline, number) = (Outline { is_put, order, sizes: [next()?, next()?] }, next()?);
        let longest = outline.sizes[0].max(outline.sizes[1]);
        if longest <= VALUE_MAX || longest > LONG_VALUE_MAX || number >= outline.chunks() {
            return None;
        }
        Some(Self { outline, number, bytes: reader.take(outline.size_of(number)).ok()? })
    }

    pub(super) fn write(self, out: &mut Vec<u8>) {
        let Outline { order, sizes: [name, value], .. } = self.outline;
        out.extend_from_slice(&order.to_le_bytes());
        for number in [name, value, self.number] {
            out.extend(u32::try_from(number).expect("elements are bounded").to_le_bytes());
        }
        out.extend_from_slice(self.bytes);
    }

    pub(super) fn hash(self) -> u64 {
        meter::pace(self.bytes.len() as u64 / 32);
        let Outline { is_put, order, sizes: [name, value] } = self.outline;
        let place = [is_put.into(), name, value, self.number].map(|number: usize| number as u64);
        content_hash::of_value(content_hash::of_words(order, &place), self.bytes)
    }
}

impl Unfinished {
    /// What there is once `chunk` has come. One that is out of place leaves nothing, which the content's hash shows.
    pub(super) fn with(held: Option<Self>, chunk: Chunk<'_>) -> Option<Self> {
        let Chunk { outline, number, bytes } = chunk;
        let mut all = match number {
            0 => Self { outline, chunks: Vec::new(), hash: 0 },
            _ => held.filter(|it| (it.outline, it.chunks.len()) == (outline, number))?,
        };
        all.chunks.push(bytes.into());
        all.hash = all.hash.wrapping_add(chunk.hash());
        Some(all)
    }

    pub(super) fn is_whole(&self) -> bool {
        self.chunks.len() == self.outline.chunks()
    }

    /// The name and the value in one run.
    pub(super) fn finish(self) -> (Outline, Vec<u8>) {
        let mut bytes = Vec::with_capacity(self.outline.sizes.iter().sum());
        for chunk in self.chunks {
            meter::extend(&mut bytes, &chunk);
        }
        (self.outline, bytes)
    }

    pub(super) fn chunk(&self, number: usize) -> Option<Chunk<'_>> {
        Some(Chunk { outline: self.outline, number, bytes: self.chunks.get(number)? })
    }

    pub(super) const fn hash(&self) -> u64 {
        self.hash
    }

    pub(super) fn recomputed_hash(&self) -> u64 {
        (0..).map_while(|number| self.chunk(number)).map(Chunk::hash).fold(0, u64::wrapping_add)
    }

    /// Bytes of memory, about.
    pub(super) const fn cost(&self) -> u64 {
        (self.chunks.len() * CHUNK_BYTES) as u64
    }
}

/// The hash of a long name.
#[cold]
pub(super) fn hash_of_name(seed: u64, name: &[u8]) -> u64 {
    Item { order: seed, name, value: &[] }.long_hash()
}
