//! Predicts how spreading the slots over all groups would change throughput.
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
//! A command on one slot costs 1.25 times as much, because batches get smaller. One that is pipelined between slots was
//! measured to cost about 2.5 + 0.2 × groups, and one that uses several 4 + 0.6 × groups: three nodes of four cores, 50
//! clients, and 4 and 12 groups against one. Both costs are doubled, because such commands are also the heavier ones
//! and the cluster does not undo a wrong step.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sunstar_base::collections::VecSet;
use sunstar_base::{GroupId, NodeId};

use super::ShardMap;

/// The utilization at which a core is the bottleneck. It never reaches 100 while clients wait for the disk.
const CPU_SATURATED_PERCENT: u32 = 80;

/// Slots are spread over more groups only if predicted throughput is at least this percentage of the current one. A
/// smaller gain is within the prediction's error.
const SPEEDUP_PERCENT_MIN: u32 = 130;

/// The relative CPU costs of single-slot, pipelined and multi-slot commands with slots spread over all groups.
const SINGLE_SLOT_CPU_COST: CommandCpuCost =
    CommandCpuCost { base_percent: 125, percent_per_group: 0 };
const PIPELINED_CPU_COST: CommandCpuCost =
    CommandCpuCost { base_percent: 500, percent_per_group: 40 };
const MULTI_SLOT_CPU_COST: CommandCpuCost =
    CommandCpuCost { base_percent: 800, percent_per_group: 120 };

/// The workload is a bulk load if this percentage of commands each add a key or `BULK_LOAD_BYTES_PER_COMMAND` of data. Such a load
/// is temporary, so it says nothing about the later workload.
const BULK_LOAD_THRESHOLD_PERCENT: u32 = 90;
const BULK_LOAD_BYTES_PER_COMMAND: u64 = 1 << 10;

/// How much CPU a command costs once slots are spread over all groups, as a percentage of its cost with few groups.
struct CommandCpuCost {
    base_percent: u64,
    percent_per_group: u64,
}

/// A node's recent load measurements. Times are microseconds per second, and counts are per second.
///
/// Nodes of different versions exchange this as JSON: add fields, but never change the type of one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeLoad {
    /// The load of each core, by core ID.
    pub cores: Vec<CoreLoad>,
    /// An ID shared by all nodes on the same machine.
    pub machine: u32,
    /// Idle CPU time that was available to the node.
    pub spare_cpu: u32,
    /// Pipelined commands that the node's gateways had to order across slots.
    pub pipelined: u32,
}

/// One core's part of a [`NodeLoad`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CoreLoad {
    /// The CPU time that the core used.
    pub cpu: u32,
    /// The time that the core was runnable but waited for a CPU.
    pub queued: u32,
    /// Writes and reads that the core's replicas executed.
    pub commands: u32,
    /// Commands that used keys of several slots.
    pub multi_slot: u32,
    /// The number of commands whose slot was sampled to detect hot slots.
    pub samples: u32,
    /// The number of sampled commands that used the same slot as the previous sample. Used to detect hot slots.
    pub repeats: u32,
    /// The number of keys per second by which the core's replicas grow.
    pub new_keys: u32,
    /// The number of bytes per second by which the core's replicas grow.
    pub new_bytes: u32,
}

/// The throughput predicted if slots were spread over all groups, and the inputs of that prediction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LoadForecast {
    /// The node with the busiest core, among the cores that run a slot-owning group.
    pub node: NodeId,
    /// The utilization of the busiest core.
    pub busy_percent: u32,
    /// The predicted throughput if all of the node's cores shared the load. 100 is today's maximum, at which the
    /// busiest core is fully used.
    pub cores_percent: u32,
    /// The throughput that the machine's CPUs allow. 100 is today's maximum, at which the busiest core is fully used.
    pub cpus_percent: u32,
    /// An upper bound on the share of commands that use the hottest slot.
    pub hot_slot_percent: u32,
    /// The percentage of commands that use several slots, or are in a pipeline that does.
    pub crossing_percent: u32,
    /// The percentage of commands that add data. A high value indicates a temporary bulk load.
    pub loading_percent: u32,
    /// The predicted throughput with spread slots, relative to the peak throughput of the current layout.
    pub throughput_percent: u32,
}

