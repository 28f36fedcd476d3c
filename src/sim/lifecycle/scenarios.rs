//! Simulated operator scenarios, such as replacing disks or nodes. Each starts and must end with healthy clusters.

use sunstar_base::Micros;
use sunstar_peering::InitialState;
use sunstar_placement::DEFAULT_REPLICAS;
use sunstar_reactor::PlacementOperation;

use super::clients::CLUSTERS_MAX;
use super::{Host, LifecycleRun, NodeInstance};
use crate::event::{Event, FaultEnd};
use crate::run_report::{Failure, RunOptions};

/// Enough milliseconds for groups to replace a lost leader, and for every log's end marker to be written.
const STABILIZE_WAIT_MS: u64 = 4_000;

const MEMBERS_MAX: usize = 6;

type Scenario<S> = fn(&mut S, usize) -> Result<(), Failure>;

impl LifecycleRun<'_, '_> {
    pub(super) fn run_scenario(&mut self, limits: &RunOptions) -> Result<(), Failure> {
        let mut scenarios: Vec<(&str, Scenario<Self>)> = vec![
            ("resize", Self::resize_cluster),
            ("migrate", Self::migrate_hosts),
            ("readdress", Self::change_address),
            ("revive", Self::boot_retired_nodes),
            ("wipe", Self::wipe_member),
            ("roll-back", Self::roll_back_disk),
            ("lose-file", Self::lose_files),
            ("lose-tail", Self::lose_log_tail),
            ("lose-spares", Self::kill_spare_nodes),
            ("rebuild", Self::rebuild_cluster),
            ("power-loss", Self::lose_power),
            ("roll-out", Self::roll_out),
            ("cut-link", Self::cut_link_to_leader),
            ("absence", Self::change_map_during_absence),
        ];
        scenarios.retain(|(name, _)| !limits.without.contains(*name));
        let Some((_, scenario)) = self.random.choice(scenarios) else { return Ok(()) };
        let cluster = self.random.choice(self.live_clusters()).expect("there are two");
        let node = self.any_member(cluster);
        self.disk_copies.push((node, self.world.nodes[&node.host].copy_disk()));
        self.clients.are_paused = false;
        scenario(self, cluster)?;
        self.maybe_stop_a_member(cluster)?;
        while self.pending_crash.is_some() {
            self.run_round()?;
        }
        self.live_clusters().into_iter().try_for_each(|it| self.await_healthy(it))
    }

    /// Adds a node, or decommissions one that may have died first.
    fn resize_cluster(&mut self, cluster: usize) -> Result<(), Failure> {
        let size = self.members(cluster).len();
        self.schedule_random_faults(cluster);
        if size <= self.random.usize(DEFAULT_REPLICAS..MEMBERS_MAX) {
            return self.add_node(cluster);
        }
        let node = self.any_member(cluster);
        if self.random.bool() {
            self.kill(node);
        }
        self.decommission(node)
    }

    /// Replaces the three oldest nodes with new machines, and then boots the old ones again.
    fn migrate_hosts(&mut self, cluster: usize) -> Result<(), Failure> {
        self.record_event(cluster, "migrate");
        if self.random.bool() {
            (self.members(cluster).len()..2 * DEFAULT_REPLICAS)
                .try_for_each(|_| self.add_node(cluster))?;
        }
        for node in self.members(cluster).into_iter().take(DEFAULT_REPLICAS) {
            if self.members(cluster).len() == DEFAULT_REPLICAS {
                self.add_node(cluster)?;
            }
            if self.members(cluster).len() > DEFAULT_REPLICAS {
                self.schedule_random_faults(cluster);
                self.decommission(node)?;
                self.await_healthy(cluster)?;
            }
        }
        self.boot_retired_nodes(cluster)
    }

    /// Adds a group, or exchanges a node, while a member is away. That member then returns in place of another.
    fn change_map_during_absence(&mut self, cluster: usize) -> Result<(), Failure> {
        self.record_event(cluster, "absence");
        let absent = self.any_member(cluster);
        self.kill(absent);
        self.run_for_millis(STABILIZE_WAIT_MS)?;
        if self.free_hosts().len() < 2 || self.random.bool() {
            self.edit_map(cluster, &PlacementOperation::Join { groups: 1, lanes: 1 })?;
        } else {
            self.join_node(cluster)?;
            // No drain may move a replica from a running node to one that is down.
            if self.members_except(absent).len() == DEFAULT_REPLICAS {
                self.join_node(cluster)?;
            }
            self.run_for_millis(STABILIZE_WAIT_MS)?;
            self.decommission(self.members_except(absent)[0])?;
        }
        self.run_for_millis(STABILIZE_WAIT_MS)?;
        let present = self.members_except(absent);
        self.await_nodes_serving(&present)?;
        let dead = self.random.choice(present).expect("a majority");
        self.kill(dead);
        self.restart(absent);
        self.await_nodes_serving(&self.members_except(dead))?;
        self.restart(dead);
        Ok(())
    }

