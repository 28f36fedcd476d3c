//! Finds out whether a node holds too much data, and which of its groups have the coldest keys.
//!
//! ```text
//!  core 0 ───poll───▶ every core ──Survey──▶ the leaders of its groups: the size of the data, and a sample of ranks
//!         ◀─reports──            ◀─Report───
//!         ──quotas──▶            ──Evict───▶ the leaders that have the coldest keys (`eviction`)
//! ```
//!
//! A node's own count only triggers a survey. Its replicas may lag, each by another amount, and then add up to more
//! than there ever was: a key that was renamed is in two of them. Only leaders know the present sizes, and the reads.
//!
//! Every node surveys, not only those that lead: nodes hold different groups, and have different `--memory`.

use sunstar_base::{CoreId, Micros, NodeId, Time};
use sunstar_wire::peer::MemoryMessage;
use sunstar_wire::retries::Timeout;

use crate::core::CoreState;
use crate::host::Host;
use crate::messages::memory::{EvictionQuota, EvictionReport, MemoryMessageBody, MemoryShortfall};
use crate::replica::Replica;
use crate::state::memory::pressure::EvictionPoll;
use crate::state::memory::quotas::{EvictionLimits, compute_eviction_quotas};
use crate::state::memory::share::BALANCER_CORE;

/// The minimum interval between two eviction polls. It is usually longer than an entry takes to commit.
const POLL_INTERVAL: Micros = Micros::from_millis(5);

/// The total number of keys that a node's groups sample for one eviction poll.
const SAMPLED_KEYS: u64 = 128;

/// The divisor N: an eviction poll waits 1/N of an election timeout for a leader's answer.
const POLL_TIMEOUT_DIVISOR: u64 = 4;

/// Advances the node's search for keys to evict: asks group leaders for reports, passes those to core 0, and forwards
/// how much each group must evict.
pub(super) fn advance_eviction_poll(host: &mut Host, now: Time) {
    let (core, replicas) = (&mut host.core, &mut host.replicas);
    core.maybe_start_eviction_poll(now);
    if std::mem::take(&mut core.memory.pressure.eviction_poll_requested) {
        let deadline = now + Micros(core.config.election_timeout.0 / POLL_TIMEOUT_DIVISOR);
        let (poll_id, pending, reports) = (core.next_id(), Vec::new(), Vec::new());
        core.memory.pressure.eviction_poll =
            Some(EvictionPoll { poll_id, deadline, pending, reports });
        for replica in replicas.iter_mut().filter(|it| it.last_usage.data_bytes > 0) {
            replica.poll_leader_for_eviction(core, now, poll_id);
        }
    }
    let is_over = |poll: &mut EvictionPoll| poll.pending.is_empty() || poll.deadline <= now;
    let finished = core.memory.pressure.eviction_poll.take_if(is_over);
    if let Some(EvictionPoll { pending, mut reports, .. }) = finished {
        if !pending.is_empty() {
            Timeout::Memory.count();
        }
        let silent = replicas.iter().filter(|it| pending.contains(&it.group));
        reports.extend(silent.map(Replica::report_for_silent_leader));
        core.send_memory_message(now, BALANCER_CORE, MemoryMessageBody::EvictionReports(reports));
    } else if let Some(EvictionPoll { deadline, .. }) = core.memory.pressure.eviction_poll {
        core.memory.pressure.schedule_eviction_check(deadline);
    }
    for quota in std::mem::take(&mut host.core.memory.pressure.quotas) {
        if let Some(i) = host.index_of(quota.group) {
            host.replicas[i].forward_eviction_quota(&mut host.core, now, quota);
        }
    }
}

impl CoreState {
    /// On core 0: returns when the next poll for eviction candidates starts, if one is needed.
    pub(super) fn next_eviction_poll_at(&self) -> Option<Time> {
        let poll = &self.memory.pressure.node_eviction_poll;
        let is_idle = self.config.core == BALANCER_CORE && poll.pending_cores == 0;
        let has_excess =
            || self.node_evictable_bytes() > 0 && self.node_data_bytes() > self.data_limit();
        (is_idle && (poll.next_shortfall.is_some() || has_excess())).then_some(poll.next_poll_at)
    }

