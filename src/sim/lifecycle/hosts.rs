//! Starts and stops simulated nodes and moves their disks, for simulations of a cluster's whole lifecycle.

use sunstar_peering::{Bootstrap, FoundingConfig, InitialState, NewCluster, PossibleLaneCounts};
use sunstar_placement::{NodeInfo, ShardMap};
use sunstar_reactor::MasterRequest;

use super::{Host, LifecycleRun, NodeInstance, lifecycle_failure};
use crate::bootstrapper::Bootstrapper;
use crate::cluster_spec::node_info;
use crate::node::SimNodeIdentity;
use crate::process::SimulatedProcess;
use crate::reports::node_report;
use crate::run_report::Failure;
use crate::world::World;

impl NodeInstance {
    pub(super) fn node_info(self) -> NodeInfo {
        NodeInfo { id: self.node_id, ..node_info(self.host) }
    }
}

impl LifecycleRun<'_, '_> {
    pub(super) fn process(&self, node: NodeInstance) -> Option<&SimulatedProcess> {
        self.world.nodes[&node.host].process.as_ref()
    }

    /// The hosts on which no member is installed, in random order.
    pub(super) fn free_hosts(&mut self) -> Vec<Host> {
        let is_free =
            |host: &Host| self.node_by_host.get(host).is_none_or(|&it| !self.is_member(it));
        let mut hosts: Vec<Host> = self.world.nodes.keys().copied().filter(is_free).collect();
        self.random.shuffle(&mut hosts);
        hosts
    }

    pub(super) fn is_initial_node(&self, node: NodeInstance) -> bool {
        self.clusters[node.cluster].initial_nodes.contains(&node)
    }

    /// Installs `node` with an empty disk, in place of whatever its host had.
    pub(super) fn install_node(&mut self, node: NodeInstance) {
        self.kill(node);
        self.world.node_mut(node.host).disk.wipe();
        self.disk_copies.retain(|(owner, _)| *owner != node);
        self.node_by_host.insert(node.host, node);
    }

    /// Starts one of a cluster's first nodes on an empty disk.
    pub(super) fn start_blank(&mut self, node: NodeInstance, state: InitialState) {
        self.install_node(node);
        let spec = &self.world.spec;
        let nodes: Vec<NodeInfo> =
            self.clusters[node.cluster].initial_nodes.iter().map(|it| it.node_info()).collect();
        // A single-node cluster starts with the default settings, so its peer address is empty.
        let is_alone = nodes.len() == 1;
        let named = nodes.iter().map(|it| (it.id, if is_alone { "" } else { &*it.peer_address }));
        let lanes = PossibleLaneCounts::new("sunstar", &named.collect::<Vec<_>>(), None);
        let config_hash = lanes
            .config_hash_for(if is_alone { 1 } else { spec.lanes })
            .expect("a node for each lane");
        let founding = FoundingConfig { config_hash, group_count: Some(spec.groups), state };
        let listed = nodes.iter().map(|it| (it.id, it.peer_address.clone()));
        let (now, timeout) = (self.world.now(), spec.election_timeout);
        let bootstrap = Bootstrap::new(now, node.node_id, listed, founding, lanes, timeout);
        let new_cluster =
            NewCluster { nodes, group_count: spec.groups, random_id_bits: self.random.u32(..) };
        self.world.node_mut(node.host).bootstrapper =
            Some(Bootstrapper::new(bootstrap, new_cluster));
    }

    /// Starts a node on an empty disk, with the map that `--join` has fetched.
    pub(super) fn start_joining_node(&mut self, node: NodeInstance, map: ShardMap) {
        self.install_node(node);
        let cluster = self.clusters[node.cluster].id;
        let identity = SimNodeIdentity { cluster, node_id: node.node_id, founding_settings: None };
        self.world.node_mut(node.host).set_identity(identity, map);
        self.start_node(node);
    }

    /// Starts a node from its current disk, unless the stored shard map shows that the node was removed.
    pub(super) fn start_node(&mut self, node: NodeInstance) {
        let World { nodes, env, spec, .. } = &mut self.world;
        let machine = nodes.get_mut(&node.host).expect("a host of the pool");
        let kept = machine.disk.stored_map().expect("no map is damaged");
        if kept.is_none_or(|map| map.node(node.node_id).is_some()) {
            machine.start(env, spec).unwrap_or_else(|why| panic!("{node:?} does not start: {why}"));
            if !self.clients.are_paused {
                self.clients.send_pipeline_to(node, &mut self.world);
            }
        }
    }

    /// Starts a node that has run before, with its cluster's present `--initial-cluster-state`.
    pub(super) fn restart(&mut self, node: NodeInstance) {
        self.kill(node);
        if let Some(founding) = &mut self.world.node_mut(node.host).identity.founding_settings {
            founding.state = self.clusters[node.cluster].initial_cluster_state;
        }
        self.start_node(node);
    }

    pub(super) fn kill(&mut self, node: NodeInstance) {
        self.world.kill(node.host);
    }

    /// Switches off a node that is no longer a member, and keeps its disk.
    pub(super) fn retire_node(&mut self, node: NodeInstance) {
        self.kill(node);
        self.clusters[node.cluster].members.retain(|it| *it != node);
        self.disk_copies.retain(|(owner, _)| *owner != node);
        self.node_by_host.remove(&node.host);
        self.retired_nodes.push((node, self.world.node_mut(node.host).unmount()));
    }

    pub(super) fn stop_non_members(&mut self) {
        let strays = self.node_by_host.values().copied().filter(|&it| !self.is_member(it));
        for stray in strays.collect::<Vec<_>>() {
            self.kill(stray);
            self.node_by_host.remove(&stray.host);
        }
    }

    /// Sends a report from every running node, including former members, to the shard master that it knows.
    pub(super) fn send_reports(&mut self) {
        self.world.send_reports(|process, now| MasterRequest::State {
            node: self.node_by_host[&process.node].node_id,
            state: Box::new(node_report(process, process.peering().map(), now)),
        });
    }

    /// Handles a node's discovery of its own or a conflicting cluster, as the production `io` layer does.
    pub(super) fn drive_bootstrap(&mut self, node: NodeInstance) -> Result<(), Failure> {
        let World { nodes, env, .. } = &mut self.world;
        let machine = nodes.get_mut(&node.host).expect("a host of the pool");
        if let Some(home) = machine.bootstrapper.as_mut().and_then(|it| it.tick(env, node.host)) {
            if home.initial_group_count > 0 && self.clusters.iter().any(|it| it.id == home.cluster)
            {
                let what = "a cluster's groups begin again";
                return Err(lifecycle_failure(&self.world, what, format!("{node:?}")));
            }
            machine.kill(env);
            let founding_settings = (home.initial_group_count > 0).then_some(home.founding_config);
            let identity =
                SimNodeIdentity { cluster: home.cluster, node_id: node.node_id, founding_settings };
            machine.set_identity(identity, home.shard_map);
            self.start_node(node);
        }
        let Some(&SimulatedProcess { rival_cluster: Some(rival), started_with_blank_disk, .. }) =
            self.process(node)
        else {
            return Ok(());
        };
        if rival.may_wipe_data_dir(started_with_blank_disk) {
            self.record_event(node.cluster, "started-over");
            self.start_blank(node, InitialState::Auto);
        } else if self.is_member(node) {
            let detail = format!("{node:?}: {rival:?}");
            return Err(lifecycle_failure(&self.world, "a member stops for a stranger", detail));
        } else {
            self.kill(node);
        }
        Ok(())
    }
}
