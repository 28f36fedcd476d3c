//! Sequences of steps that many tests take.

use sunstar::base::{ClusterVersion, GroupId, NodeId, Slot};
use sunstar::reactor::{
    GroupMembers, GroupOperation, GroupStatus, Input, PlacementOperation, Reactor,
};

use super::{Cluster, G1};
use crate::client::Client;

impl Cluster {
    /// Runs until the first `groups` groups have leaders and every replica has applied its log.
    pub(crate) fn once_led(self, groups: u32) -> Self {
        self.led_within(1_000, groups)
    }

    /// Like `once_led`, but waits at most `rounds`.
    pub(crate) fn led_within(mut self, rounds: usize, groups: u32) -> Self {
        self.await_led(rounds, groups);
        self
    }

    /// Returns whether no running replica of a data group suspects that it has lost data.
    pub(crate) fn is_certain(&self) -> bool {
        self.groups().iter().all(|(_, group)| group.doubt.is_none())
    }

    /// Returns the group that owns `key` in the initial shard map.
    pub(crate) fn group_of(&self, key: &str) -> GroupId {
        self.map().group_of(Slot::of_key(key.as_bytes()))
    }

    /// Returns the status of a running node's replica of `group`, if it has one.
    pub(crate) fn replica(&self, id: NodeId, group: GroupId) -> Option<GroupStatus> {
        self.replicas(id).into_iter().find(|status| status.group == group)
    }

    pub(crate) fn run_rounds(&mut self, rounds: usize) {
        (0..rounds).for_each(|_| self.round());
    }

    /// Asserts that all running replicas reach the same index and state within `rounds`.
    pub(crate) fn assert_converges(&mut self, rounds: usize) {
        self.assert_agree_once(rounds, |it| it.is_settled());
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

    /// Returns the cluster with a client of the first group and a key of that group.
    pub(crate) fn with_client(mut self) -> (Self, Client, String) {
        let (client, key) = Client::with_key(&mut self, G1);
        (self, client, key)
    }

    /// Waits at most `rounds` until the first `groups` groups have leaders and all logs are applied.
    pub(crate) fn await_led(&mut self, rounds: usize, groups: u32) {
        self.run_until(rounds, |it| {
            (1..=groups).all(|group| it.leader(GroupId(group)).is_some()) && it.is_settled()
        });
    }

    pub(crate) fn await_leader(&mut self, rounds: usize, group: GroupId) -> NodeId {
        self.run_until(rounds, |it| it.leader(group).is_some());
        self.leader(group).expect("waited for above")
    }

    /// Asserts that `group` has no leader in any of the next `rounds` rounds.
    pub(crate) fn assert_leaderless(&mut self, rounds: usize, group: GroupId, reason: &str) {
        for _ in 0..rounds {
            self.round();
            assert_eq!(self.leader(group), None, "{reason}");
        }
    }

    /// Asserts that all nodes are up and reach the same index and state within `rounds`.
    pub(crate) fn assert_all_converge(&mut self, rounds: usize) {
        self.assert_agree_once(rounds, Self::is_settled_and_up);
    }

    pub(crate) fn crash_each(&mut self, ids: impl IntoIterator<Item = NodeId>) {
        ids.into_iter().for_each(|id| self.crash(id));
    }

    pub(crate) fn start_each(&mut self, ids: impl IntoIterator<Item = NodeId>) {
        ids.into_iter().for_each(|id| self.start(id));
    }

    pub(crate) fn restart_each(&mut self, ids: impl IntoIterator<Item = NodeId>) {
        ids.into_iter().for_each(|id| self.restart(id));
    }

    /// Starts every node that is down, in ascending order.
    pub(crate) fn start_stopped(&mut self) {
        let stopped: Vec<_> = self.disks.keys().copied().filter(|&id| !self.is_up(id)).collect();
        self.start_each(stopped);
    }

    /// Repeats the cluster's first start, with empty disks and the current settings.
    pub(crate) fn restart_blank(&mut self) {
        self.before_the_first_start();
        self.start_stopped();
    }

    /// Restarts all nodes with a memory limit of `bytes`.
    pub(crate) fn restart_with_memory(&mut self, bytes: u64) {
        self.memory_max = bytes;
        self.restart_all();
    }

    /// Returns the batches of frames that are on their way between nodes.
    pub(crate) fn batches_in_flight(&self) -> impl Iterator<Item = &[u8]> {
        self.network.iter().map(|flight| &flight.bytes[..])
    }

    /// Sets the newest cluster version that the running nodes may adopt.
    pub(crate) fn hold_version(&mut self, version_max: ClusterVersion) {
        for id in self.ids() {
            self.step(id, Input::CapClusterVersion { version_max });
        }
    }

    /// Drops all traffic between two nodes, in both directions.
    pub(crate) fn cut(&mut self, one: NodeId, other: NodeId) {
        self.cuts.extend([(one, other), (other, one)]);
    }

    pub(crate) fn cut_off(&mut self, id: NodeId, from: impl IntoIterator<Item = NodeId>) {
        from.into_iter().for_each(|other| self.cut(id, other));
    }

    /// Returns all running nodes except `id`.
    pub(crate) fn others(&self, id: NodeId) -> Vec<NodeId> {
        self.ids().into_iter().filter(|&other| other != id).collect()
    }

    /// Asks a node for the members of `group`. Returns `None` after a rejection or a timeout.
    pub(crate) fn members(&mut self, asked: NodeId, group: GroupId) -> Option<GroupMembers> {
        self.administer(asked, group, GroupOperation::Members {})?.ok()
    }

    /// Returns the members of `group` according to the shard map of node `id`.
    pub(crate) fn mapped_members(&self, id: NodeId, group: GroupId) -> Vec<NodeId> {
        self.map_of(id).group(group).expect("listed").members.clone()
    }

    pub(crate) fn reactor_mut(&mut self, id: NodeId) -> &mut Reactor {
        &mut self.nodes.get_mut(&id).expect("it runs").reactor
    }

    /// Restores all cut links, and notifies each running sender that its link was reset.
    pub(crate) fn mend_cuts(&mut self) {
        for (from, to) in std::mem::take(&mut self.cuts) {
            if self.is_up(from) {
                self.reset_link(from, to);
            }
        }
    }

    /// Returns whether the first node's replica of `group` serves `slot`.
    pub(crate) fn serves(&self, group: GroupId, slot: Slot) -> bool {
        self.reactor(NodeId(1)).served_slots(group).is_some_and(|slots| slots.contains(slot))
    }

    /// Crashes the leader of `group` and returns its ID.
    pub(crate) fn crash_leader(&mut self, group: GroupId) -> NodeId {
        let leader = self.leader(group).expect("the group has a leader");
        self.crash(leader);
        leader
    }

    /// Restarts all nodes with at most `bytes` of log entries in memory.
    pub(crate) fn restart_with_entry_cache(&mut self, bytes: u64) {
        self.entries_memory_max = bytes;
        self.restart_all();
    }

    /// Runs until `done`, for at most `rounds`, and then asserts that the replicas agree.
    pub(crate) fn assert_agree_once(&mut self, rounds: usize, done: impl FnMut(&mut Self) -> bool) {
        self.run_until(rounds, done);
        self.assert_replicas_agree();
    }

    /// Runs at most `rounds` until all logs are applied and `done` returns true.
    pub(crate) fn settle_when(&mut self, rounds: usize, done: impl Fn(&Self) -> bool) {
        self.run_until(rounds, |it| it.is_settled() && done(it));
    }
}
