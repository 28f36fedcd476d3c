//! Adds the reads served by followers to the command rates that group leaders report.

use sunstar_base::collections::VecMap;

use super::report::{NodeState, RangeUsage};

/// Adds the follower reads reported by `state` and the `others` to the load of the groups that `state` leads.
pub(super) fn add_follower_reads<'a>(
    state: &mut NodeState,
    others: impl Iterator<Item = &'a NodeState>,
) {
    let mut led: VecMap<_, _> = state.groups.iter_mut().map(|it| (it.group, it)).collect();
    let mut add = |reads: &[(_, Vec<RangeUsage>)]| {
        for (group, parts) in reads {
            if let Some(usage) = led.get_mut(group) {
                for &part in parts {
                    distribute_reads(part, &mut usage.parts);
                }
            }
        }
    };
    add(&state.reads);
    others.for_each(|other| add(&other.reads));
}

/// Distributes the command rate of `reads` evenly over the overlapping slot ranges in the ascending `parts`.
fn distribute_reads(reads: RangeUsage, parts: &mut Vec<RangeUsage>) {
    let first = parts.partition_point(|it| it.run.1 < reads.run.0);
    let count = parts[first..].iter().take_while(|it| it.run.0 <= reads.run.1).count();
    if count == 0 {
        return parts.insert(first, reads);
    }
    for (number, part) in (0..).zip(&mut parts[first..first + count]) {
        part.commands += (reads.commands + number) / count as u64;
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::GroupId;

    use super::*;
    use crate::GroupUsage;

    #[test]
    fn reads_are_added_to_overlapping_slot_ranges() {
        let (group, part) =
            (GroupId(1), |run, commands| RangeUsage { run, commands, ..RangeUsage::default() });
        let parts = vec![part((0, 9), 1), part((10, 19), 1), part((40, 49), 1)];
        let groups = vec![GroupUsage { group, parts, ..GroupUsage::default() }];
        let reads = vec![(group, vec![part((45, 45), 7)])];
        let mut leader = NodeState { groups, reads, ..NodeState::default() };
        let own_reads = vec![part((5, 15), 101), part((30, 30), 8)];
        let reads = vec![(group, own_reads), (GroupId(2), vec![part((50, 50), 9)])];
        add_follower_reads(&mut leader, [&NodeState { reads, ..NodeState::default() }].into_iter());
        let sums = [part((0, 9), 51), part((10, 19), 52), part((30, 30), 8), part((40, 49), 8)];
        assert_eq!(leader.groups[0].parts, sums);
    }
}
