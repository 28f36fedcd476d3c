//! When a replica campaigns early, and when and to whom a leader hands over.

use sunstar_base::{Micros, NodeId, Time, is_majority};
use sunstar_raft as raft;

use super::LeaderTransferScheduler;
use super::broken_links::report_unfit_to_lead;
use crate::core::CoreState;
use crate::host::Host;
use crate::replica::Replica;
use crate::state::ReplicaIndex;
use crate::state::leadership::leader_check_interval;

/// For how many election timeouts the leader and the preferred node must have been stable before leadership returns to
/// that node. This keeps leadership away from a flapping node.
const STABLE_ELECTION_TIMEOUTS: u64 = 5;

/// The maximum number of entries by which a transfer target may lag, since requests wait until it catches up.
const TARGET_LAG_ENTRIES_MAX: u64 = 64;

/// The most attempts at handing over one group's leadership when the node stops. Nodes that stop at
/// the same time would otherwise pass it around for ever.
const SHUTDOWN_TRANSFERS_MAX: u32 = 2;

/// The first pause between two rounds of asking all voters to take over, in election timeouts.
const RETRY_ELECTION_TIMEOUTS: u64 = 5;

impl LeaderTransferScheduler {
    /// Hands all leaderships to other nodes, because this one is about to stop.
    pub(crate) fn hand_over_all(&mut self, host: &mut Host, now: Time) {
        if !self.is_stopping {
            self.is_stopping = true;
            self.schedule_leader_check(&host.core, now);
            for i in host.indexes() {
                host.schedule_replica(i);
                host.replicas[i].hand_over_leadership(&host.core, now);
            }
        }
    }

    /// Periodically transfers leadership of groups that another node should lead, and times out waits for a leader.
    pub(crate) fn transfer_leaderships_if_due(&mut self, host: &mut Host, now: Time) {
        if now < self.next_check_at {
            return;
        }
        let needs_recheck = report_unfit_to_lead(host, now)
            || self.is_stopping
            || host.replicas.iter().any(|it| it.needs_leader_check(&host.core));
        self.next_check_at = Time(u64::MAX);
        if needs_recheck {
            self.schedule_leader_check(&host.core, now);
        }
        for i in host.indexes() {
            let replica = &mut host.replicas[i];
            if replica.leadership.expire_leader_wait(now) {
                host.schedule_replica(i);
            } else if replica.is_leader() && replica.raft.transfer_target().is_none() {
                self.maybe_hand_over(host, i, now);
            }
        }
    }

    /// Schedules a check for leadership transfers. Checks stop once no leader needs to move, so an idle core can sleep.
    pub(crate) fn schedule_leader_check(&mut self, core: &CoreState, now: Time) {
        let at = now + leader_check_interval(core.config.election_timeout);
        self.next_check_at = self.next_check_at.min(at);
    }

    /// Schedules a check for leadership transfers when the disk stalls. Checks repeat while the core is unfit to lead.
    pub(crate) fn check_for_disk_stall(&mut self, core: &mut CoreState, now: Time) {
        let (log, timeout) = (core.persistence.log(), core.config.election_timeout);
        // If no write is in flight, watch the next one: it too can stall, while it waits for a new segment file.
        let pending = log.in_flight().max(log.has_staged().into());
        if core.disk_stall.observe(now, log.durable_batch().0, pending, timeout) {
            tracing::warn!(core = %core.config.core, "a log write takes longer than the election timeout");
            self.next_check_at = now;
        }
    }