    /// Boots the retired nodes of all clusters with their old flags, if their hosts are unused.
    fn boot_retired_nodes(&mut self, _cluster: usize) -> Result<(), Failure> {
        // Cancel any pending crash: if all initial nodes were down, a removed one that reboots would start a new cluster.
        self.pending_crash = None;
        let are_wiped = self.random.u8(..3) > 0;
        for (node, disk) in std::mem::take(&mut self.retired_nodes) {
            if self.node_by_host.contains_key(&node.host) {
                self.retired_nodes.push((node, disk));
            } else if are_wiped && self.is_initial_node(node) {
                self.record_event(node.cluster, "revive-wiped");
                // A wiped node can learn from another initial node that the cluster exists. If none is left, it must be
                // told with `--initial-cluster-state`, or it would act as a node of a new cluster.
                let is_answered =
                    self.members(node.cluster).iter().any(|&it| self.is_initial_node(it));
                let is_auto = is_answered && self.random.bool();
                let state = if is_auto { InitialState::Auto } else { InitialState::Existing };
                self.start_blank(node, state);
            } else {
                self.record_event(node.cluster, "revive");
                self.install_node(node);
                self.world.node_mut(node.host).remount(disk);
                self.restart(node);
            }
        }
        self.run_for_millis(STABILIZE_WAIT_MS)
    }

    /// Wipes a member's disk, restarts the member with its usual flags, and readmits it.
    fn wipe_member(&mut self, cluster: usize) -> Result<(), Failure> {
        self.record_event(cluster, "wipe");
        let node =
            if self.random.bool() { self.members(cluster)[0] } else { self.any_member(cluster) };
        self.replace_disk(node)
    }

    fn replace_disk(&mut self, node: NodeInstance) -> Result<(), Failure> {
        let cluster = node.cluster;
        if !self.is_initial_node(node) {
            self.start_joining_node(node, self.newest_map(cluster).expect("all run").clone());
            return self.readmit(node);
        }
        let state = self.clusters[cluster].initial_cluster_state;
        self.start_blank(node, state);
        let founds_alone =
            state == InitialState::Auto && self.clusters[cluster].initial_nodes.len() == 1;
        if !founds_alone && self.random.bool() {
            // Stop former members first: a node that reaches only them would mistake them for its cluster.
            self.stop_non_members();
            let others = self.members_except(node);
            self.kill_all(&others);
            self.run_for_millis(STABILIZE_WAIT_MS)?;
            self.restart_all(&others);
        }
        self.run_for_millis(STABILIZE_WAIT_MS)?;
        if self.process(node).is_none() {
            // The node refused to start because two clusters list it as a member, so stop the removed nodes that still run.
            self.stop_non_members();
        }
        self.schedule_random_faults(cluster);
        self.readmit(node)
    }

    fn roll_back_disk(&mut self, cluster: usize) -> Result<(), Failure> {
        self.run_for_millis(1_000)?;
        let is_of_cluster = |&at: &usize| self.disk_copies[at].0.cluster == cluster;
        let copies: Vec<usize> = (0..self.disk_copies.len()).filter(is_of_cluster).collect();
        let (node, copy) =
            self.disk_copies.swap_remove(self.random.choice(copies).expect("one was just taken"));
        self.record_event(cluster, "roll-back");
        // A node restored from an old disk copy votes based on its outdated log until a leader contacts it. Together
        // with a lagging or former member it could elect a leader that lacks writes, so stop former members.
        self.stop_non_members();
        self.kill(node);
        // Usually pause writes. They would trigger a snapshot that repairs the rolled-back disk, and so hide a failure
        // to detect its data loss.
        self.clients.are_paused = self.random.u8(..4) > 0;
        self.run_for_millis(STABILIZE_WAIT_MS)?;
        self.world.node_mut(node.host).remount(copy);
        self.restart(node);
        if !self.members(cluster).into_iter().any(|other| self.accepts_map_from(node, other)) {
            // The restored disk is too old for the node to recognize any member, so its data directory must be wiped.
            self.record_event(cluster, "outdated");
            self.run_for_millis(STABILIZE_WAIT_MS)?;
            return self.replace_disk(node);
        }
        if self.random.bool() {
            let pause = self.random.u64(..1_500);
            self.run_for_millis(pause)?;
            self.restart(node);
        }
        Ok(())
    }

    /// Whether `node` would accept a newer shard map from `other`: a peer that it knows by no other disk.
    fn accepts_map_from(&self, node: NodeInstance, other: NodeInstance) -> bool {
        let peering = self.process(node).expect("it was a member then").peering();
        let disk = self.process(other).expect("all run").incarnation;
        other != node
            && peering.incarnations().known(other.node_id).is_none_or(|it| it.incarnation == disk)
    }

