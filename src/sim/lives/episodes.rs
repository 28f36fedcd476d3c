//! The episodes of a life. Each begins on healthy clusters, and must leave them healthy.

use sunstar_base::Micros;
use sunstar_peering::InitialState;
use sunstar_placement::REPLICAS;

use super::clients::CLUSTERS_MAX;
use super::{Host, Instance, Story};
use crate::event::{Event, Relief};
use crate::verdict::{Failure, Limits};

/// Milliseconds in which the groups replace a lost leader, and every log's end is marked.
const QUIET: u64 = 4_000;

/// The most members that a cluster grows to.
const MEMBERS_MAX: usize = 6;

type Episode<S> = fn(&mut S, usize) -> Result<(), Failure>;

impl Story<'_, '_> {
    pub(super) fn play_episode(&mut self, limits: &Limits) -> Result<(), Failure> {
        let mut episodes: Vec<(&str, Episode<Self>)> = vec![
            ("resize", Self::resize),
            ("migrate", Self::migrate),
            ("revive", Self::revive),
            ("wipe", Self::wipe),
            ("roll-back", Self::roll_back),
            ("lose-tail", Self::lose_tail),
            ("lose-spares", Self::lose_spares),
            ("rebuild", Self::rebuild),
            ("power-loss", Self::lose_power),
        ];
        episodes.retain(|(name, _)| !limits.without.contains(*name));
        let Some((_, episode)) = self.random.choice(episodes) else { return Ok(()) };
        let cluster = self.random.choice(self.live_clusters()).expect("there are two");
        let node = self.any_member(cluster);
        self.copies.push((node, self.world.nodes[&node.host].copy_disk()));
        self.clients.are_paused = false;
        episode(self, cluster)?;
        while self.crash.is_some() {
            self.round()?;
        }
        self.live_clusters().into_iter().try_for_each(|it| self.settle(it))
    }

    /// A node joins, or one is decommissioned, perhaps after it has died.
    fn resize(&mut self, cluster: usize) -> Result<(), Failure> {
        let size = self.members(cluster).len();
        self.plan_mishap(cluster);
        if size <= self.random.usize(REPLICAS..MEMBERS_MAX) {
            return self.join(cluster);
        }
        let node = self.any_member(cluster);
        if self.random.bool() {
            self.kill(node);
        }
        self.decommission(node)
    }

    /// The three oldest nodes give way to new machines, and then boot again.
    fn migrate(&mut self, cluster: usize) -> Result<(), Failure> {
        self.note(cluster, "migrate");
        if self.random.bool() {
            (self.members(cluster).len()..2 * REPLICAS).try_for_each(|_| self.join(cluster))?;
        }
        for node in self.members(cluster).into_iter().take(REPLICAS) {
            if self.members(cluster).len() == REPLICAS {
                self.join(cluster)?;
            }
            if self.members(cluster).len() > REPLICAS {
                self.plan_mishap(cluster);
                self.decommission(node)?;
                self.settle(cluster)?;
            }
        }
        self.revive(cluster)
    }

    /// The retired nodes of all clusters boot with their old flags, where their hosts are unused.
    fn revive(&mut self, _cluster: usize) -> Result<(), Failure> {
        // A retired founder that finds all first nodes down would take that for a first start.
        self.crash = None;
        let are_wiped = self.random.u8(..3) > 0;
        for (node, disk) in std::mem::take(&mut self.retired) {
            if self.installed.contains_key(&node.host) {
                self.retired.push((node, disk));
            } else if are_wiped && self.is_first_node(node) {
                self.note(node.cluster, "revive-wiped");
                // Once no first node is left to answer, only the setting tells a retired node from a new one.
                let is_answered =
                    self.members(node.cluster).iter().any(|&it| self.is_first_node(it));
                let is_auto = is_answered && self.random.bool();
                self.start_blank(
                    node,
                    if is_auto { InitialState::Auto } else { InitialState::Existing },
                );
            } else {
                self.note(node.cluster, "revive");
                self.install(node);
                self.world.node_mut(node.host).remount(disk);
                self.restart(node);
            }
        }
        self.wait(QUIET)
    }

    /// A member loses its disk, starts with its usual flags, and is replaced.
    fn wipe(&mut self, cluster: usize) -> Result<(), Failure> {
        self.note(cluster, "wipe");
        let node =
            if self.random.bool() { self.members(cluster)[0] } else { self.any_member(cluster) };
        self.replace_disk(node)
    }

    fn replace_disk(&mut self, node: Instance) -> Result<(), Failure> {
        let cluster = node.cluster;
        if !self.is_first_node(node) {
            self.start_joined(node, self.map(cluster).expect("all run").clone());
            return self.replace(node);
        }
        let state = self.clusters[cluster].state;
        self.start_blank(node, state);
        let founds_alone =
            state == InitialState::Auto && self.clusters[cluster].first_nodes.len() == 1;
        if !founds_alone && self.random.bool() {
            // A node that hears only strays cannot tell them from its cluster.
            self.stop_strays();
            let others: Vec<Instance> =
                self.members(cluster).into_iter().filter(|it| *it != node).collect();
            self.kill_all(&others);
            self.wait(QUIET)?;
            self.restart_all(&others);
        }
        self.wait(QUIET)?;
        if self.process(node).is_none() {
            // The node says that two clusters claim it.
            self.stop_strays();
        }
        self.plan_mishap(cluster);
        self.replace(node)
    }

