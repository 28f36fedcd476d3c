//! Encodes frames: header, body, padding and checksums.

use flatbuffers::{FlatBufferBuilder, Vector, WIPOffset};
use sunstar_base::checksum::crc32c;

use super::{ALIGNMENT, FrameKind, HEADER_CHECKSUMMED_BYTES, HEADER_LEN, Header};

/// Appends a frame with this body to `out`.
///
/// `out`: holds whole frames only, so that the new one begins at a multiple of eight bytes.
///
/// # Panics
/// If `out` ends in the middle of a frame.
pub fn append_frame(kind: FrameKind, body: &[u8], out: &mut Vec<u8>) {
    out.reserve(HEADER_LEN + body.len().next_multiple_of(ALIGNMENT));
    append_frame_with(kind, out, |out| out.extend_from_slice(body));
}

pub(crate) fn append_frame_with(
    kind: FrameKind,
    out: &mut Vec<u8>,
    write: impl FnOnce(&mut Vec<u8>),
) {
    let start = out.len();
    assert!(start.is_multiple_of(ALIGNMENT), "{start} bytes are not whole frames");
    if out.capacity() == 0 {
        // Most buffers hold a single small frame, so one allocation is usually enough.
        out.reserve(512);
    }
    out.extend_from_slice(&[0; HEADER_LEN]);
    write(out);
    finish_frame(kind, out, start);
    add_checksums(&mut out[start..]);
}

/// Pads the frame that reaches from `start` to the end of `out`, and fills in its header but for the checksums.
pub(crate) fn finish_frame(kind: FrameKind, out: &mut Vec<u8>, start: usize) {
    let body_start = start + HEADER_LEN;
    let length = out.len() - body_start;
    out.resize(body_start + length.next_multiple_of(ALIGNMENT), 0);
    out[start..body_start].copy_from_slice(&Header::encode(kind, length));
}

pub(crate) fn add_checksums(frame: &mut [u8]) {
    let (header, padded) = frame.split_at_mut(HEADER_LEN);
    header[8..HEADER_CHECKSUMMED_BYTES].copy_from_slice(&crc32c(padded).to_le_bytes());
    let own_crc = crc32c(&header[..HEADER_CHECKSUMMED_BYTES]);
    header[HEADER_CHECKSUMMED_BYTES..].copy_from_slice(&own_crc.to_le_bytes());
}

/// Builds frame bodies in a reused buffer, so that steady-state encoding does not allocate.
pub(crate) struct FrameEncoder {
    /// The body under construction; empty between frames. It retains the capacity of bodies up to `RETAINED_BYTES_MAX`.
    body: FlatBufferBuilder<'static>,
}

impl Default for FrameEncoder {
    fn default() -> Self {
        Self { body: FlatBufferBuilder::with_capacity(INITIAL_CAPACITY) }
    }
}

impl FrameEncoder {
    /// The builder of the body; `finish` ends it.
    pub(crate) fn body(&mut self) -> &mut FlatBufferBuilder<'static> {
        &mut self.body
    }

    /// Adds a byte vector to the body.
    pub(crate) fn add_bytes(&mut self, bytes: &[u8]) -> WIPOffset<Vector<'static, u8>> {
        // `create_vector` copies element by element; this copies all at once. It leaves a zero after
        // the vector, which does no harm.
        WIPOffset::new(self.body.create_byte_string(bytes).value())
    }

    pub(crate) fn body_length(&self) -> usize {
        self.body.unfinished_data().len()
    }

    /// Appends the frame whose root table is `root` to `out`, and resets the encoder.
    pub(crate) fn finish<T>(&mut self, kind: FrameKind, root: WIPOffset<T>, out: &mut Vec<u8>) {
        self.body.finish_minimal(root);
        let body = self.body.finished_data();
        append_frame(kind, body, out);
        if body.len() > RETAINED_BYTES_MAX { *self = Self::default() } else { self.body.reset() }
    }
}

/// An encoder's initial capacity, which fits most handshakes and responses.
const INITIAL_CAPACITY: usize = 256;

/// The largest body whose buffer is retained. Otherwise one rare large frame would pin its memory forever.
const RETAINED_BYTES_MAX: usize = 1 << 20;
