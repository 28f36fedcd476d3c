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
/// The size of the preamble, and of each packet's head.
const HEAD_BYTES: usize = 12;
const GREETING_BYTES_MAX: usize = 8 + Address::BYTES_MAX;
/// In the place of a length: the sender sends no more on this connection.
const GOODBYE: u32 = u32::MAX;

/// Why the bytes of a connection cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum WireError {
    #[error("the other end is no Raft host: check the addresses and ports")]
    Stranger,
    #[error("the other end speaks TLS: set IoConfig::tls on all hosts or on none")]
    Tls,
    #[error("the other end speaks version {0}, and this host {VERSION}: upgrade the older program")]
    Version(u32),
    #[error("the greeting is malformed")]
    Greeting,
    #[error("a frame of {bytes} bytes is larger than the limit of {max}")]
    TooLarge { bytes: usize, max: usize },
    #[error("a frame's checksum is wrong: the network or a machine's memory damages data")]
    Checksum,
}

/// Who is at one end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Greeting {
    /// Drawn at each start, so that a peer knows the connections of an earlier start to be dead.
    pub life: u64,
    pub address: Address,
}

/// What is written in one piece. The head is apart, so that a frame need not be copied.
pub(super) struct Packet {
    pub head: [u8; HEAD_BYTES],
    pub body: Vec<u8>,
}

/// What a connection has delivered.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Item {
    Greeting(Greeting),
    Frame(Vec<u8>),
    Goodbye,
}

/// Finds the items in a connection's bytes, however those are cut.
#[derive(Default)]
pub(super) struct Decoder {
    stage: Stage,
    head: [u8; HEAD_BYTES],
    /// The bytes of `head` that have come. Once that is all of them, the head has been checked.
    head_bytes: usize,
    body: Vec<u8>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Preamble,
    Greeting,
    Frames,
}

impl Greeting {
    /// The first two packets of a connection.
    pub(super) fn encode(&self) -> [Packet; 2] {
        let mut head = [0; HEAD_BYTES];
        head[..8].copy_from_slice(&MAGIC);
        head[8..].copy_from_slice(&VERSION.to_le_bytes());
        let body = [&self.life.to_le_bytes(), self.address.as_str().as_bytes()].concat();
        [Packet { head, body: Vec::new() }, Packet::frame(body)]
    }

    fn decode(body: &[u8]) -> Option<Self> {
        let (life, address) = body.split_first_chunk()?;
        let address = Address::from(str::from_utf8(address).ok()?);
        address.check().ok()?;
        Some(Self { life: u64::from_le_bytes(*life), address })
    }
}

impl Packet {
    /// `body` has at most [`FRAME_BYTES_MAX`] bytes.
    pub(super) fn frame(body: Vec<u8>) -> Self {
        Self::new(u32::try_from(body.len()).expect("the sender has checked the size"), body)
    }

    pub(super) fn goodbye() -> Self {
        Self::new(GOODBYE, Vec::new())
    }

    fn new(length: u32, body: Vec<u8>) -> Self {
        let mut head = [0; HEAD_BYTES];
        head[..4].copy_from_slice(&length.to_le_bytes());
        head[4..8].copy_from_slice(&crc32c(&body).to_le_bytes());
        // Without a checksum of its own, a damaged length would make the reader wait for bytes that never come.
        let checksum = crc32c(&head[..8]);
        head[8..].copy_from_slice(&checksum.to_le_bytes());
        Self { head, body }
    }

    pub(super) fn size(&self) -> usize {
        HEAD_BYTES + self.body.len()
    }
}

impl Decoder {
    /// Takes bytes from the front of `bytes` until an item is complete. Returns `None` if they run out before.
    pub(super) fn next(&mut self, bytes: &mut &[u8]) -> Result<Option<Item>, WireError> {
        if self.stage == Stage::Preamble && !self.take_preamble(bytes)? {
            return Ok(None);
        }
        if self.head_bytes < HEAD_BYTES {
            if !self.take_head(bytes) {
                return Ok(None);
            }
            if crc32c(&self.head[..8]) != self.word(2) {
                return Err(WireError::Checksum);
            }
        }
        let max = match self.stage {
            Stage::Frames if self.word(0) == GOODBYE => return Ok(Some(Item::Goodbye)),
            Stage::Frames => FRAME_BYTES_MAX,
            Stage::Preamble | Stage::Greeting => GREETING_BYTES_MAX,
        };
        let length = self.word(0) as usize;
        if length > max {
            return Err(WireError::TooLarge { bytes: length, max });
        }
        if !self.take_body(bytes, length) {
            return Ok(None);
        }
        if crc32c(&self.body) != self.word(1) {
            return Err(WireError::Checksum);
        }
        self.head_bytes = 0;
        let body = std::mem::take(&mut self.body);
        if std::mem::replace(&mut self.stage, Stage::Frames) == Stage::Frames {
            return Ok(Some(Item::Frame(body)));
        }
        Ok(Some(Item::Greeting(Greeting::decode(&body).ok_or(WireError::Greeting)?)))
    }

