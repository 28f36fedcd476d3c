//! Starts, calls and kills a node's backup worker process.

use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{self, Command, Stdio};
use std::thread;
use std::time::Duration;

use serde_json::Value;
use sunstar_remote::admin_request::PollTimer;

use super::messages::{
    STALL_TIMEOUT, StoreOperation, WORKER_SUBCOMMAND, WorkerReply, receive_frame, send_frame,
};

/// A path to the running executable that works even if an upgrade has replaced or removed its file.
const SELF_EXE_PATH: &str = "/proc/self/exe";

/// How long the backup worker process may take to exit after it has closed its socket.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of an operation, as the child process reports it.
type OperationResult = Result<Value, String>;

/// A child process, which is killed when this is dropped.
pub(super) struct ChildProcess {
    /// The process handle, which is `None` only during `drop`.
    process: Option<process::Child>,
    /// A socket whose other end is the child's standard input.
    socket: UnixStream,
}

impl ChildProcess {
    pub(super) fn start() -> Result<Self, String> {
        Self::spawn().map_err(|error| {
            format!("cannot start {SELF_EXE_PATH} as the process for backups: {error}")
        })
    }

    /// Runs an operation in the child. The outer error means the child is lost, the inner one that the operation failed.
    pub(super) fn call(
        &mut self,
        operation: StoreOperation,
        location: &str,
        part: &[u8],
    ) -> Result<OperationResult, String> {
        self.send_and_await_result(operation, location, part).map_err(|error| {
            let cause = match error.kind() {
                ErrorKind::WouldBlock => format!("it was silent for {} s", STALL_TIMEOUT.as_secs()),
                ErrorKind::Other => error.to_string(),
                _ => self.exit_status().unwrap_or_else(|| error.to_string()),
            };
            format!("the process for backups has failed at {location}: {cause}")
        })
    }

    /// Spawns the child. Avoids `pre_exec`, which would force a `fork` and stall the node while page tables are copied.
    fn spawn() -> io::Result<Self> {
        let (socket, child_end) = UnixStream::pair()?;
        socket.set_read_timeout(Some(STALL_TIMEOUT))?;
        socket.set_write_timeout(Some(STALL_TIMEOUT))?;
        let mut command = Command::new(SELF_EXE_PATH);
        command.arg0("sunstar").args([WORKER_SUBCOMMAND, &process::id().to_string()]);
        // Remove the node's settings from the environment, because they may include its password.
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"SUNSTAR_") {
                command.env_remove(name);
            }
        }
        command.stdin(OwnedFd::from(child_end)).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self { process: Some(command.spawn()?), socket })
    }

    fn send_and_await_result(
        &self,
        operation: StoreOperation,
        location: &str,
        part: &[u8],
    ) -> io::Result<OperationResult> {
        send_frame(&self.socket, &serde_json::to_vec(&(operation, location))?)?;
        send_frame(&self.socket, part)?;
        loop {
            match serde_json::from_slice(&receive_frame(&self.socket)?)? {
                WorkerReply::Working => {}
                WorkerReply::Done(result) => return Ok(result),
                WorkerReply::Panicked(cause) => {
                    return Err(io::Error::other(format!(
                        "{cause}; check the location and the store's variables"
                    )));
                }
            }
        }
    }

    fn exit_status(&mut self) -> Option<String> {
        let mut timer = PollTimer::with_timeout(EXIT_TIMEOUT);
        loop {
            let status = self.process.as_mut()?.try_wait().ok()?;
            if status.is_some() || !timer.wait() {
                return status.map(|it| format!("it ended with {it}"));
            }
        }
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        let Some(mut process) = self.process.take() else { return };
        _ = process.kill();
        // A process stuck on a network share may take long to exit, so another thread reaps it.
        _ = thread::Builder::new().name("backup-reaper".to_owned()).spawn(move || process.wait());
    }
}
