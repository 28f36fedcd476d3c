//! Items whose name or value is above a MiB. They travel in chunks, so that no part grows with them.
//!
//! The hash of such an item is the sum of those of its chunks. So the hashes of parts still add up, and a collection that
//! has only some chunks of an item has a hash like any other: its slot may be written to a snapshot in between.

use std::collections::VecDeque;
use std::rc::Rc;

use sunstar_base::limits::{LONG_VALUE_MAX, VALUE_MAX};
use sunstar_meter as meter;

use super::item::Item;
use crate::encoding::{Reader, content_hash};

/// Bytes of a chunk, but for the last of a name and the last of a value. It belongs to the format.
const CHUNK_BYTES: usize = 64 << 10;

/// Loose chunks that are joined when one comes, at most.
const JOINED_AT_ONCE: usize = 16;

/// What each chunk says of its item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Outline {
    /// Whether the item is to be put, or else removed.
    pub(crate) is_put: bool,
    pub(crate) order: u64,
    /// Of the name and of the value.
    pub(crate) sizes: [usize; 2],
}

/// Some bytes of an item. Those of its name come first.
#[derive(Clone, Copy)]
pub(crate) struct Chunk<'a> {
    pub(crate) outline: Outline,
    pub(crate) number: usize,
    bytes: &'a [u8],
}

/// The first chunks of an item. No command sees them.
///
/// They gather in the storage that the item will have, so the last one costs no more than the others.
#[derive(Clone)]
pub(crate) struct Unfinished {
    outline: Outline,
    /// The bytes of the first `joined` chunks, with room for all.
    run: Rc<Vec<u8>>,
    joined: usize,
    /// Those behind them. They came while a clone held the run, which writing to it would have copied.
    loose: VecDeque<Rc<[u8]>>,
    hash: u64,
}

impl<'a> Item<'a> {
    /// Cluster versions 1 to 3 had no such item.
    #[inline]
    pub(crate) const fn is_long(&self) -> bool {
        self.name.len() > VALUE_MAX || self.value.len() > VALUE_MAX
    }

    /// Its chunk of this number, if it has so many.
    pub(crate) fn chunk(self, is_put: bool, number: usize) -> Option<Chunk<'a>> {
        let sizes = [self.name.len(), self.value.len()];
        let mut names = self.name.chunks(CHUNK_BYTES);
        let bytes = match number.checked_sub(names.len()) {
            None => names.nth(number),
            Some(number) => self.value.chunks(CHUNK_BYTES).nth(number),
        };
        Some(Chunk { outline: Outline { is_put, order: self.order, sizes }, number, bytes: bytes? })
    }

    #[cold]
    pub(crate) fn long_hash(self) -> u64 {
        let chunks = (0..).map_while(|number| self.chunk(true, number));
        chunks.map(Chunk::hash).fold(0, u64::wrapping_add)
    }
}

impl Outline {
    fn chunks(self) -> usize {
        self.sizes.iter().map(|size| size.div_ceil(CHUNK_BYTES)).sum()
    }

