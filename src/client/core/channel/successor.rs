//! A follower answers reads, so no refusal tells a client that only reads of a new leader. Its reads would take one more
//! round trip for ever, and the load would stay on a node whose leadership was moved to relieve it.
//!
//! So the channel calls the leader that a reply names, and goes on with the follower until that connection stands. A leader
//! that this client cannot reach costs it nothing.

use sunstar_base::{Micros, NodeId};

use super::Channel;
use crate::core::shared::Shared;

/// Between two calls of a leader while a follower answers.
const CALL_EVERY: Micros = Micros::from_secs(2);

impl Channel {
    /// The target has answered a frame, and says that `leader` leads.
    #[inline]
    pub(super) fn note_leader(&mut self, leader: NodeId, shared: &mut Shared) {
        if let Some((_, call)) = self.successor.take_if(|it| it.0 != leader) {
            shared.leave(call);
        }
        if leader != self.target {
            self.call_successor(leader, shared);
        }
    }

    fn call_successor(&mut self, leader: NodeId, shared: &mut Shared) {
        // Of several leaders the nearest is asked.
        if self.successor.is_some() || !self.leaders.is_empty() || shared.now < self.successor_at {
            return;
        }
        let addresses = shared.routing.as_ref().map(|routing| &routing.addresses);
        if let Some(address) = addresses.and_then(|all| all.get(&leader)).cloned() {
            self.successor = Some((leader, shared.join(leader, self.group, address)));
            self.successor_at = shared.now + CALL_EVERY;
        }
    }

    /// Turns to the leader that was called, if its connection stands. Returns whether new reads must wait for that: they
    /// are not to overtake those that the follower has yet to answer.
    pub(super) fn turn_to_successor(&mut self, shared: &mut Shared) -> bool {
        let Some((leader, _)) = self.successor.filter(|it| shared.is_ready(it.1)) else {
            return false;
        };
        if self.frames_in_flight(false) > 0 {
            return true;
        }
        // The call lingers, and is joined again if it leads to the group's core.
        self.leave(shared);
        self.target = leader;
        false
    }
}