    /// A member goes back to an earlier copy of its disk.
    fn roll_back(&mut self, cluster: usize) -> Result<(), Failure> {
        self.wait(1_000)?;
        let copies: Vec<usize> =
            (0..self.copies.len()).filter(|&at| self.copies[at].0.cluster == cluster).collect();
        let (node, copy) =
            self.copies.swap_remove(self.random.choice(copies).expect("one was just taken"));
        self.note(cluster, "roll-back");
        // The node votes by its old log until it hears a leader. Together with a member that lags, or with a former one,
        // it would be a majority that lacks writes.
        self.stop_strays();
        self.kill(node);
        // More writes would bring a snapshot, which repairs even a replica that has not noticed its loss.
        self.clients.are_paused = self.random.u8(..4) > 0;
        self.wait(QUIET)?;
        self.world.node_mut(node.host).remount(copy);
        self.restart(node);
        if !self.members(cluster).into_iter().any(|other| self.recognizes(node, other)) {
            // The node says that its directory must be emptied.
            self.note(cluster, "outdated");
            self.wait(QUIET)?;
            return self.replace_disk(node);
        }
        if self.random.bool() {
            let pause = self.random.u64(..1_500);
            self.wait(pause)?;
            self.restart(node);
        }
        Ok(())
    }

    /// Whether `node` has `other` in its map, and remembers no earlier disk of it. Only then does it take a newer map from it.
    fn recognizes(&self, node: Instance, other: Instance) -> bool {
        let peering = self.process(node).expect("it was a member then").peering();
        let disk = self.process(other).expect("all run").incarnation;
        peering.nodes().contains_key(&other.name)
            && peering.incarnations().known(other.name).is_none_or(|it| it.incarnation == disk)
    }

    /// One member misses writes, and another loses them with its log's tail. These two start first.
    fn lose_tail(&mut self, cluster: usize) -> Result<(), Failure> {
        let mut nodes = self.members(cluster);
        self.random.shuffle(&mut nodes);
        self.kill(nodes[0]);
        self.demand_service(&nodes[1..])?;
        self.clients.are_paused = true;
        self.wait(QUIET)?;
        self.kill_all(&nodes);
        if self.world.node_mut(nodes[1].host).disk.lose_tail() {
            self.note(cluster, "lose-tail");
        }
        self.clients.are_paused = false;
        self.restart_all(&nodes[..2]);
        self.wait(QUIET)?;
        self.restart_all(&nodes[2..]);
        self.plan_mishap(cluster);
        Ok(())
    }

    /// The members that hold neither keys nor the shard master vanish at once. They return, or are decommissioned.
    fn lose_spares(&mut self, cluster: usize) -> Result<(), Failure> {
        (self.members(cluster).len()..REPLICAS + 2).try_for_each(|_| self.join(cluster))?;
        let map = self.map(cluster).expect("all run");
        let holds = |node: &Instance| {
            let owners = map.groups.iter().filter(|it| !map.owned(it.id).is_empty());
            owners.chain([&map.meta]).any(|it| it.members.contains(&node.name))
        };
        let (holders, spares): (Vec<_>, Vec<_>) =
            self.members(cluster).into_iter().partition(holds);
        if spares.is_empty() {
            return Ok(());
        }
        self.note(cluster, "lose-spares");
        self.kill_all(&spares);
        self.wait(QUIET)?;
        self.demand_service(&holders)?;
        for spare in spares {
            self.plan_mishap(cluster);
            if self.random.u8(..4) == 0 {
                self.restart(spare);
            } else {
                self.decommission(spare)?;
            }
        }
        Ok(())
    }

    /// The cluster is given up, and founded again with the same flags. Then its old nodes boot.
    fn rebuild(&mut self, cluster: usize) -> Result<(), Failure> {
        let hosts: Vec<Host> =
            self.clusters[cluster].first_nodes.iter().map(|it| it.host).collect();
        self.stop_strays();
        let is_taken = |host| self.installed.get(host).is_some_and(|it| it.cluster != cluster);
        if self.clusters.len() == CLUSTERS_MAX || hosts.iter().any(is_taken) {
            return Ok(());
        }
        if self.members(cluster).len() < MEMBERS_MAX {
            self.join(cluster)?;
        }
        self.note(cluster, "rebuild");
        for node in self.members(cluster) {
            self.retire(node);
        }
        // Wiped, the old first nodes would be the same as the new ones.
        let first_nodes = &self.clusters[cluster].first_nodes;
        self.retired.retain(|(node, _)| !first_nodes.contains(node));
        let rebuilt = self.found(&hosts)?;
        if hosts.len() > 1 || self.random.bool() {
            self.clusters[rebuilt].state = InitialState::Existing;
            self.restart_all(&self.members(rebuilt));
        }
        self.revive(cluster)
    }

    fn lose_power(&mut self, cluster: usize) -> Result<(), Failure> {
        self.note(cluster, "power-loss");
        for node in self.members(cluster) {
            self.world.lose_power(node.host);
        }
        self.wait(500)?;
        self.restart_all(&self.members(cluster));
        Ok(())
    }

    /// Perhaps has a member crash within a second, and perhaps cuts a link for up to three.
    fn plan_mishap(&mut self, cluster: usize) {
        if self.random.bool() {
            let at = self.world.now() + Micros(self.random.u64(..1_000_000));
            self.crash = Some((at, self.any_member(cluster)));
        }
        let way = (self.any_member(cluster).host, self.any_member(cluster).host);
        if self.random.bool() && way.0 != way.1 {
            self.world.out.network.cut(way);
            self.world.out.plan_in(
                Micros(self.random.u64(..3_000_000)),
                Event::Relief(Relief::Mend(vec![way])),
            );
        }
    }

    fn kill_all(&mut self, nodes: &[Instance]) {
        for &node in nodes {
            self.kill(node);
        }
    }

    fn restart_all(&mut self, nodes: &[Instance]) {
        for &node in nodes {
            self.restart(node);
        }
    }
}
