//! Three Sunstar nodes on loopback, as the README starts them.

mod skew;

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use serde::Deserialize;
use serde_json::Value;
use sunstar_test_authority::Authority;

use crate::child::{Interrupt, Server, free_ports, leashed, own_program};
use crate::error::BenchError;
use crate::relay::Relay;

/// A running cluster. Its nodes are killed when it is dropped.
#[derive(Debug)]
pub(crate) struct Nodes {
    servers: Vec<Server>,
    /// Client addresses, in the nodes' order.
    clients: Vec<SocketAddr>,
    /// Administration addresses, in the nodes' order.
    admins: Vec<SocketAddr>,
    program: PathBuf,
    directory: PathBuf,
    shape: Shape,
    /// One for each role of each node.
    ports: Vec<u16>,
    /// By which the nodes reach each other, if they are apart.
    relays: Vec<Relay>,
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
        let ports = free_ports((3 + usize::from(shape.redis)) * shape.nodes)?;
        let plan = Plan { ports: &ports, relays: &[], directory, shape };
        let apart = if shape.distance.is_zero() { 0 } else { shape.nodes };
        let relay = |node| Relay::before(plan.address(Role::Peer, node), shape.distance);
        let relays = (0..apart).map(relay).collect::<Result<_, _>>()?;
        let mut cluster = Self {
            servers: Vec::new(),
            clients: (0..shape.nodes).map(|node| plan.address(Role::Client, node)).collect(),
            admins: (0..shape.nodes).map(|node| plan.address(Role::Admin, node)).collect(),
            program: program.to_owned(),
            directory: directory.to_owned(),
            shape,
            ports,
            relays,
            interrupt: interrupt.clone(),
        };
        cluster.restart(interrupt)?;
        Ok(cluster)
    }

    /// Kills the nodes.
    pub(crate) fn kill(&mut self) {
        self.servers.clear();
    }

    /// Kills the nodes, if they run, and starts them on what they left.
    ///
    /// # Errors
    /// If a node ends, or a group has no leader in time.
    pub(crate) fn restart(&mut self, interrupt: &Interrupt) -> Result<(), BenchError> {
        self.kill();
        for node in 0..self.shape.nodes {
            let log = self.directory.join(format!("n{}.log", node + 1));
            let name = format!("sunstar node n{}", node + 1);
            let (program, mut arguments) = (&self.program, self.plan().arguments(node));
            let server = if self.shape.skew.is_zero() {
                Server::start(name, program, arguments, &log)?
            } else {
                arguments.insert(0, program.display().to_string());
                let arguments = skew::environment(self.shape, node)?.into_iter().chain(arguments);
                Server::start(name, Path::new("env"), arguments, &log)?
            };
            self.servers.push(server);
        }
        interrupt.wait_until("every group has a leader", PATIENCE, || {
            self.servers.iter_mut().try_for_each(Server::check_alive)?;
            Ok(self.has_leaders())
        })
    }

    /// Another node joins, told of the first one, and is ready.
    ///
    /// # Errors
    /// If it ends, or is not ready in time.
    pub(crate) fn join(&mut self, interrupt: &Interrupt) -> Result<(), BenchError> {
        let number = self.servers.len() + 1;
        let addresses: Vec<SocketAddr> = free_ports(3)?
            .into_iter()
            .map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
            .collect();
        let log = self.directory.join(format!("n{number}.log"));
        let pairs = [
            ("node-id", format!("n{number}")),
            ("data-dir", self.directory.join(format!("n{number}")).display().to_string()),
            ("client-addr", addresses[0].to_string()),
            ("peer-addr", addresses[1].to_string()),
            ("admin-addr", addresses[2].to_string()),
            ("join", self.admins[0].to_string()),
            ("smp", "1".to_owned()),
            ("memory", self.shape.memory.to_string()),
        ];
        let flags = pairs.into_iter().map(|(flag, value)| format!("--{flag}={value}"));
        let arguments = ["start", "--overprovisioned"].map(str::to_owned).into_iter().chain(flags);
        let name = format!("sunstar node n{number}");
        self.servers.push(Server::start(name, &self.program, arguments, &log)?);
        self.clients.push(addresses[0]);
        self.admins.push(addresses[2]);
        interrupt.wait_until("the joining node is ready", PATIENCE, || {
            self.servers.iter_mut().try_for_each(Server::check_alive)?;
            Ok(status(addresses[2]).is_ok_and(|status| !status.cores.is_empty()))
        })
    }

    /// The first node is told to stop, and has stopped.
    ///
    /// # Errors
    /// If it does not in time.
    pub(crate) fn stop_first(&mut self, interrupt: &Interrupt) -> Result<(), BenchError> {
        let mut first = self.servers.remove(0);
        self.clients.remove(0);
        self.admins.remove(0);
        first.signal(Signal::TERM)?;
        interrupt.wait_until("the first node stops", PATIENCE, || Ok(first.check_alive().is_err()))
    }

    /// Stops the nodes' processes, so that they use neither CPU nor disk while something else is measured.
    ///
    /// # Errors
    /// If the system refuses.
    pub(crate) fn suspend(&mut self) -> Result<(), BenchError> {
        self.servers.iter().try_for_each(|server| server.signal(Signal::STOP))
    }

    /// Continues the nodes, and waits until leadership is spread evenly: the pause may cause an election.
    ///
    /// # Errors
    /// If a node has ended, or that does not happen in time.
    pub(crate) fn resume(&mut self) -> Result<(), BenchError> {
        self.servers.iter().try_for_each(|server| server.signal(Signal::CONT))?;
        self.interrupt.clone().wait_until("leaders are spread evenly", PATIENCE, || {
            self.servers.iter_mut().try_for_each(Server::check_alive)?;
            Ok(self.cores().is_ok_and(|cores| cores.iter().all(Core::sees_even_leaders)))
        })
    }

    /// Process ids of the nodes.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.servers.iter().map(Server::pid).collect()
    }

    /// `sunstar ctl` with such words: what it prints, as JSON.
    ///
    /// # Errors
    /// If it refuses, with what it says; `Interrupted`.
    pub(crate) fn ctl(&self, words: &[&str]) -> Result<Value, BenchError> {
        let admins: Vec<_> = self.admins.iter().map(ToString::to_string).collect();
        let child = leashed(&self.program)?
            .arg("ctl")
            .args(words)
            .args(["--output", "json", "--admin-addr", &admins.join(",")])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(BenchError::io("running sunstar ctl"))?;
        let output = self.interrupt.await_end("sunstar ctl", child)?;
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

    /// Where clients of Redis reach the nodes, if the shape has such doors.
    pub(crate) fn doors(&self) -> Vec<SocketAddr> {
        let plan = self.plan();
        let doors = if self.shape.redis { self.shape.nodes } else { 0 };
        (0..doors).map(|node| plan.address(Role::Redis, node)).collect()
    }

    /// Client addresses of all nodes, as the load takes them.
    pub(crate) fn targets(&self) -> String {
        let targets: Vec<_> = self.clients.iter().map(ToString::to_string).collect();
        targets.join(",")
    }

    /// What each core of each node says of itself.
    ///
    /// # Errors
    /// If a node does not answer.
    pub(crate) fn cores(&self) -> Result<Vec<Core>, BenchError> {
        let mut cores = Vec::new();
        for admin in &self.admins {
            cores.extend(status(*admin)?.cores);
        }
        Ok(cores)
    }

    fn plan(&self) -> Plan<'_> {
        let Self { ports, relays, directory, shape, .. } = self;
        Plan { ports, relays, directory, shape: *shape }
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
pub(crate) struct Shape {
    pub(crate) nodes: usize,
    /// Groups at the first start; `None` for the server's default.
    pub(crate) groups: Option<NonZeroUsize>,
    /// Bytes of state that each node may hold.
    pub(crate) memory: u64,
    /// Whether they serve clients of Redis.
    pub(crate) redis: bool,
    /// Whether they use TLS, with the files of `make_certificates`.
    pub(crate) tls: bool,
    /// How long what one node says to another is on its way, besides what the kernel takes.
    pub(crate) distance: Duration,
    /// How far the clock of the last node is before that of the first; those between are in between.
    pub(crate) skew: Duration,
}

impl Default for Shape {
    fn default() -> Self {
        let (distance, skew) = (Duration::ZERO, Duration::ZERO);
        Self {
            nodes: NODES,
            groups: None,
            memory: 1 << 30,
            redis: false,
            tls: false,
            distance,
            skew,
        }
    }
}

/// One core, as far as the benchmarks look at it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Core {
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

impl Core {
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
#[derive(Debug, Deserialize)]
pub(crate) struct Group {
    /// Of the group it belongs to.
    #[serde(rename = "group")]
    pub(crate) number: u32,
    /// The term it is in.
    pub(crate) term: u64,
    /// The number of the node that leads it, as far as this one knows.
    pub(crate) leader: Option<u64>,
}

#[derive(Debug, Deserialize)]
struct Status {
    cores: Vec<Core>,
}

/// One GET in HTTP/1.0, whose body ends with the connection.
fn status(admin: SocketAddr) -> Result<Status, BenchError> {
    let what = || BenchError::io(format!("asking {admin} for its status"));
    let mut stream = TcpStream::connect_timeout(&admin, ANSWER_PATIENCE).map_err(what())?;
    stream.set_read_timeout(Some(ANSWER_PATIENCE)).map_err(what())?;
    write!(stream, "GET /status HTTP/1.0\r\nHost: {admin}\r\n\r\n").map_err(what())?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply).map_err(what())?;
    let body = reply.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    serde_json::from_str(body)
        .map_err(|error| BenchError::Failed(format!("{admin} said {body:?}: {error}")))
}

/// Where the nodes of a cluster listen and write.
#[derive(Clone, Copy)]
struct Plan<'a> {
    /// One for each role of each node.
    ports: &'a [u16],
    /// By which the nodes reach each other, if they are apart.
    relays: &'a [Relay],
    directory: &'a Path,
    shape: Shape,
}

