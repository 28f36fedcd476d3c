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

/// Runs of slots in which the shard master sees a group.
const PARTS_MAX: usize = 32;

/// A new reading has this part in the average.
const WEIGHT: u64 = 4;

/// Of the groups that a node leads, or of all. Nodes exchange this as JSON: add fields, but never change the type of one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Usage {
    /// Ascending.
    pub groups: Vec<GroupSlots>,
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
    keys: BTreeMap<(u16, String), u64>,
}

impl Averages {
    /// Takes all cores' readings of a span.
    pub(crate) fn update(&mut self, cores: &[CoreUsage], length: Micros) -> Usage {
        let share = |commands: u64| commands * 60_000_000 / length.0.max(1_000_000) / WEIGHT;
        self.slots.resize(SLOT_COUNT.into(), 0);
        for rate in self.slots.iter_mut().chain(self.keys.values_mut()) {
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
        let mut all = Self::default();
        for (usage, groups) in nodes {
            all.groups.extend(usage.groups.iter().filter(|it| groups.contains(&it.group)).cloned());
            all.hottest.extend_from_slice(&usage.hottest);
            all.largest.extend_from_slice(&usage.largest);
        }
        all.sorted()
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

    pub(crate) fn parts(&self) -> Vec<Part> {
        let part = |slots: &[(u16, u64, u64)]| {
            let (bytes, commands) = totals(slots);
            Part { run: (slots[0].0, slots[slots.len() - 1].0), bytes, commands }
        };
        self.slots.chunks(self.slots.len().div_ceil(PARTS_MAX).max(1)).map(part).collect()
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
            let cores = [CoreUsage { groups, hottest: vec![key], largest: Vec::new() }];
            (0..30).map(|_| averages.update(&cores, Micros::from_secs(2))).last().unwrap()
        };
        let usage = after_a_minute(2_000);
        assert!(matches!(usage.groups[0].totals(), (7, 995..=1_000)), "{usage:?}");
        assert_eq!(usage.hottest[0].key, "a\\n");
        let usage = after_a_minute(0);
        assert_eq!((usage.groups[0].totals(), usage.hottest.len()), ((7, 0), 0));
    }
}
