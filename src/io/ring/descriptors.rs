//! Divides the process's file descriptors, so that no use of a port takes those that files and other nodes need.
//!
//! ```text
//! 0                                                                                  limit
//! ├─ cores ─┬─ clients ─┬─ links and forwarding ─┼─ admin port ─┼─ peers ─┼─ files ─┤
//!                                              Client         Admin      Peer     ceilings
//! ```
//!
//! The system gives out the lowest free number. A socket is closed at once if its number reaches the *ceiling* of its port,
//! so the numbers above are always left to more important uses. Clients are also counted, by [`Permit`]s, because they
//! must leave room below their ceiling for the connections that will forward their commands.

use std::collections::VecDeque;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::security::Port;

/// About how many descriptors a node has open without any connection: these, and `FIXED_PER_CORE` for each core.
const FIXED: u64 = 24;
const FIXED_PER_CORE: u64 = 8;

/// The files that a node opens for a while, and each of its cores: a few log segments, snapshots and directories.
const FILES: u64 = 8;
const FILES_PER_CORE: u64 = 12;

/// The connections that the administration port serves at once.
const ADMINISTRATORS: u64 = 64;

/// The connections with nodes that are not in the shard map yet.
const JOINERS: u64 = 16;

/// The fewest connections that may wait at a port of one core until they say who they are.
const STRANGERS_MIN: u64 = 8;

/// What decides how many descriptors a node needs for itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    pub(super) cores: u64,
    pub(super) other_nodes: u64,
    /// The cores of all other nodes together.
    pub(super) other_cores: u64,
    pub(super) groups: u64,
    /// Whether gateways have two connections to each node, rather than one to each core.
    pub(super) has_relays: bool,
}

/// The division of one limit on descriptors.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    peer_ceiling: u64,
    admin_ceiling: u64,
    client_ceiling: u64,
    /// The most descriptors of all clients together.
    clients_max: u64,
    /// The most connections of a port that may turn out to be a node's.
    strangers_max: u64,
    cores: u64,
}

impl Budget {
    /// Divides `limit`. Demands are worst cases, so under a low limit each gets only a part, and clients are still served.
    pub(super) fn new(limit: u64, demand: Demand) -> Self {
        let Demand { cores, other_nodes, other_cores, groups, has_relays } = demand;
        let spare = limit.saturating_sub(FIXED + FIXED_PER_CORE * cores);
        // Each core here with each other node, and each core there with this node.
        let ends = cores * other_nodes + other_cores;
        // Two nodes have a failure detector in each direction, and two cores that talk a link. A core talks to its counterpart,
        // and to further cores for groups that exchange slots or whose nodes differ in size.
        let links = JOINERS + 2 * other_nodes + 2 * (cores * other_cores).min(ends + groups);
        let direct = cores * other_cores.min(groups) + other_cores * cores.min(groups);
        let forwards = if has_relays { direct.min(2 * ends) } else { direct };
        let files = (FILES + FILES_PER_CORE * cores).min(spare / 4);
        let (peers, admin) = (links.min(spare / 16), ADMINISTRATORS.min(spare / 16));
        let shared = spare - files - peers - admin;
        Self {
            peer_ceiling: limit - files,
            admin_ceiling: limit - files - peers,
            client_ceiling: limit - files - peers - admin,
            clients_max: shared - (links + forwards).min(shared / 3 * 2),
            strangers_max: spare / 8,
            cores,
        }
    }

    /// Whether a socket that belongs to this kind of port, here or at another node, may keep its descriptor.
    pub(super) fn admits(self, port: Port, socket: &impl AsRawFd) -> bool {
        let ceiling = match port {
            Port::Peer => self.peer_ceiling,
            Port::Admin => self.admin_ceiling,
            Port::Client | Port::Resp => self.client_ceiling,
        };
        u64::try_from(socket.as_raw_fd()).is_ok_and(|number| number < ceiling)
    }
}

