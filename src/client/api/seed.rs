//! Random seeds for clients that were given none.
//!
//! Clients with one seed contact the same node first and retry at the same moments. The drivers draw
//! the seed, not `Options::default()`, so that the core and the simulator stay deterministic.

use std::hash::BuildHasher;

use super::options::Options;

/// Replaces [`Options::SEED_UNSET`] with a random seed; keeps any other.
pub(crate) fn ensure_seed(options: Options) -> Options {
    if options.seed != Options::SEED_UNSET {
        return options;
    }
    Options { seed: random_u64(), ..options }
}

/// Returns an unpredictable number from the system's random source.
#[expect(clippy::disallowed_types, reason = "std's only source of the system's randomness")]
pub(crate) fn random_u64() -> u64 {
    std::hash::RandomState::new().hash_one(0_u8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_made_from_one_default_get_different_seeds() {
        let options = Options::default();
        assert_ne!(ensure_seed(options).seed, ensure_seed(options).seed);
    }

    #[test]
    fn an_explicit_seed_is_kept() {
        for seed in [0, 1, u64::MAX] {
            assert_eq!(ensure_seed(Options { seed, ..Options::default() }).seed, seed);
        }
    }
}
