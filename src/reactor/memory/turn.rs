//! The memory work of each event-loop turn: dispatches messages, and serves the groups that wait for memory.

use sunstar_base::{Micros, NodeId, Term, Time};
use sunstar_wire::peer::{MemoryMessage, PeerBody};

use super::eviction_poll::decode_eviction_ranks;
use crate::core::CoreState;
use crate::host::Host;
use crate::messages::memory::{EvictionQuota, EvictionReport, MissingMemory};
use crate::replica::Replica;
use crate::state::ReplicaIndex;

/// How often unused reservations are reclaimed while any group waits for memory.
const RECLAIM_INTERVAL: Micros = Micros::from_millis(20);

pub(crate) fn deliver_memory_message(
    host: &mut Host,
    now: Time,
    i: ReplicaIndex,
    from: NodeId,
    term: Term,
    message: MemoryMessage<'_>,
) {
    host.schedule_replica(i);
    if !host.replicas[i].lanes.has_no_state_machine() {
        host.replicas[i].handle_memory_message(&mut host.core, now, from, term, message);
    }
}

/// Resumes the memory requests and stalled replicas that wait for memory or a timer. Runs before any proposal.
#[inline]
pub(crate) fn resume_memory_waiters(host: &mut Host, now: Time) {
    let memory = &mut host.core.memory;
    let is_due = memory.recheck_timers.earliest().is_some_and(|at| at <= now);
    if std::mem::take(&mut memory.share.has_newly_available_memory) || is_due {
        fire_timers(host, now);
        serve_memory_requests(host, now);
        wake_memory_stalled_replicas(host);
    }
}

/// Updates a replica's reservations, requests and size after its entries were applied.
#[inline]
pub(crate) fn update_replica_memory(host: &mut Host, now: Time, i: ReplicaIndex) {
    let (replica, core) = (&mut host.replicas[i], &mut host.core);
    if replica.memory.reservations.any_may_expire_in_term(replica.machine.applied().1) {
        replica.expire_reservations(core, now);
    }
    replica.sync_eviction_policy(core, now);
    let was_command_stopped = replica.machine.has_required_memory();
    replica.check_state_growth(core, now);
    replica.forget_need_after_trimming();
    if was_command_stopped {
        replica.end_refusal_while_histories_remain(core);
    }
    replica.track_peak_size(core);
}

/// At the end of an event-loop turn: reports memory usage to other cores if needed, and wakes the groups that wait for
/// memory if some was freed.
#[inline]
pub(crate) fn report_usage_wake_waiters(core: &mut CoreState, now: Time) {
    let missing = core.memory.share.missing_memory;
    let growth = missing.stalled_growth_bytes;
    let has_room = missing.needed_bytes > 0 && core.reservable_bytes() > 0
        || growth > 0 && core.overcommit_headroom() >= growth;
    core.memory.share.has_newly_available_memory |= has_room;
    core.maybe_rebalance_memory(now);
    core.schedule_eviction_poll();
    core.memory.share.drain_into_effects(&mut core.cross_core_sends);
}

fn fire_timers(host: &mut Host, now: Time) {
    let due = std::iter::from_fn(|| host.core.memory.recheck_timers.pop_expired(now));
    for group in due.collect::<Vec<_>>() {
        let Some(i) = host.index_of(group) else { continue };
        host.schedule_replica(i).memory.recheck_at = None;
        let (replica, core) = (&mut host.replicas[i], &mut host.core);
        replica.expire_reservations(core, now);
        replica.resend_or_expire_request(core, now);
        replica.try_resolve_stall(core, now);
    }
}

