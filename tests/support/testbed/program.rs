//! `sunstar-testbed`: the testbed for scripts in other languages. `tests/support/python/testbed.py` is its binding for Python.
//!
//! Each line of standard input is a [`Request`] in JSON, and is answered by one line, `{"ok": …}` or
//! `{"error": "…"}`. One run has one directory and at most one cluster. When the input closes, even during a wait,
//! the nodes are killed and the directory is removed.
//!
//! ```text
//! > {"do": "prepare", "program": "target/debug/sunstar", "nodes": 1}
//! < {"ok": [{"number": 1, "host": "127.100.39.16", …}]}
//! > {"do": "start", "node": 1, "flags": {"smp": "2"}}
//! < {"ok": 4711}
//! > {"do": "await_service"}
//! < {"ok": null}
//! ```
//!
//! `sunstar-testbed without-io-uring PROGRAM…` instead becomes that program, with `io_uring` refused as in a container.

mod remote;

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use serde_json::json;
use sunstar_testbed::machine::without_io_uring;

use crate::remote::{Request, Session};

fn main() -> io::Result<ExitCode> {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    if let [verb, program, rest @ ..] = &arguments[..]
        && verb == "without-io-uring"
    {
        return Err(without_io_uring(|| Command::new(program).args(rest).exec()));
    }
    if !arguments.is_empty() {
        eprintln!(
            "sunstar-testbed takes no arguments but `without-io-uring PROGRAM…`: it reads requests, as \
             tests/support/python/testbed.py sends them"
        );
        return Ok(ExitCode::from(2));
    }
    let mut session = Session::new();
    for line in io::stdin().lines() {
        let request = serde_json::from_str::<Request>(&line?).map_err(Into::into);
        let reply = match request.and_then(|request| session.execute(request)) {
            Ok(value) => json!({ "ok": value }),
            Err(error) => json!({ "error": error.to_string() }),
        };
        writeln!(io::stdout(), "{reply}")?;
    }
    Ok(ExitCode::SUCCESS)
}
