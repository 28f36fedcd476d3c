//! Divides the process's file descriptors, so that connections cannot exhaust the ones reserved for files and other nodes.
//!
//! ```text
//! 0                                                                                  limit
//! ├─ cores ─┬─ clients ─┬─ links and forwarding ─┼─ admin port ─┼─ peers ─┼─ files ─┤
//!                                              Client         Admin      Peer     ceilings
//! ```
//!
//! The system gives out the lowest free number. A socket is closed at once if its number reaches the *ceiling* of its port,
//! so the numbers above are always left to more important uses. Clients are also counted, by [`FdReservation`]s, because they
//! must leave room below their ceiling for the connections that will forward their commands.
//!
//! Under a low limit the reserves shrink to leave room for clients. If too many connections to the peer port stay silent,
//! the oldest is closed.

use std::collections::VecDeque;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::security::PortKind;

/// The approximate number of descriptors that are open without any connection, per node and per core.
const BASE_FDS_PER_NODE: u64 = 24;
const BASE_FDS_PER_CORE: u64 = 8;

/// The descriptors reserved per node and per core for log segments, snapshots and directories.
const FILE_FDS_PER_NODE: u64 = 8;
const FILE_FDS_PER_CORE: u64 = 12;

/// What glommio adds to both numbers for a core: rings and a timer, and a second descriptor for each open file of the log.
const GLOMMIO_FDS_PER_CORE: u64 = 5;

/// The connections that the administration port serves at once.
const ADMIN_CONNECTION_COUNT: u64 = 64;

/// The descriptors reserved for connections with nodes that are not yet in the shard map.
const JOINING_NODE_FDS: u64 = 16;

/// The lowest limit on connections that await their handshake, per port and core.
const HANDSHAKE_LIMIT_MIN: u64 = 8;

/// The cluster dimensions that determine how many descriptors a node needs internally.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClusterSize {
    pub(super) local_cores: u64,
    pub(super) other_nodes: u64,
    /// The cores of all other nodes together.
    pub(super) remote_cores: u64,
    pub(super) group_count: u64,
    pub(super) is_on_glommio: bool,
}

/// The allocation of the process's descriptor limit to its uses.
#[derive(Clone, Copy, Debug)]
pub(super) struct FdBudget {
    peer_fd_limit: u64,
    admin_fd_limit: u64,
    client_fd_limit: u64,
    /// The maximum number of descriptors for all clients combined.
    client_fds_max: u64,
    /// The maximum number of connections per port that are not yet identified as client or node.
    unidentified_sockets_max: u64,
    core_count: u64,
}

impl FdBudget {
    /// Allocates `limit` descriptors. The reserves are worst-case estimates, so under a low limit each is capped to
    /// leave descriptors for clients.
    pub(super) fn new(limit: u64, size: ClusterSize) -> Self {
        let ClusterSize { local_cores: cores, other_nodes, remote_cores, group_count, .. } = size;
        let executors = if size.is_on_glommio { GLOMMIO_FDS_PER_CORE * cores } else { 0 };
        let spare = limit.saturating_sub(BASE_FDS_PER_NODE + BASE_FDS_PER_CORE * cores + executors);
        // Count one connection from each local core to each other node, plus one from each remote core to this node.
        let ends = cores * other_nodes + remote_cores;
        // Each node pair has a failure detector connection per direction, and each communicating core pair has a link.
        // A core communicates with its counterpart, and with other cores if groups exchange slots or nodes differ in
        // core count.
        let links =
            JOINING_NODE_FDS + 2 * other_nodes + 2 * (cores * remote_cores).min(ends + group_count);
        let direct = cores * remote_cores.min(group_count) + remote_cores * cores.min(group_count);
        let forwards = direct.min(2 * ends);
        let files = (FILE_FDS_PER_NODE + FILE_FDS_PER_CORE * cores + executors).min(spare / 4);
        let (peers, admin) = (links.min(spare / 16), ADMIN_CONNECTION_COUNT.min(spare / 16));
        let shared = spare - files - peers - admin;
        Self {
            peer_fd_limit: limit - files,
            admin_fd_limit: limit - files - peers,
            client_fd_limit: limit - files - peers - admin,
            client_fds_max: shared - (links + forwards).min(shared / 3 * 2),
            unidentified_sockets_max: spare / 8,
            core_count: cores,
        }
    }

    /// Whether `socket`'s descriptor number is below the limit for `port`. Higher numbers are kept for other uses.
    pub(super) fn allows_socket(self, port: PortKind, socket: &impl AsRawFd) -> bool {
        let ceiling = match port {
            PortKind::Peer => self.peer_fd_limit,
            PortKind::Admin => self.admin_fd_limit,
            PortKind::Client | PortKind::Resp => self.client_fd_limit,
        };
        u64::try_from(socket.as_raw_fd()).is_ok_and(|number| number < ceiling)
    }
}

