//! Simulated operator procedures, which follow the same steps as `sunstar start` and `sunstar ctl`.

use sunstar_base::{CoreId, NodeId};
use sunstar_peering::InitialState;
use sunstar_placement::{DEFAULT_REPLICAS, ShardMap};
use sunstar_reactor::{AdminOutcome, GroupError, GroupOperation, Input, PlacementOperation};

use super::{Cluster, Host, LifecycleRun, NodeInstance};
use crate::map_admin::join_operation;
use crate::run_report::Failure;
use crate::world::World;

impl LifecycleRun<'_, '_> {
    /// Creates a cluster on `hosts`, and grows it until it can lose a node. Returns its index.
    pub(super) fn create_cluster(&mut self, hosts: &[Host]) -> Result<usize, Failure> {
        let cluster = self.clusters.len();
        let instance = |(name, &host)| NodeInstance { cluster, node_id: NodeId(name), host };
        let mut nodes: Vec<NodeInstance> = (1..).zip(hosts).map(instance).collect();
        let (initial_nodes, members, last_node_id) =
            (nodes.clone(), nodes.clone(), hosts.len() as u64);
        self.clusters.push(Cluster { initial_nodes, members, last_node_id, ..Cluster::default() });
        self.clients.add_cluster(&nodes, self.random.fork());
        self.add_feed_clients();
        self.random.shuffle(&mut nodes);
        for node in nodes {
            self.start_blank(node, InitialState::Auto);
            let pause = self.random.u64(..800);
            self.run_for_millis(pause)?;
        }
        self.maybe_stop_a_member(cluster)?;
        self.await_healthy(cluster)?;
        self.clusters[cluster].id = self.world.nodes[&hosts[0]].identity.cluster;
        if hosts.len() == 1 && self.random.u8(..4) == 0 {
            self.change_address(cluster)?;
        }
        (hosts.len()..DEFAULT_REPLICAS).try_for_each(|_| self.add_node(cluster))?;
        Ok(cluster)
    }

    /// Adds a node, if a host is free, and waits until the cluster has come to rest.
    pub(super) fn add_node(&mut self, cluster: usize) -> Result<(), Failure> {
        self.join_node(cluster)?;
        self.maybe_stop_a_member(cluster)?;
        self.await_healthy(cluster)
    }

    /// Starts a new node with `--join`, if a host is free.
    pub(super) fn join_node(&mut self, cluster: usize) -> Result<(), Failure> {
        let Some(host) = self.free_hosts().pop() else { return Ok(()) };
        self.record_event(cluster, "join");
        self.clusters[cluster].last_node_id += 1;
        let node =
            NodeInstance { cluster, node_id: NodeId(self.clusters[cluster].last_node_id), host };
        self.install_node(node);
        self.edit_map(cluster, &join_operation(node.node_info()))?;
        let map = self.retry_until_ok("no map names a node that was added", |run| {
            let map = run.newest_map(cluster).filter(|map| map.node(node.node_id).is_some());
            map.cloned().ok_or_else(String::new)
        })?;
        self.clusters[cluster].members.push(node);
        self.start_joining_node(node, map);
        Ok(())
    }

    /// Drains and removes a node, whether it runs or not.
    pub(super) fn decommission(&mut self, node: NodeInstance) -> Result<(), Failure> {
        self.record_event(node.cluster, "decommission");
        self.clusters[node.cluster].members.retain(|it| *it != node);
        self.edit_map(node.cluster, &PlacementOperation::Drain { node: node.node_id })?;
        self.edit_map(node.cluster, &PlacementOperation::RemoveNode { node: node.node_id })?;
        self.retire_node(node);
        Ok(())
    }

    /// Readmits a node's new disk, once each group has committed the removal of the old one.
    pub(super) fn readmit(&mut self, node: NodeInstance) -> Result<(), Failure> {
        let NodeInstance { cluster, node_id, .. } = node;
        let incarnation = self.retry_until_ok("a wiped node does not find its cluster", |run| {
            let is_home = run.world.nodes[&node.host].identity.cluster == run.clusters[cluster].id;
            let process = run.process(node).filter(|_| is_home);
            process.map(|it| it.incarnation).ok_or_else(|| format!("{node:?}"))
        })?;
        self.retry_until_ok("a wiped node cannot be replaced", |run| {
            let mut groups = run.group_memberships(cluster)?;
            groups.retain(|(_, it)| {
                let is_out = it.incarnations.get(&node_id) == Some(&incarnation)
                    || it.replicas.iter().all(|replica| replica.node != node_id);
                !(is_out && it.committed && it.outgoing.is_empty())
            });
            for (leader, members) in &groups {
                let (group, operation) =
                    (members.group, GroupOperation::Replace { node: node_id, incarnation });
                let core =
                    ShardMap::core_of_group(group, run.world.nodes[&leader.host].core_count());
                let input = Input::AdminGroup { ticket: 0, group, operation };
                run.world.send_input(leader.host, core, input);
            }
            let by = run.any_member(cluster);
            let World { nodes, env, .. } = &mut run.world;
            let machine = nodes.get_mut(&by.host).expect("a host of the pool");
            let is_in =
                groups.is_empty() && by != node && machine.readmit_peer(env, node_id, incarnation);
            is_in.then_some(()).ok_or_else(|| format!("{groups:?}"))
        })
    }

    pub(super) fn any_member(&mut self, cluster: usize) -> NodeInstance {
        *self.random.choice(&self.clusters[cluster].members).expect("the cluster has members")
    }

    /// Retries a shard map change at random members until it succeeds.
    pub(super) fn edit_map(
        &mut self,
        cluster: usize,
        operation: &PlacementOperation,
    ) -> Result<(), Failure> {
        self.last_request_id += 1;
        let (ticket, mut obstacle) = (self.last_request_id, "no answer".to_owned());
        self.retry_until_ok("the shard master does not make a change", |run| {
            let answers = run.world.nodes.values_mut().flat_map(|it| it.admin_responses.drain(..));
            for answer in answers.filter(|it| it.ticket == ticket) {
                match answer.answer {
                    AdminOutcome::ShardMaster(Err(it)) if it.reason != GroupError::NoChange => {
                        obstacle = it.message;
                    }
                    _ => return Ok(()),
                }
            }
            let recipient = run.any_member(cluster);
            let input = Input::Placement { ticket, operation: operation.clone() };
            run.world.send_input(recipient.host, CoreId(0), input);
            Err(format!("{operation:?}: {obstacle}"))
        })
    }
}
