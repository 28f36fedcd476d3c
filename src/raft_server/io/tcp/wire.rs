//! The bytes of a connection, which are the same in both directions. `schema/raft-server.md` specifies them.
//!
//! ```text
//! preamble, greeting, frame, frame, …, goodbye
//! ```

use sunstar_base::checksum::crc32c;

use crate::api::members::Address;
use crate::parts::FRAME_BYTES_MAX;

const MAGIC: [u8; 8] = *b"SUNSRAFT";
const VERSION: u32 = 1;
/// The size of a packet header, and also of the magic and version that start a connection.
const HEADER_BYTES: usize = 12;
const GREETING_BYTES_MAX: usize = 8 + Address::BYTES_MAX;
/// A special length value, meaning that the sender sends nothing more on this connection.
const GOODBYE_MARKER: u32 = u32::MAX;

/// Why the bytes of a connection cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum WireError {
    #[error("the other end is no Raft host: check the addresses and ports")]
    BadMagic,
    #[error("the other end speaks TLS: set IoConfig::tls on all hosts or on none")]
    UnexpectedTls,
    #[error("the other end speaks version {0}, and this host {VERSION}: upgrade the older program")]
    UnknownVersion(u32),
    #[error("the greeting is malformed")]
    BadGreeting,
    #[error("a frame of {bytes} bytes is larger than the limit of {max}")]
    TooLarge { bytes: usize, max: usize },
    #[error("a frame's checksum is wrong: the network or a machine's memory damages data")]
    BadChecksum,
}

/// The first message on a connection, which identifies the sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Greeting {
    /// A random id for each start of the host, by which a peer recognizes dead connections from an earlier start.
    pub boot_id: u64,
    pub address: Address,
}

/// A unit of data on a connection. The header is separate, so that a frame need not be copied.
pub(super) struct Packet {
    pub header: [u8; HEADER_BYTES],
    pub body: Vec<u8>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum DecodedPacket {
    Greeting(Greeting),
    Frame(Vec<u8>),
    Goodbye,
}

/// Decodes packets from a byte stream, regardless of how reads split it.
#[derive(Default)]
pub(super) struct Decoder {
    stage: DecodeStage,
    header: [u8; HEADER_BYTES],
    /// The number of bytes of `header` received so far. A complete header has already been verified.
    header_filled_bytes: usize,
    body: Vec<u8>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum DecodeStage {
    #[default]
    Preamble,
    Greeting,
    Frames,
}

impl Greeting {
    /// Encodes the preamble and the greeting, which start every connection.
    pub(super) fn encode(&self) -> [Packet; 2] {
        let mut header = [0; HEADER_BYTES];
        header[..8].copy_from_slice(&MAGIC);
        header[8..].copy_from_slice(&VERSION.to_le_bytes());
        let body = [&self.boot_id.to_le_bytes(), self.address.as_str().as_bytes()].concat();
        [Packet { header, body: Vec::new() }, Packet::frame(body)]
    }

    fn decode(body: &[u8]) -> Option<Self> {
        let (boot_id, address) = body.split_first_chunk()?;
        let address = Address::from(str::from_utf8(address).ok()?);
        address.check().ok()?;
        Some(Self { boot_id: u64::from_le_bytes(*boot_id), address })
    }
}

impl Packet {
    /// Wraps a frame of at most [`FRAME_BYTES_MAX`] bytes.
    pub(super) fn frame(body: Vec<u8>) -> Self {
        Self::new(u32::try_from(body.len()).expect("the sender has checked the size"), body)
    }

    pub(super) fn goodbye() -> Self {
        Self::new(GOODBYE_MARKER, Vec::new())
    }

    fn new(length: u32, body: Vec<u8>) -> Self {
        let mut header = [0; HEADER_BYTES];
        header[..4].copy_from_slice(&length.to_le_bytes());
        header[4..8].copy_from_slice(&crc32c(&body).to_le_bytes());
        // The header has its own checksum, or a corrupt length would make the reader wait forever.
        let checksum = crc32c(&header[..8]);
        header[8..].copy_from_slice(&checksum.to_le_bytes());
        Self { header, body }
    }

