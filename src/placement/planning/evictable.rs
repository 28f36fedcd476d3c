//! How much a node can be given beyond `maxmemory`, because the policy may evict it.
//!
//! A `volatile` policy never evicts a key without a lifetime. Planning has one limit for each node, whichever groups it
//! gets, so the limit presumes those groups that have the largest share of such keys.

use std::collections::BTreeMap;

use sunstar_base::GroupId;

use super::report::NodeState;

/// The groups that have bytes which may not be evicted, those with the largest share of them first.
#[derive(Debug)]
pub(super) struct Evictable(Vec<Mix>);

/// The bytes of one group, by whether the policy may evict them.
#[derive(Clone, Copy, Debug)]
struct Mix {
    kept: u64,
    evictable: u64,
}

impl Evictable {
    /// `states`: the nodes' last reports, the latest last. A group of which no member says what it keeps, keeps all.
    pub(super) fn of(states: &[&NodeState]) -> Self {
        let (mut presumed, mut said) = (BTreeMap::new(), BTreeMap::new());
        for state in states.iter().filter(|it| it.evicts) {
            let kept: BTreeMap<GroupId, u64> = state.kept.iter().copied().collect();
            for &(group, bytes) in state.whole_replicas() {
                match kept.get(&group) {
                    Some(&kept) => {
                        said.insert(group, Mix { kept, evictable: bytes.saturating_sub(kept) })
                    }
                    None => presumed.insert(group, Mix { kept: bytes, evictable: 0 }),
                };
            }
        }
        presumed.extend(said);
        let mut groups: Vec<Mix> = presumed.into_values().filter(|it| it.kept > 0).collect();
        groups.sort_by_key(|it| (u128::from(it.evictable) << 64) / u128::from(it.kept));
        Self(groups)
    }

    /// The fewest evictable bytes that come with `kept` bytes of others; `u64::MAX` if the cluster has no more of those.
    pub(super) fn beside(&self, mut kept: u64) -> u64 {
        let mut sum = 0;
        for group in &self.0 {
            if kept < group.kept {
                let part = u128::from(group.evictable) * u128::from(kept) / u128::from(group.kept);
                return sum + u64::try_from(part).expect("a part of the group's bytes");
            }
            (kept, sum) = (kept - group.kept, sum + group.evictable);
        }
        u64::MAX
    }
}
