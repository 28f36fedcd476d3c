//! The memory that a replica has reserved, and for which proposer (`memory::reservations`).

use sunstar_base::{Index, NodeId, Term, Time};
use sunstar_wire::peer::{ReservationStatus, ReserveRequest};

/// The memory that a replica has reserved for its state machine to grow, at the request of proposing nodes.
#[derive(Debug, Default)]
pub(crate) struct Reservations {
    /// One reservation for each node that proposes commands, or did.
    pub by_node: Vec<Reservation>,
    /// Memory reservations that were reduced, but keep their old size while log entries in flight may rely on it.
    pub expiring_former_sizes: Vec<ExpiringReservation>,
    /// The largest size in `by_node` and `expiring_former_sizes`.
    pub largest_bytes: u64,
    /// While the node holds more than its RAM backs: what this replica held or had reserved when that began.
    bytes_before_ram_deficit: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Reservation {
    pub node: NodeId,
    /// The term in which the proposing node requested this reservation.
    pub term: Term,
    pub request: ReserveRequest,
    /// The state machine size, in bytes, for which memory is reserved.
    pub bytes: u64,
    /// The last answer to the proposing node's memory request; `None` while that request is unanswered.
    pub last_reported_status: Option<ReservationStatus>,
    /// The round of memory redistribution among cores that the answer waits for, if any.
    pub awaited_rebalance: Option<u64>,
    /// Until when to wait for other groups to release memory, and when to reset that deadline. It is kept after the
    /// request ends, so that later requests do not each wait again for memory that is not being released.
    pub reclaim_deadlines: Option<(Time, Time)>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ExpiringReservation {
    pub bytes: u64,
    pub until: ReservationExpiry,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ReservationExpiry {
    /// The memory reservation expires once the entry with this term and index, or one of a later term, is applied.
    WhenEntryApplied(Term, Index),
    /// The reservation expires at this time rather than at a log index. Used for a multi-leader group's extra logs,
    /// because their entries get their final index only when the logs are merged.
    AtTime(Time),
}

impl Reservations {
    /// Whether any memory reservation may expire when an entry of Raft term `term` is applied.
    pub(crate) fn any_may_expire_in_term(&self, term: Term) -> bool {
        !self.expiring_former_sizes.is_empty()
            || self.by_node.iter().any(|reservation| reservation.has_expired(term))
    }

    /// Records that `node` has restarted, and numbers its requests anew.
    pub(crate) fn reset_request_ids(&mut self, node: NodeId) {
        self.by_node.iter_mut().filter(|it| it.node == node).for_each(|it| it.request.number = 0);
    }

    /// Returns the largest current reservation, excluding those in `expiring_former_sizes`.
    pub(crate) fn largest_active_bytes(&self) -> u64 {
        self.by_node.iter().map(|it| it.bytes).max().unwrap_or(0)
    }

    /// Returns the size of the state on the node that last asked for memory, or 0 if none has.
    pub(crate) fn proposer_state_bytes(&self) -> u64 {
        let latest = self.by_node.iter().map(|it| (it.term, it.request.size)).max();
        latest.map_or(0, |(_, bytes)| bytes)
    }

    /// Returns the most that may be offered for a state of `state` bytes, which `--memory` limits to `by_setting`.
    ///
    /// The reserve for commands that add no data lies above the offer, so a group that bore the whole node's deficit
    /// would have none. Growth into that reserve must not raise the offer, or the reserve would never end.
    pub(crate) fn limit_by_ram(&mut self, state: u64, by_setting: u64, withheld: u64) -> u64 {
        let (backed, kept) = (by_setting.saturating_sub(withheld), state.min(by_setting));
        if backed >= kept {
            self.bytes_before_ram_deficit = None;
            return backed;
        }
        let held = state.max(self.largest_bytes);
        (*self.bytes_before_ram_deficit.get_or_insert(held)).clamp(backed, kept)
    }

    pub(crate) fn update_largest(&mut self) {
        let expiring = self.expiring_former_sizes.iter().map(|it| it.bytes);
        self.largest_bytes = expiring.fold(self.largest_active_bytes(), u64::max);
    }
}

impl Reservation {
    /// Whether all entries of the leader that made this reservation are applied, given the last `applied` term.
    pub(crate) fn has_expired(&self, applied: Term) -> bool {
        self.request.fence.is_some() && self.term < applied
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.last_reported_status.is_none_or(|status| status == ReservationStatus::Pending)
    }
}
