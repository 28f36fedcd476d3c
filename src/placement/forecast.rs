//! What spreading the slots over all groups would do to the throughput.
//!
//! Every replica executes every write, so spreading gains only by using more cores of each node. The model therefore
//! looks at one node: the one with the busiest core that runs an owner of slots.
//!
//! ```text
//!                       min(cores, CPUs, 1 / hottest slot's share)                how much more work the node could do
//! throughput = ────────────────────────────────────────────────────────────────
//!               the sum over the kinds of commands of their share × their cost     how much more work each command would be
//! ```
//!
//! A command on one slot costs 1.25 times as much, because batches get smaller. One that is pipelined between slots was measured
//! to cost about 2.5 + 0.2 × groups, and one that uses several 4 + 0.6 × groups: three nodes of four cores, 50 clients, and 4 and 12
//! groups beside one. Both count twice, because such commands are also the heavier ones and the cluster does not undo a wrong step.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use sunstar_base::{GroupId, NodeId};

use super::ShardMap;

/// From here on a core is the limit. It never gets to 100 while its clients wait for the disk.
const FULL_PERCENT: u32 = 80;

/// A smaller gain is within the model's error.
const WORTHWHILE_PERCENT: u32 = 130;

/// What a command costs once the slots are spread: if it uses one slot, is pipelined between slots, or uses several.
const LOCAL: Cost = Cost { percent: 125, percent_per_group: 0 };
const PIPELINED: Cost = Cost { percent: 500, percent_per_group: 40 };
const MULTI_SLOT: Cost = Cost { percent: 800, percent_per_group: 120 };

/// Data is being loaded if so many of the commands add a key, or `LOADED_BYTES`. That ends by itself, and says nothing
/// of the work that follows.
const LOADING_PERCENT: u32 = 90;
const LOADED_BYTES: u64 = 1 << 10;

/// The CPU time of a command on spread slots, relative to that on gathered ones.
struct Cost {
    percent: u64,
    percent_per_group: u64,
}

/// What a node has measured of late. Times are microseconds per second, and counts are per second.
///
/// Nodes of different versions exchange this as JSON: add fields, but never change the type of one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeLoad {
    /// Its cores, in order.
    pub cores: Vec<CoreLoad>,
    /// The same for nodes that share a machine.
    pub machine: u32,
    /// CPU time that the node could have had besides.
    pub spare_cpu: u32,
    /// Commands that its gateways kept in order between slots.
    pub pipelined: u32,
}

/// One core's part of a [`NodeLoad`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CoreLoad {
    /// Time in which it worked.
    pub cpu: u32,
    /// Time in which it had work, and waited for a CPU.
    pub queued: u32,
    /// Writes and reads that its replicas executed.
    pub commands: u32,
    /// Those that used keys of several slots.
    pub multi_slot: u32,
    /// Those whose slots were sampled.
    pub samples: u32,
    /// Samples with the same slot as the one before.
    pub repeats: u32,
    /// The growth of its replicas in keys.
    pub new_keys: u32,
    /// The same in bytes.
    pub new_bytes: u32,
}

/// The model's inputs and its result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Forecast {
    /// The node with the busiest core that runs an owner of slots.
    pub node: NodeId,
    /// The share of time in which that core did not wait for work.
    pub busy_percent: u32,
    /// The work that the node's cores could do, relative to what they do when that one is full.
    pub cores_percent: u32,
    /// The same for the CPUs of its machine.
    pub cpus_percent: u32,
    /// The share of commands on the hottest slot, at most.
    pub hot_slot_percent: u32,
    /// The share of commands that use several slots, or are pipelined between slots.
    pub crossing_percent: u32,
    /// The share of commands that add data.
    pub loading_percent: u32,
    /// The throughput with spread slots, relative to the highest without.
    pub throughput_percent: u32,
}