    pub(super) fn size(&self) -> usize {
        HEADER_BYTES + self.body.len()
    }
}

impl Decoder {
    /// Takes bytes from the front of `bytes` until an item is complete. Returns `None` if they run out before.
    pub(super) fn next_packet(
        &mut self,
        bytes: &mut &[u8],
    ) -> Result<Option<DecodedPacket>, WireError> {
        if self.stage == DecodeStage::Preamble && !self.take_preamble(bytes)? {
            return Ok(None);
        }
        if self.header_filled_bytes < HEADER_BYTES {
            if !self.take_header(bytes) {
                return Ok(None);
            }
            if crc32c(&self.header[..8]) != self.header_u32(2) {
                return Err(WireError::BadChecksum);
            }
        }
        let max = match self.stage {
            DecodeStage::Frames if self.header_u32(0) == GOODBYE_MARKER => {
                return Ok(Some(DecodedPacket::Goodbye));
            }
            DecodeStage::Frames => FRAME_BYTES_MAX,
            DecodeStage::Preamble | DecodeStage::Greeting => GREETING_BYTES_MAX,
        };
        let length = self.header_u32(0) as usize;
        if length > max {
            return Err(WireError::TooLarge { bytes: length, max });
        }
        if !self.take_body(bytes, length) {
            return Ok(None);
        }
        if crc32c(&self.body) != self.header_u32(1) {
            return Err(WireError::BadChecksum);
        }
        self.header_filled_bytes = 0;
        let body = std::mem::take(&mut self.body);
        if std::mem::replace(&mut self.stage, DecodeStage::Frames) == DecodeStage::Frames {
            return Ok(Some(DecodedPacket::Frame(body)));
        }
        Ok(Some(DecodedPacket::Greeting(Greeting::decode(&body).ok_or(WireError::BadGreeting)?)))
    }

    /// Parses the magic and version. Fails at the first wrong byte, because a foreign client may send only a few.
    fn take_preamble(&mut self, bytes: &mut &[u8]) -> Result<bool, WireError> {
        let is_complete = self.take_header(bytes);
        if !MAGIC.starts_with(&self.header[..self.header_filled_bytes.min(MAGIC.len())]) {
            // A TLS record begins with its type, 21 for an alert and 22 for a handshake.
            return Err(if matches!(self.header[0], 21 | 22) {
                WireError::UnexpectedTls
            } else {
                WireError::BadMagic
            });
        }
        if is_complete {
            if self.header_u32(2) != VERSION {
                return Err(WireError::UnknownVersion(self.header_u32(2)));
            }
            (self.stage, self.header_filled_bytes) = (DecodeStage::Greeting, 0);
        }
        Ok(is_complete)
    }

    fn take_header(&mut self, bytes: &mut &[u8]) -> bool {
        let part = take_prefix(bytes, HEADER_BYTES - self.header_filled_bytes);
        self.header[self.header_filled_bytes..][..part.len()].copy_from_slice(part);
        self.header_filled_bytes += part.len();
        self.header_filled_bytes == HEADER_BYTES
    }

    /// Buffers body bytes. Allocates at most twice the bytes received, whatever length the header claims.
    fn take_body(&mut self, bytes: &mut &[u8], length: usize) -> bool {
        let part = take_prefix(bytes, length - self.body.len());
        let needed = self.body.len() + part.len();
        if needed > self.body.capacity() {
            self.body.reserve_exact((2 * needed).min(length) - self.body.len());
        }
        self.body.extend_from_slice(part);
        needed == length
    }

