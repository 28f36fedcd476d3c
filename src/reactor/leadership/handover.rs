//! When a replica campaigns early, and when and to whom a leader hands over.

use sunstar_base::{Micros, NodeId, Time};
use sunstar_raft as raft;

use super::Handovers;
use super::broken_links::tell_broken_links;
use crate::core::Core;
use crate::host::Host;
use crate::replica::Replica;
use crate::state::leadership::review_interval;

/// For how many election timeouts the leader and the preferred node must have been steady before
/// leadership goes back there. A node that comes and goes is not followed.
const STEADY_TIMEOUTS: u64 = 5;

/// Entries that the preferred node may lack when it is asked to lead: requests wait until it has
/// them.
const LAG_MAX: u64 = 64;

/// The most attempts at handing over one group's leadership when the node stops. Nodes that stop at
/// the same time would otherwise pass it around for ever.
const LEAVING_ATTEMPTS_MAX: u32 = 2;

/// The first pause between two rounds of asking all voters to take over, in election timeouts.
const PAUSE_TIMEOUTS: u64 = 5;

impl Handovers {
    /// Hands all leaderships to other nodes, because this one is about to stop.
    pub(crate) fn leave(&mut self, host: &mut Host, now: Time) {
        if !self.leaving {
            self.leaving = true;
            self.review_soon(&host.core, now);
            for i in 0..host.replicas.len() {
                host.touch(i);
                host.replicas[i].hand_over(&host.core, now);
            }
        }
    }

    /// When a review is due: hands over the groups that ought to be led elsewhere, and ends
    /// timed-out waits for a leader.
    pub(crate) fn look(&mut self, host: &mut Host, now: Time) {
        if now < self.look_at {
            return;
        }
        let again = tell_broken_links(host, now)
            || self.leaving
            || host.replicas.iter().any(|it| it.is_to_be_looked_at(&host.core));
        self.look_at = Time(u64::MAX);
        if again {
            self.review_soon(&host.core, now);
        }
        for i in 0..host.replicas.len() {
            let replica = &mut host.replicas[i];
            if replica.leadership.expire(now) {
                host.touch(i);
            } else if replica.is_leader() && replica.raft.transfer_target().is_none() {
                self.review(host, i, now);
            }
        }
    }

    /// Schedules a review of leadership. None is scheduled while all leaders are in place, so that
    /// an idle core sleeps.
    pub(crate) fn review_soon(&mut self, core: &Core, now: Time) {
        let at = now + review_interval(core.config.election_timeout);
        self.look_at = self.look_at.min(at);
    }

    /// Begins reviews when the disk stalls. They go on while the core reports itself unfit.
    pub(crate) fn watch_disk(&mut self, core: &mut Core, now: Time) {
        if core.stall.observe(now, core.persistence.log(), core.config.election_timeout) {
            tracing::warn!(core = %core.config.core, "a log write takes longer than the election timeout");
            self.look_at = now;
        }
    }

    /// Hands over the leadership of the replica at `i`, if it ought to be elsewhere.
    fn review(&self, host: &mut Host, i: usize, now: Time) {
        let (node, group) = (host.core.config.node, host.replicas[i].group);
        let preferred = host.core.map.group(group).map(|info| info.preferred_leader);
        if self.leaving {
            host.touch(i);
            host.replicas[i].hand_over(&host.core, now);
        } else if host.core.persistence.is_full() {
            host.touch(i);
            host.replicas[i].move_off(&host.core, now);
        } else if let Some(other) = host.replicas[i].fitter_voter(&host.core, now) {
            let pause = Micros(host.core.config.election_timeout.0 * STEADY_TIMEOUTS);
            let replica = host.touch(i);
            if replica.leadership.is_due(now) {
                replica.leadership.attempted(now, pause);
                replica.transfer(other, now);
            }
        } else if let Some(preferred) = preferred.filter(|preferred| *preferred != node) {
            host.touch(i);
            host.replicas[i].give_back(&host.core, preferred, now);
        }
    }

    /// Campaigns in each leaderless group that prefers this node, as soon as a majority is up. So a
    /// starting cluster need not wait for an election timeout.
    pub(crate) fn campaign_where_preferred(&self, host: &mut Host, now: Time) {
        if self.leaving || host.core.persistence.is_full() {
            return;
        }
        for i in 0..host.replicas.len() {
            let replica = &host.replicas[i];
            let Some(info) = host.core.map.group(replica.group) else { continue };
            let node = host.core.config.node;
            let seen = |member: &&NodeId| **member == node || host.core.peers.is_up(**member);
            let majority = info.members.iter().filter(seen).count() * 2 > info.members.len();
            if info.preferred_leader == node && replica.raft.leader().is_none() && majority {
                host.step_raft(now, i, raft::Input::Campaign);
            }
        }
    }
}

impl Replica {
    /// Whether the replica needs another review: requests wait for a leader, or it leads although
    /// a better leader is up or the disk here is full.
    pub(crate) fn is_to_be_looked_at(&self, core: &Core) -> bool {
        self.awaits_leader()
            || self.is_leader() && (core.persistence.is_full() || self.may_give_back(core))
    }

