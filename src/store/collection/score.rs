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
    // Two reads that overlap take no branch for each byte.
    if let (Some(&high), Some(&low), ..=8) = (value.first_chunk(), value.last_chunk(), value.len())
    {
        let [high, low] = [high, low].map(|half| u64::from(u32::from_be_bytes(half)) << 32);
        return f64::from_bits(high | low >> (8 * (value.len() - 4)));
    }
    f64::from_bits(value.iter().rfold(0, |bits, &byte| bits >> 8 | u64::from(byte) << 56))
}

/// Returns whether `value` is the [`EncodedScore`] of a number.
#[inline]
pub(super) fn is_valid(value: &[u8]) -> bool {
    let is_negative_zero = matches!(value, [0x80]);
    value.len() <= 8 && value.last() != Some(&0) && !is_negative_zero && !decode(value).is_nan()
}

/// Converts a score to an integer with the same sort order.
pub(super) fn sort_key(score: f64) -> u64 {
    let bits = (score + 0.0).to_bits();
    if bits & SIGN_BIT == 0 { bits | SIGN_BIT } else { !bits }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_encodings_of_numbers_are_valid() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..100_000 {
            let (length, mut bits) = (random.usize(..=8), [0; 8]);
            bits[..length].fill_with(|| random.choice([0, 1, 0x7F, 0x80, 0xF0, 0xFF]).unwrap());
            let (value, score) = (&bits[..length], f64::from_be_bytes(bits));
            assert_eq!(decode(value).to_bits(), score.to_bits());
            let is_encoding = !score.is_nan() && EncodedScore::new(score).bytes() == value;
            assert_eq!(is_valid(value), is_encoding, "{value:?}");
        }
        assert!(!is_valid(&[1; 9]));
    }
}
