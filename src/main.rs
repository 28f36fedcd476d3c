//! The `sunstar` binary.

/// Why not the system's: see `Cargo.toml`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    sunstar::planted::check_choice();
    sunstar::server::main()
}
