//! Frames: a checksummed header, a body, and zeros up to a multiple of eight bytes.
//!
//! ```text
//!  0        4      5        6         8          12            16
//!  | length | kind | version| 0 0     | body CRC | header CRC  | body … | zeros |
//! ```
//!
//! The header has a checksum of its own, so that a length can be trusted before the body arrives; the body's covers the
//! padding too, so that no byte of a frame goes unchecked. A frame's length is a multiple of eight: frames laid end to
//! end in an aligned buffer are all aligned.

mod encoder;

pub use encoder::append_frame;
pub(super) use encoder::{FrameEncoder, add_checksums, append_frame_with, finish_frame};

use sunstar_base::checksum::crc32c;

use super::WireError;

/// The size of a frame header in bytes.
pub const HEADER_LEN: usize = 16;

/// The protocol version that both sides of a handshake must have.
pub const PROTOCOL_VERSION: u32 = 2;

/// The `version` byte of every header.
const FRAME_VERSION: u8 = 1;

/// Frames begin and end at multiples of this many bytes.
const ALIGNMENT: usize = 8;

/// The type of a frame's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum FrameKind {
    /// A client's handshake request.
    ClientHello = 1,
    /// The server's handshake response to a client.
    ClientHelloReply = 2,
    /// A client asks for the shard map.
    MapRequest = 3,
    /// The shard map.
    MapReply = 4,
    /// Commands to be executed exactly once.
    Write = 5,
    /// Linearizable reads.
    Read = 6,
    /// The response to a `Write`, `Read`, `OpenSession` or `CloseSession`.
    Reply = 7,
    /// Opens a session.
    OpenSession = 8,
    /// Closes a session.
    CloseSession = 9,
    /// A step of a backup.
    Backup = 16,
    /// The handshake request of a node that connects to another.
    PeerHello = 32,
    /// The handshake response of the node that accepts a peer connection.
    PeerHelloReply = 33,
    /// The messages from one core to another in one event-loop turn.
    PeerBatch = 34,
    /// The failure detector's probe.
    Ping = 35,
    /// The response to a `Ping`.
    Pong = 36,
    /// A node's challenge, or its proof of a secret.
    PeerProof = 37,
    /// In a log entry: an internal command that a server, not a client, has proposed.
    Order = 64,
    /// A slot migration message between the leaders of two groups.
    Movement = 65,
    /// In a log entry: the size to which the entry's commands may grow the state.
    Allowance = 66,
}

impl FrameKind {
    /// The kind numbered `number`, if there is one.
    #[must_use]
    pub const fn from_number(number: u8) -> Option<Self> {
        Some(match number {
            1 => Self::ClientHello,
            2 => Self::ClientHelloReply,
            3 => Self::MapRequest,
            4 => Self::MapReply,
            5 => Self::Write,
            6 => Self::Read,
            7 => Self::Reply,
            8 => Self::OpenSession,
            9 => Self::CloseSession,
            16 => Self::Backup,
            32 => Self::PeerHello,
            33 => Self::PeerHelloReply,
            34 => Self::PeerBatch,
            35 => Self::Ping,
            36 => Self::Pong,
            37 => Self::PeerProof,
            64 => Self::Order,
            65 => Self::Movement,
            66 => Self::Allowance,
            _ => return None,
        })
    }
}

/// A complete frame, borrowed from a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// The type of the body.
    pub kind: FrameKind,
    /// The body, without padding.
    pub body: &'a [u8],
    /// The whole frame: header, body and padding.
    pub bytes: &'a [u8],
}

impl<'a> Frame<'a> {
    pub(super) fn body_if_kind_matches(&self, wanted: FrameKind) -> Result<&'a [u8], WireError> {
        if self.kind == wanted { Ok(self.body) } else { Err(WireError::UnexpectedKind(self.kind)) }
    }
}

/// The result of scanning a buffer for its first frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameScan<'a> {
    /// The buffer holds only a part of a frame.
    Incomplete {
        /// The buffer length that the next scan needs: the size of the header, or of the whole frame.
        total_needed: usize,
    },
    /// A complete frame. The next one starts `bytes.len()` bytes later.
    Frame(Frame<'a>),
}

/// Why bytes are not a valid frame. The rest of the stream cannot be trusted, so it must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The header is corrupt, or belongs to another protocol.
    #[error("these bytes are not a frame header (another protocol, or damage on the way)")]
    BadHeader,
    /// The header has an unsupported frame version.
    #[error("frame version {0}; this program speaks version {FRAME_VERSION}")]
    UnknownVersion(u8),
    /// The frame kind is unknown, presumably because a newer release sent it.
    #[error("frame kind {0} is not known here")]
    UnknownKind(u8),
    /// The body exceeds this connection's limit.
    #[error("a frame body of {length} bytes; at most {max} are accepted here")]
    TooLarge {
        /// The body length that the header declares.
        length: usize,
        /// The maximum body length.
        max: usize,
    },
    /// The body does not match its checksum.
    #[error("the frame's body does not match its checksum")]
    BadChecksum,
    /// The caller's buffer is not aligned to eight bytes.
    #[error("frames must lie at a multiple of {ALIGNMENT} bytes in memory")]
    Misaligned,
}

