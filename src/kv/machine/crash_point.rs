//! Lets a test crash real nodes inside a command, to try the recovery by `--skip-commands`. Release builds lack this.

use std::sync::LazyLock;

use sunstar_base::call::arguments_of;

/// Panics if an argument of the encoded `call` equals the environment variable `SUNSTAR_CRASH_ON`.
pub(super) fn crash_if_asked(call: &[u8]) {
    static WORD: LazyLock<Option<String>> =
        LazyLock::new(|| std::env::var("SUNSTAR_CRASH_ON").ok());
    if let Some(word) = &*WORD {
        let arguments = arguments_of(call).unwrap_or_default();
        assert!(!arguments.contains(&word.as_bytes()), "SUNSTAR_CRASH_ON={word}");
    }
}
