//! Runs `sunstar ctl` against test nodes.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Output};

use serde_json::Value;

use crate::process;
use crate::wait::wait_until;

/// `sunstar ctl` of one program, and the nodes that it asks.
#[derive(Clone, Debug)]
pub struct Ctl {
    program: PathBuf,
    /// The value of `--admin-addr`.
    addresses: String,
}

impl Ctl {
    /// Asks the nodes with these administration addresses.
    pub fn new(program: impl Into<PathBuf>, admins: impl IntoIterator<Item = SocketAddr>) -> Self {
        let addresses: Vec<_> = admins.into_iter().map(|admin| admin.to_string()).collect();
        Self { program: program.into(), addresses: addresses.join(",") }
    }

    /// The command line `sunstar ctl WORDS --admin-addr …`, which prints text.
    pub fn command(&self, words: &[impl AsRef<str>]) -> Command {
        let mut command = process::command(&self.program);
        command.arg("ctl").args(words.iter().map(AsRef::as_ref));
        command.args(["--admin-addr", &self.addresses]);
        command
    }

    /// Returns the `sunstar ctl` command line with `--output json`.
    pub fn json_command(&self, words: &[impl AsRef<str>]) -> Command {
        let mut command = self.command(words);
        command.args(["--output", "json"]);
        command
    }

    /// Runs `ctl`, and returns its exit code and JSON output. The JSON is null after a usage error (code 2).
    ///
    /// # Panics
    /// If the program cannot be run, or prints something else.
    #[track_caller]
    pub fn json(&self, words: &[&str]) -> (i32, Value) {
        let output: Output = self.json_command(words).output().expect("the program runs");
        let code = output.status.code().expect("it ends by itself");
        match serde_json::from_slice(&output.stdout) {
            _ if code == 2 => (code, Value::Null),
            Ok(json) => (code, json),
            Err(error) => panic!("ctl {words:?}: {error}: {output:?}"),
        }
    }

    /// Runs `ctl`, and returns its JSON output.
    ///
    /// # Panics
    /// If it does not succeed.
    #[track_caller]
    pub fn done(&self, words: &[&str]) -> Value {
        let (code, json) = self.json(words);
        assert_eq!(code, 0, "ctl {words:?}: {json}");
        json
    }

    /// Waits until `ctl health` succeeds, and prints each new answer meanwhile.
    #[track_caller]
    pub fn await_health(&self) {
        let mut last = Value::Null;
        wait_until("the cluster is healthy", || {
            let (code, health) = self.json(&["health"]);
            if code != 0 && health != last {
                eprintln!("{health}");
                last = health;
            }
            code == 0
        });
    }
}
