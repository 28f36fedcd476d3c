//! Joins the Rust blocks of `docs/raft.md` into one file, as a reader would, for `page.rs` to compile and run.

const PAGE: &str = "../../docs/raft.md";

fn main() {
    println!("cargo::rerun-if-changed={PAGE}");
    let page = std::fs::read_to_string(PAGE).expect("the manual exists");
    // Other lines stay as empty ones, so that the compiler reports the page's line numbers.
    let (mut code, mut is_rust) = (String::new(), false);
    for line in page.lines() {
        if line.starts_with("```") {
            is_rust = line.starts_with("```rust");
        } else if is_rust {
            code.push_str(line);
        }
        code.push('\n');
    }
    let directory = std::env::var("OUT_DIR").expect("cargo sets it");
    std::fs::write(format!("{directory}/raft.md.rs"), code).expect("a writable directory");
}