#[derive(Clone, Copy)]
enum Role {
    Client,
    Peer,
    Admin,
    /// Of clients of Redis, if the shape has it.
    Redis,
}

impl Plan<'_> {
    fn address(self, role: Role, node: usize) -> SocketAddr {
        let port = self.ports[role as usize * self.shape.nodes + node];
        SocketAddr::from((Ipv4Addr::LOCALHOST, port))
    }

    /// The default log and memory; `--overprovisioned`, since the nodes share the CPUs.
    fn arguments(self, node: usize) -> Vec<String> {
        let initial: Vec<_> = (0..self.shape.nodes)
            .map(|node| {
                let direct = || self.address(Role::Peer, node);
                let peer = self.relays.get(node).map_or_else(direct, Relay::address);
                let client = self.address(Role::Client, node);
                format!("n{}={peer}/{client}", node + 1)
            })
            .collect();
        let data = self.directory.join(format!("n{}", node + 1)).display().to_string();
        let pairs = [
            ("node-id", format!("n{}", node + 1)),
            ("data-dir", data),
            ("client-addr", self.address(Role::Client, node).to_string()),
            ("peer-addr", self.address(Role::Peer, node).to_string()),
            ("admin-addr", self.address(Role::Admin, node).to_string()),
            ("initial-nodes", initial.join(",")),
            ("smp", "1".to_owned()),
            ("memory", self.shape.memory.to_string()),
        ];
        let door = || ("resp-addr", self.address(Role::Redis, node).to_string());
        let file = |name| self.directory.join(name).display().to_string();
        // Nodes encrypt among themselves, and still answer the benchmark's plain probes.
        let tls = [
            ("tls-mode", "prefer".to_owned()),
            ("tls-cert-file", file(CERTIFICATE)),
            ("tls-ca-file", file("ca.pem")),
        ];
        let groups = self.shape.groups.map(|groups| ("groups", groups.to_string()));
        let pairs = pairs
            .into_iter()
            .chain(self.shape.redis.then(door))
            .chain(groups)
            .chain(tls.into_iter().filter(|_| self.shape.tls));
        let flags = pairs.map(|(flag, value)| format!("--{flag}={value}"));
        ["start", "--overprovisioned"].map(str::to_owned).into_iter().chain(flags).collect()
    }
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
    let version =
        Command::new(&path).arg("version").stdin(Stdio::null()).stdout(Stdio::null()).status();
    match version {
        Ok(status) if status.success() => Ok(path),
        _ => Err(BenchError::Missing(format!(
            "`{} version` does not run; build the server with `cargo build --release`, or name it \
             with --sunstar PATH",
            path.display()
        ))),
    }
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
const ANSWER_PATIENCE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_nodes_are_given_the_same_list_and_ports_of_their_own() {
        let ports: Vec<u16> = (1..=9).collect();
        let plan = Plan {
            ports: &ports,
            relays: &[],
            directory: Path::new("/d"),
            shape: Shape::default(),
        };
        let list = "--initial-nodes=n1=127.0.0.1:4/127.0.0.1:1,n2=127.0.0.1:5/127.0.0.1:2,\
                    n3=127.0.0.1:6/127.0.0.1:3";
        for node in 0..NODES {
            assert!(plan.arguments(node).contains(&list.to_owned()));
        }
        assert!(plan.arguments(2).contains(&"--admin-addr=127.0.0.1:9".to_owned()));
        assert!(plan.arguments(2).contains(&"--data-dir=/d/n3".to_owned()));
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
