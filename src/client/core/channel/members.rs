//! What a channel knows of its group's members beside its target.

use sunstar_base::{ConnectionId, NodeId, Time};

use crate::core::shared::Shared;

/// A stalled channel's question to one member.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) node: NodeId,
    pub(super) link: Option<ConnectionId>,
    /// The number of the frame whose answer is awaited.
    pub(super) request: Option<u64>,
    /// The member is not asked before this.
    pub(super) due: Time,
}

/// What a channel knows of its group's lanes.
#[derive(Debug, Default)]
pub(super) struct Lanes {
    /// The lanes' leaders, in the order of their IDs. Empty if the group has one lane.
    pub(super) leaders: Vec<Leader>,
    /// Where in `leaders` the search for the next frame's leader begins, so that idle leaders take turns.
    pub(super) next_written: usize,
    /// How many maps this channel has asked for.
    pub(super) maps_asked: usize,
    /// The bytes at which a frame of writes is full, while writes are divided among several leaders.
    pub(super) share_bytes: Option<usize>,
}

#[derive(Debug)]
pub(super) struct Leader {
    pub(super) node: NodeId,
    pub(super) link: Option<ConnectionId>,
    /// Whether the node has refused to lead or was lost, since the last map named it.
    pub(super) has_failed: bool,
}

impl Lanes {
    /// Whether the group has several lanes.
    pub(super) const fn are_several(&self) -> bool {
        !self.leaders.is_empty()
    }

    /// Whether `node` leads one of several lanes, as far as is known.
    pub(super) fn has_leader(&self, node: NodeId) -> bool {
        self.leaders.iter().any(|it| it.node == node && !it.has_failed)
    }

    /// Whether `link` is the connection to one of the leaders.
    pub(super) fn uses(&self, link: ConnectionId) -> bool {
        self.leaders.iter().any(|it| it.link == Some(link))
    }

    /// Takes the leaders from a map. Those that stay keep their connections.
    pub(super) fn update(&mut self, (first, others): (NodeId, &[NodeId]), shared: &mut Shared) {
        let mut before = std::mem::take(&mut self.leaders);
        for node in others.iter().copied().chain((!others.is_empty()).then_some(first)) {
            if let Err(at) = self.leaders.binary_search_by_key(&node, |it| it.node) {
                let kept = before.iter_mut().find(|it| it.node == node);
                let link = kept.and_then(|it| it.link.take());
                self.leaders.insert(at, Leader { node, link, has_failed: false });
            }
        }
        for link in before.into_iter().filter_map(|it| it.link) {
            shared.leave(link);
        }
    }

    /// Avoids the leader at the end of `link` until a map names it again.
    pub(super) fn fail(&mut self, link: ConnectionId, shared: &mut Shared) {
        if let Some(leader) = self.leaders.iter_mut().find(|it| it.link == Some(link)) {
            (leader.link, leader.has_failed) = (None, true);
            shared.leave(link);
        }
    }

    /// Leaves the connections to all leaders.
    pub(super) fn leave(&mut self, shared: &mut Shared) {
        for link in self.leaders.iter_mut().filter_map(|it| it.link.take()) {
            shared.leave(link);
        }
    }
}
