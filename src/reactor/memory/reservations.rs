//! A member's side of memory reservation: it reserves and releases memory for its replica's state.
//!
//! A reservation shrinks only after its proposer has said that it uses less, and the entries that
//! were proposed before are applied here.

use sunstar_base::{Index, Micros, NodeId, Term, Time};
use sunstar_raft::EntryKind;
use sunstar_wire::allowance::GrowthLimitView;
use sunstar_wire::movement::Order;
use sunstar_wire::peer::{MemoryMessage, MemoryOffer, ReservationStatus, ReserveRequest};

use crate::core::Core;
use crate::messages::memory::MemoryDemand;
use crate::replica::Replica;
use crate::state::memory::reservations::{
    ExpiringReservation, Reservation, ReservationEnd, Reservations,
};

/// A node with under 1/N of its memory free reclaims no reservations for a group whose command cannot fit.
const NEARLY_FULL_DIVISOR: u64 = 64;

/// The minimum wait for other groups to release memory. It exceeds the time for which they reserve memory for a command
/// that is never retried.
const RECLAIM_TIMEOUT_MIN: Micros = Micros::from_secs(1);

/// The required and the desired state machine size, in bytes, for which a member tries to reserve memory.
struct ReservationTarget {
    /// The state size that the member must reserve, waiting for other groups to release memory if necessary.
    required: u64,
    /// The state size that the member reserves if enough memory is free.
    desired: u64,
}

impl Replica {
    /// After a start: reserves again the memory that the unapplied entries in the log may take.
    pub(crate) fn reserve_for_log(&mut self) {
        let indices = self.raft.first_index().0..=self.raft.last_index().0;
        let entries = indices.rev().map_while(|index| self.raft.entry(Index(index)));
        for entry in entries.filter(|entry| entry.kind == EntryKind::Command) {
            if let Some(size_limit) = GrowthLimitView::from_entry(&entry.payload) {
                self.memory.expects_size_limits = true;
                if !self.lanes.is_stateless() && entry.index > self.last_applied_in_log().0 {
                    let until = ReservationEnd::Applied(entry.term, entry.index);
                    let reservation = ExpiringReservation { bytes: size_limit.bytes_max, until };
                    self.memory.reservations.expiring.push(reservation);
                }
                break;
            }
            if let Some(version) = Order::raised_version(&entry.payload) {
                self.memory.expects_size_limits = version.rules().has_allowances();
                break;
            }
        }
        self.memory.reservations.update_bytes();
    }

    /// Handles a proposer's request for memory. The proposer may be this node.
    pub(super) fn handle_memory_request(
        &mut self,
        core: &mut Core,
        now: Time,
        node: NodeId,
        term: Term,
        request: ReserveRequest,
    ) {
        let Reservations { by_node, expiring, .. } = &mut self.memory.reservations;
        let at = by_node.iter().position(|it| it.node == node).unwrap_or_else(|| {
            by_node.push(Reservation { node, term, ..Reservation::default() });
            by_node.len() - 1
        });
        let reservation = &mut by_node[at];
        if (term, request.number) < (reservation.term, reservation.request.number) {
            return;
        }
        let ceiling = request.desired.max(request.needed);
        if reservation.bytes > ceiling {
            let later = ReservationEnd::Time(now + core.config.heartbeat_interval);
            let until = request.fence.map_or(later, |fence| ReservationEnd::Applied(term, fence));
            expiring.push(ExpiringReservation { bytes: reservation.bytes, until });
            reservation.bytes = ceiling;
        }
        if (term, request.number) > (reservation.term, reservation.request.number) {
            reservation.awaited_rebalance = None;
        }
        (reservation.term, reservation.request, reservation.last_answer) = (term, request, None);
        self.expire_reservations(core, now);
        let is_first = core.memory.waiting_groups.first().is_none_or(|&first| first == self.group);
        let mut demand = core.memory.share.demand;
        if self.answer_memory_requests(core, now, is_first, &mut demand) {
            core.memory.share.demand = demand;
            if !core.memory.waiting_groups.contains(&self.group) {
                core.memory.waiting_groups.push(self.group);
            }
            // Schedule a check right away, so that the core recomputes how much memory its waiting groups lack.
            self.memory.schedule_check(&mut core.memory, self.group, now);
        }
    }

