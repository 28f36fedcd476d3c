//! Runs libFuzzer on the target that `SUNSTAR_FUZZ_TARGET` names.

#![no_main]

use std::sync::LazyLock;

static BODY: LazyLock<fn(&[u8])> = LazyLock::new(|| {
    sunstar_fuzz::body(&std::env::var("SUNSTAR_FUZZ_TARGET").expect("SUNSTAR_FUZZ_TARGET is set"))
});

libfuzzer_sys::fuzz_target!(|input: &[u8]| BODY(input));
