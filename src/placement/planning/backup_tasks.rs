//! Chooses the node that takes the next backup, and the nodes that prune their earlier backups.

use sunstar_base::NodeId;
use sunstar_base::collections::VecMap;

use super::plan_input::PlanInput;
use super::report::BackupTaskState;
use crate::NodeTasks;

/// The retry delays of a failed backup in seconds: on any node, and on the same node. Capped at the backup period.
const BACKUP_RETRY_S: u64 = 10;
const SAME_NODE_RETRY_DELAY_S: u64 = 60;

fn backup_workers<'a>(input: &PlanInput<'a>) -> Vec<(NodeId, &'a BackupTaskState)> {
    input.health.iter().filter_map(|(&node, it)| Some((node, &it.state()?.backup))).collect()
}

/// Returns the seconds since a node's backup work failed, unless a backup has succeeded since.
fn seconds_since_failure(input: &PlanInput<'_>, work: &BackupTaskState) -> Option<u64> {
    let success_ms = input.view.master.catalogue().last_success_ms();
    let (_, ago_s) = work.failure.as_ref()?;
    ((input.now.0 / 1_000).saturating_sub(1_000 * ago_s) >= success_ms).then_some(*ago_s)
}

/// Why the schedule's last attempt failed, if it did.
pub(super) fn last_failure(input: &PlanInput<'_>) -> Option<String> {
    input.view.master.catalogue().schedule.as_ref()?;
    let failed = backup_workers(input).into_iter().filter_map(|(node, work)| {
        Some((seconds_since_failure(input, work)?, node, &work.failure.as_ref()?.0))
    });
    failed.min().map(|(_, node, cause)| format!("the schedule of backups fails on {node}: {cause}"))
}

/// Assigns backup tasks to nodes. One node takes all backups until it fails. That way it notices if a network share is
/// no longer mounted, and if the directory is local, all backups end up in one place.
pub(super) fn assign_tasks(input: &PlanInput<'_>) -> VecMap<NodeId, NodeTasks> {
    let (catalogue, mut workers) = (input.view.master.catalogue(), backup_workers(input));
    let Some(schedule) = &catalogue.schedule else { return VecMap::new() };
    let may_retry = |work, seconds: u64| {
        seconds_since_failure(input, work)
            .is_none_or(|it| it >= seconds.min(schedule.every_s.into()))
    };
    if workers.iter().any(|(_, work)| work.is_busy || !may_retry(work, BACKUP_RETRY_S)) {
        return VecMap::new();
    }
    let doubts_directory = workers.iter().any(|(_, work)| work.misses_backups);
    workers.retain(|(_, work)| may_retry(work, SAME_NODE_RETRY_DELAY_S));
    let last = catalogue.complete_backups().next().and_then(|it| it.node);
    let tidy = Some(catalogue.last_success_ms());
    let needs_pruning = |&&(node, work): &&(NodeId, &BackupTaskState)| {
        Some(node) != last
            && work.tidied != tidy
            && catalogue.scheduled_backups().any(|it| it.node == Some(node))
    };
    let to_prune = workers.iter().filter(needs_pruning);
    let mut tasks: VecMap<_, _> =
        to_prune.map(|it| (it.0, NodeTasks { tidy, ..NodeTasks::default() })).collect();
    let rank = |&&(node, work): &&(NodeId, _)| {
        (seconds_since_failure(input, work).unwrap_or(u64::MAX), Some(node) == last)
    };
    if let Some(to) = catalogue.location_of_due_backup(input.now.0 / 1_000)
        && let Some(&(backup_node, _)) = workers.iter().rev().max_by_key(rank)
    {
        let back_up = Some(to.to_owned());
        let backup_tasks = NodeTasks { back_up, doubts_directory, tidy, ..NodeTasks::default() };
        tasks.insert(backup_node, backup_tasks);
    }
    tasks
}
