//! A state gets a snapshot once its log would take long to replay, however few bytes that has.
//!
//! A script of a hundred bytes can work for a second. Time is estimated by metered instructions, and an instruction
//! takes about as long as a byte of a snapshot takes to load.

use crate::effects::Effects;
use crate::host::Host;

/// The replay budget, in metered instructions per byte of allowed log size. It totals a few seconds by default.
const INSTRUCTIONS_PER_LOG_BYTE: u64 = 4;

/// A snapshot is taken only if it saves replaying this many instructions per byte of state. This keeps snapshots a
/// small part of the work.
const INSTRUCTIONS_PER_STATE_BYTE: u64 = 2;

/// How many times the total replay cost is checked while it grows to its limit.
const COST_CHECKS_PER_LIMIT: u64 = 16;

/// Begins the snapshot that shortens a long replay most, if there is one.
pub(super) fn snapshot_for_replay(host: &mut Host, effects: &mut Effects) {
    let work_max = host.core.config.base_log_bytes().saturating_mul(INSTRUCTIONS_PER_LOG_BYTE);
    if host.core.retention.instructions_since_check < work_max / COST_CHECKS_PER_LIMIT {
        return;
    }
    let is_long =
        host.replicas.iter().map(|it| it.durable.replay_instructions).sum::<u64>() > work_max;
    let gain = |i: usize| {
        let replica = &host.replicas[i];
        let is_behind = replica.durable.snapshot_index < replica.applied_in_lane(replica.group);
        let cost = INSTRUCTIONS_PER_STATE_BYTE * replica.machine.bytes();
        let gain = replica.durable.replay_instructions.checked_sub(cost)?;
        (is_long && is_behind && host.may_snapshot(i)).then_some((gain, i))
    };
    match (0..host.replicas.len()).filter_map(gain).max() {
        // Retry later, because no snapshot can start while a long-running command is suspended.
        Some((_, i)) if host.replicas[i].machine.is_suspended() => return,
        Some((_, i)) => host.core.start_compaction(&mut host.replicas[i], effects),
        None => {}
    }
    host.core.retention.instructions_since_check = 0;
}
