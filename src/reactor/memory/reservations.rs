//! Reserves and releases memory for a replica's state, at the request of a leader that proposes writes.
//!
//! A reservation shrinks only after that leader has asked for less, and this replica has applied the entries that were
//! proposed under the larger reservation.

use sunstar_base::{Index, Micros, NodeId, Term, Time};
use sunstar_raft::EntryKind;
use sunstar_wire::allowance::AllowanceView;
use sunstar_wire::movement::Order;
use sunstar_wire::peer::{MemoryMessage, MemoryOffer, ReservationStatus, ReserveRequest};

use crate::core::CoreState;
use crate::messages::memory::MissingMemory;
use crate::replica::Replica;
use crate::state::memory::reservations::ReservationExpiry::{AtTime, WhenEntryApplied};
use crate::state::memory::reservations::{ExpiringReservation, Reservation, Reservations};

/// A node is nearly full with under 1/N of its memory free. If a group's command cannot fit anyway, such a node does
/// not make other groups give up reserved memory for that group.
const NEARLY_FULL_DIVISOR: u64 = 64;

/// The minimum time to wait for other groups to release memory. It is long enough for memory that they reserved for a
/// command's retry to be released if the retry never comes.
const RECLAIM_TIMEOUT_MIN: Micros = Micros::from_secs(1);

/// The required and the desired state machine size, in bytes, for which a member tries to reserve memory.
struct ReservationTarget {
    /// The memory in bytes that the replica must reserve for its data, even if it has to wait for other groups.
    required_bytes: u64,
    /// The state size that the member reserves if enough memory is free.
    desired_bytes: u64,
}

impl Replica {
    /// At startup, reserves the memory that applying the log's remaining entries may need.
    pub(crate) fn reserve_for_log(&mut self) {
        let indices = self.raft.first_index().0..=self.raft.last_index().0;
        let entries = indices.rev().map_while(|index| self.raft.entry(Index(index)));
        for entry in entries.filter(|entry| entry.kind == EntryKind::Command) {
            if let Some(allowance) = AllowanceView::from_entry(&entry.payload) {
                if !self.lanes.has_no_state_machine() && entry.index > self.last_applied_in_log().0
                {
                    let until = WhenEntryApplied(entry.term, entry.index);
                    let reservation = ExpiringReservation { bytes: allowance.bytes_max, until };
                    self.memory.reservations.expiring_former_sizes.push(reservation);
                }
                break;
            }
            if Order::new_cluster_version(&entry.payload).is_some() {
                break;
            }
        }
        self.memory.reservations.update_largest();
    }

