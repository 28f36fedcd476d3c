//! The members' answers to a proposer that asks them to reserve memory.
//!
//! The smallest offer counts. But a follower that lacks RAM is *left behind* if a majority has plenty, since killing it
//! would let the group go on too. Only its `--memory` counts then, and entries do not name it as having reserved them.

use sunstar_base::{Micros, NodeId, Time};
use sunstar_raft::Configuration;
use sunstar_wire::peer::ReservationStatus::{self, Enough, Evicting, Exhausted, Pending};
use sunstar_wire::peer::{MemoryOffer, RamStanding};
use sunstar_wire::retries::{Repeat, Timeout};

/// The election timeout divided by this is how long to wait for a member that has never answered. The wait is short
/// because that member is usually the failed previous leader, and clients have already waited for an election.
const FIRST_REPLY_TIMEOUT_DIVISOR: u64 = 4;

/// A silent member is asked again only once it has an election timeout divided by this left. Until then the request is
/// probably behind long entries, for a link's window may queue them that long.
const REPEAT_PERIOD_DIVISOR: u64 = 4;

/// Slots that move between two groups on the same node may use extra memory: the node's limit divided by this.
pub(crate) const SLOT_MOVE_HEADROOM_DIVISOR: u64 = 16;

/// Each member's latest answer when the node that proposes commands asked it to reserve memory.
#[derive(Debug, Default)]
pub(crate) struct MemberMemoryOffers(Vec<MemberMemoryOffer>);

#[derive(Debug, Default)]
struct MemberMemoryOffer {
    node: NodeId,
    /// The memory that the member last offered to reserve, lowered if less was requested since. `None` before the
    /// member's first answer, and after it has timed out.
    offer: Option<MemoryOffer>,
    /// Since when the member has left a request unanswered.
    unanswered_since: Option<Time>,
    /// Whether the member is down or unresponsive, so that reservations ignore it until it answers.
    is_down_or_unresponsive: bool,
    /// Whether the group goes on without the member's RAM. Set by `choose_left_behind` after the offers have changed.
    is_left_behind: bool,
}

impl MemberMemoryOffers {
    /// Replaces the list of group members, keeping the memory grants of the members that stay.
    pub(crate) fn set_members(&mut self, nodes: impl Iterator<Item = NodeId>) {
        let mut before = std::mem::take(&mut self.0);
        for node in nodes {
            let known = before.iter().position(|member| member.node == node);
            let known = known.map(|at| before.swap_remove(at));
            self.0.push(known.unwrap_or(MemberMemoryOffer::new(node)));
        }
    }

    pub(crate) fn member_node_ids(&self) -> Vec<NodeId> {
        self.0.iter().map(|member| member.node).collect()
    }

    /// Forgets the memory that `node` had reserved, as it is down or has restarted. Returns whether it is a member.
    pub(crate) fn forget_offer(&mut self, node: NodeId, is_up: bool) -> bool {
        let Some(member) = self.0.iter_mut().find(|it| it.node == node) else { return false };
        *member = MemberMemoryOffer::new(node);
        member.is_down_or_unresponsive = !is_up;
        true
    }

    /// Records that all members were asked to reserve memory, and caps their earlier grants at `ceiling` bytes.
    pub(crate) fn begin(&mut self, now: Time, ceiling: u64, is_up: impl Fn(NodeId) -> bool) {
        for member in &mut self.0 {
            member.unanswered_since.get_or_insert(now);
            member.is_down_or_unresponsive |= !is_up(member.node);
            if let Some(offer) = &mut member.offer {
                offer.bytes = offer.bytes.min(ceiling);
                offer.bytes_without_ram = offer.bytes_without_ram.min(ceiling);
            }
        }
    }

    /// Records a member's reply to a request to reserve memory. The amount counts only if it answers request `number`.
    pub(crate) fn record(&mut self, now: Time, node: NodeId, offer: MemoryOffer, number: u64) {
        let Some(member) = self.0.iter_mut().find(|member| member.node == node) else { return };
        let is_current = offer.number == number;
        if is_current {
            (member.offer, member.is_down_or_unresponsive) = (Some(offer), false);
        }
        member.unanswered_since = (!member.has_answered(number)).then_some(now);
    }

    /// Excludes from memory reservations the members that have not answered a request in time.
    pub(crate) fn exclude_unresponsive_members(&mut self, now: Time, timeout: Micros) {
        for member in &mut self.0 {
            if member.is_overdue_at(now, timeout) {
                if !member.is_down_or_unresponsive {
                    Timeout::Memory.count();
                }
                (member.offer, member.is_down_or_unresponsive) = (None, true);
            }
        }
    }