    /// Hands over the leadership of the replica at `i`, if it ought to be elsewhere.
    fn maybe_hand_over(&self, host: &mut Host, i: ReplicaIndex, now: Time) {
        let (node, group) = (host.core.config.node, host.replicas[i].group);
        let preferred = host.core.map.group(group).map(|info| info.preferred_leader);
        if self.is_stopping {
            host.schedule_replica(i);
            host.replicas[i].hand_over_leadership(&host.core, now);
        } else if host.core.persistence.is_full() {
            host.schedule_replica(i);
            host.replicas[i].transfer_to_next_voter(&host.core, now);
        } else if let Some(other) = host.replicas[i].healthier_leader_candidate(&host.core, now) {
            let pause = Micros(host.core.config.election_timeout.0 * STABLE_ELECTION_TIMEOUTS);
            let replica = host.schedule_replica(i);
            if replica.leadership.may_retry_transfer(now) {
                replica.leadership.record_transfer_attempt(now, pause);
                replica.transfer_leadership(other, now);
            }
        } else if let Some(preferred) = preferred.filter(|preferred| *preferred != node) {
            host.schedule_replica(i);
            host.replicas[i].transfer_to_preferred(&host.core, preferred, now);
        }
    }

    /// Campaigns in each leaderless group that prefers this node, as soon as a majority is up. So a
    /// starting cluster need not wait for an election timeout.
    pub(crate) fn campaign_if_preferred_leader(&self, host: &mut Host, now: Time) {
        if self.is_stopping || host.core.persistence.is_full() {
            return;
        }
        for i in host.indexes() {
            let replica = &host.replicas[i];
            let Some(info) = host.core.map.group(replica.group) else { continue };
            let node = host.core.config.node;
            let majority = is_majority(&info.members, |it| it == node || host.core.peers.is_up(it));
            if info.preferred_leader == node && replica.raft.leader().is_none() && majority {
                host.step_raft(now, i, raft::Input::Campaign);
            }
        }
    }
}

impl Replica {
    /// Whether the replica needs another leadership check: requests wait for a leader, or it leads although a better
    /// leader is up or the disk here is full.
    pub(crate) fn needs_leader_check(&self, core: &CoreState) -> bool {
        self.awaits_leader()
            || self.is_leader() && (core.persistence.is_full() || self.has_better_leader(core))
    }

    /// Whether a possible target of `transfer_to_preferred` is up. A node that comes up triggers a check, so the core
    /// need not poll for a node that is down.
    fn has_better_leader(&self, core: &CoreState) -> bool {
        let (own, preferred) = (core.config.node, self.raft.config().preferred_leader);
        let is_better = |&node: &NodeId| self.is_in_zone(core, node) && core.peers.is_up(node);
        preferred != Some(own)
            && (preferred.is_none_or(|node| core.peers.is_up(node))
                || !self.is_in_zone(core, own)
                    && self.raft.configuration().voters.iter().any(is_better))
    }

    /// Transfers leadership to the most up-to-date reachable voter, preferring fit voters in the leader zone.
    pub(crate) fn hand_over_leadership(&mut self, core: &CoreState, now: Time) {
        if !self.is_leader() || self.leadership.shutdown_transfer_count >= SHUTDOWN_TRANSFERS_MAX {
            return;
        }
        let is_close = |node| self.raft.lag(node).is_some_and(|lag| lag <= TARGET_LAG_ENTRIES_MAX);
        let is_eligible = |node| core.peers.is_up(node) && !self.divergence.has_diverged(node);
        // A leader whose state has diverged (quarantined) transfers only to a follower that has nearly caught up.
        // Otherwise the transfer could time out, which would end the leader's term and stop replication.
        let is_near = |node: &NodeId| !self.is_quarantined() || is_close(*node);
        let timeout = core.config.election_timeout;
        let is_fit = |node| {
            is_eligible(node)
                && !self.leadership.leader_fitness.is_unfit_to_lead(node, timeout, now)
        };
        let in_zone = |node| self.is_in_zone(core, node) && is_fit(node) && is_close(node);
        let successor = self.raft.successor(in_zone).or_else(|| self.raft.successor(is_fit));
        let successor = successor.or_else(|| self.raft.successor(is_eligible));
        if let Some(successor) = successor.filter(is_near) {
            self.leadership.shutdown_transfer_count += u32::from(!self.is_quarantined());
            self.transfer_leadership(successor, now);
        }
    }

