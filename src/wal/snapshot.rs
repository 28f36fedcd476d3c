//! The snapshot file format: a header with metadata, opaque chunks, and a footer.
//!
//! ```text
//! header ─ chunk ─ chunk ─ ... ─ footer     every part begins at a multiple of eight
//! ```
//! Each part has a checksum; the footer's also covers those of all the parts before it, so that a
//! missing, repeated or exchanged chunk is found. A file without its footer is no snapshot.

mod header;

pub use header::SnapshotHeader;

use sunstar_base::checksum::{crc32c, crc32c_append};

use self::header::{AT_CRC, CRC_INPUT_START, decode_header, encode_header};
use super::field::{put_at, u32_at, u64_at};

/// Why a snapshot cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The data does not start with a snapshot header.
    #[error("not a snapshot")]
    NotASnapshot,
    /// The snapshot has an unknown format version.
    #[error("the snapshot has format version {found}, this sunstar reads {expected}")]
    UnknownVersion {
        /// The version in the snapshot header.
        found: u32,
        /// The version that this program reads.
        expected: u32,
    },
    /// The snapshot ends before its footer.
    #[error("the snapshot ends early, in the part at offset {offset}")]
    Truncated {
        /// The file offset of the incomplete header, chunk or footer.
        offset: usize,
    },
    /// The header, a chunk or the footer is damaged.
    #[error("the snapshot is damaged in the part at offset {offset}")]
    Damaged {
        /// The file offset of the damaged header, chunk or footer.
        offset: usize,
    },
}

/// Encodes a snapshot in parts: [`Self::encoded_header`] once, [`Self::encode_chunk`] any number of times,
/// [`Self::encode_footer`] once. Every part's length is a multiple of eight.
#[derive(Clone, Debug)]
pub struct SnapshotWriter {
    encoded_header: Vec<u8>,
    chunk_count: u64,
    content_bytes: u64,
    /// A running checksum over the checksums of the parts written so far.
    sections_crc: u32,
    /// Whether the footer has been written. Readers reject any data after it.
    is_footer_written: bool,
}

impl SnapshotWriter {
    /// Creates a writer for the snapshot that `header` describes.
    pub fn new(encoded_header: &SnapshotHeader) -> Self {
        let encoded_header = encode_header(encoded_header);
        let sections_crc = crc32c(&encoded_header[AT_CRC..CRC_INPUT_START]);
        Self {
            encoded_header,
            chunk_count: 0,
            content_bytes: 0,
            sections_crc,
            is_footer_written: false,
        }
    }

    /// Returns the encoded header, which starts the file.
    pub fn encoded_header(&self) -> Vec<u8> {
        self.encoded_header.clone()
    }

    /// Encodes `bytes` as the next chunk.
    ///
    /// # Panics
    /// If there are [`u32::MAX`] bytes or more, or the footer was made.
    pub fn encode_chunk(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut part =
            Vec::with_capacity(CHUNK_HEADER_BYTES + bytes.len().next_multiple_of(ALIGNMENT));
        part.extend_from_slice(&[0; CHUNK_HEADER_BYTES]);
        part.extend_from_slice(bytes);
        self.seal_chunk(part)
    }