/// Verifies the first frame in `buffer`. Each body byte is read once, when the frame is complete.
///
/// `buffer` must start at a frame boundary, and be aligned to eight bytes.
///
/// # Errors
/// If the buffer cannot begin with an intact frame whose body has at most `body_max` bytes.
pub fn scan_frame(buffer: &[u8], body_max: usize) -> Result<FrameScan<'_>, FrameError> {
    if buffer.as_ptr().align_offset(ALIGNMENT) != 0 {
        return Err(FrameError::Misaligned);
    }
    let Some(bytes) = buffer.first_chunk::<HEADER_LEN>() else {
        return Ok(FrameScan::Incomplete { total_needed: HEADER_LEN });
    };
    let header = Header::read(bytes);
    let kind = header.check(bytes, body_max)?;
    let Some(frame) = header.frame(kind, buffer) else {
        return Ok(FrameScan::Incomplete { total_needed: header.frame_length() });
    };
    if crc32c(&frame.bytes[HEADER_LEN..]) == header.body_crc {
        Ok(FrameScan::Frame(frame))
    } else {
        Err(FrameError::BadChecksum)
    }
}

/// Returns the first frame in `bytes` without verifying checksums, for data that was verified before, such as a log entry.
///
/// Returns `None` if `bytes` does not begin with a frame.
pub fn scan_trusted(bytes: &[u8]) -> Option<Frame<'_>> {
    let header = Header::read(bytes.first_chunk()?);
    header.frame(FrameKind::from_number(header.kind)?, bytes)
}

/// The frames of `bytes`, laid end to end, whose checksums were verified before.
pub fn trusted_frames(bytes: &[u8]) -> impl Iterator<Item = Frame<'_>> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        let frame = scan_trusted(rest)?;
        rest = &rest[frame.bytes.len()..];
        Some(frame)
    })
}

/// Returns the last frame of this kind in already verified `bytes`. Reads only the headers of the other frames.
#[inline]
pub(super) fn last_frame_of_kind(bytes: &[u8], kind: FrameKind) -> Option<Frame<'_>> {
    let (mut rest, mut last) = (bytes, None);
    while let Some(header) = rest.first_chunk().map(Header::read) {
        if header.kind == kind as u8 {
            last = header.frame(kind, rest);
        }
        rest = rest.get(header.frame_length()..).unwrap_or_default();
    }
    last
}

/// A frame header's raw, unvalidated fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Header {
    /// Bytes of the body without padding.
    length: u32,
    kind: u8,
    version: u8,
    /// Reserved bytes, which must be zero.
    reserved: u16,
    /// The checksum of the body and its padding.
    body_crc: u32,
    /// The checksum of the preceding header fields.
    fields_crc: u32,
}

const HEADER_CHECKSUMMED_BYTES: usize = 12;

impl Header {
    #[inline]
    fn read(bytes: &[u8; HEADER_LEN]) -> Self {
        let word = |at: usize| {
            u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
        };
        Self {
            length: word(0),
            kind: bytes[4],
            version: bytes[5],
            reserved: u16::from_le_bytes([bytes[6], bytes[7]]),
            body_crc: word(8),
            fields_crc: word(HEADER_CHECKSUMMED_BYTES),
        }
    }

    /// The header of a frame whose body has `length` bytes, without its checksums.
    fn encode(kind: FrameKind, length: usize) -> [u8; HEADER_LEN] {
        let length = u32::try_from(length).expect("bodies are limited to megabytes");
        assert_eq!(FrameKind::from_number(kind as u8), Some(kind), "no receiver knows this kind");
        let mut bytes = [0; HEADER_LEN];
        bytes[..4].copy_from_slice(&length.to_le_bytes());
        bytes[4] = kind as u8;
        bytes[5] = FRAME_VERSION;
        bytes
    }

    /// Validates the header, which was parsed from `bytes`, and returns its kind.
    fn check(&self, bytes: &[u8; HEADER_LEN], body_max: usize) -> Result<FrameKind, FrameError> {
        if crc32c(&bytes[..HEADER_CHECKSUMMED_BYTES]) != self.fields_crc {
            return Err(FrameError::BadHeader);
        }
        if self.version != FRAME_VERSION {
            return Err(FrameError::UnknownVersion(self.version));
        }
        if self.reserved != 0 {
            return Err(FrameError::BadHeader);
        }
        let kind = FrameKind::from_number(self.kind).ok_or(FrameError::UnknownKind(self.kind))?;
        if self.body_length() > body_max {
            return Err(FrameError::TooLarge { length: self.body_length(), max: body_max });
        }
        Ok(kind)
    }

    fn body_length(&self) -> usize {
        self.length as usize
    }

    #[inline]
    fn frame_length(&self) -> usize {
        HEADER_LEN + self.body_length().next_multiple_of(ALIGNMENT)
    }

    /// Returns this header's frame at the front of `buffer`, if it is complete.
    fn frame<'a>(&self, kind: FrameKind, buffer: &'a [u8]) -> Option<Frame<'a>> {
        let bytes = buffer.get(..self.frame_length())?;
        Some(Frame { kind, body: &bytes[HEADER_LEN..HEADER_LEN + self.body_length()], bytes })
    }
}

#[cfg(test)]
mod tests;
