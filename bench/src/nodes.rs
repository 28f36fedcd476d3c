//! Three Sunstar nodes on loopback, as the README starts them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::Value;
use sunstar::base::SLOT_COUNT;
use sunstar_disks::programs::faketime_library;
use sunstar_test_authority::Authority;
use sunstar_testbed::{Cluster, Node, Proxy, Signal, http};

use crate::child::{Interrupt, consult, ended, own_program};
use crate::error::BenchError;

/// A running cluster. Its nodes are killed when it is dropped.
#[derive(Debug)]
pub(crate) struct Nodes {
    cluster: Cluster,
    /// By which the nodes reach each other, if they are apart.
    _relays: Vec<Proxy>,
    interrupt: Interrupt,
}

impl Nodes {
    /// Starts three nodes under `directory` and waits until every group has a leader.
    ///
    /// # Errors
    /// If a node ends, or a group has no leader in time.
    pub(crate) fn start(
        program: &Path,
        directory: &Path,
        interrupt: &Interrupt,
    ) -> Result<Self, BenchError> {
        Self::start_shaped(program, directory, Shape::default(), interrupt)
    }

    /// The same, of this shape.
    ///
    /// # Errors
    /// If a node ends, or a group has no leader in time.
    pub(crate) fn start_shaped(
        program: &Path,
        directory: &Path,
        shape: Shape,
        interrupt: &Interrupt,
    ) -> Result<Self, BenchError> {
        let mut cluster = prepare(program, directory, shape)?;
        let mut relays = Vec::new();
        cluster.introduce_as(|config| {
            let relay =
                (!shape.distance.is_zero()).then(|| Proxy::delaying(config.peer, shape.distance));
            let peer = relay.as_ref().map_or(config.peer, Proxy::address);
            relays.extend(relay);
            (peer, config.client)
        });
        let mut nodes = Self { cluster, _relays: relays, interrupt: interrupt.clone() };
        nodes.restart(interrupt)?;
        if shape.forward && shape.groups.is_none() && shape.nodes * shape.cores > 1 {
            // Such a cluster gathers its slots before it reports ready.
            interrupt.wait_until("every node is ready", PATIENCE, || {
                Ok(nodes.cluster.all().iter().all(Node::is_ready))
            })?;
            nodes.await_placement()?;
        }
        Ok(nodes)
    }

    /// Kills the nodes.
    pub(crate) fn kill(&mut self) {
        self.cluster.kill_all();
    }

    /// Kills the nodes, if they run, and starts them on what they left.
    ///
    /// # Errors
    /// If a node ends, or a group has no leader in time.
    pub(crate) fn restart(&mut self, interrupt: &Interrupt) -> Result<(), BenchError> {
        self.kill();
        self.cluster.nodes().iter_mut().try_for_each(start)?;
        interrupt.wait_until("every group has a leader", PATIENCE, || {
            self.check_alive()?;
            Ok(self.has_leaders())
        })
    }

    /// Another node joins, told of the first one, and is ready.
    ///
    /// # Errors
    /// If it ends, or is not ready in time.
    pub(crate) fn join(&mut self, interrupt: &Interrupt) -> Result<(), BenchError> {
        let mut config = self.cluster.config_to_join(self.cluster.all().len() as u64 + 1);
        let admin = config.join_through(self.cluster.all()[0].config().admin).admin;
        start(self.cluster.add(config))?;
        interrupt.wait_until("the joining node is ready", PATIENCE, || {
            self.check_alive()?;
            Ok(status(admin).is_ok_and(|status| !status.cores.is_empty()))
        })
    }

    /// The first node is told to stop, and has stopped.
    ///
    /// # Errors
    /// If it does not in time.
    pub(crate) fn stop_first(&mut self, interrupt: &Interrupt) -> Result<(), BenchError> {
        let mut first = self.cluster.remove(0);
        first.process().signal(Signal::TERM);
        interrupt.wait_until("the first node stops", PATIENCE, || Ok(!first.is_running()))
    }

    /// Stops the nodes' processes, so that they use neither CPU nor disk while something else is measured.
    ///
    /// # Errors
    /// If a node has ended.
    pub(crate) fn suspend(&mut self) -> Result<(), BenchError> {
        self.check_alive()?;
        self.cluster.all().iter().for_each(Node::pause);
        Ok(())
    }

