//! The cluster under test, with the networks, disks and clocks that faults act on.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::clock::NodeClock;
use crate::control::Control;
use crate::cut::Cut;
use crate::disk::Disk;
use crate::kind::Kind;
use crate::network::Networks;
use crate::node::{self, Node, admin_address, client_address, name};
use crate::pace::Pace;
use crate::throttle::Throttles;
use crate::trouble::Result;
use crate::wire::Wire;

/// The parameters of the cluster to build.
#[derive(Clone, Debug)]
pub(crate) struct Shape {
    /// The server's binary.
    pub(crate) server: PathBuf,
    pub(crate) nodes: usize,
    pub(crate) smp: usize,
    /// Kinds of faults that must be possible.
    pub(crate) kinds: Vec<Kind>,
}

/// A cluster; taken down when dropped, in the order of the fields.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) wires: Vec<Wire>,
    /// The current and joining nodes, by position.
    nodes: BTreeMap<usize, Node>,
    /// The disk throttles; `None` if slow-disk faults are disabled.
    throttles: Option<Throttles>,
    networks: Networks,
    /// The directory for disk images and logs.
    room: PathBuf,
    shape: Shape,
    /// Whether clocks may be wrong.
    with_clocks: bool,
    pub(crate) control: Control,
}

impl Cluster {
    /// Creates networks named with `prefix` and disks in `room`, but starts no node. Moves the calling thread
    /// into the hub's network namespace.
    ///
    /// # Errors
    /// If a system operation fails, or a fault cannot be done on this machine.
    pub(crate) fn build(shape: &Shape, prefix: &str, room: &Path) -> Result<Self> {
        let wants = |kinds: &[Kind]| shape.kinds.iter().any(|kind| kinds.contains(kind));
        let throttles = wants(&[Kind::SlowDisk]).then(|| Throttles::make(prefix));
        let mut cluster = Self {
            wires: Vec::new(),
            nodes: BTreeMap::new(),
            throttles: throttles.transpose()?,
            networks: Networks::lay(prefix)?,
            room: room.to_owned(),
            shape: shape.clone(),
            with_clocks: wants(&[Kind::ClockJump, Kind::ClockRate]),
            control: Control { server: shape.server.clone() },
        };
        (0..shape.nodes).try_for_each(|position| cluster.add(position, None))?;
        Ok(cluster)
    }

    /// Sets up a node without starting it. It is a founder, or joins through the node at `through`.
    fn add(&mut self, position: usize, through: Option<usize>) -> Result<()> {
        let called = name(position);
        self.networks.add(position)?;
        if let Some(throttles) = &mut self.throttles {
            throttles.add(position)?;
        }
        let clock = self.with_clocks.then(|| NodeClock::make(&self.room, &called)).transpose()?;
        let disk = Disk::make(&self.room, &called)?;
        let network = self.networks.of(position).path();
        let mut config = node::config(&self.shape, position, &self.room, &network);
        if let Some(through) = through {
            config.join_through(admin_address(through));
        }
        self.nodes.insert(position, Node::new(config, disk, clock));
        Ok(())
    }

    /// Starts a new node that joins through the node at `through`.
    ///
    /// # Errors
    /// If a system operation fails.
    pub(crate) fn add_joining(&mut self, position: usize, through: usize) -> Result<()> {
        self.add(position, Some(through))?;
        self.start_node(position)
    }

    /// Stops a decommissioned node, and releases its disk and network.
    ///
    /// # Errors
    /// If the node does not exit cleanly.
    pub(crate) fn dismiss(&mut self, position: usize, pace: &Pace) -> Result<()> {
        self.node(position).ask_to_stop()?;
        let has_stopped = || self.nodes.get_mut(&position).expect("it is there").has_stopped();
        pace.wait_for("a node ends that was removed", STOPPED_MAX, has_stopped)?;
        self.nodes.remove(&position);
        self.networks.remove(position);
        // As an operator would, give another address to the nodes that are still joining through the removed one.
        let (joiners, members): (Vec<_>, Vec<_>) =
            self.positions().into_iter().partition(|at| self.nodes[at].is_joining());
        for joiner in joiners {
            if self.node(joiner).redirect_join(position, members[0]) {
                self.node(joiner).kill()?;
                self.start_node(joiner)?;
            }
        }
        Ok(())
    }

    /// Starts all nodes and waits until they serve.
    ///
    /// # Errors
    /// If a node does not become ready.
    pub(crate) fn start(&mut self, pace: &Pace) -> Result<()> {
        self.positions().into_iter().try_for_each(|position| self.start_node(position))?;
        self.await_ready(pace)
    }

    /// Waits until all nodes say that they serve.
    ///
    /// # Errors
    /// If a node does not become ready, or has exited unexpectedly.
    pub(crate) fn await_ready(&mut self, pace: &Pace) -> Result<()> {
        let positions = self.positions();
        pace.wait_for("all nodes are ready", READY_MAX, || {
            self.check_alive()?;
            let answers = self.control.status(&positions, false)?;
            Ok(answers.iter().all(|answer| answer.ready).then_some(()))
        })
    }

    /// Starts the process of a node.
    ///
    /// # Errors
    /// If it cannot be started.
    pub(crate) fn start_node(&mut self, position: usize) -> Result<()> {
        let pid = self.node(position).start()?;
        self.throttles.as_ref().map_or(Ok(()), |throttles| throttles.take_in(position, pid))
    }

    /// A node, by position.
    ///
    /// # Panics
    /// If there is no node at `position`.
    pub(crate) fn node(&mut self, position: usize) -> &mut Node {
        self.nodes.get_mut(&position).expect("a node that is there")
    }

    /// Returns the positions of all nodes, ascending.
    pub(crate) fn positions(&self) -> Vec<usize> {
        self.nodes.keys().copied().collect()
    }

    /// Replaces the current network partition with `cut`.
    ///
    /// # Errors
    /// If nftables refuses.
    pub(crate) fn cut(&self, cut: &Cut) -> Result<()> {
        self.networks.apply(cut)
    }

    /// Limits a node's disk to `requests` per second. `None` removes the limit.
    ///
    /// # Errors
    /// If the kernel refuses.
    ///
    /// # Panics
    /// If slow-disk faults are disabled.
    pub(crate) fn throttle(&self, position: usize, requests: Option<u32>) -> Result<()> {
        let throttles = self.throttles.as_ref().expect("made for this kind of fault");
        throttles.limit(position, self.nodes[&position].disk.device(), requests)
    }

    /// Checks that all started nodes still run.
    ///
    /// # Errors
    /// If a node has exited unexpectedly.
    pub(crate) fn check_alive(&mut self) -> Result<()> {
        self.nodes.values_mut().try_for_each(Node::check_alive)
    }

    /// Returns the native client addresses of the nodes that have joined.
    pub(crate) fn targets(&self) -> Vec<String> {
        let joined = self.nodes.iter().filter(|(_, node)| !node.is_joining());
        joined.map(|(position, _)| client_address(*position).to_string()).collect()
    }

    /// Returns the Redis addresses of the nodes that have joined.
    pub(crate) fn gateways(&self) -> Vec<SocketAddr> {
        let joined = self.nodes.iter().filter(|(_, node)| !node.is_joining());
        joined.map(|(position, _)| node::redis_address(*position)).collect()
    }
}

pub(crate) const STOPPED_MAX: Duration = Duration::from_secs(30);

/// The timeout for readiness. It is long because a starting node replays its log.
const READY_MAX: Duration = Duration::from_mins(2);
