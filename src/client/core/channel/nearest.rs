//! Of a group with several leaders any takes any command, and the nearest answers first.
//!
//! How far away a node is, the time tells that it took to answer a call. Leaders that were never called are called
//! when the channel needs a connection. Meanwhile it goes on with the one that it has, and changes over to a nearer one
//! that answers: frames that are on their way are answered where they were sent. Of nodes equally near the least busy
//! answers first.
//!
//! Once something has failed, whoever answers is good enough: until the next connection.

use sunstar_base::{ConnectionId, Micros, NodeId};

use super::Channel;
use crate::core::shared::Shared;

impl Channel {
    /// Turns to the nearest leader that is known, and calls those of which it is not known how near they are.
    pub(super) fn choose_nearest(&mut self, shared: &mut Shared) {
        if self.leaders.is_empty() || self.failures > 0 {
            return;
        }
        let known = |leader: &NodeId| Some((shared.distance(*leader)?, *leader));
        if let Some((_, nearest)) = self.leaders.iter().filter_map(known).min() {
            self.target = nearest;
        }
        let called = |node| self.calls.iter().any(|(leader, _)| *leader == node);
        let is_stranger =
            |node| node != self.target && shared.distance(node).is_none() && !called(node);
        let leaders = self.leaders.iter().copied();
        for leader in leaders.filter(|&leader| is_stranger(leader)).collect::<Vec<_>>() {
            let addresses = shared.routing.as_ref().map(|routing| &routing.addresses);
            if let Some(address) = addresses.and_then(|all| all.get(&leader)).cloned() {
                self.calls.push((leader, shared.join(leader, self.group, address)));
            }
        }
    }

    /// A connection stands: if it was begun to learn how far away its node is, the nearer one is kept.
    pub(super) fn call_answered(&mut self, link: ConnectionId, shared: &mut Shared) {
        let Some(at) = self.calls.iter().position(|(_, call)| *call == link) else { return };
        let (leader, _) = self.calls.swap_remove(at);
        let distance = |node| shared.distance(node).unwrap_or(Micros(u64::MAX));
        if distance(leader) < distance(self.target) {
            self.target = leader;
            if let Some(farther) = self.link.replace(link) {
                shared.leave(farther);
            }
        } else {
            shared.leave(link);
        }
    }
}
