//! A channel's per-member state: leader probes, requests for vouchers, and lane leaders.

use sunstar_base::{ConnectionId, NodeId, Time};

use crate::core::shared::SharedState;

/// An empty read that a stalled channel sends to one member to discover the leader.
#[derive(Debug)]
pub(super) struct LeaderProbe {
    pub(super) node: NodeId,
    pub(super) link: Option<ConnectionId>,
    /// The request ID of the probe in flight, if any.
    pub(super) request_id: Option<u64>,
    pub(super) due_at: Time,
}

/// A gateway's unanswered request for a voucher from its own node.
#[derive(Clone, Copy, Debug)]
pub(super) struct VoucherRequest {
    pub(super) id: u64,
    /// When the reads stop waiting for the voucher.
    pub(super) deadline: Time,
}

/// A channel's view of the leaders of its group's parallel Raft logs (lanes).
#[derive(Debug, Default)]
pub(super) struct Lanes {
    /// The leaders of the group's parallel Raft logs (lanes), sorted by ID. Empty if the group has only one log.
    pub(super) leaders: Vec<LaneLeader>,
    /// Where in `leaders` the search for the next frame's leader begins, so that idle leaders take turns.
    pub(super) next_leader_index: usize,
    pub(super) map_request_count: usize,
    /// The frame size limit, in bytes, that applies while writes are split among several leaders.
    pub(super) split_frame_bytes: Option<usize>,
}

#[derive(Debug)]
pub(super) struct LaneLeader {
    pub(super) node: NodeId,
    pub(super) link: Option<ConnectionId>,
    /// Whether the node has denied being a leader, or disconnected, since the last map listed it.
    pub(super) has_failed: bool,
}

impl Lanes {
    pub(super) const fn has_lanes(&self) -> bool {
        !self.leaders.is_empty()
    }

    /// Returns whether `node` is known to be one of the leaders of a multi-leader group.
    pub(super) fn has_leader(&self, node: NodeId) -> bool {
        self.leaders.iter().any(|it| it.node == node && !it.has_failed)
    }

    pub(super) fn uses_link(&self, link: ConnectionId) -> bool {
        self.leaders.iter().any(|it| it.link == Some(link))
    }

    /// Sets a multi-leader group's leaders from a shard map. Nodes that still lead keep their connections.
    pub(super) fn update(&mut self, first: NodeId, others: &[NodeId], shared: &mut SharedState) {
        let mut before = std::mem::take(&mut self.leaders);
        for node in others.iter().copied().chain((!others.is_empty()).then_some(first)) {
            if let Err(at) = self.leaders.binary_search_by_key(&node, |it| it.node) {
                let existing = before.iter_mut().find(|it| it.node == node);
                let link = existing.and_then(|it| it.link.take());
                self.leaders.insert(at, LaneLeader { node, link, has_failed: false });
            }
        }
        for link in before.into_iter().filter_map(|it| it.link) {
            shared.release_link(link);
        }
    }

    /// Marks the leader on connection `link` as failed, so that it is skipped until a shard map lists it again.
    pub(super) fn mark_failed(&mut self, link: ConnectionId, shared: &mut SharedState) {
        if let Some(leader) = self.leaders.iter_mut().find(|it| it.link == Some(link)) {
            (leader.link, leader.has_failed) = (None, true);
            shared.release_link(link);
        }
    }

    pub(super) fn release_links(&mut self, shared: &mut SharedState) {
        for link in self.leaders.iter_mut().filter_map(|it| it.link.take()) {
            shared.release_link(link);
        }
    }
}
