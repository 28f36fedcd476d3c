//! Turns a channel to a leader that no refusal has named.
//!
//! A follower answers reads, a silent leader answers nothing, and each leader of a lane accepts everything. So the channel
//! also learns of leaders from replies, from an inquiry (`inquiry`), from maps (`lanes`), and in a gateway from its node.
//!
//! ```text
//! named ─▶ connecting ─▶ new frames wait ─┬─ the target has answered all ──────────────────┬─▶ the successor is the target
//!                                         └─ the target is silent: its frames are in doubt ┘
//! ```
//!
//! The channel goes on with its target until the new connection stands, so a leader that this client cannot reach costs it
//! nothing. Frames in doubt are sent again under their sequences, as after a lost connection.

use sunstar_base::{ConnectionId, Micros, NodeId};

use super::Channel;
use crate::core::shared::Shared;

/// The time between two attempts to leave a target that answers.
const CALL_EVERY: Micros = Micros::from_secs(2);

impl Channel {
    /// The target has answered a frame, and says that `leader` leads the first lane.
    #[inline]
    pub(super) fn note_leader(&mut self, leader: NodeId, shared: &mut Shared) {
        if self.has_lanes() {
            return;
        }
        if let Some((_, call)) = self.successor.take_if(|it| it.0 != leader) {
            shared.leave(call);
        }
        self.call_when_due(leader, shared);
    }

    /// Takes the leader that a gateway's node knows. Returns whether the channel is to be pumped.
    ///
    /// The node's knowledge may be older than the last redirection, so only a change counts. The node's own lane is tried
    /// again and again, because no other leader would send the gateway back.
    pub(crate) fn see_leader(
        &mut self,
        leader: Option<NodeId>,
        is_up: impl Fn(NodeId) -> bool,
        shared: &mut Shared,
    ) -> bool {
        let is_news = std::mem::replace(&mut self.named, leader) != leader;
        let counts = self.has_own_lane(shared) || is_news && !self.has_lanes();
        let Some(leader) = leader.filter(|_| counts) else { return is_news };
        if !is_news {
            self.call_when_due(leader, shared);
        } else if !is_up(self.target) || self.attempts().next().is_none() {
            self.turn_to(leader, shared);
        } else {
            self.resume_at = shared.now;
            self.call_successor(leader, shared);
        }
        is_news || self.successor.is_some()
    }

    #[inline]
    fn call_when_due(&mut self, leader: NodeId, shared: &mut Shared) {
        if leader != self.target && self.successor.is_none() && shared.now >= self.successor_at {
            self.call_successor(leader, shared);
            if self.successor.is_some() {
                self.successor_at = shared.now + CALL_EVERY;
            }
        }
    }

    /// Connects to `leader`, in place of any earlier successor. If it is the target, the channel stays.
    pub(super) fn call_successor(&mut self, leader: NodeId, shared: &mut Shared) {
        if let Some((_, call)) = self.successor.take() {
            shared.leave(call);
        }
        if leader != self.target {
            self.successor = shared.join(leader, self.group).map(|call| (leader, call));
        }
    }

    /// Turns to the successor, if its connection stands. Returns whether new frames must wait for that: they are not to
    /// overtake those that the target has yet to answer.
    pub(super) fn turn_to_successor(&mut self, shared: &mut Shared) -> bool {
        let Some((leader, _)) = self.successor.filter(|it| shared.is_ready(it.1)) else {
            return false;
        };
        let waits = self.link.is_some_and(|link| self.awaits(link)) && !self.is_stalled(shared);
        if !waits {
            self.turn_to(leader, shared);
        }
        waits
    }

    /// Makes `leader` the target at once. It gets the frames that the last target has not answered.
    fn turn_to(&mut self, leader: NodeId, shared: &mut Shared) {
        if let Some(link) = self.link.filter(|_| leader != self.target) {
            self.abandon(link);
        }
        // The successor's connection lingers, and is joined again if it leads to the group's core.
        self.leave(shared);
        (self.target, self.resume_at, self.seeks_since) = (leader, shared.now, None);
        self.abandon_former_leaders(shared);
    }

    /// Stops waiting for the nodes that are neither the target nor the leader of a lane.
    pub(super) fn abandon_former_leaders(&mut self, shared: &Shared) {
        let leads = |node| node == self.target || self.lanes.has_leader(node);
        let links = self.attempts().map(|(link, _)| link);
        let former: Vec<ConnectionId> =
            links.filter(|&link| !shared.node_at(link).is_some_and(leads)).collect();
        for link in former {
            self.abandon(link);
        }
    }
}