    /// Continues the nodes, and waits until leadership is spread evenly: the pause may cause an election.
    ///
    /// # Errors
    /// If a node has ended, or that does not happen in time.
    pub(crate) fn resume(&mut self) -> Result<(), BenchError> {
        self.cluster.all().iter().for_each(Node::resume);
        self.interrupt.clone().wait_until("leaders are spread evenly", PATIENCE, || {
            self.check_alive()?;
            Ok(self.cores().is_ok_and(|cores| cores.iter().all(CoreCounters::sees_even_leaders)))
        })
    }

    /// Continues the nodes, and waits until every slot has a steady leader, on whichever node.
    ///
    /// # Errors
    /// If a node does not answer, or that does not happen in time.
    pub(crate) fn resume_serving(&self) -> Result<(), BenchError> {
        self.cluster.all().iter().for_each(Node::resume);
        self.await_placement()
    }

    /// The node at this position.
    pub(crate) fn node(&mut self, position: usize) -> &mut Node {
        self.cluster.node(position)
    }

    /// Starts the node at this position, which was killed, and does not wait for it.
    ///
    /// # Errors
    /// If its program cannot be run.
    pub(crate) fn start_one(&mut self, position: usize) -> Result<(), BenchError> {
        start(self.node(position))
    }

    /// Whether the node at this position is ready, has `keys` keys, and has applied as much as the leaders.
    ///
    /// # Errors
    /// If a node has ended.
    pub(crate) fn has_caught_up(&mut self, position: usize, keys: u64) -> Result<bool, BenchError> {
        self.check_alive()?;
        let node = &self.cluster.all()[position];
        if !node.is_ready() {
            return Ok(false);
        }
        let (Ok(leaders), Ok(own)) = (self.serving_groups(), status(node.config().admin)) else {
            return Ok(false);
        };
        let replicas = own.cores.iter().flat_map(|core| &core.groups);
        let current = replicas.filter(|own| {
            leaders
                .iter()
                .any(|it| it.number == own.number && it.applied_index <= own.applied_index)
        });
        Ok(current.map(|it| it.keys).sum::<u64>() == keys)
    }

    /// The leader's replica of each group that serves slots.
    ///
    /// # Errors
    /// If a node does not answer.
    pub(crate) fn serving_groups(&self) -> Result<Vec<Group>, BenchError> {
        let replicas = self.cores()?.into_iter().flat_map(|core| core.groups);
        Ok(replicas.filter(|group| group.role == "leader" && group.slots > 0).collect())
    }

    /// The position of the node that leads the group with the most keys.
    ///
    /// # Errors
    /// If a node does not answer, or there is no leader.
    pub(crate) fn leader(&self) -> Result<usize, BenchError> {
        let largest = self.serving_groups()?.into_iter().max_by_key(|group| group.keys);
        let leader = largest.and_then(|group| group.leader);
        let position = self.cluster.configs().position(|config| Some(config.id) == leader);
        position.ok_or_else(|| BenchError::Failed("the cluster has lost its leader".into()))
    }