    /// The voter that should lead instead, because the disk has stalled or RAM has run out here, or a link is broken.
    fn healthier_leader_candidate(&self, core: &CoreState, now: Time) -> Option<NodeId> {
        let (own, timeout) = (core.config.node, core.config.election_timeout);
        // Wait half a timeout, so that voters whose disks have also stalled can report that first.
        let has_stalled = core.disk_stall.has_lasted(now, Micros(timeout.0 / 2));
        if !has_stalled && !core.memory.ram.has_lasting_shortage() {
            return self.better_connected_voter(core, now);
        }
        let is_fit = |node| {
            let report = self.leadership.leader_fitness.report(node, timeout, now);
            node != own && core.peers.is_up(node) && !matches!(report, Some([]))
        };
        // With its disk stalled, this replica cannot vote for a successor. If the others cannot elect one without it,
        // keep leading, so that at least reads are served. Nor would they go on without a replica that lacks RAM.
        let can_elect = self.raft.configuration().is_quorum(is_fit);
        self.raft.successor(|node| can_elect && is_fit(node) && !self.divergence.has_diverged(node))
    }

    /// Once leadership is stable, transfers it to `preferred` if that node is ready, or else into the leader zone.
    fn transfer_to_preferred(&mut self, core: &CoreState, preferred: NodeId, now: Time) {
        let timeout = core.config.election_timeout;
        let steady = Micros(timeout.0 * STABLE_ELECTION_TIMEOUTS);
        if !self.leadership.may_retry_transfer(now) || !self.leadership.has_led_for(now, steady) {
            return;
        }
        let is_ready = |node| {
            self.raft.configuration().is_incoming(node)
                && !self.divergence.has_diverged(node)
                && !self.leadership.leader_fitness.is_unfit_to_lead(node, timeout, now)
                && self.raft.lag(node).is_some_and(|lag| lag <= TARGET_LAG_ENTRIES_MAX)
                && core.peers.up_since(node).is_some_and(|since| now.since(since) >= steady)
        };
        let to = if is_ready(preferred) {
            Some(preferred)
        } else if self.is_in_zone(core, core.config.node) {
            None
        } else {
            self.raft.successor(|node| self.is_in_zone(core, node) && is_ready(node))
        };
        if let Some(to) = to {
            self.leadership.record_transfer_attempt(now, steady);
            self.transfer_leadership(to, now);
        }
    }

    /// Whether `node` is in the zone preferred for leaders. False for a multi-leader group's extra logs, led elsewhere.
    fn is_in_zone(&self, core: &CoreState, node: NodeId) -> bool {
        self.group.lane() == 0 && core.peers.leader_zone_nodes.contains(&node)
    }

    fn transfer_leadership(&mut self, to: NodeId, now: Time) {
        match self.raft.transfer(now, to, &mut self.raft_output) {
            Ok(()) => tracing::info!(group = %self.group, %to, "handing the leadership over"),
            Err(error) => tracing::debug!(group = %self.group, %to, %error, "not handed over"),
        }
    }

    /// During shutdown: whether this group's leadership transfer has finished or been given up.
    pub(crate) fn has_handed_over(&self) -> bool {
        let is_transferring = self.raft.transfer_target().is_some();
        if self.is_leader() { !is_transferring } else { !self.leadership.awaits_leader() }
    }

    /// Hands the leadership to a voter that was not asked yet. When all were asked, pauses and
    /// begins anew.
    pub(crate) fn transfer_to_next_voter(&mut self, core: &CoreState, now: Time) {
        if !self.leadership.may_retry_transfer(now) {
            return;
        }
        let declined = |node| self.leadership.has_asked_to_lead(node);
        let successor = self.raft.successor(|node| core.peers.is_up(node) && !declined(node));
        if let Some(successor) = successor {
            self.leadership.mark_asked_to_lead(successor);
            self.transfer_leadership(successor, now);
        } else {
            let pause = Micros(core.config.election_timeout.0 * RETRY_ELECTION_TIMEOUTS);
            self.leadership.back_off_failed_transfer(now, pause);
        }
    }
}