    fn maybe_start_eviction_poll(&mut self, now: Time) {
        if self.next_eviction_poll_at().is_some_and(|at| at <= now) {
            let poll = &mut self.memory.pressure.node_eviction_poll;
            (poll.current_shortfall, poll.pending_cores) =
                (poll.next_shortfall.take(), self.config.core_count);
            for core in 0..self.config.core_count {
                self.send_memory_message(now, CoreId(core), MemoryMessageBody::EvictionPoll);
            }
        }
    }

    /// On core 0: notes that a command waits for keys to be evicted.
    pub(super) fn record_shortfall(&mut self, shortfall: MemoryShortfall) {
        let largest = &mut self.memory.pressure.node_eviction_poll.next_shortfall;
        *largest = largest.filter(|it| it.bytes > shortfall.bytes).or(Some(shortfall));
    }

    /// On core 0: takes the reports of one core's groups, and decides the quotas once all cores
    /// have reported.
    pub(super) fn handle_eviction_reports(
        &mut self,
        now: Time,
        from: CoreId,
        reports: Vec<EvictionReport>,
    ) {
        let poll = &mut self.memory.pressure.node_eviction_poll;
        poll.reports_by_core.push((from, reports));
        poll.pending_cores -= 1;
        if poll.pending_cores > 0 {
            return;
        }
        poll.next_poll_at = now + POLL_INTERVAL;
        let (shortfall, by_core) =
            (poll.current_shortfall.take(), std::mem::take(&mut poll.reports_by_core));
        let all: Vec<&EvictionReport> = by_core.iter().flat_map(|(_, reports)| reports).collect();
        let samples = self.memory.pressure.eviction_config.map_or(1, |rule| rule.samples.into());
        let keep_free_bytes = self.working_memory_bytes();
        let limits = EvictionLimits { data_bytes_max: self.data_limit(), keep_free_bytes, samples };
        let quotas = compute_eviction_quotas(&all, limits, shortfall);
        let in_use = all.iter().map(|it| it.in_use_bytes).fold(0, u64::saturating_add);
        for (core, reports) in &by_core {
            let own =
                quotas.iter().filter(|quota| reports.iter().any(|it| it.group == quota.group));
            let body = MemoryMessageBody::EvictionQuotas(own.copied().collect(), in_use);
            self.send_memory_message(now, *core, body);
        }
    }

    /// Records a leader's answer to the eviction poll with ID `number`.
    pub(super) fn handle_leader_report(&mut self, now: Time, number: u64, report: EvictionReport) {
        let pressure = &mut self.memory.pressure;
        let Some(poll) = pressure.eviction_poll.as_mut().filter(|it| it.poll_id == number) else {
            return;
        };
        if let Some(at) = poll.pending.iter().position(|&group| group == report.group) {
            poll.pending.swap_remove(at);
            poll.reports.push(report);
            if poll.pending.is_empty() {
                pressure.schedule_eviction_check(now);
            }
        }
    }
}

impl Replica {
    fn poll_leader_for_eviction(&mut self, core: &mut CoreState, now: Time, number: u64) {
        let is_reachable = |&node: &NodeId| core.is_reachable(node);
        let report = match self.raft.leader().filter(is_reachable).filter(|_| self.is_hosted()) {
            None => Some(self.report_for_silent_leader()),
            Some(leader) => {
                if let Some(poll) = &mut core.memory.pressure.eviction_poll {
                    poll.pending.push(self.group);
                }
                self.send_memory_message(core, now, leader, MemoryMessage::Survey { number });
                None
            }
        };
        if let Some(poll) = &mut core.memory.pressure.eviction_poll {
            poll.reports.extend(report);
        }
    }

