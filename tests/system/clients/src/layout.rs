//! Starts three nodes that either forward commands or act as a Redis Cluster.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use sunstar_testbed::resp::Connection;
use sunstar_testbed::status::NodeStatus;
use sunstar_testbed::{Cluster, Proxy, Shape, Testbed, wait_for, wait_until};

use crate::lost_answers::Losses;

/// The way in which the nodes appear to Redis clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Each node serves every slot: for clients that know no clusters.
    Forwarding,
    /// A Redis Cluster.
    Cluster,
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Forwarding => "Nodes that serve every slot (--resp-forward)",
            Self::Cluster => "A cluster",
        })
    }
}

/// Nodes that run, and where clients reach them.
#[derive(Debug)]
pub(crate) struct Nodes {
    pub(crate) cluster: Cluster,
    /// The configuration file of all nodes, empty at first.
    pub(crate) config: PathBuf,
    gateways: Vec<SocketAddr>,
    /// The proxies in front of the nodes; empty if clients connect directly.
    _proxies: Vec<Proxy>,
}

/// Term and leader of each group, as one node knows them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Leaders(Vec<(u64, Option<u64>)>);

impl Leaders {
    pub(crate) fn known_at(admin: SocketAddr) -> Self {
        let status = wait_for("a node that lives answers", || NodeStatus::at(admin));
        Self(status.groups().iter().map(|group| (group.term, group.leader)).collect())
    }

    /// Returns whether all groups had leaders, and no election has happened before `later`.
    pub(crate) fn are_still(&self, later: &Self) -> bool {
        self == later && self.0.iter().all(|(_, leader)| leader.is_some())
    }
}

const NODES: usize = 3;

impl Nodes {
    /// Starts the nodes. With `losses`, clients reach them through proxies that lose replies.
    ///
    /// # Panics
    /// If the servers do not become ready.
    pub(crate) fn start(testbed: &Testbed, layout: Layout, losses: Option<&Arc<Losses>>) -> Self {
        let mut cluster = testbed.prepare(Shape { nodes: NODES, smp: 1 });
        let config = cluster.directory().join("nodes.toml");
        std::fs::write(&config, "").expect("a writable directory");
        cluster.set("config", config.display());
        if layout == Layout::Forwarding {
            cluster.set("resp-forward", true);
            cluster.set("groups", NODES);
        }
        let (mut gateways, mut proxies) = (cluster.serve_resp(), Vec::new());
        for (node, gateway) in cluster.nodes().iter_mut().zip(&mut gateways) {
            if let Some(proxy) = losses.map(|losses| losses.proxy(*gateway)) {
                *gateway = proxy.address();
                proxies.push(proxy);
            }
            node.config_mut().set("advertise-resp-addr", gateway);
        }
        cluster.start_all();
        let mut nodes = Self { cluster, config, gateways, _proxies: proxies };
        nodes.await_settled_leaders();
        if layout == Layout::Cluster {
            nodes.await_each_other();
        }
        nodes
    }

    /// Waits until every node can name all others to clients.
    fn await_each_other(&self) {
        wait_until("every node knows where clients reach the others", || {
            self.gateways.iter().all(|gateway| {
                let named = Connection::connect(*gateway).ask("CLUSTER NODES");
                self.gateways.iter().all(|gateway| named.contains(&format!(" {gateway}@")))
            })
        });
    }

    /// Waits until every node leads a group. Until then a preferred leader may take its group back, and a
    /// client that holds a connection for a transaction is told `MOVED`.
    pub(crate) fn await_settled_leaders(&mut self) {
        self.cluster.await_leaders();
        wait_until("every node leads a group", || {
            let leaders: BTreeSet<_> = self.cluster.await_leader_of_each().into_values().collect();
            leaders.len() == NODES
        });
    }

    /// Where clients connect first.
    pub(crate) fn gateway(&self) -> SocketAddr {
        self.gateways[0]
    }

    /// Returns the admin address of the first node, which is never killed.
    pub(crate) fn witness(&self) -> SocketAddr {
        self.cluster.all()[0].config().admin
    }

    /// A node that leads and is not the one that clients connect to first, by position.
    pub(crate) fn victim(&self) -> usize {
        let led = |position: &usize| {
            self.cluster.all()[*position].status().map_or(0, |status| status.led().len())
        };
        (1..NODES).max_by_key(led).expect("some node")
    }
}