    /// Whether a node is up to which `give_back` may come to hand over. A node that comes up brings a review, so one
    /// that stays down keeps no core awake.
    fn may_give_back(&self, core: &Core) -> bool {
        let (own, preferred) = (core.config.node, self.raft.config().preferred_leader);
        let is_better = |&node: &NodeId| self.is_in_zone(core, node) && core.peers.is_up(node);
        preferred != Some(own)
            && (preferred.is_none_or(|node| core.peers.is_up(node))
                || !self.is_in_zone(core, own)
                    && self.raft.configuration().voters.iter().any(is_better))
    }

    /// Hands the leadership to the voter that is up and lacks least, if there is one.
    pub(crate) fn hand_over(&mut self, core: &Core, now: Time) {
        if !self.is_leader() || self.leadership.leaving_attempts >= LEAVING_ATTEMPTS_MAX {
            return;
        }
        let may = |node| core.peers.is_up(node) && !self.agreement.distrusts(node);
        // A transfer that takes too long ends a quarantined leader's term, and the copying of its log with it.
        let is_near = |node: &NodeId| {
            !self.is_quarantined() || self.raft.lag(*node).is_some_and(|lag| lag <= LAG_MAX)
        };
        let timeout = core.config.election_timeout;
        let is_fit = |node| may(node) && !self.leadership.broken_links.concern(node, timeout, now);
        let is_close = |node| self.raft.lag(node).is_some_and(|lag| lag <= LAG_MAX);
        let in_zone = |node| self.is_in_zone(core, node) && is_fit(node) && is_close(node);
        let successor = self.raft.successor(in_zone).or_else(|| self.raft.successor(is_fit));
        let successor = successor.or_else(|| self.raft.successor(may));
        if let Some(successor) = successor.filter(is_near) {
            self.leadership.leaving_attempts += u32::from(!self.is_quarantined());
            self.transfer(successor, now);
        }
    }

    /// The voter that should lead instead, because the disk has stalled here or a link is broken.
    fn fitter_voter(&self, core: &Core, now: Time) -> Option<NodeId> {
        let (own, timeout) = (core.config.node, core.config.election_timeout);
        // Voters whose disks are as slow need a moment to report that.
        let all_tell = core.cluster_version().rules().reports_broken_links();
        if !all_tell || !core.stall.has_lasted(now, Micros(timeout.0 / 2)) {
            return self.better_connected(core, now);
        }
        let is_fit = |node| {
            let report = self.leadership.broken_links.report(node, timeout, now);
            node != own && core.peers.is_up(node) && !matches!(report, Some([]))
        };
        // This replica cannot store a vote. If the others elect nobody without it, it had better go on serving reads.
        let voters = &self.raft.configuration().voters;
        let can_elect = voters.iter().filter(|&&node| is_fit(node)).count() > voters.len() / 2;
        self.raft.successor(|node| can_elect && is_fit(node) && !self.agreement.distrusts(node))
    }

    /// Once all is steady, hands the leadership back to `preferred` if that node is ready, or else into the leaders' zone.
    fn give_back(&mut self, core: &Core, preferred: NodeId, now: Time) {
        let timeout = core.config.election_timeout;
        let steady = Micros(timeout.0 * STEADY_TIMEOUTS);
        if !self.leadership.is_due(now) || !self.leadership.is_steady(now, steady) {
            return;
        }
        let is_ready = |node| {
            self.raft.configuration().is_incoming(node)
                && !self.agreement.distrusts(node)
                && !self.leadership.broken_links.concern(node, timeout, now)
                && self.raft.lag(node).is_some_and(|lag| lag <= LAG_MAX)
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
            self.leadership.attempted(now, steady);
            self.transfer(to, now);
        }
    }

    /// Whether the leaders' zone makes `node` a better leader. Further lanes are there to be led from elsewhere.
    fn is_in_zone(&self, core: &Core, node: NodeId) -> bool {
        self.group.lane() == 0 && core.peers.leader_zone.contains(&node)
    }

    fn transfer(&mut self, to: NodeId, now: Time) {
        match self.raft.transfer(now, to, &mut self.output) {
            Ok(()) => tracing::info!(group = %self.group, %to, "handing the leadership over"),
            Err(error) => tracing::debug!(group = %self.group, %to, %error, "not handed over"),
        }
    }

    /// On a node that stops: whether the group is led elsewhere, or nothing more can be done about
    /// that.
    pub(crate) fn has_handed_over(&self) -> bool {
        if self.is_leader() {
            self.raft.transfer_target().is_none()
        } else {
            !self.leadership.waits()
        }
    }

    /// Hands the leadership to a voter that was not asked yet. When all were asked, pauses and
    /// begins anew.
    pub(crate) fn move_off(&mut self, core: &Core, now: Time) {
        if !self.leadership.is_due(now) {
            return;
        }
        let declined = |node| self.leadership.has_asked(node);
        let successor = self.raft.successor(|node| core.peers.is_up(node) && !declined(node));
        if let Some(successor) = successor {
            self.leadership.asked(successor);
            self.transfer(successor, now);
        } else {
            let pause = Micros(core.config.election_timeout.0 * PAUSE_TIMEOUTS);
            self.leadership.all_declined(now, pause);
        }
    }
}
