//! Building frames.

use flatbuffers::{FlatBufferBuilder, Vector, WIPOffset};
use sunstar_base::checksum::crc32c;

use super::{ALIGNMENT, FrameKind, HEADER, HEADER_CHECKED, Header};

/// Appends a frame with this body to `out`.
///
/// `out`: holds whole frames only, so that the new one begins at a multiple of eight bytes.
///
/// # Panics
/// If `out` ends in the middle of a frame.
pub fn append_frame(kind: FrameKind, body: &[u8], out: &mut Vec<u8>) {
    out.reserve(HEADER + body.len().next_multiple_of(ALIGNMENT));
    append_written(kind, out, |out| out.extend_from_slice(body));
}

/// The same with the body that `write` appends.
pub(crate) fn append_written(kind: FrameKind, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    assert!(start.is_multiple_of(ALIGNMENT), "{start} bytes are not whole frames");
    // Most frames are the only one of their buffer, and fit this.
    out.reserve(512);
    out.extend_from_slice(&[0; HEADER]);
    write(out);
    finish_frame(kind, out, start);
    add_checksums(&mut out[start..]);
}

/// Pads the frame that reaches from `start` to the end of `out`, and fills in its header but for the checksums.
pub(crate) fn finish_frame(kind: FrameKind, out: &mut Vec<u8>, start: usize) {
    let body_start = start + HEADER;
    let length = out.len() - body_start;
    out.resize(body_start + length.next_multiple_of(ALIGNMENT), 0);
    out[start..body_start].copy_from_slice(&Header::of(kind, length));
}

/// Fills in the checksums of a finished frame.
pub(crate) fn add_checksums(frame: &mut [u8]) {
    let (header, padded) = frame.split_at_mut(HEADER);
    header[8..HEADER_CHECKED].copy_from_slice(&crc32c(padded).to_le_bytes());
    let own_crc = crc32c(&header[..HEADER_CHECKED]);
    header[HEADER_CHECKED..].copy_from_slice(&own_crc.to_le_bytes());
}

/// Builds bodies in storage it keeps, so that encoding allocates nothing once it is warm.
pub(crate) struct FrameEncoder {
    /// Empty between frames; its storage grows with the largest of them, `KEPT_MAX` or less.
    body: FlatBufferBuilder<'static>,
}

impl Default for FrameEncoder {
    fn default() -> Self {
        Self { body: FlatBufferBuilder::with_capacity(STORAGE_AT_FIRST) }
    }
}

impl FrameEncoder {
    /// The builder of the body; `finish` ends it.
    pub(crate) fn body(&mut self) -> &mut FlatBufferBuilder<'static> {
        &mut self.body
    }

    /// A vector of bytes for the body.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> WIPOffset<Vector<'static, u8>> {
        // `create_vector` copies element by element; this copies all at once. It leaves a zero after
        // the vector, which does no harm.
        WIPOffset::new(self.body.create_byte_string(bytes).value())
    }

    /// Bytes of the body so far.
    pub(crate) fn body_length(&self) -> usize {
        self.body.unfinished_data().len()
    }

    /// Appends the frame whose root table is `root` to `out`, and is empty again.
    pub(crate) fn finish<T>(&mut self, kind: FrameKind, root: WIPOffset<T>, out: &mut Vec<u8>) {
        self.body.finish_minimal(root);
        let body = self.body.finished_data();
        append_frame(kind, body, out);
        if body.len() > KEPT_MAX { *self = Self::default() } else { self.body.reset() }
    }
}

/// Bytes of storage an encoder begins with: most handshakes and answers fit.
const STORAGE_AT_FIRST: usize = 256;

/// The storage of a body larger than this is given back: one rare large frame would otherwise hold
/// its memory for ever, in every encoder that met one.
const KEPT_MAX: usize = 1 << 20;
