//! The `sunstar` binary.

// Only this variable sets the allocator's pages as `--memory` counts them: mimalloc has no feature or option for it.
const _: &str = env!(
    "MIMALLOC_DEFINES",
    "this build has not read Sunstar's `.cargo/config.toml`, so a node would use more memory than it counts: \
     clone the repository, and run `cargo install --locked --path .` in it"
);

#[global_allocator]
static ALLOCATOR: sunstar::io::Allocator = sunstar::io::Allocator;

sunstar::io::define_memcpy!();

fn main() -> std::process::ExitCode {
    sunstar::server::main()
}