impl LoadForecast {
    /// Computes the forecast. Returns `None` if no node with slots has reported.
    pub fn from_loads(map: &ShardMap, loads: &BTreeMap<NodeId, NodeLoad>) -> Option<Self> {
        let (node, core) = busiest_data_core(map, loads)?;
        let load = &loads[&node];
        let busy_percent = capped_percent(core.busy_micros(), 1_000_000);

        let held = map.active_groups().filter(|group| group.members.contains(&node));
        let homes: VecSet<_> = held.filter_map(|group| load.core_of_group(group.id)).collect();
        let cores_percent =
            percent_of(homes.len() as u64 * u64::from(core.cpu), load.sum_over_cores(|it| it.cpu));

        let neighbours = loads.values().filter(|other| other.machine == load.machine);
        let used: u64 = neighbours.map(|other| other.sum_over_cores(|it| it.cpu)).sum();
        let available = used + u64::from(load.spare_cpu);
        let cpus_percent = percent_of(available * u64::from(busy_percent), used * 100);

        // Estimate the hottest slot's share of traffic. Two samples hit the same slot with a probability equal to the
        // sum of all slots' squared shares, so its square root is an upper bound.
        let squares = (u64::from(core.repeats) * 10_000).checked_div(core.samples.into());
        let hot_slot_percent = squares.map_or(100, |squares| capped_percent(squares.isqrt(), 100));

        let commands = load.sum_over_cores(|it| it.commands);
        let pipelined: u64 = loads.values().map(|it| u64::from(it.pipelined)).sum();
        let multi_slot = load.sum_over_cores(|it| it.multi_slot);
        let crossing_percent = capped_percent(multi_slot + pipelined, commands);
        let large_writes = load.sum_over_cores(|it| it.new_bytes) / BULK_LOAD_BYTES_PER_COMMAND;
        let added = load.sum_over_cores(|it| it.new_keys).max(large_writes);

        let capacity =
            cores_percent.min(cpus_percent).min(percent_of(100, hot_slot_percent.into()));
        let (crossing, groups) = (u64::from(crossing_percent), map.active_groups().count() as u64);
        let several = u64::from(capped_percent(multi_slot, commands));
        let kinds = [
            (SINGLE_SLOT_CPU_COST, 100 - crossing),
            (PIPELINED_CPU_COST, crossing - several),
            (MULTI_SLOT_CPU_COST, several),
        ];
        let costs = kinds
            .map(|(cost, share)| share * (cost.base_percent + groups * cost.percent_per_group));
        let cost = costs.iter().sum::<u64>() / 100;
        Some(Self {
            node,
            busy_percent,
            cores_percent,
            cpus_percent,
            hot_slot_percent,
            crossing_percent,
            loading_percent: capped_percent(added, commands),
            throughput_percent: percent_of(capacity.into(), cost),
        })
    }

