//! A 64-bit hash of content, defined here so that it is the same on every machine and in every
//! version: replicas are compared by it, also while a cluster is being upgraded.
//!
//! Not for use against an adversary. Each word is multiplied into the state and the two halves of the
//! 128-bit product are folded together, as in wyhash and foldhash.

use sunstar_base::ReplayRules;

use crate::cache::prefetch_at;

const LENGTH_MIX: u64 = 0x9e37_79b9_7f4a_7c15;
const WORD_MIX: u64 = 0xd6e8_feb8_6659_fd93;
const FINISH_MIX: u64 = 0xa076_1d64_78bd_642f;
const KEY_VERSION_MIX: u64 = 0x8f5c_28f5_c28f_5c29;
const EXPIRY_MIX: u64 = 0xe703_7ed1_a0b4_28db;
/// The amount added to the hash salt for each 8-byte word, so that a word's hash depends on its position.
const POSITION_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// How far ahead a value is prefetched. A long one has left the nearest caches by the end of its copy.
const PREFETCH_BYTES: usize = 1 << 10;

/// Hashes `bytes` with `seed`.
#[inline]
pub fn of_bytes(seed: u64, bytes: &[u8]) -> u64 {
    let mut state = fold_mul(seed ^ LENGTH_MIX, bytes.len() as u64 ^ WORD_MIX);
    let (words, tail) = bytes.as_chunks();
    for &word in words {
        state = fold_mul(state ^ u64::from_le_bytes(word), WORD_MIX);
    }
    if !tail.is_empty() {
        state = fold_mul(state ^ load_partial_word(tail), WORD_MIX);
    }
    fold_mul(state ^ FINISH_MIX, LENGTH_MIX)
}

/// Hashes `words` with `seed`.
///
/// Only the XOR of `seed` and the first word counts. So one of the two must be a constant or a hash: two counters cancel.
#[inline]
pub fn of_words(seed: u64, words: &[u64]) -> u64 {
    let mix = |state: u64, &word: &u64| fold_mul(state ^ word, WORD_MIX);
    let state = words.iter().fold(seed ^ LENGTH_MIX, mix);
    fold_mul(state ^ FINISH_MIX, LENGTH_MIX)
}

/// Hashes two non-random numbers, such as counters. Before cluster version 7, pairs with the same XOR collide.
#[inline]
pub fn of_counters(rules: ReplayRules, [first, second]: [u64; 2]) -> u64 {
    if rules.hashes_counters_apart() {
        of_words(0, &[first, second])
    } else {
        of_words(first, &[second])
    }
}

/// The hash of `value` under a key of hash `key`: a sum over its words and its length.
///
/// Each term depends only on its word and position, so the CPU computes them in parallel, and an append needs
/// [`of_value_suffix`] only.
#[inline]
pub(crate) fn of_value(key: u64, value: &[u8]) -> u64 {
    of_value_suffix(key, value, 0)
}

/// Returns the part of [`of_value`] that depends on the bytes from `position` on, which is all that an append changes.
#[inline]
pub(crate) fn of_value_suffix(key: u64, value: &[u8], position: usize) -> u64 {
    let first = position / 8;
    let (words, tail) = value[first * 8..].as_chunks();
    let mut salt = key.wrapping_add((first as u64).wrapping_mul(POSITION_STEP));
    let mut sum = fold_mul(key ^ FINISH_MIX, value.len() as u64 ^ LENGTH_MIX);
    let mut add = |word: &[u8; 8]| {
        sum = sum.wrapping_add(fold_mul(salt ^ u64::from_le_bytes(*word), WORD_MIX));
        salt = salt.wrapping_add(POSITION_STEP);
        // Vectors cannot multiply like this, so a vectorised loop would move every word there and back.
        std::hint::black_box(());
    };
    let (fours, rest) = words.as_chunks::<4>();
    for four in fours {
        prefetch_at(four, PREFETCH_BYTES);
        four.iter().for_each(&mut add);
    }
    rest.iter().for_each(add);
    if !tail.is_empty() {
        sum = sum.wrapping_add(fold_mul(salt ^ load_partial_word(tail), WORD_MIX));
    }
    sum
}

/// Returns the part of [`of_value`] that depends on `value[start..end]`, which is all that overwriting that range changes.
pub(crate) fn of_value_range(key: u64, value: &[u8], start: usize, end: usize) -> u64 {
    let (first, last) = (start / 8, end.div_ceil(8));
    let words = (first..last).map(|word| {
        let bytes = &value[word * 8..value.len().min(word * 8 + 8)];
        let mut word_bytes = [0; 8];
        word_bytes[..bytes.len()].copy_from_slice(bytes);
        let salt = key.wrapping_add((word as u64).wrapping_mul(POSITION_STEP));
        fold_mul(salt ^ u64::from_le_bytes(word_bytes), WORD_MIX)
    });
    words.fold(0, u64::wrapping_add)
}

/// Hashes `bytes` at offset `position` (a multiple of 8) of a long string. Zero words add nothing, so gaps can be skipped.
pub(crate) fn of_sparse_bytes(position: usize, bytes: &[u8]) -> u64 {
    let hash = |salt: u64, word: u64| {
        if word == 0 { 0 } else { fold_mul(salt ^ word, WORD_MIX) }
    };
    let (words, tail) = bytes.as_chunks();
    let offset = (position as u64 / 8).wrapping_mul(POSITION_STEP);
    let mut salt = offset.wrapping_add(FINISH_MIX);
    let mut sum = 0_u64;
    for &word in words {
        sum = sum.wrapping_add(hash(salt, u64::from_le_bytes(word)));
        salt = salt.wrapping_add(POSITION_STEP);
    }
    if tail.is_empty() { sum } else { sum.wrapping_add(hash(salt, load_partial_word(tail))) }
}

