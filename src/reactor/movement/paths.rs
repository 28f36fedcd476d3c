//! The paths by which the leaders of two groups reach each other.
//!
//! One link may be down while all other nodes are connected, and neither end need know it. So an
//! unanswered message to another group's leader is sent again through other nodes:
//!
//! ```text
//!  leader of A ──────────╳──────────▶ leader of B        not answered
//!        └──▶ a member of B ──passed on──▶ ┘             asked again, by all paths
//!        ◀──────────────── the answer comes back as the question came ──┘
//! ```
//!
//! A node that gets a message for a group that it does not lead relays it to the leader that it
//! knows. That also finds a leader that the sender has not heard of yet. No message is relayed more
//! than twice, so none goes in circles, and duplicates do no harm: leaders repeat their messages
//! anyway.
//!
//! The path by which a group's leader was heard is used until it falls silent. A link that works
//! again is found by the next request that goes by all paths.

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Micros, NodeId, Time};

/// How long a path counts as working after a message from a group's leader arrived over it.
const ROUTE_TTL: Micros = Micros::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(crate) struct MessageOrigin {
    /// The group whose leader sent the message.
    pub sender_group: GroupId,
    /// The node that the message came from: the leader's own, or a relay.
    pub node: NodeId,
}

/// The path for a message to the leader of another group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// The path over which the target leader's last message arrived, or else the direct one.
    LastKnown,
    /// Send the response through the node from which the request arrived, which may be a relay.
    ViaNode(NodeId),
    /// Send both directly and through relay nodes, because an earlier attempt got no response.
    DirectAndRelayed,
}

/// How the latest messages from one group's leader arrived: directly, or relayed by another node.
#[derive(Clone, Copy, Debug, Default)]
struct RoutesFromLeader {
    /// The leader's node, and when its last direct message arrived.
    last_unrelayed_message: Option<(NodeId, Time)>,
    /// The node that last relayed a message from the leader, and when.
    last_relaying_node: Option<(NodeId, Time)>,
}

/// How this core reaches each other group's leader: directly, or through a node that relays the messages.
#[derive(Debug)]
pub(super) struct RoutesToGroupLeaders {
    /// The paths to the groups whose leaders have sent messages to this core.
    routes_by_group: VecMap<GroupId, RoutesFromLeader>,
    /// Chooses the nodes that are asked to relay a message.
    relay_rng: fastrand::Rng,
}

impl RoutesToGroupLeaders {
    pub(super) fn new(seed: u64) -> Self {
        let relay_rng = fastrand::Rng::with_seed(seed);
        Self { routes_by_group: VecMap::new(), relay_rng }
    }

    /// Remembers which node delivered a message from the leader of `origin.sender_group`. `passed`: it was a relay.
    pub(super) fn record_message_route(&mut self, now: Time, origin: MessageOrigin, passed: bool) {
        let path = self.routes_by_group.entry(origin.sender_group).or_default();
        if !passed {
            path.last_unrelayed_message = Some((origin.node, now));
            path.last_relaying_node = None;
        } else if path.last_unrelayed_message.is_none_or(|(_, at)| now >= at + ROUTE_TTL) {
            path.last_relaying_node = Some((origin.node, now));
        }
    }

    /// Returns the node that recently delivered a message from `group`'s leader: the leader itself, or a relay.
    pub(super) fn last_hop(&self, now: Time, group: GroupId) -> Option<NodeId> {
        let path = self.routes_by_group.get(&group)?;
        let (node, at) = path.last_relaying_node.or(path.last_unrelayed_message)?;
        (now < at + ROUTE_TTL).then_some(node)
    }

    pub(super) fn choose_relays(&mut self, mut nodes: Vec<NodeId>, count: usize) -> Vec<NodeId> {
        self.relay_rng.shuffle(&mut nodes);
        nodes.truncate(count);
        nodes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_expire_and_the_direct_one_is_preferred() {
        let (group, second) = (GroupId(3), Micros::from_secs(1));
        let via = |node| MessageOrigin { sender_group: group, node: NodeId(node) };
        let mut paths = RoutesToGroupLeaders::new(1);
        let begin = Time(5_000_000);
        assert_eq!(paths.last_hop(begin, group), None);
        paths.record_message_route(begin, via(2), true);
        assert_eq!(paths.last_hop(begin, group), Some(NodeId(2)));
        assert_eq!(paths.last_hop(begin + second, group), None, "silent since");
        paths.record_message_route(begin + second, via(1), false);
        paths.record_message_route(begin + second, via(2), true);
        assert_eq!(paths.last_hop(begin + second, group), Some(NodeId(1)), "a fresh direct path");
        paths.record_message_route(begin + second + second, via(4), true);
        assert_eq!(paths.last_hop(begin + second + second, group), Some(NodeId(4)));
    }
}