    /// Reserves as much as possible for the open requests, and answers them. Returns whether any still waits, and adds
    /// their shortfall to `demand`. `is_first` means that no other group has waited longer.
    pub(super) fn answer_memory_requests(
        &mut self,
        core: &mut Core,
        now: Time,
        is_first: bool,
        demand: &mut MemoryDemand,
    ) -> bool {
        let mut offers = Vec::new();
        for at in 0..self.memory.reservations.by_node.len() {
            if self.memory.reservations.by_node[at].is_pending() {
                offers.extend(self.answer_memory_request(core, now, at, is_first, demand));
            }
        }
        let waits = self.memory.reservations.by_node.iter().any(Reservation::is_pending);
        for (node, offer) in offers {
            self.send_memory_message(core, now, node, MemoryMessage::Offer(offer));
        }
        waits
    }

    /// Reserves as much memory as possible for one request. Returns the reply to the requester, if its status changed.
    fn answer_memory_request(
        &mut self,
        core: &mut Core,
        now: Time,
        at: usize,
        is_first: bool,
        demand: &mut MemoryDemand,
    ) -> Option<(NodeId, MemoryOffer)> {
        self.update_usage(core);
        let (ask, state) = (self.memory.reservations.by_node[at].request, self.machine.bytes());
        // The size that the state could reach if no other group had a reservation.
        let limit = core.config.memory_max.saturating_sub(core.node_usage() - state);
        let ReservationTarget { required, desired } = target_sizes(&ask, limit, core);
        // Memory that was released for waiting groups must not be reserved again before those groups get it.
        let reservations = &self.memory.reservations;
        let is_contended = core.is_memory_contended();
        let reserved =
            if is_contended { reservations.largest_current() } else { reservations.bytes };
        let held = state.max(reserved);
        let free = if is_first || !is_contended { core.reservable_bytes() } else { 0 };
        let guaranteed = required.min(held + free).max(held);
        // Leave half of the free memory for other groups, or all of it while any group waits for memory.
        let ahead = if is_contended { 0 } else { (held + free - guaranteed) / 2 };
        let bytes = desired.min(guaranteed + ahead);
        let reservation = &mut self.memory.reservations.by_node[at];
        reservation.bytes = reservation.bytes.max(bytes);

        // Before denying anything, redistribute the node's memory among its cores using fresh usage reports.
        let is_short = bytes < ask.desired.max(ask.needed);
        let round = is_short.then(|| {
            *reservation.awaited_rebalance.get_or_insert_with(|| core.request_rebalance())
        });
        let is_known = round.is_none_or(|round| core.memory.share.has_completed_rebalance(round));
        let timeout = core.config.election_timeout.max(RECLAIM_TIMEOUT_MIN);
        let wait = reservation.reclaim_deadlines.filter(|&(_, expires_at)| now < expires_at);
        let until = wait.map_or(now + timeout, |(until, _)| until);
        let brief = core.config.heartbeat_interval;
        let verdict = if !is_known {
            reservation.last_answer
        } else if bytes < required && bytes >= ask.least && now + timeout >= until + brief {
            // Stop waiting for other groups to release memory, because the request's minimum is met and may suffice.
            Some(ReservationStatus::Enough)
        } else if bytes < required && now < until {
            Some(ReservationStatus::Pending)
        } else if bytes < ask.needed {
            Some(evict_or_refuse(core, now, &ask, if ask.least > limit { limit } else { bytes }))
        } else {
            Some(ReservationStatus::Enough)
        };
        reservation.reclaim_deadlines = if ask.needed == 0 {
            // Keep the deadline for reclaiming memory while a group briefly withdraws its request. Otherwise two groups
            // could take turns waiting forever.
            wait.map(|(until, expires_at)| (until, expires_at.min(now + brief)))
        } else {
            (bytes < required && verdict != Some(ReservationStatus::Enough))
                .then_some((until, now + timeout))
        };
        let is_new = std::mem::replace(&mut reservation.last_answer, verdict) != verdict;
        if reservation.is_pending() {
            demand.needed = demand.needed.saturating_add(required.saturating_sub(bytes));
            let optional = desired - required.max(bytes).min(desired);
            demand.wanted_bytes = demand.wanted_bytes.saturating_add(2 * optional);
        }
        let (node, memory) = (reservation.node, core.config.memory_max);
        self.memory.reservations.update_bytes();
        self.update_usage(core);
        if verdict == Some(ReservationStatus::Pending) {
            let retry_at = now + core.config.heartbeat_interval;
            self.memory.schedule_check(&mut core.memory, self.group, retry_at);
        }
        let verdict = verdict.filter(|_| is_new)?;
        Some((node, MemoryOffer { number: ask.number, bytes, verdict, memory }))
    }

