//! Chooses the leaders of a multi-lane group while two of its members cannot reach each other.
//!
//! Each member reports the voters that it cannot reach. From these reports [`Connectivity`] chooses who leads.
//!
//! A replica of any group also reports itself unfit to lead while it applies its log after a start.
//! Its leader sees only that its log is complete, and would hand over to one that cannot answer for
//! a long time. It does the same during and after a stall of its disk (`DiskStall`), and
//! while its node is out of RAM.

use sunstar_base::{NodeId, Time};
use sunstar_merge::Connectivity;
use sunstar_placement::META;
use sunstar_wire::movement::Message;

use crate::core::CoreState;
use crate::host::Host;
use crate::replica::Replica;
use crate::state::memory::ram::RamLevel;

impl Replica {
    /// Whether the replica follows, and has yet to apply what was committed before its start. Group
    /// 0 is exempt, because its log is short.
    pub(crate) fn is_catching_up(&self) -> bool {
        let is_behind = self.catching_up.remaining_entries(&self.raft) > 0;
        is_behind && !self.is_leader() && self.group != META
    }

    /// Returns a better connected voter that should lead this Raft log, if this leader cannot reach some voters.
    pub(super) fn better_connected_voter(&self, core: &CoreState, now: Time) -> Option<NodeId> {
        let (own, timeout) = (core.config.node, core.config.election_timeout);
        let links = &self.leadership.leader_fitness;
        let lasting = links.unreachable_voters.iter().filter(|&(_, &since)| since + timeout <= now);
        let missed: Vec<_> = lasting.map(|(&node, _)| node).collect();
        let missed_by = |node| match links.report(node, timeout, now) {
            _ if node == own => Some(&missed[..]),
            // An empty report means that the member cannot lead for some other reason.
            Some([]) => None,
            report => core.peers.is_up(node).then(|| report.unwrap_or_default()),
        };
        let connectivity = Connectivity { voters: &self.raft.configuration().voters, missed_by };
        let may_lead = |node| {
            !self.divergence.has_diverged(node)
                && missed_by(node).is_some_and(|unreachable| !unreachable.contains(&own))
                && self.raft.successor(|it| it == node).is_some()
        };
        let best = connectivity.better_leader(own, may_lead)?;
        // Prefer the most up-to-date voter that reaches all others. Only if there is none must the leaders of all the
        // group's logs gather on one node, `best`.
        let reaches_all = |node| may_lead(node) && connectivity.broken_links(node) == Some(0);
        self.raft.successor(reaches_all).or(Some(best))
    }
}

/// Makes each replica that is unfit to lead report that to the other voters. Returns whether any is unfit.
pub(super) fn report_unfit_to_lead(host: &mut Host, now: Time) -> bool {
    let watches_lanes = !host.core.map.lanes.is_empty();
    let (core, mut any) = (&mut host.core, false);
    let node = core.config.node;
    for replica in host.replicas.iter_mut().filter(|replica| replica.is_hosted()) {
        let is_lane = watches_lanes && core.map.is_multi_leader(replica.group);
        let voters = replica.raft.configuration().voters.iter().copied();
        let down = voters.filter(|&voter| is_lane && voter != node && !core.peers.is_up(voter));
        let is_slow = replica.is_catching_up()
            || core.disk_stall.is_active_or_recent(now)
            || core.memory.ram.level() == RamLevel::Full;
        let missed = &mut replica.leadership.leader_fitness.unreachable_voters;
        *missed = down.map(|voter| (voter, missed.get(&voter).copied().unwrap_or(now))).collect();
        let is_unfit = is_slow || !missed.is_empty();
        if is_unfit {
            let voter_ids: Vec<_> = missed.keys().map(|voter| voter.0.to_le_bytes()).collect();
            let unreachable = if is_slow { &[] } else { &voter_ids[..] };
            replica.send_to_voters(core, replica.group, &Message::LinkBroken { node, unreachable });
        }
        any |= is_unfit;
    }
    any
}
