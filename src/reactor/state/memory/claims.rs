//! What a replica has reserved, and for whom (`memory::claims`).

use sunstar_base::{Index, NodeId, Term, Time};
use sunstar_wire::peer::{RoomAsk, Verdict};

/// What a replica has reserved.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    /// One for each node that proposes commands, or did.
    pub by_node: Vec<Claim>,
    /// What entries in flight may still use of reservations that were lowered.
    pub fading: Vec<Fading>,
    /// The largest of all those.
    pub bytes: u64,
}

#[derive(Debug)]
pub(crate) struct Claim {
    pub node: NodeId,
    /// The term in which it asked.
    pub term: Term,
    pub ask: RoomAsk,
    /// The size that is reserved.
    pub bytes: u64,
    /// What was answered last; nothing while the request is unanswered.
    pub verdict: Option<Verdict>,
    /// The round of the cores that the answer waits for, if it has to.
    pub round: Option<u64>,
    /// Until when other groups are waited for, and when that is forgotten. It outlasts the request: room that was
    /// not given back is not waited for again and again.
    pub patience: Option<(Time, Time)>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Fading {
    pub bytes: u64,
    pub until: Until,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Until {
    /// This entry is applied, or one of a later term.
    Applied(Term, Index),
    /// Entries of other lanes have no place here before they are merged: they get time.
    Time(Time),
}

impl Claims {
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether applying an entry may end a reservation.
    pub(crate) fn may_lapse(&self, term: Term) -> bool {
        !self.fading.is_empty() || self.by_node.iter().any(|claim| claim.has_lapsed(term))
    }

    /// A node is another process, which numbers its requests anew.
    pub(crate) fn forget_numbers(&mut self, node: NodeId) {
        self.by_node.iter_mut().filter(|it| it.node == node).for_each(|it| it.ask.number = 0);
    }

    /// The size that is reserved and not fading.
    pub(crate) fn standing(&self) -> u64 {
        self.by_node.iter().map(|it| it.bytes).max().unwrap_or(0)
    }

    pub(crate) fn add_up(&mut self) {
        self.bytes = self.fading.iter().map(|it| it.bytes).fold(self.standing(), u64::max);
    }
}

impl Claim {
    /// Whether all entries of its leader are applied, given the term of the last one that is.
    pub(crate) fn has_lapsed(&self, applied: Term) -> bool {
        self.ask.fence.is_some() && self.term < applied
    }

    pub(crate) fn is_open(&self) -> bool {
        self.verdict.is_none_or(|verdict| verdict == Verdict::Pending)
    }
}
