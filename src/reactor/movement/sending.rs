//! Sends a message to the leader of another group by the known `paths`, and relays other nodes'
//! messages.

use sunstar_base::{AlignedBuf, GroupId, NodeId, Term, Time};
use sunstar_placement::ShardMap;
use sunstar_wire::movement::Message;
use sunstar_wire::peer::PeerBody;

use super::SlotMover;
use super::paths::{MessageOrigin, Route};
use crate::core::CoreState;
use crate::effects::CoreMessage;
use crate::host::Host;
use crate::peers::Peers;

/// The maximum number of hops of a message: one from its sender, and two from relays.
const HOPS_MAX: u8 = 3;

/// How many nodes outside the target group are asked to relay a message.
const NON_MEMBER_RELAYS_MAX: usize = 2;

/// How many members of the target group are asked to relay a message.
const MEMBER_RELAYS_MAX: usize = 4;

/// A message up to this size may be sent through several relay nodes at once. Larger ones are always responses, and
/// return the way that their request came.
const MULTIPATH_MESSAGE_BYTES_MAX: usize = 4 << 10;

impl SlotMover {
    /// Takes another node's message for the leader of `group`: queues it if the group is led here,
    /// and relays it otherwise.
    pub(crate) fn queue_or_relay_to_leader(
        &mut self,
        host: &mut Host,
        now: Time,
        group: GroupId,
        origin: MessageOrigin,
        sent: u8,
        frame: &[u8],
    ) {
        if sent == 0 {
            return self.queue_message(&mut host.core, group, None, frame);
        }
        self.routes_to_group_leaders.record_message_route(now, origin, sent > 1);
        if host.index_of(group).is_some_and(|i| host.replicas[i].is_leader()) {
            return self.queue_message(&mut host.core, group, Some(origin), frame);
        }
        let node = host.core.config.node;
        let leader =
            known_leader(host, group).filter(|leader| ![node, origin.node].contains(leader));
        let Some(leader) = leader.filter(|_| sent < HOPS_MAX) else { return };
        let to = if host.core.peers.is_up(leader) {
            vec![leader]
        } else if sent + 1 < HOPS_MAX {
            self.choose_relays(&host.core, group, &[leader, origin.node], frame.len())
        } else {
            Vec::new()
        };
        send(&mut host.core.peers, &to, group, origin.sender_group, sent + 1, frame);
    }

    /// Sends a message from the leader of `sender` to the leader of `group`. Drops it if that leader is unknown.
    pub(crate) fn send_to_leader(
        &mut self,
        host: &mut Host,
        now: Time,
        sender: GroupId,
        group: GroupId,
        route: Route,
        frame: AlignedBuf,
    ) {
        let Some(leader) = known_leader(host, group) else { return };
        let config = &host.core.config;
        let home_core = ShardMap::core_of_group(group, config.core_count);
        if leader == config.node {
            if home_core == config.core {
                return self.queue_message(&mut host.core, group, None, &frame);
            }
            let message = CoreMessage::SlotMigration { group, bytes: frame };
            return host.core.send_to_core(home_core, message);
        }
        let is_up = |node| host.core.peers.is_up(node);
        let to = match (route, self.routes_to_group_leaders.last_hop(now, group)) {
            (Route::ViaNode(node), _) | (Route::LastKnown, Some(node)) if is_up(node) => vec![node],
            (Route::LastKnown, _) if is_up(leader) => vec![leader],
            _ => {
                let mut all = self.choose_relays(&host.core, group, &[leader], frame.len());
                all.extend(is_up(leader).then_some(leader));
                all
            }
        };
        send(&mut host.core.peers, &to, group, sender, 1, &frame);
    }

    /// Encodes `message`, and sends it as `send_to_leader` does.
    pub(crate) fn send_message(
        &mut self,
        host: &mut Host,
        now: Time,
        sender: GroupId,
        group: GroupId,
        route: Route,
        message: &Message<'_>,
    ) {
        let mut frame = Vec::new();
        message.encode(&mut frame);
        self.send_to_leader(host, now, sender, group, route, AlignedBuf::copy_of(&frame));
    }

    /// Picks nodes to relay a message to `group`'s leader: members, which can usually reach it, and a few non-members.
    fn choose_relays(
        &mut self,
        core: &CoreState,
        group: GroupId,
        excluded: &[NodeId],
        length: usize,
    ) -> Vec<NodeId> {
        let up = core.peers.up_nodes().into_iter().filter(|node| !excluded.contains(node));
        let known = core.group_directory.find(group).map(|known| &known.configuration);
        let is_member = |node: &NodeId| known.is_some_and(|known| known.is_member(*node));
        let (members, others): (Vec<_>, Vec<_>) = up.partition(is_member);
        let paths = &mut self.routes_to_group_leaders;
        let mut chosen = paths.choose_relays(members, MEMBER_RELAYS_MAX);
        chosen.extend(paths.choose_relays(others, NON_MEMBER_RELAYS_MAX));
        if length > MULTIPATH_MESSAGE_BYTES_MAX {
            chosen.truncate(1);
        }
        chosen
    }
}

fn known_leader(host: &Host, group: GroupId) -> Option<NodeId> {
    let here = host.index_of(group).and_then(|i| host.replicas[i].raft.leader());
    here.or_else(|| host.core.known_leader(group))
}

fn send(peers: &mut Peers, to: &[NodeId], group: GroupId, sender: GroupId, sent: u8, body: &[u8]) {
    for &node in to {
        peers.send_body(node, group, Term(0), &PeerBody::Movement { body, sender, sent });
        // Pieces in one frame would arrive together, which their window would take for a queue.
        if body.len() > MULTIPATH_MESSAGE_BYTES_MAX {
            peers.close_outgoing_frame(node, group);
        }
    }
}
