//! What these tests need beside the testbed: the program to run, a raw native connection, and lost replies.

mod losses;
mod raw;

use sunstar::client::Options;
use sunstar::client::blocking::Client;
use sunstar_testbed::{Cluster, Node, Testbed, wait_until};

pub(crate) use losses::Losses;
pub(crate) use raw::{RawConnection, RawReply, key_of};

/// For tests that need leaders to stay where they are: a busy machine does not stall for so long. A killed leader is
/// replaced at once all the same.
pub(crate) const STEADY: &str = "--election-timeout-ms=10000";

/// The server that cargo built for the tests, unless `SUNSTAR_TESTBED_PROGRAM` names another.
pub(crate) fn testbed() -> Testbed {
    Testbed::from_env(env!("CARGO_BIN_EXE_sunstar")).with_scratch(env!("CARGO_TARGET_TMPDIR"))
}

/// A native client with the default options.
pub(crate) fn connect(cluster: &Cluster) -> Client {
    Client::connect(&cluster.targets(), Options::default()).expect("it serves")
}

/// Waits until `node` has said twice that it waits for `other` alone. Each core says so after a second, and then
/// every ten seconds: many election timeouts.
pub(crate) fn await_waiting_for(node: &Node, other: &str) {
    let line = format!("waiting for {other} at");
    wait_until(&format!("{}: {line}", node.config().name()), || {
        node.log_since_start().matches(&line).count() > 1
    });
}
