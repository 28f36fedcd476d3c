//! Sends a message to the leader of another group by the known `paths`, and relays other nodes'
//! messages.

use sunstar_base::{AlignedBuf, GroupId, NodeId, Term, Time};
use sunstar_placement::ShardMap;
use sunstar_wire::peer::PeerBody;

use super::Movement;
use super::paths::{By, Origin};
use crate::core::Core;
use crate::effects::{CoreMessage, CoreSend};
use crate::host::Host;
use crate::peers::Peers;
use crate::planted::{PlantedBug, is_planted};

/// The most hops of a message: from its sender, and from two relays.
const SENT_MAX: u8 = 3;

/// How many nodes outside the target group are asked to relay a message.
const OTHERS_MAX: usize = 2;

/// How many members of the target group are asked to relay a message.
const MEMBERS_MAX: usize = 4;

/// The longest message that goes to several relays. A longer one answers a request, which came by a
/// path that works.
const SHORT: usize = 4 << 10;

impl Movement {
    /// Takes another node's message for the leader of `group`: queues it if the group is led here,
    /// and relays it otherwise.
    pub(crate) fn came(
        &mut self,
        host: &mut Host,
        now: Time,
        group: GroupId,
        origin: Origin,
        sent: u8,
        frame: &[u8],
    ) {
        if sent == 0 {
            return self.told(&mut host.core, group, None, frame);
        }
        self.paths.heard(now, origin, sent > 1);
        if host.position(group).is_some_and(|i| host.replicas[i].is_leader()) {
            return self.told(&mut host.core, group, Some(origin), frame);
        }
        let node = host.core.config.node;
        let leader =
            leader_known(host, group).filter(|leader| ![node, origin.node].contains(leader));
        let Some(leader) =
            leader.filter(|_| sent < SENT_MAX && !is_planted(PlantedBug::NothingPassedOn))
        else {
            return;
        };
        let to = if host.core.peers.is_up(leader) {
            vec![leader]
        } else if sent + 1 < SENT_MAX {
            self.relays(&host.core, group, &[leader, origin.node], frame.len())
        } else {
            Vec::new()
        };
        send(&mut host.core.peers, &to, group, origin.sender, sent + 1, frame);
    }

    /// Sends a message from the leader of `sender` to the leader of `group`, as far as that is
    /// known here.
    pub(crate) fn send_to_leader(
        &mut self,
        host: &mut Host,
        now: Time,
        sender: GroupId,
        group: GroupId,
        by: By,
        frame: AlignedBuf,
    ) {
        let Some(leader) = leader_known(host, group) else { return };
        let config = &host.core.config;
        let home = ShardMap::home_core(group, config.smp);
        if leader == config.node {
            if home == config.core {
                return self.told(&mut host.core, group, None, &frame);
            }
            let message = CoreMessage::Movement { group, bytes: frame };
            return host.core.forwards.push(CoreSend { to: home, message });
        }
        let is_up = host.core.peers.is_up(leader);
        let to = match (by, self.paths.to(now, group)) {
            (By::Node(node), _) | (By::Usual, Some(node)) if host.core.peers.is_up(node) => {
                vec![node]
            }
            (By::Usual, _) if is_up => vec![leader],
            _ => {
                let mut all = self.relays(&host.core, group, &[leader], frame.len());
                all.extend(is_up.then_some(leader));
                all
            }
        };
        send(&mut host.core.peers, &to, group, sender, 1, &frame);
    }

    /// The nodes that are asked to relay a message to a group's leader: its members, most of which
    /// reach it, and a few others.
    fn relays(
        &mut self,
        core: &Core,
        group: GroupId,
        but: &[NodeId],
        length: usize,
    ) -> Vec<NodeId> {
        let up = core.peers.nodes().into_iter().filter(|node| !but.contains(node));
        let known = core.directory.find(group).map(|known| &known.configuration);
        let is_member = |node: &NodeId| known.is_some_and(|known| known.is_member(*node));
        let (members, others): (Vec<_>, Vec<_>) = up.partition(is_member);
        let paths = &mut self.paths;
        let mut chosen = paths.some_of(members, MEMBERS_MAX);
        chosen.extend(paths.some_of(others, OTHERS_MAX));
        if length > SHORT {
            chosen.truncate(1);
        }
        chosen
    }
}

fn leader_known(host: &Host, group: GroupId) -> Option<NodeId> {
    let here = host.position(group).and_then(|i| host.replicas[i].raft.leader());
    here.or_else(|| host.core.known_leader(group))
}

fn send(peers: &mut Peers, to: &[NodeId], group: GroupId, sender: GroupId, sent: u8, body: &[u8]) {
    for &node in to {
        peers.send_body(node, group, Term(0), &PeerBody::Movement { body, sender, sent });
    }
}
