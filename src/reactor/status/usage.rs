//! Where the bytes and commands of the groups led here are: by slot, and the keys that stand out.
//!
//! Every replica applies a write, so only the leader's count is told. A read counts wherever it is served.

use std::cmp::Reverse;
use std::mem::take;

use sunstar_base::collections::{ColdSort, VecMap};
use sunstar_base::{GroupId, Slot};
use sunstar_kv::Machine;

use crate::host::Host;
use crate::state::clients::heat::SHOWN_MAX;

/// How many of the largest slots are searched for large keys, and how many keys of each at a time.
/// A large key makes its slot large.
const SLOTS_SEARCHED: usize = 16;
const KEYS_SEARCHED: usize = 128;

/// How many of the largest keys are remembered.
const LARGEST_KEPT: usize = 10;

/// One reading of a core's bytes and commands by slot.
#[derive(Clone, Debug, Default)]
pub struct CoreUsage {
    /// Each group with those of its slots that have keys or commands, ascending. A group whose size is unknown is left out.
    pub groups: Vec<(GroupId, Vec<SlotUsage>)>,
    /// The reads that were served here for groups that are led elsewhere.
    pub followed: Vec<(GroupId, Slot, u32)>,
    /// The hottest keys, cut to their first bytes, with their commands since the last reading.
    pub hottest: Vec<KeyUsage>,
    /// The largest keys, cut to their first bytes, with their sizes.
    pub largest: Vec<KeyUsage>,
}

/// The bytes and commands of one slot in one reading.
#[derive(Clone, Copy, Debug)]
pub struct SlotUsage {
    /// The slot.
    pub slot: Slot,
    /// Bytes of the slot's keys and values.
    pub bytes: u64,
    /// Commands on the slot since the last reading, estimated from a sample.
    pub commands: u32,
}

/// A key that is among the hottest or the largest.
#[derive(Clone, Debug)]
pub struct KeyUsage {
    /// The key's slot.
    pub slot: Slot,
    /// The key's database, where that is known.
    pub database: Option<u8>,
    /// The key.
    pub key: Vec<u8>,
    /// The key's commands or bytes.
    pub amount: u64,
}

/// What a core remembers between two readings.
#[derive(Debug, Default)]
pub(crate) struct Search {
    readings: usize,
    /// The largest keys, whole. The search for them goes a little further with each reading.
    found: Vec<KeyUsage>,
    /// The slots that had keys, ascending, when each group was last measured. They stand in while a long call has the state.
    sizes: VecMap<GroupId, Vec<(Slot, u64)>>,
    /// The groups that the last reading found in a long call. Followers too, since any may lead at the next.
    overdue: Vec<GroupId>,
}

impl Search {
    /// Takes a reading of the core, and begins to count commands anew.
    pub(crate) fn read(&mut self, host: &mut Host) -> CoreUsage {
        let answers = &mut host.core.outbox.answers;
        let (writes, reads) = (take(&mut answers.write_heat), take(&mut answers.read_heat));
        let host = &*host;
        let mut groups = Vec::new();
        let mut before = take(&mut self.sizes);
        self.overdue.clear();
        for replica in host.replicas.iter().filter(|it| it.is_here() && it.group.lane() == 0) {
            let sizes = if replica.machine.is_suspended() {
                self.overdue.push(replica.group);
                before.remove(&replica.group)
            } else {
                replica.is_leader().then(|| sizes_of(&replica.machine))
            };
            self.sizes.extend(sizes.map(|it| (replica.group, it)));
        }
        let mut used = VecMap::<GroupId, Vec<SlotUsage>>::new();
        let mut followed = Vec::new();
        for slot in Slot::all().filter(|&slot| writes.of(slot) > 0 || reads.of(slot) > 0) {
            let group = host.core.map.group_of(slot);
            if leader_of(host, slot).is_some() {
                let commands = writes.of(slot).saturating_add(reads.of(slot));
                used.entry(group).or_default().push(SlotUsage { slot, bytes: 0, commands });
            } else if reads.of(slot) > 0 {
                followed.push((group, slot, reads.of(slot)));
            }
        }
        let mut largest = Vec::new();
        for (&group, sizes) in &self.sizes {
            if host.position(group).is_some_and(|i| host.replicas[i].is_leader()) {
                largest.extend_from_slice(sizes);
                groups.push((group, joined(sizes, used.remove(&group).unwrap_or_default())));
            }
        }
        self.readings += 1;
        self.search(host, largest);
        let shown =
            |it: &KeyUsage| KeyUsage { key: it.key[..it.key.len().min(SHOWN_MAX)].to_vec(), ..*it };
        let written = writes.hot_keys().filter(|it| leader_of(host, it.0).is_some());
        let hottest = written.chain(reads.hot_keys()).map(|(slot, key, commands)| KeyUsage {
            slot,
            database: None,
            key: key.to_vec(),
            amount: commands.into(),
        });
        CoreUsage {
            groups,
            followed,
            hottest: hottest.collect(),
            largest: self.found.iter().map(shown).collect(),
        }
    }

    /// At the end of a turn: measures the groups that the last reading could not, between two of their calls. A busy
    /// group is in a call at nearly every reading.
    pub(crate) fn catch_up(&mut self, host: &Host) {
        if self.overdue.is_empty() {
            return;
        }
        let machine = |group| host.position(group).map(|i| &host.replicas[i].machine);
        let is_free = |group: &mut GroupId| !machine(*group).is_some_and(Machine::is_suspended);
        for group in self.overdue.extract_if(.., is_free).collect::<Vec<_>>() {
            let Some(sizes) = machine(group).map(sizes_of) else { continue };
            self.search(host, sizes.clone());
            self.sizes.insert(group, sizes);
        }
    }

    /// Looks for large keys in the largest of these slots.
    fn search(&mut self, host: &Host, mut sizes: Vec<(Slot, u64)>) {
        if sizes.len() > SLOTS_SEARCHED {
            sizes.select_nth_unstable_by_key(SLOTS_SEARCHED, |&(_, bytes)| Reverse(bytes));
        }
        let slots = sizes.iter().take(SLOTS_SEARCHED).map(|it| it.0);
        self.found.retain_mut(|it| {
            let machine = leader_of(host, it.slot);
            if machine.is_some_and(Machine::is_suspended) {
                return true;
            }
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

fn sizes_of(machine: &Machine) -> Vec<(Slot, u64)> {
    machine.slot_bytes().filter(|&(_, bytes)| bytes > 0).collect()
}

/// The slots that have keys or are `used`, ascending like both lists.
fn joined(sizes: &[(Slot, u64)], used: Vec<SlotUsage>) -> Vec<SlotUsage> {
    let (mut slots, mut used) = (Vec::with_capacity(sizes.len()), used.into_iter().peekable());
    for &(slot, bytes) in sizes {
        slots.extend(std::iter::from_fn(|| used.next_if(|it| it.slot < slot)));
        let commands = used.next_if(|it| it.slot == slot).map_or(0, |it| it.commands);
        slots.push(SlotUsage { slot, bytes, commands });
    }
    slots.extend(used);
    slots
}

/// The state that has `slot`, if the slot's group is led here.
fn leader_of(host: &Host, slot: Slot) -> Option<&Machine> {
    let replica = &host.replicas[host.position(host.core.map.group_of(slot))?];
    replica.is_leader().then_some(&replica.machine)
}
