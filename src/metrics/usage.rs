//! Bytes and commands by group and slot, and the keys that stand out. Commands are sampled, and averaged over about ten
//! seconds.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sunstar_base::collections::ColdSort;
use sunstar_base::{GroupId, Micros, SLOT_COUNT};
use sunstar_placement::Part;
use sunstar_reactor::{CoreUsage, KeyUsage};

/// Keys that a list names.
const KEYS_MAX: usize = 10;

/// Runs of slots in which the shard master sees a group, besides its large slots.
const PARTS_MAX: usize = 32;

/// A new reading has this part in the average.
const WEIGHT: u64 = 4;

/// Of the groups that a node leads, or of all. Nodes exchange this as JSON: add fields, but never change the type of one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Usage {
    /// Ascending.
    pub groups: Vec<GroupSlots>,
    /// The reads that one node serves as a follower, without bytes. A merged usage has them in `groups`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) followed: Vec<GroupSlots>,
    /// With their commands a minute, the most first.
    pub hottest: Vec<Key>,
    /// With their bytes, likewise.
    pub largest: Vec<Key>,
}

/// A group's part of a [`Usage`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupSlots {
    /// The group.
    pub group: GroupId,
    /// Its slots that have keys or commands, ascending: the number, the bytes, and the commands a minute.
    pub slots: Vec<(u16, u64, u64)>,
}

/// A key that stands out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Key {
    /// Its first 128 bytes, with escapes for all that is not printable ASCII.
    pub key: String,
    /// Its slot.
    pub slot: u16,
    /// Unknown for the hottest.
    pub database: Option<u8>,
    /// Its commands or bytes.
    pub amount: u64,
}

/// Commands a minute.
#[derive(Debug, Default)]
pub(crate) struct Averages {
    slots: Vec<u64>,
    followed: BTreeMap<(GroupId, u16), u64>,
    keys: BTreeMap<(u16, String), u64>,
}

impl Averages {
    /// Takes all cores' readings of a span.
    pub(crate) fn update(&mut self, cores: &[CoreUsage], length: Micros) -> Usage {
        let share = |commands: u64| commands * 60_000_000 / length.0.max(1_000_000) / WEIGHT;
        self.slots.resize(SLOT_COUNT.into(), 0);
        let others = self.followed.values_mut().chain(self.keys.values_mut());
        for rate in self.slots.iter_mut().chain(others) {
            *rate -= rate.div_ceil(WEIGHT);
        }
        let mut usage = Usage::default();
        for (group, slots) in cores.iter().flat_map(|core| &core.groups) {
            let slots = slots.iter().map(|it| {
                let rate = &mut self.slots[it.slot.position()];
                *rate += share(it.commands.into());
                (it.slot.number(), it.bytes, *rate)
            });
            usage.groups.push(GroupSlots { group: *group, slots: slots.collect() });
        }
        for &(group, slot, reads) in cores.iter().flat_map(|core| &core.followed) {
            *self.followed.entry((group, slot.number())).or_default() += share(reads.into());
        }
        self.followed.retain(|_, rate| *rate > 0);
        for (&(group, slot), &rate) in &self.followed {
            match usage.followed.last_mut().filter(|it| it.group == group) {
                Some(last) => last.slots.push((slot, 0, rate)),
                None => usage.followed.push(GroupSlots { group, slots: vec![(slot, 0, rate)] }),
            }
        }
        for Key { key, slot, amount, .. } in
            cores.iter().flat_map(|core| &core.hottest).map(Key::of)
        {
            *self.keys.entry((slot, key)).or_default() += share(amount);
        }
        self.keys.retain(|_, rate| *rate >= 60);
        let hot = self.keys.iter().map(|((slot, key), &amount)| Key {
            key: key.clone(),
            slot: *slot,
            database: None,
            amount,
        });
        usage.hottest = hot.collect();
        usage.largest = cores.iter().flat_map(|core| &core.largest).map(Key::of).collect();
        usage.sorted()
    }
}

