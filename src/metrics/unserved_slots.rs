//! Which slots no group serves, and how many keys they hold.
//!
//! A group without a leader reports nothing, so its keys are counted by the replicas that are left, or else taken from the
//! last report of a leader that is down.

use std::collections::BTreeMap;

use serde::Serialize;
use sunstar_base::{GroupId, NodeId, SLOT_COUNT, is_majority};
use sunstar_placement::{GroupInfo, ShardMap};

use crate::digest::HealthDigest;
use crate::problem::join_truncated;

/// The slots that are currently unavailable, from one node's point of view.
#[derive(Debug, Serialize)]
pub(crate) struct UnservedSlots {
    groups: Vec<GroupId>,
    slots: u32,
    /// The number of keys in the unavailable groups whose key count is known.
    keys: u64,
    /// The unavailable groups for which no replica has reported a key count.
    uncounted: Vec<GroupId>,
    /// A one-sentence summary of the unavailable slots and keys.
    text: String,
}

/// The liveness and health summaries of all nodes.
pub(crate) struct AllNodesHealth<'a> {
    pub down_nodes: &'a [NodeId],
    /// The health summaries of the nodes that are up.
    pub up_node_digests: Vec<&'a HealthDigest>,
    /// The last health summaries of the nodes that are down.
    pub down_node_digests: Vec<&'a HealthDigest>,
}

impl UnservedSlots {
    /// Finds the unavailable slots. Returns `None` if all slots are served.
    pub(crate) fn find(map: &ShardMap, reports: &AllNodesHealth<'_>) -> Option<Self> {
        let (mut groups, mut slots, mut keys, mut uncounted) = (Vec::new(), 0, 0, Vec::new());
        let mut counts = BTreeMap::<GroupId, u32>::new();
        for (first, last, group) in map.ranges() {
            *counts.entry(group).or_default() += u32::from(last - first) + 1;
        }
        for (group, count) in counts {
            if map.group(group).is_some_and(|info| reports.is_unserved(info)) {
                groups.push(group);
                slots += count;
                match reports.key_count(group) {
                    Some(group_keys) => keys += group_keys,
                    None => uncounted.push(group),
                }
            }
        }
        let keys_text = match uncounted.len() {
            0 => format!("about {keys} keys"),
            count if count == groups.len() => "an unknown number of keys".to_owned(),
            _ => format!("at least {keys} keys"),
        };
        let names = join_truncated(&groups);
        let text =
            format!("{slots} of {SLOT_COUNT} slots with {keys_text} are not served ({names})");
        (slots > 0).then_some(Self { groups, slots, keys, uncounted, text })
    }
}

impl AllNodesHealth<'_> {
    /// Whether a group has lost its majority or is reported as leaderless. A missing report is not enough.
    fn is_unserved(&self, info: &GroupInfo) -> bool {
        let is_lost = !is_majority(&info.members, |it| !self.down_nodes.contains(&it));
        let mut led_groups = self.up_node_digests.iter().flat_map(|it| &it.groups);
        let is_leaderless = self.leaderless_key_counts(info.id).next().is_some();
        is_lost || is_leaderless && !led_groups.any(|it| it.group == info.id)
    }

    fn key_count(&self, group: GroupId) -> Option<u64> {
        let summaries = self.up_node_digests.iter().chain(&self.down_node_digests);
        let claims = summaries.flat_map(|it| &it.groups);
        let last_claim = || claims.filter(|it| it.group == group).max_by_key(|it| it.term);
        self.leaderless_key_counts(group).max().or_else(|| last_claim().map(|it| it.keys))
    }

    fn leaderless_key_counts(&self, group: GroupId) -> impl Iterator<Item = u64> {
        let replicas = self.up_node_digests.iter().flat_map(|it| &it.leaderless);
        replicas.filter(move |it| it.0 == group).map(|it| it.1)
    }
}
