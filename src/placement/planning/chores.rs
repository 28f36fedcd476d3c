//! Which node takes the next backup, and which look after the ones that they took before.

use std::collections::BTreeMap;

use sunstar_base::NodeId;

use super::report::BackupWork;
use super::situation::{Health, Situation};
use crate::Chores;

/// Seconds after a failure until any node tries again, and until the same one does. A shorter schedule shortens both.
const RETRY_S: u64 = 10;
const SAME_NODE_RETRY_S: u64 = 60;

fn workers<'a>(situation: &Situation<'a>) -> Vec<(NodeId, &'a BackupWork)> {
    let work = |(&node, health): (&NodeId, &Health<'a>)| {
        if let Health::Up(_, state) = *health { Some((node, &state.backup)) } else { None }
    };
    situation.health.iter().filter_map(work).collect()
}

/// Seconds since a node has failed, unless the schedule has had success since.
fn failed_s(situation: &Situation<'_>, work: &BackupWork) -> Option<u64> {
    let success_ms = situation.seat.master.catalogue().last_success_ms();
    let (_, ago_s) = work.failure.as_ref()?;
    ((situation.now.0 / 1_000).saturating_sub(1_000 * ago_s) >= success_ms).then_some(*ago_s)
}

/// Why the schedule's last attempt failed, if it did.
pub(super) fn failure(situation: &Situation<'_>) -> Option<String> {
    situation.seat.master.catalogue().schedule.as_ref()?;
    let failed = workers(situation).into_iter().filter_map(|(node, work)| {
        Some((failed_s(situation, work)?, node, &work.failure.as_ref()?.0))
    });
    failed.min().map(|(_, node, cause)| format!("the schedule of backups fails on {node}: {cause}"))
}

/// The work that nodes are to begin. The node that took the last backup takes the next while it succeeds: it would
/// notice that the share is gone, and a directory that is not shared then has all backups.
pub(super) fn next(situation: &Situation<'_>) -> BTreeMap<NodeId, Chores> {
    let (catalogue, mut workers) = (situation.seat.master.catalogue(), workers(situation));
    let Some(schedule) = &catalogue.schedule else { return BTreeMap::new() };
    let is_rested = |work, seconds: u64| {
        failed_s(situation, work).is_none_or(|it| it >= seconds.min(schedule.every_s.into()))
    };
    if workers.iter().any(|(_, work)| work.is_busy || !is_rested(work, RETRY_S)) {
        return BTreeMap::new();
    }
    let doubts_directory = workers.iter().any(|(_, work)| work.misses_backups);
    workers.retain(|(_, work)| work.verifies && is_rested(work, SAME_NODE_RETRY_S));
    let last = catalogue.complete_runs().next().and_then(|it| it.node);
    let tidy = Some(catalogue.last_success_ms());
    let is_untidy = |&&(node, work): &&(NodeId, &BackupWork)| {
        Some(node) != last
            && work.tidied != tidy
            && catalogue.runs().any(|it| it.node == Some(node))
    };
    let untidy = workers.iter().filter(is_untidy);
    let mut chores: BTreeMap<_, _> =
        untidy.map(|it| (it.0, Chores { tidy, ..Chores::default() })).collect();
    let rank = |&&(node, work): &&(NodeId, _)| {
        (failed_s(situation, work).unwrap_or(u64::MAX), Some(node) == last)
    };
    if let Some(to) = catalogue.due(situation.now.0 / 1_000)
        && let Some(&(taker, _)) = workers.iter().rev().max_by_key(rank)
    {
        let back_up = Some(to.to_owned());
        chores.insert(taker, Chores { back_up, doubts_directory, tidy, ..Chores::default() });
    }
    chores
}
