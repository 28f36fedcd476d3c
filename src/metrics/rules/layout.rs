//! Health rules about gathering the slots in fewer groups.

use sunstar_base::SLOT_COUNT;
use sunstar_placement::{FIRST_EPOCH, Layout, META};
use sunstar_reactor::GroupStatus;

use super::rule::{Check, Rule, RuleInput, Violations, violation_for};
use crate::problem::Severity::Notice;
use crate::report::{CoreReport, NodeReport};

pub(super) const RULES: &[Rule] = &[
    Rule {
        name: "slots_gathering",
        severity: Notice,
        grace_s: 4,
        alert_after: None,
        description: "A new cluster is gathering its empty slots",
        remedy: "Wait a moment.",
        check: Check::Readiness(check_slot_gathering),
    },
    Rule {
        name: "keys_apart",
        severity: Notice,
        grace_s: 30,
        alert_after: None,
        description: "A quarter of the commands in a minute crossed groups, at least 1,000, and fewer groups could hold the keys",
        remedy: "Run `sunstar ctl gather`, which makes such work faster.",
        check: Check::Node(check_cross_group_load),
    },
];

fn check_slot_gathering(report: &NodeReport) -> Violations {
    let moves = |it: &GroupStatus| {
        let has_slots = it.group != META && it.group.lane() == 0;
        has_slots && (it.epoch < report.epoch || it.arriving + it.leaving > 0)
    };
    let has_begun = report.map.layout == Layout::New && report.epoch == FIRST_EPOCH + 1;
    let is_gathering =
        report.awaits_gathering || has_begun && report.replicas_for_readiness().any(moves);
    // While a new cluster moves its slots into fewer groups, report a node as unready only if it has no keys.
    // Without a leader its replicas are empty for another reason, which other rules name.
    let waits = is_gathering
        && report.replicas().all(|it| it.keys == 0)
        && report.replicas().any(|it| it.leader.is_some());
    let message = || "the new cluster is gathering its slots".to_owned();
    Vec::from_iter(violation_for(META, waits.then(message)))
}

fn check_cross_group_load(
    RuleInput { node, report, last_minute, .. }: &RuleInput<'_>,
) -> Option<String> {
    let core_total = |core: &CoreReport| {
        let cross = &core.meters.txn_stats;
        cross.committed + cross.lock_free_reads + cross.cross_slot_ordered_commands
    };
    let cross_group = last_minute.increase(|it| it.report.sum(core_total));
    if cross_group < 1_000
        || cross_group < last_minute.increase(|it| it.command_stats.command_count()) / 4
    {
        return None;
    }
    let owners = report.keys.groups.len();
    let fewest = if fits_in_one_group(report) {
        1
    } else {
        Layout::Pinned.resulting_slot_owners(&report.map)?.len()
    };
    (fewest < owners).then(|| format!("{cross_group} commands on {node} crossed groups in the last minute; the keys are in {owners} groups and fit in {fewest}"))
}

/// Whether the whole cluster's data, estimated from this node's slots, would fit in half of this node's memory.
fn fits_in_one_group(report: &NodeReport) -> bool {
    let slots: u64 = report.replicas().map(|it| u64::from(it.slots)).sum();
    let all = (report.sum(|it| it.status.state_bytes) * u64::from(SLOT_COUNT)).checked_div(slots);
    all.is_some_and(|bytes| bytes < report.sum(|it| it.status.memory_max) / 2)
}
