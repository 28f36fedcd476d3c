//! Notices two processes that run on copies of one data directory.
//!
//! Their handshakes are equal. But a process pings on one connection at a time, and never returns to an earlier one.
//! Nothing tells the copy from the original, so this only warns.

use sunstar_base::NodeId;
use sunstar_base::collections::VecMap;

/// How often pings must alternate between two connections before the first warning. Late pings on a connection that
/// was given up alternate a few times too.
const ALTERNATIONS_MIN: u64 = 40;

/// How often a node's pings switch between two connections before the duplicate-node warning repeats: about 1 min.
const ALTERNATIONS_PER_WARNING: u64 = 600;

/// The connections on which each node has pinged. `S` names a socket.
#[derive(Debug)]
pub(crate) struct CloneDetector<S>(VecMap<NodeId, PingHistory<S>>);

#[derive(Debug)]
struct PingHistory<S> {
    latest_socket: S,
    /// The connection on which the node's pings arrived before `latest_socket`.
    previous_socket: S,
    /// How often the node's pings have switched back and forth between the same two connections.
    socket_switches: u64,
}

impl<S: Copy + Eq> CloneDetector<S> {
    pub(crate) fn new() -> Self {
        Self(VecMap::new())
    }

    /// Records a ping. Returns whether to warn that two processes are running as `node`.
    pub(crate) fn record_ping(&mut self, node: NodeId, socket: S) -> bool {
        let first =
            PingHistory { latest_socket: socket, previous_socket: socket, socket_switches: 0 };
        let pings = self.0.entry(node).or_insert(first);
        if socket == pings.latest_socket {
            return false;
        }
        let socket_switches =
            if socket == pings.previous_socket { pings.socket_switches + 1 } else { 0 };
        let previous_socket = pings.latest_socket;
        *pings = PingHistory { latest_socket: socket, previous_socket, socket_switches };
        socket_switches % ALTERNATIONS_PER_WARNING == ALTERNATIONS_MIN
    }

    /// Forgets a node's pings, because one of its connections has closed and the socket's ID may be reused.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_warnings(sockets: impl Iterator<Item = u32>) -> usize {
        let mut clones = CloneDetector::new();
        sockets.filter(|&socket| clones.record_ping(NodeId(2), socket)).count()
    }

    #[test]
    fn two_processes_cause_a_warning_and_a_reconnect_does_not() {
        assert_eq!(count_warnings((0..1_000).map(|ping| ping % 2)), 2);
        assert_eq!(count_warnings((0..1_000).map(|ping| ping / 20 + ping % 2)), 0, "late pings");
    }
}
