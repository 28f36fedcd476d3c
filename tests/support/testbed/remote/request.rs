//! The requests that a script can send to the testbed.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;

/// One line of input. `do` names the variant, and `node` is a node's number: 1 for `n1`.
///
/// A wait fails after two minutes, and at once if a node that it needs has ended.
#[derive(Debug, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Request {
    /// Returns the session's directory, which the script may use too.
    Directory,
    /// Returns a loopback host that nobody else is given, for a server that the script starts.
    Host,
    /// Lays out nodes that found a cluster, each on a host of its own with the ports 7400 to 7403 for clients, peers,
    /// administration and Redis clients. Starts nothing, and returns their descriptions.
    Prepare { program: PathBuf, nodes: u64 },
    /// Lays out one more node, which the others do not know, and returns its description.
    Add,
    /// Starts a node on the files that it left, and returns its process id without waiting for it. The fields are those
    /// of [`sunstar_testbed::NodeConfig`]; flags stay for later starts.
    Start {
        node: usize,
        #[serde(default)]
        flags: BTreeMap<String, Option<String>>,
        #[serde(default)]
        environment: BTreeMap<String, String>,
        #[serde(default)]
        wrapper: Vec<String>,
    },
    /// Sends a node the signal with this number, unless it has ended.
    Signal { node: usize, signal: i32 },
    /// Returns a node's exit code, the negated number of the signal that ended it, or null while it runs.
    ExitCode { node: usize },
    /// Puts a proxy on the peer address of a node that is down, which delays what other nodes send to it. Returns
    /// the `--peer-addr` to start the node with.
    DelayPeers { node: usize, milliseconds: u64 },
    /// Waits for a node's end, and returns its exit code.
    AwaitExit { node: usize },
    /// Waits until a node's `/health` says that it is healthy.
    AwaitReady { node: usize },
    /// Waits until all nodes are healthy, and all groups have leaders and the newest cluster version allowed.
    AwaitService,
    /// Waits until all nodes are healthy, and the first knows of no problem.
    AwaitHealth,
    /// Waits until a running node leads `group`, and returns its number.
    AwaitLeader { group: u32 },
    /// Waits until all replicas have applied the same entries. Fails if equal entries have left different states.
    AwaitEqualStates,
}
