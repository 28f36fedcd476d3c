//! Which node takes the next backup, and which deletes an old one.

use sunstar_base::NodeId;

use super::report::{BackupWork, Chores};
use super::situation::{Health, Situation};

/// Seconds after a failure until any node tries again, and until the same one does. A shorter schedule shortens both.
const RETRY_S: u64 = 10;
const SAME_NODE_RETRY_S: u64 = 60;

/// Backups that one node deletes in a go.
const DELETED_MAX: usize = 8;

fn workers<'a>(situation: &Situation<'a>) -> Vec<(NodeId, &'a BackupWork)> {
    let work = |(&node, health): (&NodeId, &Health<'a>)| {
        if let Health::Up(_, state) = *health { Some((node, &state.backup)) } else { None }
    };
    situation.health.iter().filter_map(work).collect()
}

/// Seconds since a node has failed, unless the schedule has had success since.
fn failed_s(situation: &Situation<'_>, work: &BackupWork) -> Option<u64> {
    let success_ms = situation.master.catalogue().last_success_ms();
    let (_, ago_s) = work.failure.as_ref()?;
    ((situation.now.0 / 1_000).saturating_sub(1_000 * ago_s) >= success_ms).then_some(*ago_s)
}

/// Why the schedule's last attempt failed, if it did.
pub(super) fn failure(situation: &Situation<'_>) -> Option<String> {
    situation.master.catalogue().schedule.as_ref()?;
    let failed = workers(situation).into_iter().filter_map(|(node, work)| {
        Some((failed_s(situation, work)?, node, &work.failure.as_ref()?.0))
    });
    failed.min().map(|(_, node, cause)| format!("the schedule of backups fails on {node}: {cause}"))
}

/// The one node that has work to begin, and that work. It is the first node while that succeeds, so that a directory
/// which is not shared has all backups.
pub(super) fn next(situation: &Situation<'_>) -> Option<(NodeId, Chores)> {
    let (catalogue, now_ms) = (situation.master.catalogue(), situation.now.0 / 1_000);
    let (every_s, workers) = (u64::from(catalogue.schedule.as_ref()?.every_s), workers(situation));
    let is_rested =
        |work, seconds: u64| failed_s(situation, work).is_none_or(|it| it >= seconds.min(every_s));
    if workers.iter().any(|(_, work)| work.is_busy || !is_rested(work, RETRY_S)) {
        return None;
    }
    let rested = workers.iter().filter(|(_, work)| is_rested(work, SAME_NODE_RETRY_S));
    let idle_s = |work| failed_s(situation, work).unwrap_or(u64::MAX);
    let &(first, _) = rested.clone().rev().max_by_key(|(_, work)| idle_s(work))?;
    // Only the node that has taken a backup may be able to reach it.
    let keeper = |node: NodeId| {
        let is_gone =
            !situation.health.contains_key(&node) || situation.policy.lost.contains(&node);
        if is_gone { Some(first) } else { rested.clone().map(|it| it.0).find(|&it| it == node) }
    };
    let expired = catalogue.expired(now_ms).into_iter();
    let expired: Vec<_> =
        expired.filter_map(|it| Some((keeper(it.node?)?, &it.location))).collect();
    // Others delete theirs first, as backups may follow without a gap. One that fails at it delays only one backup.
    let is_sound = |node: NodeId| {
        workers.iter().any(|&(it, work)| it == node && failed_s(situation, work).is_none())
    };
    let other = expired.iter().map(|it| it.0).find(|&node| node != first && is_sound(node));
    let back_up = catalogue.due(now_ms).filter(|_| other.is_none()).map(str::to_owned);
    let node = if back_up.is_some() { first } else { other.or(expired.first().map(|it| it.0))? };
    let own = expired.into_iter().filter(|it| it.0 == node).take(DELETED_MAX);
    Some((
        node,
        Chores { back_up, delete: own.map(|it| it.1.clone()).collect(), readmit: Vec::new() },
    ))
}
