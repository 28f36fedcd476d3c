//! Chooses between quick and full runs of tests that repeat a check over many seeds.

/// Returns `quick` for a plain `cargo test`, and `whole` if `SUNSTAR_TESTBED_WHOLE` is set, as it is in all tiers of checks.
pub fn extent<T>(quick: T, whole: T) -> T {
    if std::env::var_os("SUNSTAR_TESTBED_WHOLE").is_some() { whole } else { quick }
}
