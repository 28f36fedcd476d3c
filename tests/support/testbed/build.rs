//! Compiles the library that `clock.rs` preloads into nodes.

fn main() {
    println!("cargo::rerun-if-changed=clock.c");
    let directory = std::env::var("OUT_DIR").expect("cargo sets it");
    // `cc` itself makes static libraries only.
    let mut compiler = cc::Build::new().pic(true).get_compiler().to_command();
    compiler.args(["-shared", "clock.c", "-ldl", "-o", &format!("{directory}/clock.so")]);
    assert!(compiler.status().expect("a C compiler").success(), "{compiler:?}");
}
