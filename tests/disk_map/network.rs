//! A proxy in front of each node, so that a test without privileges can cut a node off.
//!
//! The connections that a node dials pass through the other nodes' proxies. They are encrypted and all come from one IP
//! address, so a proxy asks `/proc` which process has dialled.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU32};

use sunstar_testbed::Proxy;
use sunstar_testbed::wait::{TIMEOUT, poll};

use crate::cluster::Cluster;

pub(crate) struct Network {
    proxies: BTreeMap<u64, Proxy>,
    hosts: Arc<Hosts>,
}

type Hosts = BTreeMap<u64, Host>;

/// The state of a node that the test shares with the proxy threads.
#[derive(Default)]
struct Host {
    pid: AtomicU32,
    is_cut_off: AtomicBool,
}

impl Network {
    pub(crate) fn new(cluster: &Cluster, nodes: &[u64]) -> Self {
        let hosts: Arc<Hosts> = Arc::new(nodes.iter().map(|&it| (it, Host::default())).collect());
        let proxy = |&node: &u64| {
            let (hosts, target) = (hosts.clone(), cluster.address(node));
            let pump = move |is_upstream: bool| {
                let hosts = hosts.clone();
                move |from: &TcpStream, to: &TcpStream| {
                    let dialler = dialler(&hosts, if is_upstream { from } else { to })?;
                    copy_while_linked(from, to, [dialler, &hosts[&node]])
                }
            };
            let pumps = move || (pump(true), pump(false));
            (node, Proxy::new(target.parse().expect("an address"), pumps))
        };
        Self { proxies: nodes.iter().map(proxy).collect(), hosts }
    }

    /// Returns the proxy address at which peers reach `node`.
    pub(crate) fn address(&self, node: u64) -> String {
        self.proxies[&node].address().to_string()
    }

    /// Formats `nodes` as a member list.
    pub(crate) fn members(&self, nodes: &[u64]) -> String {
        let member = |&node| format!("{node}={}", self.address(node));
        nodes.iter().map(member).collect::<Vec<_>>().join(",")
    }

    /// Lets a node's new process dial. Until then the proxies close its connections.
    pub(crate) fn admit(&self, node: u64, pid: u32) {
        self.hosts[&node].pid.store(pid, SeqCst);
    }

    pub(crate) fn set_cut_off(&self, node: u64, is_cut_off: bool) {
        self.hosts[&node].is_cut_off.store(is_cut_off, SeqCst);
    }
}

/// Forwards bytes. As in a real partition, they are silently delayed while either end is cut off.
fn copy_while_linked(mut from: &TcpStream, mut to: &TcpStream, ends: [&Host; 2]) -> io::Result<()> {
    let is_linked = || ends.iter().all(|end| !end.is_cut_off.load(SeqCst));
    let mut buffer = vec![0; 64 << 10];
    while let count @ 1.. = from.read(&mut buffer)? {
        poll(TIMEOUT, || is_linked().then_some(())).ok_or(io::ErrorKind::TimedOut)?;
        to.write_all(&buffer[..count])?;
    }
    Ok(())
}

/// The node whose process has the other end of an accepted connection.
fn dialler<'a>(hosts: &'a Hosts, accepted: &TcpStream) -> io::Result<&'a Host> {
    let [source, target] =
        [accepted.peer_addr()?, accepted.local_addr()?].map(|it| format!(":{:04X}", it.port()));
    let table = fs::read_to_string("/proc/net/tcp")?;
    let socket = table.lines().filter(|line| line.contains(&source)).find_map(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let (local, remote, inode) = (fields[1], fields[2], fields[9]);
        (local.ends_with(&source) && remote.ends_with(&target)).then(|| format!("socket:[{inode}]"))
    });
    let socket = socket.ok_or(io::ErrorKind::NotFound)?;
    let has_socket = |host: &&Host| {
        let descriptors = fs::read_dir(format!("/proc/{}/fd", host.pid.load(SeqCst)));
        let mut descriptors = descriptors.into_iter().flatten().flatten();
        descriptors.any(|it| fs::read_link(it.path()).is_ok_and(|it| it.as_os_str() == &*socket))
    };
    Ok(hosts.values().find(has_socket).ok_or(io::ErrorKind::NotFound)?)
}
