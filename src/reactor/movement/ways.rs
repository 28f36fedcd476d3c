//! By which way the leaders of two groups reach each other.
//!
//! One link may be down while everybody else is connected, and neither end need know it. So what is said to
//! another group's leader and goes unanswered is said again by way of other nodes:
//!
//! ```text
//!  leader of A ──────────╳──────────▶ leader of B        not answered
//!        └──▶ a member of B ──passed on──▶ ┘             asked again, by all ways
//!        ◀──────────────── the answer comes back as the question came ──┘
//! ```
//!
//! Any node passes on what it is told for a group that it does not lead, to who does as far as it knows; that
//! also finds a leader that the sender has not heard of yet. Nothing is passed on more than twice, so nothing
//! goes in circles, and what comes twice does no harm: leaders say things again anyway.
//!
//! The way by which a group's leader was heard is used until that one is silent. A link that works again is found by the
//! next question that is asked by all ways.

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Micros, NodeId, Time};

/// For so long after a group's leader was heard its way is believed to be open.
const OPEN_FOR: Micros = Micros::from_secs(1);

/// Where a message came from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    /// Whose leader says it.
    pub sender: GroupId,
    /// The node that it came from: the leader's, or one that passed it on.
    pub node: NodeId,
}

/// How something is to be said to the leader of another group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum By {
    /// As far as is known by which way it is reached.
    Usual,
    /// As the question came.
    Node(NodeId),
    /// By all ways: it was said before, and not answered.
    Any,
}

/// How a group's leader was heard.
#[derive(Clone, Copy, Debug, Default)]
struct Way {
    /// From its own node, last.
    directly: Option<(NodeId, Time)>,
    /// Through which node last, and when.
    through: Option<(NodeId, Time)>,
}

/// What a core knows of ways to the leaders of other groups.
#[derive(Debug)]
pub(super) struct Ways {
    /// Of the groups whose leaders spoke to one here.
    heard: VecMap<GroupId, Way>,
    /// Chooses who is asked to pass something on.
    random: fastrand::Rng,
}

impl Ways {
    pub(super) fn new(seed: u64) -> Self {
        Self { heard: VecMap::new(), random: fastrand::Rng::with_seed(seed) }
    }

    /// The leader of `origin.sender` was heard; `passed`: its words were passed on.
    pub(super) fn heard(&mut self, now: Time, origin: Origin, passed: bool) {
        let way = self.heard.entry(origin.sender).or_default();
        if !passed {
            *way = Way { directly: Some((origin.node, now)), through: None };
        } else if way.directly.is_none_or(|(_, at)| now >= at + OPEN_FOR) {
            way.through = Some((origin.node, now));
        }
    }

    /// The node by which the group's leader was heard of late: its own, or one that passes on.
    pub(super) fn to(&self, now: Time, group: GroupId) -> Option<NodeId> {
        let way = self.heard.get(&group)?;
        let (node, at) = way.through.or(way.directly)?;
        (now < at + OPEN_FOR).then_some(node)
    }

    /// Some of these, in any order.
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
        let mut ways = Ways::new(1);
        let begin = Time(5_000_000);
        assert_eq!(ways.to(begin, group), None);
        ways.heard(begin, by(2), true);
        assert_eq!(ways.to(begin, group), Some(NodeId(2)));
        assert_eq!(ways.to(begin + second, group), None, "silent since");
        ways.heard(begin + second, by(1), false);
        ways.heard(begin + second, by(2), true);
        assert_eq!(ways.to(begin + second, group), Some(NodeId(1)), "heard by itself just now");
        ways.heard(begin + second + second, by(4), true);
        assert_eq!(ways.to(begin + second + second, group), Some(NodeId(4)));
    }
}