    /// Decides which members the group goes on without. The `proposer` is never one: it hands its leadership over.
    ///
    /// If the majority is nearly as short, going on would gain little room and cost a replica. A member that has
    /// stalled is lost already.
    pub(super) fn choose_left_behind(&mut self, proposer: NodeId, members: &Configuration) {
        let has_ample_majority = members.is_quorum(|node| {
            let member = self.non_excluded_members().find(|it| it.node == node);
            member.and_then(|it| it.offer).is_some_and(|it| it.ram == RamStanding::Ample)
        });
        for member in self.0.iter_mut().filter(|it| it.node != proposer) {
            member.is_left_behind = match member.offer.map(|it| it.ram) {
                Some(RamStanding::Stalled) => true,
                Some(RamStanding::Lacking) => has_ample_majority,
                Some(RamStanding::Ample | RamStanding::Tight) | None => false,
            };
        }
    }

    /// Returns the members that have not given a final answer to the request `number`.
    pub(crate) fn pending_members(&self, number: u64) -> impl Iterator<Item = NodeId> {
        self.non_excluded_members().filter(move |it| !it.has_answered(number)).map(|it| it.node)
    }

    /// Returns the members to which the request `number` should be sent again, and counts the repeats among them.
    pub(crate) fn members_to_ask_again(
        &self,
        now: Time,
        timeout: Micros,
        number: u64,
    ) -> Vec<NodeId> {
        let soon = now + Micros(timeout.0 / REPEAT_PERIOD_DIVISOR);
        let mut nodes = Vec::new();
        for member in self.non_excluded_members().filter(|it| !it.has_answered(number)) {
            // A member that waits for other groups' memory is kept from timing out by its answers to these renewals.
            if member.offer.is_some_and(|it| it.number == number) {
                nodes.push(member.node);
            } else if member.is_overdue_at(soon, timeout) {
                Repeat::Memory.count();
                nodes.push(member.node);
            }
        }
        nodes
    }

    /// Returns the fewest bytes that any member has reserved for the group. One that has not answered counts as `default`.
    pub(super) fn smallest_offer(&self, default: u64) -> u64 {
        self.smallest_offer_with_loans(default, &[])
    }

    /// Returns the fewest bytes that any member has reserved for the group. A member in `lenders` counts as having
    /// reserved an additional `1 / SLOT_MOVE_HEADROOM_DIVISOR` of its node's memory.
    pub(crate) fn smallest_offer_with_loans(&self, default: u64, lenders: &[NodeId]) -> u64 {
        let offered = self.non_excluded_members().map(|it| {
            let loan = it.offer.filter(|_| lenders.contains(&it.node));
            let lendable = loan.map_or(0, |offer| offer.memory_limit);
            it.bytes_max().unwrap_or(default).saturating_add(lendable / SLOT_MOVE_HEADROOM_DIVISOR)
        });
        offered.min().unwrap_or(default)
    }

    /// Returns the status sent by the member that reserved the least. On a tie, `Exhausted` wins, then `Evicting`.
    ///
    /// The status of a member that is left behind is about its RAM, so it is replaced: by whether its `--memory`
    /// allows the `least` size that is of use, or will after an eviction.
    pub(super) fn smallest_offer_status(&self, least: u64) -> Option<ReservationStatus> {
        let any_evicts = self.0.iter().filter_map(|it| it.offer).any(|it| it.status == Evicting);
        let offers = self.0.iter().filter_map(|member| {
            let bytes = member.bytes_max()?;
            let status = match member.is_left_behind {
                false => member.offer?.status,
                true if bytes >= least => Enough,
                true if any_evicts => Evicting,
                true => Exhausted,
            };
            Some((bytes, status))
        });
        let rank = |status| (status != Exhausted, status != Evicting);
        offers.min_by_key(|&(bytes, status)| (bytes, rank(status))).map(|(_, status)| status)
    }

    /// Returns the members that have reserved the allowance, each with the part of its `--memory` that RAM backs.
    pub(crate) fn memory_limits(&self) -> impl Iterator<Item = (NodeId, u64)> {
        let sponsors = self.0.iter().filter(|member| !member.is_left_behind);
        sponsors.filter_map(|member| Some((member.node, member.offer?.memory_limit)))
    }

    fn non_excluded_members(&self) -> impl Iterator<Item = &MemberMemoryOffer> {
        self.0.iter().filter(|member| !member.is_down_or_unresponsive)
    }
}

impl MemberMemoryOffer {
    fn new(node: NodeId) -> Self {
        Self { node, ..Self::default() }
    }

    /// Returns the size to which the member lets the state grow, if it has answered.
    fn bytes_max(&self) -> Option<u64> {
        self.offer.map(|it| if self.is_left_behind { it.bytes_without_ram } else { it.bytes })
    }

    fn is_overdue_at(&self, at: Time, timeout: Micros) -> bool {
        let part = if self.offer.is_some() { 1 } else { FIRST_REPLY_TIMEOUT_DIVISOR };
        self.unanswered_since.is_some_and(|since| at.since(since).0 >= timeout.0 / part)
    }

    fn has_answered(&self, number: u64) -> bool {
        let is_final = |offer: MemoryOffer| offer.status != Pending || self.is_left_behind;
        self.offer.is_some_and(|it| it.number == number && is_final(it))
    }
}
