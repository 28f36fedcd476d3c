//! A three-node cluster whose server binaries are replaced one by one.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;

use sunstar_testbed::status::{GroupStatus, NodeStatus};
use sunstar_testbed::{Cluster, Ctl, Node, Process, Shape, Testbed, wait_until};

/// Nodes `n1` to `n3` and groups `g1` to `g3`, with a replica of each group on each node.
pub(crate) struct Rollout {
    cluster: Cluster,
    ctl: Ctl,
}

impl Rollout {
    /// Founds a cluster with `old`, and waits until it is at `version`. `new` will administer it.
    pub(crate) fn start(old: &Path, new: &Path, version: u8) -> Self {
        let mut cluster = Testbed::new(old).prepare(Shape { nodes: 3, smp: 1 });
        cluster.pass(&["--groups=3", "--memory=256MiB", "--resp-forward"]);
        cluster.serve_resp();
        cluster.nodes().iter_mut().for_each(Node::start);
        let ctl = Ctl::new(new, cluster.configs().map(|config| config.admin));
        let mut rollout = Self { cluster, ctl };
        rollout.await_leaders();
        rollout.await_version(version);
        rollout
    }

    pub(crate) const fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Stops a node, and brings it back as `program`, which may hold the cluster version back.
    pub(crate) fn replace(&mut self, number: usize, program: &Path, version_max: Option<u8>) {
        self.restart(number, program, version_max);
        self.await_leaders();
        let held = version_max.map_or_default(|it| format!(", held at version {it}"));
        println!("n{number} runs {}{held}", program.display());
    }

    /// Restarts a node as a program that must not understand its files. Returns the last line that it logs.
    pub(crate) fn expect_refusal(&mut self, number: usize, program: &Path) -> String {
        let node = self.restart(number, program, None);
        let status = node.await_exit();
        assert!(!status.success(), "the old program accepts a directory of a later version");
        node.log_since_start().lines().last().expect("a refusal has a reason").to_owned()
    }

    /// Gives slots to a group, whichever programs its leader and their owners' leaders run.
    pub(crate) fn move_slots(&self, slots: &str, group: usize, more: &[&str]) {
        let group = format!("g{group}");
        let mut command = self.ctl.command(&[&["move", slots, "--to", &group], more].concat());
        let mut ctl = Process::spawn(command.stdout(Stdio::null())).expect("the new program runs");
        let status = ctl.await_exit();
        assert!(status.success(), "the move to {group}: {status}");
    }

    /// The cluster versions of all replicas, if all nodes answer.
    pub(crate) fn versions(&self) -> Option<BTreeSet<u8>> {
        let statuses: Option<Vec<_>> = self.cluster.all().iter().map(Node::status).collect();
        Some(statuses?.iter().flat_map(NodeStatus::replicas).map(|it| it.version).collect())
    }

    pub(crate) fn await_version(&self, version: u8) {
        wait_until(&format!("cluster version {version} is in force"), || {
            self.versions() == Some([version].into())
        });
    }

    /// Waits until all nodes have applied the same entries, and demands the same states of them. The shard master
    /// counts too.
    pub(crate) fn await_equal_states(&self) {
        wait_until("all nodes apply the same entries", || {
            let statuses = self.cluster.configs().map(|it| NodeStatus::with_hashes_at(it.admin));
            let Some(statuses) = statuses.collect::<Option<Vec<_>>>() else { return false };
            statuses[0].replicas().all(|first| is_level_and_equal(first, &statuses[1..]))
        });
    }

    fn restart(&mut self, number: usize, program: &Path, version_max: Option<u8>) -> &mut Node {
        let node = self.cluster.node(number - 1);
        let status = node.terminate();
        assert!(status.success(), "n{number} did not stop cleanly: {status}");
        let config = node.config_mut();
        config.program = program.into();
        config.flags.insert("cluster-version-max".to_owned(), version_max.map(|it| it.to_string()));
        node.start();
        node
    }

    fn await_leaders(&mut self) {
        self.cluster.nodes().iter_mut().for_each(Node::await_ready);
        let is_led = |status: NodeStatus| status.replicas().all(|it| it.leader.is_some());
        wait_until("all nodes are ready and know all leaders", || {
            self.cluster.all().iter().all(|it| it.is_ready() && it.status().is_some_and(is_led))
        });
    }
}

/// Whether the other nodes have applied as much of a group as `first`. Panics if their states differ then.
fn is_level_and_equal(first: &GroupStatus, others: &[NodeStatus]) -> bool {
    let GroupStatus { group, applied_index, state_hash, .. } = first;
    assert!(state_hash.is_some(), "g{group} has no state hash");
    others.iter().all(|status| {
        let level = |it: &&GroupStatus| (it.group, it.applied_index) == (*group, *applied_index);
        let Some(other) = status.replicas().find(level) else { return false };
        assert_eq!(&other.state_hash, state_hash, "states of g{group} at entry {applied_index}");
        true
    })
}
