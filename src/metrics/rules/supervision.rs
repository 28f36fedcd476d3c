//! Health rules about zones, backups and automatic repair. Most are evaluated on the shard master's latest response.

use sunstar_placement::PlanStatus;

use super::rule::{Check, LedGroup, Rule, RuleInput, Violations, violation_for};
use crate::problem::Severity::{Critical, Notice, Warning};
use crate::supervision::zone_loss_summary;

pub(super) const RULES: &[Rule] = &[
    Rule {
        name: "restore_unfinished",
        severity: Critical,
        grace_s: 0,
        alert_after: Some("30m"),
        description: "A restore is running or was interrupted, so clients get `LOADING`, and backups and exports are refused",
        remedy: "Let `sunstar ctl restore` finish, or run it again. To keep the data as it is, delete the key `sunstar:restoring` as an administrator.",
        check: Check::GroupMembership(unfinished_restore),
    },
    Rule {
        name: "zone_indispensable",
        severity: Warning,
        grace_s: 10,
        alert_after: Some("30m"),
        description: "There are three zones or more, and a group of several replicas has no majority without one of them",
        remedy: "See `sunstar ctl plan`. Give every zone a node that is up.",
        check: Check::WholeCluster(|facts| with_master_status(facts, indispensable_zones)),
    },
    Rule {
        name: "backup_missing",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("5m"),
        description: "A scheduled backup has failed, or is late by half of its period and a minute; or `backup --follow` has added no cut for 30 seconds",
        remedy: "See `sunstar ctl backups`. Check the location, or start the command again.",
        check: Check::WholeCluster(|facts| {
            with_master_status(facts, |_, it| check_backup_problems(it))
        }),
    },
    Rule {
        name: "plan_paused",
        severity: Notice,
        grace_s: 0,
        alert_after: Some("1d"),
        description: "The cluster's own steps are paused",
        remedy: "Run `sunstar ctl plan --resume`.",
        check: Check::WholeCluster(|facts| {
            with_master_status(facts, |_, it| {
                let message = || "the cluster repairs and balances nothing".to_owned();
                Vec::from_iter(violation_for("", it.policy.is_paused.then(message)))
            })
        }),
    },
    Rule {
        name: "node_away",
        severity: Notice,
        grace_s: 0,
        alert_after: Some("1d"),
        description: "A node is marked as away, and would not be replaced",
        remedy: "When its maintenance is over, run `sunstar ctl back`.",
        check: Check::WholeCluster(|facts| {
            with_master_status(facts, |_, it| {
                let away = it.policy.away.iter();
                away.map(|node| (node.to_string(), format!("{node} is marked as away"))).collect()
            })
        }),
    },
];

fn unfinished_restore(group: &LedGroup<'_>) -> Violations {
    let message =
        |it| format!("the cluster holds only a part of a restore, as marked in database {it}");
    Vec::from_iter(violation_for("", group.members.restore_marker_database.map(message)))
}

fn with_master_status(
    input: &RuleInput<'_>,
    check: fn(&RuleInput<'_>, &PlanStatus) -> Violations,
) -> Violations {
    input.report.outlook.as_ref().map_or_default(|plan_status| check(input, plan_status))
}

/// Finds zones whose loss would stop a group. Skipped with fewer than three zones or one replica, where that is
/// unavoidable; `ctl health` and the status page still show it. Down nodes have their own rule.
fn indispensable_zones(input: &RuleInput<'_>, plan_status: &PlanStatus) -> Violations {
    let mut zones = plan_status.policy.zone_loss_impacts(&input.report.map, &[]);
    let can_be_mended = zones.len() >= 3 && plan_status.policy.replicas > 1;
    zones.retain(|zone| can_be_mended && !zone.stops.is_empty());
    zones.iter().map(|zone| (zone.zone.clone(), zone_loss_summary(zone))).collect()
}

fn check_backup_problems(plan_status: &PlanStatus) -> Violations {
    let problems = &plan_status.backups.troubles;
    Vec::from_iter(violation_for("", (!problems.is_empty()).then(|| problems.join("; "))))
}
