//! A batch: header, descriptor table, payload section, zeros to the end of the block.
//!
//! Header and payload have checksums of their own, so that a damaged payload still names its entries.

use sunstar_base::GroupId;
use sunstar_base::Index;
use sunstar_base::checksum::crc32c;

use super::damage::differs_by_one_byte;
use super::field::{put_at, u32_at, u64_at};
use super::record::{DESCRIPTOR_BYTES, GroupRecord, RecordDescriptor};
use super::{BLOCK, BatchNumber};

/// The fields of a batch header, except for its sizes and checksums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct BatchHeader {
    pub(super) salt: u64,
    pub(super) number: BatchNumber,
    /// All batches up to this number were durable when this batch was sealed.
    pub(super) durable_upto: BatchNumber,
    /// The first batch of the oldest segment still needed when this batch was sealed.
    pub(super) log_start: BatchNumber,
    /// The process run (counted over restarts) that wrote the batch. Never decreases along a log.
    pub(super) restart_count: u32,
    /// The header checksum of the previous batch.
    pub(super) prev_crc: u32,
}

/// Bytes that `records` take as one batch, padding included.
pub(super) fn encoded_len(records: &[GroupRecord]) -> usize {
    let bytes = HEADER_BYTES + records.iter().map(GroupRecord::encoded_len).sum::<usize>();
    bytes.next_multiple_of(BLOCK)
}

/// Appends `records` as one batch to `out`. Returns the header checksum, which the next batch carries.
///
/// `out` must hold whole blocks, and have capacity reserved for the batch.
pub(super) fn encode_batch(
    out: &mut Vec<u8>,
    header: &BatchHeader,
    records: &[GroupRecord],
) -> u32 {
    assert!(out.len().is_multiple_of(BLOCK), "a batch begins a block, not at {}", out.len());
    let start = out.len();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    for record in records {
        out.extend_from_slice(&record.encode_descriptor());
    }
    let table_end = out.len();
    for record in records {
        out.extend_from_slice(record.payload());
    }
    let payload_crc = crc32c(&out[table_end..]);
    let payload_bytes = u32::try_from(out.len() - table_end).expect("a batch fits a segment");
    let count = u32::try_from(records.len()).expect("a batch fits a segment");
    out.resize(out.len().next_multiple_of(BLOCK), 0);

    let bytes = &mut out[start..table_end];
    put_at(bytes, AT_MAGIC, &MAGIC.to_le_bytes());
    put_at(bytes, AT_SALT, &header.salt.to_le_bytes());
    put_at(bytes, AT_NUMBER, &header.number.0.to_le_bytes());
    put_at(bytes, AT_DURABLE_UPTO, &header.durable_upto.0.to_le_bytes());
    put_at(bytes, AT_LOG_START_BATCH, &header.log_start.0.to_le_bytes());
    put_at(bytes, AT_RESTART_COUNT, &header.restart_count.to_le_bytes());
    put_at(bytes, AT_PREV_CRC, &header.prev_crc.to_le_bytes());
    put_at(bytes, AT_RECORD_COUNT, &count.to_le_bytes());
    put_at(bytes, AT_PAYLOAD_BYTES, &payload_bytes.to_le_bytes());
    put_at(bytes, AT_PAYLOAD_CRC, &payload_crc.to_le_bytes());
    let crc = crc32c(&bytes[CRC_INPUT_START..]);
    put_at(bytes, AT_CRC, &crc.to_le_bytes());
    assert_eq!(peek_descriptor_table_end(bytes), bytes.len(), "the header miscounts its records");
    debug_assert_eq!(
        Batch::parse(&out[start..], header.salt).map(|read| (read.header, read.disk_bytes())),
        Some((*header, out.len() - start)),
        "a batch does not read back"
    );
    crc
}

/// A batch whose header and descriptor table are intact. Its payload may be damaged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Batch<'a> {
    pub(super) header: BatchHeader,
    /// The header checksum, which the next batch carries as `prev_crc`.
    pub(super) header_crc: u32,
    record_descriptors: &'a [u8],
    payload: &'a [u8],
    payload_crc: u32,
}

impl<'a> Batch<'a> {
    /// Parses the batch at the start of `bytes`. Returns `None` if there is no valid header with this `salt`.
    pub(super) fn parse(bytes: &'a [u8], salt: u64) -> Option<Self> {
        if bytes.len() < HEADER_BYTES
            || u32_at(bytes, AT_MAGIC) != MAGIC
            || u64_at(bytes, AT_SALT) != salt
        {
            return None;
        }
        let table_end = peek_descriptor_table_end(bytes);
        let payload_end = table_end.checked_add(u32_at(bytes, AT_PAYLOAD_BYTES) as usize)?;
        let checked = bytes.get(CRC_INPUT_START..table_end)?;
        let payload = bytes.get(table_end..payload_end)?;
        let header_crc = u32_at(bytes, AT_CRC);
        let whole = crc32c(checked) == header_crc;
        whole.then(|| Self {
            header: BatchHeader {
                salt,
                number: BatchNumber(u64_at(bytes, AT_NUMBER)),
                durable_upto: BatchNumber(u64_at(bytes, AT_DURABLE_UPTO)),
                log_start: BatchNumber(u64_at(bytes, AT_LOG_START_BATCH)),
                restart_count: u32_at(bytes, AT_RESTART_COUNT),
                prev_crc: u32_at(bytes, AT_PREV_CRC),
            },
            header_crc,
            record_descriptors: &bytes[HEADER_BYTES..table_end],
            payload,
            payload_crc: u32_at(bytes, AT_PAYLOAD_CRC),
        })
    }