    fn header_u32(&self, index: usize) -> u32 {
        u32::from_le_bytes(self.header.as_chunks().0[index])
    }
}

fn take_prefix<'a>(bytes: &mut &'a [u8], count_max: usize) -> &'a [u8] {
    let part;
    (part, *bytes) = bytes.split_at(count_max.min(bytes.len()));
    part
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_greeting() -> Greeting {
        Greeting { boot_id: 0x0102, address: "a:1".into() }
    }

    fn packets_to_bytes(packets: impl IntoIterator<Item = Packet>) -> Vec<u8> {
        packets.into_iter().flat_map(|it| [it.header.to_vec(), it.body].concat()).collect()
    }

    fn sample_stream() -> Vec<u8> {
        let rest = [Packet::frame(b"xy".to_vec()), Packet::frame(Vec::new()), Packet::goodbye()];
        packets_to_bytes(sample_greeting().encode().into_iter().chain(rest))
    }

    fn decode_in_chunks(bytes: &[u8], cut: usize) -> Result<Vec<DecodedPacket>, WireError> {
        let (mut decoder, mut items) = (Decoder::default(), Vec::new());
        for mut part in bytes.chunks(cut) {
            while !part.is_empty() {
                items.extend(decoder.next_packet(&mut part)?);
            }
        }
        Ok(items)
    }

    #[test]
    fn encoding_matches_the_version_1_golden_file() {
        let hex: Vec<_> = sample_stream().iter().map(|byte| format!("{byte:02x}")).collect();
        expect_test::expect_file!["../../../../schema/raft-connection.hex"]
            .assert_eq(&(hex.join(" ") + "\n"));
    }

    #[test]
    fn decoding_is_independent_of_read_boundaries() {
        let frames = [b"xy".to_vec(), Vec::new()].map(DecodedPacket::Frame);
        let greeting = std::iter::once(DecodedPacket::Greeting(sample_greeting()));
        let items: Vec<DecodedPacket> =
            greeting.chain(frames).chain([DecodedPacket::Goodbye]).collect();
        for cut in 1..=sample_stream().len() {
            assert_eq!(decode_in_chunks(&sample_stream(), cut).as_ref(), Ok(&items), "cut {cut}");
        }
    }

    #[test]
    fn every_flipped_bit_is_an_error_without_further_bytes() {
        for bit in 0..8 * sample_stream().len() {
            let mut bytes = sample_stream();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_in_chunks(&bytes, 5).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn each_error_names_its_cause() {
        assert_eq!(decode_in_chunks(&[22, 3], 1), Err(WireError::UnexpectedTls));
        assert_eq!(decode_in_chunks(b"G", 1), Err(WireError::BadMagic));
        assert_eq!(decode_in_chunks(b"SUNSRAFT\x02\0\0\0", 1), Err(WireError::UnknownVersion(2)));
        let after = |valid_len: usize, packet| {
            let packets = sample_greeting().encode().into_iter().take(valid_len).chain([packet]);
            decode_in_chunks(&packets_to_bytes(packets), 1)
        };
        for body in [&b"short"[..], b"12345678", b"12345678\xff"] {
            assert_eq!(after(1, Packet::frame(body.to_vec())), Err(WireError::BadGreeting));
        }
        for (valid_len, max) in [(1, GREETING_BYTES_MAX), (2, FRAME_BYTES_MAX)] {
            let claim = Packet::new(u32::try_from(max + 1).unwrap(), Vec::new());
            assert_eq!(after(valid_len, claim), Err(WireError::TooLarge { bytes: max + 1, max }));
        }
    }

    #[test]
    fn memory_grows_with_the_bytes_that_come_and_not_with_the_claimed_length() {
        let claim = Packet::new(u32::try_from(FRAME_BYTES_MAX).unwrap(), vec![0; 100]);
        let mut decoder = Decoder { stage: DecodeStage::Frames, ..Decoder::default() };
        assert_eq!(decoder.next_packet(&mut &packets_to_bytes([claim])[..]), Ok(None));
        assert!(decoder.body.capacity() <= 200);
    }
}