    /// Returns a substitute report of a group's data size, for when its leader does not answer. The size is marked as
    /// unconfirmed and causes no eviction, because the data may have been deleted since.
    fn report_for_silent_leader(&self) -> EvictionReport {
        let data_bytes = self.last_usage.data_bytes;
        let empty = EvictionReport { group: self.group, ..EvictionReport::default() };
        EvictionReport { data_bytes, unconfirmed_bytes: data_bytes, ..empty }
    }

    /// On a leader: answers a member's eviction poll with the group's sizes and the coldness of sampled keys.
    pub(super) fn answer_poll(
        &mut self,
        core: &mut CoreState,
        now: Time,
        node: NodeId,
        number: u64,
    ) {
        if !self.is_trusted_leader() {
            return;
        }
        let own = self.eviction_report(core, now);
        let words = own.key_sample.into_iter().flat_map(<[u64; 2]>::from);
        let ranks = &words.flat_map(u64::to_le_bytes).collect::<Vec<_>>();
        let (data, unsure) = (own.data_bytes, own.unconfirmed_bytes);
        let (evictable, spared) = (own.evictable_bytes, own.in_use_bytes);
        let report = MemoryMessage::Report { number, data, unsure, evictable, spared, ranks };
        self.send_memory_message(core, now, node, report);
    }

    fn eviction_report(&mut self, core: &CoreState, now: Time) -> EvictionReport {
        let (data, evicting, time) =
            (self.machine.data_size(), self.pending_eviction_bytes(), self.log_time(core, now));
        let evictable = data.evictable_bytes(core.memory.pressure.evictable_key_kind());
        self.memory.eviction.cached_key_sample.take_if(|(_, until)| *until <= now);
        let (ranks, _) = self.memory.eviction.cached_key_sample.get_or_insert_with(|| {
            // Each key of the node is about as likely to be sampled, whichever group has it.
            let count =
                SAMPLED_KEYS.saturating_mul(evictable).div_ceil(core.node_evictable_bytes().max(1));
            let count = usize::try_from(count.min(SAMPLED_KEYS)).expect("they are few");
            let ranks = self.machine.sample_eviction_ranks(count, time);
            (scale_sample_costs_to_total(ranks, evictable), now + POLL_INTERVAL)
        });
        EvictionReport {
            group: self.group,
            data_bytes: data.bytes.saturating_sub(evicting),
            unconfirmed_bytes: self.machine.pending_removal_bytes(),
            evictable_bytes: evictable.saturating_sub(evicting),
            in_use_bytes: self.machine.eviction_exempt_bytes(time),
            key_sample: ranks.clone(),
        }
    }

    fn forward_eviction_quota(&mut self, core: &mut CoreState, now: Time, quota: EvictionQuota) {
        let Some(leader) = self.raft.leader() else { return };
        let EvictionQuota { bytes, data_bytes_min: data, coldness_min, .. } = quota;
        self.send_memory_message(
            core,
            now,
            leader,
            MemoryMessage::Evict { bytes, data, coldness_min },
        );
    }
}

/// Decodes a report's sampled pairs of eviction rank and bytes.
pub(super) fn decode_eviction_ranks(bytes: &[u8]) -> Vec<(u64, u64)> {
    let pairs = bytes.as_chunks().0.as_chunks().0.iter();
    pairs.map(|&[rank, bytes]| (u64::from_le_bytes(rank), u64::from_le_bytes(bytes))).collect()
}

/// Scales up the sampled keys' sizes in bytes so that they sum to `total`, and so stand for all keys.
fn scale_sample_costs_to_total(mut ranks: Vec<(u64, u64)>, total: u64) -> Vec<(u64, u64)> {
    let sampled: u64 = ranks.iter().map(|(_, cost)| cost).sum();
    for (_, bytes) in &mut ranks {
        let share = (u128::from(*bytes) * u128::from(total)).div_ceil(sampled.into());
        *bytes = u64::try_from(share).expect("a part of `total`");
    }
    ranks
}
