//! Assigns new Redis connections to cores round-robin. Otherwise the first core to wake would get all connections that
//! arrive together.
//!
//! Only one core can execute a group's commands, but any core can serve a connection. So if few cores execute commands,
//! they get no connections.

use sunstar_base::{CoreId, NodeId};
use sunstar_placement::ShardMap;

/// Cores that execute commands get no connections if all cores outnumber them by at least this factor. With a smaller
/// factor, the remaining cores would saturate first.
const DEDICATED_CORES_RATIO: usize = 4;

#[derive(Debug, Default)]
pub(super) struct ConnectionBalancer {
    /// The cores that receive connections, computed from the shard map of `epoch`.
    eligible_cores: Vec<CoreId>,
    epoch: Option<u64>,
    cursor: usize,
}

impl ConnectionBalancer {
    /// Creates the balancer of `core`. Balancers are independent, so each starts at a different offset.
    pub(super) fn new(core: CoreId) -> Self {
        Self { cursor: core.0.into(), ..Self::default() }
    }

    pub(super) fn next_core(&mut self, map: &ShardMap, node: NodeId, smp: u16) -> CoreId {
        if self.epoch.replace(map.epoch) != Some(map.epoch) {
            let owners = map.owning_groups();
            let executes =
                |core| map.groups_on_core(node, core, smp).any(|it| owners.contains(&it.id));
            self.eligible_cores = eligible_cores(smp, executes);
        }
        self.cursor = (self.cursor + 1) % self.eligible_cores.len();
        self.eligible_cores[self.cursor]
    }
}

fn eligible_cores(smp: u16, executes: impl Fn(CoreId) -> bool) -> Vec<CoreId> {
    let all = (0..smp).map(CoreId);
    let spares =
        all.clone().filter(|&core| executes(core)).count() * DEDICATED_CORES_RATIO <= smp.into();
    all.filter(|&core| !(spares && executes(core))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executing_cores_get_no_connections_only_if_they_are_few() {
        let serving = |smp, executing: &[u16]| -> Vec<_> {
            eligible_cores(smp, |core| executing.contains(&core.0)).iter().map(|it| it.0).collect()
        };
        assert_eq!(serving(1, &[0]), [0]);
        assert_eq!(serving(3, &[1]), [0, 1, 2]);
        assert_eq!(serving(4, &[1]), [0, 2, 3]);
        assert_eq!(serving(4, &[1, 2]), [0, 1, 2, 3]);
        assert_eq!(serving(2, &[]), [0, 1]);
    }
}
