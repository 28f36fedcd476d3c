//! Long strings in snapshots and in pieces of slots. Format: `schema/collections.md`.
//!
//! A string travels in *parts*, each some of its blocks. Those that an earlier version shares are left out, and so are
//! gaps. The string grows with its parts, as the room that was reserved for them is used up.

use sunstar_base::limits::VALUE_MAX;

use super::long::{BLOCK_BYTES, LongString, ZEROS};
use crate::encoding::Reader;
use crate::encoding::content_hash::{of_length, of_sparse};

/// A part that is well-formed.
#[derive(Clone, Copy)]
pub(crate) struct StringPart<'a> {
    /// Of the string once the part is applied, and how much of that the part adds.
    len: usize,
    added: usize,
    blocks: &'a [u8],
}

impl<'a> StringPart<'a> {
    /// Looks at bytes from outside.
    pub(crate) fn read(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        let (len, added, blocks) = (take_number(&mut reader)?, take_number(&mut reader)?, reader.0);
        while !reader.0.is_empty() {
            take_block(&mut reader).filter(|(number, bytes)| {
                bytes.len() <= BLOCK_BYTES && number * BLOCK_BYTES + bytes.len().max(1) <= len
            })?;
        }
        (len > VALUE_MAX).then_some(Self { len, added, blocks })
    }

    /// The same of bytes that were looked at before, or written here.
    pub(crate) fn of(bytes: &'a [u8]) -> Self {
        Self::read(bytes).expect("the part was checked")
    }

    /// What it adds to the string's hash, unless it replaces blocks.
    pub(crate) fn hash(self) -> u64 {
        let hashes = self.blocks().map(|(number, bytes)| of_sparse(number * BLOCK_BYTES, bytes));
        hashes.fold(of_length(self.added), u64::wrapping_add)
    }

    /// The length of the string once the part is applied.
    pub(crate) const fn string_len(self) -> usize {
        self.len
    }

    /// Its bytes, each run with its offset in the string. What lies between the runs is zero.
    pub(crate) fn runs(self) -> impl Iterator<Item = (usize, &'a [u8])> {
        self.blocks().map(|(number, bytes)| (number * BLOCK_BYTES, bytes))
    }

    fn blocks(self) -> impl Iterator<Item = (usize, &'a [u8])> {
        let mut reader = Reader(self.blocks);
        std::iter::from_fn(move || take_block(&mut reader))
    }
}

impl LongString {
    pub(crate) fn apply(&mut self, part: StringPart<'_>) {
        self.resize(part.len);
        for (number, bytes) in part.blocks() {
            self.write_block(number, bytes.len(), &ZEROS[bytes.len()..]);
            self.write_at(number * BLOCK_BYTES, bytes);
        }
    }

    /// The part from block `first` on of what leads here from `earlier` or from nothing, and the block at which to go
    /// on unless it is the last. It has at least one block if any differs.
    pub(crate) fn part(
        &self,
        earlier: Option<&Self>,
        first: usize,
        about_bytes: usize,
    ) -> (Vec<u8>, Option<usize>) {
        let (nothing, mut part) = (Self::new(), vec![0; 8]);
        let mut differences = self.differences(earlier.unwrap_or(&nothing), first);
        for number in differences.by_ref() {
            let bytes = self.block(number).map_or(&[][..], |block| trimmed(&block.0));
            part.extend_from_slice([narrow(number), narrow(bytes.len())].as_flattened());
            part.extend_from_slice(bytes);
            if part.len() >= about_bytes {
                break;
            }
        }
        let (next, held) = (differences.next(), earlier.map_or(0, Self::len));
        let reach = |block: usize| (block * BLOCK_BYTES).max(held).max(VALUE_MAX + 1).min(self.len);
        let len = next.map_or(self.len, reach);
        let added = len.saturating_sub(if first == 0 { held } else { reach(first) });
        part[..8].copy_from_slice([narrow(len), narrow(added)].as_flattened());
        (part, next)
    }
}

fn take_block<'a>(reader: &mut Reader<'a>) -> Option<(usize, &'a [u8])> {
    let (number, size) = (take_number(reader)?, take_number(reader)?);
    Some((number, reader.take(size).ok()?))
}

fn take_number(reader: &mut Reader<'_>) -> Option<usize> {
    reader.array().ok().map(|bytes| u32::from_le_bytes(bytes) as usize)
}

/// Without the zeros at its end.
fn trimmed(block: &[u8]) -> &[u8] {
    let lines = block.as_chunks::<64>().0.iter().rposition(|line| *line != [0; 64]);
    let block = &block[..lines.map_or(0, |last| (last + 1) * 64)];
    &block[..block.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1)]
}

fn narrow(number: usize) -> [u8; 4] {
    u32::try_from(number).expect("a string has less than 4 GiB").to_le_bytes()
}
