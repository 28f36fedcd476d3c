//! Joins the Rust blocks of each page of the manual into one file, as a reader would, for `page.rs` to compile and run.

fn main() {
    ["raft.md", "raft-operations.md", "raft-sessions.md"].into_iter().for_each(extract);
}

fn extract(name: &str) {
    let path = format!("../../docs/{name}");
    println!("cargo::rerun-if-changed={path}");
    let page = std::fs::read_to_string(path).expect("the manual exists");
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
    std::fs::write(format!("{directory}/{name}.rs"), code).expect("a writable directory");
}
