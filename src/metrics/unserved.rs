//! Which slots no group serves, and how many keys they hold.
//!
//! A group without a leader reports nothing, so its keys are counted by the replicas that are left, or else taken from the
//! last report of a leader that is down.

use std::collections::BTreeMap;

use serde::Serialize;
use sunstar_base::{GroupId, NodeId, SLOT_COUNT};
use sunstar_placement::{GroupInfo, ShardMap};

use crate::digest::Digest;
use crate::rules::named;

/// The slots whose commands fail, as one node sees it.
#[derive(Debug, Serialize)]
pub(crate) struct Unserved {
    groups: Vec<GroupId>,
    slots: u32,
    /// In those of the groups whose count is known.
    keys: u64,
    /// The groups of which no replica has told a count.
    uncounted: Vec<GroupId>,
    /// These counts in a sentence.
    text: String,
}

/// What is known of the nodes.
pub(crate) struct Reports<'a> {
    pub down: &'a [NodeId],
    /// The digests of the nodes that are up.
    pub current: Vec<&'a Digest>,
    /// The last digests of the others.
    pub outdated: Vec<&'a Digest>,
}

impl Unserved {
    /// `None` if all slots are served.
    pub(crate) fn find(map: &ShardMap, reports: &Reports<'_>) -> Option<Self> {
        let (mut groups, mut slots, mut keys, mut uncounted) = (Vec::new(), 0, 0, Vec::new());
        let mut counts = BTreeMap::<GroupId, u32>::new();
        for (first, last, group) in map.ranges() {
            *counts.entry(group).or_default() += u32::from(last - first) + 1;
        }
        for (group, count) in counts {
            if map.group(group).is_some_and(|info| reports.is_unserved(info)) {
                groups.push(group);
                slots += count;
                match reports.keys_of(group) {
                    Some(own) => keys += own,
                    None => uncounted.push(group),
                }
            }
        }
        let held = match uncounted.len() {
            0 => format!("about {keys} keys"),
            count if count == groups.len() => "an unknown number of keys".to_owned(),
            _ => format!("at least {keys} keys"),
        };
        let text = format!(
            "{slots} of {SLOT_COUNT} slots with {held} are not served ({})",
            named(&groups)
        );
        (slots > 0).then_some(Self { groups, slots, keys, uncounted, text })
    }
}

impl Reports<'_> {
    /// A leader that merely sends no digest is not missing.
    fn is_unserved(&self, info: &GroupInfo) -> bool {
        let down = info.members.iter().filter(|it| self.down.contains(it)).count();
        let is_led = || self.current.iter().flat_map(|it| &it.groups).any(|it| it.group == info.id);
        let is_leaderless = self.leaderless_counts(info.id).next().is_some();
        2 * down >= info.members.len() || is_leaderless && !is_led()
    }

    fn keys_of(&self, group: GroupId) -> Option<u64> {
        let claims = self.current.iter().chain(&self.outdated).flat_map(|it| &it.groups);
        let last_claim = || claims.filter(|it| it.group == group).max_by_key(|it| it.term);
        self.leaderless_counts(group).max().or_else(|| last_claim().map(|it| it.keys))
    }

    fn leaderless_counts(&self, group: GroupId) -> impl Iterator<Item = u64> {
        let replicas = self.current.iter().flat_map(|it| &it.leaderless);
        replicas.filter(move |it| it.0 == group).map(|it| it.1)
    }
}
