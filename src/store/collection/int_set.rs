//! Compresses small sets of integers to four bits per character. Commands see the decompressed set.

use super::element::Kind;
use super::packed::{self, HEADER_BYTES};

/// The bit in the high byte of the element count that marks a set as compressed.
const COMPRESSED_FLAG: u8 = 0x80;

/// The nibble that terminates a member and pads the last byte. Characters are stored as their low nibble.
const MEMBER_TERMINATOR_NIBBLE: u8 = 0xF;
const NIBBLE_TO_CHAR: &[u8; 16] = b"0123456789???-??";

#[inline]
pub(super) fn is_compressed(bytes: &[u8]) -> bool {
    bytes.get(1).is_some_and(|byte| byte & COMPRESSED_FLAG != 0)
}

/// Compresses a packed set, which must contain only integers, to one nibble per character.
pub(super) fn compress(set: &[u8]) -> Vec<u8> {
    sunstar_meter::charge_version_gated(set.len() as u64 / 4);
    let mut halves = [set, &[MEMBER_TERMINATOR_NIBBLE, MEMBER_TERMINATOR_NIBBLE]].concat();
    let mut at = HEADER_BYTES;
    for member in packed::elements(Kind::Set, set) {
        halves[at] = MEMBER_TERMINATOR_NIBBLE;
        at += 1 + member.name.len();
    }
    let pairs =
        halves[HEADER_BYTES + 1..].as_chunks().0.iter().map(|[high, low]| high << 4 | low & 0xF);
    [set[0], set[1] | COMPRESSED_FLAG].into_iter().chain(pairs).collect()
}

pub(super) fn decompress(bytes: &[u8]) -> Vec<u8> {
    sunstar_meter::charge_version_gated(bytes.len() as u64 / 2);
    let mut set = vec![0; 2 * bytes.len()];
    (set[0], set[1]) = (bytes[0], bytes[1] & !COMPRESSED_FLAG);
    // The output offset at which the current member's length prefix is written.
    let mut start = HEADER_BYTES;
    for (at, byte) in bytes.iter().enumerate().skip(HEADER_BYTES) {
        for (at, half) in [(2 * at - 1, byte >> 4), (2 * at, byte & 0xF)] {
            set[at] = NIBBLE_TO_CHAR[usize::from(half)];
            if half == MEMBER_TERMINATOR_NIBBLE && at > start + 1 {
                set[start] = u8::try_from(at - start - 1).unwrap_or(0);
                start = at;
            }
        }
    }
    set.truncate(start);
    set
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collection::validation::is_valid_packed;

    #[test]
    fn odd_and_even_digit_counts_round_trip() {
        for (set, stored) in [
            (&b"\x02\0\x02-7\x0210"[..], &b"\x02\x80\xD7\xF1\x0F"[..]),
            (b"\x01\0\x0242", b"\x01\x80\x42\xFF"),
        ] {
            assert_eq!((&compress(set)[..], &decompress(stored)[..]), (stored, set));
            assert!(is_valid_packed(Kind::Set, stored) && !is_valid_packed(Kind::List, stored));
        }
    }
}
