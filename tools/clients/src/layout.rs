//! Three nodes, in one of the two ways in which clients of Redis can meet them.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use crate::programs::{Trouble, run};
use crate::proxy::Losses;
use crate::support::status::NodeStatus;
use crate::support::{Cluster, Proxy, Shape, free_port, wait_for, wait_until};

/// What clients take the nodes for.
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
    doors: Vec<SocketAddr>,
    /// Empty: clients are connected to the nodes themselves.
    _proxies: Vec<Proxy>,
}

/// Term and leader of each group, as one node knows them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Leaders(Vec<(u64, Option<u64>)>);

impl Leaders {
    pub(crate) fn known_at(admin: SocketAddr) -> Self {
        let status = wait_for("a node that lives answers", || NodeStatus::at(admin, false));
        Self(status.groups().iter().map(|group| (group.term, group.leader)).collect())
    }

    /// Whether no election has begun, ended or gone on since.
    pub(crate) fn are_still(&self, later: &Self) -> bool {
        self == later && self.0.iter().all(|(_, leader)| leader.is_some())
    }
}

const NODES: usize = 3;

impl Nodes {
    /// # Errors
    /// If `redis-cli` cannot be run.
    ///
    /// # Panics
    /// If they do not come to serve.
    pub(crate) fn start(layout: Layout) -> Result<Self, Trouble> {
        let addresses: Vec<_> = (0..NODES).map(|_| free_port()).collect();
        Self::start_at(layout, &addresses, addresses.clone(), Vec::new())
    }

    /// The same, behind proxies that lose answers.
    ///
    /// # Errors
    /// If `redis-cli` cannot be run.
    ///
    /// # Panics
    /// If they do not come to serve.
    pub(crate) fn start_behind(layout: Layout, losses: &Arc<Losses>) -> Result<Self, Trouble> {
        let addresses: Vec<_> = (0..NODES).map(|_| free_port()).collect();
        let proxies: Vec<_> = addresses.iter().map(|node| losses.proxy(*node)).collect();
        let doors = proxies.iter().map(Proxy::address).collect();
        Self::start_at(layout, &addresses, doors, proxies)
    }

    fn start_at(
        layout: Layout,
        addresses: &[SocketAddr],
        doors: Vec<SocketAddr>,
        proxies: Vec<Proxy>,
    ) -> Result<Self, Trouble> {
        let mut cluster = Cluster::prepare(Shape { nodes: NODES, smp: 1 });
        let config = cluster.directory().join("nodes.toml");
        std::fs::write(&config, "").expect("a writable directory");
        for (position, (address, door)) in addresses.iter().zip(&doors).enumerate() {
            let node = cluster.node(position);
            node.pass(&[
                &format!("--resp-addr={address}"),
                &format!("--config={}", config.display()),
            ]);
            node.pass(&[&format!("--advertise-resp-addr={door}")]);
            if layout == Layout::Forwarding {
                node.pass(&["--resp-forward"]);
            }
        }
        cluster.start_all();
        let mut nodes = Self { cluster, config, doors, _proxies: proxies };
        nodes.await_settled_leaders();
        nodes.await_each_other(layout)?;
        Ok(nodes)
    }

    /// Waits until every node can name all others to clients.
    fn await_each_other(&self, layout: Layout) -> Result<(), Trouble> {
        if layout == Layout::Forwarding {
            return Ok(());
        }
        let names_all = |door: &SocketAddr| {
            let port = door.port().to_string();
            let named = run(Command::new("redis-cli").args(["-p", &port, "cluster", "nodes"]))?;
            Ok::<_, Trouble>(self.doors.iter().all(|door| named.contains(&format!(" {door}@"))))
        };
        let mut outcome = Ok(());
        wait_until("every node knows where clients reach the others", || {
            let all = self.doors.iter().map(names_all).collect::<Result<Vec<_>, _>>();
            match all {
                Ok(all) => all.into_iter().all(|one| one),
                Err(trouble) => {
                    outcome = Err(trouble);
                    true
                }
            }
        });
        outcome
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
    pub(crate) fn door(&self) -> SocketAddr {
        self.doors[0]
    }

    /// The administration port of that node.
    pub(crate) fn witness(&self) -> SocketAddr {
        self.cluster.all()[0].plan().admin
    }

    /// A node that leads and is not the one that clients connect to first, by position.
    pub(crate) fn victim(&self) -> usize {
        let led = |position: &usize| {
            self.cluster.all()[*position].status(false).map_or(0, |status| status.led().len())
        };
        (1..NODES).max_by_key(led).expect("some node")
    }
}
