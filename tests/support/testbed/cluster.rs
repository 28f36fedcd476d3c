//! A test cluster: a set of nodes whose files share one directory.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::address::free_address;
use crate::config::NodeConfig;
use crate::ctl::Ctl;
use crate::node::Node;
use crate::status::NodeStatus;
use crate::wait::{wait_for, wait_until};

/// The size of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Nodes at the first start.
    pub nodes: usize,
    /// Cores of each node.
    pub smp: usize,
}

/// A cluster. Its nodes are addressed by position, from 0, and killed when it is dropped.
#[derive(Debug)]
pub struct Cluster {
    /// The nodes. They are dropped first, so that their processes exit before their files are removed.
    nodes: Vec<Node>,
    directory: PathBuf,
    temporary: Option<TempDir>,
}

impl Cluster {
    /// Lays out nodes `n1`, `n2`, … in `directory`, which may hold their data already and is not removed. Starts
    /// nothing.
    pub fn new(program: &Path, directory: &Path, shape: Shape) -> Self {
        let configs = (1..=shape.nodes as u64).map(|id| NodeConfig::new(program, id, directory));
        let mut cluster = Self::of(configs, directory);
        cluster.set("smp", shape.smp);
        if shape.nodes > 1 {
            cluster.introduce();
        }
        cluster
    }

    /// Nodes with exactly these settings. Starts nothing.
    pub fn of(configs: impl IntoIterator<Item = NodeConfig>, directory: &Path) -> Self {
        let nodes = configs.into_iter().map(Node::new).collect();
        Self { nodes, directory: directory.to_owned(), temporary: None }
    }

    /// Removes `directory` when the cluster is dropped, after its nodes have ended.
    #[must_use]
    pub fn owning(mut self, directory: TempDir) -> Self {
        self.temporary = Some(directory);
        self
    }

    /// Sets `--initial-nodes` of all nodes to the addresses that they have now.
    pub fn introduce(&mut self) {
        self.introduce_as(|config| (config.peer, config.client));
    }

    /// Sets `--initial-nodes` to the peer and client addresses from `reached_at`, such as proxies or host names.
    pub fn introduce_as<A: Display>(&mut self, mut reached_at: impl FnMut(&NodeConfig) -> (A, A)) {
        let entry = |config: &NodeConfig| {
            let (peer, client) = reached_at(config);
            format!("{}={peer}/{client}", config.name())
        };
        let entries: Vec<_> = self.configs().map(entry).collect();
        self.set("initial-nodes", entries.join(","));
    }

    /// Sets a flag of every node, from its next start on.
    pub fn set(&mut self, flag: &str, value: impl Display) {
        for node in &mut self.nodes {
            node.config_mut().set(flag, &value);
        }
    }

    /// Sets flags of every node, written as `--flag=value` or `--switch`.
    pub fn pass(&mut self, arguments: &[&str]) {
        for node in &mut self.nodes {
            node.config_mut().pass(arguments);
        }
    }

    /// Sets an environment variable of every node, from its next start on.
    pub fn set_env(&mut self, name: &str, value: impl Display) {
        for node in &mut self.nodes {
            node.config_mut().environment.insert(name.to_owned(), value.to_string());
        }
    }

    /// Gives every node a Redis port from its next start on, and returns the addresses.
    pub fn serve_resp(&mut self) -> Vec<SocketAddr> {
        let address = |node: &mut Node| *node.config_mut().resp.get_or_insert_with(free_address);
        self.nodes.iter_mut().map(address).collect()
    }

    /// Starts all nodes, and waits until each group has a leader that all know.
    #[track_caller]
    pub fn start_all(&mut self) {
        self.nodes.iter_mut().for_each(Node::start);
        self.await_leaders();
    }

    /// Starts a stopped node, and waits until all nodes are ready and agree on the leaders.
    #[track_caller]
    pub fn bring_back(&mut self, position: usize) {
        self.nodes[position].start();
        self.await_leaders();
    }

    /// Kills every node that was started.
    pub fn kill_all(&mut self) {
        self.nodes.iter_mut().filter(|node| node.is_started()).for_each(Node::kill);
    }

    /// Returns the settings for a new node that joins through the last one. It gets that node's flags, and
    /// its own addresses and files.
    pub fn config_to_join(&self, id: u64) -> NodeConfig {
        let last = self.nodes.last().expect("some node").config();
        let mut config = NodeConfig {
            resp: last.resp.map(|_| free_address()),
            flags: last.flags.clone(),
            environment: last.environment.clone(),
            ..NodeConfig::new(&last.program, id, &self.directory)
        };
        config.join_through(last.admin).unset("groups").unset("advertise-resp-addr");
        config
    }

    /// Adds a node in the last position, without starting it.
    pub fn add(&mut self, config: NodeConfig) -> &mut Node {
        self.nodes.push(Node::new(config));
        self.nodes.last_mut().expect("just added")
    }

    /// Joins a new node with `smp` cores, and waits until it is ready.
    #[track_caller]
    pub fn join(&mut self, id: u64, smp: usize) {
        let node = self.add(self.config_to_join(id));
        node.config_mut().set("smp", smp);
        node.start();
        node.await_ready();
    }