    /// Makes one member miss writes and another lose them with its log's tail, then restarts these two before the rest.
    fn lose_log_tail(&mut self, cluster: usize) -> Result<(), Failure> {
        let mut nodes = self.members(cluster);
        self.random.shuffle(&mut nodes);
        self.kill(nodes[0]);
        self.await_nodes_serving(&nodes[1..])?;
        self.clients.are_paused = true;
        self.run_for_millis(STABILIZE_WAIT_MS)?;
        self.kill_all(&nodes);
        if self.world.node_mut(nodes[1].host).disk.lose_log_tail() {
            self.record_event(cluster, "lose-tail");
        }
        self.clients.are_paused = false;
        self.restart_all(&nodes[..2]);
        self.run_for_millis(STABILIZE_WAIT_MS)?;
        self.restart_all(&nodes[2..]);
        self.schedule_random_faults(cluster);
        Ok(())
    }

    /// Kills all nodes that store neither keys nor a shard master replica, then restarts or decommissions each.
    fn kill_spare_nodes(&mut self, cluster: usize) -> Result<(), Failure> {
        (self.members(cluster).len()..DEFAULT_REPLICAS + 2)
            .try_for_each(|_| self.add_node(cluster))?;
        let map = self.newest_map(cluster).expect("all run");
        let holds = |node: &NodeInstance| {
            let owners = map.groups.iter().filter(|it| !map.owned_slots(it.id).is_empty());
            owners.chain([&map.meta]).any(|it| it.members.contains(&node.node_id))
        };
        let (holders, spares): (Vec<_>, Vec<_>) =
            self.members(cluster).into_iter().partition(holds);
        if spares.is_empty() {
            return Ok(());
        }
        self.record_event(cluster, "lose-spares");
        self.kill_all(&spares);
        self.run_for_millis(STABILIZE_WAIT_MS)?;
        self.await_nodes_serving(&holders)?;
        for spare in spares {
            self.schedule_random_faults(cluster);
            if self.random.u8(..4) == 0 {
                self.restart(spare);
            } else {
                self.decommission(spare)?;
            }
        }
        Ok(())
    }

    /// Abandons a cluster, creates it again with the same flags, and then boots its old nodes.
    fn rebuild_cluster(&mut self, cluster: usize) -> Result<(), Failure> {
        let hosts: Vec<Host> =
            self.clusters[cluster].initial_nodes.iter().map(|it| it.host).collect();
        self.stop_non_members();
        let is_taken = |host| self.node_by_host.get(host).is_some_and(|it| it.cluster != cluster);
        if self.clusters.len() == CLUSTERS_MAX || hosts.iter().any(is_taken) {
            return Ok(());
        }
        if self.members(cluster).len() < MEMBERS_MAX {
            self.add_node(cluster)?;
        }
        self.record_event(cluster, "rebuild");
        for node in self.members(cluster) {
            self.retire_node(node);
        }
        // Do not boot the old initial nodes: once wiped, they would be indistinguishable from the new ones.
        let first_nodes = &self.clusters[cluster].initial_nodes;
        self.retired_nodes.retain(|(node, _)| !first_nodes.contains(node));
        let rebuilt = self.create_cluster(&hosts)?;
        if hosts.len() > 1 || self.random.bool() {
            self.clusters[rebuilt].initial_cluster_state = InitialState::Existing;
            self.restart_all(&self.members(rebuilt));
        }
        self.boot_retired_nodes(cluster)
    }

    fn lose_power(&mut self, cluster: usize) -> Result<(), Failure> {
        self.record_event(cluster, "power-loss");
        for node in self.members(cluster) {
            self.world.lose_power(node.host);
        }
        self.run_for_millis(500)?;
        self.restart_all(&self.members(cluster));
        Ok(())
    }

    /// Randomly schedules a member's crash within a second, and a link cut of up to three seconds.
    fn schedule_random_faults(&mut self, cluster: usize) {
        if self.random.bool() {
            let at = self.world.now() + Micros(self.random.u64(..1_000_000));
            self.pending_crash = Some((at, self.any_member(cluster)));
        }
        let route = (self.any_member(cluster).host, self.any_member(cluster).host);
        if self.random.bool() && route.0 != route.1 {
            self.world.env.network.cut_route(route);
            let after = Micros(self.random.u64(..3_000_000));
            let heal = FaultEnd::RestoreLinks(vec![route]);
            self.world.env.schedule_in(after, Event::EndFault(heal));
        }
    }

    fn kill_all(&mut self, nodes: &[NodeInstance]) {
        for &node in nodes {
            self.kill(node);
        }
    }

    fn restart_all(&mut self, nodes: &[NodeInstance]) {
        for &node in nodes {
            self.restart(node);
        }
    }
}
