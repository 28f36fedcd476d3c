//! What `tests/features` and `tests/cluster` share. Each of them defines `SERVER` and `REPOSITORY`.

pub(crate) mod backup;
pub(crate) mod bucket;
pub(crate) mod gathering;
pub(crate) mod importing;
pub(crate) mod lanes;
mod losses;
pub(crate) mod manual;
mod raw;
pub(crate) mod resp;
pub(crate) mod rot;
#[cfg(test)]
pub(crate) mod site;
pub(crate) mod skipping;
pub(crate) mod sync;
pub(crate) mod zones;

use std::ffi::OsStr;
use std::fmt::Display;
use std::process::Output;

use serde_json::Value;
use sunstar::client::Options;
use sunstar::client::blocking::Client;
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Node, Shape, Testbed};

pub(crate) use losses::Losses;
pub(crate) use raw::{RawConnection, RawReply, encoded, key_of, read_frame};

pub(crate) const ONE: Shape = Shape { nodes: 1, smp: 1 };
pub(crate) const THREE: Shape = Shape { nodes: 3, smp: 1 };
pub(crate) const ONE_SMP2: Shape = Shape { smp: 2, ..ONE };
pub(crate) const THREE_SMP2: Shape = Shape { smp: 2, ..THREE };

/// The flag that keeps leaders stable, with an election timeout longer than any stall of a busy machine. A
/// killed leader is still replaced at once.
pub(crate) const STEADY: &str = "--election-timeout-ms=10000";

/// The server that cargo built for the tests, unless `SUNSTAR_TESTBED_PROGRAM` names another.
pub(crate) fn testbed() -> Testbed {
    Testbed::from_env(crate::SERVER).with_scratch(env!("CARGO_TARGET_TMPDIR"))
}

/// Starts a cluster, and connects a native client to it.
pub(crate) fn start_native(shape: Shape, arguments: &[&str]) -> (Cluster, Client) {
    let cluster = testbed().start_with(shape, arguments);
    let client = connect(&cluster);
    (cluster, client)
}

/// Starts a cluster with Redis ports, and connects to the first node's.
pub(crate) fn start_redis(shape: Shape, arguments: &[&str]) -> (Cluster, Connection) {
    let (cluster, gateways) = testbed().start_resp(shape, arguments);
    (cluster, Connection::connect(gateways[0]))
}

/// Returns the flag that keeps a cluster from upgrading beyond `version`.
pub(crate) fn version_max(version: impl Display) -> String {
    format!("--cluster-version-max={version}")
}

/// Gives each node its own value of `flag`, from its next start on.
pub(crate) fn set_each(cluster: &mut Cluster, flag: &str, to: impl IntoIterator<Item: Display>) {
    for (position, value) in to.into_iter().enumerate() {
        cluster.node(position).config_mut().set(flag, value);
    }
}

/// Kills the node if it runs, and starts it with an empty data directory.
pub(crate) fn restart_wiped(node: &mut Node) {
    node.wipe();
    node.start();
}

/// Returns the elements of a JSON array, or nothing for any other value.
pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the nodes in an answer of `ctl`.
pub(crate) fn node_ids(view: &Value) -> Vec<u64> {
    items(&view["nodes"]).filter_map(|item| item["node"].as_u64()).collect()
}

/// Runs the server's program to its end.
pub(crate) fn sunstar(arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Output {
    testbed().command().args(arguments).output().expect("the program runs")
}

/// Returns the path of `name` in the cluster's directory, as text for a command line.
pub(crate) fn path_in(cluster: &Cluster, name: &str) -> String {
    cluster.directory().join(name).display().to_string()
}

/// A native client with the default options.
pub(crate) fn connect(cluster: &Cluster) -> Client {
    Client::connect(&cluster.targets(), Options::default()).expect("it serves")
}

/// Connects a native client that knows only `node` at first.
pub(crate) fn client_of(node: &Node) -> Client {
    Client::connect(&[node.config().client.to_string()], Options::default()).expect("it serves")
}

pub(crate) fn assert_serves(cluster: &Cluster) {
    let mut client = connect(cluster);
    client.put(b"key", b"value").expect("a write");
    assert_eq!(client.get(b"key").expect("a read").value.as_deref(), Some(&b"value"[..]));
}
