//! Assigns new Redis connections to cores round-robin. Otherwise the first core to wake would get all connections that
//! arrive together.
//!
//! Only one core can execute a group's commands, but any core can serve a connection. So if few cores execute commands,
//! they get no connections.

use sunstar_base::{CoreId, NodeId};
use sunstar_placement::ShardMap;

/// If at most 1/N of the cores execute commands, those cores get no connections; this is N. With a larger fraction, the
/// remaining cores would saturate first.
const EXEMPT_CORES_DIVISOR: usize = 4;

#[derive(Debug, Default)]
pub(super) struct ConnectionBalancer {
    /// The cores that receive connections, computed from the shard map of `epoch`.
    cores: Vec<CoreId>,
    epoch: Option<u64>,
    cursor: usize,
}

impl ConnectionBalancer {
    /// Creates the balancer of `core`. Balancers are independent, so each starts at a different offset.
    pub(super) fn new(core: CoreId) -> Self {
        Self { cursor: core.0.into(), ..Self::default() }
    }

    /// The core for the next connection.
    pub(super) fn next_core(&mut self, map: &ShardMap, node: NodeId, smp: u16) -> CoreId {
        if self.epoch.replace(map.epoch) != Some(map.epoch) {
            let owners = map.owning_groups();
            let executes = |core| map.groups_on(node, core, smp).any(|it| owners.contains(&it.id));
            self.cores = serving_cores(smp, executes);
        }
        self.cursor = (self.cursor + 1) % self.cores.len();
        self.cores[self.cursor]
    }
}

fn serving_cores(smp: u16, executes: impl Fn(CoreId) -> bool) -> Vec<CoreId> {
    let all = (0..smp).map(CoreId);
    let spares =
        all.clone().filter(|&core| executes(core)).count() * EXEMPT_CORES_DIVISOR <= smp.into();
    all.filter(|&core| !(spares && executes(core))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executing_cores_get_no_connections_only_if_they_are_few() {
        let serving = |smp, executing: &[u16]| -> Vec<_> {
            serving_cores(smp, |core| executing.contains(&core.0)).iter().map(|it| it.0).collect()
        };
        assert_eq!(serving(1, &[0]), [0]);
        assert_eq!(serving(3, &[1]), [0, 1, 2]);
        assert_eq!(serving(4, &[1]), [0, 2, 3]);
        assert_eq!(serving(4, &[1, 2]), [0, 1, 2, 3]);
        assert_eq!(serving(2, &[]), [0, 1]);
    }
}
