//! Assigns new Redis connections to cores round-robin. Otherwise the first core to wake would get all connections that
//! arrive together.
//!
//! Only one core can execute a group's commands, but any core can serve a connection. So if few cores execute commands,
//! they get no connections.

use sunstar_base::{CoreId, NodeId};
use sunstar_placement::ShardMap;

/// If at most one in this many cores executes commands, those cores get no client connections. If more were exempt, the
/// cores left to handle the connections would become the bottleneck.
const CORES_PER_DEDICATED_CORE: usize = 4;

#[derive(Debug, Default)]
pub(super) struct ConnectionBalancer {
    /// The cores that receive connections, computed from the shard map of `shard_map_epoch`.
    cores_accepting_connections: Vec<CoreId>,
    shard_map_epoch: Option<u64>,
    cursor: usize,
}

impl ConnectionBalancer {
    /// Creates the connection balancer of `core`. Each core has its own, so each starts its round-robin elsewhere.
    pub(super) fn new(core: CoreId) -> Self {
        Self { cursor: core.0.into(), ..Self::default() }
    }

    pub(super) fn next_core(&mut self, map: &ShardMap, node: NodeId, smp: u16) -> CoreId {
        if self.shard_map_epoch.replace(map.epoch) != Some(map.epoch) {
            let owners = map.owning_groups();
            let executes =
                |core| map.groups_on_core(node, core, smp).any(|it| owners.contains(&it.id));
            self.cores_accepting_connections = cores_accepting_connections(smp, executes);
        }
        self.cursor = (self.cursor + 1) % self.cores_accepting_connections.len();
        self.cores_accepting_connections[self.cursor]
    }
}

fn cores_accepting_connections(smp: u16, executes: impl Fn(CoreId) -> bool) -> Vec<CoreId> {
    let all = (0..smp).map(CoreId);
    let spares =
        all.clone().filter(|&core| executes(core)).count() * CORES_PER_DEDICATED_CORE <= smp.into();
    all.filter(|&core| !(spares && executes(core))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executing_cores_get_no_connections_only_if_they_are_few() {
        let serving = |smp, executing: &[u16]| -> Vec<_> {
            let cores = cores_accepting_connections(smp, |core| executing.contains(&core.0));
            cores.iter().map(|it| it.0).collect()
        };
        assert_eq!(serving(1, &[0]), [0]);
        assert_eq!(serving(3, &[1]), [0, 1, 2]);
        assert_eq!(serving(4, &[1]), [0, 2, 3]);
        assert_eq!(serving(4, &[1, 2]), [0, 1, 2, 3]);
        assert_eq!(serving(2, &[]), [0, 1]);
    }
}