    /// Process ids of the nodes.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.cluster.all().iter().map(|node| node.process().pid()).collect()
    }

    /// `sunstar ctl` with such words: what it prints, as JSON.
    ///
    /// # Errors
    /// If it refuses, with what it says; `Interrupted`.
    pub(crate) fn ctl(&self, words: &[&str]) -> Result<Value, BenchError> {
        let mut command = self.cluster.ctl().json_command(words);
        let output = self.interrupt.output("sunstar ctl", &mut command)?;
        let said = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            let complaint = String::from_utf8_lossy(&output.stderr);
            return Err(BenchError::Failed(format!("sunstar ctl {words:?}: {said}{complaint}")));
        }
        serde_json::from_str(&said)
            .map_err(|error| BenchError::Failed(format!("sunstar ctl {words:?}: {error}: {said}")))
    }

    /// The slots of each group, by the shard master's map, in runs with both ends included; and its members.
    ///
    /// # Errors
    /// If no node answers.
    pub(crate) fn placements(&self) -> Result<Vec<Placement>, BenchError> {
        #[derive(Deserialize)]
        struct View {
            groups: Vec<Placement>,
        }
        let view: View = serde_json::from_value(self.ctl(&["shards"])?)
            .map_err(|error| BenchError::Failed(format!("sunstar ctl shards: {error}")))?;
        Ok(view.groups)
    }

    /// Where clients of Redis reach the nodes, if the shape has such gateways.
    pub(crate) fn gateways(&self) -> Vec<SocketAddr> {
        self.cluster.configs().filter_map(|config| config.resp).collect()
    }

    /// The Redis address of the node that follows the one at `position`.
    pub(crate) fn gateway_after(&self, position: usize) -> SocketAddr {
        let gateways = self.gateways();
        gateways[(position + 1) % gateways.len()]
    }

    /// Client addresses of all nodes, as the load takes them.
    pub(crate) fn targets(&self) -> String {
        self.cluster.targets().join(",")
    }

    /// What each core of each node says of itself.
    ///
    /// # Errors
    /// If a node does not answer.
    pub(crate) fn cores(&self) -> Result<Vec<CoreCounters>, BenchError> {
        let mut cores = Vec::new();
        for config in self.cluster.configs() {
            cores.extend(status(config.admin)?.cores);
        }
        Ok(cores)
    }

    /// Waits until slots and leaders stay where they are.
    fn await_placement(&self) -> Result<(), BenchError> {
        let (mut last, mut since) = (Vec::new(), Instant::now());
        self.interrupt.wait_until("slots and leaders stay in place", PATIENCE, || {
            let mut groups = self.serving_groups()?;
            for group in &mut groups {
                // A log that grows is no change of placement.
                group.applied_index = 0;
            }
            let served: usize = groups.iter().map(|group| group.slots).sum();
            if groups != last || served != usize::from(SLOT_COUNT) {
                (last, since) = (groups, Instant::now());
            }
            Ok(since.elapsed() >= AT_REST)
        })
    }

    fn check_alive(&mut self) -> Result<(), BenchError> {
        self.cluster.nodes().iter_mut().try_for_each(|node| {
            let Some(status) = node.exit_status() else { return Ok(()) };
            Err(ended(
                &format!("sunstar node {}", node.config().name()),
                status,
                &node.config().log,
            ))
        })
    }

    fn has_leaders(&self) -> bool {
        self.cores().is_ok_and(|cores| {
            let mut groups = cores.iter().flat_map(|core| &core.groups).peekable();
            groups.peek().is_some() && groups.all(|group| group.leader.is_some())
        })
    }
}

/// What a cluster is like.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a switch of the server")]
pub(crate) struct Shape {
    pub(crate) nodes: usize,
    /// Of each node.
    pub(crate) cores: usize,
    /// Groups at the first start; `None` for the server's default.
    pub(crate) groups: Option<NonZeroUsize>,
    /// Bytes of state that each node may hold; `None` for the server's default.
    pub(crate) memory: Option<u64>,
    /// Whether they serve clients of Redis.
    pub(crate) redis: bool,
    /// Whether each of them then serves every slot, and commits across groups.
    pub(crate) forward: bool,
    /// Whether pipelines keep their order only within a slot.
    pub(crate) unordered: bool,
    /// Whether leaders serve reads under a lease.
    pub(crate) leases: bool,
    /// Whether each core has a CPU of its own, and polls.
    pub(crate) polls: bool,
    /// Whether they use TLS, with the files of `make_certificates`.
    pub(crate) tls: bool,
    /// How long what one node says to another is on its way, besides what the kernel takes.
    pub(crate) distance: Duration,
    /// How far the clock of the last node is before that of the first; those between are in between.
    pub(crate) skew: Duration,
}

impl Shape {
    /// Three nodes that forward, with the server's defaults.
    pub(crate) fn forwarding() -> Self {
        Self { redis: true, forward: true, memory: None, ..Self::default() }
    }
}

impl Default for Shape {
    fn default() -> Self {
        let (distance, skew) = (Duration::ZERO, Duration::ZERO);
        Self {
            nodes: NODES,
            cores: 1,
            groups: None,
            memory: Some(1 << 30),
            redis: false,
            forward: false,
            unordered: false,
            leases: false,
            polls: false,
            tls: false,
            distance,
            skew,
        }
    }
}

/// One core, as far as the benchmarks look at it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct CoreCounters {
    /// Passes of the core's loop.
    pub(crate) turns: u64,
    /// Durable writes to the log.
    pub(crate) log_writes: u64,
    /// System calls of the core's loop; older servers do not report them.
    pub(crate) system_calls: Option<u64>,
    /// Bytes of state held.
    pub(crate) state_bytes: u64,
    /// Bytes written to the log.
    pub(crate) log_bytes: u64,
    /// Times the log waited for a segment.
    pub(crate) log_segment_waits: u64,
    /// The longest of these waits.
    pub(crate) log_segment_wait_max_ms: u64,
    /// Snapshots finished.
    pub(crate) snapshots: u64,
    /// Whether another is being written.
    pub(crate) makes_snapshot: bool,
    /// Times the core stood still for more than a second.
    pub(crate) stalls: u64,
    /// The longest it ever stood still.
    pub(crate) stall_max_ms: f64,
    /// The replicas of this core.
    pub(crate) groups: Vec<Group>,
}

