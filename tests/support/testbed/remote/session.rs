//! One script's directory and nodes.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use sunstar_testbed::{Cluster, Node, NodeConfig, Proxy, Signal, Testbed, free_address, proxy};

use super::conditions::{self, await_that, until};
use super::{Request, Result};

/// The cluster and proxies that a script has set up. Dropping the session stops them.
pub(crate) struct Session {
    /// The cluster, which is empty until `Prepare`. A node's position is its number minus one.
    cluster: Cluster,
    proxies: Vec<Proxy>,
}

impl Session {
    pub(crate) fn new() -> Self {
        let directory = Testbed::new("sunstar").new_directory();
        Self { cluster: Cluster::of([], directory.path()).owning(directory), proxies: Vec::new() }
    }

    pub(crate) fn execute(&mut self, request: Request) -> Result<Value> {
        Ok(match request {
            Request::Directory => json!(self.cluster.directory()),
            Request::Host => json!(free_host()),
            Request::Prepare { program, nodes } => self.prepare(&program, nodes)?,
            Request::Add => {
                let program = self.node(1)?.config().program.clone();
                describe(self.add(&program)?.config())
            }
            Request::Start { node, flags, environment, wrapper } => {
                let node = self.stopped(node)?;
                let config = node.config_mut();
                config.flags.extend(flags);
                (config.environment, config.wrapper) = (environment, wrapper);
                node.try_start()?;
                json!(node.process().pid())
            }
            Request::Signal { node, signal } => {
                let signal = Signal::from_named_raw(signal).ok_or("no such signal")?;
                self.started(node)?.process().signal(signal);
                Value::Null
            }
            Request::ExitCode { node } => json!(exit_code(self.started(node)?)),
            Request::DelayPeers { node, milliseconds } => {
                json!(self.delay_peers(node, Duration::from_millis(milliseconds))?)
            }
            Request::AwaitExit { node } => {
                let node = self.started(node)?;
                let what = format!("{} ends", node.config().name());
                json!(await_that(&what, || Ok(exit_code(node)))?)
            }
            Request::AwaitReady { node } => {
                let node = self.node(node)?;
                let what = format!("{} is ready", node.config().name());
                json!(until(&what, || conditions::is_healthy(node))?)
            }
            Request::AwaitService => json!(conditions::await_service(self.nodes()?)?),
            Request::AwaitHealth => json!(conditions::await_health(self.nodes()?)?),
            Request::AwaitLeader { group } => {
                json!(conditions::await_leader(self.nodes()?, group)?)
            }
            Request::AwaitEqualStates => json!(conditions::await_equal_states(self.nodes()?)?),
        })
    }

    fn prepare(&mut self, program: &Path, nodes: u64) -> Result<Value> {
        if !self.cluster.all().is_empty() {
            return Err("the cluster is prepared already".into());
        }
        for _ in 0..nodes {
            self.add(program)?;
        }
        self.cluster.introduce();
        Ok(self.cluster.configs().map(describe).collect())
    }

    fn add(&mut self, program: &Path) -> Result<&mut Node> {
        let (number, host) = (self.cluster.all().len() as u64 + 1, free_host());
        let mut config = NodeConfig::new(program, number, self.cluster.directory());
        [config.client, config.peer, config.admin] = [7400, 7401, 7402].map(|it| (host, it).into());
        config.resp = Some((host, 7403).into());
        // A script may mount a file system there.
        std::fs::create_dir(&config.data_dir)?;
        config.data_dir.push("data");
        config.unset("cluster-name");
        Ok(self.cluster.add(config))
    }

    fn delay_peers(&mut self, number: usize, delay: Duration) -> Result<SocketAddr> {
        let outer = self.stopped(number)?.config().peer;
        let inner = SocketAddr::new(outer.ip(), free_address().port());
        let late = move |from: &TcpStream, to: &TcpStream| proxy::copy_late(from, to, delay);
        let pumps = move || (late, proxy::copy);
        // The kernel closes a killed node's listeners with its ring, some time after the process is gone.
        let proxy =
            await_that("the peer port is free", || Ok(Proxy::at(outer, inner, pumps).ok()))?;
        self.proxies.push(proxy);
        Ok(inner)
    }

    fn nodes(&mut self) -> Result<&mut [Node]> {
        match self.cluster.nodes() {
            [] => Err("no cluster is prepared".into()),
            nodes => Ok(nodes),
        }
    }

    fn node(&mut self, number: usize) -> Result<&mut Node> {
        let node = self.nodes()?.get_mut(number.wrapping_sub(1));
        node.ok_or_else(|| format!("there is no node n{number}").into())
    }

    /// A node that has a process, which may have ended.
    fn started(&mut self, number: usize) -> Result<&mut Node> {
        let node = self.node(number)?;
        if node.is_started() { Ok(node) } else { Err(format!("n{number} was not started").into()) }
    }

    /// Returns a node that is not running, and discards its exited process.
    fn stopped(&mut self, number: usize) -> Result<&mut Node> {
        let node = self.node(number)?;
        if node.is_running() {
            return Err(format!("n{number} is still running").into());
        }
        if node.is_started() {
            node.kill();
        }
        Ok(node)
    }
}

/// Libraries and their examples often assume that all servers use one port. The host is named after a reserved port,
/// so it is reserved as long as that is.
fn free_host() -> Ipv4Addr {
    let [high, low] = free_address().port().to_be_bytes();
    Ipv4Addr::new(127, 100, high, low)
}

fn describe(config: &NodeConfig) -> Value {
    let arguments = config.arguments();
    let flags: BTreeMap<_, _> =
        arguments.iter().filter_map(|it| it.strip_prefix("--")?.split_once('=')).collect();
    json!({
        "number": config.id,
        "host": config.admin.ip(),
        "volume": config.data_dir.parent(),
        "log": config.log,
        "flags": flags,
    })
}

fn exit_code(node: &mut Node) -> Option<i32> {
    let status = node.exit_status()?;
    status.code().or(status.signal().map(|signal| -signal))
}
