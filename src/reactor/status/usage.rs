//! Measures the bytes and commands per slot of the groups led here, and finds the hottest and largest keys.
//!
//! Every replica applies a write, so only the leader's count is reported. A read counts wherever it is served.
//!
//! At most one command in sixteen is sampled. A group that is busy with scripts is measured between two scripts.

use std::cmp::Reverse;
use std::mem::take;

use sunstar_base::collections::{ColdSort, VecMap};
use sunstar_base::{GroupId, Slot};
use sunstar_kv::Machine;

use crate::host::Host;
use crate::state::clients::hot_spots::KEY_PREFIX_BYTES_MAX;

/// How many of the largest slots are searched for large keys, and how many keys of each at a time.
/// A large key makes its slot large.
const LARGE_KEY_SEARCH_SLOTS: usize = 16;
const KEYS_SAMPLED_PER_SLOT: usize = 128;

const LARGEST_KEYS_MAX: usize = 10;

/// One measurement of a core's bytes and commands per slot.
#[derive(Clone, Debug, Default)]
pub struct CoreUsage {
    /// Each group with those of its slots that have keys or commands, ascending. A group whose size is unknown is left out.
    pub groups: Vec<(GroupId, Vec<SlotUsage>)>,
    /// The reads that were served here for groups that are led elsewhere.
    pub follower_reads: Vec<(GroupId, Slot, u32)>,
    /// The most accessed keys (long names are cut short), each with its command count since the last usage report.
    pub hot_keys: Vec<KeyUsage>,
    /// The largest keys, cut to their first bytes, with their sizes.
    pub largest_keys: Vec<KeyUsage>,
}

/// The bytes and commands of one slot in one usage measurement.
#[derive(Clone, Copy, Debug)]
pub struct SlotUsage {
    /// The hash slot that was measured.
    pub slot: Slot,
    /// The bytes of the slot's keys and values.
    pub bytes: u64,
    /// Commands on the slot since the last usage report, estimated from a sample.
    pub command_count: u32,
}

/// A key that is among the hottest or the largest.
#[derive(Clone, Debug)]
pub struct KeyUsage {
    /// The key's slot.
    pub slot: Slot,
    /// The key's database, where that is known.
    pub database: Option<u8>,
    /// The name of the key.
    pub key: Vec<u8>,
    /// The number of commands for a hot key, or the size in bytes for a large key.
    pub amount: u64,
}

/// The state that a core keeps between two usage measurements.
#[derive(Debug, Default)]
pub(crate) struct KeyspaceUsageTracker {
    report_count: usize,
    /// The largest keys found so far, with their full names. Each usage measurement searches further.
    largest_keys: Vec<KeyUsage>,
    /// The sizes of each group's non-empty slots when last measured, for use while a long command suspends its state.
    cached_slot_sizes: VecMap<GroupId, Vec<(Slot, u64)>>,
    /// The groups whose size could not be measured because a long-running command was in progress. Includes groups that
    /// are only followed here, since this node may lead them by the next report.
    unmeasured_groups: Vec<GroupId>,
}

impl KeyspaceUsageTracker {
    /// Measures the core's usage, and resets the command counters.
    pub(crate) fn measure(&mut self, host: &mut Host) -> CoreUsage {
        let answers = &mut host.core.outbox.executor;
        let (writes, reads) = (take(&mut answers.write_hotspots), take(&mut answers.read_hotspots));
        let host = &*host;
        let mut groups = Vec::new();
        let mut before = take(&mut self.cached_slot_sizes);
        self.unmeasured_groups.clear();
        for replica in host.replicas.iter().filter(|it| it.is_hosted() && it.group.lane() == 0) {
            let sizes = if replica.machine.is_suspended() {
                self.unmeasured_groups.push(replica.group);
                before.remove(&replica.group)
            } else {
                replica.is_trusted_leader().then(|| slot_sizes(&replica.machine))
            };
            self.cached_slot_sizes.extend(sizes.map(|it| (replica.group, it)));
        }
        let mut used = VecMap::<GroupId, Vec<SlotUsage>>::new();
        let mut follower_reads = Vec::new();
        for slot in Slot::all()
            .filter(|&slot| writes.command_count(slot) > 0 || reads.command_count(slot) > 0)
        {
            let group = host.core.map.group_of(slot);
            if state_machine_if_leader(host, slot).is_some() {
                let command_count =
                    writes.command_count(slot).saturating_add(reads.command_count(slot));
                used.entry(group).or_default().push(SlotUsage { slot, bytes: 0, command_count });
            } else if reads.command_count(slot) > 0 {
                follower_reads.push((group, slot, reads.command_count(slot)));
            }
        }
        let mut largest = Vec::new();
        for (&group, sizes) in &self.cached_slot_sizes {
            if host.index_of(group).is_some_and(|i| host.replicas[i].is_trusted_leader()) {
                largest.extend_from_slice(sizes);
                groups.push((group, merge_usage(sizes, used.remove(&group).unwrap_or_default())));
            }
        }
        self.report_count += 1;
        self.find_large_keys(host, largest);
        let shown = |it: &KeyUsage| KeyUsage {
            key: it.key[..it.key.len().min(KEY_PREFIX_BYTES_MAX)].to_vec(),
            ..*it
        };
        let written = writes.hot_keys().filter(|it| state_machine_if_leader(host, it.0).is_some());
        let hottest = written.chain(reads.hot_keys()).map(|(slot, key, command_count)| KeyUsage {
            slot,
            database: None,
            key: key.to_vec(),
            amount: command_count.into(),
        });
        let largest_keys = self.largest_keys.iter().map(shown).collect();
        CoreUsage { groups, follower_reads, hot_keys: hottest.collect(), largest_keys }
    }