/// Returns the contribution of a long string's length to its hash.
pub(crate) const fn of_string_length(length: usize) -> u64 {
    (length as u64).wrapping_mul(EXPIRY_MIX)
}

/// Hashes a key's version and expiry, if it has one. `key` is the hash of the key's name.
#[inline]
pub(crate) fn of_key_meta(key: u64, version: u64, expiry: u64) -> u64 {
    let hash = fold_mul(key ^ KEY_VERSION_MIX, version ^ WORD_MIX);
    if expiry == 0 {
        hash
    } else {
        hash.wrapping_add(fold_mul(key ^ EXPIRY_MIX, expiry ^ WORD_MIX))
    }
}

/// Loads 1 to 8 bytes as a little-endian `u64`, using overlapping reads. Copying them to a buffer first would be
/// slower: it calls `memcpy`, and reading the buffer back causes a store-forwarding stall.
#[inline]
fn load_partial_word(bytes: &[u8]) -> u64 {
    if let (Some(&low), Some(&high)) = (bytes.first_chunk(), bytes.last_chunk()) {
        let half = |half| u64::from(u32::from_le_bytes(half));
        return half(low) | half(high) << (8 * (bytes.len() - 4));
    }
    let byte = |at: usize| u64::from(bytes[at]) << (8 * at);
    byte(0) | byte(bytes.len() / 2) | byte(bytes.len() - 1)
}

#[inline]
fn fold_mul(a: u64, b: u64) -> u64 {
    let (low, high) = a.carrying_mul(b, 0);
    low ^ high
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_xor_counters_collide_only_before_version_7() {
        let cancel = |rules| of_counters(rules, [8, 9]) == of_counters(rules, [10, 11]);
        assert!(
            cancel(sunstar_base::ClusterVersion::SIXTH.replay_rules())
                && !cancel(ReplayRules::NEWEST)
        );
    }

    #[test]
    fn hash_values_are_stable() {
        let text = b"sunstar, a sea star";
        let prefix_hash = |length: usize| of_bytes(1, &text[..length]);
        assert_eq!(prefix_hash(1), 9_512_985_204_167_281_278);
        assert_eq!(prefix_hash(7), 4_047_727_596_222_003_601);
        assert_eq!(prefix_hash(13), 17_130_155_142_815_021_202);
        assert_eq!(prefix_hash(19), 3_560_663_780_393_249_036);
        assert_eq!(of_words(1, &[2, 3]), 10_763_595_839_679_664_797);
        let sparse_hash = of_sparse_bytes(8, text).wrapping_add(of_string_length(27));
        assert_eq!(sparse_hash, 10_932_341_179_113_921_210);
        assert_eq!(of_value(1, text), 10_008_202_055_879_059_329);
    }

    #[test]
    fn a_short_word_is_filled_with_zeros() {
        for length in 1..=8 {
            let mut word = *b"sunstar!";
            word[length..].fill(0);
            assert_eq!(load_partial_word(&word[..length]), u64::from_le_bytes(word));
        }
    }

    #[test]
    fn an_append_changes_only_the_suffix_hash() {
        let text = b"sunstar, a sea star, many-armed";
        for old in 0..text.len() {
            for new in old..text.len() {
                let (before, after) = (&text[..old], &text[..new]);
                let start = of_value(7, before).wrapping_sub(of_value_suffix(7, before, old));
                let whole = start.wrapping_add(of_value_suffix(7, after, old));
                assert_eq!(whole, of_value(7, after), "{old} to {new}");
            }
        }
    }

    #[test]
    fn a_change_in_place_changes_the_words_it_touches() {
        let mut text = *b"sunstar, a sea star, many-armed";
        for start in 0..text.len() {
            for end in start..=text.len() {
                let whole = of_value(7, &text);
                let rest = whole.wrapping_sub(of_value_range(7, &text, start, end));
                text[start..end].iter_mut().for_each(|byte| *byte = byte.wrapping_add(1));
                let now = rest.wrapping_add(of_value_range(7, &text, start, end));
                assert_eq!(now, of_value(7, &text), "{start} to {end}");
            }
        }
    }

    #[test]
    fn version_and_expiry_matter() {
        let all = [(1, 0), (2, 0), (1, 1), (1, 2), (2, 1)];
        let hashes = all.map(|(version, expiry)| of_key_meta(9, version, expiry));
        assert_eq!(std::collections::BTreeSet::from(hashes).len(), all.len());
    }

    /// Hashes zeros of each length up to 19, and 19 bytes with each single bit set. Asserts that all hashes differ.
    fn distinct_hashes(hash: fn(&[u8]) -> u64) -> std::collections::BTreeSet<u64> {
        let bytes = [0; 19];
        let mut seen = std::collections::BTreeSet::new();
        for length in 0..=19 {
            assert!(seen.insert(hash(&bytes[..length])), "length {length}");
        }
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(seen.insert(hash(&flipped)), "bit {bit}");
        }
        seen
    }

    #[test]
    fn every_bit_of_a_value_its_key_and_its_length_matter() {
        let mut seen = distinct_hashes(|bytes| of_value(5, bytes));
        assert!(seen.insert(of_value(6, &[0; 19])), "another key");
        let (ab, ba) = (b"word onetwo word", b"two wordword one");
        assert_ne!(of_value(5, ab), of_value(5, ba), "words have their places");
    }

    #[test]
    fn every_bit_and_the_length_matter() {
        distinct_hashes(|bytes| of_bytes(0, bytes));
    }
}
