//! `sunstar-load`: `sunstar bench` as a program of its own, built without the server. It reads no metrics.

use std::process::ExitCode;

use sunstar_load::command_line;

fn main() -> ExitCode {
    let command = command_line::command(PROGRAM).version(env!("CARGO_PKG_VERSION"));
    command_line::run(PROGRAM, &command.get_matches(), None)
}

const PROGRAM: &str = "sunstar-load";
