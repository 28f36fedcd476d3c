//! Scores as they are stored and as they are sorted.

const SIGN: u64 = 1 << 63;

/// A score as an element's value: big-endian IEEE 754 without trailing zero bytes, so small integers are short.
pub(super) struct Stored([u8; 8]);

impl Stored {
    /// Negative zero becomes zero, because the two must sort as equal.
    pub(super) fn of(score: f64) -> Self {
        Self((score + 0.0).to_be_bytes())
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0[..8 - u64::from_be_bytes(self.0).trailing_zeros() as usize / 8]
    }
}

#[inline]
pub(super) fn read(value: &[u8]) -> f64 {
    f64::from_bits(value.iter().rfold(0, |bits, &byte| bits >> 8 | u64::from(byte) << 56))
}

pub(super) fn is_valid(value: &[u8]) -> bool {
    value.len() <= 8 && !read(value).is_nan() && Stored::of(read(value)).bytes() == value
}

/// A number that sorts as the score does.
pub(super) fn order(score: f64) -> u64 {
    let bits = (score + 0.0).to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}
