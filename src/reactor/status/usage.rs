//! Where the bytes and commands of the groups led here are: by slot, and the keys that stand out.

use std::cmp::Reverse;

use sunstar_base::collections::ColdSort;
use sunstar_base::{GroupId, Slot};

use crate::host::Host;
use crate::state::clients::heat::SHOWN_MAX;

/// A large key makes its slot large. So many of those are searched, each for so many keys at a time.
const SLOTS_SEARCHED: usize = 16;
const KEYS_SEARCHED: usize = 128;

/// The largest keys that are remembered.
const LARGEST_KEPT: usize = 10;

/// One reading of a core.
#[derive(Clone, Debug, Default)]
pub struct CoreUsage {
    /// Each group with those of its slots that have keys or commands, ascending.
    pub groups: Vec<(GroupId, Vec<SlotUsage>)>,
    /// The first bytes of keys, with their commands since the last reading.
    pub hottest: Vec<KeyUsage>,
    /// Likewise, with their bytes.
    pub largest: Vec<KeyUsage>,
}

/// A slot in one reading.
#[derive(Clone, Copy, Debug)]
pub struct SlotUsage {
    /// The slot.
    pub slot: Slot,
    /// Of its keys and values.
    pub bytes: u64,
    /// Since the last reading, by a sample.
    pub commands: u32,
}

/// A key that stands out.
#[derive(Clone, Debug)]
pub struct KeyUsage {
    /// Its slot.
    pub slot: Slot,
    /// Its database, where that is known.
    pub database: Option<u8>,
    /// The key.
    pub key: Vec<u8>,
    /// Its commands or bytes.
    pub amount: u64,
}

/// The search for large keys, which goes a little further with each reading.
#[derive(Debug, Default)]
pub(crate) struct Search {
    readings: usize,
    /// Whole keys.
    found: Vec<KeyUsage>,
}

impl Search {
    /// Reads the core, and begins to count commands anew.
    pub(crate) fn read(&mut self, host: &mut Host) -> CoreUsage {
        let heat = std::mem::take(&mut host.core.outbox.answers.heat);
        let led = host
            .replicas
            .iter()
            .filter(|it| it.is_here() && it.is_leader() && it.group.lane() == 0);
        let (mut groups, mut sizes) = (Vec::new(), Vec::new());
        for replica in led {
            let usage = |(slot, bytes): (Slot, u64)| {
                let commands = heat.slots.get(slot.position()).copied().unwrap_or(0);
                (bytes > 0 || commands > 0).then_some(SlotUsage { slot, bytes, commands })
            };
            let slots: Vec<_> = replica.machine.slot_bytes().filter_map(usage).collect();
            sizes.extend(slots.iter().map(|it| (it.bytes, it.slot)));
            groups.push((replica.group, slots));
        }
        if sizes.len() > SLOTS_SEARCHED {
            sizes.select_nth_unstable_by_key(SLOTS_SEARCHED, |&(bytes, _)| Reverse(bytes));
        }
        self.search(host, sizes.iter().take(SLOTS_SEARCHED).map(|it| it.1));
        let shown =
            |it: &KeyUsage| KeyUsage { key: it.key[..it.key.len().min(SHOWN_MAX)].to_vec(), ..*it };
        let hottest = heat.hot_keys().filter(|it| leader_of(host, it.0).is_some());
        let hottest = hottest.map(|(slot, key, commands)| KeyUsage {
            slot,
            database: None,
            key: key.to_vec(),
            amount: commands.into(),
        });
        CoreUsage {
            groups,
            hottest: hottest.collect(),
            largest: self.found.iter().map(shown).collect(),
        }
    }

    fn search(&mut self, host: &Host, slots: impl Iterator<Item = Slot>) {
        self.readings += 1;
        self.found.retain_mut(|it| {
            let machine = leader_of(host, it.slot);
            let bytes =
                machine.and_then(|machine| machine.key_bytes(it.slot, it.database?, &it.key));
            bytes.inspect(|&bytes| it.amount = bytes).is_some()
        });
        for (slot, machine) in slots.filter_map(|slot| Some((slot, leader_of(host, slot)?))) {
            for (database, key, amount) in machine.some_keys(slot, self.readings, KEYS_SEARCHED) {
                let (found, database) = (&mut self.found, Some(database));
                let is_large =
                    found.len() < LARGEST_KEPT || found.iter().any(|it| it.amount < amount);
                if is_large && !found.iter().any(|it| it.key == key && it.database == database) {
                    found.push(KeyUsage { slot, database, key: key.to_vec(), amount });
                    found.cold_sort_by_key(|it| Reverse(it.amount));
                    found.truncate(LARGEST_KEPT);
                }
            }
        }
    }
}

/// The state that has a slot, if its group is led here.
fn leader_of(host: &Host, slot: Slot) -> Option<&sunstar_kv::Machine> {
    let replica = &host.replicas[host.position(host.core.map.group_of(slot))?];
    replica.is_leader().then_some(&replica.machine)
}
