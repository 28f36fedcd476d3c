//! Rules about zones, backups and the cluster's own steps. Every node applies them to the shard master's last answer.

use sunstar_placement::Outlook;

use super::Severity::{Notice, Warning};
use super::{Check, Facts, Found, Rule, about};
use crate::supervision::exposure_text;

pub(super) const RULES: &[Rule] = &[
    Rule {
        name: "zone_indispensable",
        severity: Warning,
        grace_s: 10,
        alert_after: Some("30m"),
        condition: "There are three zones or more, and a group of several replicas has no majority without one of them",
        remedy: "See `sunstar ctl plan`. Give every zone a node that is up.",
        check: Check::Cluster(|facts| of_outlook(facts, indispensable_zones)),
    },
    Rule {
        name: "backup_missing",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("5m"),
        condition: "A scheduled backup has failed, or is late by half of its period and a minute; or `backup --follow` has added no cut for 30 seconds",
        remedy: "See `sunstar ctl backups`. Check the location, or start the command again.",
        check: Check::Cluster(|facts| of_outlook(facts, |_, it| missing_backups(it))),
    },
    Rule {
        name: "plan_paused",
        severity: Notice,
        grace_s: 0,
        alert_after: Some("1d"),
        condition: "The cluster's own steps are paused",
        remedy: "Run `sunstar ctl plan --resume`.",
        check: Check::Cluster(|facts| {
            of_outlook(facts, |_, it| {
                Vec::from_iter(about(
                    "",
                    it.policy
                        .is_paused
                        .then(|| "the cluster repairs and balances nothing".to_owned()),
                ))
            })
        }),
    },
    Rule {
        name: "node_away",
        severity: Notice,
        grace_s: 0,
        alert_after: Some("1d"),
        condition: "A node is marked as away, and would not be replaced",
        remedy: "When its maintenance is over, run `sunstar ctl back`.",
        check: Check::Cluster(|facts| {
            of_outlook(facts, |_, it| {
                it.policy
                    .away
                    .iter()
                    .map(|node| (node.to_string(), format!("{node} is marked as away")))
                    .collect()
            })
        }),
    },
];

fn of_outlook(facts: &Facts<'_>, check: fn(&Facts<'_>, &Outlook) -> Found) -> Found {
    facts.report.outlook.as_ref().map(|outlook| check(facts, outlook)).unwrap_or_default()
}

/// With fewer zones or one replica nothing can be done about it. `ctl health` and the page still say so. Nodes
/// that are down have their own rule.
fn indispensable_zones(facts: &Facts<'_>, outlook: &Outlook) -> Found {
    let mut zones = outlook.policy.exposures(&facts.report.map, &[]);
    let can_be_mended = zones.len() >= 3 && outlook.policy.replicas > 1;
    zones.retain(|zone| can_be_mended && !zone.stops.is_empty());
    zones.iter().map(|zone| (zone.zone.clone(), exposure_text(zone))).collect()
}

fn missing_backups(outlook: &Outlook) -> Found {
    let troubles = &outlook.backups.troubles;
    Vec::from_iter(about("", (!troubles.is_empty()).then(|| troubles.join("; "))))
}
