//! The memory work of each event-loop turn: dispatches messages, and serves the groups that wait for memory.

use sunstar_base::{Micros, NodeId, Term, Time};
use sunstar_wire::peer::{MemoryMessage, PeerBody};

use super::eviction_poll::decode_eviction_ranks;
use crate::core::Core;
use crate::host::Host;
use crate::messages::memory::{EvictionQuota, EvictionReport, MemoryDemand};
use crate::replica::Replica;

/// How often unused reservations are reclaimed while any group waits for memory.
const RECLAIM_INTERVAL: Micros = Micros::from_millis(20);

pub(crate) fn deliver_memory_message(
    host: &mut Host,
    now: Time,
    i: usize,
    from: NodeId,
    term: Term,
    message: MemoryMessage<'_>,
) {
    host.touch(i);
    if !host.replicas[i].lanes.is_stateless() {
        host.replicas[i].handle_memory_message(&mut host.core, now, from, term, message);
    }
}

/// Resumes the memory requests and stalled replicas that wait for memory or a timer. Runs before any proposal.
#[inline]
pub(crate) fn resume_memory_waiters(host: &mut Host, now: Time) {
    let memory = &mut host.core.memory;
    let is_due = memory.timers.first().is_some_and(|&(at, _)| at <= now);
    if std::mem::take(&mut memory.share.has_new_memory) || is_due {
        fire_timers(host, now);
        serve_memory_requests(host, now);
        wake_stalled(host);
    }
}

/// Updates a replica's reservations, requests and size after its entries were applied.
#[inline]
pub(crate) fn update_replica_memory(host: &mut Host, now: Time, i: usize) {
    let (replica, core) = (&mut host.replicas[i], &mut host.core);
    if replica.memory.reservations.may_expire(replica.machine.applied().1) {
        replica.expire_reservations(core, now);
    }
    replica.sync_eviction_policy(core, now);
    replica.check_state_growth(core, now);
    replica.track_peak_size(core);
}

/// At the end of an event-loop turn: reports memory usage to other cores if needed, and wakes the groups that wait for
/// memory if some was freed.
#[inline]
pub(crate) fn finish_memory_turn(core: &mut Core, now: Time) {
    let MemoryDemand { needed, stalled_bytes, .. } = core.memory.share.demand;
    let has_room = needed > 0 && core.reservable_bytes() > 0
        || stalled_bytes > 0 && core.overcommit_headroom() >= stalled_bytes;
    core.memory.share.has_new_memory |= has_room;
    core.maybe_rebalance_memory(now);
    core.schedule_eviction_poll();
    core.memory.share.drain_into(&mut core.mesh_sends);
}

fn fire_timers(host: &mut Host, now: Time) {
    let alarms = &mut host.core.memory.timers;
    let due = std::iter::from_fn(|| {
        alarms.first().filter(|&&(at, _)| at <= now)?;
        alarms.pop_first()
    });
    for (_, group) in due.collect::<Vec<_>>() {
        let Some(i) = host.index_of(group) else { continue };
        host.touch(i).memory.timer = None;
        let (replica, core) = (&mut host.replicas[i], &mut host.core);
        replica.expire_reservations(core, now);
        replica.review_memory_request(core, now);
        replica.try_resolve_stall(core, now);
    }
}

/// Answers the waiting memory requests in arrival order, and reclaims other groups' unused reservations for them.
fn serve_memory_requests(host: &mut Host, now: Time) {
    let mut demand = MemoryDemand::default();
    let mut still = Vec::new();
    for group in std::mem::take(&mut host.core.memory.waiting_groups) {
        let Some(i) = host.index_of(group) else { continue };
        host.touch(i);
        let is_first = demand.needed == 0;
        if host.replicas[i].answer_memory_requests(&mut host.core, now, is_first, &mut demand) {
            still.push(group);
        }
    }
    let core = &mut host.core;
    core.memory.waiting_groups = still;
    core.memory.share.demand = demand;
    if core.is_memory_contended() {
        reclaim_reservations(host, now);
    }
}

fn reclaim_reservations(host: &mut Host, now: Time) {
    let memory = &mut host.core.memory;
    if now >= memory.reclaim_at {
        memory.reclaim_at = now + RECLAIM_INTERVAL;
        for i in 0..host.replicas.len() {
            if host.replicas[i].last_usage.reserved > 0 {
                host.touch(i);
                host.replicas[i].reclaim_reservations(&mut host.core, now);
            }
        }
    }
    // Repeat the request to release memory, because it may be lost or ignored.
    let (at, core) = (host.core.memory.reclaim_at, &mut host.core);
    if let Some(replica) = host.replicas.iter_mut().find(|it| it.last_usage.reserved > 0) {
        replica.memory.schedule_check(&mut core.memory, replica.group, at);
    }
}

/// Makes the replicas that are stalled for memory retry applying their entries.
fn wake_stalled(host: &mut Host) {
    let mut least = None::<u64>;
    for group in host.core.memory.stalled_groups.clone() {
        let i = host.index_of(group);
        let Some((i, growth)) = i.and_then(|i| Some((i, host.replicas[i].stalled_growth_bytes()?)))
        else {
            host.core.memory.stalled_groups.remove(&group);
            continue;
        };
        least = Some(least.map_or(growth, |least| least.min(growth)));
        host.touch(i);
        host.merge_queues.schedule_merge(group);
    }
    host.core.memory.share.demand.stalled_bytes = least.unwrap_or(0);
}

impl Replica {
    /// Sends a message about memory to a member, which may be this node.
    pub(super) fn send_memory_message(
        &mut self,
        core: &mut Core,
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
        core: &mut Core,
        now: Time,
        from: NodeId,
        term: Term,
        message: MemoryMessage<'_>,
    ) {
        match message {
            MemoryMessage::Ask(request) => {
                self.handle_memory_request(core, now, from, term, request);
            }
            MemoryMessage::Offer(offer) => self.handle_memory_offer(core, now, from, offer),
            MemoryMessage::Reclaim => self.release_reservation(core, now),
            MemoryMessage::Stalled { bytes } => self.sync_stalled(core, now, from, bytes),
            MemoryMessage::Shrink { bytes } => self.shrink_to(core, now, bytes),
            MemoryMessage::Survey { number } => self.answer_poll(core, now, from, number),
            MemoryMessage::Report { number, data, unsure, evictable, spared, ranks } => {
                let report = EvictionReport {
                    group: self.group,
                    size: data,
                    unconfirmed: unsure,
                    evictable_bytes: evictable,
                    in_use_bytes: spared,
                    sample: decode_eviction_ranks(ranks),
                };
                core.handle_leader_report(now, number, report);
            }
            MemoryMessage::Evict { bytes, data, rank_min } => {
                let quota = EvictionQuota { group: self.group, bytes, size_min: data, rank_min };
                self.on_quota(core, now, quota);
            }
        }
    }
}
