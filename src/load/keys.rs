//! Generates key names, and chooses the key for each command.

use clap::ValueEnum;
use sunstar_base::Slot;

use super::options::LoadOptions;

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

/// The keys of a load, and how often each is used.
///
/// A name is `load`, a letter for the type, a code for the key set, and the key's number. The code keeps it from being a name
/// that anybody else has chosen.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    count: u64,
    distribution: Distribution,
    /// With `--slots`, the number of each key. Otherwise empty, and a key's number is its index.
    key_numbers: Vec<u64>,
    /// The start of every name.
    prefix: [u8; 8],
    /// The last digit of the code, above the bits of a key's number.
    number_base: u64,
}

const NUMBER_BITS: u32 = 42;

impl Keys {
    pub(super) fn new(options: &LoadOptions, letter: u8) -> Self {
        let LoadOptions { key_count: count, distribution, slot_ranges: ref slots, .. } = *options;
        let code = fnv(options.key_set.bytes());
        let mut prefix = digits(code);
        prefix[..5].copy_from_slice(&[b'l', b'o', b'a', b'd', letter]);
        let number_base = code >> 58 << NUMBER_BITS;
        let mut keys = Self { count, distribution, key_numbers: Vec::new(), prefix, number_base };
        if !slots.is_empty() {
            let is_wanted = |number: &u64| {
                let slot = Slot::of_key(&keys.name(*number)).number();
                slots.iter().any(|&(first, last)| (first..=last).contains(&slot))
            };
            let count = usize::try_from(count).expect("checked with the options");
            keys.key_numbers = (0..).filter(is_wanted).take(count).collect();
        }
        keys
    }

    pub(super) const fn count(&self) -> u64 {
        self.count
    }

    #[inline]
    pub(super) fn name(&self, index: u64) -> [u8; 16] {
        let listed = usize::try_from(index).ok().and_then(|index| self.key_numbers.get(index));
        let halves = [self.prefix, digits(self.number_base | listed.copied().unwrap_or(index))];
        halves.as_flattened().try_into().expect("twice eight")
    }

    pub(super) fn random_index(&self, random: &mut fastrand::Rng) -> u64 {
        match self.distribution {
            Distribution::Uniform => random.u64(0..self.count),
            Distribution::Zipfian => fnv(zipfian_rank(random.f64()).to_le_bytes()) % self.count,
        }
    }
}

/// Returns the last eight digits of `number` in base 64. None of them means anything in a pattern or a `{tag}`.
#[inline]
fn digits(number: u64) -> [u8; 8] {
    const DIGITS: &[u8; 64] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ._";
    // Put together in a register: bytes that are stored one by one are slow to read as a word.
    let digit =
        |place: u32| u64::from(DIGITS[(number >> (6 * place) & 63) as usize]) << (8 * place);
    (0..8).map(digit).sum::<u64>().to_be_bytes()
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

/// Hashes with FNV-1a, with which YCSB scatters the hot keys.
fn fnv(bytes: impl IntoIterator<Item = u8>) -> u64 {
    const FNV_OFFSET_BASIS: u64 = 0xCBF2_9CE4_8422_2325;
    const FNV_PRIME: u64 = 0x0100_0000_01B3;
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
    bytes.into_iter().fold(FNV_OFFSET_BASIS, step)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    fn keys(key_count: u64, distribution: Distribution) -> Keys {
        Keys::new(&LoadOptions { key_count, distribution, ..LoadOptions::default() }, b'-')
    }

    #[test]
    fn keys_differ_by_number_and_key_set() {
        let keys = keys(100_000_000_000, Distribution::Uniform);
        let options = LoadOptions { key_set: "other".to_owned(), ..LoadOptions::default() };
        let names = [0, 1 << 36, 99_999_999_999].map(|it| keys.name(it));
        let names: BTreeSet<_> =
            names.into_iter().chain([Keys::new(&options, b'-').name(0)]).collect();
        assert!(names.len() == 4 && names.iter().all(|it| it.starts_with(b"load-")));
        assert!(!names.contains(b"load-00000000000"));
    }

    #[test]
    fn keys_stay_in_the_chosen_slots() {
        let slot_ranges = vec![(5, 9), (16_383, 16_383)];
        let options = LoadOptions { key_count: 1_000, slot_ranges, ..LoadOptions::default() };
        let keys = Keys::new(&options, b'-');
        let all: BTreeSet<_> = (0..1_000).map(|number| keys.name(number)).collect();
        assert_eq!(all.len(), 1_000);
        let slots: BTreeSet<_> = all.iter().map(|key| Slot::of_key(key).number()).collect();
        assert_eq!(slots, BTreeSet::from([5, 6, 7, 8, 9, 16_383]));
    }

    #[test]
    fn zipfian_frequencies_match_ycsb() {
        let keys = keys(1_000, Distribution::Zipfian);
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
        let keys = keys(10, Distribution::Uniform);
        let mut random = fastrand::Rng::with_seed(1);
        let mut counts = [0_u32; 10];
        for _ in 0..100_000 {
            counts[usize::try_from(keys.random_index(&mut random)).expect("small")] += 1;
        }
        assert!(counts.iter().all(|count| (9_500..10_500).contains(count)), "{counts:?}");
    }
}
