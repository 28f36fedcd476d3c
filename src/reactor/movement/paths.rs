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

/// How long a path is believed to work after a group's leader was heard by it.
const OPEN_FOR: Micros = Micros::from_secs(1);

/// Where a message came from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    /// The group whose leader sent the message.
    pub sender: GroupId,
    /// The node that the message came from: the leader's own, or a relay.
    pub node: NodeId,
}

/// The path for a message to the leader of another group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum By {
    /// The path by which that leader was last heard, or else the direct one.
    Usual,
    /// Through the node that the request came from.
    Node(NodeId),
    /// All paths at once, because the message was sent before and not answered.
    Any,
}

/// The paths by which one group's leader was last heard.
#[derive(Clone, Copy, Debug, Default)]
struct Path {
    /// The leader's own node, and when it was last heard directly.
    directly: Option<(NodeId, Time)>,
    /// The last relay through which the leader was heard, and when.
    through: Option<(NodeId, Time)>,
}

/// What a core knows of paths to the leaders of other groups.
#[derive(Debug)]
pub(super) struct Paths {
    /// The paths to the groups whose leaders have sent messages to this core.
    heard: VecMap<GroupId, Path>,
    /// Chooses the nodes that are asked to relay a message.
    random: fastrand::Rng,
}

impl Paths {
    pub(super) fn new(seed: u64) -> Self {
        Self { heard: VecMap::new(), random: fastrand::Rng::with_seed(seed) }
    }

    /// Records that the leader of `origin.sender` was heard. `passed`: its message was relayed.
    pub(super) fn heard(&mut self, now: Time, origin: Origin, passed: bool) {
        let path = self.heard.entry(origin.sender).or_default();
        if !passed {
            *path = Path { directly: Some((origin.node, now)), through: None };
        } else if path.directly.is_none_or(|(_, at)| now >= at + OPEN_FOR) {
            path.through = Some((origin.node, now));
        }
    }

    /// The node through which the leader of `group` was lately heard: its own, or a relay.
    pub(super) fn to(&self, now: Time, group: GroupId) -> Option<NodeId> {
        let path = self.heard.get(&group)?;
        let (node, at) = path.through.or(path.directly)?;
        (now < at + OPEN_FOR).then_some(node)
    }

    /// Up to `count` of `nodes`, chosen at random.
    pub(super) fn some_of(&mut self, mut nodes: Vec<NodeId>, count: usize) -> Vec<NodeId> {
        self.random.shuffle(&mut nodes);
        nodes.truncate(count);
        nodes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_way_is_open_for_a_while_and_the_direct_one_is_preferred() {
        let (group, second) = (GroupId(3), Micros::from_secs(1));
        let by = |node| Origin { sender: group, node: NodeId(node) };
        let mut paths = Paths::new(1);
        let begin = Time(5_000_000);
        assert_eq!(paths.to(begin, group), None);
        paths.heard(begin, by(2), true);
        assert_eq!(paths.to(begin, group), Some(NodeId(2)));
        assert_eq!(paths.to(begin + second, group), None, "silent since");
        paths.heard(begin + second, by(1), false);
        paths.heard(begin + second, by(2), true);
        assert_eq!(paths.to(begin + second, group), Some(NodeId(1)), "heard by itself just now");
        paths.heard(begin + second + second, by(4), true);
        assert_eq!(paths.to(begin + second + second, group), Some(NodeId(4)));
    }
}
