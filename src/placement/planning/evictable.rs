//! Estimates how much data a node can be assigned beyond `maxmemory`, given that it can evict the excess.
//!
//! A `volatile` policy never evicts a key without a TTL. A node's limit must hold whichever groups it gets, so the
//! estimate assumes the worst case: the groups with the largest share of keys without a TTL.

use sunstar_base::GroupId;
use sunstar_base::collections::{ColdSort, VecMap};

use super::report::NodeState;

/// The groups with unevictable bytes, sorted by descending unevictable share.
#[derive(Debug)]
pub(super) struct EvictionEstimate(Vec<GroupBytesByEvictability>);

/// The bytes of one group, by whether the policy may evict them.
#[derive(Clone, Copy, Debug)]
struct GroupBytesByEvictability {
    unevictable_bytes: u64,
    evictable_bytes: u64,
}

impl EvictionEstimate {
    /// Builds the estimate from the nodes' reports, oldest first. A group without eviction data counts as unevictable.
    pub(super) fn from_reports(states: &[&NodeState]) -> Self {
        let (mut presumed, mut reported) = (VecMap::new(), VecMap::new());
        for state in states.iter().filter(|it| it.evicts) {
            let kept: VecMap<GroupId, u64> = state.kept.iter().copied().collect();
            for &(group, bytes) in state.loaded_replicas() {
                let unevictable_bytes = kept.get(&group).copied().unwrap_or(bytes);
                let evictable_bytes = bytes.saturating_sub(unevictable_bytes);
                let map = if kept.contains_key(&group) { &mut reported } else { &mut presumed };
                map.insert(group, GroupBytesByEvictability { unevictable_bytes, evictable_bytes });
            }
        }
        presumed.extend(reported);
        presumed.retain(|_, it| it.unevictable_bytes > 0);
        let mut groups: Vec<_> = presumed.into_values().collect();
        groups.cold_sort_by_key(|it| {
            (u128::from(it.evictable_bytes) << 64) / u128::from(it.unevictable_bytes)
        });
        Self(groups)
    }

    /// Returns the fewest evictable bytes that come with `kept` bytes of unevictable data, since groups hold both.
    /// Returns `u64::MAX` if `kept` covers all unevictable data.
    pub(super) fn min_evictable_bytes(&self, mut kept: u64) -> u64 {
        let mut sum = 0;
        for &GroupBytesByEvictability { unevictable_bytes, evictable_bytes } in &self.0 {
            if kept < unevictable_bytes {
                let part =
                    u128::from(evictable_bytes) * u128::from(kept) / u128::from(unevictable_bytes);
                return sum + u64::try_from(part).expect("a part of the group's bytes");
            }
            (kept, sum) = (kept - unevictable_bytes, sum + evictable_bytes);
        }
        u64::MAX
    }
}
