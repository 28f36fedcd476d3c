//! How long a core's log may grow before snapshots cut it.
//!
//! A snapshot writes the whole state. After a fixed amount of log, a large state would be written many times for each
//! byte of the clients'. So the log may be as long as the state is large, and snapshots then write about as much as the
//! log does. Source: Ongaro's thesis, section 5.1.2.
//!
//! Only a snapshot can free the log, so a long log must never take the room that snapshots need.

use crate::host::Host;

/// Decides from the volume's `free_bytes` whether the log may grow as large as the core's states.
pub(crate) fn note_free_space(host: &mut Host, free_bytes: u64) {
    let config = &host.core.config;
    // All cores may begin a snapshot at once, and their logs go on meanwhile.
    let segments = u64::from(config.smp).saturating_mul(config.live_segments_max as u64);
    let needed = config.memory_max.saturating_add(segments.saturating_mul(config.segment_bytes));
    let state_bytes: u64 = host.replicas.iter().map(|replica| replica.machine.bytes()).sum();
    let afforded = if free_bytes > needed { state_bytes / config.segment_bytes } else { 0 };
    host.core.retention.segments_afforded = usize::try_from(afforded).unwrap_or(usize::MAX);
}

/// Whether the log has too many segments, so that the oldest is to be freed.
pub(super) fn is_too_long(host: &Host) -> bool {
    let limit = host.core.config.live_segments_max.max(host.core.retention.segments_afforded);
    host.core.persistence.log().live_segments() > limit
}
