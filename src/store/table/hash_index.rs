//! Finds an entry's position in a dense vector by the hash of its key.
//!
//! Open addressing with linear probing; a removal shifts the rest of its run back, so there are no
//! tombstones. Buckets keep the hash: growth touches no keys, and a foreign key is hardly ever compared.
//!
//! Most indexes are *narrow*: a bucket has 16 bits of the hash and 16 of the position. That halves what a key costs here,
//! and the hashes are computed again once, when an index outgrows that form.
//!
//! Nothing iterates it: the vector beside it has the order.
//!
//! Source: D. Knuth, "The Art of Computer Programming", volume 3, section 6.4, algorithms L and R.

use std::convert::identity;
use std::mem;

use crate::cache::prefetch;
use crate::relocation::Relocation;

/// The bucket limit when hashes have 16 bits: 13 bits select the bucket, which leaves 3 to tell keys apart.
const HASH16_BUCKETS_MAX: usize = 1 << 13;

/// Maps a key's hash to its position in the table's entry vector.
#[derive(Clone, Default)]
pub(crate) struct HashIndex {
    /// The buckets, of one or two words each. Their count is zero or a power of two, with a load of at most 3/4.
    bucket_words: Vec<u32>,
    used_buckets: usize,
}

#[derive(Clone, Copy, Default)]
struct Bucket {
    /// The stored bits of the key's hash. The low bits select the bucket at which probing starts.
    hash: u32,
    /// The entry's position plus one; 0: an empty bucket.
    entry: u32,
}

impl HashIndex {
    /// Returns the first position stored under `hash` for which `matches` is true.
    #[inline]
    pub(crate) fn find(&self, hash: u32, matches: impl Fn(usize) -> bool) -> Option<usize> {
        let mask = self.bucket_count().checked_sub(1)?;
        let hash = if self.has_16_bit_hashes() { hash & 0xffff } else { hash };
        let mut at = hash as usize & mask;
        loop {
            let bucket = self.get(at);
            let position = (bucket.entry as usize).checked_sub(1)?;
            if bucket.hash == hash && matches(position) {
                return Some(position);
            }
            at = (at + 1) & mask;
        }
    }

    /// Prefetches the bucket at which probing for `hash` starts.
    #[inline]
    pub(crate) fn prefetch_bucket(&self, hash: u32) {
        let at = hash as usize & self.bucket_count().wrapping_sub(1);
        let word = if self.has_16_bit_hashes() { at } else { at.wrapping_mul(2) };
        self.bucket_words.get(word).into_iter().for_each(prefetch);
    }

    /// Inserts the next position under `hash`. `hash_at` returns the hashes of earlier positions, for resizing.
    pub(crate) fn push(&mut self, hash: u32, hash_at: impl Fn(usize) -> u32) {
        if (self.used_buckets + 1) * 4 > self.bucket_count() * 3 {
            let buckets = ((self.used_buckets + 1) * 2).next_power_of_two();
            if self.has_16_bit_hashes() && buckets > HASH16_BUCKETS_MAX {
                let rehash = |it: Bucket| Bucket { hash: hash_at(it.entry as usize - 1), ..it };
                self.resize(buckets, rehash);
            } else {
                self.resize(buckets, identity);
            }
        }
        self.insert_bucket(Bucket { hash, entry: encode_position(self.used_buckets) });
        self.used_buckets += 1;
    }

    /// Removes `position`, which is stored under `hash`.
    ///
    /// # Panics
    /// If the index does not contain it.
    pub(crate) fn remove(&mut self, hash: u32, position: usize) {
        let mask = self.bucket_count() - 1;
        let mut hole = self.bucket_of(hash, position);
        let mut next = (hole + 1) & mask;
        while self.get(next).entry != 0 {
            let start = self.get(next).hash as usize & mask;
            // An entry may shift back into the hole unless its home bucket lies after the hole.
            if next.wrapping_sub(start) & mask >= next.wrapping_sub(hole) & mask {
                self.set(hole, self.get(next));
                hole = next;
            }
            next = (next + 1) & mask;
        }
        self.set(hole, Bucket::default());
        self.used_buckets -= 1;
    }

    /// Changes the position stored under `hash` from `from` to `to`.
    ///
    /// # Panics
    /// If the index does not contain `from`.
    pub(crate) fn relocate(&mut self, hash: u32, from: usize, to: usize) {
        let at = self.bucket_of(hash, from);
        self.set(at, Bucket { hash, entry: encode_position(to) });
    }