    /// Encodes what `write` appends as the next chunk, without copying it. If that is nothing, there is no chunk.
    ///
    /// # Panics
    /// As [`Self::encode_chunk`].
    pub fn encode_chunk_with(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Option<Vec<u8>> {
        let mut part = vec![0; CHUNK_HEADER_BYTES];
        write(&mut part);
        (part.len() > CHUNK_HEADER_BYTES).then(|| self.seal_chunk(part))
    }

    /// Fills in the blank header at the start of `part`, and pads it.
    fn seal_chunk(&mut self, mut part: Vec<u8>) -> Vec<u8> {
        assert!(!self.is_footer_written, "a chunk behind the footer");
        let (header, bytes) = part.split_at_mut(CHUNK_HEADER_BYTES);
        let length = u32::try_from(bytes.len()).ok().filter(|&length| length != FOOTER_TAG);
        let length = length.expect("a chunk is of moderate size").to_le_bytes();
        let crc = crc32c_append(crc32c(&length), bytes).to_le_bytes();
        header.copy_from_slice([length, crc].as_flattened());
        self.chunk_count += 1;
        self.content_bytes += bytes.len() as u64;
        self.sections_crc = crc32c_append(self.sections_crc, &crc);
        part.resize(part.len().next_multiple_of(ALIGNMENT), 0);
        part
    }

    /// Encodes the footer, which ends the file.
    pub fn encode_footer(&mut self) -> Vec<u8> {
        self.is_footer_written = true;
        let mut part = vec![0; FOOTER_BYTES];
        put_at(&mut part, AT_FOOTER_TAG, &FOOTER_TAG.to_le_bytes());
        put_at(&mut part, AT_FOOTER_CHUNK_COUNT, &self.chunk_count.to_le_bytes());
        put_at(&mut part, AT_FOOTER_CONTENT_BYTES, &self.content_bytes.to_le_bytes());
        put_at(&mut part, AT_FOOTER_SECTIONS_CRC, &self.sections_crc.to_le_bytes());
        let crc = crc32c(&part[AT_FOOTER_CHUNK_COUNT..]);
        put_at(&mut part, AT_FOOTER_CRC, &crc.to_le_bytes());
        part
    }
}

/// Reads a whole snapshot and verifies all of it. Returns its header and its chunks, which begin at
/// multiples of eight in `bytes`.
///
/// # Errors
/// If the snapshot is damaged, truncated or of an unknown version.
pub fn read_snapshot(bytes: &[u8]) -> Result<(SnapshotHeader, Vec<&[u8]>), SnapshotError> {
    let mut parts = SectionParser::default();
    let header = parts.parse_header(bytes)?;
    let mut chunks = Vec::new();
    while let Section::Chunk(chunk) = parts.parse_section(&bytes[parts.offset..])? {
        chunks.push(chunk);
    }
    parts.check_end(bytes.len())?;
    Ok((header, chunks))
}

/// Reads and verifies a snapshot incrementally.
///
/// Call [`Self::feed`] with pieces of any size, and after each call [`Self::next_chunk`] until it returns `None`. Do not
/// rely on the data until [`Self::finish`] confirms that the snapshot is complete.
#[derive(Debug, Default)]
pub struct SnapshotReader {
    /// The snapshot's header, once parsed.
    header: Option<SnapshotHeader>,
    parser: SectionParser,
    /// The buffered input. Bytes before `parser.offset - buffer_offset` are already parsed.
    buffer: Vec<u8>,
    /// The offset of `buffer` in the snapshot.
    buffer_offset: usize,
    footer_seen: bool,
}

impl SnapshotReader {
    /// Buffers the next bytes of the snapshot.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.buffer.drain(..self.parser.offset - self.buffer_offset);
        self.buffer_offset = self.parser.offset;
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the snapshot's header, or `None` if more input is needed.
    ///
    /// # Errors
    /// If the header is damaged or has an unknown version.
    pub fn header(&mut self) -> Result<Option<&SnapshotHeader>, SnapshotError> {
        if self.header.is_none() {
            self.header = none_if_truncated(self.parser.parse_header(&self.buffer))?;
        }
        Ok(self.header.as_ref())
    }

    /// Returns the next chunk, or `None` if more input is needed or the snapshot has ended.
    ///
    /// # Errors
    /// If the snapshot is damaged or has an unknown version.
    pub fn next_chunk(&mut self) -> Result<Option<&[u8]>, SnapshotError> {
        if self.footer_seen || self.header()?.is_none() {
            return Ok(None);
        }
        let rest = &self.buffer[self.parser.offset - self.buffer_offset..];
        match none_if_truncated(self.parser.parse_section(rest))? {
            Some(Section::Chunk(chunk)) => Ok(Some(chunk)),
            Some(Section::Footer) => {
                self.footer_seen = true;
                Ok(None)
            }
            None => Ok(None),
        }
    }

