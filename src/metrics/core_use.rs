//! Says in words which cores execute commands, how busy each is, and what would put more of them to work.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use sunstar_base::NodeId;
use sunstar_base::collections::ColdSort;
use sunstar_placement::{GroupInfo, ShardMap};

use crate::digest::CoreLoad;
use crate::problem::LISTED_ITEMS_MAX;

/// Returns a sentence for each node, or for the busiest of many, and then their remedies.
pub(crate) fn describe_core_use(
    map: &ShardMap,
    mut nodes: Vec<(NodeId, &[CoreLoad])>,
) -> Vec<String> {
    nodes.cold_sort_by_key(|(_, cores)| Reverse(cores.iter().map(|it| it.busy_percent).max()));
    nodes.truncate(LISTED_ITEMS_MAX);
    nodes.cold_sort_by_key(|it| it.0);
    let owners: Vec<_> = map.owning_groups().into_iter().filter_map(|it| map.group(it)).collect();
    let uses =
        nodes.into_iter().filter_map(|(node, cores)| CoreUse::new(map, &owners, node, cores));
    let (mut lines, remedies): (Vec<_>, BTreeSet<_>) = uses.map(|it| (it.text, it.remedy)).unzip();
    lines.extend(remedies.into_iter().map(str::to_owned));
    lines
}

/// The use of one node's cores.
struct CoreUse {
    text: String,
    /// What would make more cores execute commands.
    remedy: &'static str,
}

impl CoreUse {
    /// Returns `None` if the node has reported no core.
    fn new(
        map: &ShardMap,
        owners: &[&GroupInfo],
        node: NodeId,
        cores: &[CoreLoad],
    ) -> Option<Self> {
        let smp = u16::try_from(cores.len()).ok().filter(|&smp| smp > 0)?;
        let executes = cores_running(owners.iter().copied(), node, smp);
        let could_execute =
            cores_running(map.groups.iter().filter(|it| !map.leaving.contains(&it.id)), node, smp);
        let loads = |wanted: bool| -> Vec<_> {
            let chosen = cores.iter().zip(&executes).filter(|it| *it.1 == wanted);
            chosen.map(|(core, _)| format!("{}%", core.busy_percent)).collect()
        };
        let (executing, others) = (loads(true), loads(false));
        let (count, busy, rest) = (executing.len(), executing.join(" "), others.join(" "));
        let text = match (count, others.len()) {
            (0, _) => {
                format!("{node} holds no keys, so its cores serve only connections ({rest} busy).")
            }
            (_, 0) => format!("{node} executes commands on every core ({busy} busy)."),
            _ => format!(
                "{node} executes commands on {count} of {smp} cores ({busy} busy), and serves only \
                 connections on the rest ({rest} busy)."
            ),
        };
        let remedy = if others.is_empty() {
            "For more cores, restart with a higher --smp."
        } else if could_execute == executes {
            "More cores work with more groups: `sunstar ctl join` adds them."
        } else {
            "More cores work once the keys are spread: `sunstar ctl spread` does that now."
        };
        Some(Self { text, remedy })
    }
}

/// Returns for each of the `smp` cores of `node` whether it runs one of `groups`.
fn cores_running<'a>(
    groups: impl Iterator<Item = &'a GroupInfo>,
    node: NodeId,
    smp: u16,
) -> Vec<bool> {
    let mut cores = vec![false; smp.into()];
    for group in groups.filter(|it| it.members.contains(&node)) {
        cores[usize::from(ShardMap::core_of_group(group.id, smp).0)] = true;
    }
    cores
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::test_map;

    #[test]
    fn the_text_tells_executing_cores_from_the_rest_and_the_remedy_fits() {
        let cores = [3, 97, 2].map(|busy_percent| CoreLoad { busy_percent, ..CoreLoad::default() });
        let describe = |groups, owners| {
            let map = test_map(1, groups);
            let owners: Vec<_> = map.groups.iter().take(owners).collect();
            CoreUse::new(&map, &owners, NodeId(1), &cores).unwrap()
        };
        let gathered = describe(3, 1);
        assert!(gathered.text.contains("1 of 3 cores (97% busy)"), "{}", gathered.text);
        assert!(gathered.text.ends_with("the rest (3% 2% busy)."), "{}", gathered.text);
        assert!(gathered.remedy.contains("ctl spread"));
        assert!(describe(2, 2).remedy.contains("ctl join"));
        assert!(describe(3, 3).remedy.contains("--smp"));
        assert!(describe(3, 0).text.contains("holds no keys"));
    }
}
