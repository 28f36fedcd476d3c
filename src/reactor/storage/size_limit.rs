//! How long a core's log may grow before snapshots cut it.
//!
//! A snapshot writes the whole state. After a fixed amount of log, a large state would be written many times for each
//! byte of the clients'. So the log may be as long as the state is large, and snapshots then write about as much as the
//! log does. Source: Ongaro's thesis, section 5.1.2.
//!
//! A quick disk takes small batches, each padded to a block. A restart does not replay the padding, so a snapshot saves
//! less there. Up to a third of the log therefore does not count.
//!
//! Only a snapshot can free the log, so a long log must never take the room that snapshots need.
//!
//! A core takes snapshots once its log has more than four segments and is as large as its data. They are throttled to
//! twice the log's write rate, but never below 32 MB/s, so the log reaches 1.5 to 2 times the data. A snapshot runs at
//! full speed if the disk is short of space, or once it keeps 5 % of its group's data as old values.

use super::lagging_followers::update_lagging_followers;
use crate::core::CoreState;
use crate::host::Host;
use crate::state::snapshots::throttle::SNAPSHOT_BYTES_PER_LOG_BYTE;

/// At most 1/N of a segment counts as padding, which bounds the log's disk space.
const PADDING_DIVISOR: u64 = 3;

/// Decides from the volume's `free_bytes` how long the log may grow and whether outgoing snapshots may be spooled, and
/// removes the spare segments that the log cannot use.
pub(crate) fn record_free_space(host: &mut Host, free_bytes: u64) {
    let core = &mut host.core;
    let needed = needed_disk_bytes(core);
    core.log_retention.has_disk_space = free_bytes > needed;
    if let Some(entry_bytes) = core.persistence.log().entry_bytes_per_segment() {
        let bytes = core.config.segment_bytes;
        core.log_retention.padding_per_segment =
            bytes.saturating_sub(entry_bytes).min(bytes / PADDING_DIVISOR);
    }
    // A spool must leave room for the log that its follower needs after the snapshot.
    let may_spool = free_bytes > needed.saturating_add(core.node_bytes() / 2);
    let copy_bytes_max = core.config.transfer_copy_bytes_max() / u64::from(core.config.core_count);
    core.snapshots.outgoing.spool_above_bytes = may_spool.then_some(copy_bytes_max);
    update_lagging_followers(host);
    let files_max = size_with_log_growth(segments_max(&host.core));
    host.core.persistence.remove_spare_segments(files_max);
}

/// Returns the free disk space with which all cores can write a snapshot at once while their logs keep growing.
pub(crate) fn needed_disk_bytes(core: &CoreState) -> u64 {
    let logs = core.config.always_allowed_log_bytes().saturating_mul(core.config.core_count.into());
    size_with_log_growth(core.node_bytes()).saturating_add(logs)
}

/// Whether the log has too many segments, so that the oldest is to be freed. Those that are kept for followers do not
/// count, since no snapshot would free them.
pub(super) fn is_log_too_long(core: &CoreState) -> bool {
    let log = core.persistence.log();
    let segments = log.live_segment_count() - log.retained_segment_count();
    segments as u64 > segments_max(core)
}

/// Returns how many segments make the log's entries as large as this core's data; 0 if the disk lacks space for a long log.
pub(super) const fn data_sized_segment_budget(core: &CoreState) -> u64 {
    if core.log_retention.has_disk_space {
        core.usage.state_bytes
            / (core.config.segment_bytes - core.log_retention.padding_per_segment)
    } else {
        0
    }
}

fn segments_max(core: &CoreState) -> u64 {
    data_sized_segment_budget(core).max(core.config.live_segments_max as u64)
}

/// Returns `size` plus the bytes that the log grows by while a throttled snapshot of that size is written.
const fn size_with_log_growth(size: u64) -> u64 {
    size.saturating_add(size / SNAPSHOT_BYTES_PER_LOG_BYTE)
}
