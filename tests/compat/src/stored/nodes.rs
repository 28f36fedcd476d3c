//! Nodes with the addresses and settings that the recorded directories were written with, and a client for them.

use std::fs::{File, TryLockError};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use sunstar_testbed::resp::{Connection, Reply};
use sunstar_testbed::{Cluster, Node, Shape, ShiftedClock, Signal, Testbed};

use crate::archive;
use crate::release::named;

/// 2100-01-01, in ms: keys that expire then are there on any day of a check.
pub(super) const FAR_MS: i64 = 4_102_444_800_000;

/// The addresses are the machine's, so this does not follow `TMPDIR`.
const LOCK: &str = "/tmp/sunstar-compat.lock";

/// The loopback addresses of a cluster. Its directories name them, so they are the same in every run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Hosts {
    /// 127.83.17.1.
    One,
    /// 127.83.17.11 to 127.83.17.13.
    Three,
}

/// Waits until no other run on this machine uses the addresses. They are ours until the file is dropped.
pub(super) fn lock_hosts() -> io::Result<File> {
    // Reading is enough for a lock, and is allowed if the file is another user's.
    let file = File::open(LOCK).or_else(|_| File::create(LOCK));
    let file = file.map_err(|error| named(Path::new(LOCK), &error))?;
    if let Err(TryLockError::WouldBlock) = file.try_lock() {
        println!("waiting for another run, which holds {LOCK}");
    }
    file.lock()?;
    Ok(file)
}

/// Lays out a cluster in a new directory. Starts nothing.
pub(super) fn prepare(testbed: &Testbed, hosts: Hosts) -> Cluster {
    let numbers: &[u8] = if hosts == Hosts::One { &[1] } else { &[11, 12, 13] };
    let mut cluster = testbed.prepare(Shape { nodes: numbers.len(), smp: 1 });
    for (node, number) in cluster.nodes().iter_mut().zip(numbers) {
        let at = |port| SocketAddr::from(([127, 83, 17, *number], port));
        let config = node.config_mut();
        (config.client, config.peer, config.admin) = (at(7400), at(7401), at(7402));
        config.resp = Some(at(6379));
        config.unset("cluster-name").set("resp-forward", true);
        config.set("memory", "256MiB").set("log-segment-bytes", "32MiB");
    }
    if hosts == Hosts::Three {
        cluster.introduce();
    }
    cluster
}

pub(super) fn unpack(archive: &Path, cluster: &Cluster) -> io::Result<()> {
    archive::unpack(archive, cluster.directory()).map_err(|error| named(archive, &error))
}

/// Packs the data directories of nodes that have ended.
pub(super) fn pack(cluster: &Cluster, archive: &Path) -> io::Result<()> {
    let names: Vec<_> = cluster.configs().map(sunstar_testbed::NodeConfig::name).collect();
    archive::pack(cluster.directory(), &names, archive)
}

/// Gives each node a clock that shows `time_ms` now.
pub(super) fn shift_clocks(cluster: &mut Cluster, time_ms: i64) -> Vec<ShiftedClock> {
    let offset_ms = time_ms - now_ms();
    let install = |node: &mut Node| ShiftedClock::install(node.config_mut(), offset_ms);
    cluster.nodes().iter_mut().map(install).collect()
}

pub(super) fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    i64::try_from(now.as_millis()).expect("millions of years fit")
}

/// Starts all nodes, and connects to the last one when all are ready.
pub(super) fn start(cluster: &mut Cluster) -> Client {
    cluster.nodes().iter_mut().for_each(Node::start);
    cluster.nodes().iter_mut().for_each(Node::await_ready);
    Client::of(cluster)
}

/// Signals all nodes at once, and waits for their ends. After SIGTERM each must report success.
pub(super) fn stop(cluster: &mut Cluster, signal: Signal) {
    cluster.all().iter().for_each(|node| node.process().signal(signal));
    for node in cluster.nodes() {
        let status = node.await_exit();
        assert!(status.success() || signal == Signal::KILL, "{}: {status}", node.config().name());
    }
}

/// A client of Redis that panics if its connection fails.
pub(super) struct Client(Connection);

impl Client {
    /// Connects to the last node.
    pub(super) fn of(cluster: &Cluster) -> Self {
        let address = cluster.configs().last().and_then(|config| config.resp);
        Self(Connection::connect(address.expect("a node for clients of Redis")))
    }

    /// Sends a command whose words single spaces separate.
    pub(super) fn ask(&mut self, line: &str) -> Reply {
        self.call(&line.split(' ').collect::<Vec<_>>())
    }

    pub(super) fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Reply {
        self.0.call(words).expect("a reply")
    }

    /// Sends a short command for each key, all at once.
    pub(super) fn call_for_each(&mut self, command: &str, keys: &[Vec<u8>]) -> Vec<Reply> {
        self.0.send_all(keys.iter().map(|key| [command.as_bytes(), key])).expect("a connection");
        keys.iter().map(|_| self.0.receive().expect("a reply")).collect()
    }

    /// Asserts the reply to a command, as [`Reply`] displays it.
    #[track_caller]
    pub(super) fn must(&mut self, line: &str, reply: &str) {
        assert_eq!(self.ask(line).to_string(), reply, "{line}");
    }

    /// Fills more than four segments of the log, so that there are snapshots. The values are zeros, which become
    /// holes in the archive.
    pub(super) fn churn(&mut self) {
        let zeros = vec![0; 1 << 20];
        for number in 0..180 {
            let key = format!("churn:{}", number % 12);
            assert_eq!(self.call(&[b"SET", key.as_bytes(), &zeros]).to_string(), "+OK");
        }
        (0..12).for_each(|number| self.must(&format!("DEL churn:{number}"), ":1"));
    }
}

/// The bytes of a bulk string.
#[track_caller]
pub(super) fn bytes(reply: &Reply) -> &[u8] {
    let Reply::Bulk(bytes) = reply else { panic!("not a string: {reply:?}") };
    bytes
}

#[track_caller]
pub(super) fn integer(reply: &Reply) -> i64 {
    let Reply::Integer(integer) = reply else { panic!("not an integer: {reply:?}") };
    *integer
}
