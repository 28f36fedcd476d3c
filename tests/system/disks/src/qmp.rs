//! A client for the storage daemon's control socket (QMP): one JSON object per line, answered in order.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use sunstar_testbed::Process;
use sunstar_testbed::wait::{TIMEOUT, poll};

use super::{DiskError, Result};

/// How long the daemon may take to answer.
const PATIENCE: Duration = Duration::from_mins(1);

/// A connection to a daemon.
#[derive(Debug)]
pub(super) struct Qmp {
    stream: BufReader<UnixStream>,
}

impl Qmp {
    /// Connects to a daemon that was started just now.
    ///
    /// # Errors
    /// If it ends or does not listen in time.
    pub(super) fn connect(socket: &Path, daemon: &mut Process, log: &Path) -> Result<Self> {
        let stream = await_socket(socket, daemon, log)?;
        failed(stream.set_read_timeout(Some(PATIENCE)))?;
        let mut qmp = Self { stream: BufReader::new(stream) };
        qmp.read()?;
        qmp.execute("qmp_capabilities", &json!({}))?;
        Ok(qmp)
    }

    /// Executes a command, and waits for its result.
    ///
    /// # Errors
    /// If the daemon refuses or is gone.
    pub(super) fn execute(&mut self, command: &str, arguments: &Value) -> Result<()> {
        let line = json!({ "execute": command, "arguments": arguments }).to_string();
        failed(writeln!(self.stream.get_mut(), "{line}"))?;
        loop {
            let answer = self.read()?;
            if let Some(error) = answer.get("error") {
                return Err(DiskError::Daemon(format!("{line}: {error}")));
            }
            // Events may arrive before the result.
            if answer.get("return").is_some() {
                return Ok(());
            }
        }
    }

    fn read(&mut self) -> Result<Value> {
        let mut line = String::new();
        failed(self.stream.read_line(&mut line))?;
        serde_json::from_str(&line)
            .map_err(|error| DiskError::Daemon(format!("{error} in {line:?}")))
    }
}

fn await_socket(socket: &Path, daemon: &mut Process, log: &Path) -> Result<UnixStream> {
    let said = || std::fs::read_to_string(log).unwrap_or_default();
    let outcome = poll(TIMEOUT, || match UnixStream::connect(socket) {
        Ok(stream) => Some(Ok(stream)),
        Err(_) => daemon.exit_status().map(|status| Err(format!("ended ({status})"))),
    });
    let outcome = outcome.unwrap_or_else(|| Err("does not listen".to_owned()));
    outcome.map_err(|why| DiskError::Daemon(format!("{why}: {}", said())))
}

fn failed<T>(result: std::io::Result<T>) -> Result<T> {
    result.map_err(|error| DiskError::Daemon(error.to_string()))
}
