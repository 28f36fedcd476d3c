//! Items whose name or value is above a MiB. They are transferred in chunks, which bounds the size of an encoded part.
//!
//! The hash of such an item is the sum of those of its chunks. So the hashes of parts still add up, and a collection that
//! has only some chunks of an item has a hash like any other: its slot may be written to a snapshot in between.

use std::collections::VecDeque;
use std::rc::Rc;

use sunstar_base::limits::{LONG_VALUE_MAX, VALUE_MAX};
use sunstar_meter as meter;

use super::item::Item;
use crate::encoding::{Reader, content_hash};

/// The chunk size, which is part of the format. The last chunk of a name or value may be shorter.
const CHUNK_BYTES: usize = 64 << 10;

/// The most buffered chunks that are copied into the item's storage when a new chunk arrives.
const CHUNKS_COPIED_AT_ONCE_MAX: usize = 16;

/// The header that each chunk of an item above 1 MiB carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ItemHeader {
    /// Whether the item is being inserted instead of removed.
    pub(crate) is_put: bool,
    pub(crate) sort_key: u64,
    pub(crate) name_value_lens: [usize; 2],
}

/// One chunk of an item above 1 MiB. The name's chunks precede the value's.
#[derive(Clone, Copy)]
pub(crate) struct Chunk<'a> {
    pub(crate) header: ItemHeader,
    pub(crate) number: usize,
    bytes: &'a [u8],
}

/// An item above 1 MiB of which only the first chunks have arrived. It is invisible to commands.
///
/// Chunks are copied into the item's final storage as they arrive, so the last one costs no more than the others.
#[derive(Clone)]
pub(crate) struct PartialItem {
    header: ItemHeader,
    /// The bytes of the first `copied_chunks` chunks, with capacity for the whole item.
    buffer: Rc<Vec<u8>>,
    copied_chunks: usize,
    /// The chunks not yet appended to `buffer`, because a clone shared it and appending would have copied all of it.
    pending_chunks: VecDeque<Rc<[u8]>>,
    hash: u64,
}

impl<'a> Item<'a> {
    /// Returns whether the name or value exceeds `VALUE_MAX`, which cluster versions 1 to 3 do not allow.
    #[inline]
    pub(crate) const fn needs_chunking(&self) -> bool {
        self.name.len() > VALUE_MAX || self.value.len() > VALUE_MAX
    }

    pub(crate) fn chunk(self, is_put: bool, number: usize) -> Option<Chunk<'a>> {
        let name_value_lens = [self.name.len(), self.value.len()];
        let mut names = self.name.chunks(CHUNK_BYTES);
        let bytes = match number.checked_sub(names.len()) {
            None => names.nth(number),
            Some(number) => self.value.chunks(CHUNK_BYTES).nth(number),
        };
        let header = ItemHeader { is_put, sort_key: self.order, name_value_lens };
        Some(Chunk { header, number, bytes: bytes? })
    }

    #[cold]
    pub(crate) fn sum_of_chunk_hashes(self) -> u64 {
        let chunks = (0..).map_while(|number| self.chunk(true, number));
        chunks.map(Chunk::hash).fold(0, u64::wrapping_add)
    }
}

impl ItemHeader {
    fn chunk_count(self) -> usize {
        self.name_value_lens.iter().map(|size| size.div_ceil(CHUNK_BYTES)).sum()
    }

    /// Returns a chunk's offset in the concatenated name and value.
    fn chunk_offset(self, number: usize) -> usize {
        match number.checked_sub(self.name_value_lens[0].div_ceil(CHUNK_BYTES)) {
            None => number * CHUNK_BYTES,
            Some(number) => self.name_value_lens[0] + number * CHUNK_BYTES,
        }
    }

    fn chunk_len(self, number: usize) -> usize {
        let [name, value] = self.name_value_lens;
        CHUNK_BYTES.min(match number.checked_sub(name.div_ceil(CHUNK_BYTES)) {
            None => name - number * CHUNK_BYTES,
            Some(number) => value - number * CHUNK_BYTES,
        })
    }
}

impl<'a> Chunk<'a> {
    /// Parses an untrusted chunk. The item's value may exceed the size limit by `trailing` bytes.
    pub(crate) fn read(is_put: bool, trailing: usize, reader: &mut Reader<'a>) -> Option<Self> {
        let sort_key = reader.u64().ok()?;
        let mut next = || reader.take_array().ok().map(|bytes| u32::from_le_bytes(bytes) as usize);
        let (header, number) =
            (ItemHeader { is_put, sort_key, name_value_lens: [next()?, next()?] }, next()?);
        let longest = header.name_value_lens[0].max(header.name_value_lens[1]);
        let is_valid_length = longest > VALUE_MAX && longest <= LONG_VALUE_MAX + trailing;
        if !is_valid_length || number >= header.chunk_count() {
            return None;
        }
        Some(Self { header, number, bytes: reader.take(header.chunk_len(number)).ok()? })
    }