impl CoreCounters {
    /// Whether every group but the shard master has a leader, and no node leads more than its share.
    fn sees_even_leaders(&self) -> bool {
        let leaders =
            self.groups.iter().filter(|group| group.number != 0).map(|group| group.leader);
        let share = leaders.clone().count().div_ceil(NODES);
        let led_by = |node| leaders.clone().filter(|&leader| leader == node).count();
        leaders.clone().all(|leader| leader.is_some() && led_by(leader) <= share)
    }
}

/// Where a group is, and what it owns.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Placement {
    pub(crate) group: u64,
    /// Numbers of nodes.
    pub(crate) members: Vec<u64>,
    /// Runs of slots, both ends included.
    pub(crate) slots: Vec<(u16, u16)>,
}

/// One replica, as far as the benchmarks look at it.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Group {
    /// Of the group it belongs to.
    #[serde(rename = "group")]
    pub(crate) number: u32,
    /// The term it is in.
    pub(crate) term: u64,
    /// The number of the node that leads it, as far as this one knows.
    pub(crate) leader: Option<u64>,
    role: String,
    /// Slots served.
    #[serde(default)]
    slots: usize,
    #[serde(default)]
    keys: u64,
    #[serde(default)]
    applied_index: u64,
}

#[derive(Debug, Deserialize)]
struct Status {
    cores: Vec<CoreCounters>,
}

fn status(admin: SocketAddr) -> Result<Status, BenchError> {
    let (_, body) = http::request(admin, "GET /status", &[], "", ANSWER_PATIENCE)
        .map_err(BenchError::io(format!("asking {admin} for its status")))?;
    serde_json::from_str(&body)
        .map_err(|error| BenchError::Failed(format!("{admin} said {body:?}: {error}")))
}

/// Nodes with the server's default log; `--overprovisioned`, since they share the CPUs.
fn prepare(program: &Path, directory: &Path, shape: Shape) -> Result<Cluster, BenchError> {
    let layout = sunstar_testbed::Shape { nodes: shape.nodes, smp: shape.cores };
    let mut cluster = Cluster::new(program, directory, layout);
    if shape.redis {
        cluster.serve_resp();
    }
    if shape.forward {
        cluster.set("resp-forward", true);
    }
    if shape.leases {
        cluster.set("lease-drift-percent", 10);
    }
    if shape.polls {
        cluster.set("overprovisioned", false);
    }
    if shape.unordered {
        cluster.set("resp-unordered-pipelines", true);
    }
    for (position, node) in cluster.nodes().iter_mut().enumerate() {
        let config = node.config_mut();
        config.unset("memory").unset("log-segment-bytes").unset("cluster-name");
        if let Some(memory) = shape.memory {
            config.set("memory", memory);
        }
        if let Some(groups) = shape.groups {
            config.set("groups", groups);
        }
        if shape.tls {
            // Nodes encrypt among themselves, and still answer the benchmark's plain probes.
            config.set("tls-mode", "prefer");
            config.set("tls-cert-file", directory.join(CERTIFICATE).display());
            config.set("tls-ca-file", directory.join("ca.pem").display());
        }
        if !shape.skew.is_zero() {
            config.environment = skewed_clock(shape, position)?;
        }
    }
    Ok(cluster)
}

fn start(node: &mut Node) -> Result<(), BenchError> {
    node.try_start().map_err(BenchError::io(format!("starting {}", node.config().name())))
}

/// The file with the certificate and key of every server.
pub(crate) const CERTIFICATE: &str = "server.pem";

/// Writes that file and its authority's.
pub(crate) fn make_certificates(directory: &Path) {
    Authority::new(directory, "ca").issue(CERTIFICATE, &["127.0.0.1"]);
}

/// Returns the server's program: the one named; else, under `cargo run`, what cargo builds now, so
/// that it is never an old one; else the one beside this program.
///
/// # Errors
/// If there is none; the text says which command builds it.
pub(crate) fn find(named: Option<&Path>) -> Result<PathBuf, BenchError> {
    if named.is_none() {
        build()?;
    }
    let path = match named {
        Some(path) => path.to_owned(),
        None => own_program()?.with_file_name("sunstar"),
    };
    version(&path)?;
    Ok(path)
}

