//! Groups with several leaders while two of their members do not reach each other.
//!
//! A node merges only what it receives from every lane. If two leaders lose the link between them, each lane still commits
//! through the third member, so Raft sees nothing wrong, but neither leader can answer a client. So a member that misses
//! another says so to the rest, and hands its lanes to one that misses nobody. When a node is really down all the others
//! miss it, and leaders stay where they are.
//!
//! A replica of any group also reports itself unfit to lead while it applies its log after a start.
//! Its leader sees only that its log is complete, and would hand over to one that cannot answer for
//! a long time.

use sunstar_base::{NodeId, Time};
use sunstar_placement::META;
use sunstar_wire::movement::Message;

use crate::core::Core;
use crate::host::Host;
use crate::planted::{PlantedBug, is_planted};
use crate::replica::Replica;

impl Replica {
    /// Whether the replica follows, and has yet to apply what was committed before its start. Group
    /// 0 is exempt, because its log is short.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.catching_up.behind(&self.raft) > 0 && !self.is_leader() && self.group != META
    }

    /// A voter that reaches all others, once this replica has missed one for an election timeout.
    /// By then the others would have reported it too, if that voter were down.
    pub(super) fn better_connected(&self, core: &Core, now: Time) -> Option<NodeId> {
        self.leadership
            .broken_links
            .since
            .filter(|&since| since + core.config.election_timeout <= now)?;
        self.raft.successor(|node| {
            core.peers.is_up(node)
                && !self.leadership.broken_links.concern(node, core.config.election_timeout, now)
                && !self.agreement.distrusts(node)
        })
    }
}

/// Has each replica that is unfit to lead tell its group's other voters so. Returns whether there
/// is such a replica.
pub(super) fn tell_broken_links(host: &mut Host, now: Time) -> bool {
    // Programs that know only the first version say nothing, and would pass for well connected.
    let all_tell = host.core.cluster_version().rules().reports_broken_links();
    let watches_lanes =
        !host.core.map.lanes.is_empty() && all_tell && !is_planted(PlantedBug::LanesStayApart);
    let (core, mut any) = (&mut host.core, false);
    let node = core.config.node;
    for replica in host.replicas.iter_mut().filter(|replica| replica.is_here()) {
        let mut voters = replica.raft.configuration().voters.iter();
        let misses = watches_lanes
            && core.map.has_lanes(replica.group)
            && voters.any(|&voter| voter != node && !core.peers.is_up(voter));
        let since = &mut replica.leadership.broken_links.since;
        *since = misses.then(|| since.unwrap_or(now));
        let is_unfit = misses || replica.is_catching_up();
        if is_unfit && all_tell {
            replica.tell_voters(core, replica.group, &Message::LinkBroken { node });
        }
        any |= is_unfit;
    }
    any
}
