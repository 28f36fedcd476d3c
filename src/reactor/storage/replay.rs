//! A state gets a snapshot once its log would take long to replay, however few bytes that has.
//!
//! A script of a hundred bytes can work for a second. Time is estimated by the meter's instructions, and an instruction
//! takes about as long as a byte of a snapshot takes to load.

use crate::effects::Effects;
use crate::host::Host;

/// Instructions that a core's replay may take for each byte that its log may have: a few seconds by default.
const WORK_PER_LOG_BYTE: u64 = 4;

/// The instructions of replay that a snapshot must spare for each byte of its state. This keeps
/// snapshots a small part of the work.
const WORK_PER_STATE_BYTE: u64 = 2;

/// How often the cost of a replay is added up while it grows to its limit.
const LOOKS: u64 = 16;

/// Begins the snapshot that shortens a long replay most, if there is one.
pub(super) fn cover_costly(host: &mut Host, effects: &mut Effects) {
    let work_max = host.core.config.short_log_bytes().saturating_mul(WORK_PER_LOG_BYTE);
    if host.core.retention.recent_work < work_max / LOOKS {
        return;
    }
    let is_long = host.replicas.iter().map(|it| it.durable.replay_work).sum::<u64>() > work_max;
    let gain = |i: usize| {
        let replica = &host.replicas[i];
        let is_behind = replica.durable.snapshot_index() < replica.covers(replica.group);
        let cost = WORK_PER_STATE_BYTE * replica.machine.bytes();
        let gain = replica.durable.replay_work.checked_sub(cost)?;
        (is_long && is_behind && host.may_cover(i)).then_some((gain, i))
    };
    match (0..host.replicas.len()).filter_map(gain).max() {
        // The replica gets its snapshot when its long call ends.
        Some((_, i)) if host.replicas[i].machine.is_suspended() => return,
        Some((_, i)) => host.core.make_trim(&mut host.replicas[i], effects),
        None => {}
    }
    host.core.retention.recent_work = 0;
}
