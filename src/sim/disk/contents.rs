//! The contents of a simulated file. Storage is sparse, since log segments are mostly zeros. Unsynced sectors have two
//! versions.
//!
//! ```text
//!   sectors     0      1      2      3      4   …
//!   read        new    new    old    new    -      what the running system sees
//!   unsynced    old    -      -      old           what the medium still has; the others are the same there
//! ```
//! A power loss reverts a random subset of the unsynced sectors. A sector written twice since the last sync keeps both
//! writes or neither.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use sunstar_wal::BLOCK;

/// The size of an atomic disk write, in bytes.
pub(super) const SECTOR_BYTES: usize = 512;

const ZEROES: [u8; BLOCK] = [0; BLOCK];

#[derive(Clone, Debug, Default)]
pub(super) struct FileContents {
    /// The file's length, including unsynced writes.
    length: u64,
    durable_length: u64,
    /// The current contents, by block number. Missing blocks are zeros.
    blocks: BTreeMap<u64, Box<[u8; BLOCK]>>,
    /// The durable contents of each sector with unsynced writes, by sector number. `None` means zeros.
    sector_undo_data: BTreeMap<u64, Option<Box<[u8; SECTOR_BYTES]>>>,
    /// Blocks that the medium cannot read, until they are written again.
    unreadable_blocks: BTreeSet<u64>,
}

/// A simulated media error: a disk block cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct UnreadableBlock;

impl FileContents {
    /// A durable file of zeros.
    pub(super) fn zero_filled(length: u64) -> Self {
        Self { length, durable_length: length, ..Self::default() }
    }

    /// Returns the file's length, including unsynced writes.
    pub(super) fn length(&self) -> u64 {
        self.length
    }

    /// Writes to the simulated disk's volatile cache. The data becomes durable at the next `sync`.
    pub(super) fn write(&mut self, offset: u64, bytes: &[u8]) {
        for (at, piece) in aligned_chunks(offset, bytes, SECTOR_BYTES) {
            let sector = at / SECTOR_BYTES as u64;
            if !self.sector_undo_data.contains_key(&sector) {
                let before = self.sector(sector).copied().map(Box::new);
                self.sector_undo_data.insert(sector, before);
            }
            self.write_in_sector(at, piece);
        }
    }

    pub(super) fn write_durably(&mut self, offset: u64, bytes: &[u8]) {
        for (at, piece) in aligned_chunks(offset, bytes, SECTOR_BYTES) {
            self.sector_undo_data.remove(&(at / SECTOR_BYTES as u64));
            self.write_in_sector(at, piece);
        }
        self.durable_length = self.durable_length.max(offset + bytes.len() as u64);
    }

    pub(super) fn sync(&mut self) {
        self.sector_undo_data.clear();
        self.durable_length = self.length;
    }

    /// Reads `range`, including unsynced writes.
    ///
    /// # Errors
    /// If a block is unreadable.
    ///
    /// # Panics
    /// If the range extends past the end of the file.
    pub(super) fn read(&self, range: Range<u64>) -> Result<Vec<u8>, UnreadableBlock> {
        assert!(range.end <= self.length, "{range:?} of {} bytes", self.length);
        let blocks = range.start / BLOCK as u64..range.end.div_ceil(BLOCK as u64);
        if self.unreadable_blocks.range(blocks.clone()).next().is_some() {
            return Err(UnreadableBlock);
        }
        let mut bytes = Vec::with_capacity(usize_of(range.end - range.start));
        for number in blocks {
            let begin = number * BLOCK as u64;
            let from = usize_of(range.start.saturating_sub(begin));
            let to = usize_of((range.end - begin).min(BLOCK as u64));
            let block = self.blocks.get(&number).map_or(&ZEROES, |block| block);
            bytes.extend_from_slice(&block[from..to]);
        }
        Ok(bytes)
    }

    /// Reads the whole file.
    ///
    /// # Errors
    /// If a block is unreadable.
    pub(super) fn read_all(&self) -> Result<Vec<u8>, UnreadableBlock> {
        self.read(0..self.length)
    }

    /// Reverts the unsynced sectors in `bytes`, a copy of the whole file, as a power loss might.
    pub(super) fn revert_unsynced(&self, bytes: &mut [u8]) {
        for (&sector, before) in &self.sector_undo_data {
            let at = usize_of(sector) * SECTOR_BYTES;
            let before = before.as_ref().map_or(&[0; SECTOR_BYTES], |before| &**before);
            if let Some(place) = bytes.get_mut(at..at + SECTOR_BYTES) {
                place.copy_from_slice(before);
            }
        }
    }

    /// Returns the number of blocks that have ever held non-zero data.
    pub(super) fn blocks_written(&self) -> usize {
        self.blocks.len()
    }

    /// Returns the number and contents of the written block at index `place`.
    pub(super) fn nth_written_block(&self, place: usize) -> Option<(u64, &[u8; BLOCK])> {
        self.blocks.iter().nth(place).map(|(&number, block)| (number, &**block))
    }

    /// Simulates a power loss, which reverts a random subset of the unsynced sectors. Returns how many.
    pub(super) fn lose_power(&mut self, random: &mut fastrand::Rng) -> usize {
        let mut lost = 0;
        if self.length != self.durable_length && random.bool() {
            self.length = self.durable_length;
        }
        let odds = random.u32(0..=100);
        for (sector, before) in std::mem::take(&mut self.sector_undo_data) {
            if random.u32(0..100) < odds {
                let before = before.map_or([0; SECTOR_BYTES], |before| *before);
                self.write_in_sector(sector * SECTOR_BYTES as u64, &before);
                lost += 1;
            }
        }
        self.truncate(self.length);
        self.durable_length = self.length;
        lost
    }