    pub(super) fn payload_is_intact(&self) -> bool {
        crc32c(self.payload) == self.payload_crc
    }

    /// Whether the payload's checksum mismatch is explained by a single wrong byte.
    pub(super) fn payload_differs_by_one_byte(&self) -> bool {
        differs_by_one_byte(self.payload, self.payload_crc)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.record_descriptors.is_empty()
    }

    /// Returns the batch's size on disk, including padding.
    pub(super) fn disk_bytes(&self) -> usize {
        (HEADER_BYTES + self.record_descriptors.len() + self.payload.len()).next_multiple_of(BLOCK)
    }

    /// Returns the group and index of each entry in the batch. Works even if the payload is damaged.
    pub(super) fn entry_indices(&self) -> Vec<(GroupId, Index)> {
        self.record_descriptors().filter_map(|d| Some((d.group(), d.entry_index()?))).collect()
    }

    /// Decodes the records of the wanted groups, in order. `Err` describes a malformed record.
    pub(super) fn records(
        &self,
        is_wanted: impl Fn(GroupId) -> bool,
    ) -> impl Iterator<Item = Result<GroupRecord, &'static str>> {
        let mut at = 0;
        let placed = self.record_descriptors().map(move |descriptor| {
            let start: usize = at;
            at = start.saturating_add(descriptor.payload_length());
            (descriptor, start..at)
        });
        let ours = placed.filter(move |(descriptor, _)| is_wanted(descriptor.group()));
        ours.map(|(descriptor, range)| {
            let payload = self.payload.get(range);
            let payload = payload.ok_or("a record reaches past the payload section")?;
            descriptor.decode_record(payload).ok_or("a record of unknown kind")
        })
    }

    /// Returns the rows of the descriptor table, in order. Works even if the payload is damaged.
    pub(super) fn record_descriptors(
        &self,
    ) -> impl Iterator<Item = RecordDescriptor<'a>> + use<'a> {
        self.record_descriptors
            .as_chunks::<DESCRIPTOR_BYTES>()
            .0
            .iter()
            .map(|it| RecordDescriptor(it))
    }
}

/// Reads the salt and restart counter from a batch header, without verifying it. `None` if the magic is missing.
pub(super) fn peek_salt_and_restart_count(bytes: &[u8]) -> Option<(u64, u32)> {
    let begins = bytes.len() >= HEADER_BYTES && u32_at(bytes, AT_MAGIC) == MAGIC;
    begins.then(|| (u64_at(bytes, AT_SALT), u32_at(bytes, AT_RESTART_COUNT)))
}

/// Whether `bytes` starts with a header that matches at least three of: magic, salt, number, previous checksum.
pub(super) fn resembles_header(bytes: &[u8], salt: u64, number: BatchNumber, chain: u32) -> bool {
    if bytes.len() < HEADER_BYTES {
        return false;
    }
    let marks = [
        u32_at(bytes, AT_MAGIC) == MAGIC,
        u64_at(bytes, AT_SALT) == salt,
        u64_at(bytes, AT_NUMBER) == number.0,
        u32_at(bytes, AT_PREV_CRC) == chain,
    ];
    marks.into_iter().filter(|&mark| mark).count() >= 3
}

/// Returns the end offset of the descriptor table, according to the unverified header in `bytes`.
pub(super) fn peek_descriptor_table_end(bytes: &[u8]) -> usize {
    let count = u32_at(bytes, AT_RECORD_COUNT) as usize;
    HEADER_BYTES.saturating_add(count.saturating_mul(DESCRIPTOR_BYTES))
}

/// Returns the bytes that the header checksum covers (`None` if truncated), and the stored checksum.
pub(super) fn crc_input_and_stored_crc(bytes: &[u8]) -> (Option<&[u8]>, u32) {
    (bytes.get(CRC_INPUT_START..peek_descriptor_table_end(bytes)), u32_at(bytes, AT_CRC))
}

/// Whether the header and descriptor table match the header's checksum.
pub(super) fn header_is_intact(bytes: &[u8]) -> bool {
    let (checked, crc) = crc_input_and_stored_crc(bytes);
    checked.is_some_and(|checked| crc32c(checked) == crc)
}

/// Bytes of the header without its descriptor table.
pub(super) const HEADER_BYTES: usize = 64;

/// "SBAT", little-endian.
const MAGIC: u32 = 0x5441_4253;

const AT_MAGIC: usize = 0;
const AT_CRC: usize = 4;
/// The offset of the first checksummed byte, just after the checksum field.
const CRC_INPUT_START: usize = 8;
const AT_SALT: usize = 8;
const AT_NUMBER: usize = 16;
const AT_DURABLE_UPTO: usize = 24;
const AT_LOG_START_BATCH: usize = 32;
const AT_RESTART_COUNT: usize = 40;
const AT_PREV_CRC: usize = 44;
const AT_RECORD_COUNT: usize = 48;
pub(super) const RECORD_COUNT_BYTE_RANGE: std::ops::Range<usize> =
    AT_RECORD_COUNT..AT_RECORD_COUNT + 4;
const AT_PAYLOAD_BYTES: usize = 52;
const AT_PAYLOAD_CRC: usize = 56;
const _: () = assert!(AT_PAYLOAD_CRC + size_of::<u32>() <= HEADER_BYTES);
