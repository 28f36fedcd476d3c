//! Deals new Redis connections to the cores in turn. The core that wakes first would otherwise get
//! all that arrive together.
//!
//! Only one core can execute a group's commands, but any can serve a connection. So where few cores
//! execute, those get no connections.

use sunstar_base::{CoreId, NodeId};
use sunstar_placement::ShardMap;

/// Cores that execute get no connections if they are at most one in `SPARED_PART`. If they were
/// more, the other cores would be full first.
const SPARED_PART: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Dealer {
    /// The cores that get connections by the map of `epoch`.
    cores: Vec<CoreId>,
    epoch: Option<u64>,
    dealt: usize,
}

impl Dealer {
    /// The dealer of `core`. The cores deal independently, so each begins at another core.
    pub(super) fn new(core: CoreId) -> Self {
        Self { dealt: core.0.into(), ..Self::default() }
    }

    /// The core for the next connection.
    pub(super) fn deal(&mut self, map: &ShardMap, node: NodeId, smp: u16) -> CoreId {
        if self.epoch.replace(map.epoch) != Some(map.epoch) {
            let owners = map.owning_groups();
            let executes = |core| map.groups_on(node, core, smp).any(|it| owners.contains(&it.id));
            self.cores = serving_cores(smp, executes);
        }
        self.dealt = (self.dealt + 1) % self.cores.len();
        self.cores[self.dealt]
    }
}

fn serving_cores(smp: u16, executes: impl Fn(CoreId) -> bool) -> Vec<CoreId> {
    let all = (0..smp).map(CoreId);
    let spares = all.clone().filter(|&core| executes(core)).count() * SPARED_PART <= smp.into();
    all.filter(|&core| !(spares && executes(core))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cores_that_execute_are_spared_only_if_they_are_few() {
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
