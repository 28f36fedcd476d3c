//! A simulated node's reports to the shard master. Reachability and leadership are real; sizes are made up.

use sunstar_base::{GroupId, Time};
use sunstar_placement::{GroupUsage, NodeState, RangeUsage, ShardMap, SlotRange};

use crate::process::SimulatedProcess;

/// Size reports list slots in ranges of this length. The first `LARGE_SLOT_COUNT` slots are reported as large, so that
/// the nodes' sizes differ.
const SLOTS_PER_RANGE: u16 = 512;
const LARGE_SLOT_COUNT: u16 = 2_048;

/// The state of a node with default settings and ample memory.
pub(crate) fn node_report(process: &SimulatedProcess, map: &ShardMap, now: Time) -> NodeState {
    let (peers, ranges) = (process.peering().nodes(), map.ranges());
    let replicas = process.cores().flat_map(|core| core.reactor.replicas());
    let usage = replicas.filter(|it| it.is_leader && it.group.lane() == 0).map(|replica| {
        let members = map.group(replica.group).into_iter().flat_map(|it| &it.members);
        let reached = members.copied().filter(|it| peers.get(it).is_none_or(|peer| peer.up));
        let is_settled = replica.arriving_slots + replica.leaving_slots == 0;
        let epoch = if is_settled { replica.epoch } else { 0 };
        let parts = fake_slot_range_usages(replica.group, &ranges);
        GroupUsage { group: replica.group, epoch, reached: reached.collect(), parts }
    });
    let down = peers.iter().filter(|(_, peer)| !peer.up);
    let down = down.map(|(&node, peer)| (node, now.since(peer.down_since).0 / 1_000_000));
    let (down, groups) = (down.collect(), usage.collect());
    NodeState { memory: u64::MAX, down, groups, ..NodeState::default() }
}

fn fake_slot_range_usages(group: GroupId, ranges: &[SlotRange]) -> Vec<RangeUsage> {
    let part = |(first, last): (u16, u16)| {
        let weight = if first < LARGE_SLOT_COUNT { 1_024 } else { 128 };
        RangeUsage { run: (first, last), bytes: u64::from(last - first + 1) * weight, commands: 0 }
    };
    let owned = ranges.iter().copied().filter(|range| range.2 == group);
    let runs = owned.flat_map(|(first, last, _)| {
        let starts = (first..=last).step_by(SLOTS_PER_RANGE.into());
        starts.map(move |at| (at, last.min(at + SLOTS_PER_RANGE - 1)))
    });
    runs.map(part).collect()
}