/// The flags that locate the server program and its data directories.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Paths {
    /// The data directories go under it.
    #[arg(long, default_value = "target")]
    pub(crate) dir: PathBuf,
    /// The sunstar program; without it, built by cargo, or the one beside this program.
    #[arg(long)]
    sunstar: Option<PathBuf>,
}

impl Paths {
    pub(crate) fn program(&self) -> Result<PathBuf, BenchError> {
        find(self.sunstar.as_deref())
    }
}

/// The server's version, with its commit if the build recorded one.
///
/// # Errors
/// If it does not run.
pub(crate) fn version(program: &Path) -> Result<String, BenchError> {
    let remedy = "build the server with `cargo build --release`, or name it with --sunstar PATH";
    Ok(consult(program, "version", remedy)?.trim_start_matches("sunstar ").to_owned())
}

/// Builds the server in this program's profile, if cargo started this program.
fn build() -> Result<(), BenchError> {
    let (Some(cargo), Some(package)) =
        (std::env::var_os("CARGO"), std::env::var_os("CARGO_MANIFEST_DIR"))
    else {
        return Ok(());
    };
    let workspace = Path::new(&package).join("..");
    let release = if cfg!(debug_assertions) { None } else { Some("--release") };
    let status = Command::new(cargo)
        .args(["build", "--quiet", "--package", "sunstar", "--bin", "sunstar"])
        .args(release)
        .current_dir(workspace)
        .stdout(Stdio::null())
        .status()
        .map_err(BenchError::io("building the server"))?;
    if status.success() {
        Ok(())
    } else {
        Err(BenchError::Failed("the server does not build".into()))
    }
}

const NODES: usize = 3;
const PATIENCE: Duration = Duration::from_mins(1);
/// How long a placement must last to count as final.
const AT_REST: Duration = Duration::from_millis(100);
const ANSWER_PATIENCE: Duration = Duration::from_secs(5);

/// The environment in which libfaketime sets this node's wall clock ahead.
///
/// # Errors
/// If libfaketime is missing.
fn skewed_clock(shape: Shape, node: usize) -> Result<BTreeMap<String, String>, BenchError> {
    let library = faketime_library().map_err(|error| {
        BenchError::Missing(format!("{error}; or leave clocks alone with --skew-ms 0"))
    })?;
    let gaps = u32::try_from(shape.nodes.max(2) - 1).expect("few nodes");
    let ahead = shape.skew / gaps * u32::try_from(node).expect("few nodes");
    let variables = [
        ("LD_PRELOAD", library.display().to_string()),
        ("FAKETIME", format!("+{}", ahead.as_secs_f64())),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
    ];
    Ok(variables.map(|(name, value)| (name.to_owned(), value)).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_measured_with_the_default_log() {
        let cluster = prepare(Path::new("s"), Path::new("/d"), Shape::default()).expect("no skew");
        let arguments = cluster.all()[2].config().arguments().join(" ");
        assert!(
            arguments.contains("--data-dir=/d/n3 ") && arguments.contains("--memory=1073741824 ")
        );
        assert!(!arguments.contains("--log-segment-bytes"), "{arguments}");
    }

    #[test]
    fn a_forwarding_cluster_is_measured_with_its_defaults() {
        let cluster =
            prepare(Path::new("s"), Path::new("/d"), Shape::forwarding()).expect("no skew");
        let config = cluster.all()[0].config();
        assert_eq!(config.get("resp-forward"), Some("true"));
        for flag in ["groups", "memory", "resp-unordered-pipelines"] {
            assert_eq!(config.get(flag), None, "{flag}");
        }
    }

    #[test]
    fn a_missing_program_says_how_to_build_it() {
        let error = find(Some(Path::new("/nonexistent/sunstar"))).expect_err("there is none");
        assert!(error.to_string().contains("cargo build --release"), "{error}");
    }

    #[test]
    fn a_status_is_read_past_what_is_not_needed() {
        let text = r#"{"node": 1, "cores": [{"core": 0, "turns": 5, "stalls": 0,
            "stall_max_ms": 12, "groups": [{"group": 1, "role": "leader", "leader": 1, "term": 3}]}]}"#;
        let status: Status = serde_json::from_str(text).expect("as the server writes it");
        let group = &status.cores[0].groups[0];
        assert_eq!((group.number, group.term, group.leader), (1, 3, Some(1)));
    }
}
