//! Switches a channel to a new leader that it learned of without a redirect.
//!
//! A follower answers reads, a silent leader answers nothing, and each leader of a lane accepts everything. So the
//! channel also learns of leaders from replies, from probes (`leader_probe`), from maps (`lanes`), and in a gateway from its
//! node.
//!
//! ```text
//! named ─▶ connecting ─▶ new frames wait ─┬─ the target has answered all ──────────────────┬─▶ the successor is the target
//!                                         └─ the target is silent: its frames are in doubt ┘
//! ```
//!
//! The channel keeps its target until the new connection is ready, so a leader that this client cannot reach costs it
//! nothing. Unanswered frames are resent with the same sequence numbers, as after a lost connection.

use sunstar_base::{ConnectionId, Micros, NodeId};

use super::Channel;
use crate::core::shared::SharedState;

/// The minimum time between attempts to switch away from a responsive target.
const LEADER_SWITCH_INTERVAL: Micros = Micros::from_secs(2);

impl Channel {
    /// Prepares to switch to the `leader` that a successful reply names. Does nothing in a multi-leader group, where
    /// the reply names only the leader of the first log.
    #[inline]
    pub(super) fn on_leader_hint(&mut self, leader: NodeId, shared: &mut SharedState) {
        if self.has_lanes() {
            return;
        }
        if let Some((_, call)) = self.next_target.take_if(|it| it.0 != leader) {
            shared.release_link(call);
        }
        self.prepare_leader_switch_if_due(leader, shared);
    }

    /// Handles the local node's report of who leads the group. Returns whether the channel needs flushing.
    ///
    /// The report may be older than the last redirect, so it counts only when it changes. But if the local node is one
    /// of a group's several leaders, it is retried periodically: the other leaders would never redirect back to it.
    pub(crate) fn on_local_leader_hint(
        &mut self,
        leader: Option<NodeId>,
        is_up: impl Fn(NodeId) -> bool,
        shared: &mut SharedState,
    ) -> bool {
        let has_changed = std::mem::replace(&mut self.local_leader_hint, leader) != leader;
        let counts = self.local_node_leads_lane(shared) || has_changed && !self.has_lanes();
        let Some(leader) = leader.filter(|_| counts) else { return has_changed };
        if !has_changed {
            self.prepare_leader_switch_if_due(leader, shared);
        } else if !is_up(self.target_node) || self.in_flight_sends().next().is_none() {
            self.switch_target(leader, shared);
        } else {
            self.resume_at = shared.now;
            self.prepare_leader_switch(leader, shared);
        }
        has_changed || self.next_target.is_some()
    }

    #[inline]
    fn prepare_leader_switch_if_due(&mut self, leader: NodeId, shared: &mut SharedState) {
        let is_due = self.next_target.is_none() && shared.now >= self.next_leader_switch_at;
        if leader != self.target_node && is_due {
            self.prepare_leader_switch(leader, shared);
            if self.next_target.is_some() {
                self.next_leader_switch_at = shared.now + LEADER_SWITCH_INTERVAL;
            }
        }
    }

    /// Connects to `leader` as the next target, unless it is the current one. Cancels any pending switch.
    pub(super) fn prepare_leader_switch(&mut self, leader: NodeId, shared: &mut SharedState) {
        if let Some((_, call)) = self.next_target.take() {
            shared.release_link(call);
        }
        if leader != self.target_node {
            self.next_target = shared.acquire_link(leader, self.group).map(|call| (leader, call));
        }
    }

    /// Switches to the newly chosen leader if its connection is ready. Returns whether new frames must wait, so that
    /// they do not overtake frames that the current node has not answered.
    pub(super) fn switch_leader_if_ready(&mut self, shared: &mut SharedState) -> bool {
        let Some((leader, _)) = self.next_target.filter(|it| shared.is_link_ready(it.1)) else {
            return false;
        };
        // A slow target that still leads a lane will answer. If it has failed, the probes bring a map without it.
        let may_answer = !self.is_stalled(shared) || self.lanes.has_leader(self.target_node);
        let waits = self.link.is_some_and(|link| self.awaits_reply_on(link)) && may_answer;
        if !waits {
            self.switch_target(leader, shared);
        }
        waits
    }

    /// Switches to `leader` immediately, and resends to it the frames that the previous node has not answered.
    fn switch_target(&mut self, leader: NodeId, shared: &mut SharedState) {
        if let Some(link) = self.link.filter(|_| leader != self.target_node) {
            self.abandon_requests(link);
        }
        // An open connection to `leader` survives this call, and is reused if it goes to the group's core.
        self.release_target_links(shared);
        (self.target_node, self.resume_at, self.leader_search_started_at) =
            (leader, shared.now, None);
        self.abandon_former_leaders(shared);
    }

    /// Abandons the requests sent to nodes that are neither the channel's target nor one of the group's leaders.
    pub(super) fn abandon_former_leaders(&mut self, shared: &SharedState) {
        let leads = |node| node == self.target_node || self.lanes.has_leader(node);
        let links = self.in_flight_sends().map(|(link, _)| link);
        let stale_links: Vec<ConnectionId> =
            links.filter(|&link| !shared.remote_node(link).is_some_and(leads)).collect();
        for link in stale_links {
            self.abandon_requests(link);
        }
    }
}
