//! Takes a snapshot when a group's log would be slow to replay, even if the log is small.
//!
//! A script of a hundred bytes can run for a second. So replay time is estimated from the instructions counted while
//! applying: one instruction takes about as long as loading one byte of a snapshot.

use crate::effects::Effects;
use crate::host::Host;
use crate::state::ReplicaIndex;

/// Limits log replay at a restart, to a few seconds by default: a snapshot is taken once the logged commands cost more
/// instructions than this times the log's size limit in bytes.
const REPLAY_BUDGET_PER_LOG_BYTE: u64 = 4;

/// The estimated cost of a snapshot, in instructions per byte of state. One is taken only if replaying the log would
/// cost more, which keeps snapshots a small part of the work.
const SNAPSHOT_COST_PER_STATE_BYTE: u64 = 2;

/// The cost of replaying the log is checked each time it has grown by its limit divided by this.
const REPLAY_CHECKS_PER_BUDGET: u64 = 16;

/// If replaying the log after a restart would take long, snapshots the group for which that saves the most time.
pub(super) fn snapshot_to_shorten_replay(host: &mut Host, effects: &mut Effects) {
    let work_max =
        host.core.config.always_allowed_log_bytes().saturating_mul(REPLAY_BUDGET_PER_LOG_BYTE);
    if host.core.log_retention.instructions_since_check < work_max / REPLAY_CHECKS_PER_BUDGET {
        return;
    }
    let work = host.replicas.iter().map(|it| it.durable.instructions_since_snapshot);
    let is_long = work.sum::<u64>() > work_max;
    let gain = |i: ReplicaIndex| {
        let replica = &host.replicas[i];
        let is_behind =
            replica.durable.snapshot_index < replica.applied_index_of_lane(replica.group);
        let cost = SNAPSHOT_COST_PER_STATE_BYTE * replica.machine.bytes();
        let gain = replica.durable.instructions_since_snapshot.checked_sub(cost)?;
        (is_long && is_behind && host.may_snapshot(i)).then_some((gain, i))
    };
    match host.indexes().filter_map(gain).max() {
        // Retry later, because no snapshot can start while a long-running command is suspended.
        Some((_, i)) if host.replicas[i].machine.is_suspended() => return,
        Some((_, i)) => host.core.start_compaction_snapshot(&mut host.replicas[i], effects),
        None => {}
    }
    host.core.log_retention.instructions_since_check = 0;
}
