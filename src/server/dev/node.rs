//! One node of the development cluster: a child process, its files and its addresses.

use std::fs::{self, OpenOptions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempPath;

use super::signals::SignalListener;
use crate::base::NodeId;
use crate::server::config::settings::SETTINGS;
use crate::server::node::start::EXIT_WITH_PARENT_FLAG;

pub(crate) struct Node {
    pub(crate) setup: NodeSetup,
    /// The file that receives the node's standard output and standard error.
    pub(crate) log_path: PathBuf,
    /// The child process, or `None` once its exit has been observed.
    child: Option<Child>,
    /// The file with the process ID. It is removed when the node exits, because another process may then get that ID.
    pid_file: Option<TempPath>,
}

/// A node's files and addresses.
pub(crate) struct NodeSetup {
    pub(crate) id: NodeId,
    pub(crate) client_address: String,
    pub(crate) admin_address: String,
    /// The address for Redis clients that expect a single server. A reused folder's configuration may have none.
    pub(crate) resp_plain_addr: Option<SocketAddr>,
    /// The address for Redis clients in cluster mode, if configured.
    pub(crate) resp_cluster_addr: Option<SocketAddr>,
    pub(crate) config_path: PathBuf,
    /// The flags that this run adds to the configuration file, which later runs may reuse.
    pub(crate) flags: Vec<String>,
}

impl Node {
    /// Starts the node.
    ///
    /// # Errors
    /// If the current executable cannot be spawned, or the log cannot be written.
    pub(crate) fn start(setup: NodeSetup) -> io::Result<Self> {
        let log_path = setup.config_path.with_extension("log");
        let log = OpenOptions::new().create(true).append(true).open(&log_path)?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["start", "--initial-cluster-state=new", "--config"])
            .arg(&setup.config_path)
            .arg(format!("--{EXIT_WITH_PARENT_FLAG}={}", std::process::id()))
            .args(&setup.flags)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            // Use a separate process group, so that Ctrl-C does not signal a node twice, which would cut its shutdown
            // short.
            .process_group(0);
        // Environment variables override the file, so remove them, or one value would apply to all three nodes.
        for setting in SETTINGS.iter().filter(|setting| setting.section() != "logging") {
            command.env_remove(setting.env_variable());
        }
        Ok(Self { setup, log_path, child: Some(command.spawn()?), pid_file: None })
    }

    /// Writes the process ID to a file beside the log, for scripts that kill the node.
    pub(crate) fn write_pid_file(&mut self) -> io::Result<()> {
        let Some(pid) = self.pid() else { return Ok(()) };
        let path = TempPath::try_from_path(self.log_path.with_extension("pid"))?;
        fs::write(self.pid_file.insert(path), format!("{pid}\n"))
    }

    /// Returns the process ID while the node is running.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns the node's exit status, only on the first call after it has exited.
    pub(crate) fn take_exit_status(&mut self) -> Option<ExitStatus> {
        let end = self.child.as_mut()?.try_wait().ok().flatten()?;
        (self.child, self.pid_file) = (None, None);
        Some(end)
    }

    pub(crate) fn send_sigterm(&self) {
        let pid = self.pid().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
        if let Some(pid) = pid {
            // Ignore errors, because the process may already have exited.
            let _ = kill_process(pid, Signal::TERM);
        }
    }

    /// Returns the last `count` lines of the node's log, indented.
    pub(crate) fn log_tail(&self, count: usize) -> String {
        let text = fs::read(&self.log_path).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        format!("    {}", lines[lines.len().saturating_sub(count)..].join("\n    "))
    }
}

/// Sends SIGTERM to all nodes, and kills any that are still running after ten seconds or another signal.
pub(crate) fn stop_nodes(nodes: &mut [Node], interrupt: &mut SignalListener) {
    for node in nodes.iter() {
        node.send_sigterm();
    }
    for _ in 0..STOP_POLLS_MAX {
        let mut running = nodes.iter_mut().filter(|node| node.child.is_some());
        if running.all(|node| node.take_exit_status().is_some()) {
            return;
        }
        if interrupt.wait_for_new_signal(STOP_POLL_INTERVAL) {
            break;
        }
    }
    for child in nodes.iter_mut().filter_map(|node| node.child.as_mut()) {
        // `kill` and `wait` fail only if the process has already exited.
        let _ = child.kill();
        let _ = child.wait();
    }
}

const STOP_POLL_INTERVAL: Duration = Duration::from_millis(20);

const STOP_POLLS_MAX: u32 = 500;
