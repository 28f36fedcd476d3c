//! What these tests need beside the testbed: the program to run, a raw native connection, and lost replies.

mod losses;
mod raw;

use std::ffi::OsStr;
use std::process::Output;

use sunstar::client::Options;
use sunstar::client::blocking::Client;
use sunstar_testbed::{Cluster, Node, Shape, Testbed, wait_until};

pub(crate) use losses::Losses;
pub(crate) use raw::{RawConnection, RawReply, key_of};

pub(crate) const ONE: Shape = Shape { nodes: 1, smp: 1 };
pub(crate) const THREE: Shape = Shape { nodes: 3, smp: 1 };

/// For tests that need leaders to stay where they are: a busy machine does not stall for so long. A killed leader is
/// replaced at once all the same.
pub(crate) const STEADY: &str = "--election-timeout-ms=10000";

/// The server that cargo built for the tests, unless `SUNSTAR_TESTBED_PROGRAM` names another.
pub(crate) fn testbed() -> Testbed {
    Testbed::from_env(env!("CARGO_BIN_EXE_sunstar")).with_scratch(env!("CARGO_TARGET_TMPDIR"))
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

/// Waits until `node` has said twice that it waits for `other` alone. Each core says so after a second, and then
/// every ten seconds: many election timeouts.
pub(crate) fn await_waiting_for(node: &Node, other: &str) {
    let line = format!("waiting for {other} at");
    wait_until(&format!("{}: {line}", node.config().name()), || {
        node.log_since_start().matches(&line).count() > 1
    });
}