    /// Checks that the snapshot is complete, and returns its header.
    ///
    /// # Errors
    /// If the snapshot is truncated or has trailing bytes.
    pub fn finish(mut self) -> Result<SnapshotHeader, SnapshotError> {
        let Some(header) = self.header.take() else {
            return self.parser.parse_header(&self.buffer);
        };
        if !self.footer_seen {
            return Err(SnapshotError::Truncated { offset: self.parser.offset });
        }
        self.parser.check_end(self.buffer_offset + self.buffer.len())?;
        Ok(header)
    }
}

/// Maps a `Truncated` error to `None`, because more input may follow.
fn none_if_truncated<T>(read: Result<T, SnapshotError>) -> Result<Option<T>, SnapshotError> {
    match read {
        Ok(read) => Ok(Some(read)),
        Err(SnapshotError::Truncated { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

enum Section<'a> {
    Chunk(&'a [u8]),
    Footer,
}

/// Parses the parts of a snapshot in order, and keeps the totals to check against the footer.
#[derive(Debug, Default)]
struct SectionParser {
    /// The file offset of the next chunk or footer.
    offset: usize,
    /// A running checksum over the checksums of the parts parsed so far.
    sections_crc: u32,
    chunk_count: u64,
    content_bytes: u64,
}

impl SectionParser {
    fn parse_header(&mut self, bytes: &[u8]) -> Result<SnapshotHeader, SnapshotError> {
        let (header, end) = decode_header(bytes)?;
        self.sections_crc = crc32c(&bytes[AT_CRC..CRC_INPUT_START]);
        self.offset = end;
        Ok(header)
    }

    fn parse_section<'a>(&mut self, bytes: &'a [u8]) -> Result<Section<'a>, SnapshotError> {
        let offset = self.offset;
        assert!(offset.is_multiple_of(ALIGNMENT), "a part at {offset}");
        let part = bytes.get(..CHUNK_HEADER_BYTES).ok_or(SnapshotError::Truncated { offset })?;
        let tag = u32_at(part, 0);
        if tag == FOOTER_TAG {
            self.parse_footer(bytes)?;
            return Ok(Section::Footer);
        }
        let chunk = read_chunk(bytes, offset, tag as usize)?;
        self.sections_crc = crc32c_append(self.sections_crc, &part[4..]);
        self.chunk_count += 1;
        self.content_bytes += chunk.len() as u64;
        self.offset += CHUNK_HEADER_BYTES + chunk.len().next_multiple_of(ALIGNMENT);
        Ok(Section::Chunk(chunk))
    }

    fn parse_footer(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        let offset = self.offset;
        let footer = bytes.get(..FOOTER_BYTES).ok_or(SnapshotError::Truncated { offset })?;
        let right = crc32c(&footer[AT_FOOTER_CHUNK_COUNT..]) == u32_at(footer, AT_FOOTER_CRC)
            && u64_at(footer, AT_FOOTER_CHUNK_COUNT) == self.chunk_count
            && u64_at(footer, AT_FOOTER_CONTENT_BYTES) == self.content_bytes
            && u32_at(footer, AT_FOOTER_SECTIONS_CRC) == self.sections_crc;
        if !right {
            return Err(SnapshotError::Damaged { offset });
        }
        self.offset += FOOTER_BYTES;
        Ok(())
    }

    /// Checks that a snapshot of `length` bytes ends with the footer just parsed.
    fn check_end(&self, length: usize) -> Result<(), SnapshotError> {
        let offset = self.offset - FOOTER_BYTES;
        if self.offset == length { Ok(()) } else { Err(SnapshotError::Damaged { offset }) }
    }
}

/// Verifies the chunk at the start of `bytes` and returns its contents. `offset` is reported in errors.
fn read_chunk(bytes: &[u8], offset: usize, length: usize) -> Result<&[u8], SnapshotError> {
    let end = CHUNK_HEADER_BYTES.checked_add(length).ok_or(SnapshotError::Damaged { offset })?;
    let padded = end.next_multiple_of(ALIGNMENT);
    let contents =
        bytes.get(CHUNK_HEADER_BYTES..padded).ok_or(SnapshotError::Truncated { offset })?;
    let (chunk, padding) = contents.split_at(length);
    let crc = crc32c_append(crc32c(&bytes[..4]), chunk);
    let right = crc == u32_at(bytes, 4) && padding.iter().all(|&byte| byte == 0);
    if right { Ok(chunk) } else { Err(SnapshotError::Damaged { offset }) }
}

const ALIGNMENT: usize = 8;

/// The size of a chunk's length and checksum fields.
const CHUNK_HEADER_BYTES: usize = 8;
/// The value in a chunk's length field that marks the footer.
const FOOTER_TAG: u32 = u32::MAX;

const AT_FOOTER_TAG: usize = 0;
const AT_FOOTER_CRC: usize = 4;
const AT_FOOTER_CHUNK_COUNT: usize = 8;
const AT_FOOTER_CONTENT_BYTES: usize = 16;
const AT_FOOTER_SECTIONS_CRC: usize = 24;
const FOOTER_BYTES: usize = 32;

#[cfg(test)]
mod tests {
    use sunstar_base::{ClusterId, CoreId, GroupId, Incarnation, Index, NodeId, Term, WallTime};

    use super::header::HEADER_BYTES;
    use super::*;
    use crate::LogOwner;

    fn sample_header() -> SnapshotHeader {
        let (cluster, node) = (ClusterId(1), NodeId(2));
        SnapshotHeader {
            creator: LogOwner { cluster, node, incarnation: Incarnation(3), core: CoreId(4) },
            group: GroupId(5),
            index: Index(600),
            term: Term(7),
            timestamp: WallTime(8),
            voters: vec![NodeId(1), NodeId(2), NodeId(3)],
            old_voters: vec![NodeId(4)],
            learners: vec![NodeId(9), NodeId(10)],
            voters_next: vec![NodeId(1), NodeId(9)],
            incarnations: vec![(NodeId(2), Incarnation(77))],
            lane_positions: Vec::new(),
        }
    }

    fn encode_snapshot(chunks: &[&[u8]]) -> Vec<u8> {
        snapshot_with_header(&sample_header(), chunks)
    }

    fn snapshot_with_header(header: &SnapshotHeader, chunks: &[&[u8]]) -> Vec<u8> {
        let mut writer = SnapshotWriter::new(header);
        let mut bytes = writer.encoded_header();
        for chunk in chunks {
            bytes.extend(writer.encode_chunk(chunk));
            assert!(bytes.len().is_multiple_of(ALIGNMENT));
        }
        bytes.extend(writer.encode_footer());
        bytes
    }

    #[test]
    fn snapshot_round_trips() {
        let large = [7; 5000];
        let cases: [&[&[u8]]; 4] = [&[], &[b""], &[b"one", b"", b"eight by"], &[&large]];
        for chunks in cases {
            let bytes = encode_snapshot(chunks);
            assert_eq!(read_snapshot(&bytes), Ok((sample_header(), chunks.to_vec())));
        }
    }

    #[test]
    fn lane_positions_are_stored_in_the_header() {
        let plain = encode_snapshot(&[b"one"]);
        for length in [1, 7, 8, 65] {
            let header = SnapshotHeader { lane_positions: vec![9; length], ..sample_header() };
            let good = snapshot_with_header(&header, &[b"one"]);
            assert_eq!(read_snapshot(&good), Ok((header.clone(), vec![&b"one"[..]])));
            assert_eq!(read_in_pieces(&good, 7), Ok((header, vec![b"one".to_vec()])));
            for at in 0..good.len() {
                let mut bad = good.clone();
                bad[at] ^= 16;
                assert!(read_snapshot(&bad).is_err(), "byte {at}");
                assert!(read_in_pieces(&bad, 64).is_err(), "byte {at}");
            }
            assert!(good.len() > plain.len());
        }
    }

    /// Reads a snapshot through `SnapshotReader`, `piece` bytes at a time.
    fn read_in_pieces(
        bytes: &[u8],
        piece: usize,
    ) -> Result<(SnapshotHeader, Vec<Vec<u8>>), SnapshotError> {
        let (mut reader, mut chunks) = (SnapshotReader::default(), Vec::new());
        for piece in bytes.chunks(piece) {
            reader.feed(piece);
            while let Some(chunk) = reader.next_chunk()? {
                chunks.push(chunk.to_vec());
            }
        }
        Ok((reader.finish()?, chunks))
    }

    #[test]
    fn incremental_reading_matches_reading_at_once() {
        let good = encode_snapshot(&[b"one", b"", b"eight by", &[7; 300]]);
        let mut bad = vec![good.clone(); good.len()];
        bad.iter_mut().enumerate().for_each(|(at, bytes)| bytes[at] ^= 4);
        bad.extend((0..good.len()).step_by(5).map(|length| good[..length].to_vec()));
        bad.push([&good[..], &[0; 8]].concat());
        for bytes in bad.iter().chain([&good]) {
            for piece in [1, 7, 64, 1_000] {
                let found = read_in_pieces(bytes, piece);
                match read_snapshot(bytes) {
                    Ok((header, chunks)) => {
                        assert_eq!(found, Ok((header, chunks_to_vecs(&chunks))));
                    }
                    Err(_) => assert!(found.is_err(), "{} bytes, {piece} at a time", bytes.len()),
                }
            }
        }
        assert!(read_in_pieces(&good, 7).is_ok());
    }

    fn chunks_to_vecs(chunks: &[&[u8]]) -> Vec<Vec<u8>> {
        chunks.iter().map(|chunk| chunk.to_vec()).collect()
    }

    #[test]
    fn a_flipped_bit_anywhere_is_found() {
        let good = encode_snapshot(&[b"one", b"", b"three"]);
        for position in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[position / 8] ^= 1 << (position % 8);
            assert!(read_snapshot(&bad).is_err(), "bit {position}");
        }
    }

    #[test]
    fn detects_truncation_at_any_length() {
        let good = encode_snapshot(&[b"one", b"two"]);
        for length in 0..good.len() {
            assert!(read_snapshot(&good[..length]).is_err(), "{length}");
        }
        let longer = [&good[..], &[0; 8]].concat();
        assert!(read_snapshot(&longer).is_err());
    }

    #[test]
    fn missing_repeated_and_exchanged_chunks_are_found() {
        let good = encode_snapshot(&[b"chunk 01", b"chunk 02"]);
        let (head, rest) = good.split_at(HEADER_BYTES + 10 * ALIGNMENT);
        let (one, rest) = rest.split_at(16);
        let (two, footer) = rest.split_at(16);
        assert_eq!([head, one, two, footer].concat(), good);
        for bad in [&[head, one, footer][..], &[head, one, one, footer], &[head, two, one, footer]]
        {
            let offset = bad[..bad.len() - 1].concat().len();
            let found = read_snapshot(&bad.concat()).map(|_| ());
            assert_eq!(found, Err(SnapshotError::Damaged { offset }));
        }
    }
}