    /// Handles a proposer's request for memory. The proposer may be this node.
    pub(super) fn handle_memory_request(
        &mut self,
        core: &mut CoreState,
        now: Time,
        node: NodeId,
        term: Term,
        request: ReserveRequest,
    ) {
        let Reservations { by_node, expiring_former_sizes, .. } = &mut self.memory.reservations;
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
            let later = AtTime(now + core.config.heartbeat_interval);
            let until = request.fence.map_or(later, |fence| WhenEntryApplied(term, fence));
            expiring_former_sizes.push(ExpiringReservation { bytes: reservation.bytes, until });
            reservation.bytes = ceiling;
        }
        if (term, request.number) > (reservation.term, reservation.request.number) {
            reservation.awaited_rebalance = None;
        }
        (reservation.term, reservation.request, reservation.last_reported_status) =
            (term, request, None);
        self.expire_reservations(core, now);
        let is_first = core.memory.waiting_groups.first().is_none_or(|&first| first == self.group);
        let mut demand = core.memory.share.missing_memory;
        if self.answer_memory_requests(core, now, is_first, &mut demand) {
            core.memory.share.missing_memory = demand;
            if !core.memory.waiting_groups.contains(&self.group) {
                core.memory.waiting_groups.push(self.group);
            }
            // This group now waits for memory, so make the core recompute its total memory shortfall at once.
            self.memory.schedule_check(&mut core.memory, self.group, now);
        }
    }

    /// Reserves as much memory as possible for pending requests, and answers them. Returns whether any still waits, and
    /// adds the bytes they lack to `demand`. `is_first`: this group has waited longest for memory.
    pub(super) fn answer_memory_requests(
        &mut self,
        core: &mut CoreState,
        now: Time,
        is_first: bool,
        demand: &mut MissingMemory,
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
        core: &mut CoreState,
        now: Time,
        at: usize,
        is_first: bool,
        demand: &mut MissingMemory,
    ) -> Option<(NodeId, MemoryOffer)> {
        self.update_memory_usage(core);
        let (ask, state) =
            (self.memory.reservations.by_node[at].request, self.counted_state_bytes());
        // The size that this group's state could reach if no other group had reserved any of the node's memory.
        let by_setting = core.config.memory_max.saturating_sub(core.node_bytes() - state);
        let limit = self.memory.reservations.limit_by_ram(state, by_setting, core.withheld_bytes());
        let ReservationTarget { required_bytes: required, desired_bytes } =
            reservation_target_sizes(&ask, limit, core);
        // While other groups wait for memory, do not take back the memory that was released for them.
        let reservations = &self.memory.reservations;
        let is_contended = core.is_memory_contended();
        let reserved = if is_contended {
            reservations.largest_active_bytes()
        } else {
            reservations.largest_bytes
        };
        let held = state.max(reserved);
        let free = if is_first || !is_contended { core.reservable_bytes() } else { 0 };
        let guaranteed = required.min(held + free).max(held);
        // Leave half of the free memory for other groups, or all of it while any group waits for memory.
        let ahead = if is_contended { 0 } else { (held + free - guaranteed) / 2 };
        let bytes = desired_bytes.min(guaranteed + ahead);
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
            reservation.last_reported_status
        } else if bytes < required && bytes >= ask.least && now + timeout >= until + brief {
            // The request has at least its minimum, which may suffice, so stop waiting for other groups to free more.
            Some(ReservationStatus::Enough)
        } else if bytes < required && now < until {
            Some(ReservationStatus::Pending)
        } else if bytes < ask.needed {
            let can_have = if ask.least > limit { limit } else { bytes };
            let has_arriving_slots = !self.slots.arriving_slots().is_empty();
            let by_ram = core.answer_if_ram_lacks(now, &ask, bytes, by_setting);
            // Trimming costs every replica its revisions. So a member does not ask for it while the group may yet go on
            // without its RAM, nor while it cannot apply the result.
            let may_trim = by_ram != Some(ReservationStatus::Pending)
                && core.memory.apply_stalled_groups.is_empty();
            let trim =
                || core.request_trimming(now, &ask, can_have, &self.machine, has_arriving_slots);
            may_trim
                .then(trim)
                .flatten()
                .or(by_ram)
                .or_else(|| Some(evict_or_refuse(core, now, &ask, can_have)))
        } else {
            Some(ReservationStatus::Enough)
        };
        reservation.reclaim_deadlines = if ask.needed == 0 {
            // If a group withdraws its request for memory only briefly, do not restart the timeout of its wait.
            // Otherwise two groups could take turns waiting, and neither would ever time out.
            wait.map(|(until, expires_at)| (until, expires_at.min(now + brief)))
        } else {
            (bytes < required && verdict != Some(ReservationStatus::Enough))
                .then_some((until, now + timeout))
        };
        let is_new = std::mem::replace(&mut reservation.last_reported_status, verdict) != verdict;
        if reservation.is_pending() {
            demand.needed_bytes =
                demand.needed_bytes.saturating_add(required.saturating_sub(bytes));
            let optional = desired_bytes - required.max(bytes).min(desired_bytes);
            demand.wanted_bytes = demand.wanted_bytes.saturating_add(2 * optional);
        }
        let (node, memory_limit) = (reservation.node, core.offered_memory_limit());
        self.memory.reservations.update_largest();
        self.update_memory_usage(core);
        if verdict == Some(ReservationStatus::Pending) {
            let retry_at = now + core.config.heartbeat_interval;
            self.memory.schedule_check(&mut core.memory, self.group, retry_at);
        }
        let status = verdict.filter(|_| is_new)?;
        let ram = self.ram_standing(core, &ask, limit, by_setting);
        // Other groups that have left this node behind will need their part of `--memory` when it catches up.
        let owed = core.node_lag_bytes() - self.last_usage.lag_bytes;
        let bytes_without_ram =
            by_setting.saturating_sub(owed).min(ask.desired.max(ask.needed)).max(bytes);
        let number = ask.number;
        Some((node, MemoryOffer { number, bytes, status, memory_limit, ram, bytes_without_ram }))
    }

    /// Ends the reservations that no entry can use any more.
    pub(super) fn expire_reservations(&mut self, core: &mut CoreState, now: Time) {
        let (applied, term) = self.last_applied_in_log();
        let Reservations { by_node, expiring_former_sizes, .. } = &mut self.memory.reservations;
        by_node.retain(|reservation| !reservation.has_expired(term));
        let mut next = None;
        expiring_former_sizes.retain(|former| match former.until {
            WhenEntryApplied(entry_term, index) => applied < index && term <= entry_term,
            AtTime(at) => {
                next = next.or((now < at).then_some(at));
                now < at
            }
        });
        if let Some(at) = next {
            self.memory.schedule_check(&mut core.memory, self.group, at);
        }
        self.memory.reservations.update_largest();
        self.update_memory_usage(core);
    }

    /// Asks each leader that has more memory reserved here than the group's data uses to lower its reservation.
    pub(super) fn reclaim_reservations(&mut self, core: &mut CoreState, now: Time) {
        let (own, state) = (core.config.node, self.machine.bytes());
        let configuration = self.raft.configuration();
        let Reservations { by_node, expiring_former_sizes, .. } = &mut self.memory.reservations;
        let is_reachable =
            |node| node == own || core.peers.is_up(node) && configuration.is_member(node);
        let is_gone = |it: &mut Reservation| it.request.fence.is_none() && !is_reachable(it.node);
        for gone in by_node.extract_if(.., is_gone) {
            let until = AtTime(now + core.config.heartbeat_interval);
            expiring_former_sizes.push(ExpiringReservation { bytes: gone.bytes, until });
        }
        // Take back unused reserved memory, except from the group that has waited longest. Otherwise several groups
        // could each hold part of what they need, and none could proceed.
        let memory = &core.memory;
        let is_first = memory.waiting_groups.first() == Some(&self.group)
            && !memory.share.assigned.must_yield_to_other_core;
        let idle = by_node.iter().filter(|it| it.bytes > state && !(is_first && it.is_pending()));
        for node in idle.map(|reservation| reservation.node).collect::<Vec<_>>() {
            self.send_memory_message(core, now, node, MemoryMessage::Reclaim);
        }
        self.expire_reservations(core, now);
    }
}