impl Forecast {
    /// Applies the model; nothing if no node with slots has reported.
    pub fn of(map: &ShardMap, loads: &BTreeMap<NodeId, NodeLoad>) -> Option<Self> {
        let (node, core) = busiest_owner(map, loads)?;
        let load = &loads[&node];
        let busy_percent = share(core.busy(), 1_000_000);

        let held = map.staying().filter(|group| group.members.contains(&node));
        let homes: BTreeSet<_> = held.filter_map(|group| load.home_of(group.id)).collect();
        let cores_percent =
            percent(homes.len() as u64 * u64::from(core.cpu), load.sum(|it| it.cpu));

        let neighbours = loads.values().filter(|other| other.machine == load.machine);
        let used: u64 = neighbours.map(|other| other.sum(|it| it.cpu)).sum();
        let available = used + u64::from(load.spare_cpu);
        let cpus_percent = percent(available * u64::from(busy_percent), used * 100);

        // Two samples agree with a probability of the sum of the slots' squared shares.
        let squares = (u64::from(core.repeats) * 10_000).checked_div(core.samples.into());
        let hot_slot_percent = squares.map_or(100, |squares| share(squares.isqrt(), 100));

        let commands = load.sum(|it| it.commands);
        let pipelined: u64 = loads.values().map(|it| u64::from(it.pipelined)).sum();
        let multi_slot = load.sum(|it| it.multi_slot);
        let crossing_percent = share(multi_slot + pipelined, commands);
        let added = load.sum(|it| it.new_keys).max(load.sum(|it| it.new_bytes) / LOADED_BYTES);

        let capacity = cores_percent.min(cpus_percent).min(percent(100, hot_slot_percent.into()));
        let (crossing, groups) = (u64::from(crossing_percent), map.staying().count() as u64);
        let several = u64::from(share(multi_slot, commands));
        let kinds =
            [(LOCAL, 100 - crossing), (PIPELINED, crossing - several), (MULTI_SLOT, several)];
        let costs =
            kinds.map(|(cost, share)| share * (cost.percent + groups * cost.percent_per_group));
        let cost = costs.iter().sum::<u64>() / 100;
        Some(Self {
            node,
            busy_percent,
            cores_percent,
            cpus_percent,
            hot_slot_percent,
            crossing_percent,
            loading_percent: share(added, commands),
            throughput_percent: percent(capacity.into(), cost),
        })
    }

    /// Why the slots should stay together, if they should.
    pub const fn objection(&self) -> Option<&'static str> {
        if self.busy_percent < FULL_PERCENT {
            Some("no core is full")
        } else if self.loading_percent >= LOADING_PERCENT {
            Some("data is being loaded")
        } else if self.throughput_percent < WORTHWHILE_PERCENT {
            Some("spreading would gain too little")
        } else {
            None
        }
    }

    /// All percentages, by name.
    pub const fn figures(&self) -> [(&'static str, u32); 7] {
        [
            ("busy", self.busy_percent),
            ("cores", self.cores_percent),
            ("cpus", self.cpus_percent),
            ("hot_slot", self.hot_slot_percent),
            ("crossing", self.crossing_percent),
            ("loading", self.loading_percent),
            ("throughput", self.throughput_percent),
        ]
    }
}

impl fmt::Display for Forecast {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = self.objection().unwrap_or("spreading pays if this load lasts");
        // The other figures of a core that is nearly idle are noise.
        if self.busy_percent < FULL_PERCENT {
            return write!(f, "{verdict} ({}: busy {}%)", self.node, self.busy_percent);
        }
        let figures = self.figures().map(|(name, percent)| format!("{name} {percent}%"));
        write!(f, "{verdict} ({}: {})", self.node, figures.join(", "))
    }
}

impl NodeLoad {
    fn sum(&self, figure: fn(&CoreLoad) -> u32) -> u64 {
        self.cores.iter().map(|core| u64::from(figure(core))).sum()
    }

    fn home_of(&self, group: GroupId) -> Option<usize> {
        let smp = u16::try_from(self.cores.len()).ok().filter(|&smp| smp > 0)?;
        Some(ShardMap::home_core(group, smp).0.into())
    }
}

impl CoreLoad {
    fn busy(&self) -> u64 {
        u64::from(self.cpu) + u64::from(self.queued)
    }
}

