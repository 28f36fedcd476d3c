//! Starts and stops the processes of a life, and moves their disks.

use sunstar_peering::{Blueprint, Bootstrap, FirstLanes, Founding, InitialState};
use sunstar_placement::{NodeInfo, ShardMap};
use sunstar_reactor::MasterRequest;

use super::{Host, Instance, Story, failure};
use crate::node::Identity;
use crate::process::Process;
use crate::reports::state_of;
use crate::seeker::Seeker;
use crate::shape::node_info;
use crate::verdict::Failure;
use crate::world::World;

impl Instance {
    pub(super) fn info(self) -> NodeInfo {
        NodeInfo { id: self.name, ..node_info(self.host) }
    }
}

impl Story<'_, '_> {
    pub(super) fn process(&self, node: Instance) -> Option<&Process> {
        self.world.nodes[&node.host].process.as_ref()
    }

    /// The hosts on which no member is installed, in random order.
    pub(super) fn free_hosts(&mut self) -> Vec<Host> {
        let is_free = |host: &Host| self.installed.get(host).is_none_or(|&it| !self.is_member(it));
        let mut hosts: Vec<Host> = self.world.nodes.keys().copied().filter(is_free).collect();
        self.random.shuffle(&mut hosts);
        hosts
    }

    pub(super) fn is_first_node(&self, node: Instance) -> bool {
        self.clusters[node.cluster].first_nodes.contains(&node)
    }

    /// Installs `node` with an empty disk, in place of whatever its host had.
    pub(super) fn install(&mut self, node: Instance) {
        self.kill(node);
        self.world.node_mut(node.host).disk.wipe();
        self.copies.retain(|(of, _)| *of != node);
        self.installed.insert(node.host, node);
    }

    /// Starts one of a cluster's first nodes on an empty disk.
    pub(super) fn start_blank(&mut self, node: Instance, state: InitialState) {
        self.install(node);
        let shape = &self.world.shape;
        let nodes: Vec<NodeInfo> =
            self.clusters[node.cluster].first_nodes.iter().map(|it| it.info()).collect();
        // A single node has the default settings, which name no address.
        let is_alone = nodes.len() == 1;
        let named: Vec<_> = nodes
            .iter()
            .map(|it| (it.id, if is_alone { "" } else { it.peer_address.as_str() }))
            .collect();
        let lanes = FirstLanes::new("sunstar", &named, None);
        let founders =
            lanes.founders(if is_alone { 1 } else { shape.lanes }).expect("a node for each lane");
        let founding = Founding { founders, groups: Some(shape.groups), state };
        let listed = nodes.iter().map(|it| (it.id, it.peer_address.clone()));
        let bootstrap = Bootstrap::new(
            self.world.now(),
            node.name,
            listed,
            founding,
            lanes,
            shape.election_timeout,
        );
        let blueprint =
            Blueprint { nodes, groups: shape.groups, random: Some(self.random.u32(..)) };
        self.world.node_mut(node.host).seeker = Some(Seeker::new(bootstrap, blueprint));
    }

    /// Starts a node on an empty disk, with the map that `--join` has fetched.
    pub(super) fn start_joined(&mut self, node: Instance, map: ShardMap) {
        self.install(node);
        let cluster = self.clusters[node.cluster].identity;
        self.world
            .node_mut(node.host)
            .enrol(Identity { cluster, name: node.name, founding: None }, map);
        self.start(node);
    }

    /// Starts a node on the disk that it has, unless that disk says that the node was removed.
    pub(super) fn start(&mut self, node: Instance) {
        let World { nodes, out, shape, .. } = &mut self.world;
        let machine = nodes.get_mut(&node.host).expect("a host of the pool");
        let kept = machine.disk.kept_map().expect("no map is damaged");
        if kept.is_none_or(|map| map.node(node.name).is_some()) {
            machine
                .start(out, shape)
                .unwrap_or_else(|why| panic!("{node:?} does not start: {why}"));
        }
    }

    /// Starts a node that has run before, with its cluster's present `--initial-cluster-state`.
    pub(super) fn restart(&mut self, node: Instance) {
        self.kill(node);
        if let Some(founding) = &mut self.world.node_mut(node.host).identity.founding {
            founding.state = self.clusters[node.cluster].state;
        }
        self.start(node);
    }

    pub(super) fn kill(&mut self, node: Instance) {
        self.world.kill(node.host);
    }

    /// Switches off a node that is no longer a member, and keeps its disk.
    pub(super) fn retire(&mut self, node: Instance) {
        self.kill(node);
        self.clusters[node.cluster].members.retain(|it| *it != node);
        self.copies.retain(|(of, _)| *of != node);
        self.installed.remove(&node.host);
        self.retired.push((node, self.world.node_mut(node.host).unmount()));
    }

    pub(super) fn stop_strays(&mut self) {
        let strays = self.installed.values().copied().filter(|&it| !self.is_member(it));
        for stray in strays.collect::<Vec<_>>() {
            self.kill(stray);
            self.installed.remove(&stray.host);
        }
    }

    /// Has every running node, strays too, send its state to the shard master that it knows.
    pub(super) fn report(&mut self) {
        self.world.report(|process, now| MasterRequest::State {
            node: self.installed[&process.node].name,
            state: Box::new(state_of(process, process.peering().map(), now)),
        });
    }

    /// Acts as `io` does once a node has found its cluster, or a rival.
    pub(super) fn supervise(&mut self, node: Instance) -> Result<(), Failure> {
        let World { nodes, out, .. } = &mut self.world;
        let machine = nodes.get_mut(&node.host).expect("a host of the pool");
        if let Some(home) = machine.seeker.as_mut().and_then(|it| it.tick(out, node.host)) {
            if home.groups > 0 && self.clusters.iter().any(|it| it.identity == home.cluster) {
                return Err(failure(
                    &self.world,
                    "a cluster's groups begin again",
                    format!("{node:?}"),
                ));
            }
            machine.kill(out);
            let founding = (home.groups > 0).then_some(home.founding);
            machine.enrol(Identity { cluster: home.cluster, name: node.name, founding }, home.map);
            self.start(node);
        }
        let Some(&Process { rival: Some(rival), has_formatted, .. }) = self.process(node) else {
            return Ok(());
        };
        if rival.allows_start_over(has_formatted) {
            self.note(node.cluster, "started-over");
            self.start_blank(node, InitialState::Auto);
        } else if self.is_member(node) {
            return Err(failure(
                &self.world,
                "a member stops for a stranger",
                format!("{node:?}: {rival:?}"),
            ));
        } else {
            self.kill(node);
        }
        Ok(())
    }
}