/// The number of file descriptors reserved for a node's clients, shared by all cores to enforce the limit.
#[derive(Debug, Default)]
pub(super) struct FdReservations(Arc<AtomicU64>);

/// A client's reservation of file descriptors, released on drop.
#[derive(Debug)]
pub(super) struct FdReservation {
    total_in_use: Arc<AtomicU64>,
    count: u64,
}

impl FdReservations {
    /// Reserves `count` descriptors. Returns `None` if that would exceed the client budget.
    pub(super) fn try_acquire(&self, count: u64, budget: FdBudget) -> Option<FdReservation> {
        let before = self.0.fetch_add(count, Ordering::Relaxed);
        let permit = FdReservation { total_in_use: self.0.clone(), count };
        (before + count <= budget.client_fds_max).then_some(permit)
    }
}

impl Drop for FdReservation {
    fn drop(&mut self) {
        self.total_in_use.fetch_sub(self.count, Ordering::Relaxed);
    }
}

/// A core's new connections that may be from other nodes, and so were accepted without counting against the clients'
/// share of file descriptors. `S` identifies a socket.
pub(super) struct UnidentifiedSockets<S> {
    peer_port_sockets: VecDeque<S>,
    client_port_sockets: VecDeque<S>,
}

impl<S: Copy> UnidentifiedSockets<S> {
    pub(super) const fn new() -> Self {
        Self { peer_port_sockets: VecDeque::new(), client_port_sockets: VecDeque::new() }
    }

    /// Adds a connection. Over the limit, returns the oldest one that `is_silent`, for the caller to close. Rejecting
    /// the newest instead would let idle sockets lock out other nodes.
    pub(super) fn add(
        &mut self,
        socket: S,
        port: PortKind,
        budget: FdBudget,
        is_silent: impl Fn(S) -> bool,
    ) -> Option<S> {
        let limit = budget.unidentified_sockets_max;
        // The peer port's limit is not divided among the cores, because only core 0 accepts there.
        let (queue, max) = match port {
            PortKind::Peer => (&mut self.peer_port_sockets, limit),
            _ => (&mut self.client_port_sockets, limit / budget.core_count),
        };
        while queue.pop_front_if(|oldest| !is_silent(*oldest)).is_some() {}
        queue.push_back(socket);
        if queue.len() as u64 > max.max(HANDSHAKE_LIMIT_MIN) { queue.pop_front() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER_SIZE: ClusterSize = ClusterSize {
        local_cores: 6,
        other_nodes: 2,
        remote_cores: 12,
        group_count: 18,
        is_on_glommio: false,
    };

    #[test]
    fn every_use_gets_descriptors_under_any_valid_limit() {
        for limit in [256, 400, 1_024, 65_536, u64::MAX] {
            let it = FdBudget::new(limit, CLUSTER_SIZE);
            let FdBudget { client_fds_max, client_fd_limit, admin_fd_limit, peer_fd_limit, .. } =
                it;
            let steps =
                [32, client_fds_max, client_fd_limit, admin_fd_limit, peer_fd_limit, limit - 32];
            assert!(steps.is_sorted_by(|low, high| low < high), "{it:?}");
        }
        assert!(FdBudget::new(65_536, CLUSTER_SIZE).client_fds_max > 64_000);
        assert_eq!(FdBudget::new(3, CLUSTER_SIZE).client_fds_max, 0);
    }

    #[test]
    fn thirty_large_nodes_leave_most_descriptors_to_clients() {
        let (local_cores, other_nodes, group_count) = (32, 29, 960);
        let remote_cores = other_nodes * local_cores;
        let large =
            ClusterSize { local_cores, other_nodes, remote_cores, group_count, ..CLUSTER_SIZE };
        assert!(FdBudget::new(65_536, large).client_fds_max > 50_000);
    }

    #[test]
    fn rejected_or_dropped_permit_reserves_nothing() {
        let (permits, budget) = (FdReservations::default(), FdBudget::new(400, CLUSTER_SIZE));
        let all = permits.try_acquire(budget.client_fds_max, budget);
        assert!(all.is_some() && permits.try_acquire(1, budget).is_none());
        drop(all);
        assert!(permits.try_acquire(budget.client_fds_max, budget).is_some());
    }

    #[test]
    fn only_connections_without_a_handshake_are_evicted() {
        let (mut sockets, budget) = (UnidentifiedSockets::new(), FdBudget::new(400, CLUSTER_SIZE));
        let displaced =
            (0..100).filter_map(|it| sockets.add(it, PortKind::Peer, budget, |it| it % 30 == 0));
        assert_eq!(displaced.collect::<Vec<_>>(), [0, 30]);
    }
}
