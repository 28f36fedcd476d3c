//! Notices two processes that run on copies of one data directory.
//!
//! Their handshakes are equal. But a process pings on one connection at a time, and never returns to an earlier one.
//! Nothing tells the copy from the original, so this only warns.

use sunstar_base::NodeId;
use sunstar_base::collections::VecMap;

/// How often pings must alternate between two connections before the first warning. Late pings on a connection that
/// was given up alternate a few times too.
const ALTERNATIONS_MIN: u64 = 40;

/// The number of ping alternations between two warnings: about a minute's worth.
const ALTERNATIONS_PER_WARNING: u64 = 600;

/// The connections on which each node has pinged. `S` names a socket.
#[derive(Debug)]
pub(crate) struct CloneDetector<S>(VecMap<NodeId, PingHistory<S>>);

#[derive(Debug)]
struct PingHistory<S> {
    latest: S,
    /// The connection that was used before `latest`.
    previous: S,
    /// How often a ping has returned to `previous`, since a third connection was used.
    alternations: u64,
}

impl<S: Copy + Eq> CloneDetector<S> {
    pub(crate) fn new() -> Self {
        Self(VecMap::new())
    }

    /// Records a ping. Returns whether to warn that two processes are running as `node`.
    pub(crate) fn record_ping(&mut self, node: NodeId, socket: S) -> bool {
        let first = PingHistory { latest: socket, previous: socket, alternations: 0 };
        let pings = self.0.entry(node).or_insert(first);
        if socket == pings.latest {
            return false;
        }
        let alternations = if socket == pings.previous { pings.alternations + 1 } else { 0 };
        *pings = PingHistory { latest: socket, previous: pings.latest, alternations };
        alternations % ALTERNATIONS_PER_WARNING == ALTERNATIONS_MIN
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