    /// Visits the positions whose home bucket is `cursor`, and returns the next cursor, or 0 at the end.
    ///
    /// The cursor is incremented in reversed bit order, so a small table's bucket maps to consecutive cursors of a
    /// larger one. The table may therefore be resized, or replaced by one with the same keys, without skipping a key
    /// that exists throughout. Keys may be visited twice. Source: Pieter Noordhuis' `dictScan` in Redis.
    pub(crate) fn scan(&self, cursor: u32, mut visit: impl FnMut(usize)) -> u32 {
        let Some(mask) = self.bucket_count().checked_sub(1) else { return 0 };
        let home = cursor as usize & mask;
        let mut at = home;
        while let Some(position) = (self.get(at).entry as usize).checked_sub(1) {
            if self.get(at).hash as usize & mask == home {
                visit(position);
            }
            at = (at + 1) & mask;
        }
        let mask = u32::try_from(mask).expect("as many buckets as links, about");
        // Increment the cursor in reversed bit order. Setting the bits above the mask carries the increment past them.
        (cursor | !mask).reverse_bits().wrapping_add(1).reverse_bits()
    }

    /// Shrinks the index if less than an eighth of its buckets are in use.
    pub(crate) fn maybe_shrink(&mut self) {
        if self.used_buckets * 8 < self.bucket_count() {
            self.resize((self.used_buckets * 2).next_power_of_two(), identity);
        }
    }

    /// Returns the bucket that stores `position` under `hash`.
    fn bucket_of(&self, hash: u32, position: usize) -> usize {
        let mask = self.bucket_count() - 1;
        let mut at = hash as usize & mask;
        while self.get(at).entry != encode_position(position) {
            assert!(self.get(at).entry != 0, "position {position} is not filed under {hash:x}");
            at = (at + 1) & mask;
        }
        at
    }

    fn resize(&mut self, buckets: usize, convert: impl Fn(Bucket) -> Bucket) {
        let bucket_words =
            vec![0; if buckets <= HASH16_BUCKETS_MAX { buckets } else { 2 * buckets }];
        let old = mem::replace(self, Self { bucket_words, used_buckets: self.used_buckets });
        for bucket in (0..old.bucket_count()).map(|at| old.get(at)).filter(|it| it.entry != 0) {
            self.insert_bucket(convert(bucket));
        }
    }

    /// Stores `bucket` in the first empty bucket of its probe sequence. The index must not be full.
    fn insert_bucket(&mut self, bucket: Bucket) {
        let mask = self.bucket_count() - 1;
        let mut at = bucket.hash as usize & mask;
        while self.get(at).entry != 0 {
            at = (at + 1) & mask;
        }
        self.set(at, bucket);
    }

    #[inline]
    const fn has_16_bit_hashes(&self) -> bool {
        self.bucket_words.len() <= HASH16_BUCKETS_MAX
    }

    #[inline]
    pub(crate) const fn bucket_count(&self) -> usize {
        if self.has_16_bit_hashes() { self.bucket_words.len() } else { self.bucket_words.len() / 2 }
    }

    #[inline]
    fn get(&self, at: usize) -> Bucket {
        if self.has_16_bit_hashes() {
            Bucket { hash: self.bucket_words[at] & 0xffff, entry: self.bucket_words[at] >> 16 }
        } else {
            Bucket { hash: self.bucket_words[2 * at], entry: self.bucket_words[2 * at + 1] }
        }
    }

    #[inline]
    fn set(&mut self, at: usize, Bucket { hash, entry }: Bucket) {
        if self.has_16_bit_hashes() {
            self.bucket_words[at] = entry << 16 | hash & 0xffff;
        } else {
            (self.bucket_words[2 * at], self.bucket_words[2 * at + 1]) = (hash, entry);
        }
    }

    pub(super) fn relocate_buckets(&mut self, step: &mut Relocation<'_>) {
        step.visit_vec(&mut self.bucket_words);
    }
}

fn encode_position(position: usize) -> u32 {
    u32::try_from(position + 1).expect("memory runs out before four billion keys of one slot")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_complete(index: &HashIndex, hashes: &[u32]) {
        for (position, &hash) in hashes.iter().enumerate() {
            assert_eq!(index.find(hash, |found| found == position), Some(position));
        }
        let (mut seen, mut cursor) = (Vec::new(), 0);
        loop {
            cursor = index.scan(cursor, |position| seen.push(position));
            if cursor == 0 {
                break;
            }
        }
        seen.sort_unstable();
        assert!(seen.into_iter().eq(0..hashes.len()));
    }

    #[test]
    fn finds_everything_while_it_widens_and_narrows() {
        let mut rng = fastrand::Rng::with_seed(1);
        let (mut index, mut hashes) = (HashIndex::default(), Vec::new());
        let cases = [(6_144, true), (6_145, false), (70_000, false), (900, true), (9_000, false)];
        for (size, is_narrow) in cases {
            while hashes.len() < size {
                let hash = rng.u32(..);
                index.push(hash, |position| hashes[position]);
                hashes.push(hash);
            }
            while hashes.len() > size {
                let (position, last) = (rng.usize(..hashes.len()), hashes.len() - 1);
                index.remove(hashes.swap_remove(position), position);
                if position != last {
                    index.relocate(hashes[position], last, position);
                }
                index.maybe_shrink();
            }
            assert_eq!(index.has_16_bit_hashes(), is_narrow, "{size}");
            assert_complete(&index, &hashes);
        }
    }
}