/// Counts the descriptors of a node's clients, on all cores.
#[derive(Debug, Default)]
pub(super) struct Permits(Arc<AtomicU64>);

/// A client's right to some descriptors, until this is dropped.
#[derive(Debug)]
pub(super) struct Permit {
    taken: Arc<AtomicU64>,
    count: u64,
}

impl Permits {
    /// A permit for `count` descriptors, unless clients would then have more than the budget gives them.
    pub(super) fn take(&self, count: u64, budget: Budget) -> Option<Permit> {
        let before = self.0.fetch_add(count, Ordering::Relaxed);
        let permit = Permit { taken: self.0.clone(), count };
        (before + count <= budget.clients_max).then_some(permit)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.taken.fetch_sub(self.count, Ordering::Relaxed);
    }
}

/// A core's latest connections that were let in without a permit, because they may be another node's. `S` names a socket.
pub(super) struct Strangers<S> {
    at_peer_port: VecDeque<S>,
    at_client_port: VecDeque<S>,
}

impl<S: Copy> Strangers<S> {
    pub(super) const fn new() -> Self {
        Self { at_peer_port: VecDeque::new(), at_client_port: VecDeque::new() }
    }

    /// Adds a connection. Returns the oldest that `is_silent`, to be closed, if too many have come since. Refusing the
    /// newest instead would let idle sockets lock the other nodes out.
    pub(super) fn add(
        &mut self,
        socket: S,
        port: Port,
        budget: Budget,
        is_silent: impl Fn(S) -> bool,
    ) -> Option<S> {
        // Only core 0 accepts at the peer port.
        let (queue, max) = match port {
            Port::Peer => (&mut self.at_peer_port, budget.strangers_max),
            _ => (&mut self.at_client_port, budget.strangers_max / budget.cores),
        };
        while queue.pop_front_if(|oldest| !is_silent(*oldest)).is_some() {}
        queue.push_back(socket);
        if queue.len() as u64 > max.max(STRANGERS_MIN) { queue.pop_front() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEMAND: Demand =
        Demand { cores: 6, other_nodes: 2, other_cores: 12, groups: 18, has_relays: true };

    #[test]
    fn every_use_gets_a_part_of_any_limit_that_a_node_starts_with() {
        for limit in [256, 400, 1_024, 65_536, u64::MAX] {
            let it = Budget::new(limit, DEMAND);
            let steps = [
                32,
                it.clients_max,
                it.client_ceiling,
                it.admin_ceiling,
                it.peer_ceiling,
                limit - 32,
            ];
            assert!(steps.is_sorted_by(|low, high| low < high), "{it:?}");
        }
        assert!(Budget::new(65_536, DEMAND).clients_max > 64_000);
        assert_eq!(Budget::new(3, DEMAND).clients_max, 0);
    }

    #[test]
    fn thirty_large_nodes_leave_most_descriptors_to_clients() {
        let large =
            Demand { cores: 32, other_nodes: 29, other_cores: 29 * 32, groups: 960, ..DEMAND };
        assert!(Budget::new(65_536, large).clients_max > 50_000);
        assert!(Budget::new(65_536, Demand { has_relays: false, ..large }).clients_max < 25_000);
    }

    #[test]
    fn a_permit_that_is_refused_or_dropped_takes_nothing() {
        let (permits, budget) = (Permits::default(), Budget::new(400, DEMAND));
        let all = permits.take(budget.clients_max, budget);
        assert!(all.is_some() && permits.take(1, budget).is_none());
        drop(all);
        assert!(permits.take(budget.clients_max, budget).is_some());
    }

    #[test]
    fn only_a_stranger_that_is_still_silent_is_displaced() {
        let (mut strangers, budget) = (Strangers::new(), Budget::new(400, DEMAND));
        let displaced =
            (0..100).filter_map(|it| strangers.add(it, Port::Peer, budget, |it| it % 30 == 0));
        assert_eq!(displaced.collect::<Vec<_>>(), [0, 30]);
    }
}
