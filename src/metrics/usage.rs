//! Data sizes and command rates by group and slot, and the hottest and largest keys. Commands are sampled, and averaged
//! over about ten seconds.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sunstar_base::collections::ColdSort;
use sunstar_base::{GroupId, Micros, SLOT_COUNT};
use sunstar_placement::RangeUsage;
use sunstar_reactor::{CoreUsage, KeyUsage};

/// The maximum length of the lists of hottest and largest keys.
const TOP_KEYS_MAX: usize = 10;

/// The number of slot ranges in which a group's usage is reported to the shard master, excluding large slots.
const SLOT_RANGES_MAX: usize = 32;

/// The inverse of a new reading's weight in the moving average.
const MOVING_AVERAGE_SPAN: u64 = 4;

/// Data sizes and command rates of the groups that a node leads, or of the whole cluster. Nodes exchange this as JSON:
/// add fields, but never change the type of one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyspaceUsage {
    /// The usage of each group, ascending by ID.
    pub groups: Vec<GroupSlotUsage>,
    /// The rates of reads that this node serves as a follower. They are added to `groups` when node reports are combined.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) followed: Vec<GroupSlotUsage>,
    /// The most accessed keys with their commands per minute, in descending order.
    pub hottest: Vec<TopKey>,
    /// The largest keys with their sizes in bytes, in descending order.
    pub largest: Vec<TopKey>,
}

/// One group's data size and command rate per slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupSlotUsage {
    /// The group's ID.
    pub group: GroupId,
    /// `(slot, bytes, commands per minute)` for each slot with keys or commands, ascending.
    pub slots: Vec<(u16, u64, u64)>,
}

/// One of the hottest or largest keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopKey {
    /// The key's first 128 bytes, with everything but printable ASCII escaped.
    pub key: String,
    /// The key's hash slot.
    pub slot: u16,
    /// The key's database; `None` in the list of hottest keys.
    pub database: Option<u8>,
    /// Commands per minute for a hot key, or bytes for a large key.
    pub amount: u64,
}

/// Moving averages of commands per minute, by slot and by key.
#[derive(Debug, Default)]
pub(crate) struct CommandRates {
    by_slot: Vec<u64>,
    follower_reads: BTreeMap<(GroupId, u16), u64>,
    per_minute_by_key: BTreeMap<(u16, String), u64>,
}

impl CommandRates {
    /// Adds all cores' command counts over `length` to the moving averages, and returns the data sizes and rates.
    pub(crate) fn update(&mut self, cores: &[CoreUsage], length: Micros) -> KeyspaceUsage {
        let share =
            |commands: u64| commands * 60_000_000 / length.0.max(1_000_000) / MOVING_AVERAGE_SPAN;
        self.by_slot.resize(SLOT_COUNT.into(), 0);
        let others = self.follower_reads.values_mut().chain(self.per_minute_by_key.values_mut());
        for rate in self.by_slot.iter_mut().chain(others) {
            *rate -= rate.div_ceil(MOVING_AVERAGE_SPAN);
        }
        let mut usage = KeyspaceUsage::default();
        for (group, slots) in cores.iter().flat_map(|core| &core.groups) {
            let slots = slots.iter().map(|it| {
                let rate = &mut self.by_slot[it.slot.position()];
                *rate += share(it.command_count.into());
                (it.slot.number(), it.bytes, *rate)
            });
            usage.groups.push(GroupSlotUsage { group: *group, slots: slots.collect() });
        }
        for &(group, slot, reads) in cores.iter().flat_map(|core| &core.follower_reads) {
            *self.follower_reads.entry((group, slot.number())).or_default() += share(reads.into());
        }
        self.follower_reads.retain(|_, rate| *rate > 0);
        for (&(group, slot), &rate) in &self.follower_reads {
            match usage.followed.last_mut().filter(|it| it.group == group) {
                Some(last) => last.slots.push((slot, 0, rate)),
                None => usage.followed.push(GroupSlotUsage { group, slots: vec![(slot, 0, rate)] }),
            }
        }
        for TopKey { key, slot, amount, .. } in
            cores.iter().flat_map(|core| &core.hot_keys).map(TopKey::from_key_usage)
        {
            *self.per_minute_by_key.entry((slot, key)).or_default() += share(amount);
        }
        self.per_minute_by_key.retain(|_, rate| *rate >= 60);
        let hot = self.per_minute_by_key.iter().map(|((slot, key), &amount)| TopKey {
            key: key.clone(),
            slot: *slot,
            database: None,
            amount,
        });
        usage.hottest = hot.collect();
        usage.largest =
            cores.iter().flat_map(|core| &core.largest_keys).map(TopKey::from_key_usage).collect();
        usage.sorted_and_truncated()
    }
}

