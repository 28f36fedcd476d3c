//! Trims the histories of feeds for a command or slot that lacks memory, before it is refused or keys are evicted.
//!
//! ```text
//! a member lacks memory ──goal──▶ each of its cores ──Trim──▶ the leaders of its groups ──▶ an entry: every replica trims
//! ```
//!
//! The member answers `Evicting` meanwhile, so the command is deferred and its proposer asks again. That also repeats
//! lost messages. Requests name the size to keep, so those of several members do not add up.

use sunstar_base::{CoreId, Micros, Time};
use sunstar_kv::Machine;
use sunstar_wire::movement::Order;
use sunstar_wire::peer::{MemoryMessage, ReservationStatus, ReserveRequest};

use crate::core::CoreState;
use crate::host::Host;
use crate::messages::memory::{HistoryGoal, MemoryMessageBody};
use crate::replica::Replica;
use crate::state::ReplicaIndex;

/// The most bytes that one entry frees, because its core serves nobody meanwhile.
const TRIM_BYTES_MAX: u64 = 64 << 20;

/// How long commands wait for the last bytes of the histories. A busy feed may refill those before every retry. It is
/// below the four seconds after which a Redis client gets an outage error.
const LAST_REVISIONS_TIMEOUT: Micros = Micros::from_secs(2);

/// Requests for memory that are further apart than this belong to different waits. A waiting proposer asks more often.
const REQUEST_INTERVAL_MAX: Micros = Micros::from_millis(200);

impl CoreState {
    pub(super) const fn node_trimmable_bytes(&self) -> u64 {
        self.usage.trimmable_bytes + self.memory.share.other_cores_usage().trimmable_bytes
    }

    /// Has histories trimmed for the group of `machine`, which asks for more than the `can_have` bytes available to it.
    /// Returns the answer to the request, or `None` if histories do not change it.
    pub(super) fn request_trimming(
        &mut self,
        now: Time,
        ask: &ReserveRequest,
        can_have: u64,
        machine: &Machine,
        has_arriving_slots: bool,
    ) -> Option<ReservationStatus> {
        // A request names sizes of the whole state, so it asks for too much if the group has trimmed since.
        let freed = if machine.has_feeds() { ask.size.saturating_sub(machine.bytes()) } else { 0 };
        let (histories, spare) = (self.node_trimmable_bytes(), self.spare_bytes_after_trimming());
        if histories == 0 && freed == 0 {
            return None;
        }
        let mut missing = ask.least.saturating_sub(freed).saturating_sub(can_have);
        // Trimming may also shrink an arriving slot, whose source is often on the same node.
        if has_arriving_slots && (histories + 1..=2 * histories).contains(&missing) {
            missing /= 2;
        }
        let needs = ask.least.saturating_sub(ask.size);
        let can_fit = missing <= histories
            || !ask.no_eviction && self.request_eviction(now, needs, missing - histories).is_some();
        if !can_fit {
            // A command that is too large costs no more revisions than a small one. But its refusal binds the other
            // commands of its entry too, so make room for those first.
            missing = (machine.bytes() + spare / 2).saturating_sub(can_have);
            if missing == 0 || missing > histories {
                return None;
            }
        }
        if missing > 0 && histories > 0 {
            let bytes_max = histories.saturating_sub(missing + spare);
            let body =
                MemoryMessageBody::TrimHistories(HistoryGoal { bytes: histories, bytes_max });
            for core in 0..self.config.core_count {
                self.send_memory_message(now, CoreId(core), body.clone());
            }
        }
        self.keep_waiting_for_trimming(now, histories <= spare)
            .then_some(ReservationStatus::Evicting)
    }

    /// Returns the bytes that are freed beyond the need, so that not every command waits.
    fn spare_bytes_after_trimming(&self) -> u64 {
        self.working_memory_bytes().min(TRIM_BYTES_MAX)
    }

