//! `sunstar-testbed`: the testbed for scripts in other languages. `tools/testbed.py` is its binding for Python.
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

mod remote;

use std::io::{self, Write};
use std::process::ExitCode;

use serde_json::json;

use crate::remote::{Request, Session};

fn main() -> io::Result<ExitCode> {
    if std::env::args_os().len() > 1 {
        eprintln!(
            "sunstar-testbed takes no arguments: it reads requests, as tools/testbed.py sends them"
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
