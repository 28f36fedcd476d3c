//! Starts clusters for Redis clients, and fills and asks them.

use std::net::SocketAddr;

use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Shape, wait_for};

use crate::support::{STEADY, testbed};

/// Starts a cluster with stable leaders and Redis ports. Also returns the addresses of those ports.
pub(crate) fn start(shape: Shape, forward: bool) -> (Cluster, Vec<SocketAddr>) {
    start_with(shape, &[STEADY, &format!("--resp-forward={forward}")])
}

/// Starts a cluster with Redis ports, without automatic placement, and with `arguments`.
pub(crate) fn start_with(shape: Shape, arguments: &[&str]) -> (Cluster, Vec<SocketAddr>) {
    testbed().start_resp(shape, &[&["--auto-placement=false"], arguments].concat())
}

/// Starts a cluster like `start`, and connects to its first node.
pub(crate) fn start_connected(shape: Shape, forward: bool) -> (Cluster, Connection) {
    let (cluster, gateways) = start(shape, forward);
    (cluster, Connection::connect(gateways[0]))
}

/// Writes a key of 100 kB for each of `numbers`.
pub(crate) fn fill(redis: &mut Connection, prefix: &str, numbers: std::ops::Range<usize>) {
    for number in numbers {
        assert_eq!(redis.ask(&format!("SETRANGE {prefix}{number} 99999 x")), ":100000");
    }
}

/// Returns a numeric field of `INFO`.
pub(crate) fn info_field(redis: &mut Connection, name: &str) -> u64 {
    let info = redis.ask("INFO");
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.and_then(|it| it.parse().ok()).expect(&info)
}

/// Tries node after node until one executes the command. A node that redirects has not executed it.
pub(crate) fn ask_any(gateways: &[SocketAddr], command: &str) -> String {
    wait_for(&format!("{command} is carried out"), || {
        gateways.iter().find_map(|gateway| {
            let reply = Connection::try_connect(*gateway).ok()?.ask_all(&[command]).ok()?.remove(0);
            (!reply.starts_with("-MOVED") && !reply.starts_with("-CLUSTERDOWN")).then_some(reply)
        })
    })
}
