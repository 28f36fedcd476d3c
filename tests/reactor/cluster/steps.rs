//! Sequences of steps that many tests take.

use sunstar::base::{GroupId, NodeId, Slot};
use sunstar::reactor::PlacementOperation;

use super::Cluster;

impl Cluster {
    /// Runs until the first `groups` groups have leaders and every replica has applied its log.
    pub(crate) fn once_led(mut self, groups: u32) -> Self {
        self.run_until(1_000, |it| {
            (1..=groups).all(|group| it.leader(GroupId(group)).is_some()) && it.is_settled()
        });
        self
    }

    pub(crate) fn run_rounds(&mut self, rounds: usize) {
        (0..rounds).for_each(|_| self.round());
    }

    /// Asserts that all running replicas reach the same index and state within `rounds`.
    pub(crate) fn assert_converges(&mut self, rounds: usize) {
        self.run_until(rounds, |it| it.is_settled());
        self.assert_replicas_agree();
    }

    /// Crashes a node and starts it from its disk.
    pub(crate) fn restart(&mut self, id: NodeId) {
        self.crash(id);
        self.start(id);
    }

    /// Crashes a node and starts it with a new, empty disk.
    pub(crate) fn restart_wiped(&mut self, id: NodeId) {
        self.crash(id);
        self.wipe(id);
        self.start(id);
    }

    /// Returns the leader of `group` and the first other running node.
    pub(crate) fn leader_and_follower(&self, group: GroupId) -> (NodeId, NodeId) {
        let leader = self.leader(group).expect("the group has a leader");
        (leader, self.ids().into_iter().find(|&id| id != leader).expect("another node runs"))
    }

    /// Asks the shard master to move `slot`, and waits only until it accepts the request.
    pub(crate) fn move_slot(&mut self, slot: Slot, to: GroupId) {
        let slots = vec![(slot.number(), slot.number())];
        self.governed(NodeId(1), &PlacementOperation::Move { slots, to });
    }
}
