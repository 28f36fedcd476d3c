//! Describes lost parts of a log, and distinguishes a damaged write from a torn one.
//!
//! Let W be the last batch known to be durable. Up to W, anything unreadable is damaged. Above W it may be the end of a
//! write that a power loss cut short: some of its sectors are there, the others hold what they held before. Such a
//! write was never acknowledged, and is cut off. But the last writes before a crash may also have been finished,
//! acknowledged, and damaged afterwards; so what looks *finished but wrong* counts as damaged too:
//!
//! | found after the last intact batch | verdict |
//! |---|---|
//! | nothing of the batch that comes next: another salt, other numbers, zeros | a write that never finished |
//! | its header within one sector, the checksum wrong: a disk writes a sector whole or not at all | damaged |
//! | its header over several sectors, or its payload: wrong by no more than one byte | damaged |
//! | the same, wrong by more: a sector or more of something else | a write that never finished |
//!
//! Whether one byte makes the difference is read off the checksum: the difference of two checksums
//! depends on nothing but the difference of the bytes and its place, and can be followed backwards.

use std::fmt;

use sunstar_base::checksum::crc32c;
use sunstar_base::{GroupId, Index};

use super::batch::{self, Batch};
use super::segment::{SECTOR_BYTES, mix_bits};
use super::{BatchNumber, SegmentId};

/// A range of lost batches in a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedRange {
    /// The segment that contains the damage.
    pub segment: SegmentId,
    /// The offset in the segment at which the damage begins.
    pub offset: u64,
    /// The first batch that is lost.
    pub first_batch: BatchNumber,
    /// The last batch in the range of lost batches.
    pub last_batch: BatchNumber,
    /// The lost entries, if the batch header was readable. In that case nothing else is lost.
    pub lost_entries: Option<Vec<(GroupId, Index)>>,
}

impl fmt::Display for DamagedRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { segment, offset, first_batch: first, last_batch: last, .. } = self;
        write!(f, "{segment}, offset {offset}: batches {first} to {last} are damaged; ")?;
        let Some(entries) = &self.lost_entries else {
            return write!(f, "what they held of any group is not known");
        };
        write!(f, "entries lost:")?;
        entries.iter().try_for_each(|(group, index)| write!(f, " {group}/{index}"))
    }
}

/// A fingerprint of one `DamagedRange`, by which a data-loss record names the damage that it covers. 0 means none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DamageId(pub(super) u64);

impl DamageId {
    pub(super) const NONE: Self = Self(0);
}

impl DamagedRange {
    pub(super) fn damage_id(&self) -> DamageId {
        let last = self.last_batch.0 << 1 | u64::from(self.lost_entries.is_some());
        DamageId(mix_bits(mix_bits(self.first_batch.0) ^ last).max(1))
    }

    /// Whether this damage may have destroyed a record of `group`.
    pub(super) fn may_affect(&self, group: GroupId) -> bool {
        let named = self.lost_entries.as_ref();
        named.is_none_or(|entries| entries.iter().any(|&(id, _)| id == group))
    }
}

/// Whether `bytes` starts with the expected batch (`number`, `chain`), fully written but corrupted afterwards.
pub(super) fn is_batch_damaged(bytes: &[u8], salt: u64, number: BatchNumber, chain: u32) -> bool {
    match Batch::parse(bytes, salt) {
        Some(batch) => {
            let header = batch.header;
            (header.number, header.prev_crc) == (number, chain)
                && batch.payload_differs_by_one_byte()
        }
        None => batch::resembles_header(bytes, salt, number, chain) && is_header_damaged(bytes),
    }
}

fn is_header_damaged(bytes: &[u8]) -> bool {
    let table_end = batch::peek_descriptor_table_end(bytes);
    if table_end <= SECTOR_BYTES {
        return true;
    }
    // The corrupt byte may be in the record count, which changes how many bytes the header checksum covers.
    let miscounted = batch::RECORD_COUNT_BYTE_RANGE.into_iter().any(|at| {
        let mut head = bytes.to_vec();
        (0..=u8::MAX).any(|value| {
            head[at] = value;
            batch::header_is_intact(&head)
        })
    });
    let (checked, crc) = batch::crc_input_and_stored_crc(bytes);
    miscounted || checked.is_some_and(|checked| differs_by_one_byte(checked, crc))
}

/// Whether a single wrong byte, in `bytes` or in `expected`, explains the checksum mismatch.
pub(super) fn differs_by_one_byte(bytes: &[u8], expected: u32) -> bool {
    let mut difference = crc32c(bytes) ^ expected;
    if difference == 0 {
        return false;
    }
    if difference.to_le_bytes().iter().filter(|&&byte| byte != 0).count() == 1 {
        return true;
    }
    // Run the CRC register backwards from the end, one byte at a time.
    bytes.iter().any(|_| {
        let byte = INVERSE_CRC_TABLE[(difference >> 24) as usize];
        difference = (difference ^ CRC_TABLE[byte as usize]) << 8 | u32::from(byte);
        difference < 256
    })
}

/// The per-byte lookup table of CRC32C (RFC 3720, B.4: reflected, polynomial 0x1EDC6F41).
const CRC_TABLE: [u32; 256] = crc_table();

/// The inverse of `CRC_TABLE`: maps the top byte of a table value to its index.
const INVERSE_CRC_TABLE: [u8; 256] = inverse_crc_table();

const fn crc_table() -> [u32; 256] {
    let mut table = [0; 256];
    let mut byte: u32 = 0;
    while byte < 256 {
        let mut register = byte;
        let mut bit = 0;
        while bit < 8 {
            let polynomial = if register & 1 == 1 { 0x82F6_3B78 } else { 0 };
            register = register >> 1 ^ polynomial;
            bit += 1;
        }
        table[byte as usize] = register;
        byte += 1;
    }
    table
}

const fn inverse_crc_table() -> [u8; 256] {
    let mut bytes = [0; 256];
    let mut byte: u8 = 0;
    loop {
        bytes[(CRC_TABLE[byte as usize] >> 24) as usize] = byte;
        if byte == u8::MAX {
            return bytes;
        }
        byte += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_a_wrong_byte_from_a_wrong_sector() {
        let mut random = fastrand::Rng::with_seed(3);
        for _ in 0..200 {
            let mut bytes: Vec<u8> = (0..random.usize(1..9_000)).map(|_| random.u8(..)).collect();
            let crc = crc32c(&bytes);
            let at = random.usize(..bytes.len());
            bytes[at] ^= random.u8(1..);
            assert!(differs_by_one_byte(&bytes, crc), "byte {at} of {}", bytes.len());
            for byte in bytes[at..].iter_mut().take(SECTOR_BYTES) {
                *byte = byte.wrapping_add(77);
            }
            assert!(bytes.len() - at < 2 || !differs_by_one_byte(&bytes, crc));
        }
        assert!(!differs_by_one_byte(b"abc", crc32c(b"abc")), "nothing is wrong");
    }
}
