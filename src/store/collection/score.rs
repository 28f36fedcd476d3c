//! The storage encoding and the sort keys of sorted set scores.

const SIGN_BIT: u64 = 1 << 63;

/// A score as an element's value: big-endian IEEE 754 without trailing zero bytes, so small integers are short.
pub(super) struct EncodedScore([u8; 8]);

impl EncodedScore {
    /// Negative zero becomes zero, because the two must sort as equal.
    pub(super) fn new(score: f64) -> Self {
        Self((score + 0.0).to_be_bytes())
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0[..8 - u64::from_be_bytes(self.0).trailing_zeros() as usize / 8]
    }
}

#[inline]
pub(super) fn decode(value: &[u8]) -> f64 {
    f64::from_bits(value.iter().rfold(0, |bits, &byte| bits >> 8 | u64::from(byte) << 56))
}

pub(super) fn is_valid(value: &[u8]) -> bool {
    value.len() <= 8 && !decode(value).is_nan() && EncodedScore::new(decode(value)).bytes() == value
}

/// Converts a score to an integer with the same sort order.
pub(super) fn sort_key(score: f64) -> u64 {
    let bits = (score + 0.0).to_bits();
    if bits & SIGN_BIT == 0 { bits | SIGN_BIT } else { !bits }
}
