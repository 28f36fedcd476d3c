//! Chooses a planted bug by its name. Each crate declares its own bugs, so a new one rebuilds only that crate and its
//! dependents. Raft's are chosen by its configuration instead (`raft::types::planted`).
//!
//! A test suite that has never failed shows little. With the Cargo feature `planted-bugs` the environment
//! variable `SUNSTAR_MISTAKE` names one bug, and the whole process has it; the tests must find every one:
//!
//! ```text
//! cargo test --test planted -- --nocapture
//! ```
//!
//! Without the feature [`chosen`] is a constant `None`, and the bugs are optimised away.

/// Returns the name of the planted bug selected by `SUNSTAR_MISTAKE`.
///
/// # Panics
/// If the variable is set in a build without debug assertions.
#[cfg(feature = "planted-bugs")]
pub fn chosen() -> Option<&'static str> {
    static CHOSEN: std::sync::LazyLock<Option<String>> = std::sync::LazyLock::new(|| {
        let name = std::env::var("SUNSTAR_MISTAKE").ok()?;
        let may_err = cfg!(debug_assertions);
        assert!(may_err, "SUNSTAR_MISTAKE={name}: only builds with debug assertions make mistakes");
        Some(name)
    });
    CHOSEN.as_deref()
}

/// Returns `None`, because planted bugs are disabled in this build.
#[cfg(not(feature = "planted-bugs"))]
#[inline]
pub const fn chosen() -> Option<&'static str> {
    None
}

/// Declares a crate's planted bugs: the enum `PlantedBug`, `is_planted`, and their names as `PLANTED_BUGS`.
///
/// A bug that spans two crates is declared in both, under one name.
#[doc(hidden)]
#[macro_export]
macro_rules! planted_bugs {
    ($($(#[$doc:meta])+ $name:ident,)+) => {
        #[derive(Clone, Copy)]
        pub(crate) enum PlantedBug {
            $($(#[$doc])+ $name,)+
        }

        /// The names of the bugs that are planted in this crate.
        pub const PLANTED_BUGS: &[&str] = &[$(stringify!($name)),+];

        /// Whether `bug` is enabled in this process.
        #[inline]
        pub(crate) fn is_planted(bug: PlantedBug) -> bool {
            matches!($crate::planted::chosen(), Some(name) if name == PLANTED_BUGS[bug as usize])
        }
    };
}