    /// Ends the reservations that no entry can use any more.
    pub(super) fn expire_reservations(&mut self, core: &mut Core, now: Time) {
        let (applied, term) = self.last_applied_in_log();
        let Reservations { by_node, expiring, .. } = &mut self.memory.reservations;
        by_node.retain(|reservation| !reservation.has_expired(term));
        let mut next = None;
        expiring.retain(|expiring| match expiring.until {
            ReservationEnd::Applied(entry_term, index) => applied < index && term <= entry_term,
            ReservationEnd::Time(at) => {
                next = next.or((now < at).then_some(at));
                now < at
            }
        });
        if let Some(at) = next {
            self.memory.schedule_check(&mut core.memory, self.group, at);
        }
        self.memory.reservations.update_bytes();
        self.update_usage(core);
    }

    /// Asks the proposers whose reservations exceed the state's size to lower them.
    pub(super) fn reclaim_reservations(&mut self, core: &mut Core, now: Time) {
        let (own, state) = (core.config.node, self.machine.bytes());
        let configuration = self.raft.configuration();
        let Reservations { by_node, expiring, .. } = &mut self.memory.reservations;
        let is_reachable =
            |node| node == own || core.peers.is_up(node) && configuration.is_member(node);
        let is_gone = |it: &mut Reservation| it.request.fence.is_none() && !is_reachable(it.node);
        for gone in by_node.extract_if(.., is_gone) {
            let until = ReservationEnd::Time(now + core.config.heartbeat_interval);
            expiring.push(ExpiringReservation { bytes: gone.bytes, until });
        }
        // Only the group that has waited longest keeps its memory reservation. Otherwise each could hold too small a part.
        let memory = &core.memory;
        let is_first = memory.waiting_groups.first() == Some(&self.group)
            && !memory.share.allotment.has_lower_priority;
        let idle = by_node.iter().filter(|it| it.bytes > state && !(is_first && it.is_pending()));
        for node in idle.map(|reservation| reservation.node).collect::<Vec<_>>() {
            self.send_memory_message(core, now, node, MemoryMessage::Reclaim);
        }
        self.expire_reservations(core, now);
    }
}

/// Requests eviction for a memory request that exceeds the available state size `can_have`, or else refuses it.
fn evict_or_refuse(
    core: &mut Core,
    now: Time,
    ask: &ReserveRequest,
    can_have: u64,
) -> ReservationStatus {
    let [needs, missing] = [ask.size, can_have].map(|size| ask.least.saturating_sub(size));
    // Do not reject a command that is not known to lack memory yet: its retry may finish, and then justify eviction.
    let may_evict = !ask.no_eviction || missing == 0;
    may_evict.then(|| core.request_eviction(now, needs, missing)).flatten().unwrap_or_else(|| {
        core.record_memory_refusal(ask.needed.saturating_sub(ask.size));
        ReservationStatus::Exhausted
    })
}

fn target_sizes(request: &ReserveRequest, limit: u64, core: &Core) -> ReservationTarget {
    let desired = request.desired.max(request.needed).min(limit);
    let free = limit.saturating_sub(request.size);
    let required = if request.least <= limit {
        request.needed.min(limit)
    } else if free < core.config.memory_max / NEARLY_FULL_DIVISOR {
        0
    } else {
        // The large command cannot fit, but reserve a little so that the group's smaller commands still succeed.
        (request.size + free / (4 * core.memory.node_replicas())).min(desired)
    };
    ReservationTarget { required, desired }
}
