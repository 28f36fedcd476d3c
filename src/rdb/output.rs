//! The destination for encoded bytes, and the encoders for RDB lengths and strings.

use sunstar_base::decimal;

/// A destination for encoded bytes: an in-memory payload or a file.
pub(crate) trait ByteSink {
    /// Returns the output buffer, for appending a few bytes.
    fn buffer(&mut self) -> &mut Vec<u8>;

    /// Appends bytes. File output writes large slices directly, without buffering them.
    fn put(&mut self, bytes: &[u8]);
}

impl ByteSink for Vec<u8> {
    fn buffer(&mut self) -> &mut Self {
        self
    }

    fn put(&mut self, bytes: &[u8]) {
        sunstar_meter::append_with_yields(self, bytes);
    }
}

/// Encodes a string as Redis does with `rdbcompression no`. Sessions cache the replies to `DUMP`, so these bytes are
/// replicated state and must not depend on a compressor's version.
pub(crate) fn push_string(out: &mut impl ByteSink, text: &[u8]) {
    if let Some(number) = decimal::read(text).and_then(|number| i32::try_from(number).ok()) {
        let (tag, width) = match number {
            -0x80..0x80 => (0xC0, 1),
            _ if i16::try_from(number).is_ok() => (0xC1, 2),
            _ => (0xC2, 4),
        };
        out.buffer().push(tag);
        out.buffer().extend(&number.to_le_bytes()[..width]);
        return;
    }
    push_length(out, text.len());
    out.put(text);
}

pub(crate) fn push_length(out: &mut impl ByteSink, length: usize) {
    push_length_u64(out, length as u64);
}

pub(crate) fn push_length_u64(out: &mut impl ByteSink, number: u64) {
    let Ok(length) = u32::try_from(number) else {
        return out.buffer().extend([0x81].into_iter().chain(number.to_be_bytes()));
    };
    match length.to_be_bytes() {
        [0, 0, 0, low @ ..0x40] => out.buffer().push(low),
        [0, 0, high @ ..0x40, low] => out.buffer().extend([0x40 | high, low]),
        bytes => out.buffer().extend([0x80].into_iter().chain(bytes)),
    }
}
