//! How long a core's log may grow before snapshots cut it.
//!
//! A snapshot writes the whole state. After a fixed amount of log, a large state would be written many times for each
//! byte of the clients'. So the log may be as long as the state is large, and snapshots then write about as much as the
//! log does. Source: Ongaro's thesis, section 5.1.2.
//!
//! Only a snapshot can free the log, so a long log must never take the room that snapshots need. And a restart reads the
//! whole log into memory, so it must fit there beside the state.

use crate::core::Core;
use crate::host::Host;
use crate::state::snapshots::pace::BYTES_PER_LOGGED;

/// Decides from the volume's `free_bytes`, and from the node's memory, how long the log may grow.
pub(crate) fn note_free_space(host: &mut Host, free_bytes: u64) {
    let config = &host.core.config;
    // All cores may begin a snapshot at once, and their logs go on meanwhile.
    let segments = u64::from(config.smp).saturating_mul(config.live_segments_max as u64);
    let needed = config.memory_max.saturating_add(segments.saturating_mul(config.segment_bytes));
    let state_bytes: u64 = host.replicas.iter().map(|replica| replica.machine.bytes()).sum();
    let bytes = if free_bytes > needed { replayable_bytes(&host.core, state_bytes) } else { 0 };
    let afforded = bytes / config.segment_bytes;
    host.core.retention.segments_afforded = usize::try_from(afforded).unwrap_or(usize::MAX);
}

/// The bytes of log that a restart has memory for, up to the core's `state_bytes`. The logs then have the room that
/// images have at other times, and the cores share it in proportion to their states.
fn replayable_bytes(core: &Core, state_bytes: u64) -> u64 {
    let states = (state_bytes + core.memory.share.others().state).max(1);
    // The logs grow while paced snapshots are written, and that growth is left when they are cut. Without room for it
    // twice, snapshots must go at full speed.
    let growth = states / BYTES_PER_LOGGED;
    let room = core.footprint_max().saturating_sub(states + growth);
    if room < growth {
        return 0;
    }
    let part = u128::from(room.min(states)) * u128::from(state_bytes) / u128::from(states);
    u64::try_from(part).expect("a part of `room`")
}

/// Whether the log has too many segments, so that the oldest is to be freed.
pub(super) fn is_too_long(host: &Host) -> bool {
    let limit = host.core.config.live_segments_max.max(host.core.retention.segments_afforded);
    host.core.persistence.log().live_segments() > limit
}