    /// Flips the bits `mask` of the byte at offset `at`.
    ///
    /// # Panics
    /// If `at` is past the end of the file.
    pub(super) fn flip_bits(&mut self, at: u64, mask: u8) {
        assert!(at < self.length, "byte {at} of {}", self.length);
        self.block_mut(at / BLOCK as u64)[usize_of(at % BLOCK as u64)] ^= mask;
    }

    /// Makes a block unreadable until it is written again.
    pub(super) fn make_unreadable(&mut self, block: u64) {
        self.unreadable_blocks.insert(block);
    }

    fn truncate(&mut self, length: u64) {
        self.length = length;
        self.blocks.split_off(&length.div_ceil(BLOCK as u64));
        self.sector_undo_data.split_off(&length.div_ceil(SECTOR_BYTES as u64));
    }

    /// Returns a sector's current contents, or `None` if its block is all zeros.
    fn sector(&self, number: u64) -> Option<&[u8; SECTOR_BYTES]> {
        let at = number * SECTOR_BYTES as u64;
        let block = self.blocks.get(&(at / BLOCK as u64))?;
        let sectors = block.as_chunks::<SECTOR_BYTES>().0;
        sectors.get(usize_of(at % BLOCK as u64) / SECTOR_BYTES)
    }

    fn write_in_sector(&mut self, at: u64, bytes: &[u8]) {
        let (block, from) = (at / BLOCK as u64, usize_of(at % BLOCK as u64));
        self.unreadable_blocks.remove(&block);
        self.length = self.length.max(at + bytes.len() as u64);
        if !self.blocks.contains_key(&block) && bytes.iter().all(|&byte| byte == 0) {
            return;
        }
        self.block_mut(block)[from..from + bytes.len()].copy_from_slice(bytes);
    }

    fn block_mut(&mut self, number: u64) -> &mut [u8; BLOCK] {
        self.blocks.entry(number).or_insert_with(|| Box::new(ZEROES))
    }
}

/// Splits `bytes` at file offsets that are multiples of `size`, and returns each chunk with its offset.
pub(super) fn aligned_chunks(
    offset: u64,
    bytes: &[u8],
    size: usize,
) -> impl Iterator<Item = (u64, &[u8])> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        let at = offset + (bytes.len() - rest.len()) as u64;
        let space = size - usize_of(at % size as u64);
        let (piece, after) = rest.split_at(space.min(rest.len()));
        rest = after;
        (!piece.is_empty()).then_some((at, piece))
    })
}

fn usize_of(bytes: u64) -> usize {
    usize::try_from(bytes).expect("a simulated file fits memory")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEST_DATA: [u8; 3 * SECTOR_BYTES] = [7; 3 * SECTOR_BYTES];

    #[test]
    fn reads_return_written_data_and_zeros_elsewhere() {
        let mut file = FileContents::zero_filled(4 * BLOCK as u64);
        let at = 2 * BLOCK as u64 - 100;
        file.write(at, &TEST_DATA);
        let read = file.read(at - 1..at + 1 + TEST_DATA.len() as u64).expect("readable");
        assert_eq!(read, [&[0], &TEST_DATA[..], &[0]].concat());
        assert_eq!(file.read_all().expect("readable").len(), 4 * BLOCK);
        assert_eq!(file.blocks.len(), 2, "only what was written takes room");
    }

    #[test]
    fn a_power_loss_reverts_only_unsynced_sectors() {
        let (mut survived, mut lost) = ([0; 3], 0);
        for seed in 0..200 {
            let mut file = FileContents::default();
            file.write(0, &[1; 512]);
            file.write_durably(512, &[2; 512]);
            file.write(1024, &[3; 512]);
            file.sync();
            file.write(512, &TEST_DATA);
            lost += file.lose_power(&mut fastrand::Rng::with_seed(seed));
            let bytes = file.read_all().expect("readable");
            assert!(bytes[..512].iter().all(|&byte| byte == 1), "{seed}");
            for (sector, before) in [(1, 2), (2, 3), (3, 0)] {
                // The power loss may also have reverted the file's length.
                let Some(found) = bytes.get(sector * 512) else { continue };
                assert!([7, before].contains(found), "{seed}: {found}");
                survived[sector - 1] += usize::from(*found == 7);
            }
            file.lose_power(&mut fastrand::Rng::with_seed(seed));
            assert_eq!(file.read_all().expect("readable"), bytes, "what is left is durable");
        }
        assert!(survived.iter().all(|&count| (40..160).contains(&count)), "{survived:?}");
        assert!((200..400).contains(&lost), "{lost}");
    }

    #[test]
    fn an_unreadable_block_is_readable_once_it_was_written() {
        let mut file = FileContents::zero_filled(2 * BLOCK as u64);
        file.make_unreadable(1);
        file.read(0..BLOCK as u64).expect("the other one");
        assert_eq!(file.read_all(), Err(UnreadableBlock));
        file.write_durably(BLOCK as u64, &[1; BLOCK]);
        file.read_all().expect("written anew");
    }
}
