//! Formats the shard master's status for operators.

use serde::Serialize;
use sunstar_base::{GroupId, NodeId, SLOT_COUNT, WallTime};
use sunstar_placement::{BackupStatus, META, PlanStatus, Policy, ZoneLossImpact, format_duration};

use crate::problem::join_truncated;

/// The status of automatic repair, balancing and backups, for the status page and `ctl`.
#[derive(Debug, Default, Serialize)]
pub struct SupervisionReport {
    /// A description of the placement policy.
    pub policy: String,
    /// The shard master's next automatic action and the conditions that it is waiting for, one sentence each.
    pub plan: Vec<String>,
    /// For each zone, a sentence that names the groups that would be unavailable if the zone failed.
    pub zones: Vec<String>,
    /// The backup schedule, and the age of the newest backup.
    pub backups: String,
}

impl SupervisionReport {
    /// Formats the shard master's status. `exposures` says what losing each zone would do under the shard map shown.
    pub fn new(plan_status: &PlanStatus, exposures: &[ZoneLossImpact], now: WallTime) -> Self {
        let next = match (&plan_status.next, plan_status.policy.is_paused) {
            (Some(step), true) => format!("paused; next would be: {step}"),
            (Some(step), false) => format!("next: {step}"),
            (None, true) => "paused".to_owned(),
            (None, false) if plan_status.waits.is_empty() => "nothing is to be done".to_owned(),
            (None, false) => "no step is due".to_owned(),
        };
        Self {
            policy: policy_summary(&plan_status.policy),
            plan: [next].into_iter().chain(plan_status.waits.iter().cloned()).collect(),
            zones: exposures.iter().map(zone_loss_summary).collect(),
            backups: backup_summary(&plan_status.backups, now),
        }
    }
}

fn policy_summary(policy: &Policy) -> String {
    let unit = if policy.replicas == 1 { "replica" } else { "replicas" };
    let mut parts = vec![
        format!("{} {unit}", policy.replicas),
        match policy.replace_after_s {
            0 => "nodes are never replaced".to_owned(),
            seconds => format!("nodes are replaced after {}", format_duration(seconds.into())),
        },
        format!("balancing is {}", if policy.balances { "on" } else { "off" }),
    ];
    let zone = &policy.leader_zone;
    parts.extend((!zone.is_empty()).then(|| format!("leaders in zone {zone}")));
    let away: Vec<&NodeId> = policy.away.iter().collect();
    parts.extend((!away.is_empty()).then(|| format!("away: {}", join_truncated(&away))));
    for (groups, label) in [(&policy.pinned, "pinned"), (&policy.handled, "placed by hand")] {
        let groups: Vec<&GroupId> = groups.iter().collect();
        if !groups.is_empty() {
            parts.push(format!("{label}: {}", join_truncated(&groups)));
        }
    }
    parts.join("; ")
}

/// Describes which groups the loss of a zone would make unavailable.
pub fn zone_loss_summary(ZoneLossImpact { zone, nodes, stops, slots }: &ZoneLossImpact) -> String {
    let groups: Vec<_> = stops.iter().filter(|&&group| group != META).collect();
    let share = (slots * 100).div_ceil(SLOT_COUNT.into());
    let mut parts = Vec::from_iter(stops.contains(&META).then(|| "the shard master".to_owned()));
    if !groups.is_empty() {
        parts.push(format!("{} with {share}% of the slots", join_truncated(&groups)));
    }
    let stopped = if parts.is_empty() { "nothing".to_owned() } else { parts.join(", and ") };
    format!("the loss of zone {zone} ({}) would stop {stopped}", join_truncated(nodes))
}

fn backup_summary(status: &BackupStatus, now: WallTime) -> String {
    let schedule = status.schedule.as_ref().map_or("no schedule".to_owned(), |it| {
        let retention = match it.keep_s {
            _ if it.keeps_all_backups() => "all".to_owned(),
            0 => format!("the newest {}", it.keep),
            seconds => format!("those of {}", format_duration(seconds.into())),
        };
        let period = format_duration(it.every_s.into());
        let encrypted = if it.encrypts { ", encrypted" } else { "" };
        format!("every {period} to {}{encrypted}, keeping {retention}", it.to)
    });
    match backup_age_s(status, now) {
        Some(seconds) => format!("{schedule}; the newest is {} old", format_duration(seconds)),
        None => format!("{schedule}; no backup is known"),
    }
}

pub(crate) fn backup_age_s(status: &BackupStatus, now: WallTime) -> Option<u64> {
    status.newest_ms.map(|ms| (now.0 / 1_000).saturating_sub(ms) / 1_000)
}
