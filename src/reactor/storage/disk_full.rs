//! What a core does while its disk is full.
//!
//! The log always has a spare segment, or is having one made. Once none is left and none can be made for lack of space,
//! what is left of the present segment is the *reserve*:
//!
//! ```text
//!  room for a spare │ none: reserve                     │ less than half a segment left
//!  ─────────────────┼───────────────────────────────────┼────────────────────────────────
//!  everything       │ clients' writes: `DiskFull`       │ the same, and
//!                   │ reads, votes, entries of leaders  │ entries of leaders are not taken:
//!                   │ elsewhere, changes of members     │ terms and votes only; reads are
//!                   │                                   │ sent to those leaders
//! ```
//!
//! So a full disk leaves a node that serves reads and votes in elections, also after a restart, which goes on in the
//! same segment. A remote leader resends the entries that this node cannot store, as if they had been lost; a majority
//! goes on without this node. A leader with a full disk hands over to the other voters in turn. One whose disk is full
//! as well declines by not campaigning, and the transfer expires; when all have declined, there is a pause before they
//! are asked again, and clients are refused.
//!
//! The last pieces of slots that another group has frozen may use the reserve, because space was reserved for them
//! (`movement`).
//!
//! A segment is asked for again every second (`sunstar_wal::DiskSpaceTracker`), so room is noticed without a restart. If a
//! snapshot finds no space, all but one of the log's spare segments are removed and it is retried: when it succeeds it
//! frees more of them than it took, and may end the shortage by itself.

use sunstar_base::Time;
use sunstar_raft::hosting::Fitness;
use sunstar_wal::SegmentId;

use crate::core::CoreState;
use crate::host::Host;
use crate::leadership::LeaderTransferScheduler;

/// Handles a segment that could not be created. If no spare is left, local leaders transfer leadership at once, so that
/// clients wait for the successor instead of being refused.
pub(crate) fn segment_creation_failed(
    host: &mut Host,
    handovers: &mut LeaderTransferScheduler,
    now: Time,
    segment: SegmentId,
) {
    let was_full = host.core.persistence.is_full();
    host.core.persistence.segment_creation_failed(segment, now);
    if host.core.persistence.is_full() && !was_full {
        tracing::warn!(core = %host.core.config.core, "the disk is full: writes are refused");
        for i in host.indexes() {
            if host.replicas[i].is_leader() {
                host.schedule_replica(i);
                host.replicas[i].transfer_to_next_voter(&host.core, now);
            }
        }
        handovers.schedule_leader_check(&host.core, now);
    }
}

/// Handles a segment that has become ready, which ends a full disk.
pub(crate) fn segment_ready(core: &mut CoreState, segment: SegmentId) {
    if core.persistence.is_full() {
        tracing::info!(core = %core.config.core, "the disk has room again");
    }
    core.persistence.segment_ready(segment);
}

/// Returns the health of the core's disk, which decides which Raft messages the core accepts.
pub(crate) fn disk_health(core: &CoreState) -> Fitness {
    if core.disk_stall.is_active() {
        Fitness::Stalled
    } else if !core.persistence.is_full() {
        Fitness::Fit
    } else if core.persistence.is_disk_reserve_low() {
        Fitness::Exhausted
    } else {
        Fitness::Unfit
    }
}