impl KeyspaceUsage {
    /// Merges the nodes' usage into the cluster's. Each node is given with the groups that it leads.
    pub(crate) fn merged<'a>(nodes: impl Iterator<Item = (&'a Self, Vec<GroupId>)>) -> Self {
        let (mut all, mut followed) = (Self::default(), Vec::new());
        for (usage, groups) in nodes {
            all.groups.extend(usage.groups.iter().filter(|it| groups.contains(&it.group)).cloned());
            followed.extend(&usage.followed);
            for key in &usage.hottest {
                match all.hottest.iter_mut().find(|it| it.key == key.key) {
                    Some(known) => known.amount += key.amount,
                    None => all.hottest.push(key.clone()),
                }
            }
            all.largest.extend_from_slice(&usage.largest);
        }
        let mut all = all.sorted_and_truncated();
        for reads in followed {
            if let Ok(at) = all.groups.binary_search_by_key(&reads.group, |it| it.group) {
                all.groups[at].add_follower_reads(reads);
            }
        }
        all
    }

    pub(crate) fn find_group(&self, group: GroupId) -> Option<&GroupSlotUsage> {
        self.groups.binary_search_by_key(&group, |it| it.group).ok().map(|at| &self.groups[at])
    }

    fn sorted_and_truncated(mut self) -> Self {
        self.groups.cold_sort_by_key(|it| it.group);
        for keys in [&mut self.hottest, &mut self.largest] {
            keys.cold_sort_by_key(|it| Reverse(it.amount));
            // Remove duplicates, because a former leader keeps reporting a key for a few seconds.
            let mut kept: Vec<TopKey> = Vec::new();
            for key in keys.drain(..) {
                if kept.len() < TOP_KEYS_MAX
                    && !kept.iter().any(|it| (&it.key, it.database) == (&key.key, key.database))
                {
                    kept.push(key);
                }
            }
            *keys = kept;
        }
        self
    }
}

impl GroupSlotUsage {
    /// Returns the group's total bytes and commands per second.
    pub fn totals(&self) -> (u64, u64) {
        sum_slot_usage(&self.slots)
    }

    fn add_follower_reads(&mut self, reads: &Self) {
        self.slots.extend_from_slice(&reads.slots);
        self.slots.cold_sort();
        self.slots.dedup_by(|next, kept| {
            let is_same = next.0 == kept.0;
            if is_same {
                *kept = (kept.0, kept.1 + next.1, kept.2 + next.2);
            }
            is_same
        });
    }

    pub(crate) fn slot_ranges(&self) -> Vec<RangeUsage> {
        let part = |slots: &[(u16, u64, u64)]| {
            let (bytes, commands) = sum_slot_usage(slots);
            RangeUsage { run: (slots[0].0, slots[slots.len() - 1].0), bytes, commands }
        };
        // The shard master assumes equal slot sizes within a range, so a large slot gets its own range.
        let large = self.totals().0 / SLOT_RANGES_MAX as u64;
        let ranges = self.slots.chunk_by(|slot, next| slot.1.max(next.1) <= large);
        let length = self.slots.len().div_ceil(SLOT_RANGES_MAX).max(1);
        ranges.flat_map(|slots| slots.chunks(length)).map(part).collect()
    }
}

fn sum_slot_usage(slots: &[(u16, u64, u64)]) -> (u64, u64) {
    (slots.iter().map(|it| it.1).sum(), slots.iter().map(|it| it.2).sum::<u64>() / 60)
}

impl TopKey {
    fn from_key_usage(&KeyUsage { slot, database, ref key, amount }: &KeyUsage) -> Self {
        Self { key: key.escape_ascii().to_string(), slot: slot.number(), database, amount }
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::Slot;
    use sunstar_reactor::SlotUsage;

    use super::*;

    #[test]
    fn rates_approach_a_steady_load_and_a_key_that_has_cooled_is_dropped() {
        let (slot, mut averages) = (Slot::of_key(b"a\n"), CommandRates::default());
        let mut after_a_minute = |command_count: u32| {
            let amount = command_count.into();
            let key = KeyUsage { slot, database: None, key: b"a\n".to_vec(), amount };
            let groups = vec![(GroupId(1), vec![SlotUsage { slot, bytes: 7, command_count }])];
            let cores = [CoreUsage { groups, hot_keys: vec![key], ..CoreUsage::default() }];
            (0..30).map(|_| averages.update(&cores, Micros::from_secs(2))).last().unwrap()
        };
        let usage = after_a_minute(2_000);
        assert!(matches!(usage.groups[0].totals(), (7, 995..=1_000)), "{usage:?}");
        assert_eq!(usage.hottest[0].key, "a\\n");
        let usage = after_a_minute(0);
        assert_eq!((usage.groups[0].totals(), usage.hottest.len()), ((7, 0), 0));
    }

    #[test]
    fn the_reads_of_followers_add_to_what_the_leader_counts() {
        let (group, [full, empty]) = (GroupId(1), [b"a", b"b"].map(|key| Slot::of_key(key)));
        let steady = |core: CoreUsage| {
            let (mut averages, cores) = (CommandRates::default(), [core]);
            (0..60).map(|_| averages.update(&cores, Micros::from_secs(2))).last().unwrap()
        };
        let hottest =
            |amount| vec![KeyUsage { slot: full, database: None, key: b"a".to_vec(), amount }];
        let groups = vec![(group, vec![SlotUsage { slot: full, bytes: 7, command_count: 200 }])];
        let leader = steady(CoreUsage { groups, hot_keys: hottest(200), ..CoreUsage::default() });
        let follower_reads = vec![(group, full, 400), (group, empty, 600)];
        let reader =
            steady(CoreUsage { follower_reads, hot_keys: hottest(400), ..CoreUsage::default() });
        let all = KeyspaceUsage::merged([(&reader, vec![]), (&leader, vec![group])].into_iter());
        assert!(matches!(all.groups[0].totals(), (7, 595..=600)), "{all:?}");
        assert_eq!((all.groups[0].slots.len(), all.hottest.len()), (2, 1));
        assert!(matches!(all.hottest[0].amount / 60, 295..=300), "{all:?}");
    }
}
