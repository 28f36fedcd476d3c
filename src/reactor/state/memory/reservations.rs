//! The memory that a replica has reserved, and for which proposer (`memory::reservations`).

use sunstar_base::{Index, NodeId, Term, Time};
use sunstar_wire::peer::{ReservationStatus, ReserveRequest};

/// The memory that a replica has reserved for its state machine to grow, at the request of proposing nodes.
#[derive(Debug, Default)]
pub(crate) struct Reservations {
    /// One reservation for each node that proposes commands, or did.
    pub by_node: Vec<Reservation>,
    /// The former sizes of lowered reservations, which entries in flight may still use.
    pub expiring: Vec<ExpiringReservation>,
    /// The largest size in `by_node` and `expiring`.
    pub bytes: u64,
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
    pub last_answer: Option<ReservationStatus>,
    /// The round of memory redistribution among cores that the answer waits for, if any.
    pub awaited_rebalance: Option<u64>,
    /// The deadline for other groups to release memory, and when that deadline is forgotten. The deadline outlives the
    /// request, so that later requests do not wait for the same memory again.
    pub reclaim_deadlines: Option<(Time, Time)>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ExpiringReservation {
    pub bytes: u64,
    pub until: ReservationEnd,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ReservationEnd {
    /// The memory reservation expires once the entry with this term and index, or one of a later term, is applied.
    Applied(Term, Index),
    /// The memory reservation expires at this time. Used for entries of a multi-leader group's other logs, whose index
    /// in the combined order is not known yet.
    Time(Time),
}

impl Reservations {
    /// Whether applying an entry of `term` may release one of the memory reservations.
    pub(crate) fn may_expire(&self, term: Term) -> bool {
        !self.expiring.is_empty()
            || self.by_node.iter().any(|reservation| reservation.has_expired(term))
    }

    /// Records that `node` has restarted, and numbers its requests anew.
    pub(crate) fn reset_request_ids(&mut self, node: NodeId) {
        self.by_node.iter_mut().filter(|it| it.node == node).for_each(|it| it.request.number = 0);
    }

    /// Returns the largest current reservation, excluding those in `expiring`.
    pub(crate) fn largest_current(&self) -> u64 {
        self.by_node.iter().map(|it| it.bytes).max().unwrap_or(0)
    }

    pub(crate) fn update_bytes(&mut self) {
        self.bytes = self.expiring.iter().map(|it| it.bytes).fold(self.largest_current(), u64::max);
    }
}

impl Reservation {
    /// Whether all entries of the leader that made this reservation are applied, given the last `applied` term.
    pub(crate) fn has_expired(&self, applied: Term) -> bool {
        self.request.fence.is_some() && self.term < applied
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.last_answer.is_none_or(|status| status == ReservationStatus::Pending)
    }
}