fn busiest_owner(map: &ShardMap, loads: &BTreeMap<NodeId, NodeLoad>) -> Option<(NodeId, CoreLoad)> {
    let owners = map.owning_groups().into_iter().filter_map(|group| map.group(group));
    let replicas = owners.flat_map(|group| group.members.iter().map(|&node| (group.id, node)));
    let cores = replicas.filter_map(|(group, node)| {
        let load = loads.get(&node)?;
        Some((node, load.cores[load.home_of(group)?]))
    });
    cores.max_by_key(|(_, core)| core.busy())
}

fn percent(part: u64, whole: u64) -> u32 {
    u32::try_from(part.saturating_mul(100) / whole.max(1)).unwrap_or(u32::MAX)
}

/// Counters are read at slightly different moments, so a part may exceed its whole.
fn share(part: u64, whole: u64) -> u32 {
    percent(part, whole).min(100)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::gathering::tests::gathered;

    /// A node with a machine of its own, on which commands on random single keys fill the core of g1.
    pub(crate) fn full(node: u32, smp: u32) -> NodeLoad {
        let mut cores = vec![CoreLoad { cpu: 50_000, ..CoreLoad::default() }; smp as usize];
        cores[1 % smp as usize] =
            CoreLoad { cpu: 950_000, commands: 10_000, samples: 500, ..CoreLoad::default() };
        NodeLoad { cores, machine: node, spare_cpu: smp * 900_000, pipelined: 0 }
    }

    /// Whether three such nodes should spread, after `change` to each.
    fn pays(smp: u32, change: fn(&mut NodeLoad)) -> bool {
        let mut loads: BTreeMap<_, _> =
            (1..=3_u32).map(|id| (NodeId(id.into()), full(id, smp))).collect();
        loads.values_mut().for_each(change);
        Forecast::of(gathered(3, smp).latest(), &loads).is_some_and(|it| it.objection().is_none())
    }

    #[test]
    fn single_keys_on_a_full_core_gain_from_other_cores() {
        assert!(pays(2, |_| {}) && pays(8, |_| {}) && pays(64, |_| {}));
        assert!(pays(8, |it| it.cores[1].multi_slot = 200), "a few cross slots");
        assert!(
            pays(8, |it| (it.cores[1].cpu, it.cores[1].queued) = (125_000, 800_000)),
            "throttled"
        );
    }

    #[test]
    fn a_pipelined_command_costs_less_than_one_on_several_slots() {
        assert!(pays(8, |it| it.pipelined = 400), "the three gateways have 12 % together");
        assert!(pays(8, |it| it.pipelined = 700), "pipelines share their locks");
        assert!(!pays(8, |it| it.cores[1].multi_slot = 1_200));
    }

    #[test]
    fn nothing_is_gained_where_the_core_is_not_the_limit() {
        assert!(!pays(8, |it| it.cores[1].cpu = 600_000), "not full");
        assert!(!pays(1, |_| {}), "every replica executes everything");
        assert!(!pays(8, |it| it.cores = vec![it.cores[1]; 8]), "all cores are full");
        assert!(pays(8, |it| it.spare_cpu = 2_000_000));
        assert!(!pays(8, |it| (it.spare_cpu, it.machine) = (2_000_000, 0)), "shared CPUs");
        assert!(!pays(8, |it| it.cores.clear()), "a report without cores");
    }

    #[test]
    fn some_work_stays_together_on_any_number_of_cores() {
        for smp in [2, 8, 64] {
            assert!(!pays(smp, |it| it.cores[1].multi_slot = 3_000));
            assert!(!pays(smp, |it| it.pipelined = 1_000));
            assert!(!pays(smp, |it| it.cores[1].repeats = 300), "a hot slot");
            assert!(!pays(smp, |it| it.cores[1].samples = 0), "one long command");
            assert!(!pays(smp, |it| it.cores[1].new_keys = 9_900), "an import");
            assert!(!pays(smp, |it| it.cores[1].new_bytes = 50 << 20), "of large collections");
        }
    }
}
