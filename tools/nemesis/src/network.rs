//! A network namespace for each node, and a hub that connects them. The host's network is not touched.
//!
//! ```text
//!   namespace …-n1          namespace …-hub                    namespace …-n2
//!   eth0 10.77.0.1 ════ n1 ─┐                          ┌─ n2 ════ eth0 10.77.0.2
//!                           └─ bridge `hub` 10.77.0.254 ─┘
//!                              clients, `sunstar ctl`
//! ```
//!
//! Each node drops partitioned traffic with nftables (`cut`). A faulty link (`wire`) can be inserted too.

use std::collections::BTreeMap;

use sunstar_disks::network::Network;
use sunstar_disks::programs;

use crate::cut::{Cut, Host};
use crate::trouble::Result;

/// The networks; gone when dropped. Processes in them must have ended.
#[derive(Debug)]
pub(crate) struct Networks {
    /// The nodes' namespaces, dropped first. A veth pair is deleted with the namespace of either end.
    nodes: BTreeMap<usize, Network>,
    prefix: String,
    _hub: Network,
}

impl Networks {
    /// Makes the hub, and moves the calling thread into it.
    ///
    /// # Errors
    /// If a system operation fails.
    pub(crate) fn lay(prefix: &str) -> Result<Self> {
        let hub = Network::create(&format!("{prefix}-hub"))?;
        hub.enter()?;
        bridge::make("hub")?;
        let address = format!("{}/24", Host::Hub.address());
        programs::run("ip", &["addr", "add", &address, "dev", "hub"])?;
        Ok(Self { nodes: BTreeMap::new(), prefix: prefix.to_owned(), _hub: hub })
    }

    /// Creates a node's namespace, and connects it to the hub.
    ///
    /// # Errors
    /// If a system operation fails.
    pub(crate) fn add(&mut self, position: usize) -> Result<()> {
        let (end, prefix) = (format!("n{}", position + 1), &self.prefix);
        let node = Network::create(&format!("{prefix}-{end}"))?;
        let name = node.name();
        let pair = ["link", "add", "eth0", "netns", name, "type", "veth", "peer", "name", &end];
        programs::run("ip", &pair)?;
        bridge::join(&end, "hub")?;
        let address = format!("{}/24", Host::Node(position).address());
        programs::run("ip", &["-n", name, "addr", "add", &address, "dev", "eth0"])?;
        programs::run("ip", &["-n", name, "link", "set", "eth0", "up"])?;
        self.nodes.insert(position, node);
        Ok(())
    }

    /// Takes the network of a node down; its process must have ended.
    pub(crate) fn remove(&mut self, position: usize) {
        self.nodes.remove(&position);
    }

    /// Replaces the current network partition with `cut`.
    ///
    /// # Errors
    /// If nftables refuses.
    pub(crate) fn apply(&self, cut: &Cut) -> Result<()> {
        for (position, node) in &self.nodes {
            let rules = cut.rules(*position);
            programs::run("ip", &["netns", "exec", node.name(), "nft", &rules])?;
        }
        Ok(())
    }

    /// The network of a node.
    pub(crate) fn of(&self, position: usize) -> &Network {
        &self.nodes[&position]
    }
}

/// Bridges in the hub.
pub(crate) mod bridge {
    use sunstar_disks::programs;

    use crate::trouble::Result;

    /// Creates a bridge called `name`.
    pub(crate) fn make(name: &str) -> Result<()> {
        programs::run("ip", &["link", "add", name, "type", "bridge"])?;
        programs::run("ip", &["link", "set", name, "up"])?;
        Ok(())
    }

    /// Attaches an interface to `bridge`, detaching it from any other.
    pub(crate) fn join(port: &str, bridge: &str) -> Result<()> {
        programs::run("ip", &["link", "set", port, "master", bridge, "up"])?;
        Ok(())
    }

    /// Moves node `number` to a new bridge with the port `here`, and attaches `there` to the hub instead.
    pub(crate) fn insert(number: usize, here: &str, there: &str) -> Result<()> {
        let own = format!("w{number}");
        make(&own)?;
        join(here, &own)?;
        join(there, "hub")?;
        join(&format!("n{number}"), &own)
    }

    /// Reattaches node `number` to the hub, and deletes its bridge.
    pub(crate) fn remove(number: usize) -> Result<()> {
        join(&format!("n{number}"), "hub")?;
        programs::run("ip", &["link", "delete", &format!("w{number}")])?;
        Ok(())
    }
}