    /// Where in name and value together a chunk begins.
    fn start_of(self, number: usize) -> usize {
        match number.checked_sub(self.sizes[0].div_ceil(CHUNK_BYTES)) {
            None => number * CHUNK_BYTES,
            Some(number) => self.sizes[0] + number * CHUNK_BYTES,
        }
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
    /// Reads bytes from outside. So many bytes may trail the longest value in its item.
    pub(crate) fn read(is_put: bool, trailing: usize, reader: &mut Reader<'a>) -> Option<Self> {
        let order = reader.word().ok()?;
        let mut next = || reader.array().ok().map(|bytes| u32::from_le_bytes(bytes) as usize);
        let (outline, number) = (Outline { is_put, order, sizes: [next()?, next()?] }, next()?);
        let longest = outline.sizes[0].max(outline.sizes[1]);
        if longest <= VALUE_MAX || longest > LONG_VALUE_MAX + trailing || number >= outline.chunks()
        {
            return None;
        }
        Some(Self { outline, number, bytes: reader.take(outline.size_of(number)).ok()? })
    }

    pub(crate) fn write(self, out: &mut Vec<u8>) {
        let Outline { order, sizes: [name, value], .. } = self.outline;
        out.extend_from_slice(&order.to_le_bytes());
        for number in [name, value, self.number] {
            out.extend(u32::try_from(number).expect("elements are bounded").to_le_bytes());
        }
        out.extend_from_slice(self.bytes);
    }

    pub(crate) fn hash(self) -> u64 {
        meter::pace(self.bytes.len() as u64 / 32);
        let Outline { is_put, order, sizes: [name, value] } = self.outline;
        let place = [is_put.into(), name, value, self.number].map(|number: usize| number as u64);
        content_hash::of_value(content_hash::of_words(order, &place), self.bytes)
    }
}

impl Unfinished {
    /// What there is once `chunk` has come. One that is out of place leaves nothing, which the content's hash shows.
    pub(crate) fn with(held: Option<Self>, chunk: Chunk<'_>) -> Option<Self> {
        let Chunk { outline, number, bytes } = chunk;
        let mut all = match number {
            0 => {
                let run = Rc::new(Vec::with_capacity(outline.sizes.iter().sum()));
                Self { outline, run, joined: 0, loose: VecDeque::new(), hash: 0 }
            }
            _ => held.filter(|it| (it.outline, it.len()) == (outline, number))?,
        };
        all.loose.push_back(bytes.into());
        if let Some(run) = Rc::get_mut(&mut all.run) {
            let count = all.loose.len().min(JOINED_AT_ONCE);
            all.loose.drain(..count).for_each(|chunk| run.extend_from_slice(&chunk));
            all.joined += count;
        }
        all.hash = all.hash.wrapping_add(chunk.hash());
        Some(all)
    }

    fn len(&self) -> usize {
        self.joined + self.loose.len()
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.len() == self.outline.chunks()
    }

    /// The name and the value in one run.
    pub(crate) fn finish(self) -> (Outline, Vec<u8>) {
        let mut bytes = Rc::try_unwrap(self.run).unwrap_or_else(|held| {
            let mut copy = Vec::with_capacity(held.capacity());
            meter::extend(&mut copy, &held);
            copy
        });
        for chunk in self.loose {
            meter::extend(&mut bytes, &chunk);
        }
        (self.outline, bytes)
    }

    pub(crate) fn chunk(&self, number: usize) -> Option<Chunk<'_>> {
        let outline = self.outline;
        let bytes = match number.checked_sub(self.joined) {
            None => &self.run[outline.start_of(number)..][..outline.size_of(number)],
            Some(at) => self.loose.get(at)?,
        };
        Some(Chunk { outline, number, bytes })
    }

    pub(crate) const fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn recomputed_hash(&self) -> u64 {
        (0..).map_while(|number| self.chunk(number)).map(Chunk::hash).fold(0, u64::wrapping_add)
    }

    /// Bytes of memory, about.
    pub(crate) fn cost(&self) -> u64 {
        (self.len() * CHUNK_BYTES) as u64
    }
}

/// The hash of a long name.
#[cold]
pub(crate) fn hash_of_name(seed: u64, name: &[u8]) -> u64 {
    Item { order: seed, name, value: &[] }.long_hash()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_gather_in_place_whoever_holds_a_clone_meanwhile() {
        let mut bytes = vec![0; 70_000 + 2 * VALUE_MAX + 5];
        fastrand::Rng::with_seed(1).fill(&mut bytes);
        let (name, value) = bytes.split_at(70_000);
        let item = Item { order: 7, name, value };
        for held_until in [0, 5, 30, usize::MAX] {
            let (mut all, mut image) = (None, None);
            for chunk in (0..).map_while(|number| item.chunk(true, number)) {
                all = Unfinished::with(all, chunk);
                let it = all.as_ref().expect("they come in order");
                assert_eq!(it.recomputed_hash(), it.hash());
                image = image.or_else(|| all.clone()).filter(|_| chunk.number < held_until);
            }
            let all = all.filter(Unfinished::is_whole).expect("all have come");
            let (place, hash) = (all.run.as_ptr(), all.hash());
            let (_, run) = all.finish();
            assert!(run == bytes && hash == item.long_hash());
            assert_eq!(run.as_ptr() == place, image.is_none(), "held until {held_until}");
        }
    }
}
