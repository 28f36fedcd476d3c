//! The encoding of long strings in snapshots and slot transfers. Format: `schema/collections.md`.
//!
//! A string is encoded in *parts* of several blocks, omitting gaps and blocks shared with an earlier version. The
//! string grows with each part, in step with the memory reserved for it.

use sunstar_base::limits::VALUE_MAX;

use super::long::{BLOCK_BYTES, LongString, ZEROS};
use crate::encoding::Reader;
use crate::encoding::content_hash::{of_sparse_bytes, of_string_length};

/// A validated part of an encoded long string.
#[derive(Clone, Copy)]
pub(crate) struct StringPart<'a> {
    /// The string's total length once this part is loaded, and how many of those bytes this part adds.
    len: usize,
    string_growth_bytes: usize,
    blocks: &'a [u8],
}

impl<'a> StringPart<'a> {
    /// Parses and validates an untrusted part.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        let (len, string_growth_bytes, blocks) =
            (take_u32(&mut reader)?, take_u32(&mut reader)?, reader.0);
        while !reader.0.is_empty() {
            take_block(&mut reader).filter(|(number, bytes)| {
                bytes.len() <= BLOCK_BYTES && number * BLOCK_BYTES + bytes.len().max(1) <= len
            })?;
        }
        (len > VALUE_MAX).then_some(Self { len, string_growth_bytes, blocks })
    }

    /// Parses a part that was already validated or was encoded locally.
    pub(crate) fn parse_trusted(bytes: &'a [u8]) -> Self {
        Self::parse(bytes).expect("the part was checked")
    }

    /// Returns what this chunk adds to the whole string's hash, provided that it overwrites no existing data.
    pub(crate) fn hash(self) -> u64 {
        let hashes =
            self.blocks().map(|(number, bytes)| of_sparse_bytes(number * BLOCK_BYTES, bytes));
        hashes.fold(of_string_length(self.string_growth_bytes), u64::wrapping_add)
    }

    /// The length of the string once the part is applied.
    pub(crate) const fn string_len(self) -> usize {
        self.len
    }

    /// Returns the part's byte slices, each with its offset in the string. The bytes between them are zero.
    pub(crate) fn slices_with_offsets(self) -> impl Iterator<Item = (usize, &'a [u8])> {
        self.blocks().map(|(number, bytes)| (number * BLOCK_BYTES, bytes))
    }

    fn blocks(self) -> impl Iterator<Item = (usize, &'a [u8])> {
        let mut reader = Reader(self.blocks);
        std::iter::from_fn(move || take_block(&mut reader))
    }
}

impl LongString {
    pub(crate) fn apply_part(&mut self, part: StringPart<'_>) {
        self.resize(part.len);
        for (number, bytes) in part.blocks() {
            self.write_block(number, bytes.len(), &ZEROS[bytes.len()..]);
            self.write_at(number * BLOCK_BYTES, bytes);
        }
    }

    /// Encodes the blocks from `first` on that differ from `earlier` (`None`: an empty string), at least one if any
    /// differs. Also returns the block to resume at, if any.
    pub(crate) fn encode_next_part(
        &self,
        earlier: Option<&Self>,
        first: usize,
        about_bytes: usize,
    ) -> (Vec<u8>, Option<usize>) {
        let (nothing, mut part) = (Self::new(), vec![0; 8]);
        let mut differences = self.unshared_blocks(earlier.unwrap_or(&nothing), first);
        for number in differences.by_ref() {
            let bytes = self.block(number).map_or(&[][..], |block| trim_trailing_zeros(&block.0));
            part.extend_from_slice([encode_u32(number), encode_u32(bytes.len())].as_flattened());
            part.extend_from_slice(bytes);
            if part.len() >= about_bytes {
                break;
            }
        }
        let (next, old_len) = (differences.next(), earlier.map_or(0, Self::len));
        let len_at =
            |block: usize| (block * BLOCK_BYTES).max(old_len).max(VALUE_MAX + 1).min(self.len);
        let len = next.map_or(self.len, len_at);
        let added = len.saturating_sub(if first == 0 { old_len } else { len_at(first) });
        part[..8].copy_from_slice([encode_u32(len), encode_u32(added)].as_flattened());
        (part, next)
    }
}

fn take_block<'a>(reader: &mut Reader<'a>) -> Option<(usize, &'a [u8])> {
    let (number, size) = (take_u32(reader)?, take_u32(reader)?);
    Some((number, reader.take(size).ok()?))
}

fn take_u32(reader: &mut Reader<'_>) -> Option<usize> {
    reader.take_array().ok().map(|bytes| u32::from_le_bytes(bytes) as usize)
}

fn trim_trailing_zeros(block: &[u8]) -> &[u8] {
    let lines = block.as_chunks::<64>().0.iter().rposition(|line| *line != [0; 64]);
    let block = &block[..lines.map_or(0, |last| (last + 1) * 64)];
    &block[..block.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1)]
}

fn encode_u32(number: usize) -> [u8; 4] {
    u32::try_from(number).expect("a string has less than 4 GiB").to_le_bytes()
}
