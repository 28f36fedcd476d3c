//! What a simulated node tells the shard master of itself. Whom it reaches and what it leads are real; sizes are made up.

use sunstar_base::{GroupId, Time};
use sunstar_placement::{GroupUsage, NodeState, Part, ShardMap, SlotRange};

use crate::process::Process;

/// Slots in one part of a report. Low slots are the heavy ones, so that nodes differ.
const PART: u16 = 512;
const HEAVY: u16 = 2_048;

/// The state of a node with default settings and ample memory.
pub(crate) fn state_of(process: &Process, map: &ShardMap, now: Time) -> NodeState {
    let (peers, ranges) = (process.peering().nodes(), map.ranges());
    let replicas = process.cores().flat_map(|core| core.reactor.replicas());
    let usage = replicas.filter(|it| it.leads && it.group.lane() == 0).map(|replica| {
        let members = map.group(replica.group).into_iter().flat_map(|it| &it.members);
        GroupUsage {
            group: replica.group,
            epoch: if replica.arriving + replica.leaving == 0 { replica.epoch } else { 0 },
            reached: members
                .copied()
                .filter(|it| peers.get(it).is_none_or(|peer| peer.up))
                .collect(),
            parts: parts_of(replica.group, &ranges),
        }
    });
    let down = peers.iter().filter(|(_, peer)| !peer.up);
    let down = down.map(|(&node, peer)| (node, now.since(peer.lost_at).0 / 1_000_000));
    NodeState {
        memory: u64::MAX,
        down: down.collect(),
        groups: usage.collect(),
        ..NodeState::default()
    }
}

fn parts_of(group: GroupId, ranges: &[SlotRange]) -> Vec<Part> {
    let part = |(first, last): (u16, u16)| {
        let weight = if first < HEAVY { 1_024 } else { 128 };
        Part { run: (first, last), bytes: u64::from(last - first + 1) * weight, commands: 0 }
    };
    let owned = ranges.iter().copied().filter(|range| range.2 == group);
    let runs = owned.flat_map(|(first, last, _)| {
        (first..=last).step_by(PART.into()).map(move |at| (at, last.min(at + PART - 1)))
    });
    runs.map(part).collect()
}