    /// Refuses a stranger at its first wrong byte, since it may send no more than a few.
    fn take_preamble(&mut self, bytes: &mut &[u8]) -> Result<bool, WireError> {
        let is_complete = self.take_head(bytes);
        if !MAGIC.starts_with(&self.head[..self.head_bytes.min(MAGIC.len())]) {
            // A TLS record begins with its type, 21 for an alert and 22 for a handshake.
            return Err(if matches!(self.head[0], 21 | 22) {
                WireError::Tls
            } else {
                WireError::Stranger
            });
        }
        if is_complete {
            if self.word(2) != VERSION {
                return Err(WireError::Version(self.word(2)));
            }
            (self.stage, self.head_bytes) = (Stage::Greeting, 0);
        }
        Ok(is_complete)
    }

    fn take_head(&mut self, bytes: &mut &[u8]) -> bool {
        let part = take(bytes, HEAD_BYTES - self.head_bytes);
        self.head[self.head_bytes..][..part.len()].copy_from_slice(part);
        self.head_bytes += part.len();
        self.head_bytes == HEAD_BYTES
    }

    /// The body's capacity stays within twice the bytes that have come, whatever length the head claims.
    fn take_body(&mut self, bytes: &mut &[u8], length: usize) -> bool {
        let part = take(bytes, length - self.body.len());
        let needed = self.body.len() + part.len();
        if needed > self.body.capacity() {
            self.body.reserve_exact((2 * needed).min(length) - self.body.len());
        }
        self.body.extend_from_slice(part);
        needed == length
    }

    fn word(&self, index: usize) -> u32 {
        u32::from_le_bytes(self.head.as_chunks().0[index])
    }
}

fn take<'a>(bytes: &mut &'a [u8], count_max: usize) -> &'a [u8] {
    let part;
    (part, *bytes) = bytes.split_at(count_max.min(bytes.len()));
    part
}

#[cfg(test)]
mod tests {
    use super::*;

    fn greeting() -> Greeting {
        Greeting { life: 0x0102, address: "a:1".into() }
    }

    fn bytes_of(packets: impl IntoIterator<Item = Packet>) -> Vec<u8> {
        packets.into_iter().flat_map(|it| [it.head.to_vec(), it.body].concat()).collect()
    }

    fn sample() -> Vec<u8> {
        let rest = [Packet::frame(b"xy".to_vec()), Packet::frame(Vec::new()), Packet::goodbye()];
        bytes_of(greeting().encode().into_iter().chain(rest))
    }

    fn decode(bytes: &[u8], cut: usize) -> Result<Vec<Item>, WireError> {
        let (mut decoder, mut items) = (Decoder::default(), Vec::new());
        for mut part in bytes.chunks(cut) {
            while !part.is_empty() {
                items.extend(decoder.next(&mut part)?);
            }
        }
        Ok(items)
    }

    #[test]
    fn the_bytes_are_those_of_version_1() {
        let hex: Vec<_> = sample().iter().map(|byte| format!("{byte:02x}")).collect();
        expect_test::expect_file!["../../../../schema/raft-connection.hex"]
            .assert_eq(&(hex.join(" ") + "\n"));
    }

    #[test]
    fn items_are_found_however_the_bytes_are_cut() {
        let frames = [b"xy".to_vec(), Vec::new()].map(Item::Frame);
        let items: Vec<Item> =
            [Item::Greeting(greeting())].into_iter().chain(frames).chain([Item::Goodbye]).collect();
        for cut in 1..=sample().len() {
            assert_eq!(decode(&sample(), cut).as_ref(), Ok(&items), "cut {cut}");
        }
    }

    #[test]
    fn every_flipped_bit_is_an_error_without_further_bytes() {
        for bit in 0..8 * sample().len() {
            let mut bytes = sample();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&bytes, 5).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn each_error_names_its_cause() {
        assert_eq!(decode(&[22, 3], 1), Err(WireError::Tls));
        assert_eq!(decode(b"G", 1), Err(WireError::Stranger));
        assert_eq!(decode(b"SUNSRAFT\x02\0\0\0", 1), Err(WireError::Version(2)));
        let after = |sound: usize, packet| {
            decode(&bytes_of(greeting().encode().into_iter().take(sound).chain([packet])), 1)
        };
        for body in [&b"short"[..], b"12345678", b"12345678\xff"] {
            assert_eq!(after(1, Packet::frame(body.to_vec())), Err(WireError::Greeting));
        }
        for (sound, max) in [(1, GREETING_BYTES_MAX), (2, FRAME_BYTES_MAX)] {
            let claim = Packet::new(u32::try_from(max + 1).unwrap(), Vec::new());
            assert_eq!(after(sound, claim), Err(WireError::TooLarge { bytes: max + 1, max }));
        }
    }

    #[test]
    fn memory_grows_with_the_bytes_that_come_and_not_with_the_claimed_length() {
        let claim = Packet::new(u32::try_from(FRAME_BYTES_MAX).unwrap(), vec![0; 100]);
        let mut decoder = Decoder { stage: Stage::Frames, ..Decoder::default() };
        assert_eq!(decoder.next(&mut &bytes_of([claim])[..]), Ok(None));
        assert!(decoder.body.capacity() <= 200);
    }
}