    pub(crate) fn write(self, out: &mut Vec<u8>) {
        let ItemHeader { sort_key, name_value_lens: [name, value], .. } = self.header;
        out.extend_from_slice(&sort_key.to_le_bytes());
        for number in [name, value, self.number] {
            out.extend(u32::try_from(number).expect("elements are bounded").to_le_bytes());
        }
        out.extend_from_slice(self.bytes);
    }

    pub(crate) fn hash(self) -> u64 {
        meter::tick(self.bytes.len() as u64 / 32);
        let ItemHeader { is_put, sort_key, name_value_lens: [name, value] } = self.header;
        let words = [is_put.into(), name, value, self.number].map(|number: usize| number as u64);
        content_hash::of_value(content_hash::of_words(sort_key, &words), self.bytes)
    }
}

impl PartialItem {
    /// Adds `chunk` to a partly received item. A chunk out of order drops the item, so the later hash check fails.
    pub(crate) fn add_chunk(partial: Option<Self>, chunk: Chunk<'_>) -> Option<Self> {
        let Chunk { header, number, bytes } = chunk;
        let mut all = match number {
            0 => {
                let buffer = Rc::new(Vec::with_capacity(header.name_value_lens.iter().sum()));
                Self { header, buffer, copied_chunks: 0, pending_chunks: VecDeque::new(), hash: 0 }
            }
            _ => partial.filter(|it| (it.header, it.len()) == (header, number))?,
        };
        all.pending_chunks.push_back(bytes.into());
        if let Some(buffer) = Rc::get_mut(&mut all.buffer) {
            let count = all.pending_chunks.len().min(CHUNKS_COPIED_AT_ONCE_MAX);
            all.pending_chunks.drain(..count).for_each(|chunk| buffer.extend_from_slice(&chunk));
            all.copied_chunks += count;
        }
        all.hash = all.hash.wrapping_add(chunk.hash());
        Some(all)
    }

    fn len(&self) -> usize {
        self.copied_chunks + self.pending_chunks.len()
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.len() == self.header.chunk_count()
    }

    /// Returns the item's header and its concatenated name and value.
    pub(crate) fn finish(self) -> (ItemHeader, Vec<u8>) {
        let mut bytes = Rc::try_unwrap(self.buffer).unwrap_or_else(|shared| {
            let mut copy = Vec::with_capacity(shared.capacity());
            meter::append_with_yields(&mut copy, &shared);
            copy
        });
        for chunk in self.pending_chunks {
            meter::append_with_yields(&mut bytes, &chunk);
        }
        (self.header, bytes)
    }

    pub(crate) fn chunk(&self, number: usize) -> Option<Chunk<'_>> {
        let header = self.header;
        let bytes = match number.checked_sub(self.copied_chunks) {
            None => &self.buffer[header.chunk_offset(number)..][..header.chunk_len(number)],
            Some(at) => self.pending_chunks.get(at)?,
        };
        Some(Chunk { header, number, bytes })
    }

    pub(crate) const fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn recomputed_hash(&self) -> u64 {
        (0..).map_while(|number| self.chunk(number)).map(Chunk::hash).fold(0, u64::wrapping_add)
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        (self.len() * CHUNK_BYTES) as u64
    }
}

/// Hashes an element name that is longer than 1 MiB.
#[cold]
pub(crate) fn hash_long_name(seed: u64, name: &[u8]) -> u64 {
    Item { order: seed, name, value: &[] }.sum_of_chunk_hashes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_assemble_in_place_even_while_a_clone_exists() {
        let mut bytes = vec![0; 70_000 + 2 * VALUE_MAX + 5];
        fastrand::Rng::with_seed(1).fill(&mut bytes);
        let (name, value) = bytes.split_at(70_000);
        let item = Item { order: 7, name, value };
        for held_until in [0, 5, 30, usize::MAX] {
            let (mut all, mut snapshot) = (None, None);
            for chunk in (0..).map_while(|number| item.chunk(true, number)) {
                all = PartialItem::add_chunk(all, chunk);
                let it = all.as_ref().expect("they come in order");
                assert_eq!(it.recomputed_hash(), it.hash());
                snapshot = snapshot.or_else(|| all.clone()).filter(|_| chunk.number < held_until);
            }
            let all = all.filter(PartialItem::is_complete).expect("all have come");
            let (address, hash) = (all.buffer.as_ptr(), all.hash());
            let (_, assembled) = all.finish();
            assert!(assembled == bytes && hash == item.sum_of_chunk_hashes());
            let is_in_place = assembled.as_ptr() == address;
            assert_eq!(is_in_place, snapshot.is_none(), "held until {held_until}");
        }
    }
}
