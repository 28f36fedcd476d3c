//! Chooses the node that takes the next backup, and the nodes that prune their earlier backups.

use std::collections::BTreeMap;

use sunstar_base::NodeId;

use super::cluster_state::{Health, PlanInput};
use super::report::BackupWork;
use crate::Tasks;

/// The retry delays of a failed backup in seconds: on any node, and on the same node. Capped at the backup period.
const BACKUP_RETRY_S: u64 = 10;
const SAME_NODE_RETRY_S: u64 = 60;

fn backup_workers<'a>(situation: &PlanInput<'a>) -> Vec<(NodeId, &'a BackupWork)> {
    let work = |(&node, health): (&NodeId, &Health<'a>)| {
        if let Health::Up(_, state) = *health { Some((node, &state.backup)) } else { None }
    };
    situation.health.iter().filter_map(work).collect()
}

/// Returns the seconds since a node's backup work failed, unless a backup has succeeded since.
fn seconds_since_failure(situation: &PlanInput<'_>, work: &BackupWork) -> Option<u64> {
    let success_ms = situation.view.master.catalogue().last_success_ms();
    let (_, ago_s) = work.failure.as_ref()?;
    ((situation.now.0 / 1_000).saturating_sub(1_000 * ago_s) >= success_ms).then_some(*ago_s)
}

/// Why the schedule's last attempt failed, if it did.
pub(super) fn last_failure(situation: &PlanInput<'_>) -> Option<String> {
    situation.view.master.catalogue().schedule.as_ref()?;
    let failed = backup_workers(situation).into_iter().filter_map(|(node, work)| {
        Some((seconds_since_failure(situation, work)?, node, &work.failure.as_ref()?.0))
    });
    failed.min().map(|(_, node, cause)| format!("the schedule of backups fails on {node}: {cause}"))
}

/// Assigns backup tasks to nodes. The same node keeps taking the backups while it succeeds: it would notice an
/// unmounted share, and a directory that is not shared then has all backups.
pub(super) fn assign_tasks(situation: &PlanInput<'_>) -> BTreeMap<NodeId, Tasks> {
    let (catalogue, mut workers) = (situation.view.master.catalogue(), backup_workers(situation));
    let Some(schedule) = &catalogue.schedule else { return BTreeMap::new() };
    let is_rested = |work, seconds: u64| {
        seconds_since_failure(situation, work)
            .is_none_or(|it| it >= seconds.min(schedule.every_s.into()))
    };
    if workers.iter().any(|(_, work)| work.is_busy || !is_rested(work, BACKUP_RETRY_S)) {
        return BTreeMap::new();
    }
    let doubts_directory = workers.iter().any(|(_, work)| work.misses_backups);
    workers.retain(|(_, work)| work.verifies && is_rested(work, SAME_NODE_RETRY_S));
    let last = catalogue.complete_backups().next().and_then(|it| it.node);
    let tidy = Some(catalogue.last_success_ms());
    let is_untidy = |&&(node, work): &&(NodeId, &BackupWork)| {
        Some(node) != last
            && work.tidied != tidy
            && catalogue.scheduled().any(|it| it.node == Some(node))
    };
    let untidy = workers.iter().filter(is_untidy);
    let mut chores: BTreeMap<_, _> =
        untidy.map(|it| (it.0, Tasks { tidy, ..Tasks::default() })).collect();
    let rank = |&&(node, work): &&(NodeId, _)| {
        (seconds_since_failure(situation, work).unwrap_or(u64::MAX), Some(node) == last)
    };
    if let Some(to) = catalogue.location_if_due(situation.now.0 / 1_000)
        && let Some(&(taker, _)) = workers.iter().rev().max_by_key(rank)
    {
        let back_up = Some(to.to_owned());
        chores.insert(taker, Tasks { back_up, doubts_directory, tidy, ..Tasks::default() });
    }
    chores
}