    /// Removes a node from the list without stopping it. Later nodes move up one position.
    pub fn remove(&mut self, position: usize) -> Node {
        self.nodes.remove(position)
    }

    /// Returns the cluster's directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the node at `position`.
    pub fn node(&mut self, position: usize) -> &mut Node {
        &mut self.nodes[position]
    }

    /// Returns all nodes.
    pub fn all(&self) -> &[Node] {
        &self.nodes
    }

    /// Returns all nodes mutably.
    pub fn nodes(&mut self) -> &mut [Node] {
        &mut self.nodes
    }

    /// The settings of all nodes.
    pub fn configs(&self) -> impl Iterator<Item = &NodeConfig> {
        self.nodes.iter().map(Node::config)
    }

    /// The addresses of all nodes for native clients.
    pub fn targets(&self) -> Vec<String> {
        self.configs().map(|config| config.client.to_string()).collect()
    }

    /// `sunstar ctl` of the first node's program, asking any node that is up.
    pub fn ctl(&self) -> Ctl {
        Ctl::new(&self.nodes[0].config().program, self.configs().map(|config| config.admin))
    }

    /// Waits until all nodes are ready and agree on a leader for each group.
    #[track_caller]
    pub fn await_leaders(&mut self) {
        for node in &mut self.nodes {
            node.await_ready();
        }
        self.await_leader_of_each();
    }

    /// Waits until all nodes agree on a leader for each group, and returns those.
    #[track_caller]
    pub fn await_leader_of_each(&self) -> BTreeMap<u32, u64> {
        wait_for("all nodes agree on all leaders", || self.leaders())
    }

    /// The leader of each group that owns slots, if all nodes answer and all replicas name the same.
    pub fn leaders(&self) -> Option<BTreeMap<u32, u64>> {
        let mut leaders = BTreeMap::new();
        for node in &self.nodes {
            for group in node.status()?.groups() {
                let leader = group.leader?;
                if *leaders.entry(group.group).or_insert(leader) != leader {
                    return None;
                }
            }
        }
        (!leaders.is_empty()).then_some(leaders)
    }

    /// The position of the node that leads most groups; waits until one leads any.
    #[track_caller]
    pub fn busiest_leader(&self) -> usize {
        wait_for("some node leads", || {
            let led = self.nodes.iter().map(|node| node.status().map_or(0, |it| it.led().len()));
            let (count, position) = led.zip(0..).max()?;
            (count > 0).then_some(position)
        })
    }

    /// Waits until all responding nodes consider the node at `position` down.
    #[track_caller]
    pub fn await_loss_of(&self, position: usize) {
        let lost = self.nodes[position].config().id;
        wait_until("the others notice the loss", || {
            let statuses = self.nodes.iter().filter_map(Node::status);
            statuses.flat_map(|status| status.peers).all(|peer| peer.node != lost || !peer.up)
        });
    }

    /// Waits until all replicas of every group have applied the same entries. There must be no load.
    ///
    /// # Panics
    /// If replicas with the same applied index have different states.
    #[track_caller]
    pub fn assert_replicas_agree(&self) {
        let is_level = |replicas: &Vec<(u64, String)>| {
            replicas.len() == self.nodes.len().min(3)
                && replicas.iter().all(|(applied, _)| *applied == replicas[0].0)
        };
        let groups = wait_for("all replicas of each group apply the same index", || {
            self.state_hashes().filter(|groups| groups.values().all(is_level))
        });
        for (group, replicas) in &groups {
            assert!(replicas.iter().all(|it| it == &replicas[0]), "g{group}: {replicas:?}");
        }
    }

    /// The applied index and the state hash of each replica of each group that owns slots, if all nodes answer.
    pub fn state_hashes(&self) -> Option<BTreeMap<u32, Vec<(u64, String)>>> {
        let mut groups: BTreeMap<u32, Vec<_>> = BTreeMap::new();
        for config in self.configs() {
            for group in NodeStatus::with_hashes_at(config.admin)?.groups() {
                let Some(hash) = group.state_hash.clone() else {
                    assert!(group.is_lane(), "a hash was asked for: {group:?}");
                    continue;
                };
                groups.entry(group.group).or_default().push((group.applied_index, hash));
            }
        }
        Some(groups)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_nodes_get_the_same_list_and_a_later_one_joins_instead() {
        let cluster = Cluster::new(Path::new("s"), Path::new("/d"), Shape { nodes: 2, smp: 3 });
        let [one, two] = [0, 1].map(|position| cluster.all()[position].config());
        let list = format!("n1={}/{},n2={}/{}", one.peer, one.client, two.peer, two.client);
        assert!(cluster.configs().all(|config| config.get("initial-nodes") == Some(&list)));
        assert_eq!((two.get("smp"), &*two.data_dir), (Some("3"), Path::new("/d/n2")));

        let later = cluster.config_to_join(7);
        assert_eq!(later.get("join"), Some(&*two.admin.to_string()));
        assert_eq!((later.get("initial-nodes"), &*later.data_dir), (None, Path::new("/d/n7")));
    }
}