    /// Measures the slot sizes of groups that the periodic measurement skipped because a long command was running. This
    /// is done between two commands, as a busy group would otherwise be skipped nearly every time.
    pub(crate) fn measure_missed_groups(&mut self, host: &Host) {
        if !self.unmeasured_groups.is_empty() {
            self.measure_free_groups(host);
        }
    }

    #[cold]
    fn measure_free_groups(&mut self, host: &Host) {
        let machine = |group| host.index_of(group).map(|i| &host.replicas[i].machine);
        let is_free = |group: &mut GroupId| !machine(*group).is_some_and(Machine::is_suspended);
        for group in self.unmeasured_groups.extract_if(.., is_free).collect::<Vec<_>>() {
            let Some(sizes) = machine(group).map(slot_sizes) else { continue };
            self.find_large_keys(host, sizes.clone());
            self.cached_slot_sizes.insert(group, sizes);
        }
    }

    fn find_large_keys(&mut self, host: &Host, mut sizes: Vec<(Slot, u64)>) {
        if sizes.len() > LARGE_KEY_SEARCH_SLOTS {
            sizes.select_nth_unstable_by_key(LARGE_KEY_SEARCH_SLOTS, |it| Reverse(it.1));
        }
        let slots = sizes.iter().take(LARGE_KEY_SEARCH_SLOTS).map(|it| it.0);
        self.largest_keys.retain_mut(|it| {
            let machine = state_machine_if_leader(host, it.slot);
            if machine.is_some_and(Machine::is_suspended) {
                return true;
            }
            let bytes =
                machine.and_then(|machine| machine.key_bytes(it.slot, it.database?, &it.key));
            bytes.inspect(|&bytes| it.amount = bytes).is_some()
        });
        for slot in slots {
            let Some(machine) = state_machine_if_leader(host, slot) else { continue };
            let sample = machine.sample_keys(slot, self.report_count, KEYS_SAMPLED_PER_SLOT);
            for (database, key, amount) in sample {
                let (found, database) = (&mut self.largest_keys, Some(database));
                let is_large =
                    found.len() < LARGEST_KEYS_MAX || found.iter().any(|it| it.amount < amount);
                if is_large && !found.iter().any(|it| it.key == key && it.database == database) {
                    found.push(KeyUsage { slot, database, key: key.to_vec(), amount });
                    found.cold_sort_by_key(|it| Reverse(it.amount));
                    found.truncate(LARGEST_KEYS_MAX);
                }
            }
        }
    }
}

fn slot_sizes(machine: &Machine) -> Vec<(Slot, u64)> {
    machine.slot_bytes().filter(|&(_, bytes)| bytes > 0).collect()
}

/// Merges the slots' sizes with their command counts in `used`. Both inputs and the result are sorted by slot.
fn merge_usage(sizes: &[(Slot, u64)], used: Vec<SlotUsage>) -> Vec<SlotUsage> {
    let (mut slots, mut used) = (Vec::with_capacity(sizes.len()), used.into_iter().peekable());
    for &(slot, bytes) in sizes {
        slots.extend(std::iter::from_fn(|| used.next_if(|it| it.slot < slot)));
        let command_count = used.next_if(|it| it.slot == slot).map_or(0, |it| it.command_count);
        slots.push(SlotUsage { slot, bytes, command_count });
    }
    slots.extend(used);
    slots
}

/// Returns the state machine of the group that owns `slot`, if this core leads that group.
fn state_machine_if_leader(host: &Host, slot: Slot) -> Option<&Machine> {
    let replica = &host.replicas[host.index_of(host.core.map.group_of(slot))?];
    replica.is_trusted_leader().then_some(&replica.machine)
}
