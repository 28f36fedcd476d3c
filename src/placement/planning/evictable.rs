//! Estimates how much data a node can be assigned beyond `maxmemory`, because it may be evicted.
//!
//! A `volatile` policy never evicts a key without a TTL. Planning uses one limit per node, whichever groups it gets, so
//! the limit assumes the groups with the largest share of such keys.

use std::collections::BTreeMap;

use sunstar_base::GroupId;

use super::report::NodeState;

/// The groups with unevictable bytes, sorted by descending unevictable share.
#[derive(Debug)]
pub(super) struct EvictionEstimate(Vec<GroupBytes>);

/// The bytes of one group, by whether the policy may evict them.
#[derive(Clone, Copy, Debug)]
struct GroupBytes {
    unevictable: u64,
    evictable: u64,
}

impl EvictionEstimate {
    /// Builds the estimate from the nodes' reports, oldest first. A group without eviction data counts as unevictable.
    pub(super) fn from_reports(states: &[&NodeState]) -> Self {
        let (mut presumed, mut reported) = (BTreeMap::new(), BTreeMap::new());
        for state in states.iter().filter(|it| it.evicts) {
            let unevictable: BTreeMap<GroupId, u64> = state.kept.iter().copied().collect();
            for &(group, bytes) in state.loaded_replicas() {
                match unevictable.get(&group) {
                    Some(&unevictable) => reported.insert(
                        group,
                        GroupBytes { unevictable, evictable: bytes.saturating_sub(unevictable) },
                    ),
                    None => presumed.insert(group, GroupBytes { unevictable: bytes, evictable: 0 }),
                };
            }
        }
        presumed.extend(reported);
        let mut groups: Vec<GroupBytes> =
            presumed.into_values().filter(|it| it.unevictable > 0).collect();
        groups.sort_by_key(|it| (u128::from(it.evictable) << 64) / u128::from(it.unevictable));
        Self(groups)
    }

    /// Returns the minimum evictable bytes on a node with `kept` unevictable bytes; `u64::MAX` if all such data fits.
    pub(super) fn min_evictable_bytes(&self, mut kept: u64) -> u64 {
        let mut sum = 0;
        for group in &self.0 {
            if kept < group.unevictable {
                let part =
                    u128::from(group.evictable) * u128::from(kept) / u128::from(group.unevictable);
                return sum + u64::try_from(part).expect("a part of the group's bytes");
            }
            (kept, sum) = (kept - group.unevictable, sum + group.evictable);
        }
        u64::MAX
    }
}
