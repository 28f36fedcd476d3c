//! Generates key names, and chooses the key for each command.

use clap::ValueEnum;
use sunstar_base::Slot;
use sunstar_base::slot_runs::Run;

/// The probability distribution with which keys are chosen. The variants' comments are the help of `--distribution`.
///
/// The Zipfian distribution has the exponent 0.99, and its hot keys are scattered over the key space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Distribution {
    /// All keys are equally likely.
    Uniform,
    /// A few keys get most commands, as in YCSB.
    Zipfian,
}

/// The benchmark's key set and its access distribution.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    count: u64,
    distribution: Distribution,
    /// With `--slots`, the numeric suffix of each key. Otherwise empty, and a key's suffix is its index.
    key_numbers: Vec<u64>,
    prefix: KeyNamePrefix,
}

pub(super) const KEY_SIZE: usize = 16;

/// The fixed start of a key name. The rest of the name is decimal digits.
pub(super) type KeyNamePrefix = &'static [u8; 5];

pub(super) const STRING_KEY_PREFIX: KeyNamePrefix = b"load-";

impl Keys {
    /// Creates a set of `count` keys that hash to `slots`, or to any slot if `slots` is empty.
    pub(super) fn new(
        prefix: KeyNamePrefix,
        count: u64,
        distribution: Distribution,
        slots: &[Run],
    ) -> Self {
        let mut key_numbers = Vec::new();
        if !slots.is_empty() {
            let is_wanted = |suffix: &u64| {
                let slot = Slot::of_key(&format_key(prefix, *suffix)).number();
                slots.iter().any(|&(first, last)| (first..=last).contains(&slot))
            };
            let count = usize::try_from(count).expect("checked with the options");
            key_numbers = (0..).filter(is_wanted).take(count).collect();
        }
        Self { count, distribution, key_numbers, prefix }
    }

    pub(super) const fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn key(&self, number: u64) -> [u8; KEY_SIZE] {
        let listed = usize::try_from(number).ok().and_then(|number| self.key_numbers.get(number));
        format_key(self.prefix, listed.copied().unwrap_or(number))
    }

    pub(super) fn random_index(&self, random: &mut fastrand::Rng) -> u64 {
        match self.distribution {
            Distribution::Uniform => random.u64(0..self.count),
            Distribution::Zipfian => scatter_zipf_rank(zipfian_rank(random.f64())) % self.count,
        }
    }
}

/// Builds a key from `prefix` and the zero-padded `number`.
fn format_key(prefix: KeyNamePrefix, number: u64) -> [u8; KEY_SIZE] {
    let mut bytes = [b'0'; KEY_SIZE];
    bytes[..prefix.len()].copy_from_slice(prefix);
    let mut rest = number;
    for digit in bytes[prefix.len()..].iter_mut().rev() {
        *digit = b'0' + u8::try_from(rest % 10).expect("a digit");
        rest /= 10;
    }
    bytes
}

/// The exponent of the Zipfian distribution, as in YCSB.
const ZIPF_THETA: f64 = 0.99;

/// The size of the Zipfian rank space, which is independent of the number of keys.
const ZIPF_RANKS: f64 = 10_000_000_000.0;

/// The sum of `1 / i^ZIPF_THETA` for `i` up to `ZIPF_RANKS`.
const ZIPF_ZETA: f64 = 26.469_028_201_783_02;

/// Maps `uniform`, from 0 to 1, to a Zipfian rank. Rank 0 is the most frequent.
///
/// Source: Gray et al., "Quickly Generating Billion-Record Synthetic Databases", section 3.2;
/// constants as in YCSB's `ScrambledZipfianGenerator`.
fn zipfian_rank(uniform: f64) -> u64 {
    let scaled = uniform * ZIPF_ZETA;
    if scaled < 1.0 {
        return 0;
    }
    let zeta_two = 1.0 + 0.5_f64.powf(ZIPF_THETA);
    if scaled < zeta_two {
        return 1;
    }
    let eta = (1.0 - (2.0 / ZIPF_RANKS).powf(1.0 - ZIPF_THETA)) / (1.0 - zeta_two / ZIPF_ZETA);
    let rank = ZIPF_RANKS * (eta * uniform - eta + 1.0).powf(1.0 / (1.0 - ZIPF_THETA));
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a rank is not negative and below ZIPF_RANKS"
    )]
    let rank = rank as u64;
    rank
}

/// Hashes a rank with FNV-1a, as YCSB does, to scatter the hot keys.
fn scatter_zipf_rank(rank: u64) -> u64 {
    const FNV_OFFSET_BASIS: u64 = 0xCBF2_9CE4_8422_2325;
    const FNV_PRIME: u64 = 0x0100_0000_01B3;
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
    rank.to_le_bytes().into_iter().fold(FNV_OFFSET_BASIS, step)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    #[test]
    fn keys_have_their_size_and_differ() {
        let keys = Keys::new(STRING_KEY_PREFIX, 100_000_000_000, Distribution::Uniform, &[]);
        assert_eq!(&keys.key(0), b"load-00000000000");
        assert_eq!(&keys.key(98_765_432_109), b"load-98765432109");
    }

    #[test]
    fn keys_are_distinct_and_within_the_chosen_slots() {
        let keys =
            Keys::new(STRING_KEY_PREFIX, 1_000, Distribution::Uniform, &[(5, 9), (16_383, 16_383)]);
        let all: BTreeSet<_> = (0..1_000).map(|number| keys.key(number)).collect();
        assert_eq!(all.len(), 1_000);
        let slots: BTreeSet<_> = all.iter().map(|key| Slot::of_key(key).number()).collect();
        assert_eq!(slots, BTreeSet::from([5, 6, 7, 8, 9, 16_383]));
    }

    #[test]
    fn zipfian_frequencies_match_ycsb() {
        let keys = Keys::new(STRING_KEY_PREFIX, 1_000, Distribution::Zipfian, &[]);
        let mut random = fastrand::Rng::with_seed(1);
        let mut counts = BTreeMap::new();
        let draws = 200_000;
        for _ in 0..draws {
            *counts.entry(keys.random_index(&mut random)).or_insert(0_u32) += 1;
        }
        let mut counts: Vec<u32> = counts.into_values().collect();
        counts.sort_unstable_by(|a, b| b.cmp(a));
        // The hottest key should get 1 / zeta (3.8 %) of all draws, and the second hottest about half as many.
        assert!((7_000..8_300).contains(&counts[0]), "{}", counts[0]);
        assert!((3_400..4_500).contains(&counts[1]), "{}", counts[1]);
        assert!(counts.len() > 900, "every key is drawn at times: {}", counts.len());
    }

    #[test]
    fn uniform_distribution_is_even() {
        let keys = Keys::new(STRING_KEY_PREFIX, 10, Distribution::Uniform, &[]);
        let mut random = fastrand::Rng::with_seed(1);
        let mut counts = [0_u32; 10];
        for _ in 0..100_000 {
            counts[usize::try_from(keys.random_index(&mut random)).expect("small")] += 1;
        }
        assert!(counts.iter().all(|count| (9_500..10_500).contains(count)), "{counts:?}");
    }
}
