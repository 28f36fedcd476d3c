//! The members' answers to a proposer that asks them to reserve memory.

use sunstar_base::{Micros, NodeId, Time};
use sunstar_wire::peer::{MemoryOffer, ReservationStatus};

/// The divisor N: a member that has never answered times out after 1/N of an election timeout instead of a whole one.
/// It is usually the previous leader, whose failure has already cost clients an election.
const FIRST_TIMEOUT_DIVISOR: u64 = 4;

/// Each member's latest answer to the proposer's memory requests.
#[derive(Debug, Default)]
pub(crate) struct MemoryOffers(Vec<MemberOffer>);

#[derive(Debug)]
struct MemberOffer {
    node: NodeId,
    /// The member's last offer, capped by later requests. `None` before its first answer, and after it has timed out.
    offer: Option<MemoryOffer>,
    /// Since when the member has left a request unanswered.
    silent_since: Option<Time>,
    /// Whether the member is down or unresponsive, so that reservations ignore it until it answers.
    is_excluded: bool,
}

impl MemoryOffers {
    /// Replaces the list of group members, keeping the memory grants of the members that stay.
    pub(crate) fn set_members(&mut self, nodes: impl Iterator<Item = NodeId>) {
        let mut before = std::mem::take(&mut self.0);
        for node in nodes {
            let known = before.iter().position(|member| member.node == node);
            self.0.push(known.map_or_else(|| MemberOffer::new(node), |at| before.swap_remove(at)));
        }
    }

    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.0.iter().map(|member| member.node).collect()
    }

    /// Forgets the offer of a node that is down or has restarted, whose reservation is gone.
    /// Returns whether it is a member.
    pub(crate) fn forget_offer(&mut self, node: NodeId, is_up: bool) -> bool {
        let Some(member) = self.0.iter_mut().find(|it| it.node == node) else { return false };
        *member = MemberOffer { is_excluded: !is_up, ..MemberOffer::new(node) };
        true
    }

    /// Records that all members were asked to reserve memory, and caps their earlier grants at `ceiling` bytes.
    pub(crate) fn begin(&mut self, now: Time, ceiling: u64, is_up: impl Fn(NodeId) -> bool) {
        for member in &mut self.0 {
            member.silent_since.get_or_insert(now);
            member.is_excluded |= !is_up(member.node);
            if let Some(offer) = &mut member.offer {
                offer.bytes = offer.bytes.min(ceiling);
            }
        }
    }

    /// Records a member's reply to a memory request. Only a reply to the current request, `number`, updates its grant.
    pub(crate) fn record(&mut self, now: Time, node: NodeId, offer: MemoryOffer, number: u64) {
        let Some(member) = self.0.iter_mut().find(|member| member.node == node) else { return };
        let is_current = offer.number == number;
        if is_current {
            (member.offer, member.is_excluded) = (Some(offer), false);
        }
        member.silent_since = (!member.has_answered(number)).then_some(now);
    }

    /// Excludes from memory reservations the members that have not answered a request in time.
    pub(crate) fn exclude_silent(&mut self, now: Time, timeout: Micros) {
        for member in &mut self.0 {
            let part = if member.offer.is_some() { 1 } else { FIRST_TIMEOUT_DIVISOR };
            if member.silent_since.is_some_and(|since| now.since(since).0 >= timeout.0 / part) {
                (member.offer, member.is_excluded) = (None, true);
            }
        }
    }

    /// Returns the members that have not given a final answer to the request `number`.
    pub(crate) fn pending_members(&self, number: u64) -> impl Iterator<Item = NodeId> {
        self.active_members().filter(move |it| !it.has_answered(number)).map(|it| it.node)
    }

    /// Returns the smallest state size that any member has reserved memory for; `default` replaces a missing answer.
    pub(super) fn smallest_offer(&self, default: u64) -> u64 {
        let offered = self.active_members().map(|it| it.offer.map_or(default, |offer| offer.bytes));
        offered.min().unwrap_or(default)
    }

    /// Returns the smallest reservation of any member, after adding `1 / part` of each lender's memory to its own.
    pub(crate) fn smallest_with_loans(&self, default: u64, lenders: &[NodeId], part: u64) -> u64 {
        let offered = self.active_members().map(|it| {
            let loan = |offer: MemoryOffer| {
                if lenders.contains(&it.node) { offer.memory / part } else { 0 }
            };
            it.offer.map_or(default, |offer| offer.bytes.saturating_add(loan(offer)))
        });
        offered.min().unwrap_or(default)
    }

    /// Returns the answer of the member that offers the least memory. Ties go to the least favourable answer.
    pub(super) fn smallest_offer_status(&self) -> Option<ReservationStatus> {
        let offers = self.0.iter().filter_map(|member| member.offer);
        let rank = |status| {
            (status != ReservationStatus::Exhausted, status != ReservationStatus::Evicting)
        };
        offers.min_by_key(|offer| (offer.bytes, rank(offer.verdict))).map(|offer| offer.verdict)
    }

    /// Returns the members that have answered a memory request, each with its `--memory` limit.
    pub(crate) fn memory_limits(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.0.iter().filter_map(|member| Some((member.node, member.offer?.memory)))
    }

    fn active_members(&self) -> impl Iterator<Item = &MemberOffer> {
        self.0.iter().filter(|member| !member.is_excluded)
    }
}

impl MemberOffer {
    const fn new(node: NodeId) -> Self {
        Self { node, offer: None, silent_since: None, is_excluded: false }
    }

    fn has_answered(&self, number: u64) -> bool {
        self.offer.is_some_and(|it| it.number == number && it.verdict != ReservationStatus::Pending)
    }
}