/// Answers the waiting memory requests in arrival order, and reclaims other groups' unused reservations for them.
fn serve_memory_requests(host: &mut Host, now: Time) {
    let mut demand = MissingMemory::default();
    let mut still = Vec::new();
    for group in std::mem::take(&mut host.core.memory.waiting_groups) {
        let Some(i) = host.index_of(group) else { continue };
        host.schedule_replica(i);
        let is_first = demand.needed_bytes == 0;
        if host.replicas[i].answer_memory_requests(&mut host.core, now, is_first, &mut demand) {
            still.push(group);
        }
    }
    let core = &mut host.core;
    core.memory.waiting_groups = still;
    core.memory.share.missing_memory = demand;
    if core.is_memory_contended() {
        reclaim_reservations(host, now);
    }
}

fn reclaim_reservations(host: &mut Host, now: Time) {
    let memory = &mut host.core.memory;
    if now >= memory.reclaim_reservations_at {
        memory.reclaim_reservations_at = now + RECLAIM_INTERVAL;
        for i in host.indexes() {
            if host.replicas[i].last_usage.reserved_bytes > 0 {
                host.schedule_replica(i);
                host.replicas[i].reclaim_reservations(&mut host.core, now);
            }
        }
    }
    // Repeat the request to release memory, because it may be lost or ignored.
    let (at, core) = (host.core.memory.reclaim_reservations_at, &mut host.core);
    if let Some(replica) = host.replicas.iter_mut().find(|it| it.last_usage.reserved_bytes > 0) {
        replica.memory.schedule_check(&mut core.memory, replica.group, at);
    }
}

/// Makes the replicas that are stalled for memory retry applying their entries.
fn wake_memory_stalled_replicas(host: &mut Host) {
    let mut least = None::<u64>;
    for group in host.core.memory.apply_stalled_groups.clone() {
        let i = host.index_of(group);
        let growth = i.and_then(|i| host.replicas[i].stalled_growth_bytes());
        let Some((i, growth)) = i.zip(growth) else {
            host.core.memory.apply_stalled_groups.remove(&group);
            continue;
        };
        least = Some(least.map_or(growth, |least| least.min(growth)));
        host.schedule_replica(i);
        host.merge_queues.schedule_merge(group);
    }
    host.core.memory.share.missing_memory.stalled_growth_bytes = least.unwrap_or(0);
}

impl Replica {
    /// Sends a message about memory to a member, which may be this node.
    pub(super) fn send_memory_message(
        &mut self,
        core: &mut CoreState,
        now: Time,
        to: NodeId,
        message: MemoryMessage<'_>,
    ) {
        let term = self.raft.term();
        if to == core.config.node {
            self.handle_memory_message(core, now, to, term, message);
        } else {
            core.peers.send_body(to, self.group, term, &PeerBody::Room(message));
        }
    }

    fn handle_memory_message(
        &mut self,
        core: &mut CoreState,
        now: Time,
        from: NodeId,
        term: Term,
        message: MemoryMessage<'_>,
    ) {
        match message {
            MemoryMessage::Ask(ask) => self.handle_memory_request(core, now, from, term, ask),
            MemoryMessage::Offer(offer) => self.handle_memory_offer(core, now, from, offer),
            MemoryMessage::Reclaim => self.release_unused_memory(core, now),
            MemoryMessage::Stalled { bytes } => {
                self.send_snapshot_if_it_fits(core, now, from, bytes);
            }
            MemoryMessage::Trim { bytes_max } => self.handle_trim_request(core, now, bytes_max),
            MemoryMessage::Survey { number } => self.answer_poll(core, now, from, number),
            MemoryMessage::Report { number, data, unsure, evictable, spared, ranks } => {
                let report = EvictionReport {
                    group: self.group,
                    data_bytes: data,
                    unconfirmed_bytes: unsure,
                    evictable_bytes: evictable,
                    in_use_bytes: spared,
                    key_sample: decode_eviction_ranks(ranks),
                };
                core.handle_leader_report(now, number, report);
            }
            MemoryMessage::Evict { bytes, data, coldness_min } => {
                let quota =
                    EvictionQuota { group: self.group, bytes, data_bytes_min: data, coldness_min };
                self.handle_quota(core, now, quota);
            }
        }
    }
}