    /// Returns the reason not to spread the slots over more groups, if there is one.
    pub const fn reason_not_to_spread(&self) -> Option<&'static str> {
        // Below this gain in capacity, spreading does not pay even for commands on single slots.
        let needed = SPEEDUP_PERCENT_MIN as u64 * SINGLE_SLOT_CPU_COST.base_percent / 100;
        if self.busy_percent < CPU_SATURATED_PERCENT {
            Some("no core is full")
        } else if self.loading_percent >= BULK_LOAD_THRESHOLD_PERCENT {
            Some("data is being loaded")
        } else if self.throughput_percent >= SPEEDUP_PERCENT_MIN {
            None
        } else if (self.cores_percent as u64) < needed {
            Some("the node has too few other cores that could take work")
        } else if (self.cpus_percent as u64) < needed {
            Some("the machine has too little idle CPU time")
        } else if self.hot_slot_percent as u64 * needed > 100 * 100 {
            Some("most commands use one slot, which one core executes")
        } else {
            Some("too many commands or pipelines would cross groups")
        }
    }

    /// Returns each of the forecast's percentages with its name.
    pub const fn named_percentages(&self) -> [(&'static str, u32); 7] {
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

impl NodeLoad {
    fn sum_over_cores(&self, figure: fn(&CoreLoad) -> u32) -> u64 {
        self.cores.iter().map(|core| u64::from(figure(core))).sum()
    }

    fn core_of_group(&self, group: GroupId) -> Option<usize> {
        let smp = u16::try_from(self.cores.len()).ok().filter(|&smp| smp > 0)?;
        Some(ShardMap::core_of_group(group, smp).0.into())
    }
}

impl CoreLoad {
    fn busy_micros(&self) -> u64 {
        u64::from(self.cpu) + u64::from(self.queued)
    }
}

fn busiest_data_core(
    map: &ShardMap,
    loads: &BTreeMap<NodeId, NodeLoad>,
) -> Option<(NodeId, CoreLoad)> {
    let owners = map.owning_groups().into_iter().filter_map(|group| map.group(group));
    let replicas = owners.flat_map(|group| group.members.iter().map(|&node| (group.id, node)));
    let cores = replicas.filter_map(|(group, node)| {
        let load = loads.get(&node)?;
        Some((node, load.cores[load.core_of_group(group)?]))
    });
    cores.max_by_key(|(_, core)| core.busy_micros())
}

fn percent_of(part: u64, whole: u64) -> u32 {
    u32::try_from(part.saturating_mul(100) / whole.max(1)).unwrap_or(u32::MAX)
}

/// Returns a percentage capped at 100: counters are read at different moments, so `part` may exceed `whole`.
fn capped_percent(part: u64, whole: u64) -> u32 {
    percent_of(part, whole).min(100)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::layout_owners::tests::gathered_master;

    /// Returns the load of a node on its own machine, where random single-key commands saturate the core that runs group 1.
    pub(crate) fn load_with_saturated_core(node: u32, smp: u32) -> NodeLoad {
        let mut cores = vec![CoreLoad { cpu: 50_000, ..CoreLoad::default() }; smp as usize];
        cores[1 % smp as usize] =
            CoreLoad { cpu: 950_000, commands: 10_000, samples: 500, ..CoreLoad::default() };
        NodeLoad { cores, machine: node, spare_cpu: smp * 900_000, pipelined: 0 }
    }

    /// Applies `change` to the load reports of three CPU-bound nodes. Returns whether the forecast favours more groups.
    fn should_spread(smp: u32, change: fn(&mut NodeLoad)) -> bool {
        forecast(smp, change).is_some_and(|it| it.reason_not_to_spread().is_none())
    }

    fn forecast(smp: u32, change: fn(&mut NodeLoad)) -> Option<LoadForecast> {
        let mut loads: BTreeMap<_, _> =
            (1..=3_u32).map(|id| (NodeId(id.into()), load_with_saturated_core(id, smp))).collect();
        loads.values_mut().for_each(change);
        LoadForecast::from_loads(gathered_master(3, smp).map(), &loads)
    }

    #[test]
    fn the_reason_names_what_limits_the_gain() {
        let reason = |smp, change| forecast(smp, change).unwrap().reason_not_to_spread().unwrap();
        assert!(reason(1, |_| {}).contains("other cores"));
        assert!(reason(8, |it| it.spare_cpu = 0).contains("idle CPU"));
        assert!(reason(8, |it| it.cores[1].repeats = 300).contains("one slot"));
        assert!(reason(8, |it| it.cores[1].multi_slot = 3_000).contains("cross groups"));
    }

    #[test]
    fn single_key_load_on_a_saturated_core_favours_spreading() {
        assert!(should_spread(2, |_| {}) && should_spread(8, |_| {}) && should_spread(64, |_| {}));
        assert!(should_spread(8, |it| it.cores[1].multi_slot = 200), "a few cross slots");
        let spreads =
            should_spread(8, |it| (it.cores[1].cpu, it.cores[1].queued) = (125_000, 800_000));
        assert!(spreads, "throttled");
    }

    #[test]
    fn a_pipelined_command_costs_less_than_one_on_several_slots() {
        assert!(should_spread(8, |it| it.pipelined = 400), "the three gateways have 12 % together");
        assert!(should_spread(8, |it| it.pipelined = 700), "pipelines share their locks");
        assert!(!should_spread(8, |it| it.cores[1].multi_slot = 1_200));
    }

    #[test]
    fn slots_are_not_spread_unless_a_busy_core_is_the_bottleneck() {
        assert!(!should_spread(8, |it| it.cores[1].cpu = 600_000), "not full");
        assert!(!should_spread(1, |_| {}), "every replica executes everything");
        assert!(!should_spread(8, |it| it.cores = vec![it.cores[1]; 8]), "all cores are full");
        assert!(should_spread(8, |it| it.spare_cpu = 2_000_000));
        assert!(!should_spread(8, |it| (it.spare_cpu, it.machine) = (2_000_000, 0)), "shared CPUs");
        assert!(!should_spread(8, |it| it.cores.clear()), "a report without cores");
    }

    #[test]
    fn cross_slot_load_is_not_spread_for_any_core_count() {
        for smp in [2, 8, 64] {
            assert!(!should_spread(smp, |it| it.cores[1].multi_slot = 3_000));
            assert!(!should_spread(smp, |it| it.pipelined = 1_000));
            assert!(!should_spread(smp, |it| it.cores[1].repeats = 300), "a hot slot");
            assert!(!should_spread(smp, |it| it.cores[1].samples = 0), "one long command");
            assert!(!should_spread(smp, |it| it.cores[1].new_keys = 9_900), "an import");
            let spreads = should_spread(smp, |it| it.cores[1].new_bytes = 50 << 20);
            assert!(!spreads, "of large collections");
        }
    }
}
