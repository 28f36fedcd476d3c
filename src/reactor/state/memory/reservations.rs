//! The memory that a replica has reserved, and for which proposer (`memory::reservations`).

use sunstar_base::{Index, NodeId, Term, Time};
use sunstar_wire::peer::{RoomAsk, Verdict};

/// The sizes that a replica has reserved for its state.
#[derive(Debug, Default)]
pub(crate) struct Reservations {
    /// One reservation for each node that proposes commands, or did.
    pub by_node: Vec<Reservation>,
    /// The former sizes of lowered reservations, which entries in flight may still use.
    pub fading: Vec<Fading>,
    /// The largest size in `by_node` and `fading`.
    pub bytes: u64,
}

#[derive(Debug)]
pub(crate) struct Reservation {
    pub node: NodeId,
    /// The term in which the proposer asked.
    pub term: Term,
    pub ask: RoomAsk,
    /// The size that is reserved.
    pub bytes: u64,
    /// The last answer to the proposer; `None` while its request is unanswered.
    pub verdict: Option<Verdict>,
    /// The round of `bank` that the answer waits for, if it has to.
    pub round: Option<u64>,
    /// Until when the request waits for other groups to give memory back, and when that deadline is
    /// forgotten. It outlasts the request, so that the same memory is not waited for again and
    /// again.
    pub wait: Option<(Time, Time)>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Fading {
    pub bytes: u64,
    pub until: Until,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Until {
    /// Until this entry is applied, or one of a later term.
    Applied(Term, Index),
    /// Until this time, for entries of other lanes: they have no index here before they are merged.
    Time(Time),
}

impl Reservations {
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether applying an entry may end a reservation.
    pub(crate) fn may_lapse(&self, term: Term) -> bool {
        !self.fading.is_empty()
            || self.by_node.iter().any(|reservation| reservation.has_lapsed(term))
    }

    /// Notes that `node` has restarted, and numbers its requests anew.
    pub(crate) fn forget_numbers(&mut self, node: NodeId) {
        self.by_node.iter_mut().filter(|it| it.node == node).for_each(|it| it.ask.number = 0);
    }

    /// The largest reservation, without the fading ones.
    pub(crate) fn standing(&self) -> u64 {
        self.by_node.iter().map(|it| it.bytes).max().unwrap_or(0)
    }

    pub(crate) fn add_up(&mut self) {
        self.bytes = self.fading.iter().map(|it| it.bytes).fold(self.standing(), u64::max);
    }
}

impl Reservation {
    /// Whether all entries of the leader that asked are applied. `applied`: the term of the last
    /// applied entry.
    pub(crate) fn has_lapsed(&self, applied: Term) -> bool {
        self.ask.fence.is_some() && self.term < applied
    }

    pub(crate) fn is_open(&self) -> bool {
        self.verdict.is_none_or(|verdict| verdict == Verdict::Pending)
    }
}
