//! A node under test, with its disk, clock, network and process.

use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;

use sunstar_testbed::{NodeConfig, Signal};

use crate::clock::{self, NodeClock};
use crate::cluster::Shape;
use crate::cut::Host;
use crate::disk::Disk;
use crate::trouble::{Result, Trouble, at};

/// A node; its process is killed when it is dropped.
#[derive(Debug)]
pub(crate) struct Node {
    server: sunstar_testbed::Node,
    /// Whether SIGTERM was sent before the process had installed its handler.
    was_starting: bool,
    /// Whether the node is joining and has not been ready yet. A failed start is then retried, as a
    /// supervisor would do.
    is_joining: bool,
    /// The number of restarts after failed joins.
    restarts: u32,
    pub(crate) disk: Disk,
    /// The fake clock; `None` if the node uses the host's clocks.
    pub(crate) clock: Option<NodeClock>,
}

/// The ports of every node.
const CLIENT_PORT: u16 = 7400;
const PEER_PORT: u16 = 7401;
const ADMIN_PORT: u16 = 7402;
const REDIS_PORT: u16 = 6379;

/// Returns the settings of a founding node. Its log lies in `room`, and `network` is the path of its network
/// namespace.
pub(crate) fn config(shape: &Shape, position: usize, room: &Path, network: &Path) -> NodeConfig {
    let mut config = NodeConfig {
        client: client_address(position),
        peer: address(position, PEER_PORT),
        admin: admin_address(position),
        resp: Some(redis_address(position)),
        wrapper: vec!["nsenter".to_owned(), format!("--net={}", network.display())],
        // Ctrl-C is for this program alone.
        own_process_group: true,
        ..NodeConfig::new(&shape.server, position as u64 + 1, room)
    };
    let entry = |at| format!("{}={}/{}", name(at), address(at, PEER_PORT), client_address(at));
    let initial: Vec<_> = (0..shape.nodes).map(entry).collect();
    config.set("smp", shape.smp).set("cluster-name", "nemesis").set("resp-forward", true);
    // Transactions are to cross groups from the start. The governor gathers and spreads.
    config.set("auto-placement", false);
    // Only this tool's namespaces reach the nodes.
    config.set("protected-mode", false);
    config.set("initial-nodes", initial.join(","));
    config
}

/// Returns the native client address of the node at `position`.
pub(crate) fn client_address(position: usize) -> SocketAddr {
    address(position, CLIENT_PORT)
}

/// Returns the Redis address of the node at `position`.
pub(crate) fn redis_address(position: usize) -> SocketAddr {
    address(position, REDIS_PORT)
}

/// Returns the admin address of the node at `position`.
pub(crate) fn admin_address(position: usize) -> SocketAddr {
    address(position, ADMIN_PORT)
}

fn address(position: usize, port: u16) -> SocketAddr {
    (Host::Node(position).address(), port).into()
}

/// Returns the name of the node at `position`, such as `n1`.
pub(crate) fn name(position: usize) -> String {
    format!("n{}", position + 1)
}

impl Node {
    /// A node that keeps its data on `disk`, and whose process does not run yet.
    pub(crate) fn new(config: NodeConfig, disk: Disk, clock: Option<NodeClock>) -> Self {
        let is_joining = config.get("join").is_some();
        let server = sunstar_testbed::Node::new(NodeConfig { data_dir: disk.data(), ..config });
        Self { server, was_starting: false, is_joining, restarts: 0, disk, clock }
    }

    /// Starts the node's process, and returns its PID.
    ///
    /// # Errors
    /// If it cannot be started.
    ///
    /// # Panics
    /// If the node already has a process.
    pub(crate) fn start(&mut self) -> Result<u32> {
        self.server.config_mut().environment =
            self.clock.iter().flat_map(NodeClock::environment).collect();
        self.server.try_start().map_err(at("run", &self.server.config().program))?;
        Ok(self.server.process().pid())
    }

