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

use std::collections::BTreeMap;

use sunstar_base::{AlignedBuf, GroupId, Micros, Mistake, NodeId, Term, Time, makes};
use sunstar_placement::ShardMap;
use sunstar_wire::peer::PeerBody;

use super::Movement;
use crate::core::Core;
use crate::effects::{CoreMessage, CoreSend};
use crate::host::Host;
use crate::peers::Peers;

/// So often a message is sent: by who says it, and by two who pass it on.
const SENT_MAX: u8 = 3;

/// So many nodes are asked to pass one message on, beside the members of the group that it is for.
const OTHERS_MAX: usize = 2;

/// Members of the group that are asked to.
const MEMBERS_MAX: usize = 4;

/// What is longer is passed on by one node: it answers a question, which came by a way that works.
const SHORT: usize = 4 << 10;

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
    heard: BTreeMap<GroupId, Way>,
    /// Chooses who is asked to pass something on.
    random: fastrand::Rng,
}

impl Ways {
    pub(super) fn new(seed: u64) -> Self {
        Self { heard: BTreeMap::new(), random: fastrand::Rng::with_seed(seed) }
    }

    /// The leader of `origin.sender` was heard; `passed`: its words were passed on.
    fn heard(&mut self, now: Time, origin: Origin, passed: bool) {
        let way = self.heard.entry(origin.sender).or_default();
        if !passed {
            *way = Way { directly: Some((origin.node, now)), through: None };
        } else if way.directly.is_none_or(|(_, at)| now >= at + OPEN_FOR) {
            way.through = Some((origin.node, now));
        }
    }

    /// The node by which the group's leader was heard of late: its own, or one that passes on.
    fn to(&self, now: Time, group: GroupId) -> Option<NodeId> {
        let way = self.heard.get(&group)?;
        let (node, at) = way.through.or(way.directly)?;
        (now < at + OPEN_FOR).then_some(node)
    }

    /// Some of these, in any order.
    fn some_of(&mut self, mut nodes: Vec<NodeId>, count: usize) -> Vec<NodeId> {
        self.random.shuffle(&mut nodes);
        nodes.truncate(count);
        nodes
    }
}

impl Movement {
    /// Another node says something for the leader of `group`: if it leads here it is told, else who does is.
    pub(crate) fn came(
        &mut self,
        host: &mut Host,
        now: Time,
        group: GroupId,
        (origin, sent): (Origin, u8),
        frame: &[u8],
    ) {
        if sent == 0 {
            return self.told(&mut host.core, group, None, frame);
        }
        self.ways.heard(now, origin, sent > 1);
        if host.position(group).is_some_and(|i| host.replicas[i].is_leader()) {
            return self.told(&mut host.core, group, Some(origin), frame);
        }
        let node = host.core.config.node;
        let leader =
            leader_known(host, group).filter(|leader| ![node, origin.node].contains(leader));
        let Some(leader) = leader.filter(|_| sent < SENT_MAX && !makes(Mistake::NothingPassedOn))
        else {
            return;
        };
        let to = if host.core.peers.is_up(leader) {
            vec![leader]
        } else if sent + 1 < SENT_MAX {
            self.go_betweens(&host.core, group, &[leader, origin.node], frame.len())
        } else {
            Vec::new()
        };
        send(&mut host.core.peers, &to, group, (origin.sender, sent + 1), frame);
    }

    /// Says something to whoever leads `group`, as far as that is known here, for the leader of `sender`.
    pub(crate) fn send_to_leader(
        &mut self,
        host: &mut Host,
        now: Time,
        (sender, group): (GroupId, GroupId),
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
        let to = match (by, self.ways.to(now, group)) {
            (By::Node(node), _) => vec![node],
            (By::Usual, Some(node)) if host.core.peers.is_up(node) => vec![node],
            (By::Usual, _) if is_up => vec![leader],
            _ => {
                let mut all = self.go_betweens(&host.core, group, &[leader], frame.len());
                all.extend(is_up.then_some(leader));
                all
            }
        };
        send(&mut host.core.peers, &to, group, (sender, 1), &frame);
    }

    /// Who may reach the leader of a group: its members do, or most of them, and others may.
    fn go_betweens(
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
        let ways = &mut self.ways;
        let mut chosen = ways.some_of(members, MEMBERS_MAX);
        chosen.extend(ways.some_of(others, OTHERS_MAX));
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

fn send(
    peers: &mut Peers,
    to: &[NodeId],
    group: GroupId,
    (sender, sent): (GroupId, u8),
    body: &[u8],
) {
    for &node in to {
        peers.send_body(node, group, Term(0), &PeerBody::Movement { body, sender, sent });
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
