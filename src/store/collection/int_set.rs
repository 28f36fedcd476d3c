//! Compresses small sets of integers to four bits per character. Commands see the decompressed set.

use std::cmp::Ordering;

use multiversion::multiversion;
use sunstar_base::decimal;

use super::element::{Element, Kind};
use super::packed::{self, HEADER_BYTES};

/// The bit in the high byte of the element count that marks a set as compressed.
const COMPRESSED_FLAG: u8 = 0x80;

/// The nibble that terminates a member and pads the last byte. Characters are stored as their low nibble.
const MEMBER_TERMINATOR_NIBBLE: u8 = 0xF;

/// Stands for a terminator among characters, until the next member's length takes its place.
const TERMINATOR: u8 = 0xFF;

/// What a nibble becomes that no set of integers has there.
const INVALID_CHAR: u8 = b'?';

/// A number of so many characters cannot overflow.
const SAFE_CHARS_MAX: usize = 18;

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
    let pairs = halves[HEADER_BYTES + 1..].as_chunks().0;
    let mut bytes = vec![set[0]; HEADER_BYTES + pairs.len()];
    bytes[1] = set[1] | COMPRESSED_FLAG;
    pack_nibbles(pairs, &mut bytes[HEADER_BYTES..]);
    bytes
}

pub(super) fn decompress(bytes: &[u8]) -> Vec<u8> {
    sunstar_meter::charge_version_gated(bytes.len() as u64 / 2);
    let mut set = vec![0; (2 * bytes.len()).next_multiple_of(64)];
    (set[0], set[1]) = (bytes[0], bytes[1] & !COMPRESSED_FLAG);
    unpack_nibbles(&bytes[HEADER_BYTES..], set[HEADER_BYTES + 1..].as_chunks_mut().0);
    let end = write_lengths(&mut set);
    set.truncate(end);
    set
}

/// Returns whether all members of a packed set are integers, as `decimal::read` takes them.
pub(super) fn has_only_integers(set: &[u8]) -> bool {
    // If every member begins like an integer, the bytes that are no digits must be just their lengths and signs.
    let mut lengths_and_signs = 0;
    let begin_well = packed::elements(Kind::Set, set).all(|Element { name, .. }| {
        lengths_and_signs += 1 + usize::from(name.first() == Some(&b'-'));
        matches!(name, [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]) && name.len() <= SAFE_CHARS_MAX
            || decimal::read(name).is_some()
    });
    begin_well && count_non_digits(&set[HEADER_BYTES..]) == lengths_and_signs
}

/// Returns whether a set that was decompressed has `member`; `None` if that is too long to tell this way.
///
/// A short length is no character, so it occurs only where a member begins.
pub(super) fn contains(set: &[u8], member: &[u8]) -> Option<bool> {
    let mut wanted = [0; 32];
    let wanted = wanted.get_mut(..=member.len())?;
    wanted[0] = u8::try_from(member.len()).ok()?;
    wanted[1..].copy_from_slice(member);
    Some(memchr::memmem::find(&set[HEADER_BYTES..], wanted).is_some())
}

/// Compares two integers by their text.
#[inline]
pub(super) fn compare(one: &[u8], other: &[u8]) -> Ordering {
    let by_size = || one.len().cmp(&other.len()).then_with(|| one.iter().cmp(other));
    match [one, other].map(|it| it.first() == Some(&b'-')) {
        [false, false] => by_size(),
        [true, true] => by_size().reverse(),
        [is_negative, is_other_negative] => is_other_negative.cmp(&is_negative),
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn pack_nibbles(pairs: &[[u8; 2]], bytes: &mut [u8]) {
    for (byte, [high, low]) in bytes.iter_mut().zip(pairs) {
        *byte = high << 4 | low & 0xF;
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn unpack_nibbles(bytes: &[u8], pairs: &mut [[u8; 2]]) {
    let to_char = |nibble: u8| {
        let other = if nibble == b'-' & 0xF { b'-' } else { INVALID_CHAR };
        let other = if nibble == MEMBER_TERMINATOR_NIBBLE { TERMINATOR } else { other };
        if nibble < 10 { b'0' | nibble } else { other }
    };
    for (pair, byte) in pairs.iter_mut().zip(bytes) {
        *pair = [to_char(byte >> 4), to_char(byte & 0xF)];
    }
}

/// Writes each member's length in front of it, in place of the terminator before. Returns where the last member ends.
#[multiversion(targets("x86_64+avx2"))]
fn write_lengths(set: &mut [u8]) -> usize {
    let mut start = HEADER_BYTES;
    for first in (0..set.len()).step_by(64) {
        let block: &[u8; 64] = set[first..].first_chunk().expect("it is whole blocks");
        let mut ends = (0..64).fold(0, |ends, at| ends | u64::from(block[at] == TERMINATOR) << at);
        // The count's low byte may look like a terminator.
        ends &= if first == 0 { !1 } else { u64::MAX };
        while ends != 0 {
            let end = first + ends.trailing_zeros() as usize;
            ends &= ends - 1;
            set[end] = INVALID_CHAR;
            if end > start + 1 {
                set[start] = u8::try_from(end - start - 1).unwrap_or(0);
                start = end;
            }
        }
    }
    start
}

#[multiversion(targets("x86_64+avx2"))]
fn count_non_digits(bytes: &[u8]) -> usize {
    let count = |block: &[u8]| {
        block.iter().fold(0_u8, |sum, it| sum.wrapping_add(u8::from(!it.is_ascii_digit())))
    };
    bytes.chunks(128).map(|block| usize::from(count(block))).sum()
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

    fn packed_set(members: &[Vec<u8>]) -> Vec<u8> {
        let mut set = u16::try_from(members.len()).unwrap().to_le_bytes().to_vec();
        for name in members {
            packed::push_element(Kind::Set, Element { name, value: &[] }, &mut set);
        }
        set
    }

    #[test]
    fn whole_sets_agree_with_single_members() {
        let mut random = fastrand::Rng::with_seed(1);
        let odd =
            ["", "-", "-0", "01", "1-", "1a", "1 ", "-1-1", "9223372036854775808", &"1".repeat(48)];
        for len in (1..80).chain([255, 511, 512]) {
            let numbers: Vec<_> = (0..len).map(|_| random.i64(..) >> random.u32(..64)).collect();
            let mut members: Vec<_> =
                numbers.iter().map(|it| it.to_string().into_bytes()).collect();
            for at in 1..len {
                assert_eq!(
                    compare(&members[at], &members[at - 1]),
                    numbers[at].cmp(&numbers[at - 1])
                );
            }
            let set = packed_set(&members);
            assert!(has_only_integers(&set), "{numbers:?}");
            assert_eq!(decompress(&compress(&set)), set);
            let at = random.usize(..len);
            for cut in 0..=members[at].len() {
                for part in <[_; 2]>::from(members[at].split_at(cut)) {
                    assert_eq!(contains(&set, part), Some(members.iter().any(|it| it == part)));
                }
            }
            for member in odd {
                members[at] = member.into();
                assert!(!has_only_integers(&packed_set(&members)), "{member:?}");
            }
        }
    }
}