    /// Returns whether the node is joining and has not been ready yet.
    pub(crate) const fn is_joining(&self) -> bool {
        self.is_joining
    }

    /// Points `--join` at the node at `new`, if it names the one at `old`. Returns whether it did.
    pub(crate) fn redirect_join(&mut self, old: usize, new: usize) -> bool {
        let names_old = self.server.config().get("join") == Some(&admin_address(old).to_string());
        if names_old {
            self.server.config_mut().join_through(admin_address(new));
        }
        names_old
    }

    /// Marks the node as joined. From now on, an unexpected exit fails the run.
    pub(crate) fn has_joined(&mut self) {
        self.is_joining = false;
    }

    /// Wipes the disk of a stopped node. The node will rejoin through the node at `through` if it originally
    /// joined, or if all of its initial peers are gone (`knows_nobody`).
    ///
    /// # Errors
    /// If a system operation fails.
    pub(crate) fn lose_disk(&mut self, through: usize, knows_nobody: bool) -> Result<()> {
        if knows_nobody || self.server.config().get("join").is_some() {
            self.server.config_mut().join_through(admin_address(through));
            self.is_joining = true;
        }
        self.disk.wipe()
    }

    /// Sends SIGKILL, which also works on a paused process.
    ///
    /// # Errors
    /// If the process has already exited.
    pub(crate) fn kill(&mut self) -> Result<()> {
        self.check_alive()?;
        self.end();
        Ok(())
    }

    fn end(&mut self) {
        if self.server.is_started() {
            let pid = self.server.process().pid();
            self.server.kill();
            clock::forget(pid);
        }
    }

    /// Sends SIGTERM, on which the node hands over its leadership and exits.
    ///
    /// # Errors
    /// If it ended before.
    pub(crate) fn ask_to_stop(&mut self) -> Result<()> {
        self.check_alive()?;
        self.was_starting = !self.server.process().catches(Signal::TERM);
        self.server.process().signal(Signal::TERM);
        Ok(())
    }

    /// Returns `Some` once the node has exited after SIGTERM.
    ///
    /// # Errors
    /// If the node did not exit cleanly.
    pub(crate) fn has_stopped(&mut self) -> Result<Option<()>> {
        if !self.server.is_started() {
            return Ok(Some(()));
        }
        let Some(status) = self.server.exit_status() else { return Ok(None) };
        self.end();
        let was_ended = self.was_starting && status.signal() == Some(Signal::TERM.as_raw());
        if status.success() || was_ended {
            return Ok(Some(()));
        }
        Err(Trouble::Broken(format!("{} was asked to stop: {status}", self.server.config().name())))
    }

    /// Pauses the node with SIGSTOP.
    ///
    /// # Errors
    /// If the process has already exited.
    pub(crate) fn stop(&mut self) -> Result<()> {
        self.check_alive()?;
        self.server.process().signal(Signal::STOP);
        Ok(())
    }

    /// Resumes the node with SIGCONT.
    pub(crate) fn go_on(&self) {
        self.server.resume();
    }

    /// Checks that a started node still runs, and restarts it after a failed join.
    ///
    /// # Errors
    /// If the process has exited unexpectedly.
    pub(crate) fn check_alive(&mut self) -> Result<()> {
        let Some(status) = self.server.exit_status() else { return Ok(()) };
        // These exit codes mean that the cluster rejected the join or did not answer.
        if self.is_joining && matches!(status.code(), Some(1 | 3)) && self.restarts < RESTARTS_MAX {
            self.restarts += 1;
            self.end();
            return self.start().map(drop);
        }
        let (name, log) = (self.server.config().name(), self.server.config().log.display());
        Err(Trouble::Broken(format!("{name} ended by itself ({status}): see {log}")))
    }
}

/// The maximum number of restarts of a node whose join fails.
const RESTARTS_MAX: u32 = 200;

impl Drop for Node {
    fn drop(&mut self) {
        self.end();
    }
}
