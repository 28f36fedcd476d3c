//! The ID of a stream's entry.

use std::fmt;

/// The ID of a stream's entry: milliseconds in the upper half, and a sequence number in the lower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u128);

impl StreamId {
    /// `0-0`, which no entry has.
    pub const ZERO: Self = Self(0);
    /// The highest ID.
    pub const MAX: Self = Self(u128::MAX);

    /// The maximum length of a formatted ID, in bytes.
    pub const TEXT_MAX: usize = 41;

    /// Creates the ID `ms-sequence`.
    pub const fn new(ms: u64, sequence: u64) -> Self {
        Self((ms as u128) << 64 | sequence as u128)
    }

    /// Returns the ID's milliseconds and sequence number.
    #[expect(clippy::cast_possible_truncation, reason = "takes the lower half")]
    pub const fn parts(self) -> [u64; 2] {
        [(self.0 >> 64) as u64, self.0 as u64]
    }

    /// Returns the next higher ID, or `None` on overflow.
    #[inline]
    pub fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    /// Formats the ID at the end of `buffer`. Replies have one ID per entry, and `fmt` is several times slower.
    pub fn write_text(self, buffer: &mut [u8; Self::TEXT_MAX]) -> &[u8] {
        let [ms, sequence] = self.parts();
        let dash = write_digits(sequence, buffer) - 1;
        buffer[dash] = b'-';
        let start = write_digits(ms, &mut buffer[..dash]);
        &buffer[start..]
    }

    /// Returns the big-endian bytes, which sort in ID order.
    pub const fn to_bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    /// Decodes an ID from the first 16 bytes. Returns zero if there are fewer.
    #[inline]
    pub fn from_bytes(bytes: &[u8]) -> Self {
        Self(bytes.first_chunk().map_or(0, |id| u128::from_be_bytes(*id)))
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [ms, sequence] = self.parts();
        write!(f, "{ms}-{sequence}")
    }
}

/// Writes a number at the end of `buffer`, and returns where it begins.
fn write_digits(mut number: u64, buffer: &mut [u8]) -> usize {
    let mut start = buffer.len();
    // Produce two digits per division, because each division depends on the previous one.
    while number >= 10 {
        let pair = (number % 100) as u8;
        start -= 2;
        buffer[start..start + 2].copy_from_slice(&[b'0' + pair / 10, b'0' + pair % 10]);
        number /= 100;
    }
    if number > 0 || start == buffer.len() {
        start -= 1;
        buffer[start] = b'0' + (number % 10) as u8;
    }
    start
}
