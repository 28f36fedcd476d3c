//! How long a core's log may grow before snapshots cut it.
//!
//! A snapshot writes the whole state. After a fixed amount of log, a large state would be written many times for each
//! byte of the clients'. So the log may be as long as the state is large, and snapshots then write about as much as the
//! log does. Source: Ongaro's thesis, section 5.1.2.
//!
//! Only a snapshot can free the log, so a long log must never take the room that snapshots need.

use super::laggards::review_laggards;
use crate::core::Core;
use crate::host::Host;
use crate::state::snapshots::pace::BYTES_PER_LOGGED;

/// Decides from the volume's `free_bytes` how long the log may grow, and gives back the files that it cannot come to need.
pub(crate) fn note_free_space(host: &mut Host, free_bytes: u64) {
    let core = &mut host.core;
    // All cores may begin a snapshot at once, and their logs go on meanwhile.
    let logs = core.config.short_log_bytes().saturating_mul(core.config.smp.into());
    let needed = with_growth(core.node_state()).saturating_add(logs);
    core.retention.has_disk_room = free_bytes > needed;
    review_laggards(host);
    let files_max = with_growth(segments_max(&host.core));
    host.core.persistence.shed_spares(files_max);
}

/// Whether the log has too many segments, so that the oldest is to be freed. Those that are kept for followers do not
/// count, since no snapshot would free them.
pub(super) fn is_too_long(core: &Core) -> bool {
    let log = core.persistence.log();
    let segments = log.live_segments() - log.kept_segments();
    segments as u64 > segments_max(core)
}

/// The segments that the size of the state and the free space allow the log.
pub(super) const fn segments_afforded(core: &Core) -> u64 {
    if core.retention.has_disk_room { core.held.state / core.config.segment_bytes } else { 0 }
}

fn segments_max(core: &Core) -> u64 {
    segments_afforded(core).max(core.config.live_segments_max as u64)
}

/// A state's `size`, and the log that is written beside a paced snapshot of it.
const fn with_growth(size: u64) -> u64 {
    size.saturating_add(size / BYTES_PER_LOGGED)
}