impl Usage {
    /// That of the cluster. Each node's comes with the groups for which it speaks.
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
        let mut all = all.sorted();
        for reads in followed {
            if let Ok(at) = all.groups.binary_search_by_key(&reads.group, |it| it.group) {
                all.groups[at].add(reads);
            }
        }
        all
    }

    pub(crate) fn of_group(&self, group: GroupId) -> Option<&GroupSlots> {
        self.groups.binary_search_by_key(&group, |it| it.group).ok().map(|at| &self.groups[at])
    }

    fn sorted(mut self) -> Self {
        self.groups.cold_sort_by_key(|it| it.group);
        for keys in [&mut self.hottest, &mut self.largest] {
            keys.cold_sort_by_key(|it| Reverse(it.amount));
            // A former leader remembers a key for some seconds.
            let mut kept: Vec<Key> = Vec::new();
            for key in keys.drain(..) {
                if kept.len() < KEYS_MAX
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

impl GroupSlots {
    /// Its bytes, and its commands a second.
    pub fn totals(&self) -> (u64, u64) {
        totals(&self.slots)
    }

    fn add(&mut self, reads: &Self) {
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

    pub(crate) fn parts(&self) -> Vec<Part> {
        let part = |slots: &[(u16, u64, u64)]| {
            let (bytes, commands) = totals(slots);
            Part { run: (slots[0].0, slots[slots.len() - 1].0), bytes, commands }
        };
        // The shard master takes a part's slots to be of one size, so a large one is a part of its own.
        let large = self.totals().0 / PARTS_MAX as u64;
        let stretches = self.slots.chunk_by(|slot, next| slot.1.max(next.1) <= large);
        let length = self.slots.len().div_ceil(PARTS_MAX).max(1);
        stretches.flat_map(|slots| slots.chunks(length)).map(part).collect()
    }
}

fn totals(slots: &[(u16, u64, u64)]) -> (u64, u64) {
    (slots.iter().map(|it| it.1).sum(), slots.iter().map(|it| it.2).sum::<u64>() / 60)
}

impl Key {
    fn of(KeyUsage { slot, database, key, amount }: &KeyUsage) -> Self {
        Self {
            key: key.escape_ascii().to_string(),
            slot: slot.number(),
            database: *database,
            amount: *amount,
        }
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::Slot;
    use sunstar_reactor::SlotUsage;

    use super::*;

    #[test]
    fn rates_approach_a_steady_load_and_a_key_that_has_cooled_is_dropped() {
        let (slot, mut averages) = (Slot::of_key(b"a\n"), Averages::default());
        let mut after_a_minute = |commands: u32| {
            let key =
                KeyUsage { slot, database: None, key: b"a\n".to_vec(), amount: commands.into() };
            let groups = vec![(GroupId(1), vec![SlotUsage { slot, bytes: 7, commands }])];
            let cores = [CoreUsage { groups, hottest: vec![key], ..CoreUsage::default() }];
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
            let (mut averages, cores) = (Averages::default(), [core]);
            (0..60).map(|_| averages.update(&cores, Micros::from_secs(2))).last().unwrap()
        };
        let hottest =
            |amount| vec![KeyUsage { slot: full, database: None, key: b"a".to_vec(), amount }];
        let groups = vec![(group, vec![SlotUsage { slot: full, bytes: 7, commands: 200 }])];
        let leader = steady(CoreUsage { groups, hottest: hottest(200), ..CoreUsage::default() });
        let followed = vec![(group, full, 400), (group, empty, 600)];
        let reader = steady(CoreUsage { followed, hottest: hottest(400), ..CoreUsage::default() });
        let all = Usage::merged([(&reader, vec![]), (&leader, vec![group])].into_iter());
        assert!(matches!(all.groups[0].totals(), (7, 595..=600)), "{all:?}");
        assert_eq!((all.groups[0].slots.len(), all.hottest.len()), (2, 1));
        assert!(matches!(all.hottest[0].amount / 60, 295..=300), "{all:?}");
    }
}
