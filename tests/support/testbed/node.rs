//! A test node: its settings and its process.

use std::io;
use std::process::ExitStatus;

use crate::config::NodeConfig;
use crate::ctl::Ctl;
use crate::http;
use crate::process::{Process, Signal, log_tail};
use crate::status::NodeStatus;
use crate::wait::{wait_for, wait_until};

/// A node. Dropping it kills its process, and prints the end of its log if the thread panics.
///
/// Functions that need its process panic if it has none.
#[derive(Debug)]
pub struct Node {
    config: NodeConfig,
    /// The process, kept from a start until it is killed or awaited, even if it has exited.
    process: Option<Process>,
    /// How many bytes the log had at the last start.
    log_start: u64,
}

impl Node {
    /// A node that is not started yet.
    pub fn new(config: NodeConfig) -> Self {
        Self { config, process: None, log_start: 0 }
    }

    /// Returns the node's settings.
    pub fn config(&self) -> &NodeConfig {
        &self.config
    }

    /// Returns the node's settings mutably. Changes apply from the next start.
    pub fn config_mut(&mut self) -> &mut NodeConfig {
        &mut self.config
    }

    /// Starts the node's process on its existing data directory, without waiting for readiness.
    ///
    /// # Panics
    /// If it has a process already, or the program cannot be run.
    pub fn start(&mut self) {
        self.try_start().expect("the server's program runs");
    }

    /// Starts the node like `start`, but returns I/O errors.
    ///
    /// # Errors
    /// If the log cannot be opened, or the program cannot be run.
    pub fn try_start(&mut self) -> io::Result<()> {
        assert!(self.process.is_none(), "{} runs already", self.config.name());
        let log = &self.config.log;
        self.log_start = log.metadata().map_or(0, |metadata| metadata.len());
        self.process = Some(Process::spawn_logged(&mut self.config.command("start"), log)?);
        Ok(())
    }

    /// Returns the node's process.
    #[track_caller]
    pub fn process(&self) -> &Process {
        self.process.as_ref().expect("a node that was started")
    }

    /// Returns whether the node has a process, even one that has exited.
    pub fn is_started(&self) -> bool {
        self.process.is_some()
    }

    /// Returns whether the node's process is running.
    pub fn is_running(&mut self) -> bool {
        self.is_started() && self.exit_status().is_none()
    }

    /// Returns the exit status, if the node's process has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.as_mut()?.exit_status()
    }

    /// Sends SIGKILL, which resembles a power failure except that the kernel's caches survive.
    #[track_caller]
    pub fn kill(&mut self) {
        self.process.take().expect("a node that was started").kill();
    }

    /// Kills the process and starts a new one, without waiting for it.
    #[track_caller]
    pub fn restart(&mut self) {
        self.kill();
        self.start();
    }

    /// Kills the process, if there is one, and removes the data directory.
    #[track_caller]
    pub fn wipe(&mut self) {
        self.process = None;
        std::fs::remove_dir_all(&self.config.data_dir).expect("the node has a data directory");
    }

    /// Starts the node, and asserts that it exits with code 1 and logs `cause`.
    #[track_caller]
    pub fn assert_start_fails(&mut self, cause: &str) {
        self.start();
        let (status, log) = (self.await_exit(), self.log_since_start());
        assert!(status.code() == Some(1) && log.contains(cause), "{cause}: {status}\n{log}");
    }

    /// Sends SIGTERM, and waits for the process to exit.
    #[track_caller]
    pub fn terminate(&mut self) -> ExitStatus {
        self.process().signal(Signal::TERM);
        self.await_exit()
    }

    /// Sends SIGSTOP, and waits until the process has stopped.
    pub fn pause(&self) {
        self.process().pause();
    }

    /// Sends SIGCONT.
    pub fn resume(&self) {
        self.process().signal(Signal::CONT);
    }

    /// Sends SIGHUP, which makes the node reload its settings.
    pub fn hang_up(&self) {
        self.process().signal(Signal::HUP);
    }

    /// Waits for the node's process to exit by itself.
    #[track_caller]
    pub fn await_exit(&mut self) -> ExitStatus {
        assert!(self.is_started(), "{} was not started", self.config.name());
        let status = wait_for(&format!("{} ends", self.config.name()), || self.exit_status());
        self.process = None;
        status
    }

    /// Waits until the node is ready.
    ///
    /// # Panics
    /// If it ends instead.
    #[track_caller]
    pub fn await_ready(&mut self) {
        let name = self.config.name();
        wait_until(&format!("{name} is ready"), || {
            assert!(self.is_running(), "{name} has ended: {:?}", self.exit_status());
            self.is_ready()
        });
    }

    /// Returns whether `/readyz` responds with 200.
    pub fn is_ready(&self) -> bool {
        http::get(self.config.admin, "/readyz").is_ok_and(|(code, _)| code == 200)
    }

    /// Returns the node's `/status`, or `None` while it is down or recovering.
    pub fn status(&self) -> Option<NodeStatus> {
        NodeStatus::at(self.config.admin)
    }

    /// The status code and the body that its administration port answers to a GET.
    ///
    /// # Panics
    /// If it does not answer.
    #[track_caller]
    pub fn get(&self, path: &str) -> (u16, String) {
        http::get(self.config.admin, path).expect("the node answers")
    }

    /// Returns the JSON that the admin port serves at `path`, and panics on any other response.
    #[track_caller]
    pub fn json(&self, path: &str) -> serde_json::Value {
        serde_json::from_str(&self.get(path).1).expect("JSON")
    }

    /// `sunstar ctl` of its own program, asking only this node.
    pub fn ctl(&self) -> Ctl {
        Ctl::new(&self.config.program, [self.config.admin])
    }

    /// Returns the node's whole log.
    pub fn log(&self) -> String {
        self.log_from(0)
    }

    /// Returns the node's log since its last start.
    pub fn log_since_start(&self) -> String {
        self.log_from(self.log_start)
    }

    /// Waits until the node has logged `text` since its last start.
    #[track_caller]
    pub fn await_log(&self, text: &str) {
        wait_until(text, || self.log_since_start().contains(text));
    }

    fn log_from(&self, offset: u64) -> String {
        let bytes = std::fs::read(&self.config.log).unwrap_or_default();
        let rest = usize::try_from(offset).ok().and_then(|offset| bytes.get(offset..));
        String::from_utf8_lossy(rest.unwrap_or_default()).into_owned()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.process = None;
        if std::thread::panicking() {
            let tail = log_tail(&self.config.log);
            eprintln!("--- the log of {} ends:\n{tail}", self.config.name());
        }
    }
}
