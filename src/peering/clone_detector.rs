//! Notices two processes that run on copies of one data directory.
//!
//! Their handshakes are equal. But a process pings on one connection at a time, and never returns to an earlier one.
//! Nothing tells the copy from the original, so this only warns.

use sunstar_base::NodeId;
use sunstar_base::collections::VecMap;

/// How many times a node's pings must switch between two connections before it is reported as running twice. A few
/// switches are normal after a reconnect, when late pings still arrive on the old connection.
const SOCKET_SWITCHES_MIN: u64 = 40;

/// Pings that alternate between two connections reveal a node running twice. The warning repeats after this many
/// alternations, or about once a minute.
const SOCKET_SWITCHES_PER_WARNING: u64 = 600;

/// Detects two processes with one node ID, by pings that alternate between connections. `S` identifies a socket.
#[derive(Debug)]
pub(crate) struct CloneDetector<S>(VecMap<NodeId, PingHistory<S>>);

#[derive(Debug)]
struct PingHistory<S> {
    latest_socket: S,
    /// The connection on which the node's pings arrived before `latest_socket`.
    previous_socket: S,
    /// How often a node's pings have alternated between two connections, a sign that two processes use its identity.
    socket_switch_count: u64,
}

impl<S: Copy + Eq> CloneDetector<S> {
    pub(crate) fn new() -> Self {
        Self(VecMap::new())
    }

    /// Records a ping. Returns whether to warn that two processes are running as `node`.
    pub(crate) fn record_ping(&mut self, node: NodeId, socket: S) -> bool {
        let first =
            PingHistory { latest_socket: socket, previous_socket: socket, socket_switch_count: 0 };
        let pings = self.0.entry(node).or_insert(first);
        if socket == pings.latest_socket {
            return false;
        }
        let socket_switch_count =
            if socket == pings.previous_socket { pings.socket_switch_count + 1 } else { 0 };
        let previous_socket = pings.latest_socket;
        *pings = PingHistory { latest_socket: socket, previous_socket, socket_switch_count };
        socket_switch_count % SOCKET_SWITCHES_PER_WARNING == SOCKET_SWITCHES_MIN
    }

    /// Forgets a node's pings, because one of its connections has closed and the socket's ID may be reused.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_clone_warnings(sockets: impl Iterator<Item = u32>) -> usize {
        let mut clones = CloneDetector::new();
        sockets.filter(|&socket| clones.record_ping(NodeId(2), socket)).count()
    }

    #[test]
    fn two_processes_cause_a_warning_and_a_reconnect_does_not() {
        assert_eq!(count_clone_warnings((0..1_000).map(|ping| ping % 2)), 2);
        let reconnecting = (0..1_000).map(|ping| ping / 20 + ping % 2);
        assert_eq!(count_clone_warnings(reconnecting), 0, "late pings");
    }
}
