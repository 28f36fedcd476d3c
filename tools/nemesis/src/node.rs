//! One node: its disk, its clock, its network, and the process that runs it, if one does.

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
    /// It was asked to stop in its first milliseconds, when SIGTERM still ends any process.
    was_starting: bool,
    /// It asks to be taken in, and was not ready since: a start that fails is repeated, as whoever
    /// supervises it would do.
    is_joining: bool,
    /// How often it was started again because of that.
    restarts: u32,
    pub(crate) disk: Disk,
    /// None: the machine's own clocks.
    pub(crate) clock: Option<NodeClock>,
}

/// The ports of every node.
const CLIENT_PORT: u16 = 7400;
const PEER_PORT: u16 = 7401;
const ADMIN_PORT: u16 = 7402;
const REDIS_PORT: u16 = 6379;

/// The settings of the node at `position`, as one of the first. Its log lies in `room`; the kernel shows its network
/// at `network`.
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
    config.set("initial-nodes", initial.join(","));
    config
}

/// Where clients find the node at `position`.
pub(crate) fn client_address(position: usize) -> SocketAddr {
    address(position, CLIENT_PORT)
}

/// Where clients of Redis do.
pub(crate) fn redis_address(position: usize) -> SocketAddr {
    address(position, REDIS_PORT)
}

/// Where the node at `position` is administered.
pub(crate) fn admin_address(position: usize) -> SocketAddr {
    address(position, ADMIN_PORT)
}

fn address(position: usize, port: u16) -> SocketAddr {
    (Host::Node(position).address(), port).into()
}

/// How the node at `position` is called.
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

    /// Starts its process; its id.
    ///
    /// # Errors
    /// If it cannot be started.
    ///
    /// # Panics
    /// If one runs already.
    pub(crate) fn start(&mut self) -> Result<u32> {
        self.server.config_mut().environment =
            self.clock.iter().flat_map(NodeClock::environment).collect();
        self.server.try_start().map_err(at("run", &self.server.config().program))?;
        Ok(self.server.process().pid())
    }

    /// Whether it asks to be taken in, and is not ready.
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

    /// It is ready: from now on it must not end by itself.
    pub(crate) fn has_joined(&mut self) {
        self.is_joining = false;
    }

    /// Everything on its disk is gone; its process must not run. One that joined has to do so again, asking
    /// the node at `through`; and so has any that is not told so, where those are gone that it would know.
    ///
    /// # Errors
    /// If the system refuses.
    pub(crate) fn lose_disk(&mut self, through: usize, knows_nobody: bool) -> Result<()> {
        if knows_nobody || self.server.config().get("join").is_some() {
            self.server.config_mut().join_through(admin_address(through));
            self.is_joining = true;
        }
        self.disk.wipe()
    }

    /// SIGKILL, whether it stands still or not.
    ///
    /// # Errors
    /// If it ended by itself before.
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

    /// SIGTERM; it is to hand over and end by itself.
    ///
    /// # Errors
    /// If it ended before.
    pub(crate) fn ask_to_stop(&mut self) -> Result<()> {
        self.check_alive()?;
        self.was_starting = !self.server.process().catches(Signal::TERM);
        self.server.process().signal(Signal::TERM);
        Ok(())
    }

    /// Whether it has ended after it was asked to.
    ///
    /// # Errors
    /// If it did not end well.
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

    /// SIGSTOP: it stands still, and does not know.
    ///
    /// # Errors
    /// If it ended by itself before.
    pub(crate) fn stop(&mut self) -> Result<()> {
        self.check_alive()?;
        self.server.process().signal(Signal::STOP);
        Ok(())
    }

    /// SIGCONT.
    pub(crate) fn go_on(&self) {
        self.server.resume();
    }

    /// Demands that its process, if one was started, has not ended by itself.
    ///
    /// # Errors
    /// If it has.
    pub(crate) fn check_alive(&mut self) -> Result<()> {
        match self.server.exit_status() {
            None => Ok(()),
            // Refused, or nobody took it in.
            Some(status)
                if self.is_joining
                    && matches!(status.code(), Some(1 | 3))
                    && self.restarts < RESTARTS_MAX =>
            {
                self.restarts += 1;
                self.end();
                self.start().map(drop)
            }
            Some(status) => Err(Trouble::Broken(format!(
                "{} ended by itself ({status}): see {}",
                self.server.config().name(),
                self.server.config().log.display()
            ))),
        }
    }
}

/// More often nobody starts a node that is refused.
const RESTARTS_MAX: u32 = 200;

impl Drop for Node {
    fn drop(&mut self) {
        self.end();
    }
}