    fn keep_waiting_for_trimming(&mut self, now: Time, are_last_revisions: bool) -> bool {
        let wait = &mut self.memory.pressure.wait_for_last_revisions;
        let ongoing = wait.filter(|&(_, last)| now.since(last) <= REQUEST_INTERVAL_MAX);
        *wait = are_last_revisions.then(|| (ongoing.map_or(now, |(first, _)| first), now));
        wait.is_none_or(|(first, _)| now.since(first) < LAST_REVISIONS_TIMEOUT)
    }

    pub(super) fn set_history_goal(&mut self, now: Time, goal: HistoryGoal) {
        let pressure = &mut self.memory.pressure;
        let stricter = pressure.history_goal.filter(|it| it.bytes_max < goal.bytes_max);
        pressure.history_goal = stricter.or(Some(goal));
        pressure.schedule_eviction_check(now);
    }
}

/// Asks the leaders of the core's groups to trim in proportion to their histories. A group keeps at least an equal
/// share, or the quiet ones would lose all that they have to a busy one.
pub(super) fn forward_history_goal(host: &mut Host, now: Time) {
    let core = &mut host.core;
    let Some(goal) = core.memory.pressure.history_goal.take() else { return };
    let equal_share = goal.bytes_max / core.memory.node_replica_count();
    for replica in &mut host.replicas {
        let bytes = replica.last_usage.trimmable_bytes;
        let part = u128::from(bytes) * u128::from(goal.bytes_max) / u128::from(goal.bytes);
        let bytes_max = u64::try_from(part).expect("a part of `bytes`").max(equal_share);
        if let Some(leader) = replica.raft.leader().filter(|_| bytes_max < bytes) {
            replica.send_memory_message(core, now, leader, MemoryMessage::Trim { bytes_max });
        }
    }
}

/// Proposes the next entry that trims the group's histories, if a member has asked for that.
pub(super) fn propose_trimming(host: &mut Host, now: Time, i: ReplicaIndex, is_paused: bool) {
    let replica = &mut host.replicas[i];
    let Some(bytes_max) = replica.memory.eviction.history_bytes_max else { return };
    let may_propose = !is_paused && replica.may_propose_removals(&host.core);
    if may_propose && replica.has_unsettled_size() {
        return;
    }
    replica.memory.eviction.history_bytes_max = None;
    let excess = replica.machine.history_bytes().saturating_sub(bytes_max);
    if !may_propose || excess == 0 {
        return;
    }
    let order = Order::Trim { bytes: excess.min(TRIM_BYTES_MAX) };
    let Ok(entry) = host.propose_control(now, i, &order) else { return };
    let eviction = &mut host.replicas[i].memory.eviction;
    eviction.last_proposed_eviction = (entry, 0);
    eviction.history_bytes_max = (excess > TRIM_BYTES_MAX).then_some(bytes_max);
}

impl Replica {
    /// Handles a member's request to trim the group's histories to `bytes_max`.
    pub(super) fn handle_trim_request(&mut self, core: &mut CoreState, now: Time, bytes_max: u64) {
        if self.is_trusted_leader() && !self.awaits_upgrade() {
            let goal = self.memory.eviction.history_bytes_max.get_or_insert(bytes_max);
            *goal = bytes_max.min(*goal);
            core.memory.pressure.schedule_eviction_check(now);
        }
    }

    /// Forgets the size that a deferred command needed, if that included revisions which are gone. Its retry finds the
    /// new size.
    #[inline]
    pub(super) fn forget_need_after_trimming(&mut self) {
        if self.machine.take_has_trimmed_histories()
            && let Some(reserver) = self.memory.reserver.as_deref_mut()
        {
            reserver.oom_size = None;
            reserver.clear_memory_refusal();
        }
    }

    /// Ends a member's refusal once it has stopped a command. It would otherwise also reject the next commands, for which
    /// trimming may make room.
    pub(super) fn end_refusal_while_histories_remain(&mut self, core: &CoreState) {
        if core.node_trimmable_bytes() > core.spare_bytes_after_trimming()
            && let Some(reserver) = self.memory.reserver.as_deref_mut()
            && reserver.rejects_excess()
        {
            reserver.clear_memory_refusal();
        }
    }
}
