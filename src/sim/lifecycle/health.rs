//! The cluster health checks that follow each simulated operator scenario, such as replacing a disk.

use std::fmt::Write;

use sunstar_placement::{GroupInfo, META, ShardMap};
use sunstar_reactor::{GroupMembers, Reactor, ReplicaView};

use super::{LifecycleRun, NodeInstance};
use crate::process::SimulatedProcess;
use crate::run_report::Failure;

impl LifecycleRun<'_, '_> {
    /// Waits until the cluster matches its map, and every member has caught up and serves clients.
    pub(super) fn await_healthy(&mut self, cluster: usize) -> Result<(), Failure> {
        let groups = self.retry_until_ok("a cluster does not come to rest", |run| {
            run.group_members_if_converged(cluster)
        })?;
        let members = self.members(cluster);
        self.retry_until_ok("a replica does not catch up", |run| {
            members.iter().try_for_each(|&node| run.check_caught_up(node, &groups))
        })?;
        self.await_nodes_serving(&members)
    }

    /// Waits until each of `nodes` is ready, and has acknowledged a new write of every key.
    pub(super) fn await_nodes_serving(&mut self, nodes: &[NodeInstance]) -> Result<(), Failure> {
        self.retry_until_ok("a node does not become ready", |run| {
            nodes.iter().try_for_each(|&node| run.check_ready(node))
        })?;
        self.await_writes_through(nodes)
    }

    /// Waits until each of `nodes` has acknowledged a new write of every key.
    pub(super) fn await_writes_through(&mut self, nodes: &[NodeInstance]) -> Result<(), Failure> {
        let since = self.world.now();
        self.retry_until_ok("a member does not serve", |run| {
            let mut result = Ok(());
            for &node in nodes {
                if let Err(obstacle) = run.clients.check_acked_since(node, since) {
                    run.clients.send_pipeline_to(node, &mut run.world);
                    result = Err(obstacle);
                }
            }
            result
        })
    }

    /// The newest map that a running member has.
    pub(super) fn newest_map(&self, cluster: usize) -> Option<&ShardMap> {
        let running = self.clusters[cluster].members.iter().filter_map(|&it| self.process(it));
        running.map(|it| &**it.peering().map()).max_by_key(|map| map.epoch)
    }

    /// Returns each group's leader, with the group's membership as that leader sees it.
    pub(super) fn group_memberships(
        &self,
        cluster: usize,
    ) -> Result<Vec<(NodeInstance, GroupMembers)>, String> {
        let led_by =
            |node| self.reactors(node).flat_map(Reactor::groups_led).map(move |it| (node, it));
        let led: Vec<_> = self.members(cluster).into_iter().flat_map(led_by).collect();
        let latest = |info: &GroupInfo| {
            let latest = led.iter().filter(|it| it.1.group == info.id).max_by_key(|it| it.1.term);
            latest.cloned().ok_or_else(|| format!("{} of cluster {cluster} has no leader", info.id))
        };
        self.newest_map(cluster).ok_or("no member runs")?.all_groups().map(latest).collect()
    }

    /// Describes every installed node and its replicas, one per line.
    pub(super) fn describe_nodes(&self) -> String {
        let mut text = String::new();
        for &node in self.node_by_host.values() {
            let bootstrapper = self.world.nodes[&node.host].bootstrapper.as_ref();
            let waits = bootstrapper.and_then(|it| it.bootstrap.wait_reason()).unwrap_or_default();
            let (is_member, epoch) =
                (self.is_member(node), self.process(node).map(|it| it.peering().map().epoch));
            _ = writeln!(text, "{node:?}, member: {is_member}, epoch {epoch:?} {waits}");
            for replica in self.reactors(node).flat_map(Reactor::replicas) {
                _ = writeln!(text, "  {replica:?}");
            }
        }
        text
    }

    fn reactors(&self, node: NodeInstance) -> impl Iterator<Item = &Reactor> {
        self.process(node).into_iter().flat_map(SimulatedProcess::cores).map(|core| &core.reactor)
    }

    fn replica(&self, node: NodeInstance, membership: &GroupMembers) -> Option<ReplicaView> {
        self.reactors(node).flat_map(Reactor::replicas).find(|it| it.group == membership.group)
    }

    /// Returns each group's members, or an error unless all nodes are connected and all groups match the newest map.
    fn group_members_if_converged(&self, cluster: usize) -> Result<Vec<GroupMembers>, String> {
        let map = self.newest_map(cluster).ok_or("no member runs")?;
        for node in self.members(cluster) {
            let peering =
                self.process(node).ok_or_else(|| format!("{node:?} does not run"))?.peering();
            if let Some((peer, _)) = peering.nodes().iter().find(|(_, peer)| !peer.up) {
                return Err(format!("{node:?} does not reach {peer}"));
            }
            let lags = |it: &Reactor| it.map_epoch() < map.epoch || it.awaits_initial_slot_layout();
            if self.reactors(node).any(lags) {
                return Err(format!("{node:?} lacks the newest map"));
            }
        }
        let check = |(info, (leader, it)): (&GroupInfo, (NodeInstance, GroupMembers))| {
            let replica = self.replica(leader, &it).expect("it leads");
            let has_slots = info.id == META
                || info.id.lane() > 0
                || replica.epoch == map.epoch
                    && replica.arriving_slots + replica.leaving_slots == 0;
            let has_voters = it.committed
                && it.voters == info.members
                && it.outgoing.is_empty()
                && it.learners.is_empty();
            if has_slots && has_voters { Ok(it) } else { Err(format!("{it:?} is to be {info:?}")) }
        };
        map.all_groups().zip(self.group_memberships(cluster)?).map(check).collect()
    }

    fn check_caught_up(&self, node: NodeInstance, groups: &[GroupMembers]) -> Result<(), String> {
        let lags = |membership: &&GroupMembers| {
            let is_behind =
                |it: ReplicaView| !it.is_intact || it.commit_index < membership.commit_index;
            membership.voters.contains(&node.node_id)
                && self.replica(node, membership).is_none_or(is_behind)
        };
        groups.iter().find(lags).map_or(Ok(()), |group| Err(format!("{node:?} in {group:?}")))
    }
}