/// Starts evicting keys, or else refuses, when a group asks to grow beyond the `can_have` bytes available to it.
fn evict_or_refuse(
    core: &mut CoreState,
    now: Time,
    ask: &ReserveRequest,
    can_have: u64,
) -> ReservationStatus {
    let [needs, missing] = [ask.size, can_have].map(|size| ask.least.saturating_sub(size));
    // Despite `no_eviction`, do not reject the command while no memory is known to be missing. Its retry may finish,
    // and so show that evicting keys for it is worthwhile.
    let may_evict = !ask.no_eviction || missing == 0;
    may_evict.then(|| core.request_eviction(now, needs, missing)).flatten().unwrap_or_else(|| {
        core.record_memory_refusal(ask.needed.saturating_sub(ask.size));
        ReservationStatus::Exhausted
    })
}

fn reservation_target_sizes(
    ask: &ReserveRequest,
    limit: u64,
    core: &CoreState,
) -> ReservationTarget {
    let desired_bytes = ask.desired.max(ask.needed).min(limit);
    let free = limit.saturating_sub(ask.size);
    let required_bytes = if ask.least <= limit {
        ask.needed.min(limit)
    } else if free < core.config.memory_max / NEARLY_FULL_DIVISOR {
        0
    } else {
        // The requested minimum does not fit. Still reserve a little, so that the group's smaller commands succeed.
        (ask.size + free / (4 * core.memory.node_replica_count())).min(desired_bytes)
    };
    ReservationTarget { required_bytes, desired_bytes }
}
