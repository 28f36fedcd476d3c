//! The `sunstar` binary.

#[global_allocator]
static ALLOCATOR: sunstar::io::Allocator = sunstar::io::Allocator;

fn main() -> std::process::ExitCode {
    sunstar::server::main()
}
