//! Hash slots: the unit of ownership and movement, computed as Redis Cluster does.
//!
//! Source: Redis Cluster specification, "Key distribution model" and "Hash tags".

use std::fmt;

use serde::{Deserialize, Serialize};

/// How many slots there are.
pub const SLOT_COUNT: u16 = 16_384;

/// A hash slot, `0..SLOT_COUNT`.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Slot(u16);

impl Slot {
    /// Returns the slot with this number, or `None` if it is out of range.
    #[must_use]
    pub const fn new(number: u16) -> Option<Self> {
        if number < SLOT_COUNT { Some(Self(number)) } else { None }
    }

    /// All slots, ascending.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..SLOT_COUNT).map(Self)
    }

    /// The slot of `key`: CRC16 of the key, or of its first non-empty `{tag}`, modulo 16384.
    pub fn of_key(key: &[u8]) -> Self {
        let crc = if has_brace(key) { crc16_of_tag(key) } else { crc16(key) };
        Self(crc % SLOT_COUNT)
    }

    /// The slot's number.
    #[must_use]
    pub const fn number(self) -> u16 {
        self.0
    }

    /// The slot's number as a position in a table of `SLOT_COUNT` slots.
    #[must_use]
    pub const fn position(self) -> usize {
        self.0 as usize
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Whether `key` contains `{`, checking eight bytes per step. Few keys do, so there is no early exit.
#[inline]
fn has_brace(key: &[u8]) -> bool {
    const LOW_BITS: u64 = u64::from_le_bytes([1; 8]);
    const OPEN_BRACE_IN_EACH_BYTE: u64 = u64::from_le_bytes([b'{'; 8]);
    // The XOR turns each `{` into zero. The subtraction then sets the high bit of the first zero byte.
    let borrows = |word: &[u8; 8]| {
        let differences = u64::from_le_bytes(*word) ^ OPEN_BRACE_IN_EACH_BYTE;
        differences.wrapping_sub(LOW_BITS) & !differences
    };
    let (Some(first), Some(last)) = (key.first_chunk(), key.last_chunk()) else {
        return key.contains(&b'{');
    };
    // The last eight-byte chunk may overlap earlier ones, which avoids handling a shorter remainder.
    let mut found = borrows(first) | borrows(last);
    if key.len() > 16 {
        found |= key[8..].as_chunks().0.iter().fold(0, |found, word| found | borrows(word));
    }
    found & (LOW_BITS << 7) != 0
}

/// Returns the CRC16 of the key's hash tag. It is a separate function so that untagged keys spill no registers.
#[inline(never)]
fn crc16_of_tag(key: &[u8]) -> u16 {
    crc16(hash_tag(key))
}

/// Returns the non-empty text between the first `{` and the next `}`, or else the whole key.
fn hash_tag(key: &[u8]) -> &[u8] {
    let Some(open) = key.iter().position(|&byte| byte == b'{') else { return key };
    let tail = &key[open + 1..];
    match tail.iter().position(|&byte| byte == b'}') {
        Some(length) if length > 0 => &tail[..length],
        _ => key,
    }
}

/// CRC16-CCITT (XMODEM), polynomial 0x1021, eight bytes a step.
///
/// Source: M. Kounavis, F. Berry, "A Systematic Approach to Building High Performance
/// Software-Based CRC Generators" (slicing).
#[inline]
fn crc16(bytes: &[u8]) -> u16 {
    let (words, tail) = bytes.as_chunks();
    let crc = words.iter().fold(0, crc16_word);
    let [high, low] = crc.to_be_bytes();
    // Process the last 0 to 7 bytes at once, not one by one, so that their table lookups are independent.
    match *tail {
        [] => crc,
        [byte] => crc << 8 ^ crc_table_entry(0, byte ^ high),
        [first, second, ref rest @ ..] => {
            let head = crc_table_entry(rest.len() + 1, first ^ high)
                ^ crc_table_entry(rest.len(), second ^ low);
            let from_end = rest.iter().rev().enumerate();
            from_end.fold(head, |crc, (zeros, &byte)| crc ^ crc_table_entry(zeros, byte))
        }
    }
}

/// Extends the checksum `crc` with eight bytes.
#[inline]
#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "loading each byte is cheaper than shifting it out"
)]
fn crc16_word(crc: u16, word: &[u8; 8]) -> u16 {
    let [high, low] = crc.to_be_bytes();
    let head = crc_table_entry(7, word[0] ^ high) ^ crc_table_entry(6, word[1] ^ low);
    (2..8).fold(head, |crc, at| crc ^ crc_table_entry(7 - at, word[at]))
}

#[inline]
fn crc_table_entry(zeros: usize, byte: u8) -> u16 {
    CRC16_TABLES[zeros][usize::from(byte)]
}

static CRC16_TABLES: [[u16; 256]; 8] = crc16_tables();

const fn crc16_tables() -> [[u16; 256]; 8] {
    let mut tables = [[0; 256]; 8];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = byte << 8;
        let mut zeros = 0;
        while zeros < 8 {
            crc = crc16_shift(crc);
            tables[zeros][byte as usize] = crc;
            zeros += 1;
        }
        byte += 1;
    }
    tables
}

/// Shifts eight zero bits into the checksum.
const fn crc16_shift(mut crc: u16) -> u16 {
    let mut bit = 0;
    while bit < 8 {
        crc = if crc & 0x8000 != 0 { (crc << 1) ^ 0x1021 } else { crc << 1 };
        bit += 1;
    }
    crc
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crc16_matches_the_specification() {
        // Redis Cluster specification, appendix A.
        assert_eq!(crc16(b"123456789"), 0x31C3);
    }

    #[test]
    fn crc16_by_words_equals_crc16_by_bits() {
        let mut rng = fastrand::Rng::with_seed(1);
        for length in 0..40 {
            let bytes: Vec<u8> = (0..length).map(|_| rng.u8(..)).collect();
            let by_bits =
                bytes.iter().fold(0, |crc, &byte| crc16_shift(crc ^ u16::from(byte) << 8));
            assert_eq!(crc16(&bytes), by_bits, "{bytes:?}");
        }
    }

    #[test]
    fn a_brace_is_found_at_every_place_and_nowhere_else() {
        for length in 0..40 {
            for other in (0..=u8::MAX).filter(|&byte| byte != b'{') {
                let mut key = vec![other; length];
                assert!(!has_brace(&key), "{key:?}");
                for at in 0..length {
                    key[at] = b'{';
                    assert!(has_brace(&key), "{key:?}");
                    key[at] = other;
                }
            }
        }
    }

    #[test]
    fn slots_match_redis() {
        // The expected values are the replies of Redis' `CLUSTER KEYSLOT`.
        assert_eq!(Slot::of_key(b"foo").number(), 12_182);
        assert_eq!(Slot::of_key(b"somekey").number(), 11_058);
        assert_eq!(Slot::of_key(b"").number(), 0);
    }

    #[test]
    fn non_empty_hash_tag_alone_determines_the_slot() {
        let slot_of = |key: &str| Slot::of_key(key.as_bytes());
        assert_eq!(slot_of("{user1000}.following"), slot_of("{user1000}.followers"));
        assert_eq!(slot_of("foo{{bar}}zap"), slot_of("{bar"));
        assert_eq!(slot_of("foo{bar}{zap}"), slot_of("bar"));
        assert_ne!(slot_of("foo{}{bar}"), slot_of("bar"));
        assert_eq!(slot_of("open{only"), Slot(crc16(b"open{only") % SLOT_COUNT));
    }
}
